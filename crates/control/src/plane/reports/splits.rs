//! Notices that the addresses in `initial-cluster` or `join` belong to several clusters.
//!
//! A node that was once started with no directory and no list has founded its own cluster, and giving it the list later
//! does not bring it back. Clients that are spread over such nodes see different data, and all get the same lock.
//!
//! § A node is *split*, and not ready, while another cluster answers at a listed address and its own holds no majority
//! of the list. The node changes no membership and still serves: only the operator can choose which data to give up.

use std::collections::BTreeSet;
use std::sync::Arc;
use std::time::Duration;

use futures_util::future::join_all;
use kvorum_raft::Ask;
use kvorum_topology::{Address, Purpose, SPLIT_ADVICE};
use tokio::time::Instant;

use crate::plane::peers::call_with_presence;
use crate::plane::reports::handle::Reports;

const PAUSE_MIN: Duration = Duration::from_millis(250);
const PAUSE_MAX: Duration = Duration::from_secs(4);
/// Another cluster counts for this long after its last answer, so that one lost call does not make a split node ready.
const ANSWER_AGE_MAX: Duration = Duration::from_secs(15);
/// How long a cluster of a plausible size goes on calling. A silent address may start late, but it may also have been
/// removed, and belong to a stranger one day.
const CALLING_TIME: Duration = Duration::from_secs(600);

#[derive(Debug, Clone, Default)]
pub(crate) enum Unity {
    #[default]
    Whole,
    /// The node may be split, and the first calls have not returned.
    Unknown,
    SplitFrom(Address),
}

/// What is known of one listed address.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum Holder {
    Unknown,
    Own,
    Other { heard: Instant },
}

impl Reports {
    pub(in crate::plane) fn unity(&self) -> Unity {
        self.unity.lock().clone()
    }

    /// Where another cluster answers, if this node is split.
    pub fn split_from(&self) -> Option<Address> {
        if let Unity::SplitFrom(address) = self.unity() { Some(address) } else { None }
    }

    /// The task that calls the listed addresses. § A node that may be split is unready from this call on, before the
    /// task first runs.
    pub fn watch_splits(self: Arc<Self>, listed: BTreeSet<Address>, purpose: Purpose) -> impl Future<Output = ()> {
        let (began, topology) = (Instant::now(), self.replicas.newest_topology());
        let at_worst = |address| if self.is_own(address) { Holder::Own } else { Holder::Other { heard: began } };
        if is_split(&listed.iter().map(at_worst).collect::<Vec<_>>(), topology.nodes().len(), purpose) {
            *self.unity.lock() = Unity::Unknown;
        }
        async move {
            let (mut holders, mut pause) = (vec![Holder::Unknown; listed.len()], PAUSE_MIN);
            loop {
                holders =
                    join_all(listed.iter().zip(holders).map(|(address, last)| self.holder_of(address, last))).await;
                let member_count = self.replicas.newest_topology().nodes().len();
                let other = listed.iter().zip(&holders).find(|(_, holder)| matches!(holder, Holder::Other { .. }));
                let other = other.filter(|_| is_split(&holders, member_count, purpose));
                let mut other = other.map(|(address, _)| address.clone());
                // Nodes that were each started alone are clusters of one.
                let asks_nodes = self.replicas.is_proxy() && member_count == 1;
                if other.is_none() && asks_nodes {
                    other = self.split_of_nodes().await;
                }
                let is_plausible = other.is_none() && member_count > (listed.len() / 2).max(1);
                *self.unity.lock() = other.map_or(Unity::Whole, Unity::SplitFrom);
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
        match call_with_presence(&own, &self.peers.outside_caller(), address).await {
            // The list has another name for a member.
            Some(found) if found.cluster == own.cluster => Holder::Own,
            Some(_) => {
                if last == Holder::Unknown {
                    tracing::error!(
                        "{address}, which this node was started with, is in another cluster than this node. What \
                         clients write here does not reach it. {SPLIT_ADVICE}"
                    );
                }
                Holder::Other { heard: Instant::now() }
            }
            None if matches!(last, Holder::Other { heard } if heard.elapsed() < ANSWER_AGE_MAX) => last,
            None => Holder::Unknown,
        }
    }
}

/// `join` often names a single member, which may have left long ago. So that list splits only a cluster that has no
/// more members than there are addresses in other clusters.
fn is_split(holders: &[Holder], member_count: usize, purpose: Purpose) -> bool {
    let own_count = holders.iter().filter(|holder| **holder == Holder::Own).count();
    let other_count = holders.iter().filter(|holder| matches!(holder, Holder::Other { .. })).count();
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
        let other = Holder::Other { heard: Instant::now() };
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
