//! The ledger's sums, and the measurement that they rest on.

use std::sync::atomic::{AtomicBool, AtomicU64, Ordering::Relaxed};
use std::time::Duration;

use parking_lot::{Mutex, MutexGuard};
use tokio::time::Instant;

use crate::ledger::capacity::{Lasting, Spilled, cache_working_bytes, reserve_bytes, working_bytes};
use crate::ledger::connections::kept_free_bytes;
use crate::ledger::grant::{Held, Part};
use crate::ledger::others::{Others, Sharing};
use crate::platform::{MemoryGauge, Taken};

/// Less memory than this needs no grant of its own. Many small things ask in batches of this size.
pub const ASKED_BYTES_MIN: u64 = 64 << 10;
/// How long a measurement holds, and so how often to look again while waiting for room.
pub const POLL_INTERVAL: Duration = Duration::from_millis(10);
/// How long the gaps and buffers of a transfer may outlast it, and the pages of data that is flushed.
const AFTERMATH: Duration = Duration::from_secs(2);
/// Writers are stuck when less than this part of the working room has been free for so long. A transfer that keeps them
/// waiting is abandoned sooner.
const STUCK_PART: u64 = 8;
const STUCK_MIN: Duration = Duration::from_secs(1);
/// Other holders, and the evictions for an asker, usually make room sooner than this.
const STARVED_MIN: Duration = Duration::from_millis(300);
/// The loss of this part of the data counts as a flush, if it exceeds the working room.
const FLUSHED_PART: u64 = 4;
/// With its files in memory, the data gets this part of its room. The rest is for two snapshots and the log.
const BESIDE_FILES_PART: u64 = 4;
/// Stands for the limit of a node that knows none. Sums of a few such figures do not overflow.
const UNLIMITED_BYTES: u64 = 1 << 60;

/// One node's memory. The default has no limit, and grants everything.
#[derive(Debug)]
pub struct Ledger {
    books: Mutex<Books>,
    limit_bytes: AtomicU64,
    working_bytes: AtomicU64,
    is_awaited: AtomicBool,
    is_starved: AtomicBool,
    pub(super) connection_count: AtomicU64,
    pub(super) connections_wait_since: Mutex<Option<Instant>>,
    pub(super) release_demand_count: AtomicU64,
}

/// The ledger at one moment.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub struct Balance {
    pub limit_bytes: u64,
    pub reserve_bytes: u64,
    /// What a full node keeps free for grants and gaps.
    pub working_bytes: u64,
    /// § It includes the others in the node's cgroup, but not those on its machine. So only a limit at which the node
    /// would be killed stops a load or a committed entry.
    pub charge_bytes: u64,
    /// What other processes and files take of the limit.
    pub others_bytes: u64,
    /// The `used_memory` of all replicas.
    pub data_bytes: u64,
    /// The most `data_bytes` that the node can hold. § It ignores grants, whose holders wait or give up instead.
    pub capacity_bytes: u64,
    /// The part of the capacity that is on the spill disk.
    pub cold_capacity_bytes: u64,
    /// On a node that relies on that: the room for one request once all strings have spilled. § A cache evicts for no
    /// larger request, since it would lose all its cold keys and gain little.
    pub swept_room_bytes: Option<u64>,
    pub spilled: Spilled,
    /// The own charge beside the data and the grants, and the part of it that no pass has tried to return yet.
    pub overhead_bytes: u64,
    pub gap_bytes: u64,
    /// Negative when the node is in its reserve.
    pub free_bytes: i64,
    /// The largest single allocation, which can be less than the free memory if the address space is limited.
    pub block_bytes: u64,
    /// What waiting writes need beside the data; see `Grant::evict_for`.
    pub wanted_bytes: u64,
    /// The grants, in the order of `Part::ALL`.
    pub part_bytes: [u64; Part::ALL.len()],
}

#[derive(Debug, Default)]
struct Books {
    gauge: Option<MemoryGauge>,
    measured: Option<Instant>,
    limit_bytes: u64,
    /// The process's own charge. `None` where the system does not say. The data and the grants then stand in.
    charge_bytes: Option<u64>,
    taken: Taken,
    others: Others,
    has_files_in_memory: bool,
    is_cache: bool,
    block_bytes: Option<u64>,
    data_bytes: u64,
    shared_bytes: u64,
    spilled: Spilled,
    /// Zeros count as data, but take no memory. § Gaps would hide them, so only a pass lowers this figure.
    hollow_bytes: u64,
    /// The data's growth since the measurement. Only that can be hollow: a size that has fallen may be noted late.
    grown_bytes: u64,
    part_bytes: [u64; Part::ALL.len()],
    promised_bytes: u64,
    /// Memory that has come into use since the measurement.
    unmeasured_bytes: u64,
    wanted_bytes: u64,
    connection_count: u64,
    lasting: Lasting,
    aftermath_began: Option<Instant>,
    stuck_since: Option<Instant>,
    /// The data's largest size since the last flush.
    data_bytes_max: u64,
}

impl Default for Ledger {
    fn default() -> Self {
        Self::new(0, None)
    }
}

impl Ledger {
    /// A gauge's limit replaces `limit_bytes`, of which 0 is none. A simulation has no gauge.
    pub fn new(limit_bytes: u64, gauge: Option<MemoryGauge>) -> Self {
        let limit_bytes = if limit_bytes == 0 { UNLIMITED_BYTES } else { limit_bytes };
        let mut books = Books { gauge, limit_bytes, ..Books::default() };
        books.measure();
        Self {
            limit_bytes: books.limit_bytes.into(),
            working_bytes: books.working_bytes().into(),
            books: Mutex::new(books),
            is_awaited: AtomicBool::new(false),
            is_starved: AtomicBool::new(false),
            connection_count: AtomicU64::new(0),
            connections_wait_since: Mutex::new(None),
            release_demand_count: AtomicU64::new(0),
        }
    }

    /// Larger than any memory if the node knows no limit. Hot path.
    pub fn limit_bytes(&self) -> u64 {
        self.limit_bytes.load(Relaxed)
    }

    pub fn is_limited(&self) -> bool {
        self.limit_bytes() < UNLIMITED_BYTES
    }

    /// What a full node keeps free for all grants and gaps together. Buffers take their caps from it. Hot path.
    pub fn working_bytes(&self) -> u64 {
        self.working_bytes.load(Relaxed)
    }

    /// By a measurement that is at most [`POLL_INTERVAL`] old.
    pub fn balance(&self) -> Balance {
        self.measured_within(POLL_INTERVAL).balance()
    }

    /// By a new measurement, which takes a few microseconds.
    pub fn measure(&self) -> Balance {
        self.measured_within(Duration::ZERO).balance()
    }

    /// Sets the size of the data, of which up to `shared_bytes` are copies that share their sources' memory.
    pub fn note_size(&self, data_bytes: u64, shared_bytes: u64) {
        let mut books = self.books.lock();
        let grown_bytes = data_bytes.saturating_sub(books.data_bytes);
        books.unmeasured_bytes = books.unmeasured_bytes.saturating_add(grown_bytes);
        books.grown_bytes = books.grown_bytes.saturating_add(grown_bytes);
        (books.data_bytes, books.shared_bytes) = (data_bytes, shared_bytes);
        // § A pass over no keys can end before their pages have gone back. Those would leave an empty node no capacity.
        books.data_bytes_max = books.data_bytes_max.max(data_bytes);
        if books.data_bytes_max - data_bytes > (books.data_bytes_max / FLUSHED_PART).max(self.working_bytes()) {
            (books.data_bytes_max, books.aftermath_began) = (data_bytes, Some(Instant::now()));
        }
    }

    pub fn note_spilled(&self, spilled: Spilled) {
        self.books.lock().spilled = spilled;
    }

    /// Says that the log and the snapshots are on a file system in memory, where they count among the others.
    pub fn note_files_in_memory(&self) {
        self.books.lock().has_files_in_memory = true;
    }

    /// Says whether the node may evict any key. Such a cache gives a part of its working room to the data.
    pub fn note_cache(&self, is_cache: bool) {
        let mut books = self.books.lock();
        books.is_cache = is_cache;
        self.working_bytes.store(books.working_bytes(), Relaxed);
    }

    /// A defragmentation pass has ended, and the free pages are returned. `freed_bytes` of data went while it ran.
    pub fn note_pass(&self, freed_bytes: u64) {
        let mut books = self.books.lock();
        // § A pass cannot move what an image shares, so its failure says nothing about the time after the image.
        let is_aftermath = books.aftermath_began.is_some_and(|began| began.elapsed() < AFTERMATH);
        if !is_aftermath && books.part_bytes[Part::Transfers as usize] == 0 {
            (books.hollow_bytes, books.grown_bytes) = (0, u64::MAX);
            books.measure();
            let Balance { overhead_bytes, limit_bytes, .. } = books.balance();
            books.lasting.note_pass(overhead_bytes, freed_bytes, limit_bytes);
        } else if books.part_bytes[Part::Transfers as usize] < self.working_bytes() / STUCK_PART
            && books.stuck_since.is_some_and(|since| since.elapsed() >= STUCK_MIN)
        {
            // § Moves and copies that lack memory begin again and again, and must not keep writers waiting for as long.
            // The capacity falls by one step, so that a cache evicts and a store answers.
            let Balance { overhead_bytes, limit_bytes, .. } = books.balance();
            books.lasting.note_pass(overhead_bytes, u64::MAX, limit_bytes);
        }
    }

    /// Says that something waits for memory, so that the node returns its free pages and closes its gaps.
    pub fn note_awaited(&self) {
        self.is_awaited.store(true, Relaxed);
    }

    /// Whether anything has waited for memory since the last call.
    pub fn take_awaited(&self) -> bool {
        self.is_awaited.swap(false, Relaxed)
    }

    /// Like [`Self::note_awaited`], for one asker that has waited for so long.
    pub fn note_awaited_for(&self, waited: Duration) {
        self.note_awaited();
        self.is_starved.fetch_or(waited >= STARVED_MIN, Relaxed);
    }

    /// Whether an asker has waited since the last call, and for so long that even small gaps are worth a pass.
    pub fn take_starved(&self) -> bool {
        self.is_starved.swap(false, Relaxed)
    }

    pub(super) fn note_transfer_end(&self) {
        self.books.lock().aftermath_began = Some(Instant::now());
    }

    pub(super) fn try_book(&self, part: Part, before: Held, after: Held, room: fn(&Balance) -> i64) -> bool {
        let (mut books, bytes) = (self.measured_within(POLL_INTERVAL), after.bytes.saturating_sub(before.bytes));
        let fits = |books: &Books| bytes == 0 || signed(bytes) <= room(&books.balance());
        if !fits(&books) && books.unmeasured_bytes > 0 {
            books.measure();
        }
        let fits = fits(&books);
        if fits {
            books.book(part, before, after);
        } else {
            self.note_awaited();
        }
        fits
    }

    pub(super) fn book(&self, part: Part, before: Held, after: Held) {
        self.books.lock().book(part, before, after);
    }

    fn measured_within(&self, age_max: Duration) -> MutexGuard<'_, Books> {
        let mut books = self.books.lock();
        books.connection_count = self.connection_count.load(Relaxed);
        let is_outdated = books.unmeasured_bytes > reserve_bytes(books.limit_bytes) / 4;
        if is_outdated || books.measured.is_none_or(|measured| measured.elapsed() >= age_max) {
            books.measure();
            self.limit_bytes.store(books.limit_bytes, Relaxed);
            self.working_bytes.store(books.working_bytes(), Relaxed);
        }
        books
    }
}

impl Balance {
    /// The capacity for the data in memory.
    pub fn hot_capacity_bytes(&self) -> u64 {
        self.capacity_bytes - self.cold_capacity_bytes
    }

    /// What the capacity grows to if all further data can spill.
    pub fn capacity_bytes_max(&self) -> u64 {
        self.capacity_bytes.max(self.hot_capacity_bytes() + self.spilled.room_bytes)
    }

    /// What the capacity grows to if further data is like the present. This is the figure to show.
    pub fn expected_capacity_bytes(&self) -> u64 {
        let bytes = self.spilled.filling_bytes(self.data_bytes, self.hot_capacity_bytes());
        bytes.clamp(self.capacity_bytes, self.capacity_bytes_max())
    }

    /// The most that one asker can get. It does not say how its bytes are divided, so they have to fit in one block.
    pub fn grantable_bytes(&self) -> i64 {
        self.free_bytes.min(signed(self.block_bytes))
    }

    /// The same with a quarter of the reserve. The next quarter is left to [`Self::last_room_bytes`].
    pub(super) fn grantable_for_freeing_bytes(&self) -> i64 {
        (self.free_bytes + signed(self.reserve_bytes / 4)).min(signed(self.block_bytes))
    }

    /// Over half of the working room is gone: writers slow down, and the node gives back what it can.
    pub fn is_low(&self) -> bool {
        self.free_bytes < signed(self.working_bytes / 2)
    }

    /// The room for work that cannot be refused, such as applying a committed entry. It includes half of the reserve.
    /// § It ignores promises, because only apply may be able to release them.
    pub fn last_room_bytes(&self) -> i64 {
        signed(self.limit_bytes - self.reserve_bytes / 2) - signed(self.charge_bytes)
    }

    /// The same for a buffer of which `held_bytes` are in the charge already. § A node that is still starting has yet
    /// to allocate what every node holds, so that is no room.
    pub fn last_room_beside(&self, held_bytes: u64) -> i64 {
        let charge_bytes = self.charge_bytes.saturating_sub(held_bytes).max(Lasting::default().bytes(self.limit_bytes));
        Self { charge_bytes, ..*self }.last_room_bytes()
    }
}

impl Books {
    fn measure(&mut self) {
        if let Some(reading) = self.gauge.as_mut().map(MemoryGauge::read) {
            self.limit_bytes = reading.limit_bytes.unwrap_or(UNLIMITED_BYTES).min(UNLIMITED_BYTES);
            (self.charge_bytes, self.taken, self.block_bytes) = (reading.own_bytes, reading.taken, reading.block_bytes);
        }
        let now = Instant::now();
        let elapsed = self.measured.replace(now).map_or(Duration::ZERO, |before| now - before);
        self.unmeasured_bytes = 0;
        // § Shared copies take their memory at a restart, so they are not hollow.
        let solid_bytes = self.charge_bytes.unwrap_or(u64::MAX).saturating_add(self.shared_bytes + self.spilled.bytes);
        let bytes_max = self.hollow_bytes.saturating_add(std::mem::take(&mut self.grown_bytes));
        self.hollow_bytes =
            self.data_bytes.saturating_sub(solid_bytes).clamp(self.hollow_bytes, bytes_max).min(self.data_bytes);
        let Balance { overhead_bytes, free_bytes, working_bytes, .. } = self.balance();
        self.stuck_since = (free_bytes < signed(working_bytes / STUCK_PART)).then(|| self.stuck_since.unwrap_or(now));
        self.lasting.note_overhead(overhead_bytes, self.limit_bytes, elapsed);
        let (taken_bytes, room_bytes) = (self.taken.bytes(), self.room_bytes(self.lasting.bytes(self.limit_bytes)));
        let held_bytes =
            self.data_bytes.saturating_sub(self.hollow_bytes + self.spilled.bytes) + self.next_snapshot_bytes();
        if self.others.note(Sharing { taken_bytes, held_bytes, room_bytes, working_bytes }, elapsed) {
            tracing::warn!(
                "other processes or files take {} MiB of this node's memory limit, so writes may wait; if that lasts \
                 for a minute, the node's capacity falls",
                taken_bytes >> 20
            );
        }
    }

    fn working_bytes(&self) -> u64 {
        if self.is_cache { cache_working_bytes(self.limit_bytes) } else { working_bytes(self.limit_bytes) }
    }

    /// What the data and the others may take together, beside this overhead.
    fn room_bytes(&self, overhead_bytes: u64) -> u64 {
        let (reserve_bytes, working_bytes) = (reserve_bytes(self.limit_bytes), self.working_bytes());
        let kept_bytes = reserve_bytes + working_bytes + kept_free_bytes(self.connection_count, working_bytes);
        self.limit_bytes.saturating_sub(kept_bytes + overhead_bytes)
    }

    /// The capacity in memory, beside this overhead.
    fn hot_bytes(&self, overhead_bytes: u64) -> u64 {
        let room_bytes = self.room_bytes(overhead_bytes);
        let left_bytes = room_bytes.saturating_sub(self.others.allowed_bytes());
        if self.has_files_in_memory { (left_bytes / 2).min(room_bytes / BESIDE_FILES_PART) } else { left_bytes }
    }

    /// § With its files in memory, a node withholds the room for its next snapshots from the writers. Nothing else
    /// would let it shorten the log that they wait for.
    fn next_snapshot_bytes(&self) -> u64 {
        if self.has_files_in_memory { self.data_bytes } else { 0 }
    }

    fn book(&mut self, part: Part, before: Held, after: Held) {
        let change = |sum: &mut u64, of: fn(Held) -> u64| *sum = sum.wrapping_sub(of(before)).wrapping_add(of(after));
        change(&mut self.part_bytes[part as usize], |held| held.bytes);
        change(&mut self.promised_bytes, |held| held.promised_bytes);
        change(&mut self.wanted_bytes, |held| held.wanted_bytes);
        // A promise that has ended may have been used, and its pages may not have gone back yet.
        let used_bytes = before.promised_bytes + after.bytes.saturating_sub(before.bytes);
        self.unmeasured_bytes = self.unmeasured_bytes.saturating_add(used_bytes.saturating_sub(after.promised_bytes));
    }

    fn balance(&self) -> Balance {
        let Self { limit_bytes, data_bytes, part_bytes, wanted_bytes, spilled, .. } = *self;
        let (reserve_bytes, working_bytes) = (reserve_bytes(limit_bytes), self.working_bytes());
        let (granted_bytes, lasting_bytes) = (part_bytes.iter().sum::<u64>(), self.lasting.bytes(limit_bytes));
        let own_bytes = match self.charge_bytes {
            Some(bytes) => bytes.saturating_add(self.unmeasured_bytes),
            None => (data_bytes + granted_bytes - self.promised_bytes).saturating_sub(spilled.bytes),
        };
        let hollow_bytes = self.hollow_bytes.min(data_bytes);
        let overhead_bytes = (own_bytes + hollow_bytes + spilled.bytes).saturating_sub(data_bytes + granted_bytes);
        let charge_bytes = own_bytes.saturating_add(self.taken.in_cgroup_bytes);
        let withheld_bytes =
            self.promised_bytes.saturating_add(self.taken.on_machine_bytes + self.next_snapshot_bytes());
        let hot_bytes = self.hot_bytes(lasting_bytes);
        let settled_bytes = self.hot_bytes(self.lasting.settled_bytes(limit_bytes));
        let cold_capacity_bytes = spilled.capacity_bytes(hot_bytes, settled_bytes.saturating_sub(hot_bytes));
        let fixed_bytes = data_bytes.saturating_sub(hollow_bytes + spilled.bytes + spilled.spillable_bytes);
        let swept_bytes = settled_bytes.saturating_sub(fixed_bytes) + working_bytes / 2;
        Balance {
            limit_bytes,
            reserve_bytes,
            working_bytes,
            charge_bytes,
            others_bytes: self.taken.bytes(),
            data_bytes,
            capacity_bytes: hot_bytes + hollow_bytes + cold_capacity_bytes,
            cold_capacity_bytes,
            swept_room_bytes: (cold_capacity_bytes > 0).then_some(swept_bytes),
            spilled,
            overhead_bytes,
            gap_bytes: overhead_bytes.saturating_sub(lasting_bytes),
            free_bytes: signed(limit_bytes - reserve_bytes) - signed(charge_bytes.saturating_add(withheld_bytes)),
            block_bytes: self.block_bytes.unwrap_or(u64::MAX),
            wanted_bytes,
            part_bytes,
        }
    }
}

pub fn signed(bytes: u64) -> i64 {
    i64::try_from(bytes).unwrap_or(i64::MAX)
}

#[cfg(test)]
mod tests {
    use std::sync::Arc;

    use super::*;
    use crate::ledger::Grant;

    const MB: u64 = 1 << 20;

    /// A limit of 1 GiB, of which 100 MiB are free.
    fn nearly_full() -> Arc<Ledger> {
        let ledger = Arc::new(Ledger::new(1024 * MB, None));
        ledger.note_size(892 * MB, 0);
        ledger
    }

    #[test]
    fn memory_is_granted_once_and_comes_back_with_its_grant() {
        let ledger = nearly_full();
        let [mut first, mut second] = [Part::Clients, Part::Log].map(|part| Grant::new(&ledger, part));
        assert!(first.try_resize(60 * MB) && !ledger.take_awaited());
        assert!(!second.try_resize(60 * MB) && ledger.take_awaited());
        first.settle();
        assert_eq!((ledger.balance().free_bytes, second.bytes()), (signed(40 * MB), 0));
        drop(first);
        assert!(second.try_resize(100 * MB));
        assert!(!second.try_resize(108 * MB) && second.try_resize_for_freeing(108 * MB));
        assert!(!Grant::new(&ledger, Part::Clients).try_resize_for_freeing(MB));
    }

    #[test]
    fn only_a_large_cache_gives_working_room_to_its_data() {
        for (limit_mib, working_mib, cache_working_mib) in [(96, 16, 16), (256, 40, 40), (512, 56, 40), (1024, 88, 44)]
        {
            let ledger = Ledger::new(limit_mib * MB, None);
            let store = ledger.balance();
            ledger.note_cache(true);
            assert_eq!((store.working_bytes, ledger.working_bytes()), (working_mib * MB, cache_working_mib * MB));
            assert_eq!(ledger.balance().capacity_bytes - store.capacity_bytes, (working_mib - cache_working_mib) * MB);
            ledger.note_cache(false);
            assert_eq!(ledger.balance(), store);
        }
    }

    #[tokio::test(start_paused = true)]
    async fn the_pages_of_flushed_keys_lower_the_capacity_only_if_they_stay() {
        let ledger = nearly_full();
        let before = ledger.measure().capacity_bytes;
        ledger.books.lock().charge_bytes = Some(900 * MB);
        ledger.note_size(0, 0);
        ledger.note_pass(0);
        assert_eq!(ledger.measure().capacity_bytes, before);
        tokio::time::advance(AFTERMATH).await;
        ledger.note_pass(0);
        assert!(ledger.measure().capacity_bytes < 100 * MB);
    }

    #[tokio::test(start_paused = true)]
    async fn gaps_that_stop_the_writers_lower_the_capacity_unless_a_transfer_holds_much() {
        let ledger = nearly_full();
        ledger.books.lock().charge_bytes = Some(992 * MB);
        let (before, mut transfer) = (ledger.measure().capacity_bytes, Grant::new(&ledger, Part::Transfers));
        let mut after_pass = |bytes| {
            transfer.record(bytes);
            ledger.note_pass(0);
            ledger.measure().capacity_bytes
        };
        assert_eq!(after_pass(MB), before);
        tokio::time::advance(STUCK_MIN).await;
        assert_eq!(after_pass(30 * MB), before);
        assert_eq!(after_pass(MB), before - 11 * MB);
    }

    #[test]
    fn others_delay_writes_but_are_no_overhead_and_only_those_in_the_cgroup_stop_a_load() {
        let (in_cgroup_bytes, on_machine_bytes) = (200 * MB, 200 * MB);
        for (taken, stops_load) in [
            (Taken { in_cgroup_bytes, on_machine_bytes: 0 }, true),
            (Taken { in_cgroup_bytes: 0, on_machine_bytes }, false),
        ] {
            let ledger = nearly_full();
            let before = ledger.measure();
            ledger.books.lock().taken = taken;
            ledger.note_pass(0);
            let after = ledger.measure();
            assert_eq!((after.free_bytes, after.capacity_bytes), (-signed(100 * MB), before.capacity_bytes));
            assert_eq!(after.last_room_bytes() < 0, stops_load);
        }
    }

    #[test]
    fn grants_take_nothing_from_the_capacity_and_promises_nothing_from_apply() {
        let ledger = nearly_full();
        let (before, mut image) = (ledger.balance(), Grant::new(&ledger, Part::Transfers));
        assert!(image.try_resize(100 * MB));
        assert_eq!(ledger.balance().last_room_bytes(), before.last_room_bytes());
        image.settle();
        ledger.note_pass(0);
        assert_eq!(ledger.balance().capacity_bytes, before.capacity_bytes);
    }
}
