//! Merges the two copies of another proxy's records (`relaying.rs`) into one stream. Hot path.
//!
//! § Each record is delivered at most once, in the sender's order, and none is lost while one of its two paths works.
//! Each path keeps the order, but a new path can be ahead of the old one. So a record whose predecessor is missing is
//! left to the other path, unless that path lacks the predecessor too or has fallen silent.

use std::time::Duration;

use tokio::time::Instant;

/// A working path delivers a record more often than this, because feeds send records even when idle.
const GAP_WAIT_MAX: Duration = Duration::from_secs(1);

/// The delivery state of one sender's records.
#[derive(Debug)]
pub(super) struct Arrivals {
    delivered: u64,
    pub delivered_at: Instant,
    /// The highest record number that was skipped, to be delivered by the other path.
    passed_over: u64,
}

/// A record's number, and that of the sender's last record for the same receiver.
#[derive(Debug, Clone, Copy)]
pub(super) struct Sequence {
    pub previous: u64,
    pub number: u64,
}

impl Arrivals {
    pub fn starting_with(first: Sequence, now: Instant) -> Self {
        Self { delivered: first.previous, delivered_at: now, passed_over: 0 }
    }

    /// Whether this copy is to be delivered.
    pub fn admit(&mut self, Sequence { previous, number }: Sequence, now: Instant) -> bool {
        if number <= self.delivered {
            return false;
        }
        let is_gap_final = number <= self.passed_over || now - self.delivered_at > GAP_WAIT_MAX;
        if previous > self.delivered && !is_gap_final {
            self.passed_over = number;
            return false;
        }
        self.delivered = number;
        self.delivered_at = now;
        true
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// A 0 in `copies` stands for a long silence.
    fn delivered(copies: &[u64]) -> Vec<u64> {
        let mut now = Instant::now();
        let sequence = |number: u64| Sequence { previous: number.max(1) - 1, number };
        let mut arrivals = Arrivals::starting_with(sequence(copies[0]), now);
        let admit = |number: &u64| {
            now += 2 * GAP_WAIT_MAX * u32::from(*number == 0);
            arrivals.admit(sequence(*number), now)
        };
        copies.iter().copied().filter(admit).collect()
    }

    #[test]
    fn two_copies_become_one_ordered_stream() {
        assert_eq!(delivered(&[7, 8, 7, 8, 9, 0, 9]), [7, 8, 9]);
        assert_eq!(delivered(&[1, 3, 4, 2, 3, 4, 5, 5]), [1, 2, 3, 4, 5], "a new path is ahead");
        assert_eq!(delivered(&[1, 1, 3, 4, 3, 4]), [1, 3, 4], "both paths have lost a record");
        assert_eq!(delivered(&[1, 3, 0, 4, 5]), [1, 4, 5], "the only path has lost a record");
    }
}
