//! A node's [`Ledger`]: the lock, the clock and the gauge around the arithmetic in `books.rs`.

use std::sync::atomic::{AtomicBool, AtomicU64, Ordering::Relaxed};
use std::time::Duration;

use parking_lot::{Mutex, MutexGuard};
use tokio::time::Instant;

use crate::ledger::balance::{Balance, signed};
use crate::ledger::books::{Books, UNLIMITED_BYTES};
use crate::ledger::capacity::Spilled;
use crate::ledger::replicas::ReplicaCounts;
use crate::ledger::reservation::{Held, Part};
use crate::platform::MemoryGauge;

/// An allocation below this size needs no reservation of its own. Holders of many small allocations reserve in steps of
/// this size. A smaller size takes the ledger's lock more often, and a larger one hides more memory from the ledger.
pub const ASKED_BYTES_MIN: u64 = 64 << 10;
/// How long a measurement stays valid, and so how often to check again while waiting for free memory. A shorter
/// interval costs more measurements, and a longer one grants memory on older figures.
pub const POLL_INTERVAL: Duration = Duration::from_millis(10);
/// How long an unsent reply may keep a committed write waiting. A shorter time closes clients that are only slow, and a
/// longer one stalls the group's writes for longer.
pub const PINNED_TIME_MAX: Duration = Duration::from_secs(5);
/// A caller that has waited this long for memory counts as starved. Other holders usually release memory sooner, or
/// evictions free it. A shorter time would start passes that gain little.
const STARVED_MIN: Duration = Duration::from_millis(300);

/// One node's memory. The default has no limit, and refuses no reservation.
#[derive(Debug)]
pub struct Ledger {
    state: Mutex<State>,
    limit_bytes: AtomicU64,
    working_bytes: AtomicU64,
    is_awaited: AtomicBool,
    is_starved: AtomicBool,
    pub(super) connection_count: AtomicU64,
    pub(super) connections_wait_since: Mutex<Option<Instant>>,
    pub(super) release_wait_count: AtomicU64,
    pub(super) release_demand_count: AtomicU64,
    is_unpinning_demanded: AtomicBool,
}

#[derive(Debug)]
struct State {
    gauge: Option<MemoryGauge>,
    books: Books,
}

impl Default for Ledger {
    fn default() -> Self {
        Self::new(0, None)
    }
}

impl Ledger {
    /// A `limit_bytes` of 0 means no limit. If there is a gauge, its limit replaces `limit_bytes`. A simulation has no
    /// gauge.
    pub fn new(limit_bytes: u64, gauge: Option<MemoryGauge>) -> Self {
        let mut state = State { gauge, books: Books::new(limit_bytes) };
        state.measure();
        Self {
            limit_bytes: state.books.limit_bytes().into(),
            working_bytes: state.books.working_bytes().into(),
            state: Mutex::new(state),
            is_awaited: AtomicBool::new(false),
            is_starved: AtomicBool::new(false),
            connection_count: AtomicU64::new(0),
            connections_wait_since: Mutex::new(None),
            release_wait_count: AtomicU64::new(0),
            release_demand_count: AtomicU64::new(0),
            is_unpinning_demanded: AtomicBool::new(false),
        }
    }

    /// The memory limit, or a figure larger than any real memory if the node knows no limit. Hot path.
    pub fn limit_bytes(&self) -> u64 {
        self.limit_bytes.load(Relaxed)
    }

    pub fn is_limited(&self) -> bool {
        self.limit_bytes() < UNLIMITED_BYTES
    }

    /// The working memory: what a full node keeps free for all reservations and fragmentation together. The caps of
    /// buffers are derived from it. Hot path.
    pub fn working_bytes(&self) -> u64 {
        self.working_bytes.load(Relaxed)
    }

    /// The balance, from a measurement that is at most [`POLL_INTERVAL`] old.
    pub fn balance(&self) -> Balance {
        self.measured_within(POLL_INTERVAL).books.balance()
    }

    /// The balance, from a new measurement, which takes a few microseconds.
    pub fn measure(&self) -> Balance {
        self.measured_within(Duration::ZERO).books.balance()
    }

    /// Sets the size of the data, of which up to `shared_bytes` are copies that share their sources' memory.
    pub fn note_size(&self, data_bytes: u64, shared_bytes: u64) {
        let books = &mut self.state.lock().books;
        if books.note_size(data_bytes, shared_bytes) {
            books.begin_aftermath(Instant::now());
        }
    }

    pub fn note_spilled(&self, spilled: Spilled) {
        self.state.lock().books.spilled = spilled;
    }

    pub fn note_replicas(&self, replicas: ReplicaCounts) {
        self.state.lock().books.replicas = replicas;
    }

    /// How many data replicas the node can hold beside `kept_bytes` of data that it may not evict.
    pub fn replica_count_max(&self, kept_bytes: u64) -> u64 {
        let books = &self.measured_within(POLL_INTERVAL).books;
        let balance = books.balance();
        let spillable_bytes = balance.cold_capacity_bytes.min(kept_bytes);
        books.replicas.count_max(balance.hot_capacity_bytes(), kept_bytes - spillable_bytes)
    }

    /// Says that the log and the snapshots are on a file system in memory, where they count as the memory of others
    /// (`others.rs`).
    pub fn note_files_in_memory(&self) {
        self.state.lock().books.has_files_in_memory = true;
    }

    /// Says whether the node may evict any key. Such a cache gives a part of its working memory to the data.
    pub fn note_cache(&self, is_cache: bool) {
        let books = &mut self.state.lock().books;
        books.is_cache = is_cache;
        self.working_bytes.store(books.working_bytes(), Relaxed);
    }

    /// Notes that a defragmentation pass has ended and that the free pages have been returned. `freed_bytes` of data
    /// were freed while the pass ran.
    pub fn note_pass(&self, freed_bytes: u64) {
        let mut state = self.state.lock();
        let now = Instant::now();
        if state.books.can_judge_pass(now) {
            state.books.forget_untouched();
            state.measure();
            state.books.note_pass(freed_bytes);
        } else if state.books.are_writers_stuck(now) {
            // § Slot moves and copies that lack memory restart again and again, so no pass might ever be judged, and
            // writers must not wait all that time. The capacity falls by one step, so that a cache evicts and a store
            // refuses the writes.
            state.books.note_pass(u64::MAX);
        }
    }

    /// Says that something waits for memory, so that the node returns its free pages and defragments.
    pub fn note_awaited(&self) {
        self.is_awaited.store(true, Relaxed);
    }

    /// Whether anything has waited for memory since the last call.
    pub fn take_awaited(&self) -> bool {
        self.is_awaited.swap(false, Relaxed)
    }

    /// Like [`Self::note_awaited`], for a caller that has been waiting for `waited`. A long wait marks the node as
    /// starved.
    pub fn note_awaited_for(&self, waited: Duration) {
        self.note_awaited();
        self.is_starved.fetch_or(waited >= STARVED_MIN, Relaxed);
    }

    /// Whether, since the last call, a caller has reported so long a wait that even slight fragmentation is worth a
    /// defragmentation pass.
    pub fn take_starved(&self) -> bool {
        self.is_starved.swap(false, Relaxed)
    }

    /// Has the clients closed whose unsent replies have held stored strings for `PINNED_TIME_MAX`. A replica calls this
    /// when it has waited that long for memory to copy a string.
    pub fn demand_unpinning(&self) {
        self.is_unpinning_demanded.store(true, Relaxed);
    }

    /// Whether [`Self::demand_unpinning`] has been called since the last call.
    pub fn take_unpinning_demand(&self) -> bool {
        self.is_unpinning_demanded.swap(false, Relaxed)
    }

    /// Says that memory is in use, or has just been, which no reservation accounts for and which will soon be freed.
    /// § A defragmentation pass that ends meanwhile must not take it for lasting overhead, or a cache would evict for
    /// it.
    pub fn note_passing_use(&self) {
        self.state.lock().books.begin_aftermath(Instant::now());
    }

    pub(super) fn try_book(&self, part: Part, before: Held, after: Held, available: fn(&Balance) -> i64) -> bool {
        let mut state = self.measured_within(POLL_INTERVAL);
        let bytes = after.bytes.saturating_sub(before.bytes);
        let fits = |books: &Books| bytes == 0 || signed(bytes) <= available(&books.balance());
        if !fits(&state.books) && state.books.has_unmeasured_bytes() {
            state.measure();
        }
        let fits = fits(&state.books);
        if fits {
            state.books.book(part, before, after);
        } else {
            self.note_awaited();
        }
        fits
    }

    pub(super) fn book(&self, part: Part, before: Held, after: Held) {
        self.state.lock().books.book(part, before, after);
    }

    fn measured_within(&self, age_max: Duration) -> MutexGuard<'_, State> {
        let mut state = self.state.lock();
        state.books.connection_count = self.connection_count.load(Relaxed);
        if state.books.is_measurement_due(age_max, Instant::now()) {
            state.measure();
            self.limit_bytes.store(state.books.limit_bytes(), Relaxed);
            self.working_bytes.store(state.books.working_bytes(), Relaxed);
        }
        state
    }
}

impl Drop for Ledger {
    /// § Each reservation keeps its ledger alive, so by now all reservations have been returned.
    fn drop(&mut self) {
        debug_assert!(!self.state.get_mut().books.has_reservations(), "the sums differ from the reservations");
    }
}

impl State {
    fn measure(&mut self) {
        if self.books.measure(self.gauge.as_mut().map(MemoryGauge::read), Instant::now()) {
            tracing::warn!(
                "other processes or files take {} MiB of this node's memory limit, so writes may wait; if that lasts \
                 for a minute, the node's capacity falls",
                self.books.balance().others_bytes >> 20
            );
        }
    }
}

#[cfg(test)]
mod tests {
    use std::sync::Arc;

    use super::*;
    use crate::ledger::Reservation;
    use crate::ledger::books::{AFTERMATH, STUCK_MIN};
    use crate::platform::{GaugeReading, Taken};

    const MB: u64 = 1 << 20;

    /// A limit of 1 GiB, of which 100 MiB are free.
    fn nearly_full() -> Arc<Ledger> {
        let ledger = Arc::new(Ledger::new(1024 * MB, None));
        ledger.note_size(892 * MB, 0);
        ledger
    }

    /// The reading holds until the next call, since these ledgers have no gauge.
    fn read(ledger: &Ledger, own_bytes: Option<u64>, taken: Taken) {
        let reading = GaugeReading { limit_bytes: Some(ledger.limit_bytes()), own_bytes, taken };
        ledger.state.lock().books.measure(Some(reading), Instant::now());
    }

    #[test]
    fn memory_is_reserved_once_and_comes_back_with_its_reservation() {
        let ledger = nearly_full();
        let [mut first, mut second] = [Part::Clients, Part::Log].map(|part| Reservation::new(&ledger, part));
        assert!(first.try_resize(60 * MB) && !ledger.take_awaited());
        assert!(!second.try_resize(60 * MB) && ledger.take_awaited());
        first.settle();
        assert_eq!((ledger.balance().free_bytes, second.bytes()), (signed(40 * MB), 0));
        drop(first);
        assert!(second.try_resize(100 * MB));
        assert!(!second.try_resize(108 * MB) && second.try_resize_for_freeing(108 * MB));
        assert!(!Reservation::new(&ledger, Part::Clients).try_resize_for_freeing(MB));
    }

    #[test]
    fn only_a_large_cache_gives_working_memory_to_its_data() {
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
        read(&ledger, Some(900 * MB), Taken::default());
        ledger.note_size(0, 0);
        ledger.note_pass(0);
        assert_eq!(ledger.measure().capacity_bytes, before);
        tokio::time::advance(AFTERMATH).await;
        ledger.note_pass(0);
        assert!(ledger.measure().capacity_bytes < 100 * MB);
    }

    #[tokio::test(start_paused = true)]
    async fn fragmentation_that_stops_the_writers_lowers_the_capacity_unless_a_transfer_holds_much() {
        let ledger = nearly_full();
        read(&ledger, Some(992 * MB), Taken::default());
        let before = ledger.measure().capacity_bytes;
        let mut transfer = Reservation::new(&ledger, Part::Transfers);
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
        let in_cgroup_bytes = 200 * MB;
        let on_machine_bytes = 200 * MB;
        for (taken, stops_load) in [
            (Taken { in_cgroup_bytes, on_machine_bytes: 0 }, true),
            (Taken { in_cgroup_bytes: 0, on_machine_bytes }, false),
        ] {
            let ledger = nearly_full();
            let before = ledger.measure();
            read(&ledger, None, taken);
            ledger.note_pass(0);
            let after = ledger.measure();
            assert_eq!((after.free_bytes, after.capacity_bytes), (-signed(100 * MB), before.capacity_bytes));
            assert_eq!(after.critical_free_bytes() < 0, stops_load);
        }
    }

    #[test]
    fn reservations_take_nothing_from_the_capacity_and_promises_nothing_from_apply() {
        let ledger = nearly_full();
        let before = ledger.balance();
        let mut image = Reservation::new(&ledger, Part::Transfers);
        assert!(image.try_resize(100 * MB));
        assert_eq!(ledger.balance().critical_free_bytes(), before.critical_free_bytes());
        image.settle();
        ledger.note_pass(0);
        assert_eq!(ledger.balance().capacity_bytes, before.capacity_bytes);
    }
}
