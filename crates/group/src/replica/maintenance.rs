//! A replica's background work: founding the group, expiring keys (`expiring.rs`), freeing flushed keys, and taking the
//! snapshots that let the log be purged.

use std::sync::Arc;
use std::sync::atomic::Ordering;
use std::time::Duration;

use kvorum_config::Storage;
use kvorum_keyspace::Keyspace;
use kvorum_protocol::Protocol;
use kvorum_protocol::slot::Slot;
use kvorum_raft::Walls;
use kvorum_raft::log::{GroupLog, Space};
use kvorum_raft::snapshot::LogSize;
use kvorum_runtime::clock::until_tick;
use kvorum_runtime::ledger::{Part, Reservation};
use kvorum_topology::GroupId;
use tokio::sync::watch;

use crate::proposal::Chunk;
use crate::replica::expiring::Expirer;
use crate::replica::handle::Group;
use crate::replica::timekeeper::Timekeeper;
use crate::state_machine::Applied;

const TICK: Duration = Duration::from_millis(100);
const REPLAY_POLL: Duration = Duration::from_millis(20);
/// A group that has logged nothing for this long logs its time.
const STAMP_INTERVAL_MS: i64 = 10_000;
/// Sub-tables (of at most 1,000 keys each) that are freed before yielding to other tasks.
const TABLES_FREED_AT_ONCE: usize = 4;
/// Entries purged at a time: openraft's core frees them, and must not be held up for long.
pub const ENTRIES_PURGED_AT_ONCE: usize = 16 * 1024;

/// Each voter takes its snapshot earlier than the previous voter, by `log_bytes_max` divided by this, so that a group's
/// replicas do not keep writing snapshots at the same time. A few such steps are enough.
const EARLIER_PART: u64 = 8;
const EARLIER_STEPS: u64 = 4;
/// A threshold that follows the data is staggered upwards instead, so that no replica writes more snapshot than log.
const LATER_PART: u64 = 16;
/// A follower that demands a smaller snapshot gets one when the data has shrunk by this part.
const SHRUNK_PART: u64 = 16;

/// An op such as BITOP logs a few bytes and reads megabytes, also when it is replayed. This many bytes of that work
/// count as one byte of log towards the next snapshot, because they take about as long to replay.
const COMPUTED_BYTES_PER_LOG_BYTE: u64 = 16;

/// A replay holds a stub of about 70 bytes for each entry (`raft/log/committed.rs`). So a snapshot is also due after
/// this many entries, however small, or after one entry for each `DATA_BYTES_PER_ENTRY` of a larger group.
const REPLAYED_ENTRIES_MAX: u64 = 400_000;
const DATA_BYTES_PER_ENTRY: u64 = 2048;
/// On a node that is over half full, the stubs and the logs' indexes must fit into the working memory. Each entry to
/// replay gets this much of that memory, but a replica may always have `REPLAYED_ENTRIES_MIN`.
const WORKING_BYTES_PER_ENTRY: u64 = 384;
const REPLAYED_ENTRIES_MIN: u64 = 10_000;

/// The slots a group was founded with.
pub type FoundingSlots = Arc<dyn Fn(GroupId) -> Vec<Slot> + Send + Sync>;

pub struct Upkeep {
    pub walls: Arc<Walls>,
    pub group: Arc<Group>,
    pub log: GroupLog,
    pub founding_slots: FoundingSlots,
    /// The least threshold; see [`LogBounds`].
    pub log_bytes_max: u64,
    pub space: Arc<Space>,
    /// Entries below this index are no longer sent to followers.
    pub floor: watch::Sender<u64>,
    /// A log in memory is purged by `trimming.rs` instead.
    pub storage: Storage,
}

/// The newest snapshot that was noticed, and the keyspace's count of computed bytes at that time.
#[derive(Default)]
struct Covered {
    index: Option<u64>,
    computed_bytes: u64,
    /// The data's largest sizes since that snapshot began, and since the next one was asked for.
    data_bytes_max: [u64; 2],
    next_bytes_max: Option<[u64; 2]>,
}

/// The sizes that bound a replica's log on disk. Its *threshold* is the larger of the first two.
///
/// § The snapshot and both purge bounds follow the same threshold. With bounds of a smaller threshold, a log that is
/// not even due for a snapshot would count as too long, and lagging followers would be cut off.
#[derive(Debug, Clone, Copy)]
struct LogBounds {
    log_bytes_max: u64,
    /// See `raft/snapshot/threshold.rs`.
    by_data_bytes: u64,
    data_bytes: u64,
    /// How many entries to replay the node's memory allows.
    entries_that_fit: u64,
}

impl LogBounds {
    fn threshold(self) -> u64 {
        self.log_bytes_max.max(self.by_data_bytes)
    }

    /// How many bytes the replica logs between two snapshots, if `before` voters have lower ids.
    fn snapshot_at(self, before: u64) -> u64 {
        let steps = before.min(EARLIER_STEPS);
        let by_limit = self.log_bytes_max - self.log_bytes_max / EARLIER_PART * steps;
        by_limit.max(self.by_data_bytes.saturating_add(self.by_data_bytes / LATER_PART * steps))
    }

    /// How many entries the replica logs between two snapshots at most, staggered like `snapshot_at`.
    fn entries_max(self, before: u64) -> u64 {
        let count = REPLAYED_ENTRIES_MAX.max(self.data_bytes / DATA_BYTES_PER_ENTRY).min(self.entries_that_fit);
        count + count / LATER_PART * before.min(EARLIER_STEPS)
    }

    /// Bytes of covered entries that are kept for followers that were briefly away. A follower that is further behind
    /// is sent the snapshot.
    fn kept(self) -> u64 {
        self.threshold() / 2
    }

    /// The size above which the log is purged even of entries that are being sent to a follower.
    fn full(self) -> u64 {
        self.threshold().max(self.data_bytes).saturating_mul(2)
    }

    /// Like `full`, while a snapshot is being sent. The larger the snapshot, the more is logged meanwhile, and that
    /// comes on top of a log that has grown with the threshold.
    fn full_while_sending(self) -> u64 {
        let grown = self.threshold() - self.log_bytes_max;
        self.log_bytes_max.max(self.data_bytes).saturating_add(grown).saturating_mul(2)
    }
}

impl Group {
    /// Has the upkeep take a snapshot of all that is applied, however short the log is.
    pub fn request_snapshot(&self) {
        let applied = self.state().applied().log_id.map_or(0, |log_id| log_id.index);
        self.snapshot_wanted.fetch_max(applied, Ordering::Relaxed);
    }

    /// Whether a requested snapshot is not complete yet.
    pub fn owes_snapshot(&self) -> bool {
        self.log.snapshot_index().unwrap_or(0) < self.snapshot_wanted.load(Ordering::Relaxed)
    }
}

impl Upkeep {
    /// Runs until it is aborted with its group.
    pub async fn run(self) {
        let mut expirer = Expirer::new();
        let mut covered = Covered::default();
        let mut timekeeper = Timekeeper::new(self.group.clone(), self.walls.clone());
        let mut log_memory = Reservation::new(&self.group.memory.ledger, Part::Log);
        loop {
            // § Found the group even when disk space is short, because a group without its slots cannot even answer
            // reads.
            if self.group.leads() {
                self.found().await;
            }
            timekeeper.check().await;
            // When disk space is short, keep the rest of it for requests that clients wait for.
            let more_due = if self.group.leads() && !self.group.refuses_writes() {
                self.stamp().await;
                !self.group.is_following() && expirer.expire(&self.group).await
            } else {
                false
            };
            if self.storage == Storage::Disk {
                let bounds = self.update_bounds();
                self.snapshot(bounds, &mut covered).await;
                self.purge(bounds, &covered).await;
                self.give_way_to_install().await;
                log_memory.record(self.log.resident_bytes());
            }
            self.group.state().publish_sizes();
            self.group.state().apply_memory.forget_measurement();
            free_flushed(self.group.keyspace()).await;
            if !more_due {
                tokio::time::sleep(until_tick(TICK)).await;
            }
        }
    }

    /// Gives a new group its slots. The first leader does this with an ordinary logged op.
    async fn found(&self) {
        if self.group.state().applied().founded {
            return;
        }
        let mut chunk = Chunk::new(Protocol::Resp2);
        let slots = (self.founding_slots)(self.group.id());
        chunk.push_found(slots.into_iter());
        // Whatever the outcome, the next tick looks again.
        let _ = self.group.submit(chunk).await;
    }

    /// Logs the time if the group has been quiet or has a new calibration. § A replica that was away and may lead next
    /// must learn the group's time from an entry that reaches it promptly, and a quiet group has few entries.
    async fn stamp(&self) {
        let time = self.group.time();
        // Before the first entry there is no stamp yet.
        let is_quiet = time.clock.as_ms().saturating_sub(time.stamp.as_ms()) > STAMP_INTERVAL_MS;
        if is_quiet || self.group.has_unlogged_calibration() {
            self.group.stamp().await;
        }
    }

    /// Ends a wait for memory that holds up a received snapshot. § Only openraft knows that it will install the
    /// snapshot. A snapshot that was built here ends with an applied entry, and so changes nothing.
    async fn give_way_to_install(&self) {
        if (self.group.state().is_short_of_memory() || self.group.state().progress.stalled_load_bytes().is_some())
            && let Ok(Some(last)) = self.group.raft().with_raft_state(|state| state.snapshot_meta.last_log_id).await
        {
            self.group.state().refilled.expect_install(last);
        }
    }

    fn update_bounds(&self) -> LogBounds {
        let threshold = &self.group.state().snapshot_threshold;
        let data_bytes = self.group.keyspace().counters().bytes;
        threshold.update(data_bytes, LogSize { bytes: self.log.bytes(), entry_count: self.log.entry_count() });
        let memory = &self.group.memory;
        let entries_that_fit = if memory.used_bytes() > memory.ledger.limit_bytes() / 2 {
            let share_bytes = memory.ledger.working_bytes() / memory.replica_count().max(1) as u64;
            (share_bytes / WORKING_BYTES_PER_ENTRY).max(REPLAYED_ENTRIES_MIN)
        } else {
            u64::MAX
        };
        LogBounds { log_bytes_max: self.log_bytes_max, by_data_bytes: threshold.bytes(), data_bytes, entries_that_fit }
    }

    async fn snapshot(&self, bounds: LogBounds, covered: &mut Covered) {
        self.group.state().metrics.log_bytes.set(self.log.bytes() as f64);
        let Applied { log_id, membership, .. } = self.group.state().applied();
        let Some(applied) = log_id else { return };
        let before = membership.voter_ids().filter(|voter| *voter < self.group.replica().0).count();
        let log_bytes_wanted = bounds.snapshot_at(before as u64);
        let index = self.log.snapshot_index();
        let computed_bytes = self.group.keyspace().computed_bytes();
        if index != covered.index {
            let data_bytes_max = covered.next_bytes_max.unwrap_or_default();
            *covered = Covered { index, computed_bytes, data_bytes_max, next_bytes_max: None };
        }
        let sizes = self.group.keyspace().whole_and_fixed_bytes();
        for bytes_max in [&mut covered.data_bytes_max].into_iter().chain(&mut covered.next_bytes_max) {
            *bytes_max = [0, 1].map(|part| bytes_max[part].max(sizes[part]));
        }
        let has_shrunk = self.group.memory.catch_up.wants_snapshot(self.group.state(), covered.data_bytes_max);
        let replay_bytes =
            self.log.bytes_since_snapshot() + (computed_bytes - covered.computed_bytes) / COMPUTED_BYTES_PER_LOG_BYTE;
        let has_many_entries = applied.index.saturating_sub(index.unwrap_or(0)) >= bounds.entries_max(before as u64);
        let is_due = replay_bytes >= log_bytes_wanted || has_many_entries || has_shrunk || self.group.owes_snapshot();
        let progress = &self.group.state().progress;
        let is_smaller = sizes.into_iter().zip(covered.data_bytes_max).any(|(now, max)| now < max - max / SHRUNK_PART);
        let is_demanded = (progress.is_smaller_demanded.swap(false, Ordering::Relaxed) && is_smaller)
            || (index.unwrap_or(0) + 1..=applied.index).contains(&progress.demanded_index.load(Ordering::Relaxed));
        if index >= Some(applied.index) || !(is_due || is_demanded) || self.space.is_short() {
            return;
        }
        covered.next_bytes_max.get_or_insert(sizes);
        // openraft drops this request while it is building a snapshot. The next tick asks again.
        let _ = self.group.raft().trigger().snapshot().await;
    }

    /// Purges the entries that a snapshot covers. openraft's own policy would keep a number of entries, whatever their
    /// size.
    async fn purge(&self, bounds: LogBounds, covered: &Covered) {
        // § Keep no covered entries when space is short, since the log alone may have filled the disk.
        let is_short = self.space.is_short();
        let entry_bytes = self.log.bytes() / self.log.entry_count().max(1);
        let demanded_index = self.group.state().progress.demanded_index.load(Ordering::Relaxed);
        // A purge makes openraft send the snapshot, so wait for the next one if that is being written.
        let is_demanded = self.log.purged_index().unwrap_or(0) < demanded_index && covered.next_bytes_max.is_none();
        let keeps_none = is_short || is_demanded;
        let for_followers = bounds.kept().min(entry_bytes.saturating_mul(bounds.entries_that_fit / 4));
        let for_standby = self.group.standby_log_bytes().saturating_sub(self.log.bytes_since_snapshot());
        let kept = if keeps_none { 0 } else { for_followers.max(for_standby) };
        let Some(mut index) = self.log.purgeable(kept, ENTRIES_PURGED_AT_ONCE) else { return };
        let mut bytes_max =
            if is_short { self.log_bytes_max.saturating_mul(2) } else { bounds.full().saturating_add(for_standby) };
        // § Keep the entries after a snapshot that is being sent, or the follower would need one snapshot after
        // another.
        if !is_short && let Some(held) = self.group.acks.held() {
            bytes_max = bounds.full_while_sending().saturating_add(for_standby);
            if self.log.bytes() <= bytes_max {
                index = index.min(held);
            }
        }
        // openraft postpones the purge while it sends these entries to a follower. The next tick asks again.
        let _ = self.group.raft().trigger().purge_log(index).await;
        if self.log.bytes() > bytes_max {
            self.floor.send_replace(index + 1);
        }
    }
}

/// Tells the node's memory accounts of applied entries, so that the leaders here see at once when another group has
/// grown. Runs until it is aborted with its group.
pub async fn keep_account(group: Arc<Group>) {
    let memory = &group.memory;
    let state = group.state();
    if group.account.is_replaying.load(Ordering::Relaxed) {
        while !state.has_replayed() || !(group.leads() || group.has_caught_up()) {
            tokio::time::sleep(REPLAY_POLL).await;
        }
        // § Reads are not logged, so after a replay the most-read keys would look the oldest.
        state.keyspace.forget_recency();
        memory.refresh();
        group.account.is_replaying.store(false, Ordering::Relaxed);
    }
    loop {
        if memory.is_active() {
            state.entries_applied.notified().await;
            memory.refresh();
        } else {
            tokio::time::sleep(until_tick(TICK)).await;
        }
    }
}

/// Counts the cache keys after `evict-only` has changed, or databases were swapped. Runs until it is aborted with its
/// group.
pub async fn keep_cache_counted(group: Arc<Group>) {
    let keyspace = group.keyspace();
    loop {
        // A wide entry holds its locks for long, and a worker must not wait for them.
        while keyspace.is_recounting() && !keyspace.is_in_wide_entry() {
            keyspace.recount();
            if !keyspace.is_recounting() {
                group.memory.refresh();
            }
            tokio::task::yield_now().await;
        }
        tokio::time::sleep(until_tick(TICK)).await;
    }
}

/// § Frees flushed keys in steps, outside the locks, and yields between steps, because millions of keys take seconds to
/// free.
async fn free_flushed(keyspace: &Keyspace) {
    while keyspace.reclaim(TABLES_FREED_AT_ONCE) {
        tokio::task::yield_now().await;
    }
}

#[cfg(test)]
mod tests {
    use kvorum_keyspace::{HashSecret, Position, SlotState, Value};
    use kvorum_protocol::slot::KeySlot;

    use super::*;

    fn bounds_of(by_data_bytes: u64) -> LogBounds {
        LogBounds { log_bytes_max: 800, by_data_bytes, data_bytes: by_data_bytes, entries_that_fit: u64::MAX }
    }

    #[test]
    fn a_groups_replicas_want_their_snapshots_at_different_bytes() {
        assert_eq!([0, 1, 2].map(|before| bounds_of(0).snapshot_at(before)), [800, 700, 600]);
        assert_eq!([0, 1, 2].map(|before| bounds_of(1600).snapshot_at(before)), [1600, 1700, 1800]);
        let largest = LogBounds { log_bytes_max: u64::MAX, ..bounds_of(0) };
        assert_eq!(largest.snapshot_at(u64::MAX), u64::MAX / 2 + 4, "never at nothing");
    }

    #[test]
    fn the_entries_to_replay_are_limited_in_proportion_to_the_data() {
        assert_eq!([0, 1, 9].map(|before| bounds_of(0).entries_max(before)), [400_000, 425_000, 500_000]);
        assert_eq!(bounds_of(8 << 30).entries_max(0), 4 << 20);
        assert_eq!(LogBounds { entries_that_fit: 90_000, ..bounds_of(0) }.entries_max(0), 90_000);
    }

    #[test]
    fn the_purge_bounds_follow_the_threshold() {
        assert_eq!([0, 800, 9600].map(|bytes| bounds_of(bytes).kept()), [400, 400, 4800]);
        for bounds in [0, 700, 800, 1000, 9600, 1 << 40].map(bounds_of) {
            let when_due = (0..7).map(|before| bounds.kept() + bounds.snapshot_at(before)).max().unwrap();
            assert!(when_due < bounds.full() && bounds.full() == 2 * bounds.threshold(), "{bounds:?}");
            let while_sending = bounds.full_while_sending() - when_due;
            assert!(while_sending + 2 * bounds.log_bytes_max >= 2 * bounds.data_bytes, "{bounds:?}");
        }
    }

    #[tokio::test]
    async fn flushed_keys_are_freed_in_steps() {
        let keyspace = Keyspace::new(HashSecret([1; 4]));
        let key_slot = KeySlot::of_key(b"{t}");
        keyspace.set_state(key_slot.slot(), SlotState::Owned);
        for number in 0..20_000u32 {
            let key = format!("{{t}}{number}");
            let position = Position { index: u64::from(number) + 1, op: 0 };
            let applied = keyspace.apply(key_slot, position, |bucket| {
                bucket.insert(key.as_bytes(), Value::Slice(b"v"), None);
            });
            assert!(matches!(applied, kvorum_keyspace::Applied::Done(())));
        }
        keyspace.flush(key_slot, Position { index: 30_000, op: 0 });
        let mut freeing = std::pin::pin!(free_flushed(&keyspace));
        assert!(futures_util::poll!(&mut freeing).is_pending(), "others get their turn in between");
        freeing.await;
        assert!(!keyspace.reclaim(1), "nothing is left");
    }
}
