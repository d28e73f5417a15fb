//! The state that the reports share.

use std::sync::Arc;
use std::sync::atomic::AtomicBool;

use arc_swap::ArcSwap;
use kvorum_runtime::collections::SortedMap;
use kvorum_topology::{FarPeer, GroupId};
use parking_lot::Mutex;
use tokio::sync::watch;

use crate::plane::meta::Meta;
use crate::plane::peers::Peers;
use crate::plane::replicas::Replicas;
use crate::plane::reports::splits::Unity;
use crate::plane::reports::stalls::GroupProgress;
use crate::plane::routes::Routes;
use crate::plane::settings::ClusterSettings;

/// Figures about the cluster, for operators, the scheduler and the memory limit.
pub struct Reports {
    pub(super) replicas: Arc<Replicas>,
    pub(super) routes: Arc<Routes>,
    pub(super) peers: Arc<Peers>,
    pub(super) meta: Arc<Meta>,
    pub(super) settings: Arc<ClusterSettings>,
    /// The replication progress of the groups that this node leads.
    pub(super) progress: ArcSwap<SortedMap<GroupId, GroupProgress>>,
    pub(super) unity: watch::Sender<Unity>,
    /// Follows `unity`, for the check on every request.
    pub(super) is_stranger: AtomicBool,
    /// The farthest peer, if it is too far for the election timeouts.
    pub(super) far_peer: Mutex<Option<FarPeer>>,
}

impl Reports {
    pub(in crate::plane) fn new(
        replicas: &Arc<Replicas>,
        routes: &Arc<Routes>,
        peers: &Arc<Peers>,
        meta: &Arc<Meta>,
        settings: &Arc<ClusterSettings>,
    ) -> Self {
        Self {
            replicas: replicas.clone(),
            routes: routes.clone(),
            peers: peers.clone(),
            meta: meta.clone(),
            settings: settings.clone(),
            progress: ArcSwap::default(),
            unity: watch::Sender::default(),
            is_stranger: AtomicBool::new(false),
            far_peer: Mutex::default(),
        }
    }
}
