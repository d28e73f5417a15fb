//! The state that one replica of a data group has applied. Its state machine, its tasks and its handle
//! (`group/replica/handle.rs`) share this state.

use std::sync::Arc;
use std::sync::atomic::{AtomicBool, AtomicI64, AtomicU8, AtomicU16, AtomicU64, AtomicUsize, Ordering};
use std::time::Duration;

use kvorum_keyspace::{Change, HashSecret, Keyspace};
use kvorum_protocol::slot::Slot;
use kvorum_raft::batch::Origin;
use kvorum_raft::log::ReplicaMarks;
use kvorum_raft::snapshot::SnapshotThreshold;
use kvorum_raft::{LeaderId, LeaseCell, LogId, Progress, StoredMembership};
use kvorum_runtime::clock::{AtomicCalibration, Boottime, GroupClock, LastStamp, Moment, STAMP_LEAD_MS_MAX, Timestamp};
use kvorum_runtime::collections::SortedMap;
use kvorum_runtime::feature::FLOOR_LEVEL;
use kvorum_runtime::metrics::GroupMetrics;
use kvorum_runtime::task;
use kvorum_topology::{DiskSpace, GroupId, LinkStatus, ReplicaId};
use parking_lot::Mutex;
use tokio::sync::{Notify, Semaphore, watch};
use tokio::time::Instant;

use crate::indexing::Footprint;
use crate::outcomes::{Fences, OutcomeTable};
use crate::proposal::{Fills, Overlay, Pending, Waiters, Watches};
use crate::state_machine::apply_memory::{ApplyMemory, LASTING_MIN};
use crate::state_machine::direct::DirectPath;
use crate::state_machine::following::FollowState;
use crate::state_machine::observer::Reporter;
use crate::state_machine::pause::PauseCell;
use crate::state_machine::proposers::Proposers;
use crate::state_machine::refill::Refilled;
use crate::state_machine::slots::SlotTable;

/// A larger keyspace is freed on another thread.
const FREED_IN_PLACE_BYTES_MAX: u64 = 4 << 20;

pub struct GroupState {
    pub id: GroupId,
    pub replica: ReplicaId,
    pub origin: Origin,
    pub keyspace: Keyspace,
    /// The memory of the search indexes. Not replicated.
    pub(crate) index_footprint: Footprint,
    pub(crate) apply_memory: ApplyMemory,
    pub clock: GroupClock,
    /// That of the last applied entry.
    pub(crate) calibration: AtomicCalibration,
    /// What the leader puts into its next entries; see `group/replica/timekeeper.rs`.
    pub(crate) proposed_calibration: AtomicCalibration,
    pub lease: Arc<LeaseCell>,
    pub progress: Arc<Progress>,
    /// One permit, held while an entry is applied, a backup takes its image or the indexer takes a cut.
    pub apply_turn: Semaphore,
    pub pending: Pending,
    pub(crate) fills: Arc<Fills>,
    /// Belongs to the proposer. Apply only empties it.
    pub(crate) overlay: Mutex<Overlay>,
    pub outcomes: OutcomeTable,
    pub fences: Fences,
    pub waiters: Waiters,
    pub watches: Watches,
    /// Woken when an entry of a new leader id is applied: a new leader's lease may start.
    pub leader_applied: Notify,
    /// Woken after each applied entry.
    pub entries_applied: Notify,
    pub metrics: GroupMetrics,
    pub reporter: Reporter,
    pub(crate) snapshot_threshold: Arc<SnapshotThreshold>,
    /// Tells the next start which entry the process died in. `None` if the log does not outlast the process.
    pub(crate) marks: Option<ReplicaMarks>,
    /// The last entry that a leader has reported as committed, even if this replica does not have it yet.
    pub heard_commit: Arc<Mutex<Option<LogId>>>,
    stamp: AtomicI64,
    /// The boot time that corresponds to `stamp`, or 0 if it is unknown how long ago the stamp was assigned.
    stamp_seen: AtomicU64,
    /// The log's last entry when this process started.
    found_last: Option<LogId>,
    /// Index of the last entry that came with a snapshot.
    restored_last: AtomicU64,
    /// The term of the log's vote when this process started; see `election::won`.
    pub found_term: u64,
    /// The feature level that entries are written with, which the whole node shares.
    pub level: Arc<AtomicU16>,
    applied: Mutex<Applied>,
    pub(crate) direct: DirectPath,
    pub(crate) refilled: Refilled,
    slots: Mutex<SlotTable>,
    /// The number of slots that wait for a move's outcome.
    unsettled: AtomicUsize,
    /// Incremented whenever the group starts or stops serving a slot.
    slot_changes: AtomicU64,
    pub moved: Moved,
    pub(crate) following: Mutex<FollowState>,
    pub(super) is_following: AtomicBool,
    pub(super) pause: PauseCell,
    pub(crate) duties: Arc<super::PairDuties>,
    /// How much log for a standby the disk has space for.
    pub(crate) standby_disk_bytes: AtomicU64,
    /// The last anchor of a standby that was found in the log.
    pub(crate) found_anchor: Mutex<super::Anchor>,
    pub(crate) proposers: Mutex<Proposers>,
    /// See `Group::lacks_snapshot`.
    pub(crate) lacks_snapshot: AtomicBool,
    /// A long entry is being applied on another thread.
    pub(crate) is_applying_elsewhere: AtomicBool,
    /// Not replicated. Locked after `following`.
    pub(crate) link: Mutex<LinkStatus>,
    /// Wakes requests that wait for a slot to be served.
    pub changes: watch::Sender<u64>,
    /// The group's `DiskSpace`, as a number.
    space: AtomicU8,
    #[cfg(debug_assertions)]
    pub witnessed: Mutex<Vec<Witnessed>>,
}

/// An entry as this replica applied it, for the simulation's invariants.
#[cfg(debug_assertions)]
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Witnessed {
    pub log_id: LogId,
    pub crc32: u32,
    /// The group's stamp after the entry was applied.
    pub stamp: Timestamp,
}

/// How far this replica's state machine has applied the log.
#[derive(Debug, Clone, Default)]
pub struct Applied {
    pub log_id: Option<LogId>,
    pub membership: StoredMembership,
    /// The group has been given its founding slots.
    pub founded: bool,
}

impl Applied {
    /// In a joint membership, both sets of voters count.
    fn sole_voter_is(&self, replica: ReplicaId) -> bool {
        self.membership.voter_ids().eq([replica.0])
    }
}

impl std::fmt::Debug for GroupState {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        write!(f, "GroupState({}, {})", self.id, self.replica)
    }
}

impl GroupState {
    /// `found_last` is the log's last entry, found at start.
    pub(crate) fn new(
        id: GroupId,
        replica: ReplicaId,
        nonce: u64,
        keyspace: Keyspace,
        found_last: Option<LogId>,
    ) -> Self {
        let metrics = GroupMetrics::new(id.0);
        Self {
            id,
            replica,
            origin: Origin { replica: replica.0, nonce },
            keyspace,
            index_footprint: Footprint::default(),
            apply_memory: ApplyMemory::default(),
            clock: GroupClock::default(),
            calibration: AtomicCalibration::default(),
            proposed_calibration: AtomicCalibration::default(),
            lease: Arc::default(),
            progress: Arc::default(),
            apply_turn: Semaphore::new(1),
            pending: Pending::default(),
            fills: Arc::new(Fills::new(metrics.dropped_fills.clone())),
            overlay: Mutex::default(),
            outcomes: OutcomeTable::default(),
            fences: Fences::default(),
            waiters: Waiters::default(),
            watches: Watches::default(),
            leader_applied: Notify::new(),
            entries_applied: Notify::new(),
            metrics,
            reporter: Reporter::default(),
            snapshot_threshold: Arc::default(),
            marks: None,
            heard_commit: Arc::default(),
            stamp: AtomicI64::new(i64::MIN),
            stamp_seen: AtomicU64::new(0),
            found_last,
            restored_last: AtomicU64::new(0),
            found_term: 0,
            level: Arc::new(AtomicU16::new(FLOOR_LEVEL)),
            applied: Mutex::default(),
            direct: DirectPath::default(),
            refilled: Refilled::default(),
            slots: Mutex::default(),
            unsettled: AtomicUsize::new(0),
            slot_changes: AtomicU64::new(0),
            moved: Moved::default(),
            following: Mutex::default(),
            is_following: AtomicBool::new(false),
            pause: PauseCell::default(),
            duties: Arc::default(),
            standby_disk_bytes: AtomicU64::new(u64::MAX),
            found_anchor: Mutex::default(),
            proposers: Mutex::default(),
            lacks_snapshot: AtomicBool::new(false),
            is_applying_elsewhere: AtomicBool::new(false),
            link: Mutex::default(),
            changes: watch::Sender::new(0),
            space: AtomicU8::new(DiskSpace::Enough as u8),
            #[cfg(debug_assertions)]
            witnessed: Mutex::default(),
        }
    }

    /// Breaks the watches that `changes` affect. The changes come from an op that this replica proposed as the leader.
    pub(crate) fn publish_changes(&self, changes: &[Change]) {
        self.watches.note(changes);
    }

    /// The feature level that entries are written with now.
    pub(crate) fn present_level(&self) -> u16 {
        self.level.load(Ordering::Relaxed)
    }

    /// An entry or a snapshot of this level proves that the cluster has reached it.
    pub(crate) fn note_level(&self, level: u16) {
        if level > self.level.load(Ordering::Relaxed) {
            self.level.fetch_max(level, Ordering::Relaxed);
        }
    }

    /// § What `maxmemory` counts of this replica: its data and its search indexes.
    pub(crate) fn used_bytes(&self) -> u64 {
        self.index_footprint.used_bytes(self.keyspace.bytes())
    }

    /// The last stamp applied.
    pub(crate) fn stamp(&self) -> Timestamp {
        Timestamp(self.stamp.load(Ordering::Acquire))
    }

    /// The last stamp applied, with its offset.
    pub(crate) fn moment(&self) -> Moment {
        Moment { clock: self.stamp(), offset: self.calibration.offset() }
    }

    pub(crate) fn last_stamp(&self) -> LastStamp {
        let seen = self.stamp_seen.load(Ordering::Acquire);
        LastStamp { stamp: self.stamp(), seen: (seen != 0).then_some(Boottime(seen)) }
    }

    /// Advances the group's stamp to that of entry `index`, even if replay skips the entry's ops. Returns the resulting
    /// stamp.
    ///
    /// § An entry found in the log at start was stamped before the node went down, and an entry that came with a
    /// snapshot may be of any age. Treating such a stamp as current would set the group's clock back by that age. After
    /// a restart of the whole group, keys would then outlive their expiry by the downtime. An entry that the
    /// replica had missed can be as old, which only the wall clock shows. If that clock is wrong instead, the age stays
    /// unknown, and as a new leader the replica asks the other voters for the time.
    pub(crate) fn advance_stamp(&self, index: u64, stamp: Timestamp) -> Timestamp {
        let last = self.stamp.fetch_max(stamp.0, Ordering::AcqRel);
        let stamp = last.max(stamp.0);
        let known_last = self.found_last.map_or(0, |found| found.index).max(self.restored_last.load(Ordering::Relaxed));
        let is_recent =
            || self.calibration.offset().to_group(Timestamp::wall_now()).0.saturating_sub(stamp) <= STAMP_LEAD_MS_MAX;
        if self.stamp_seen.load(Ordering::Acquire) != 0 || (known_last < index && is_recent()) {
            self.see_stamp(stamp.saturating_sub(last));
        }
        Timestamp(stamp)
    }

    /// Sets the stamp and the clock back; see `group_op::rewind`.
    pub(super) fn rewind_stamp(&self, stamp: Timestamp) {
        let now = Boottime::now();
        self.clock.lower(stamp, now);
        self.stamp.store(stamp.0, Ordering::Release);
        if self.stamp_seen.load(Ordering::Acquire) != 0 {
            self.stamp_seen.store(now.0, Ordering::Release);
        }
    }

    /// To be called before an entry that came with a snapshot is applied.
    pub(crate) fn note_restored(&self, index: u64) {
        self.restored_last.store(index, Ordering::Relaxed);
    }

    /// Updates `stamp_seen` after the stamp has advanced by `advanced_ms`. § A replica that was away applies an entry
    /// long after it was stamped. So `stamp_seen` is counted on from an earlier entry that arrived promptly: it
    /// advances by as much as the stamp did, but never past now.
    fn see_stamp(&self, advanced_ms: i64) {
        let now = Boottime::now().0;
        let before = self.stamp_seen.load(Ordering::Acquire);
        // The stamp can move backwards, when a snapshot is installed that is followed by entries.
        let seen = before.saturating_add_signed(advanced_ms.saturating_mul(1_000_000)).max(1);
        let seen = if before == 0 { now } else { now.min(seen) };
        self.stamp_seen.store(seen, Ordering::Release);
    }

    /// Sets the stamp from a snapshot. § The snapshot may have been on disk for days, so the stamp's age is unknown
    /// unless an earlier stamp was seen promptly.
    pub(crate) fn restore_stamp(&self, stamp: Timestamp) {
        let last = self.stamp.swap(stamp.0, Ordering::AcqRel);
        if self.stamp_seen.load(Ordering::Acquire) != 0 {
            self.see_stamp(stamp.0.saturating_sub(last));
        }
    }

    /// Whether the entries that the log held at process start are applied, or were replaced by a newer leader. The
    /// keyspace is then at least as recent as that log.
    pub fn has_replayed(&self) -> bool {
        self.applied_id() >= self.found_last
    }

    /// Whether the replica waits for memory before it receives, applies or loads more.
    pub(crate) fn is_short_of_memory(&self) -> bool {
        self.progress.is_short_of_memory() || self.limit_to_receive(LASTING_MIN).is_some()
    }

    pub(crate) fn is_short_of_space(&self) -> bool {
        self.space.load(Ordering::Acquire) != DiskSpace::Enough as u8
    }

    pub(crate) fn has_no_space(&self) -> bool {
        self.space.load(Ordering::Acquire) == DiskSpace::Ended as u8
    }

    pub(crate) fn take_note_of_space(&self, space: DiskSpace) {
        self.space.store(space as u8, Ordering::Release);
    }

    pub(crate) fn applied(&self) -> Applied {
        self.applied.lock().clone()
    }

    pub fn applied_id(&self) -> Option<LogId> {
        self.applied.lock().log_id
    }

    /// The last applied entry, if the group was founded with this replica alone and has had no other membership.
    pub(super) fn applied_by_sole_founder(&self) -> Option<LogId> {
        let applied = self.applied.lock();
        let is_first = applied.membership.log_id().is_some_and(|first| first.index == 0);
        applied
            .log_id
            .filter(|_| is_first && applied.membership.nodes().map(|(replica, _)| *replica).eq([self.replica.0]))
    }

    /// Records a whole entry that has just been applied, for the simulation's invariants.
    #[cfg(debug_assertions)]
    pub(crate) fn witness(&self, log_id: LogId, batch: Option<&kvorum_raft::Batch>) {
        if kvorum_runtime::clock::simulated::clocks().is_some() {
            let crc32 = batch.map_or(0, |batch| crc32fast::hash(&batch.0));
            self.witnessed.lock().push(Witnessed { log_id, crc32, stamp: self.stamp() });
        }
    }

    pub fn is_founded(&self) -> bool {
        self.applied.lock().founded
    }

    pub(crate) fn update_applied(&self, update: impl FnOnce(&mut Applied)) {
        let mut applied = self.applied.lock();
        update(&mut applied);
        self.progress.set_applied(applied.log_id);
    }

    pub(crate) fn read_slots<R>(&self, read: impl FnOnce(&SlotTable) -> R) -> R {
        read(&self.slots.lock())
    }

    /// Changes the slot table. Call `note_slots` after the keyspace has been changed to match, or before that if a slot
    /// stops being served.
    pub(crate) fn update_slots<R>(&self, update: impl FnOnce(&mut SlotTable) -> R) -> R {
        update(&mut self.slots.lock())
    }

    /// Announces a change of the served slots to waiting requests, and to commands that read many slots at once.
    pub(crate) fn note_slots(&self) {
        let unsettled = self.slots.lock().unsettled_count();
        self.unsettled.store(unsettled, Ordering::Release);
        self.slot_changes.fetch_add(1, Ordering::AcqRel);
        self.changes.send_modify(|count| *count += 1);
    }

    /// See `Group::slot_version`.
    pub(crate) fn slot_version(&self) -> Option<u64> {
        let version = self.slot_changes.load(Ordering::Acquire);
        (self.unsettled.load(Ordering::Acquire) == 0).then_some(version)
    }

    /// § Ends a sole voter's endless lease when an entry that names other voters is applied. That is early enough:
    /// the change that lets them elect a leader by themselves is proposed only after this joint entry is applied here
    /// (`raft/membership.rs`).
    pub(crate) fn apply_membership(&self, membership: StoredMembership) {
        let mut applied = self.applied.lock();
        applied.membership = membership;
        if !applied.sole_voter_is(self.replica) {
            self.lease.end_endless();
        }
    }

    /// Gives a sole voter its endless lease, or returns false if this replica is not the sole voter. It takes the same
    /// lock as `apply_membership`, so that neither undoes the other.
    pub(crate) fn extend_endless_lease(&self, leader: LeaderId) -> bool {
        let applied = self.applied.lock();
        let sole = applied.sole_voter_is(self.replica);
        if sole {
            self.lease.extend(leader, None);
        }
        sole
    }
}

/// What a leader has sent to other groups.
#[derive(Debug, Default)]
pub struct Moved {
    pub keys: AtomicU64,
    pub bytes: AtomicU64,
    /// Why the last step of a move failed, unless that has been cleared since.
    pub trouble: Mutex<Option<String>>,
    /// When the next page may be sent.
    pub next: Mutex<Option<Instant>>,
    /// How long each slot was frozen when it last left.
    pub frozen: Mutex<SortedMap<Slot, Duration>>,
}

impl Moved {
    /// Returns when a page may be sent. `takes` is how long the page takes at the maximum rate. Slots that are sent at
    /// the same time share that rate, and a single slot gets all of it.
    pub fn turn(&self, now: Instant, takes: Duration) -> Instant {
        let mut next = self.next.lock();
        let turn = next.map_or(now, |next| next.max(now));
        *next = Some(turn + takes);
        turn
    }
}

impl Drop for GroupState {
    /// § Freeing millions of keys takes seconds, and the last holder of a stopped replica may be a client's task.
    fn drop(&mut self) {
        let bytes = self.keyspace.bytes() + self.keyspace.moving_bytes();
        if bytes > FREED_IN_PLACE_BYTES_MAX || self.keyspace.has_much_garbage() {
            task::drop_elsewhere(std::mem::replace(&mut self.keyspace, Keyspace::new(HashSecret([0; 4]))));
        }
    }
}

#[cfg(test)]
mod tests {
    use kvorum_keyspace::HashSecret;
    use kvorum_raft::stored_membership as membership;
    use kvorum_runtime::clock::simulated;

    use super::*;

    #[test]
    fn an_endless_lease_ends_as_the_joint_membership_is_applied() {
        let state = GroupState::new(GroupId(1), ReplicaId(7), 0, Keyspace::new(HashSecret([0; 4])), None);
        let leader = LeaderId { term: 1, node_id: 7 };
        state.apply_membership(membership(&[&[7]]));
        assert!(state.extend_endless_lease(leader));
        let guard = state.lease.get().expect("a sole voter's lease holds");
        state.apply_membership(membership(&[&[7], &[7, 8, 9]]));
        assert!(!guard.confirm(), "the others may elect a leader from here on");
        assert!(!state.extend_endless_lease(leader));
        assert!(state.lease.get().is_none());
    }

    const HOUR_MS: i64 = 3_600_000;

    fn set_wall(wall: Timestamp) {
        simulated::set(Some(simulated::Clocks { boot: Boottime(1 << 50), wall }));
    }

    fn state(found_last: Option<u64>) -> GroupState {
        set_wall(Timestamp(0));
        let found_last = found_last.map(|index| LogId::new(LeaderId { term: 1, node_id: 1 }, index));
        GroupState::new(GroupId(1), ReplicaId(1), 7, Keyspace::new(HashSecret([1; 4])), found_last)
    }

    /// What the group's clock says if this replica becomes the leader now.
    fn clock_at_election(state: &GroupState, wall: Timestamp) -> Timestamp {
        let now = Boottime::now();
        state.clock.start(state.last_stamp(), wall, now);
        state.clock.now(now)
    }

    #[test]
    fn after_a_restart_the_clock_is_not_behind_by_the_time_the_nodes_were_down() {
        let wall = Timestamp(100 * HOUR_MS);
        let replayed = state(Some(9));
        replayed.advance_stamp(8, Timestamp(wall.0 - HOUR_MS));
        replayed.advance_stamp(9, Timestamp(wall.0 - HOUR_MS));
        assert_eq!(clock_at_election(&replayed, wall), wall);
        // The wall clock may be behind the log as well.
        assert_eq!(clock_at_election(&replayed, Timestamp(0)), replayed.stamp());
    }

    #[test]
    fn entries_that_were_missed_before_a_restart_do_not_set_the_clock_back() {
        let lagging = state(Some(9));
        let wall = Timestamp(100 * HOUR_MS);
        set_wall(wall);
        lagging.advance_stamp(10, Timestamp(wall.0 - HOUR_MS));
        assert_eq!(clock_at_election(&lagging, wall), wall);
    }

    #[test]
    fn after_an_entry_of_this_life_a_jump_of_the_wall_clock_is_held_back() {
        for found_last in [None, Some(9)] {
            let state = state(found_last);
            state.advance_stamp(10, Timestamp(HOUR_MS));
            let clock = clock_at_election(&state, Timestamp(100 * HOUR_MS));
            assert!(clock.0 < HOUR_MS + 60_000, "{clock:?}");
        }
    }

    #[test]
    fn a_log_found_at_the_start_is_replayed_once_its_last_entry_or_a_newer_leaders_is_applied() {
        let applied = |term, index| {
            let state = state(Some(9));
            let log_id = LogId::new(LeaderId { term, node_id: 1 }, index);
            state.update_applied(|applied| applied.log_id = Some(log_id));
            state.has_replayed()
        };
        assert!(!state(Some(9)).has_replayed() && !applied(1, 8));
        assert!(applied(1, 9) && applied(2, 8) && state(None).has_replayed());
    }

    #[test]
    fn entries_that_come_late_do_not_hold_the_clock_back_once_one_came_in_time() {
        let wall = Timestamp(100 * HOUR_MS);
        let away = state(Some(9));
        // The replica applies the entries that it missed all at once, and then a current entry.
        away.advance_stamp(10, Timestamp(wall.0 - HOUR_MS));
        away.advance_stamp(11, Timestamp(wall.0 - HOUR_MS + 5));
        away.advance_stamp(12, wall);
        // The first of a burst that was held up by an hour less a minute.
        assert_eq!(clock_at_election(&away, wall), wall);
        let held_up = state(None);
        held_up.advance_stamp(1, Timestamp(0));
        held_up.stamp_seen.store(Boottime::now().0.saturating_sub(60_000_000_000), Ordering::Release);
        held_up.advance_stamp(2, Timestamp(1000));
        assert_eq!(
            clock_at_election(&held_up, Timestamp(59_000)),
            Timestamp(59_000),
            "59 s have passed since the stamp"
        );
    }

    #[test]
    fn an_installed_snapshot_may_be_of_any_age() {
        let wall = Timestamp(100 * HOUR_MS);
        let fresh = state(None);
        fresh.restore_stamp(Timestamp(2 * HOUR_MS));
        assert_eq!(clock_at_election(&fresh, wall), wall);
        // A replica that has been running all along trusts the stamps over its wall clock.
        let running = state(None);
        running.advance_stamp(10, Timestamp(HOUR_MS));
        running.restore_stamp(Timestamp(HOUR_MS + 5));
        assert!(clock_at_election(&running, wall).0 < HOUR_MS + 60_000);
    }
}
