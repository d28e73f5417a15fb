//! Accounts for the memory that a node's replicas take without their data. Pure.
//!
//! § The capacity falls as soon as more groups are ordered, and so before their replicas are made. Otherwise writes
//! could take the memory that the order was accepted for.

/// The most that a replica takes for its tasks, queues, buffers and metrics. The figure is measured under writes, with
/// a margin. A higher one wastes capacity, and a lower one lets many replicas use up the working memory.
pub const REPLICA_BYTES: u64 = 512 << 10;
/// The overhead that every node's capacity allows for covers this many replicas.
const COVERED_COUNT: u64 = 8;
/// Replicas may take at most the capacity divided by this, even if the rest is free or could be evicted.
const CAPACITY_PART: u64 = 2;
/// They leave the capacity divided by this for writes. A store that they filled would refuse even overwrites.
const WRITES_PART: u64 = 20;
/// Replicas may take this share of the limit at a start. The rest covers the reserve and the working memory.
const STARTING_PERCENT: u64 = 70;

/// The number of a node's data replicas.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub struct ReplicaCounts {
    /// The replicas that the topology gives the node.
    pub assigned: u64,
    /// Those, and the node's share of the replicas of the groups that have yet to be made.
    pub planned: u64,
}

impl ReplicaCounts {
    /// The part of the charge that is taken to belong to the replicas, and not to the overhead.
    pub(super) fn assigned_bytes(self) -> u64 {
        bytes_of(self.assigned)
    }

    /// By how much the replicas lower the capacity.
    pub(super) fn planned_bytes(self) -> u64 {
        bytes_of(self.planned)
    }

    /// How many replicas fit beside `kept_bytes` of data that cannot be evicted, at the present `capacity_bytes`.
    pub(super) fn count_max(self, capacity_bytes: u64, kept_bytes: u64) -> u64 {
        let whole_bytes = capacity_bytes + self.planned_bytes();
        let kept_bytes = kept_bytes + whole_bytes / WRITES_PART;
        let available_bytes = whole_bytes.saturating_sub(kept_bytes).min(whole_bytes / CAPACITY_PART);
        (COVERED_COUNT + available_bytes / REPLICA_BYTES).max(self.assigned)
    }
}

/// The least memory limit under which a node starts with so many data replicas. § They would start all at once, faster
/// than the ledger measures.
pub fn limit_for_replicas(count: u64) -> u64 {
    bytes_of(count) / STARTING_PERCENT * 100
}

fn bytes_of(count: u64) -> u64 {
    count.saturating_sub(COVERED_COUNT) * REPLICA_BYTES
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn replicas_fit_into_what_the_data_leaves_of_half_the_capacity() {
        for (case, assigned, planned, capacity_mib, kept_mib, expected) in [
            ("an empty node, or a cache", 3, 3, 180, 0, 188),
            ("a store", 3, 3, 180, 151, 48),
            ("an earlier order has lowered the capacity", 3, 48, 160, 151, 48),
            ("a full store", 3, 3, 180, 181, 8),
            ("the present replicas always fit", 48, 48, 160, 175, 48),
        ] {
            let count = ReplicaCounts { assigned, planned }.count_max(capacity_mib << 20, kept_mib << 20);
            assert_eq!(count, expected, "{case}");
        }
    }
}
