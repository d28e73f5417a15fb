//! Keeps a returning node from running groups that were reset while it was away.
//!
//! § The dead nodes of a reset group were its majority. If they return after all, they could elect a leader and serve
//! old keys before they learn the new topology. So a restarted node first asks the members which groups still exist. It
//! asks at their client ports, which also answer a node that has been removed.
//!
//! If no member answers, the node starts all its replicas: data groups must be able to restart without the meta group.

use std::collections::BTreeSet;
use std::sync::Arc;

use futures_util::{StreamExt, stream};
use serde::{Deserialize, Serialize};

use crate::cluster::{Address, ClusterId, DISK_RESET_LEVEL, GroupId};
use crate::config::Storage;
use crate::raft::replication::handle::Replication;
use crate::raft::replication::members::ANSWER_WAIT_MAX;

const CALLS_AT_ONCE: usize = 64;

#[derive(Serialize, Deserialize)]
struct LiveGroups {
    cluster: ClusterId,
    /// The groups that exist and are not fenced. Any other group below `next` has ended for good.
    groups: BTreeSet<GroupId>,
    next: GroupId,
    /// The answer is from the meta leader, so no other member has newer information.
    is_from_meta_leader: bool,
}

impl Replication {
    /// The answer to `GROUPS`.
    pub(crate) fn encoded_live_groups(&self) -> Vec<u8> {
        let topology = self.newest_topology();
        let live = LiveGroups {
            cluster: topology.cluster_id(),
            groups: topology.groups().keys().copied().filter(|group| !topology.is_fenced(*group)).collect(),
            next: topology.next_group(),
            is_from_meta_leader: self.leads_meta(),
        };
        postcard::to_stdvec(&live).expect("numbers encode")
    }

    /// Asks the members which of this node's groups have ended. Call this before the data replicas start.
    pub(crate) async fn learn_ended_groups(&self) {
        let (topology, caller) = (self.topology(), &self.caller());
        if topology.level() < DISK_RESET_LEVEL || topology.storage() == Storage::Memory {
            return;
        }
        let ask = |address: Address| async move {
            postcard::from_bytes::<LiveGroups>(&caller.call(&address, &[b"GROUPS"]).await.ok()?.body.ok()?).ok()
        };
        let peers = topology.nodes().iter().filter(|(node, info)| **node != self.node && info.is_known());
        let calls: Vec<_> = peers.map(|(_, info)| ask(info.address())).collect();
        let mut answers = stream::iter(calls).buffer_unordered(CALLS_AT_ONCE);
        let (deadline, mut ended) = (tokio::time::Instant::now() + ANSWER_WAIT_MAX, BTreeSet::new());
        while let Ok(Some(answer)) = tokio::time::timeout_at(deadline, answers.next()).await {
            let Some(live) = answer.filter(|live| live.cluster == topology.cluster_id()) else { continue };
            let own = topology.replicas_on(self.node).map(|(group, _)| group);
            ended.extend(own.filter(|group| *group < live.next && !live.groups.contains(group)));
            if live.is_from_meta_leader {
                break;
            }
        }
        for group in &ended {
            tracing::warn!(%group, "the group was reset or dissolved while this node was away; its replica is not started");
        }
        self.recovery.ended.store(Arc::new(ended));
    }
}
