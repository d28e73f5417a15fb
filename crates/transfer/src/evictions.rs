//! Counts the keys that a cluster evicts during an import, from its status before and after.
//!
//! A cache accepts every write, so the replies to an import do not show that keys were lost for lack of memory.

use std::collections::BTreeMap;
use std::time::{Duration, Instant};

use kvorum_protocol::Frame;
use kvorum_topology::{ClusterStatus, ReplicaStatus};

use super::error::keys;
use super::target::Target;

const POLL_PAUSE: Duration = Duration::from_millis(100);
/// A cache that other clients write to never stops evicting.
const SETTLE_WAIT_MAX: Duration = Duration::from_secs(10);

/// For each data group, the replicas whose nodes have answered.
#[derive(Debug, Clone)]
pub struct Evictions(BTreeMap<u32, BTreeMap<u64, Progress>>);

#[derive(Debug, Clone, Copy)]
struct Progress {
    /// Since the replica started.
    evicted_keys: u64,
    is_evicting: bool,
    applied_index: u64,
}

impl Evictions {
    /// `None` if the cluster gives no status, as to a user who may not ask for it.
    pub fn ask(target: &mut Target) -> Option<Self> {
        let Frame::Bulk(json) = target.call(0, &[b"CLUSTER", b"KVORUM", b"STATUS"]).ok()?.reply.ok()? else {
            return None;
        };
        let status: ClusterStatus = serde_json::from_slice(&json).ok()?;
        let progress = |replica: &ReplicaStatus| {
            let progress = Progress {
                evicted_keys: replica.evicted_keys?,
                is_evicting: replica.evicting,
                applied_index: replica.applied_index?,
            };
            Some((replica.id, progress))
        };
        // The meta group comes first.
        let groups = status.groups.iter().skip(1);
        Some(Self(groups.map(|group| (group.id, group.replicas.iter().filter_map(progress).collect())).collect()))
    }

    /// The line of an import's report on the evictions since `before`; empty if there were none.
    pub fn report_since(before: Option<Self>, target: &mut Target) -> String {
        let outcome = before.and_then(|before| {
            let deadline = Instant::now() + SETTLE_WAIT_MAX;
            let first = Self::ask(target)?;
            let later = std::iter::from_fn(|| {
                std::thread::sleep(POLL_PAUSE);
                (Instant::now() < deadline).then(|| Self::ask(target))
            });
            let after = first.settle(later)?;
            Some((after.count_since(&before)?, after.is_evicting()))
        });
        match outcome {
            Some((0, false)) => String::new(),
            Some((count, false)) => format!("The cluster was full, and evicted {} during the import.\n", keys(count)),
            Some((count, true)) => {
                format!("The cluster was full, and evicted {} during the import. It is still evicting.\n", keys(count))
            }
            None => "The cluster did not say whether it evicted keys; see evicted_keys in INFO.\n".to_owned(),
        }
    }

    /// Leaders go on evicting after the last write. This returns the first of the `later` statuses that shows the end
    /// of the evictions, or else the last. `self` is a status from after the last write.
    ///
    /// § The nodes answer at different moments, and each evicts for the others too. So one quiet status proves nothing:
    /// two in a row must be quiet, without an eviction between them.
    fn settle(&self, later: impl Iterator<Item = Option<Self>>) -> Option<Self> {
        let is_quiet = |status: &Self| !status.is_evicting() && status.has_applied(self);
        let mut newest = self.clone();
        for status in later {
            let earlier = std::mem::replace(&mut newest, status?);
            if is_quiet(&earlier) && is_quiet(&newest) && newest.count_since(&earlier) == Some(0) {
                break;
            }
        }
        Some(newest)
    }

    fn is_evicting(&self) -> bool {
        self.0.values().flat_map(BTreeMap::values).any(|replica| replica.is_evicting)
    }

    /// Whether every replica has applied what any replica had in `earlier`. A node that lags may yet become full.
    fn has_applied(&self, earlier: &Self) -> bool {
        self.0.iter().all(|(group, replicas)| {
            let earlier = earlier.0.get(group).into_iter().flat_map(BTreeMap::values);
            let index = earlier.map(|replica| replica.applied_index).max().unwrap_or(0);
            replicas.values().all(|replica| replica.applied_index >= index)
        })
    }

    /// All replicas of a group apply the same evictions, but one that lags or has restarted counts too few. So the
    /// greatest rise counts. `None` if no replica of a group has answered both times.
    fn count_since(&self, before: &Self) -> Option<u64> {
        let of_group = |(group, replicas): (&u32, &BTreeMap<u64, Progress>)| {
            let counts = replicas.iter().map(|(id, replica)| (id, replica.evicted_keys));
            match before.0.get(group) {
                Some(earlier) => {
                    counts.filter_map(|(id, count)| count.checked_sub(earlier.get(id)?.evicted_keys)).max()
                }
                None => Some(counts.map(|(_, count)| count).max().unwrap_or(0)),
            }
        };
        self.0.iter().map(of_group).sum()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn evictions(groups: &[(u32, &[(u64, u64)])]) -> Evictions {
        let replica =
            |&(id, evicted_keys): &(u64, u64)| (id, Progress { evicted_keys, is_evicting: false, applied_index: 0 });
        Evictions(groups.iter().map(|(group, counts)| (*group, counts.iter().map(replica).collect())).collect())
    }

    #[test]
    fn each_group_counts_once_whichever_replicas_lag_or_restart() {
        let before = evictions(&[(1, &[(1, 100), (2, 100), (3, 40)])]);
        for (after, expected) in [
            (evictions(&[(1, &[(1, 130), (2, 120), (3, 70)])]), Some(30)),
            (evictions(&[(1, &[(1, 5), (3, 70), (4, 900)])]), Some(30)),
            (evictions(&[(1, &[(1, 130)]), (2, &[(5, 7), (6, 7)])]), Some(37)),
            (evictions(&[(1, &[(1, 5)])]), None),
        ] {
            assert_eq!(after.count_since(&before), expected, "{after:?}");
        }
    }

    #[test]
    fn a_count_that_rests_is_final_only_when_no_replica_evicts_or_lags() {
        let status = |(evicted_keys, is_evicting, follower_index)| {
            let leader = Progress { evicted_keys, is_evicting, applied_index: 9 };
            let follower = Progress { evicted_keys: 0, is_evicting: false, applied_index: follower_index };
            Evictions([(1, [(1, leader), (2, follower)].into())].into())
        };
        for (case, rounds, expected) in [
            ("quiet", [(5, false, 9), (5, false, 9), (7, false, 9), (7, false, 9)], 5),
            ("a slow leader", [(5, true, 9), (5, true, 9), (7, false, 9), (7, false, 9)], 7),
            ("a follower lags", [(5, false, 8), (5, false, 8), (7, false, 9), (7, false, 9)], 7),
            ("evictions between the answers", [(5, false, 9), (6, false, 9), (7, false, 9), (7, false, 9)], 7),
            ("no end", [(5, true, 9), (6, true, 9), (7, true, 9), (8, true, 9)], 8),
        ] {
            let [first, later @ ..] = rounds.map(status);
            let last = first.settle(later.into_iter().map(Some)).unwrap();
            assert_eq!(last.count_since(&status((0, false, 0))), Some(expected), "{case}");
        }
    }
}
