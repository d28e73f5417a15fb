//! When a node returns free memory and when it defragments, decided from its resident size and the size of its data.
//!
//! The allocator does not say how full its pages are. The *excess*, resident bytes less data bytes, also counts buffers
//! that come and go, so it alone would start useless passes. Holes stay only where freed records are not replaced by
//! records of the same size, and that shows in the data: its bytes or its keys fall, as when large values evict small
//! ones.

use std::time::Duration;

use kvorum_runtime::ledger::{Balance, Part, signed};
use tokio::time::Instant;

/// An excess above this, plus a tenth of the data, is urgent.
const PRESSED_BYTES: u64 = 48 << 20;
/// Less than this, plus `GAIN_PART` of the data, is not worth a pass.
const GAIN_BYTES_MIN: u64 = 2 << 20;
const GAIN_PART: u64 = 16;
/// The data has changed its shape when its bytes or its keys have fallen by this part.
const RESHAPED_PART: u64 = 32;
/// Between two gentle passes, if the data has changed its shape and if only the excess has grown.
const RESHAPED_PAUSE: Duration = Duration::from_secs(3);
const GROWN_PAUSE: Duration = Duration::from_secs(20);
/// Between two urgent passes during a transfer, which may share what they would move.
const TRANSFER_PAUSE: Duration = Duration::from_millis(250);
/// Gaps of this part of the working room are closed when memory is short, and of that part when an asker starves.
const FRAGMENTED_PART: u64 = 4;
const STARVING_FRAGMENTED_PART: u64 = 32;

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Reading {
    /// Without the program's own file. 0 where the system does not say.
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
    /// The excess of the node without data, and the lowest excess since the last pass.
    fixed_bytes: u64,
    excess_bytes_min: u64,
    /// The most data and the most keys since the last pass began.
    data_bytes_max: u64,
    keys_max: u64,
    passed: Instant,
    /// The reading of the last `has_settled`, and how many checks since have found the same data.
    checked: Reading,
    quiet_checks: u32,
    /// The size of the data when a pass was last cut short, unless one has got through since.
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

    /// Whether the node has become quiet and may have free memory. The allocator returns pages by itself only in the
    /// course of allocating. Buffers are freed some seconds late, so this is true again at doubling intervals.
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

    /// Whether the gaps are what makes memory short, now that the free pages are returned.
    ///
    /// § A cache evicts for a request until half of the working room is left. The log and the margin of the clients
    /// take much of that half, so even small gaps can keep the request waiting for good: it `is_starved`.
    pub fn needs_pass(&self, balance: &Balance, is_awaited: bool, is_starved: bool, now: Instant) -> bool {
        let fragmented_bytes_max =
            balance.working_bytes / if is_starved { STARVING_FRAGMENTED_PART } else { FRAGMENTED_PART };
        let is_pausing = balance.part_bytes[Part::Transfers as usize] > 0 && now < self.passed + TRANSFER_PAUSE;
        is_short(balance, is_awaited) && balance.fragmented_bytes > fragmented_bytes_max && !is_pausing
    }

    /// The charge at which a pass that begins now has to end. It may take half of the reserve, or half of what is left.
    ///
    /// § The last quarter of the reserve is not for passes, or several that are cut short in turn would take the node
    /// to its limit. If the charge is there already, a pass may go on while it adds nothing. That is tried again only
    /// when the data has shrunk.
    pub fn charge_bytes_max(&self, balance: &Balance, reading: Reading) -> u64 {
        let Balance { limit_bytes, reserve_bytes, charge_bytes, .. } = *balance;
        let bytes = (limit_bytes - reserve_bytes / 2).max(charge_bytes.midpoint(limit_bytes));
        let bytes = bytes.min(limit_bytes - reserve_bytes / 4);
        let has_failed = self.cut_short_bytes.is_some_and(|then| reading.data_bytes > then - then / RESHAPED_PART);
        // A node that lives above its limit has none that the kernel enforces.
        if has_failed && charge_bytes <= limit_bytes { bytes } else { bytes.max(charge_bytes) }
    }

    /// Changes during a pass count towards the next one.
    pub fn begin_pass(&mut self, reading: Reading) {
        (self.data_bytes_max, self.keys_max) = (reading.data_bytes, reading.keys);
    }

    pub fn note_pass(&mut self, after: Reading, now: Instant) {
        (self.excess_bytes_min, self.passed) = (after.excess_bytes(), now);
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
        let (mut policy, full) = (Policy::new(reading(10, 0, 0), Instant::now()), reading(0, 900, 1));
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
    fn small_gaps_are_closed_only_for_an_asker_that_starves() {
        let now = Instant::now();
        for (gap_mb, is_starved, is_needed) in [(9, false, false), (11, false, true), (9, true, true), (1, true, false)]
        {
            let balance = Balance { working_bytes: 40 << 20, fragmented_bytes: gap_mb << 20, ..Balance::default() };
            assert_eq!(Policy::new(reading(10, 0, 0), now).needs_pass(&balance, true, is_starved, now), is_needed);
        }
    }

    #[test]
    fn a_pass_is_made_only_where_it_may_gain_something() {
        let (start, full) = (Instant::now(), reading(240, 200, 2_000_000));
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
