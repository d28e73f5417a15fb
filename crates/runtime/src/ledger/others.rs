//! How far the capacity is lowered for the memory that other processes and files take of the node's limit. Pure.
//!
//! The *others* are the processes and files in the node's cgroup or, without a cgroup, the rest of the machine. Their
//! memory is subtracted from the free memory at once, which delays writes. It is also subtracted from the unused
//! capacity at once, so that a cache beside a steady neighbour stops growing before it has no working memory left.
//!
//! § The others displace data only after they have held the memory for a minute. A leader evicts for its fullest node,
//! so a compiler beside one follower would otherwise empty the whole cache.

use std::collections::VecDeque;
use std::time::Duration;

use crate::ledger::capacity::rise_bytes;

/// Measurements are summarised in periods of this length. Shorter periods follow the minute more exactly, but repeat
/// the warning more often.
const PERIOD: Duration = Duration::from_secs(10);
/// The number of periods that are kept: the present one, and the minute before it. A shorter span lets a brief
/// neighbour evict data, and a longer one keeps writers waiting beside a lasting neighbour.
const PERIOD_COUNT: usize = 7;
/// Clients' writes exceed the capacity by less than the working memory divided by this. Only loading data, as at a
/// start, goes further. With a smaller margin, ordinary writes would pass for a load and raise the capacity.
const OVERSHOOT_PART: u64 = 8;

// The ledger's warning tells the operator that the capacity falls after a minute.
const _: () = assert!((PERIOD_COUNT as u64 - 1) * PERIOD.as_secs() == 60);

#[derive(Debug, Default)]
pub(super) struct Others {
    /// The memory that is subtracted from the capacity for the others.
    allowed_bytes: u64,
    /// The newest first.
    periods: VecDeque<Period>,
    period_age: Duration,
}

/// One measurement.
#[derive(Debug, Clone, Copy)]
pub(super) struct Sharing {
    /// The memory that the others use.
    pub taken_bytes: u64,
    /// The memory that the data needs.
    pub held_bytes: u64,
    /// The memory that the data could use if there were no others.
    pub available_bytes: u64,
    pub working_bytes: u64,
}

#[derive(Debug)]
struct Period {
    taken_bytes_min: u64,
    held_bytes_max: u64,
}

impl Others {
    pub fn allowed_bytes(&self) -> u64 {
        self.allowed_bytes
    }

    /// Takes in a measurement. Returns true at the end of each period throughout which the others have slowed the
    /// writers.
    pub fn note(&mut self, sharing: Sharing, elapsed: Duration) -> bool {
        let Sharing { taken_bytes, held_bytes, available_bytes, working_bytes } = sharing;
        let held_bytes_max = self.periods.iter().map(|period| period.held_bytes_max).max().unwrap_or(0);
        let mut has_slowed = false;
        self.period_age += elapsed;
        match self.periods.front_mut() {
            Some(period) if self.period_age < PERIOD => {
                period.taken_bytes_min = period.taken_bytes_min.min(taken_bytes);
                period.held_bytes_max = period.held_bytes_max.max(held_bytes);
            }
            ended => {
                has_slowed = ended.is_some_and(|ended| ended.taken_bytes_min > self.allowed_bytes + working_bytes / 2);
                self.periods.truncate(PERIOD_COUNT - 1);
                self.periods.push_front(Period { taken_bytes_min: taken_bytes, held_bytes_max: held_bytes });
                self.period_age = Duration::ZERO;
            }
        }
        let fallen_bytes = self.allowed_bytes.saturating_sub(rise_bytes(working_bytes, elapsed));
        let mut bytes = self.allowed_bytes.min(taken_bytes).max(fallen_bytes);
        if held_bytes > held_bytes_max {
            // § The data has grown into capacity that only looked unused, as at a start. The others must wait their
            // minute before they displace loaded data too.
            bytes = bytes.min((available_bytes + working_bytes / OVERSHOOT_PART).saturating_sub(held_bytes));
        }
        // § The unused capacity is measured from the data's recent peak. A cache stays a little below its capacity, so
        // a capacity that followed the present size would keep falling.
        let unused_bytes = available_bytes.saturating_sub(held_bytes_max.max(held_bytes));
        let lasting_bytes = self.periods.iter().map(|period| period.taken_bytes_min).min();
        let lasting_bytes = lasting_bytes.filter(|_| self.periods.len() == PERIOD_COUNT).unwrap_or(0);
        self.allowed_bytes = bytes.max(taken_bytes.min(unused_bytes)).max(lasting_bytes);
        has_slowed
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn others_take_the_unused_capacity_at_once_and_displace_data_only_after_a_minute() {
        // Each step is: its length in seconds, the others' memory, the data, and the capacity expected at its end.
        let cases: [(&str, &[[u64; 4]]); 6] = [
            ("a steady neighbour", &[[1, 80, 0, 100], [5, 80, 102, 100], [90, 80, 98, 100]]),
            ("a compiler", &[[90, 0, 150, 180], [1, 170, 150, 150], [58, 170, 145, 150], [8, 0, 145, 180]]),
            ("one that stays", &[[90, 0, 150, 180], [59, 100, 150, 150], [12, 100, 150, 80], [1, 0, 80, 85]]),
            ("one that pauses", &[[50, 100, 150, 150], [1, 0, 150, 155], [50, 100, 150, 150]]),
            ("a load beside a compiler", &[[2, 170, 0, 10], [1, 170, 150, 145], [50, 170, 140, 145]]),
            ("more than the room", &[[1, 900, 0, 0], [90, 900, 0, 0]]),
        ];
        for (case, steps) in cases {
            let mut others = Others::default();
            for &[seconds, taken_bytes, held_bytes, capacity_bytes] in steps {
                let sharing = Sharing { taken_bytes, held_bytes, available_bytes: 180, working_bytes: 40 };
                for _ in 0..seconds {
                    others.note(sharing, Duration::from_secs(1));
                }
                assert_eq!(180_u64.saturating_sub(others.allowed_bytes()), capacity_bytes, "{case}: {sharing:?}");
            }
        }
    }
}
