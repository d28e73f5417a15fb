//! What becomes of a connection's request when another node leads its key: MOVED, forwarding, or a read at a follower.

use std::sync::atomic::Ordering;

use kvorum_command::{Flag, Row};
use kvorum_protocol::slot::KeySlot;

use crate::forward::route::Detour;
use crate::local_node::LocalNode;
use crate::session::Session;

impl Session {
    /// Whether this node's followers answer the connection's reads.
    #[inline]
    pub fn reads_at_followers(&self, local: &LocalNode) -> bool {
        self.client.switches.readonly.load(Ordering::Relaxed) || self.is_offered_followers(local)
    }

    /// A listed follower forwards the reads that it cannot answer: after MOVED, ioredis would choose a follower again.
    pub fn detour(&self, row: &Row, key_slot: KeySlot, local: &LocalNode) -> Detour {
        let is_for_follower = self.is_offered_followers(local)
            && row.has(Flag::Readonly)
            && self.tracking.is_none()
            && local.control.routes.follower_of(key_slot).is_some();
        if is_for_follower { Detour::Forward } else { Detour::of_client(&self.client, local) }
    }

    /// Notes that a request is answered with MOVED or CLUSTERDOWN. That counts until its pipeline is over.
    pub fn note_redirect(&self) {
        self.was_redirected.store(true, Ordering::Relaxed);
    }

    /// `is_pipeline_over` is asked only after a redirect, since it takes a system call.
    #[inline]
    pub fn forget_redirect(&mut self, is_pipeline_over: impl FnOnce() -> bool) {
        let was_redirected = self.was_redirected.get_mut();
        *was_redirected = *was_redirected && !is_pipeline_over();
    }

    /// § False after a redirect. A client with an old slot map sends the write again later, and a read that was
    /// pipelined behind the write must not overtake it.
    #[inline]
    fn is_offered_followers(&self, local: &LocalNode) -> bool {
        local.config.cluster_list_replicas && !self.was_redirected.load(Ordering::Relaxed)
    }
}
