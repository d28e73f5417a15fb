//! Keeps a node from running groups that were reset while it was stopped or cut off.
//!
//! § The dead nodes of a reset group were its majority. If they return after all, they could elect a leader and serve
//! old keys before they learn the new topology. So a restarted node first asks the members which groups still exist. It
//! asks at their client ports, which also answer a node that has been removed.
//!
//! If no member answers, the node starts all its replicas: data groups must be able to restart without the meta group.
//! § A node that is cut off from the meta group's majority keeps asking, at once when a peer connects, until the meta
//! leader has answered. So an old replica stops at its first contact with any member that knows of the reset, even if
//! the meta log does not reach its node.

use std::collections::BTreeSet;
use std::sync::Arc;
use std::time::Duration;

use futures_util::{StreamExt, stream};
use kvorum_config::Storage;
use kvorum_runtime::clock::until_tick;
use kvorum_runtime::collections::CollectTree;
use kvorum_topology::{Address, ClusterId, GroupId, MetaRole};
use serde::{Deserialize, Serialize};

use crate::plane::members::handle::Members;
use crate::plane::peers::CALL_ANSWER_WAIT_MAX;

const CALLS_AT_ONCE: usize = 64;
/// The pause between two rounds of questions. A cluster of more than `NODES_PER_INTERVAL` nodes takes a multiple of it.
const ASK_INTERVAL: Duration = Duration::from_millis(500);
const NODES_PER_INTERVAL: usize = 16;
const LINK_POLL: Duration = Duration::from_millis(20);

#[derive(Serialize, Deserialize)]
struct LiveGroups {
    cluster: ClusterId,
    /// The groups that exist and are not fenced. Any other group below `next` has ended for good.
    groups: BTreeSet<GroupId>,
    next: GroupId,
    /// The answer is from the meta leader, so no other member has newer information.
    is_from_meta_leader: bool,
}

impl Members {
    /// The answer to `GROUPS`.
    pub fn encoded_live_groups(&self) -> Vec<u8> {
        let topology = self.replicas.newest_topology();
        let live = LiveGroups {
            cluster: topology.cluster_id(),
            groups: topology.groups().keys().copied().filter(|group| !topology.is_fenced(*group)).collect_tree(),
            next: topology.next_group(),
            is_from_meta_leader: self.leads_meta_quorum(),
        };
        postcard::to_vec(&live).expect("numbers encode")
    }

    /// Asks the members which of this node's groups have ended. Call this before the data replicas start. Returns true
    /// if no member can know more.
    pub async fn learn_ended_groups(&self) -> bool {
        let topology = self.replicas.stored_topology();
        let caller = &self.peers.caller();
        if topology.storage() == Storage::Memory {
            return true;
        }
        let ask = |address: Address| async move {
            postcard::from_bytes::<LiveGroups>(&caller.call(&address, &[b"GROUPS"]).await.ok()?.body.ok()?).ok()
        };
        let peers = topology.nodes().iter().filter(|(node, info)| **node != self.replicas.node() && info.is_known());
        let calls: Vec<_> = peers.map(|(_, info)| ask(info.address())).collect();
        let mut answers = stream::iter(calls).buffer_unordered(CALLS_AT_ONCE);
        let deadline = tokio::time::Instant::now() + CALL_ANSWER_WAIT_MAX;
        while let Ok(Some(answer)) = tokio::time::timeout_at(deadline, answers.next()).await {
            let Some(live) = answer.filter(|live| live.cluster == topology.cluster_id()) else { continue };
            let own = topology.replicas_on(self.replicas.node()).map(|(group, _)| group);
            for group in own.filter(|group| *group < live.next && !live.groups.contains(group)) {
                if self.recovery.ended.send_if_modified(|ended| ended.insert(group)) {
                    tracing::warn!(%group, "the group was reset or dissolved while this node was away; its replica does not run");
                }
            }
            if live.is_from_meta_leader {
                return true;
            }
        }
        false
    }

    /// Stops the replicas of groups that have ended while this node was cut off. Runs until aborted.
    pub async fn watch_ended_groups(self: Arc<Self>) {
        loop {
            tokio::time::sleep(until_tick(ASK_INTERVAL)).await;
            if self.reaches_meta_majority() {
                continue;
            }
            loop {
                let linked = self.peers.reachable();
                let node_count = self.replicas.topology().nodes().len();
                let pause =
                    ASK_INTERVAL * u32::try_from(node_count.div_ceil(NODES_PER_INTERVAL)).expect("nodes are few");
                let round = async {
                    let is_informed = self.learn_ended_groups().await || self.leads_meta_quorum();
                    let is_over = is_informed && self.reaches_meta_majority();
                    if !is_over {
                        tokio::time::sleep(pause).await;
                    }
                    is_over
                };
                let new_link = async {
                    while self.peers.reachable().is_subset(&linked) {
                        tokio::time::sleep(LINK_POLL).await;
                    }
                };
                tokio::select! {
                    biased;
                    is_over = round => if is_over { break },
                    () = new_link => (),
                }
            }
        }
    }

    /// § A leader that is cut off together with the old replicas knows no more than they do.
    fn leads_meta_quorum(&self) -> bool {
        self.meta.leads() && self.routes.is_led(GroupId::META)
    }

    /// A node is written off only while no member on the side of the meta group's majority is connected to it.
    fn reaches_meta_majority(&self) -> bool {
        let members = self.replicas.topology().meta_members();
        let linked = self.peers.reachable();
        let voters = || members.values().filter(|(_, role)| *role == MetaRole::Voter);
        2 * voters().filter(|(node, _)| linked.contains(node)).count() > voters().count()
    }
}
