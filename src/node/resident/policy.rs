//! When a node returns free memory and when it defragments, decided from its resident size and the size of its data.
//!
//! The allocator does not say how full its pages are. The *excess*, resident bytes less data bytes, also counts buffers
//! that come and go, so going by the excess alone would start useless passes. Fragmentation lasts only where freed
//! records are not replaced by records of the same size. That shows in the data, which is then *reshaped*: its size or
//! its number of keys falls, as when large values evict small ones.

use std::time::Duration;

use kvorum_runtime::ledger::{Balance, Part, signed};
use tokio::time::Instant;

/// The node is *pressed* when its excess is above this plus a tenth of the data. It then returns free memory even while
/// it is busy, and defragments reshaped data urgently. A lower figure would take the ordinary buffers of a busy node
/// for fragmentation.
const PRESSED_BYTES: u64 = 48 << 20;
/// A gentle pass runs only if it may gain more than this plus the data's size divided by `GAIN_PART`. A lower figure
/// would start passes for the noise in a small node's resident size.
const GAIN_BYTES_MIN: u64 = 2 << 20;
/// Makes the least gain of a gentle pass grow with the data; see `GAIN_BYTES_MIN`. A pass visits every key, so its cost
/// grows with the data too.
const GAIN_PART: u64 = 16;
/// The data counts as reshaped, and so may be worth another pass, once its size or its number of keys has fallen by
/// more than its highest value divided by this. A smaller fraction starts passes on ordinary churn, and a larger one
/// leaves more fragmentation.
const RESHAPED_PART: u64 = 32;
/// The least time from the last pass to a gentle one, if the data is reshaped. A shorter pause repeats passes
/// throughout a long deletion, and a longer one returns memory later.
const RESHAPED_PAUSE: Duration = Duration::from_secs(3);
/// The least time from the last pass to a gentle one, if only the excess has grown. Such growth is often only buffers,
/// so the pause is much longer than `RESHAPED_PAUSE`.
const GROWN_PAUSE: Duration = Duration::from_secs(20);
/// The least time between two passes for lack of memory during a transfer. The transfer may share the records, and a
/// pass cannot move shared records. The pause is short because writers may be waiting for the next pass.
const TRANSFER_PAUSE: Duration = Duration::from_millis(250);
/// When memory is short, a pass runs if the fragmentation exceeds the working memory divided by this. A lower threshold
/// runs passes that gain little, and a higher one lets fragmentation slow the writers.
const FRAGMENTED_PART: u64 = 4;
/// Replaces `FRAGMENTED_PART` when a caller has waited long for memory; see `Policy::needs_pass`. The threshold is low
/// because even slight fragmentation can prolong that wait.
const STARVING_FRAGMENTED_PART: u64 = 32;

// A starved caller must lower the threshold for a pass, or it could wait for ever.
const _: () = assert!(STARVING_FRAGMENTED_PART > FRAGMENTED_PART);

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Reading {
    /// The resident size, without the pages of the program's own file. 0 where the system does not say.
    pub resident_bytes: u64,
    pub data_bytes: u64,
    pub keys: u64,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Pace {
    Gentle,
    /// Memory is growing beyond its bound: the pass competes with clients.
    Urgent,
}

#[derive(Debug)]
pub struct Policy {
    /// The lowest excess so far, which stands for the excess of the node without data.
    fixed_bytes: u64,
    /// The lowest excess since the last pass.
    excess_bytes_min: u64,
    /// The data's largest size since the last pass began.
    data_bytes_max: u64,
    /// The largest number of keys since the last pass began.
    keys_max: u64,
    /// When the last pass ended.
    passed: Instant,
    /// The reading at the last call of `has_settled`.
    checked: Reading,
    /// How many calls of `has_settled` in a row have found the node quiet.
    quiet_checks: u32,
    /// The size of the data when a pass was last cut short, or `None` if a pass has completed since.
    cut_short_bytes: Option<u64>,
}

impl Reading {
    fn excess_bytes(self) -> u64 {
        self.resident_bytes.saturating_sub(self.data_bytes)
    }
}

impl Policy {
    pub fn new(reading: Reading, now: Instant) -> Self {
        Self {
            fixed_bytes: reading.excess_bytes(),
            excess_bytes_min: reading.excess_bytes(),
            data_bytes_max: reading.data_bytes,
            keys_max: reading.keys,
            passed: now,
            checked: reading,
            quiet_checks: 0,
            cut_short_bytes: None,
        }
    }

    /// Whether memory should be returned even though the node is busy and may need it again.
    pub fn is_pressed(&self, reading: Reading) -> bool {
        reading.excess_bytes() > PRESSED_BYTES + reading.data_bytes / 10
    }

    /// Whether the node has become quiet and may have free memory. The allocator returns pages by itself only while it
    /// allocates. Buffers are freed some seconds late, so this returns true again at doubling intervals.
    pub fn has_settled(&mut self, reading: Reading) -> bool {
        let before = std::mem::replace(&mut self.checked, reading);
        let is_quiet = (before.data_bytes, before.keys) == (reading.data_bytes, reading.keys)
            && reading.resident_bytes < before.resident_bytes + GAIN_BYTES_MIN;
        self.quiet_checks = if is_quiet { self.quiet_checks.saturating_add(1) } else { 0 };
        self.quiet_checks.is_power_of_two()
    }

    pub fn wants_pass(&mut self, reading: Reading, now: Instant) -> Option<Pace> {
        let excess_bytes = reading.excess_bytes();
        self.fixed_bytes = self.fixed_bytes.min(excess_bytes);
        self.excess_bytes_min = self.excess_bytes_min.min(excess_bytes);
        self.data_bytes_max = self.data_bytes_max.max(reading.data_bytes);
        self.keys_max = self.keys_max.max(reading.keys);
        let has_fallen = |now: u64, most: u64| most - now > most / RESHAPED_PART;
        let is_reshaped =
            has_fallen(reading.data_bytes, self.data_bytes_max) || has_fallen(reading.keys, self.keys_max);
        if is_reshaped && self.is_pressed(reading) {
            return Some(Pace::Urgent);
        }
        let gain_bytes_min = GAIN_BYTES_MIN + reading.data_bytes / GAIN_PART;
        let is_wanted = if is_reshaped {
            let may_gain = excess_bytes > self.fixed_bytes + gain_bytes_min || reading.resident_bytes == 0;
            may_gain && now >= self.passed + RESHAPED_PAUSE
        } else {
            excess_bytes > self.excess_bytes_min + gain_bytes_min && now >= self.passed + GROWN_PAUSE
        };
        is_wanted.then_some(Pace::Gentle)
    }

    /// Whether memory is short because of fragmentation. The caller has returned the free pages already.
    ///
    /// § A cache evicts for a request only until the request fits with half of the working memory left. The log and the
    /// clients' margin take much of that half, so even slight fragmentation can keep the request waiting for ever.
    /// `is_starved` reports such a wait, and lowers the threshold.
    pub fn needs_pass(&self, balance: &Balance, is_awaited: bool, is_starved: bool, now: Instant) -> bool {
        let fragmented_bytes_max =
            balance.working_bytes / if is_starved { STARVING_FRAGMENTED_PART } else { FRAGMENTED_PART };
        let is_pausing = balance.part_bytes[Part::Transfers as usize] > 0 && now < self.passed + TRANSFER_PAUSE;
        is_short(balance, is_awaited) && balance.fragmented_bytes > fragmented_bytes_max && !is_pausing
    }

    /// The charge at which a pass that begins now has to end. The pass may use half of the reserve, or half of the
    /// memory that is left below the limit if that is more.
    ///
    /// § Passes never use the last quarter of the reserve. Otherwise several passes in a row that are cut short would
    /// take the node to its limit. If the charge has reached that quarter already, a pass may run as long as it does
    /// not raise the charge. After a pass was cut short, that is tried again only when the data has shrunk.
    pub fn charge_bytes_max(&self, balance: &Balance, reading: Reading) -> u64 {
        let Balance { limit_bytes, reserve_bytes, charge_bytes, .. } = *balance;
        let bytes = (limit_bytes - reserve_bytes / 2).max(charge_bytes.midpoint(limit_bytes));
        let bytes = bytes.min(limit_bytes - reserve_bytes / 4);
        let has_failed = self.cut_short_bytes.is_some_and(|then| reading.data_bytes > then - then / RESHAPED_PART);
        // If the node is running above its limit, the kernel does not enforce that limit, so a pass may always try.
        if has_failed && charge_bytes <= limit_bytes { bytes } else { bytes.max(charge_bytes) }
    }

    /// Changes during a pass count towards the next one.
    pub fn begin_pass(&mut self, reading: Reading) {
        self.data_bytes_max = reading.data_bytes;
        self.keys_max = reading.keys;
    }

    pub fn note_pass(&mut self, after: Reading, now: Instant) {
        self.excess_bytes_min = after.excess_bytes();
        self.passed = now;
    }

    pub fn note_cut_short(&mut self, after: Reading) {
        self.cut_short_bytes = Some(after.data_bytes);
    }

    pub fn note_completed(&mut self) {
        self.cut_short_bytes = None;
    }
}

/// Whether something waits for memory, or writers will soon be slowed.
pub fn is_short(balance: &Balance, is_awaited: bool) -> bool {
    is_awaited || balance.free_bytes < signed(balance.wanted_bytes.max(balance.working_bytes / 3 * 2))
}

#[cfg(test)]
mod tests {
    use super::*;

    fn reading(resident_mb: u64, data_mb: u64, keys: u64) -> Reading {
        Reading { resident_bytes: resident_mb << 20, data_bytes: data_mb << 20, keys }
    }

    #[test]
    fn passes_that_are_cut_short_in_turn_do_not_reach_the_limit() {
        let mut policy = Policy::new(reading(10, 0, 0), Instant::now());
        let full = reading(0, 900, 1);
        let mut balance = Balance { limit_bytes: 1024 << 20, reserve_bytes: 32 << 20, ..Balance::default() };
        balance.charge_bytes = 970 << 20;
        for bytes_max in [1008, 1016, 1016, 1016] {
            assert_eq!(policy.charge_bytes_max(&balance, full) >> 20, bytes_max);
            balance.charge_bytes = (bytes_max + 1) << 20;
            policy.note_cut_short(full);
        }
        assert_eq!(policy.charge_bytes_max(&balance, reading(0, 850, 1)), balance.charge_bytes);
    }

    #[test]
    fn slight_fragmentation_is_removed_only_for_a_request_that_starves() {
        let now = Instant::now();
        for (gap_mb, is_starved, is_needed) in [(9, false, false), (11, false, true), (9, true, true), (1, true, false)]
        {
            let balance = Balance { working_bytes: 40 << 20, fragmented_bytes: gap_mb << 20, ..Balance::default() };
            assert_eq!(Policy::new(reading(10, 0, 0), now).needs_pass(&balance, true, is_starved, now), is_needed);
        }
    }

    #[test]
    fn a_pass_is_made_only_where_it_may_gain_something() {
        let start = Instant::now();
        let full = reading(240, 200, 2_000_000);
        for (what, later, seconds, pace) in [
            ("nothing changed", full, 3600, None),
            ("buffers grew just now", reading(300, 200, 2_000_000), 5, None),
            ("the excess grew and stayed", reading(260, 200, 2_000_000), 20, Some(Pace::Gentle)),
            ("a few deletes", reading(240, 198, 1_980_000), 3600, None),
            ("many deletes", reading(240, 180, 1_800_000), 3, Some(Pace::Gentle)),
            ("deletes that freed whole pages", reading(112, 100, 1_000_000), 3600, None),
            ("large values evict small ones", reading(290, 200, 1_500_000), 0, Some(Pace::Urgent)),
        ] {
            let mut policy = Policy::new(reading(10, 0, 0), start);
            policy.begin_pass(full);
            policy.note_pass(full, start);
            let now = start + Duration::from_secs(seconds);
            assert_eq!(policy.wants_pass(later, now), pace, "{what}");
            if pace.is_some() {
                policy.begin_pass(later);
                policy.note_pass(later, now);
                assert_eq!(policy.wants_pass(later, now + Duration::from_secs(3600)), None, "again: {what}");
            }
        }
    }

    #[test]
    fn a_quiet_node_returns_memory_less_and_less_often() {
        let mut policy = Policy::new(reading(10, 0, 0), Instant::now());
        let checks: Vec<u32> = (0..20).filter(|_| policy.has_settled(reading(50, 20, 1000))).collect();
        assert_eq!(checks, [1, 2, 4, 8, 16]);
    }
}
