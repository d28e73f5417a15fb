//! Reads and changes the function libraries (`topology/libraries.rs`).
//!
//! Libraries travel only in the meta group's log and snapshots. Nodes learn that there is a change to wait for from the
//! exchange of cluster-wide parameters (`cluster_config.rs`), whose version rises with it.

use std::sync::Arc;

use kvorum_raft::rest;
use kvorum_runtime::random;
use kvorum_topology::{Libraries, LibraryChange, LibraryEdit, LibraryRefusal, MetaOp, Repeat};

use crate::plane::polling::{CHANGE_WAIT_MAX, POLL, wait_until};
use crate::plane::settings::cluster_config::ClusterSettings;

/// Why a change of the libraries is not known to be in force.
#[derive(Debug)]
pub enum LibraryFailure {
    /// Nothing was changed.
    Refused(LibraryRefusal),
    /// Nothing was changed. The text gives the reason.
    NoQuorum(String),
    /// The change may or may not happen. The text gives the reason.
    Unknown(String),
}

impl ClusterSettings {
    /// The libraries. § If a peer has reported a change that is not yet applied here, this waits a while for it, so
    /// that a node that is slow or has just returned does not answer with outdated libraries.
    pub async fn libraries(&self) -> Arc<Libraries> {
        wait_until(CHANGE_WAIT_MAX, || !self.awaits_change()).await;
        self.replicas.newest_topology().libraries().clone()
    }

    /// Like [`Self::libraries`], for threads that may block.
    pub fn libraries_blocking(&self) -> Arc<Libraries> {
        // Count the sleeps instead of reading the clock, because simulated time stands still here.
        for _ in (0..CHANGE_WAIT_MAX.as_millis() / POLL.as_millis()).take_while(|_| self.awaits_change()) {
            rest(POLL);
        }
        self.replicas.newest_topology().libraries().clone()
    }

    /// On success the change is in force on every reachable node.
    pub async fn change_libraries(&self, edit: LibraryEdit, repeat: Repeat) -> Result<(), LibraryFailure> {
        self.check_meta_quorum().await.map_err(|reason| LibraryFailure::NoQuorum(reason.into()))?;
        let request = random::draw_u64();
        let op = MetaOp::ChangeLibraries(LibraryChange { request, node: self.replicas.node(), edit, repeat });
        let outcome = || self.replicas.newest_topology().libraries().result_of(request);
        self.commit_change(&op, outcome)
            .await
            .map_err(|reason| LibraryFailure::Unknown(reason.into()))?
            .map_err(LibraryFailure::Refused)
    }
}
