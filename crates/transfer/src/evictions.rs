//! Counts the keys that a cluster evicts during an import, from its status before and after.
//!
//! A cache accepts every write, so the replies to an import do not show that keys were lost for lack of memory.

use std::collections::BTreeMap;
use std::time::Duration;

use kvorum_protocol::Frame;
use kvorum_topology::ClusterStatus;

use super::error::keys;
use super::target::Target;

/// Several rounds of the memory reports by which leaders decide to evict.
const SETTLE_PAUSE: Duration = Duration::from_millis(250);
/// A cache that other clients write to never stops evicting.
const SETTLE_PAUSES_MAX: usize = 8;

/// For each data group, the keys that each of its replicas has evicted since it started.
#[derive(Debug)]
pub struct Evictions(BTreeMap<u32, BTreeMap<u64, u64>>);

impl Evictions {
    /// `None` if the cluster gives no status, as to a user who may not ask for it.
    pub fn ask(target: &mut Target) -> Option<Self> {
        let Frame::Bulk(json) = target.call(0, &[b"CLUSTER", b"KVORUM", b"STATUS"]).ok()?.reply.ok()? else {
            return None;
        };
        let status: ClusterStatus = serde_json::from_slice(&json).ok()?;
        // The meta group comes first.
        let groups = status.groups.iter().skip(1).map(|group| {
            let counts = group.replicas.iter().filter_map(|replica| Some((replica.id, replica.evicted_keys?)));
            (group.id, counts.collect())
        });
        Some(Self(groups.collect()))
    }

    /// The line of an import's report on the evictions since `before`; empty if there were none.
    pub fn report_since(before: Option<Self>, target: &mut Target) -> String {
        match before.and_then(|before| before.settled_count(target)) {
            Some(0) => String::new(),
            Some(count) => format!("The cluster was full, and evicted {} during the import.\n", keys(count)),
            None => "The cluster did not say whether it evicted keys; see evicted_keys in INFO.\n".to_owned(),
        }
    }

    /// The evictions since `self`. Leaders go on evicting after the last write, so this waits for the count to rest.
    fn settled_count(&self, target: &mut Target) -> Option<u64> {
        let mut count = Self::ask(target)?.count_since(self);
        for _ in 0..SETTLE_PAUSES_MAX {
            std::thread::sleep(SETTLE_PAUSE);
            let earlier = std::mem::replace(&mut count, Self::ask(target)?.count_since(self));
            if earlier == count {
                break;
            }
        }
        count
    }

    /// All replicas of a group apply the same evictions, but one that lags or has restarted counts too few. So the
    /// greatest rise counts. `None` if no replica of a group has answered both times.
    fn count_since(&self, before: &Self) -> Option<u64> {
        let of_group = |(group, counts): (&u32, &BTreeMap<u64, u64>)| match before.0.get(group) {
            Some(earlier) => counts.iter().filter_map(|(id, count)| count.checked_sub(*earlier.get(id)?)).max(),
            None => Some(counts.values().copied().max().unwrap_or(0)),
        };
        self.0.iter().map(of_group).sum()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn evictions(groups: &[(u32, &[(u64, u64)])]) -> Evictions {
        Evictions(groups.iter().map(|(group, counts)| (*group, counts.iter().copied().collect())).collect())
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
}
