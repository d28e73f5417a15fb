//! The state that the moves share.

use std::sync::Arc;

use kvorum_protocol::slot::Slot;
use kvorum_topology::GroupId;

use crate::plane::long_messages::LongMessages;
use crate::plane::meta::Meta;
use crate::plane::peers::Peers;
use crate::plane::replicas::Replicas;
use crate::plane::routes::Routes;

/// Moving slots, leaderships and replicas. `rebalance/` decides what is to move.
pub struct Moves {
    pub(super) replicas: Arc<Replicas>,
    pub(super) routes: Arc<Routes>,
    pub(super) peers: Arc<Peers>,
    pub(super) meta: Arc<Meta>,
    /// Pages that other leaders are sending here in parts.
    pub(super) long_pages: LongMessages<(GroupId, Slot)>,
    /// The setting `log-bytes-max`.
    pub(super) log_bytes_max: u64,
}

impl Moves {
    pub(in crate::plane) fn new(
        replicas: &Arc<Replicas>,
        routes: &Arc<Routes>,
        peers: &Arc<Peers>,
        meta: &Arc<Meta>,
        log_bytes_max: u64,
    ) -> Self {
        Self {
            replicas: replicas.clone(),
            routes: routes.clone(),
            peers: peers.clone(),
            meta: meta.clone(),
            long_pages: LongMessages::new(),
            log_bytes_max,
        }
    }
}
