//! What a leader does before its group gets a new replica: a snapshot, if that spares more than it costs.
//!
//! openraft sends a new replica the whole log, and a snapshot only if something of the log is purged. Where values are written again and again that is several
//! times the data, and the new node applies all of it beside the clients that it serves. So the first entry is purged before the replica is added, which then
//! gets the newest snapshot and what was logged since. Of the other entries as many stay as ever behind a snapshot (`raft/group/maintenance.rs`), for followers that were
//! away.

use std::time::Duration;

use openraft::async_runtime::watch::WatchReceiver;
use tokio::time::Instant;

use crate::raft::group::Group;
use crate::raft::replication::handle::Replication;

/// Writing a snapshot costs about this part of what it costs to send and install as many bytes...
const WRITING_PART: u64 = 2;
/// ...and beside that as much as this part of a full log: also a snapshot of nothing takes some syncs.
const LOG_PART: u64 = 32;

/// A snapshot of so little data takes seconds, but may wait for its turn behind a large one, or for space on the disk. A group that lacks a replica does not
/// wait as long: the new one is then sent more.
const WAIT_MAX: Duration = Duration::from_secs(30);

/// What a new replica waits for.
#[derive(Debug, Clone, Copy)]
pub struct AwaitedSnapshot {
    /// The last entry that it is to cover, at least.
    index: u64,
    asked: Instant,
}

impl AwaitedSnapshot {
    fn is_awaited(self, covered: Option<u64>) -> bool {
        covered < Some(self.index) && self.asked.elapsed() < WAIT_MAX
    }
}

struct Sizes {
    /// Of the log that no snapshot covers.
    log_bytes: u64,
    log_bytes_max: u64,
    data_bytes: u64,
    /// It would be sent with the log, and is taken to be as large as the data.
    has_snapshot: bool,
}

impl Sizes {
    fn are_worth_a_snapshot(&self) -> bool {
        let spared = self.log_bytes.saturating_sub(if self.has_snapshot { 0 } else { self.data_bytes });
        spared > self.data_bytes / WRITING_PART + self.log_bytes_max / LOG_PART
    }
}

impl Replication {
    /// True when the group, which is led here, may get a new replica now. Else this is to be called again soon, with the same `awaited`: openraft forgets that it
    /// is asked for a snapshot while it writes one, which may have begun too early.
    pub async fn prepare_for_replica(&self, group: &Group, awaited: &mut Option<AwaitedSnapshot>) -> bool {
        // As openraft knows it, a moment after our log does: before that it would purge nothing.
        let covered = group.raft().data_metrics().borrow_watched().snapshot.map(|last| last.index);
        let sizes = Sizes {
            log_bytes: group.log.bytes_since_snapshot(),
            log_bytes_max: self.log_bytes_max,
            data_bytes: group.keyspace().counters().bytes,
            has_snapshot: covered.is_some(),
        };
        // One that had begun before it was asked for will do, if it leaves little.
        let is_needed = sizes.are_worth_a_snapshot() || awaited.is_some() && covered < group.log.snapshot_index();
        let is_awaited = is_needed && awaited.is_none_or(|snapshot| snapshot.is_awaited(covered));
        // What space is left is for what clients wait for.
        if !is_awaited || self.space.is_short() {
            // Put off while a follower is being sent this entry, but for a new replica it counts at once. Without any snapshot, nothing is purged.
            let _ = group.raft().trigger().purge_log(0).await;
            return true;
        }
        if awaited.is_none() {
            *awaited = Some(AwaitedSnapshot { index: group.applied_index(), asked: Instant::now() });
            tracing::info!(group = %group.id(), "a new replica waits for a snapshot of a long log");
        }
        // A core that has stopped is reported elsewhere.
        let _ = group.raft().trigger().snapshot().await;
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
            // Written once, with what an entry takes beside its value.
            (250, 200, false, false),
            (0, 0, false, false),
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
