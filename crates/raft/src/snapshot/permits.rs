//! Lets one replica of a node write a snapshot at a time, in the order in which they asked.
//!
//! A node's groups often reach their log limit together. Concurrent snapshots would each take a quarter of a core and
//! compete for the disk, and clients would wait for all of them. Installing a snapshot needs no turn.

use std::sync::Arc;
use std::time::Duration;

use tokio::sync::{OwnedSemaphorePermit, Semaphore};

use crate::snapshot::threshold::SnapshotThreshold;

const LOOK_INTERVAL: Duration = Duration::from_millis(100);

/// Cheap to clone; all clones share the node's turns.
#[derive(Debug, Clone)]
pub struct SnapshotTurns {
    free: Arc<Semaphore>,
    log_bytes_max: u64,
    threshold: Arc<SnapshotThreshold>,
}

impl SnapshotTurns {
    /// `log_bytes_max` is the least log size at which a group wants a snapshot.
    pub fn new(log_bytes_max: u64) -> Self {
        Self { free: Arc::new(Semaphore::new(1)), log_bytes_max, threshold: Arc::default() }
    }

    /// The same turns, for the replica that has this threshold.
    pub fn with_threshold(self, threshold: Arc<SnapshotThreshold>) -> Self {
        Self { threshold, ..self }
    }

    /// Whether a group's log of this size is full. Its snapshot then does not wait for a turn. If this many bytes are
    /// not yet covered by any snapshot, it is also written without pauses.
    ///
    /// § This follows the replica's threshold. Otherwise a large group's log would be full whenever a snapshot is due.
    pub fn is_full(&self, log_bytes: u64) -> bool {
        log_bytes >= self.log_bytes_max.max(self.threshold.bytes()).saturating_mul(2)
    }

    /// Waits for this replica's turn, which lasts until the returned permit is dropped.
    ///
    /// Returns `None` if the replica should proceed without a turn, which happens in two cases:
    /// * Its log is full. If groups fill their logs faster than their snapshots can be written in turn, bounding memory
    ///   and disk use comes first.
    /// * The snapshot is no longer wanted, because a newer one was installed.
    pub async fn take(
        &self,
        log_bytes: impl Fn() -> u64,
        is_wanted: impl Fn() -> bool,
    ) -> Option<OwnedSemaphorePermit> {
        let cannot_wait = async {
            while is_wanted() && !self.is_full(log_bytes()) {
                tokio::time::sleep(LOOK_INTERVAL).await;
            }
        };
        tokio::select! {
            biased;
            turn = self.free.clone().acquire_owned() => turn.ok(),
            () = cannot_wait => None,
        }
    }
}

#[cfg(test)]
mod tests {
    use std::sync::atomic::{AtomicBool, AtomicU64, Ordering};

    use futures_util::poll;

    use super::*;
    use crate::snapshot::threshold::LogSize;

    #[test]
    fn a_log_is_full_at_twice_its_replicas_threshold() {
        let threshold = Arc::new(SnapshotThreshold::default());
        let turns = SnapshotTurns::new(5000).with_threshold(threshold.clone());
        for (snapshot_bytes, full_bytes) in [(0, 10_000), (1 << 20, 2 << 20), (4096, 10_000)] {
            threshold.note_snapshot(snapshot_bytes);
            threshold.update(u64::MAX, LogSize { bytes: 0, entry_count: 0 });
            assert!(turns.is_full(full_bytes) && !turns.is_full(full_bytes - 1), "{snapshot_bytes}");
        }
    }

    #[tokio::test]
    async fn turns_come_one_at_a_time_in_the_order_of_asking() {
        let turns = SnapshotTurns::new(50);
        let ask = || Box::pin(turns.take(|| 50, || true));
        let first = ask().await;
        assert!(first.is_some());
        let mut second = ask();
        let mut third = ask();
        let mut fourth = ask();
        assert!(poll!(&mut second).is_pending() && poll!(&mut third).is_pending() && poll!(&mut fourth).is_pending());
        // A waiter that gives up is skipped.
        drop(second);
        drop(first);
        assert!(poll!(&mut fourth).is_pending(), "another asked before");
        let third = third.await;
        assert!(third.is_some() && poll!(&mut fourth).is_pending());
        drop(third);
        assert!(fourth.await.is_some());
    }

    #[tokio::test(start_paused = true)]
    async fn a_full_log_and_a_snapshot_nobody_wants_wait_for_no_turn() {
        let turns = SnapshotTurns::new(50);
        let _taken = turns.take(|| 0, || true).await;
        let log_bytes = AtomicU64::new(99);
        let mut full = Box::pin(turns.take(|| log_bytes.load(Ordering::Relaxed), || true));
        assert!(poll!(&mut full).is_pending());
        log_bytes.store(100, Ordering::Relaxed);
        assert!(full.await.is_none());
        let wanted = AtomicBool::new(true);
        let mut unwanted = Box::pin(turns.take(|| 0, || wanted.load(Ordering::Relaxed)));
        assert!(poll!(&mut unwanted).is_pending());
        wanted.store(false, Ordering::Relaxed);
        assert!(unwanted.await.is_none());
    }
}
