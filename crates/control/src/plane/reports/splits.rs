//! Notices that this node is a *stranger*: clients may take it for a member of another cluster than its own.
//!
//! A node that was once started with no directory and no list has founded its own cluster. Clients that are spread over
//! such nodes would see different data, and all get the same lock.
//!
//! § A node is a stranger once another cluster has claimed it (`members/claims.rs`). It is also one while it is
//! *split*: another cluster is at a listed address, and its own holds no majority of the list. A stranger is not ready
//! and serves no data. `node/strangers.rs` has it rejoin if it has no keys. Only the operator can choose to give up
//! keys.

use std::collections::BTreeSet;
use std::sync::Arc;
use std::sync::atomic::Ordering;
use std::time::Duration;

use futures_util::future::join_all;
use kvorum_raft::Ask;
use kvorum_topology::{Address, Probe, Purpose, SPLIT_ADVICE};
use tokio::sync::watch;
use tokio::time::Instant;

use crate::plane::failure::Failure;
use crate::plane::peers::{CALL_ANSWER_WAIT_MAX, call_with_presence_within};
use crate::plane::reports::handle::Reports;

const PAUSE_MIN: Duration = Duration::from_millis(250);
const PAUSE_MAX: Duration = Duration::from_secs(4);
/// How long a cluster of a plausible size goes on calling. A silent address may start late, but it may also have been
/// removed, and belong to a stranger one day.
const CALLING_TIME: Duration = Duration::from_secs(600);

#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub enum Unity {
    #[default]
    Whole,
    /// The node may be split, and the first calls have not returned.
    Unknown,
    SplitFrom(Address),
    /// The address is that of a member of the claiming cluster.
    ClaimedBy(Address),
}

/// What is known of one listed address.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum Holder {
    Unknown,
    Own,
    Other,
}

impl Unity {
    /// A member of the other cluster, if this node is a stranger.
    pub fn other_member(&self) -> Option<&Address> {
        match self {
            Self::Whole | Self::Unknown => None,
            Self::SplitFrom(address) | Self::ClaimedBy(address) => Some(address),
        }
    }
}

impl Reports {
    pub fn unity(&self) -> Unity {
        self.unity.borrow().clone()
    }

    pub fn unities(&self) -> watch::Receiver<Unity> {
        self.unity.subscribe()
    }

    #[inline]
    pub fn is_stranger(&self) -> bool {
        self.is_stranger.load(Ordering::Acquire)
    }

    /// Where another cluster answers, if this node is a stranger.
    pub fn split_from(&self) -> Option<Address> {
        self.unity.borrow().other_member().cloned()
    }

    /// Takes the claim of the cluster that `member` is in. § A node with peers refuses it, so that a forgotten node of
    /// an earlier cluster cannot take down the cluster that has its addresses now.
    pub fn hear_claim(&self, member: Address) -> Result<(), Failure> {
        if self.replicas.newest_topology().nodes().len() > 1 {
            return Err(Failure("this node has peers of its own".to_owned()));
        }
        self.set_unity(Unity::ClaimedBy(member));
        Ok(())
    }

    /// § A claim never lapses, since the claiming cluster may only be cut off.
    fn set_unity(&self, new: Unity) {
        self.unity.send_if_modified(|unity| {
            let is_changed =
                *unity != new && (matches!(new, Unity::ClaimedBy(_)) || !matches!(unity, Unity::ClaimedBy(_)));
            if is_changed {
                self.is_stranger.store(new.other_member().is_some(), Ordering::Release);
                *unity = new;
            }
            is_changed
        });
    }

    /// The task that calls the listed addresses. § A node that may be split is unready from this call on, before the
    /// task first runs.
    pub fn watch_splits(self: Arc<Self>, listed: BTreeSet<Address>, purpose: Purpose) -> impl Future<Output = ()> {
        let began = Instant::now();
        let topology = self.replicas.newest_topology();
        let at_worst = |address| if self.is_own(address) { Holder::Own } else { Holder::Other };
        if is_split(&listed.iter().map(at_worst).collect::<Vec<_>>(), topology.nodes().len(), purpose) {
            self.set_unity(Unity::Unknown);
        }
        async move {
            let mut holders = vec![Holder::Unknown; listed.len()];
            let mut pause = PAUSE_MIN;
            loop {
                holders =
                    join_all(listed.iter().zip(holders).map(|(address, last)| self.holder_of(address, last))).await;
                let member_count = self.replicas.newest_topology().nodes().len();
                let other = listed.iter().zip(&holders).find(|(_, holder)| **holder == Holder::Other);
                let other = other.filter(|_| is_split(&holders, member_count, purpose));
                let mut other = other.map(|(address, _)| address.clone());
                // Nodes that were each started alone are clusters of one.
                let asks_nodes = self.replicas.is_proxy() && member_count == 1;
                if other.is_none() && asks_nodes {
                    other = self.split_of_nodes().await;
                }
                let is_plausible = other.is_none() && member_count > (listed.len() / 2).max(1);
                self.set_unity(other.map_or(Unity::Whole, Unity::SplitFrom));
                let is_known = !asks_nodes && holders.iter().all(|holder| *holder == Holder::Own);
                if is_known || is_plausible && began.elapsed() > CALLING_TIME {
                    return;
                }
                tokio::time::sleep(pause).await;
                pause = (pause * 2).min(PAUSE_MAX);
            }
        }
    }

    /// § A proxy that lists a single node cannot see a split itself. It is split while all of its nodes are.
    async fn split_of_nodes(&self) -> Option<Address> {
        let mut conditions = self.ask_all_nodes(Ask::Condition, self.own_condition()).await;
        conditions.remove(&self.replicas.node());
        let addresses: Vec<String> = conditions.into_values().map(|own| own.split_from).collect::<Option<_>>()?;
        Address::parse(addresses.first()?)
    }

    fn is_own(&self, address: &Address) -> bool {
        *address == self.peers.announced().address() || self.replicas.newest_topology().node_at(address).is_some()
    }

    /// An address stays `Own`, so that a member which is removed and then started alone makes nobody unready.
    async fn holder_of(&self, address: &Address, last: Holder) -> Holder {
        if last == Holder::Own || self.is_own(address) {
            return Holder::Own;
        }
        let own = self.peers.presence();
        // § A node serves once its first calls have ended, so a slow answer must not pass for none.
        match call_with_presence_within(CALL_ANSWER_WAIT_MAX, &own, &self.peers.outside_caller(), address).await {
            // The list has another name for a member.
            Some(found) if found.cluster == own.cluster => Holder::Own,
            Some(_) => {
                if last == Holder::Unknown {
                    tracing::error!(
                        "{address}, which this node was started with, is in another cluster than this node. \
                         {SPLIT_ADVICE}"
                    );
                }
                Holder::Other
            }
            // § Silence proves nothing, since the other cluster may only be cut off.
            None if last == Holder::Other && !self.finds_new_node_at(address).await => last,
            None => Holder::Unknown,
        }
    }

    /// Whether the node at `address` says that it is in no cluster yet.
    async fn finds_new_node_at(&self, address: &Address) -> bool {
        let caller = self.peers.outside_caller();
        let Ok(Ok(answer)) = tokio::time::timeout(CALL_ANSWER_WAIT_MAX, caller.call(address, &[b"PROBE"])).await else {
            return false;
        };
        answer
            .body
            .is_ok_and(|bytes| matches!(postcard::from_bytes(&bytes), Ok(Probe::Empty { .. } | Probe::Planned { .. })))
    }
}

/// `join` often names a single member, which may have left long ago. So that list splits only a cluster that has no
/// more members than there are addresses in other clusters.
fn is_split(holders: &[Holder], member_count: usize, purpose: Purpose) -> bool {
    let own_count = holders.iter().filter(|holder| **holder == Holder::Own).count();
    let other_count = holders.iter().filter(|holder| **holder == Holder::Other).count();
    let other_count_min = match purpose {
        Purpose::FoundOrJoin => 1,
        Purpose::Join => member_count,
    };
    2 * own_count <= holders.len() && other_count >= other_count_min
}

#[cfg(test)]
mod tests {
    use super::Holder::{Own, Unknown};
    use super::*;

    #[test]
    fn a_split_needs_another_cluster_and_the_lack_of_a_majority() {
        let other = Holder::Other;
        for (holders, member_count, purpose, expected) in [
            (&[Own, other, Unknown][..], 1, Purpose::FoundOrJoin, true),
            (&[Own, Own, other, other], 2, Purpose::FoundOrJoin, true),
            (&[Own, Own, other], 2, Purpose::FoundOrJoin, false),
            (&[Own, Unknown, Unknown], 1, Purpose::FoundOrJoin, false),
            (&[other], 1, Purpose::Join, true),
            (&[other], 3, Purpose::Join, false),
        ] {
            assert_eq!(is_split(holders, member_count, purpose), expected, "{holders:?} {member_count} {purpose:?}");
        }
    }
}
