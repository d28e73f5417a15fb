//! Before its group gets a new replica, a leader takes a snapshot if that saves more than it costs.
//!
//! openraft sends a new replica the whole log, and sends a snapshot only if part of the log is purged. When values are
//! overwritten often, the log is several times as large as the data, and the new node must apply all of it while
//! serving clients. So the leader purges the first entry before adding the replica, which then gets the newest snapshot
//! and the entries after it. The other entries are kept as usual (`group/replica/maintenance.rs`), for followers that
//! were away.

use std::time::Duration;

use kvorum_group::Group;
use tokio::time::Instant;

use crate::plane::moves::handle::Moves;

/// Writing a snapshot costs about `1 / WRITING_PART` of sending and installing as many bytes.
const WRITING_PART: u64 = 2;
/// A snapshot also has a fixed cost for its syncs, even if it is empty: about `1 / LOG_PART` of a full log.
const LOG_PART: u64 = 32;
/// A snapshot of more data is unlikely to be written within `WAIT_MAX`, so the new replica would wait in vain.
const DATA_BYTES_MAX: u64 = 1 << 30;

/// How long a new replica waits for the snapshot. A snapshot of so little data takes seconds, but it may be queued
/// behind a large one or wait for disk space. The group should not lack a replica that long, so the new replica is then
/// sent the longer log.
const WAIT_MAX: Duration = Duration::from_secs(30);

/// The snapshot that a new replica waits for.
#[derive(Debug, Clone, Copy)]
pub struct AwaitedSnapshot {
    /// The snapshot must cover at least this entry.
    index: u64,
    asked: Instant,
}

impl AwaitedSnapshot {
    fn is_awaited(self, covered: Option<u64>) -> bool {
        covered < Some(self.index) && self.asked.elapsed() < WAIT_MAX
    }
}

struct Sizes {
    /// Bytes of the log that no snapshot covers.
    log_bytes: u64,
    log_bytes_max: u64,
    data_bytes: u64,
    /// An existing snapshot would be sent along with the log. It is assumed to be as large as the data.
    has_snapshot: bool,
}

impl Sizes {
    fn are_worth_a_snapshot(&self) -> bool {
        let spared = self.log_bytes.saturating_sub(if self.has_snapshot { 0 } else { self.data_bytes });
        self.data_bytes <= DATA_BYTES_MAX && spared > self.data_bytes / WRITING_PART + self.log_bytes_max / LOG_PART
    }
}

impl Moves {
    /// Returns true when the group, which this node leads, is ready for a new replica. Otherwise call it again soon
    /// with the same `awaited`: openraft ignores a snapshot request while it is writing a snapshot, which may have
    /// begun too early.
    pub async fn prepare_for_replica(&self, group: &Group, awaited: &mut Option<AwaitedSnapshot>) -> bool {
        let covered = group.purgeable_index();
        let sizes = Sizes {
            log_bytes: group.log.bytes_since_snapshot(),
            log_bytes_max: self.log_bytes_max,
            data_bytes: group.keyspace().counters().bytes,
            has_snapshot: covered.is_some(),
        };
        // A snapshot that began before the request is good enough if it leaves only a short log.
        let is_needed = sizes.are_worth_a_snapshot() || awaited.is_some() && covered < group.log.snapshot_index();
        let is_awaited = is_needed && awaited.is_none_or(|snapshot| snapshot.is_awaited(covered));
        // Write no snapshot when the disk is short: the remaining space is kept for clients' writes.
        if !is_awaited || self.replicas.space().is_short() {
            // openraft defers the purge while it is sending this entry to a follower, but a new replica gets the
            // snapshot regardless. If there is no snapshot, nothing is purged.
            group.purge_first_entry().await;
            return true;
        }
        if awaited.is_none() {
            *awaited = Some(AwaitedSnapshot { index: group.applied_index(), asked: Instant::now() });
            tracing::info!(group = %group.id(), "a new replica waits for a snapshot of a long log");
        }
        group.trigger_snapshot().await;
        false
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_snapshot_is_made_where_it_spares_more_than_it_costs() {
        const MB: u64 = 1 << 20;
        for (log, data, has_snapshot, expected) in [
            (190, 30, false, true),
            (53, 30, false, false),
            (54, 30, false, true),
            (23, 30, true, false),
            (24, 30, true, true),
            (8, 0, false, false),
            (9, 0, false, true),
            // Each value was written once, so the log is only the data plus the entries' overhead.
            (250, 200, false, false),
            (0, 0, false, false),
            (900, 1024, true, true),
            (900, 1025, true, false),
        ] {
            let sizes = Sizes { log_bytes: log * MB, log_bytes_max: 256 * MB, data_bytes: data * MB, has_snapshot };
            assert_eq!(sizes.are_worth_a_snapshot(), expected, "{log} MB of log, {data} MB of data");
        }
        let largest = Sizes { log_bytes: u64::MAX, log_bytes_max: u64::MAX, data_bytes: u64::MAX, has_snapshot: false };
        assert!(!largest.are_worth_a_snapshot(), "no overflow");
    }

    #[tokio::test(start_paused = true)]
    async fn a_snapshot_is_awaited_until_it_covers_enough_but_not_for_ever() {
        let snapshot = AwaitedSnapshot { index: 9, asked: Instant::now() };
        let awaited = || [None, Some(8), Some(9), Some(20)].map(|covered| snapshot.is_awaited(covered));
        assert_eq!(awaited(), [true, true, false, false]);
        tokio::time::advance(WAIT_MAX).await;
        assert_eq!(awaited(), [false; 4]);
    }
}
