//! The settings by which a node founds or joins a cluster.

use std::time::Duration;

use kvorum_config::tls::Tls;
use kvorum_config::{Secret, Storage};
use kvorum_topology::{Intent, KeyHashing, KeyState, NodeInfo, Purpose, WantedSpread};
use tokio::sync::watch;

use crate::bootstrap::calls::Caller;

/// The part of the configuration that founding or joining needs.
#[derive(Debug, Clone)]
pub struct FormationConfig {
    pub info: NodeInfo,
    pub intent: Intent,
    /// `--groups`, which a cluster that this node joins must agree with. The intent may hold a default for founding.
    pub groups: Option<u32>,
    /// `--storage`, which a cluster that this node joins must also agree with.
    pub storage: Option<Storage>,
    /// `--availability-zone`; empty for none.
    pub zone: String,
    pub purpose: Purpose,
    pub password: Option<Secret>,
    /// Protected mode is on, and there is no password.
    pub is_protected: bool,
    /// The upper bound of the election timeout.
    pub election_timeout: Duration,
    /// Receives a description of what this node is waiting for.
    pub waits: watch::Sender<String>,
    pub tls: Tls,
    pub spread: WantedSpread,
    /// What a standby takes from its source. The error says why that is not known yet.
    pub inherited: Option<watch::Receiver<Result<KeyHashing, String>>>,
    /// Why this node may join a cluster, but may not take part in founding one.
    pub founding_refusal: Option<String>,
}

impl FormationConfig {
    pub(crate) fn caller(&self, key: KeyState) -> Caller {
        Caller { tls: self.tls.clone(), key, password: self.password.clone() }
    }
}
