//! The sweep's loop: it spills strings, returns often read ones to memory, and compacts the segments.

use std::cmp::Reverse;
use std::sync::atomic::Ordering::Relaxed;
use std::sync::{Arc, Weak};
use std::time::Duration;

use kvorum_keyspace::spill::{Allowance, SegmentWriter};
use kvorum_keyspace::{ColdSize, FETCHED_BYTES_AT_ONCE, Picked, Place, Swap, Urgency, Value};
use kvorum_raft::pause;
use kvorum_runtime::clock::Timestamp;
use kvorum_runtime::ledger::{Balance, POLL_INTERVAL, signed};
use kvorum_runtime::platform;
use rustix::io::Errno;
use tokio::time::Instant;

use super::{Sweep, SweepSettings, bytes_of};
use crate::state_machine::group_state::GroupState;

/// The coldest of this many sampled strings spills. A larger sample finds colder strings, but takes longer for each
/// batch.
const SAMPLE_FACTOR: usize = 8;
/// A follower answers few reads, so its strings count as this many times colder. A much higher factor would leave a new
/// leader with all its hot strings on the disk.
const FOLLOWER_FACTOR: u64 = 4;
/// How often the disk is measured. This is also the pause between steps on a node with much free memory. A shorter
/// interval costs an idle node more system calls, and a longer one notices a full disk later.
const SLOW_INTERVAL: Duration = Duration::from_millis(100);
/// After a failed write, nothing is written to the disk for this long. A shorter pause retries a broken disk in a tight
/// loop, and a longer one keeps the capacity low after a brief fault.
const FAILURE_PAUSE: Duration = Duration::from_secs(1);
/// The longest wait for a group's apply turn, so that one group's long entry does not hold up the sweep of the others.
/// A batch that misses the turn is dropped, so a much shorter wait would waste disk writes.
const TURN_WAIT_MAX: Duration = Duration::from_millis(250);
/// A shortage of disk space counts as transient for this long; see `Sweep::is_interrupted`. A shorter time lets a brief
/// fault evict keys on every node, and a longer one keeps a cache refusing writes.
const INTERRUPTION_MAX: Duration = Duration::from_secs(60);
/// After this many failures in a row, a damaged disk stops the node. The tries are `FAILURE_PAUSE` apart, so the node
/// survives a fault of a few seconds.
const DAMAGE_COUNT_MAX: u32 = 5;
/// The sweep counts as stuck when it has had to spill for this long and has spilled nothing. A shorter time lets loads
/// outrun a slow sweep, and a longer one holds them up when nothing can spill.
const STUCK_MIN: Duration = Duration::from_secs(1);
/// The least time between two warnings of a full disk. The condition lasts, so it would otherwise flood the log.
const WARNING_INTERVAL: Duration = Duration::from_secs(60);

// A damaged disk stops its node before the shortage counts as lasting, and so before caches evict for it.
const _: () = assert!(DAMAGE_COUNT_MAX as u128 * FAILURE_PAUSE.as_millis() < INTERRUPTION_MAX.as_millis());

pub(super) struct Sweeper {
    sweep: Arc<Sweep>,
    writer: SegmentWriter,
    measured: Option<Instant>,
    /// When the last write failed, unless one has succeeded since.
    failed: Option<Instant>,
    damage_count: u32,
    /// Since when the cold strings have needed much more space than the disk has.
    overfull_since: Option<Instant>,
    /// The disk space that the cold strings need.
    needed_bytes: u64,
    warned: Option<Instant>,
    /// When the sweep last spilled something, or had no need to.
    progressed: Instant,
    /// The replicas that the present round of compaction has yet to walk.
    compacting: Vec<Weak<GroupState>>,
}

impl Sweeper {
    pub fn new(sweep: Arc<Sweep>) -> Self {
        let mut writer = SegmentWriter::new(sweep.disk.clone(), sweep.settings.bytes_max);
        if sweep.spills_all {
            writer.segment_bytes = 256 << 10;
        }
        Self {
            sweep,
            writer,
            measured: None,
            failed: None,
            damage_count: 0,
            overfull_since: None,
            needed_bytes: 0,
            warned: None,
            progressed: Instant::now(),
            compacting: Vec::new(),
        }
    }

    pub async fn run(mut self) {
        while Arc::strong_count(&self.sweep) > 1 {
            let rest = self.step().await;
            match (self.sweep.disk.directory.is_simulated(), self.sweep.spills_all) {
                (true, _) => tokio::time::sleep(2 * POLL_INTERVAL).await,
                (false, true) => std::thread::sleep(rest.min(Duration::from_micros(200))),
                (false, false) => std::thread::sleep(rest),
            }
        }
    }

    /// Runs one step of the loop, and returns how long to sleep before the next.
    async fn step(&mut self) -> Duration {
        let states = self.sweep.states();
        if self.measured.is_none_or(|measured| measured.elapsed() >= SLOW_INTERVAL) {
            self.measure(&states);
        }
        let size = self.sweep.weigh();
        let balance = self.sweep.ledger.balance();
        let excess_bytes = self.sweep.excess_bytes(&balance);
        let is_awaited = states.iter().any(|state| state.progress.is_short_of_memory());
        let is_wanted = self.sweep.spills_all || is_awaited || shortage_bytes(&balance, excess_bytes) > 0;
        let has_capacity = size.bytes < self.writer.available_bytes();
        // § The data that a node has accepted must fit when it restarts, so a replay may spill into the disk space that
        // is kept for snapshots.
        let is_forced = (is_awaited || !states.iter().all(|state| state.has_replayed())) && excess_bytes > 0;
        let may_write = self.failed.is_none_or(|at| at.elapsed() >= FAILURE_PAUSE) && self.writer.spare_bytes() > 0;
        let may_spill = (has_capacity && !self.writer.is_tight())
            || (is_forced && self.writer.spare_bytes() > 2 * self.writer.segment_bytes);
        self.report_stop((self.sweep.is_overfull() || (is_wanted && !has_capacity)) && self.writer.is_disk_short());

        for state in &states {
            let returns = state.keyspace.take_returns();
            // § Reads alone must not fill the memory, so strings return to memory beyond its capacity only while others
            // can spill.
            if excess_bytes <= if may_write && may_spill { signed(balance.working_bytes / 8) } else { 0 } {
                swap(state, returns).await;
            }
        }
        let has_compacted = may_write && self.compact().await;
        let tries = (is_wanted || self.failed.is_some()) && may_write && may_spill && size.spillable_bytes > 0;
        let has_spilled = tries && self.spill(&states, size).await;
        if has_spilled || !is_wanted {
            self.progressed = Instant::now();
        }
        self.sweep.is_stuck.store(self.progressed.elapsed() >= STUCK_MIN, Relaxed);
        let is_far_from_full = size.keys == 0 && excess_bytes < -signed(balance.hot_capacity_bytes() / 2);
        match (has_spilled || has_compacted, is_far_from_full) {
            (true, _) => Duration::ZERO,
            (false, false) => POLL_INTERVAL,
            (false, true) => SLOW_INTERVAL,
        }
    }

    fn measure(&mut self, states: &[Arc<GroupState>]) {
        let SweepSettings { free_bytes_min, log_bytes_max, .. } = self.sweep.settings;
        // Keep as much disk space for snapshots as `raft/snapshot/threshold.rs` plans with.
        let snapshot_bytes = states.iter().map(|state| bytes_of(state)).sum::<u64>() / 4 * 5;
        let kept_bytes = log_bytes_max.map_or(0, |bytes| bytes.saturating_mul(2).saturating_add(snapshot_bytes));
        self.writer.measure(Allowance { free_bytes_min, kept_bytes });
        // § A full disk or a failed write lowers the capacity.
        let available_bytes = if self.failed.is_some() { 0 } else { self.writer.available_bytes() };
        // § While the node stands aside, `needed_bytes` keeps its value. A replica that has fallen behind drops its
        // keys for a refill, but will need the same disk space again.
        let stands_aside = self.sweep.stands_aside.load(Relaxed);
        if !stands_aside {
            self.needed_bytes = self.sweep.weigh().bytes;
        }
        let is_short = self.failed.is_some() || self.writer.is_disk_short();
        let is_overfull = if stands_aside {
            is_short && available_bytes < self.needed_bytes
        } else {
            self.needed_bytes > available_bytes + self.sweep.ledger.working_bytes()
        };
        self.sweep.is_overfull.store(is_overfull && is_short, Relaxed);
        self.overfull_since =
            is_overfull.then(|| self.overfull_since.filter(|_| !stands_aside).unwrap_or_else(Instant::now));
        let is_new = self.overfull_since.is_some_and(|since| since.elapsed() < INTERRUPTION_MAX);
        // § Set the flag before the ledger sees less disk space, and clear it only after the ledger sees more.
        self.sweep.is_interrupted.fetch_or(is_new, Relaxed);
        self.sweep.available_bytes.store(available_bytes, Relaxed);
        self.sweep.weigh();
        self.sweep.is_interrupted.store(is_new, Relaxed);
        if self.compacting.is_empty() && self.writer.choose_sparse() {
            self.compacting = states.iter().map(Arc::downgrade).collect();
        }
        self.measured = Some(Instant::now());
        // The stubs are allocated on this thread.
        platform::collect_empty_pages();
    }

    fn report_stop(&mut self, is_disk_full: bool) {
        self.sweep.disk.figures.is_stopped.store(is_disk_full || self.failed.is_some(), Relaxed);
        if is_disk_full && self.warned.is_none_or(|warned| warned.elapsed() >= WARNING_INTERVAL) {
            self.warned = Some(Instant::now());
            tracing::warn!(
                directory = %self.sweep.disk.directory.path.display(),
                "the spill disk has no space for more values, so the node holds less data than spill-max allows"
            );
        }
    }

    /// Spills one batch. False if nothing was written.
    async fn spill(&mut self, states: &[Arc<GroupState>], total: ColdSize) -> bool {
        let mut sample = Vec::new();
        let factor = if self.sweep.spills_all { 1 } else { SAMPLE_FACTOR };
        for (replica, state) in states.iter().enumerate() {
            let share = (state.keyspace.cold_size().spillable_bytes as f64 / total.spillable_bytes as f64).min(1.0);
            let now = state.calibration.offset().to_group(Timestamp::wall_now());
            let found =
                state.keyspace.sample_spillable((share * (factor * FETCHED_BYTES_AT_ONCE) as f64) as usize, now);
            let weight = if state.lease.get().is_some() { 1 } else { FOLLOWER_FACTOR };
            sample.extend(found.into_iter().map(|(coldness, picked)| (coldness * weight, replica, picked)));
        }
        keep_coldest(&mut sample, factor);
        let places = self.write(&sample.iter().map(|(.., picked)| picked.value()).collect::<Vec<_>>());
        let has_written = !places.is_empty();
        let mut swaps: Vec<Vec<Swap>> = states.iter().map(|_| Vec::new()).collect();
        for ((_, replica, picked), place) in sample.into_iter().zip(places) {
            swaps[replica].push(picked.cooled(place));
        }
        for (state, swaps) in states.iter().zip(swaps) {
            swap(state, swaps).await;
        }
        has_written
    }

    /// Moves one batch out of the sparse segments. False if no round is under way.
    async fn compact(&mut self) -> bool {
        let Some(state) = self.compacting.pop().and_then(|replica| replica.upgrade()) else { return false };
        let (stubs, is_done) = state.keyspace.stubs_to_compact(FETCHED_BYTES_AT_ONCE);
        self.compacting.extend((!is_done).then(|| Arc::downgrade(&state)));
        let values = Picked::fetch(&stubs, Urgency::Background).await;
        let places = self.write(&values.iter().map(|value| Value::Slice(value)).collect::<Vec<_>>());
        let bytes = places.iter().map(|place| place.bytes().len() as u64).sum();
        self.sweep.disk.figures.compacted_bytes.fetch_add(bytes, Relaxed);
        swap(&state, stubs.into_iter().zip(places).map(|(stub, place)| stub.cooled(place)).collect()).await;
        true
    }

    /// Writes the values and returns their places on the disk. Returns none if the write fails twice.
    fn write(&mut self, values: &[Value<'_>]) -> Vec<Place> {
        let disk = &self.sweep.disk;
        let mut failure = None;
        let directory = disk.directory.path.display();
        for _ in (0..2).filter(|_| !values.is_empty()) {
            match self.writer.append(values) {
                Ok(places) => {
                    self.damage_count = 0;
                    if self.failed.take().is_some() {
                        tracing::info!(%directory, "the spill disk takes values again");
                    }
                    return places;
                }
                Err(error) => failure = Some(error),
            }
            disk.figures.write_error_count.fetch_add(1, Relaxed);
        }
        // § A damaged disk stops the node. Its lower capacity would otherwise limit its peers too, which do better
        // without this node.
        if let Some(error) = failure.as_ref().filter(|error| is_damaged(error)) {
            self.damage_count += 1;
            if self.damage_count == DAMAGE_COUNT_MAX {
                disk.stop(&format_args!("writes keep failing: {error}"));
            }
        }
        if let Some(error) = failure
            && self.failed.replace(Instant::now()).is_none()
        {
            tracing::error!(%directory, %error, "cannot write to the spill disk; further values must fit in memory");
        }
        Vec::new()
    }
}

fn is_damaged(error: &std::io::Error) -> bool {
    matches!(Errno::from_io_error(error), Some(Errno::IO | Errno::ROFS))
}

/// How much should spill: the data beyond the capacity, or the amount that restores the working memory if that is more,
/// plus the bytes that waiting writes want. Fragmentation counts as free memory, since a defragmentation pass will
/// return it, and spilling because of it would only cause more.
fn shortage_bytes(balance: &Balance, excess_bytes: i64) -> i64 {
    let lacking_bytes = signed(balance.working_bytes) - balance.free_bytes - signed(balance.fragmented_bytes);
    excess_bytes.max(lacking_bytes) + signed(balance.wanted_bytes)
}

/// Keeps the coldest `1 / factor` of the sample's bytes, at most one batch, in the order of the keys.
fn keep_coldest(sample: &mut Vec<(u64, usize, Picked)>, factor: usize) {
    let mut order: Vec<usize> = (0..sample.len()).collect();
    order.sort_unstable_by_key(|index| Reverse(sample[*index].0));
    let sampled_bytes: usize = sample.iter().map(|(.., picked)| picked.value_len()).sum();
    let mut bytes = sampled_bytes.div_ceil(factor).min(FETCHED_BYTES_AT_ONCE);
    let mut is_kept = vec![false; order.len()];
    for index in order {
        is_kept[index] = bytes > 0;
        bytes = bytes.saturating_sub(sample[index].2.value_len());
    }
    let mut is_kept = is_kept.into_iter();
    sample.retain(|_| is_kept.next() == Some(true));
}

async fn swap(state: &GroupState, swaps: Vec<Swap>) {
    if !swaps.is_empty() {
        pause().await;
        if let Ok(_turn) = tokio::time::timeout(TURN_WAIT_MAX, state.apply_turn.acquire()).await {
            swaps.into_iter().for_each(|swap| state.keyspace.try_swap(swap));
        }
    }
}
