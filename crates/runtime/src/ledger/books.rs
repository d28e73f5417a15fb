//! The ledger's arithmetic. Pure: the time and the measurements are arguments, which `node.rs` supplies.

use std::time::Duration;

use tokio::time::Instant;

use crate::ledger::balance::{Balance, signed};
use crate::ledger::capacity::{Lasting, Spilled, cache_working_bytes, reserve_bytes, working_bytes};
use crate::ledger::connections::kept_free_bytes;
use crate::ledger::others::{Others, Sharing};
use crate::ledger::replicas::ReplicaCounts;
use crate::ledger::reservation::{Held, Part};
use crate::platform::{GaugeReading, Taken};

/// How long memory may stay resident after its use: the fragmentation and buffers of a transfer that has ended, and the
/// pages of flushed data. A defragmentation pass that ends within this time is not judged; see `can_judge_pass`. A
/// shorter time would lower the capacity for memory that is about to return, and a longer one delays a needed decrease.
pub(super) const AFTERMATH: Duration = Duration::from_secs(2);
/// Writers count as stuck when less than the working memory divided by this has been free for `STUCK_MIN`. A higher
/// threshold would lower the capacity while writers are only slowed.
pub(super) const STUCK_PART: u64 = 8;
/// How long memory must be that short before writers count as stuck. A stalled transfer that keeps them waiting is
/// abandoned sooner. The time is a little above the patience for one step of a transfer (`transfers.rs`).
pub(super) const STUCK_MIN: Duration = Duration::from_secs(1);
/// A decrease of the data counts as a flush if it exceeds both the data's largest size divided by this and the working
/// memory. With a much smaller fraction, ordinary deletions would keep passes from being judged.
const FLUSHED_PART: u64 = 4;
/// If the node's files are in memory (tmpfs), the data gets at most its usual capacity divided by this. The rest is for
/// two snapshots and the log. The data, each snapshot and the log get about a quarter each.
const BESIDE_FILES_PART: u64 = 4;
/// Stands for the limit of a node that knows none. Sums of a few such figures do not overflow.
pub(super) const UNLIMITED_BYTES: u64 = 1 << 60;

// The balance is computed in `i64`, and adds a few figures that may each be as large as the limit.
const _: () = assert!(UNLIMITED_BYTES <= i64::MAX as u64 / 4);

#[derive(Debug, Default)]
pub(super) struct Books {
    measured: Option<Instant>,
    limit_bytes: u64,
    /// The process's own charge. `None` where the system does not say. The sum of the data and the settled reservations
    /// is then used instead.
    charge_bytes: Option<u64>,
    taken: Taken,
    others: Others,
    pub has_files_in_memory: bool,
    pub is_cache: bool,
    data_bytes: u64,
    shared_bytes: u64,
    pub spilled: Spilled,
    /// The data that consists of untouched zero pages, which count as data but take no memory. § Fragmentation would
    /// hide these pages from a measurement, so they are estimated anew only after a defragmentation pass.
    untouched_bytes: u64,
    /// The data's growth since the last measurement. Only this growth can add untouched pages. A decrease may be
    /// reported late, and the missing memory must not be mistaken for such pages.
    grown_bytes: u64,
    part_bytes: [u64; Part::ALL.len()],
    promised_bytes: u64,
    /// Memory that has come into use since the last measurement.
    unmeasured_bytes: u64,
    wanted_bytes: u64,
    unevicted_bytes: u64,
    pub connection_count: u64,
    pub replicas: ReplicaCounts,
    lasting: Lasting,
    aftermath_began: Option<Instant>,
    stuck_since: Option<Instant>,
    /// The data's largest size since the last flush.
    data_bytes_max: u64,
}

impl Books {
    /// A `limit_bytes` of 0 means no limit.
    pub fn new(limit_bytes: u64) -> Self {
        Self { limit_bytes: if limit_bytes == 0 { UNLIMITED_BYTES } else { limit_bytes }, ..Self::default() }
    }

    pub fn limit_bytes(&self) -> u64 {
        self.limit_bytes
    }

    pub fn has_reservations(&self) -> bool {
        self.part_bytes.iter().chain([&self.promised_bytes, &self.wanted_bytes]).any(|bytes| *bytes > 0)
    }

    pub fn has_unmeasured_bytes(&self) -> bool {
        self.unmeasured_bytes > 0
    }

    pub fn is_measurement_due(&self, age_max: Duration, now: Instant) -> bool {
        self.unmeasured_bytes > reserve_bytes(self.limit_bytes) / 4
            || self.measured.is_none_or(|measured| now - measured >= age_max)
    }

    /// Sets the size of the data. Returns whether the data has shrunk so much that the change counts as a flush.
    pub fn note_size(&mut self, data_bytes: u64, shared_bytes: u64) -> bool {
        let grown_bytes = data_bytes.saturating_sub(self.data_bytes);
        self.unmeasured_bytes = self.unmeasured_bytes.saturating_add(grown_bytes);
        self.grown_bytes = self.grown_bytes.saturating_add(grown_bytes);
        self.data_bytes = data_bytes;
        self.shared_bytes = shared_bytes;
        let bytes_max = self.data_bytes_max.max(data_bytes);
        let is_flush = bytes_max - data_bytes > (bytes_max / FLUSHED_PART).max(self.working_bytes());
        self.data_bytes_max = if is_flush { data_bytes } else { bytes_max };
        is_flush
    }

    /// Notes that a transfer has ended, or that data was flushed. § A defragmentation pass can end before the freed
    /// pages have gone back to the kernel, and counting those pages as lasting overhead would leave an empty node no
    /// capacity.
    pub fn begin_aftermath(&mut self, now: Instant) {
        self.aftermath_began = Some(now);
    }

    /// Whether the overhead left by a defragmentation pass that ends now may count as lasting. § A pass cannot move the
    /// records that a transfer's image shares, so a failed pass says nothing about the time after the transfer.
    pub fn can_judge_pass(&self, now: Instant) -> bool {
        self.part_bytes[Part::Transfers as usize] == 0
            && self.aftermath_began.is_none_or(|began| now - began >= AFTERMATH)
    }

    /// Whether writers have had hardly any free memory for `STUCK_MIN`, although transfers hold little memory.
    pub fn are_writers_stuck(&self, now: Instant) -> bool {
        self.part_bytes[Part::Transfers as usize] < self.working_bytes() / STUCK_PART
            && self.stuck_since.is_some_and(|since| now - since >= STUCK_MIN)
    }

    /// Has the next measurement find out anew how much of the data is untouched pages.
    pub fn forget_untouched(&mut self) {
        self.untouched_bytes = 0;
        self.grown_bytes = u64::MAX;
    }

    /// Counts the present overhead as lasting, except for the fragmentation that freeing `freed_bytes` of data during
    /// the pass may have caused.
    pub fn note_pass(&mut self, freed_bytes: u64) {
        self.lasting.note_pass(self.balance().overhead_bytes, freed_bytes, self.limit_bytes);
    }

    /// Takes in a reading of the gauge, which is `None` in a simulation. Returns true when other processes have slowed
    /// the writers for a whole period (`others.rs`).
    pub fn measure(&mut self, reading: Option<GaugeReading>, now: Instant) -> bool {
        if let Some(reading) = reading {
            self.limit_bytes = reading.limit_bytes.unwrap_or(UNLIMITED_BYTES).min(UNLIMITED_BYTES);
            self.charge_bytes = reading.own_bytes;
            self.taken = reading.taken;
        }
        let elapsed = self.measured.replace(now).map_or(Duration::ZERO, |before| now - before);
        self.unmeasured_bytes = 0;
        // § A copy that shares its source's memory needs memory of its own after a restart, so it does not count as
        // untouched.
        let solid_bytes = self.charge_bytes.unwrap_or(u64::MAX).saturating_add(self.shared_bytes + self.spilled.bytes);
        let bytes_max = self.untouched_bytes.saturating_add(std::mem::take(&mut self.grown_bytes));
        self.untouched_bytes =
            self.data_bytes.saturating_sub(solid_bytes).clamp(self.untouched_bytes, bytes_max).min(self.data_bytes);
        let Balance { overhead_bytes, free_bytes, working_bytes, .. } = self.balance();
        self.stuck_since = (free_bytes < signed(working_bytes / STUCK_PART)).then(|| self.stuck_since.unwrap_or(now));
        self.lasting.note_overhead(overhead_bytes, self.limit_bytes, elapsed);
        let taken_bytes = self.taken.bytes();
        let available_bytes = self.available_bytes(self.lasting.bytes(self.limit_bytes));
        let held_bytes =
            self.data_bytes.saturating_sub(self.untouched_bytes + self.spilled.bytes) + self.next_snapshot_bytes();
        self.others.note(Sharing { taken_bytes, held_bytes, available_bytes, working_bytes }, elapsed)
    }

    pub fn working_bytes(&self) -> u64 {
        if self.is_cache { cache_working_bytes(self.limit_bytes) } else { working_bytes(self.limit_bytes) }
    }

    /// The memory that the data and the other processes may use together, given this overhead.
    fn available_bytes(&self, overhead_bytes: u64) -> u64 {
        let reserve_bytes = reserve_bytes(self.limit_bytes);
        let working_bytes = self.working_bytes();
        let kept_bytes = reserve_bytes + working_bytes + kept_free_bytes(self.connection_count, working_bytes);
        self.limit_bytes.saturating_sub(kept_bytes + self.replicas.planned_bytes() + overhead_bytes)
    }

    /// The capacity for data in memory, given this overhead.
    fn hot_bytes(&self, overhead_bytes: u64) -> u64 {
        let available_bytes = self.available_bytes(overhead_bytes);
        let left_bytes = available_bytes.saturating_sub(self.others.allowed_bytes());
        if self.has_files_in_memory { (left_bytes / 2).min(available_bytes / BESIDE_FILES_PART) } else { left_bytes }
    }

    /// § If its files are in memory, a node withholds the memory for its next snapshots from the writers. Without a
    /// snapshot it could not shorten the log, whose memory the writers wait for.
    fn next_snapshot_bytes(&self) -> u64 {
        if self.has_files_in_memory { self.data_bytes } else { 0 }
    }

    /// Replaces a reservation's earlier figures in the sums.
    pub fn book(&mut self, part: Part, before: Held, after: Held) {
        debug_assert!(after.promised_bytes <= after.bytes, "more is promised than reserved: {after:?}");
        debug_assert!(before.bytes <= self.part_bytes[part as usize], "the sum of {part:?} lacks {before:?}");
        let change = |sum: &mut u64, of: fn(Held) -> u64| *sum = sum.wrapping_sub(of(before)).wrapping_add(of(after));
        change(&mut self.part_bytes[part as usize], |held| held.bytes);
        change(&mut self.promised_bytes, |held| held.promised_bytes);
        change(&mut self.wanted_bytes, |held| held.wanted_bytes);
        change(&mut self.unevicted_bytes, Held::unevicted_bytes);
        // Bytes that are no longer promised may have been used, and their pages may still be resident. They count as
        // used until the next measurement.
        let used_bytes = before.promised_bytes + after.bytes.saturating_sub(before.bytes);
        self.unmeasured_bytes = self.unmeasured_bytes.saturating_add(used_bytes.saturating_sub(after.promised_bytes));
    }

    pub fn balance(&self) -> Balance {
        let Self { limit_bytes, data_bytes, part_bytes, wanted_bytes, unevicted_bytes, spilled, .. } = *self;
        let reserve_bytes = reserve_bytes(limit_bytes);
        let working_bytes = self.working_bytes();
        let reserved_bytes = part_bytes.iter().sum::<u64>();
        let lasting_bytes = self.lasting.bytes(limit_bytes);
        let own_bytes = match self.charge_bytes {
            Some(bytes) => bytes.saturating_add(self.unmeasured_bytes),
            None => (data_bytes + reserved_bytes - self.promised_bytes).saturating_sub(spilled.bytes),
        };
        let untouched_bytes = self.untouched_bytes.min(data_bytes);
        let explained_bytes = data_bytes + reserved_bytes + self.replicas.assigned_bytes();
        let overhead_bytes = (own_bytes + untouched_bytes + spilled.bytes).saturating_sub(explained_bytes);
        let charge_bytes = own_bytes.saturating_add(self.taken.in_cgroup_bytes);
        // § What two keys share counts twice as data, but takes memory only once. Apply copies it without a claim
        // (`state_machine/copies.rs`), so nobody else may reserve the difference.
        let booked_bytes = data_bytes + reserved_bytes - self.promised_bytes + lasting_bytes;
        let unseen_bytes = booked_bytes.saturating_sub(own_bytes + untouched_bytes + spilled.bytes);
        let kept_bytes = unseen_bytes.min(self.shared_bytes) + self.taken.on_machine_bytes + self.next_snapshot_bytes();
        let withheld_bytes = self.promised_bytes.saturating_add(kept_bytes);
        let hot_bytes = self.hot_bytes(lasting_bytes);
        let settled_bytes = self.hot_bytes(self.lasting.settled_bytes(limit_bytes));
        let cold_capacity_bytes = spilled.capacity_bytes(hot_bytes, settled_bytes.saturating_sub(hot_bytes));
        let fixed_bytes = data_bytes.saturating_sub(untouched_bytes + spilled.bytes + spilled.spillable_bytes);
        let swept_bytes = settled_bytes.saturating_sub(fixed_bytes) + working_bytes / 2;
        Balance {
            limit_bytes,
            reserve_bytes,
            working_bytes,
            charge_bytes,
            others_bytes: self.taken.bytes(),
            data_bytes,
            capacity_bytes: hot_bytes + untouched_bytes + cold_capacity_bytes,
            cold_capacity_bytes,
            swept_free_bytes: (cold_capacity_bytes > 0).then_some(swept_bytes),
            spilled,
            overhead_bytes,
            fragmented_bytes: overhead_bytes.saturating_sub(lasting_bytes),
            free_bytes: signed(limit_bytes - reserve_bytes) - signed(charge_bytes.saturating_add(withheld_bytes)),
            wanted_bytes,
            unevicted_bytes,
            part_bytes,
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const MB: u64 = 1 << 20;

    /// A limit of 1 GiB, with a reserve of 32 MiB and 88 MiB of working memory.
    fn measured(data_mib: u64, own_mib: u64, taken: Taken, now: Instant) -> Books {
        let mut books = Books::new(1024 * MB);
        books.note_size(data_mib * MB, 0);
        let own_bytes = Some(own_mib * MB);
        books.measure(Some(GaugeReading { limit_bytes: Some(1024 * MB), own_bytes, taken }), now);
        books
    }

    fn held(mib: u64, promised_mib: u64) -> Held {
        Held { bytes: mib * MB, promised_bytes: promised_mib * MB, ..Held::default() }
    }

    #[test]
    fn the_balance_follows_from_the_data_the_charge_the_reservations_and_the_others() {
        let alone = Taken::default();
        let none = Held::default();
        let in_cgroup = Taken { in_cgroup_bytes: 200 * MB, on_machine_bytes: 0 };
        let on_machine = Taken { in_cgroup_bytes: 0, on_machine_bytes: 200 * MB };
        // In MiB: the data and the own charge; then the expected free memory, critical free memory, capacity and
        // overhead.
        for (case, (data, own), taken, reserved, expected) in [
            ("empty", (0, 16), alone, none, [976, 992, 888, 16]),
            ("full", (888, 904), alone, none, [88, 104, 888, 16]),
            ("fragmentation takes no capacity before a pass", (888, 980), alone, none, [12, 28, 888, 92]),
            ("apply ignores a promise", (888, 904), alone, held(50, 50), [38, 104, 888, 0]),
            ("memory that is in use counts before it is measured", (888, 904), alone, held(50, 0), [38, 54, 888, 16]),
            ("untouched pages add to the capacity", (500, 100), alone, none, [892, 908, 1288, 0]),
            ("others in the cgroup stop apply", (888, 904), in_cgroup, none, [-112, -96, 888, 16]),
            ("others on the machine only delay writes", (888, 904), on_machine, none, [-112, 104, 888, 16]),
            ("others take unused capacity at once", (100, 116), in_cgroup, none, [676, 692, 688, 16]),
        ] {
            let mut books = measured(data, own, taken, Instant::now());
            books.book(Part::Writes, none, reserved);
            let balance = books.balance();
            let capacity = signed(balance.capacity_bytes);
            let overhead = signed(balance.overhead_bytes);
            let figures = [balance.free_bytes, balance.critical_free_bytes(), capacity, overhead];
            assert_eq!(figures, expected.map(|mib: i64| mib << 20), "{case}");
            books.book(Part::Writes, reserved, none);
            assert!(!books.has_reservations(), "{case}");
        }
    }

    #[test]
    fn the_memory_that_copies_save_by_sharing_is_free_only_for_apply() {
        // In MiB: the own charge and the memory that clients use; then the expected free and critical free memory.
        for (case, own, used, expected) in [
            ("the copies share everything", 604, 0, [88, 404]),
            ("clients use the working memory", 684, 80, [8, 324]),
            ("the copies no longer share anything", 904, 0, [88, 104]),
        ] {
            let mut books = Books::new(1024 * MB);
            books.note_size(888 * MB, 300 * MB);
            books.book(Part::Clients, Held::default(), held(used, 0));
            let limit_bytes = Some(1024 * MB);
            let own_bytes = Some(own * MB);
            let reading = GaugeReading { limit_bytes, own_bytes, taken: Taken::default() };
            books.measure(Some(reading), Instant::now());
            let balance = books.balance();
            assert_eq!(
                [balance.free_bytes, balance.critical_free_bytes()],
                expected.map(|mib: i64| mib << 20),
                "{case}"
            );
        }
    }

    #[test]
    fn only_the_loss_of_a_quarter_of_the_data_and_of_more_than_the_working_memory_is_a_flush() {
        for (before_mib, after_mib, is_flush) in [(800, 600, false), (800, 599, true), (100, 12, false), (100, 0, true)]
        {
            let mut books = measured(before_mib, before_mib, Taken::default(), Instant::now());
            assert_eq!(books.note_size(after_mib * MB, 0), is_flush, "from {before_mib} to {after_mib}");
            assert!(!books.note_size(after_mib * MB, 0), "a flush is reported once");
        }
    }

    #[test]
    fn a_pass_is_not_judged_during_a_transfer_or_soon_after_a_flush() {
        let now = Instant::now();
        let mut books = measured(0, 900, Taken::default(), now);
        books.begin_aftermath(now);
        assert!(!books.can_judge_pass(now + AFTERMATH / 2) && books.can_judge_pass(now + AFTERMATH));
        books.book(Part::Transfers, Held::default(), held(1, 0));
        assert!(!books.can_judge_pass(now + AFTERMATH));
        books.note_pass(0);
        assert_eq!(books.balance().capacity_bytes, 4 * MB);
    }

    #[test]
    fn writers_are_stuck_after_a_while_unless_a_transfer_holds_much_and_then_the_capacity_falls_by_a_step() {
        let now = Instant::now();
        let mut books = measured(892, 992, Taken::default(), now);
        assert!(!books.are_writers_stuck(now) && books.are_writers_stuck(now + STUCK_MIN));
        books.book(Part::Transfers, Held::default(), held(30, 0));
        assert!(!books.are_writers_stuck(now + STUCK_MIN));
        books.note_pass(u64::MAX);
        assert_eq!(books.balance().capacity_bytes, (888 - 11) * MB);
    }
}
