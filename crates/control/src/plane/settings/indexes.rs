//! Reads and changes the definitions of search indexes (`topology/indexes.rs`). They spread as function libraries do.

use std::sync::Arc;

use kvorum_runtime::random;
use kvorum_topology::{IndexChange, IndexEdit, IndexRefusal, MetaOp};

use crate::plane::polling::{CHANGE_WAIT_MAX, wait_until};
use crate::plane::replicas::Catalog;
use crate::plane::settings::cluster_config::ClusterSettings;

/// Why a change of the definitions is not known to be in force.
#[derive(Debug)]
pub enum IndexChangeError {
    /// Nothing was changed.
    Refused(IndexRefusal),
    /// The cluster is a standby, or is sealed.
    ReadOnly,
    /// Nothing was changed. The text gives the reason.
    NoQuorum(String),
    /// The change may or may not happen. The text gives the reason.
    Unknown(String),
}

impl ClusterSettings {
    /// The definitions. § If a peer has reported a change that is not yet applied here, this waits a while for it, so
    /// that an index which a client has just created through another node is known.
    pub async fn catalog(&self) -> Arc<Catalog> {
        wait_until(CHANGE_WAIT_MAX, || !self.awaits_change()).await;
        self.replicas.catalog()
    }

    /// The definitions of this version or a later one. `None` if they do not arrive in time.
    pub async fn catalog_from(&self, version: u64) -> Option<Arc<Catalog>> {
        let has_arrived = || self.replicas.catalog().version() >= version;
        wait_until(CHANGE_WAIT_MAX, has_arrived).await.then(|| self.replicas.catalog())
    }

    /// On success the change is in force on every reachable node.
    pub async fn change_indexes(&self, edit: IndexEdit) -> Result<(), IndexChangeError> {
        if self.replicas.newest_topology().is_read_only() {
            return Err(IndexChangeError::ReadOnly);
        }
        self.check_meta_quorum().await.map_err(|reason| IndexChangeError::NoQuorum(reason.into()))?;
        let request = random::draw_u64();
        let outcome = || self.replicas.newest_topology().indexes().result_of(request);
        self.commit_change(&MetaOp::ChangeIndexes(IndexChange { request, edit }), outcome)
            .await
            .map_err(|reason| IndexChangeError::Unknown(reason.into()))?
            .map_err(IndexChangeError::Refused)
    }
}
