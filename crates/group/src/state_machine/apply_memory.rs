//! Makes a replica wait for memory before it applies an entry or loads a block of a snapshot. Hot path.
//!
//! A leader logs only what fits on its caught-up voters. A replica that lags, replays or has restarted under a lower
//! limit was not asked, so it protects itself here. `need.rs` sizes an entry, and `catch_up.rs` decides which of a
//! node's replicas goes first.
//!
//! § A committed entry is skipped only for a snapshot that includes it. A replica without free memory drops its log's
//! buffers, returns pages, defragments and waits. Meanwhile it answers heartbeats, takes no entries and never stands
//! for election. If the wait lasts, the replica hands its leadership over, and the node becomes unready and reports the
//! memory limit that it needs.
//!
//! § Apply never waits for memory that only apply can release. So reservations that are not in use yet count as free
//! here, a leader applies the entries that it has admitted itself at once, and deletions and evictions need no free
//! memory. Such entries wait only for the holders of the values that they change (`copies.rs`).

use std::io;
use std::sync::atomic::{AtomicBool, AtomicU64, Ordering::Relaxed};
use std::sync::{Arc, OnceLock};
use std::time::Duration;

use kvorum_keyspace::Picked;
use kvorum_raft::log::GroupLog;
use kvorum_raft::{Batch, Entry, LogId, blocking, pause, rest};
use kvorum_runtime::ledger::{Balance, Ledger, POLL_INTERVAL, Part, REPLICA_BYTES, Reservation, signed};
use kvorum_runtime::planted::{self, Bug};
use kvorum_runtime::platform;
use openraft::EntryPayload;
use parking_lot::Mutex;
use tokio::time::Instant;

use crate::state_machine::apply::is_long_to_size;
use crate::state_machine::catch_up::{CatchUp, Course};
use crate::state_machine::cold_keys::needed_stubs;
use crate::state_machine::copies::CopyWait;
use crate::state_machine::group_state::GroupState;
use crate::state_machine::need::{bounded_bytes, guessed_bytes, measured_bytes};
use crate::state_machine::stall::{LoadedFile, STALL_MIN};
use crate::state_machine::sweep::Sweep;

/// After this time a wait counts as *lasting*, and the replica reports the memory limit that it needs. A shorter time
/// would raise the alarm for waits that a defragmentation pass ends.
pub(super) const LASTING_MIN: Duration = Duration::from_secs(1);
/// A waiting entry is measured again at doubling intervals, up to this one. Measuring may cost as much as applying the
/// entry, but a longer interval prolongs a wait that is due to an overestimate.
const MEASURING_INTERVAL_MAX: Duration = Duration::from_secs(30);
/// A replica uses at most `1 / UNMEASURED_PART` of the available memory before it measures again, because the node's
/// other replicas do the same. A larger fraction saves measurements, but lets fewer replicas use up the memory
/// together.
const UNMEASURED_PART: u64 = 8;
/// Steps of a defragmentation pass between two turns of the worker's other tasks. More steps delay those tasks, and
/// fewer measure the memory more often.
const STEPS_AT_ONCE: usize = 16;
/// A reported limit is `1 / LIMIT_GROWTH_PART` above the need, because the working memory and the reserve grow with the
/// limit. It is rounded up from their shares of a large limit, a 16th and a 64th.
const LIMIT_GROWTH_PART: u64 = 8;

// Only a lasting wait is checked for a stall, so a stall would otherwise be noticed late.
const _: () = assert!(LASTING_MIN.as_millis() <= STALL_MIN.as_millis());
// These are the bounds of a `clamp`, which panics if they are out of order.
const _: () = assert!(POLL_INTERVAL.as_millis() <= MEASURING_INTERVAL_MAX.as_millis());

/// One replica's view of its node's memory. The default never waits.
#[derive(Debug, Default)]
pub(crate) struct ApplyMemory {
    pub ledger: Arc<Ledger>,
    pub(super) copies: CopyWait,
    /// How many of the entries that this replica has admitted as leader have taken more memory than their bounds.
    excess_count: AtomicU64,
    pub(super) node: OnceLock<Arc<CatchUp>>,
    pub(super) sweep: OnceLock<Arc<Sweep>>,
    pub(super) course: Course,
    pub(super) file: Mutex<LoadedFile>,
    log: Option<GroupLog>,
    /// Covers the keys of a replica that starts or is refilled. They do not count as data yet, and the ledger would
    /// otherwise take them for overhead.
    pub(super) uncounted: Mutex<Option<Reservation>>,
    /// How much may still be allocated without a new measurement.
    unmeasured_bytes: AtomicU64,
    /// The size of the entries and blocks since the replica's last defragmentation pass. It limits how often the
    /// replica makes a pass.
    turnover_bytes: AtomicU64,
    /// The memory limit that would end the current wait; 0 unless that wait is lasting.
    needed_limit_bytes: AtomicU64,
    /// The wait has lasted for `STALL_MIN`.
    pub(super) is_stalled: AtomicBool,
    is_ended: AtomicBool,
}

/// Returns the memory that an entry or a block needs. Measuring may itself take memory, and with too little of it the
/// result is an overestimate.
type Size = Arc<dyn Fn() -> u64 + Send + Sync>;

/// The thread that waits.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum Thread {
    Worker,
    /// Runs [`kvorum_raft::blocking_on_new_thread`].
    Loader,
}

/// Memory that an entry is about to fill, and that the node's other replicas must not count on.
#[must_use]
#[derive(Default)]
pub(crate) struct Claim<'a>(Option<(&'a AtomicU64, u64)>);

/// Ends the replica's waits when it is dropped, so that a replica that waits for memory can be stopped.
#[derive(Debug)]
pub(crate) struct WaitsEnd(pub Arc<GroupState>);

impl ApplyMemory {
    pub fn new(ledger: Arc<Ledger>, log: GroupLog) -> Self {
        let uncounted = Mutex::new(Some(Reservation::new(&ledger, Part::Transfers)));
        Self { ledger, log: Some(log), uncounted, ..Self::default() }
    }

    /// § The keys of a refill must not count as overhead, or the node's other groups would be evicted for them.
    pub(super) fn note_uncounted(&self, bytes: u64) {
        self.uncounted.lock().get_or_insert_with(|| Reservation::new(&self.ledger, Part::Transfers)).record(bytes);
    }

    /// The replica's keys count as data from now on.
    pub fn note_started(&self) {
        *self.uncounted.lock() = None;
    }

    /// About the least `memory-limit` that ends the replica's wait. `None` unless that wait has lasted.
    pub fn needed_limit_bytes(&self) -> Option<u64> {
        Some(self.needed_limit_bytes.load(Relaxed)).filter(|bytes| *bytes > 0)
    }

    /// Makes the next entry measure the free memory. Called periodically, since the rest of the node takes memory while
    /// this replica is idle.
    pub fn forget_measurement(&self) {
        self.unmeasured_bytes.store(0, Relaxed);
    }

    /// Whether `guessed_bytes` surely fit, for an entry or block of `bytes`.
    fn has_plenty(&self, bytes: usize, guessed_bytes: u64) -> bool {
        self.turnover_bytes.fetch_add(bytes as u64, Relaxed);
        let mut left = self.unmeasured_bytes.load(Relaxed);
        if left < guessed_bytes {
            let balance = self.ledger.measure();
            left = (self.spare_bytes(&balance) / UNMEASURED_PART).min(balance.reserve_bytes);
        }
        self.unmeasured_bytes.store(left.saturating_sub(guessed_bytes), Relaxed);
        left >= guessed_bytes
    }

    /// The available memory above the margin.
    pub(super) fn spare_bytes(&self, balance: &Balance) -> u64 {
        (self.available_bytes(balance) - signed(self.margin_bytes(balance.reserve_bytes))).max(0).unsigned_abs()
    }

    /// The available memory below which a replica frees what it can. The margin is larger on a node that spills,
    /// because the sweep keeps causing fragmentation, and the leader's next window of entries must still fit outside
    /// the reserve.
    fn margin_bytes(&self, reserve_bytes: u64) -> u64 {
        if self.sweep.get().is_some() { reserve_bytes / 4 * 5 } else { reserve_bytes / 2 }
    }

    fn available_bytes(&self, balance: &Balance) -> i64 {
        if planted::is(Bug::ApplyWaitsForItself) {
            return balance.free_bytes;
        }
        // § A part of an in-memory log counts as available, because that log shrinks only after its entries are
        // applied.
        let held_bytes = self.log.as_ref().filter(|log| !log.is_on_disk()).map_or(0, GroupLog::resident_bytes);
        balance.critical_free_bytes() + signed(held_bytes.min(balance.reserve_bytes / 4))
    }

    /// Returns the available memory. If that is less than `wanted_bytes`, first returns free pages to the OS. Blocks.
    fn reclaim_for(&self, wanted_bytes: u64) -> u64 {
        let measure = || self.available_bytes(&self.ledger.measure()).max(0).unsigned_abs();
        Some(measure()).filter(|bytes| *bytes >= wanted_bytes).unwrap_or_else(|| {
            platform::release_free_memory();
            measure()
        })
    }

    /// Claims `bytes` if at least `spare_bytes` stay available after all claims on this node.
    pub(super) fn claim(&self, bytes: u64, spare_bytes: u64) -> Option<Claim<'_>> {
        if bytes == 0 || bytes > self.ledger.limit_bytes() {
            return (bytes == 0).then_some(Claim(None));
        }
        let sum = self.node.get().map(|node| &node.claimed_bytes);
        let others_bytes = sum.map_or(0, |sum| sum.fetch_add(bytes, Relaxed));
        let claim = Claim(sum.map(|sum| (sum, bytes)));
        (signed(others_bytes + bytes + spare_bytes) <= self.available_bytes(&self.ledger.measure())).then_some(claim)
    }

    pub fn is_ahead_of_sweep(&self) -> bool {
        self.sweep.get().is_some_and(|sweep| sweep.is_behind())
    }

    pub(super) async fn await_sweep(&self, thread: Thread) -> io::Result<()> {
        while self.is_ahead_of_sweep() {
            self.sleep(thread).await?;
        }
        Ok(())
    }

    /// Sleeps for one poll interval. Fails if the replica is being stopped.
    pub(super) async fn sleep(&self, thread: Thread) -> io::Result<()> {
        match thread {
            Thread::Worker => tokio::time::sleep(POLL_INTERVAL).await,
            Thread::Loader => {
                rest(POLL_INTERVAL);
                pause().await;
            }
        }
        if self.is_ended.load(Relaxed) { Err(io::Error::other("stopped while waiting for memory")) } else { Ok(()) }
    }
}

impl GroupState {
    /// Returns when `entry` may be applied. `extra_ops` is its `extra_ops_max`.
    pub(super) async fn await_memory_to_apply(
        self: &Arc<Self>,
        entry: &Entry,
        extra_ops: usize,
        thread: Thread,
    ) -> io::Result<Claim<'_>> {
        let (EntryPayload::Normal(batch), false) = (&entry.payload, self.is_admitted(entry.log_id)) else {
            return Ok(Claim(None));
        };
        let is_long = is_long_to_size(batch, extra_ops);
        let spills = self.apply_memory.sweep.get().is_some();
        let cold_bytes = if spills { Box::pin(self.size_fetch(batch, is_long, thread)).await? } else { 0 };
        if self
            .apply_memory
            .has_plenty(batch.0.len(), guessed_bytes(batch.0.len(), extra_ops).saturating_add(cold_bytes))
        {
            return Ok(Claim(None));
        }
        let state = self.clone();
        let shared = batch.clone();
        let index = entry.log_id.index;
        let bound = move || bounded_bytes(&state.keyspace, index, &shared);
        let bytes_max = if is_long { Box::pin(thread.run(bound)).await? } else { bound() };
        if let Some(claim) = self.apply_memory.claim(
            bytes_max.saturating_add(cold_bytes),
            self.apply_memory.margin_bytes(self.apply_memory.ledger.balance().reserve_bytes),
        ) {
            return Ok(claim);
        }
        let state = self.clone();
        let batch = batch.clone();
        let size = move || {
            let measured =
                measured_bytes(&state.keyspace, index, &batch, &|bytes| state.apply_memory.reclaim_for(bytes));
            measured.unwrap_or(bytes_max).min(bytes_max).saturating_add(cold_bytes)
        };
        // A loader's entries are themselves part of a snapshot, so no entry is passed for a snapshot to replace.
        Box::pin(self.await_memory(Arc::new(size), (thread == Thread::Worker).then_some(entry.log_id), thread)).await
    }

    /// The memory of the cold strings that the batch needs. A replica that has outrun the sweep first waits for it.
    async fn size_fetch(self: &Arc<Self>, batch: &Batch, is_long: bool, thread: Thread) -> io::Result<u64> {
        // § After replay, wait for the sweep only if the log is on disk: an in-memory log would keep growing. Only a
        // wait for memory keeps new entries out.
        if !self.has_replayed() || self.apply_memory.log.as_ref().is_some_and(GroupLog::is_on_disk) {
            self.apply_memory.await_sweep(thread).await?;
        }
        let state = self.clone();
        let shared = batch.clone();
        let size = move || needed_stubs(&state.keyspace, &shared).iter().map(Picked::memory_bytes).sum::<u64>();
        if is_long { thread.run(size).await } else { Ok(size()) }
    }

    /// Returns when a large entry may be read back from the log's files; `None` if apply will leave it out.
    pub(super) async fn await_memory_to_read(&self, log_id: LogId, bytes: u64) -> io::Result<Option<Claim<'_>>> {
        if self.is_admitted(log_id) {
            return Ok(Some(Claim(None)));
        }
        let claim = Box::pin(self.await_memory(Arc::new(move || bytes), Some(log_id), Thread::Worker)).await?;
        Ok((!self.refilled.takes(log_id)).then_some(claim))
    }

    /// Returns when a snapshot's block of `bytes` may be imported.
    pub(super) async fn await_memory_to_load(&self, bytes: usize, thread: Thread) -> io::Result<Claim<'_>> {
        self.apply_memory.await_sweep(thread).await?;
        if !self.apply_memory.ledger.is_limited() || self.apply_memory.has_plenty(bytes, guessed_bytes(bytes, 0)) {
            return Ok(Claim(None));
        }
        self.await_memory(Arc::new(move || bytes as u64), None, thread).await
    }

    /// Records that an entry which this leader has admitted has kept `bytes` more than its bound. The entry began with
    /// an op of `command`.
    #[cold]
    pub(super) fn note_excess(&self, command: &str, bytes: u64) {
        self.metrics.bounds_exceeded.increment(1);
        let count = self.apply_memory.excess_count.fetch_add(1, Relaxed) + 1;
        if count.is_power_of_two() {
            tracing::warn!(group = %self.id, command, bytes, count, "an entry took more memory than its bound allows");
        }
    }

    pub(super) fn note_loaded(&self) {
        *self.apply_memory.course.load.lock() = None;
        self.apply_memory.uncounted.lock().iter_mut().for_each(|reservation| reservation.record(self.keyspace.bytes()));
    }

    /// Waits until there is memory for the replica's tasks and buffers.
    pub(crate) async fn await_memory_to_run(&self) -> io::Result<Claim<'_>> {
        match self.apply_memory.claim(REPLICA_BYTES, 0) {
            Some(claim) => Ok(claim),
            None => self.await_memory(Arc::new(|| REPLICA_BYTES), None, Thread::Worker).await,
        }
    }

    /// Whether this process has proposed the entry, or has no memory limit.
    fn is_admitted(&self, LogId { leader_id, .. }: LogId) -> bool {
        (leader_id.node_id == self.replica.0 && leader_id.term > self.found_term)
            || !self.apply_memory.ledger.is_limited()
    }

    /// Waits until the memory that `size` returns can be claimed. § The wait for an `entry` also ends when a snapshot
    /// replaces the entry, because that snapshot is installed only after this apply has returned.
    async fn await_memory(&self, size: Size, entry: Option<LogId>, thread: Thread) -> io::Result<Claim<'_>> {
        let apply_memory = &self.apply_memory;
        let reserve_bytes = self.apply_memory.ledger.balance().reserve_bytes;
        let measure = || {
            let size = size.clone();
            thread.run(move || size())
        };
        let mut bytes = measure().await?;
        if let Some(claim) = apply_memory.claim(bytes, apply_memory.margin_bytes(reserve_bytes)) {
            return Ok(claim);
        }
        self.give_back(thread).await?;
        // A load leaves some free memory to the replicas that apply their logs, since they may be about to shrink.
        let began = Instant::now();
        let spare_bytes = if thread == Thread::Loader { reserve_bytes / 4 } else { 0 };
        let mut next_measurement = Duration::ZERO;
        let claim = loop {
            if entry.is_some_and(|entry| self.refilled.takes(entry)) {
                break Claim(None);
            }
            // § If the wait may end by spilling, or the node stands aside, leave more of the reserve free: the leader's
            // next window of entries arrives unasked, and takes several megabytes.
            let leaves_reserve = apply_memory.sweep.get().is_some_and(|sweep| sweep.is_worth_awaiting());
            if let Some(claim) =
                apply_memory.claim(bytes, if leaves_reserve { reserve_bytes / 4 * 3 } else { spare_bytes })
            {
                break claim;
            }
            if began.elapsed() >= next_measurement {
                bytes = bytes.min(measure().await?);
                thread.return_pages().await?;
                next_measurement = began.elapsed() + began.elapsed().clamp(POLL_INTERVAL, MEASURING_INTERVAL_MAX);
                continue;
            }
            self.note_wait_for_memory(began.elapsed(), bytes);
            if thread == Thread::Loader {
                self.note_load_waits(began.elapsed())?;
            }
            apply_memory.ledger.note_awaited();
            apply_memory.log.iter().for_each(GroupLog::drop_payloads);
            apply_memory.sleep(thread).await?;
        };
        if self.end_wait_for_memory() {
            tracing::info!(group = %self.id, "the replica has enough memory again");
        }
        Ok(claim)
    }

    /// Call this while the replica waits for `bytes`. It then takes no entries, and reports a wait that lasts.
    pub(super) fn note_wait_for_memory(&self, waited: Duration, bytes: u64) {
        self.progress.set_short_of_memory(true);
        if waited >= LASTING_MIN {
            self.report_need(bytes);
            self.apply_memory.is_stalled.store(waited >= STALL_MIN, Relaxed);
        }
    }

    /// Clears the state of a wait for memory. Returns whether the wait was lasting.
    pub(super) fn end_wait_for_memory(&self) -> bool {
        self.progress.set_short_of_memory(false);
        self.apply_memory.is_stalled.store(false, Relaxed);
        self.apply_memory.needed_limit_bytes.swap(0, Relaxed) > 0
    }

    /// Frees the memory that the replica can do without. § The replica makes its own defragmentation pass: the node's
    /// defragmenter does not see a replica that is loading, and a replay causes fragmentation faster than a concurrent
    /// pass can remove it.
    async fn give_back(&self, thread: Thread) -> io::Result<()> {
        let apply_memory = &self.apply_memory;
        let keyspace = &self.keyspace;
        apply_memory.log.iter().for_each(GroupLog::drop_payloads);
        while keyspace.reclaim(1) {
            thread.give_way().await;
        }
        thread.return_pages().await?;
        let Balance { fragmented_bytes, working_bytes, reserve_bytes, .. } = apply_memory.ledger.measure();
        if fragmented_bytes.min(apply_memory.turnover_bytes.load(Relaxed)) < working_bytes / 4 {
            return Ok(());
        }
        apply_memory.turnover_bytes.store(0, Relaxed);
        // On a node that spills such passes are routine, so the pages that they empty are returned before they use up
        // the reserve.
        let available_bytes_min =
            apply_memory.sweep.get().map_or(0, |_| signed(apply_memory.margin_bytes(reserve_bytes)));
        let (mut cursor, mut relocation) = Default::default();
        while !keyspace.index_backlog().holds_up_defragmentation()
            && (0..STEPS_AT_ONCE).all(|_| keyspace.defragment(&mut cursor, &mut relocation))
        {
            if apply_memory.ledger.measure().critical_free_bytes() < available_bytes_min {
                platform::release_free_memory();
            }
            thread.give_way().await;
        }
        thread.return_pages().await
    }

    /// About the least `memory-limit` at which the replica could receive an entry that the transport has been
    /// refusing for lack of memory, for at least `waited_min`.
    pub(super) fn limit_to_receive(&self, waited_min: Duration) -> Option<u64> {
        let refused = self.progress.refused().filter(|refused| refused.since.elapsed() >= waited_min)?;
        let last = self.apply_memory.log.as_ref()?.last_log_id().max(self.applied_id());
        // The entry counts twice: it is received, and then stored.
        (last <= refused.behind).then(|| self.limit_for(2 * refused.bytes))
    }

    fn limit_for(&self, bytes: u64) -> u64 {
        let Balance { charge_bytes, working_bytes, reserve_bytes, .. } = self.apply_memory.ledger.balance();
        let unloaded_bytes = self.apply_memory.node.get().map_or(0, |node| node.unloaded_bytes());
        let needed_bytes = charge_bytes + bytes + unloaded_bytes;
        needed_bytes / LIMIT_GROWTH_PART * (LIMIT_GROWTH_PART + 1) + working_bytes + reserve_bytes
    }

    fn report_need(&self, bytes: u64) {
        let limit_bytes = self.apply_memory.ledger.limit_bytes();
        // Cap the need, because the bound of an entry whose measurement was cut short can be arbitrarily high.
        let needed_bytes = self.limit_for(bytes.min(2 * limit_bytes));
        if self.apply_memory.needed_limit_bytes.swap(needed_bytes, Relaxed) == 0 {
            tracing::warn!(
                group = %self.id,
                "the replica waits for memory: this node's limit is {} MiB, and it needs at least {} MiB",
                limit_bytes >> 20,
                needed_bytes >> 20
            );
        }
    }
}

impl Thread {
    /// Runs long work where it delays no heartbeat.
    async fn run<T: Send + 'static>(self, work: impl FnOnce() -> T + Send + 'static) -> io::Result<T> {
        match self {
            Self::Worker => blocking(work).await,
            Self::Loader => Ok(work()),
        }
    }

    async fn give_way(self) {
        if self == Self::Worker {
            tokio::task::yield_now().await;
        }
    }

    async fn return_pages(self) -> io::Result<()> {
        platform::collect_empty_pages();
        self.run(platform::release_free_memory).await
    }
}

impl Drop for Claim<'_> {
    fn drop(&mut self) {
        if let Some((sum, bytes)) = self.0 {
            sum.fetch_sub(bytes, Relaxed);
        }
    }
}

impl Drop for WaitsEnd {
    fn drop(&mut self) {
        self.0.apply_memory.is_ended.store(true, Relaxed);
    }
}
