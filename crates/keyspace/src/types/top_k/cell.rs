//! One cell of a top-k sketch, and how it decays. Hot path.
//!
//! § Chance comes from the op's `Dice` and the functions from `libm`, so that all replicas get the same counts.

use crate::Dice;
use crate::murmur::murmur_hash_2;
use crate::types::top_k::dimensions::Dimensions;

pub(super) const CELL_BYTES: usize = 8;
/// Redis's seed. The seed for an item's column is the number of the row.
const FINGERPRINT_SEED: u32 = 1919;
/// A count does not decay if the logarithm of its chance is below this. That is a chance of 7 in 10¹³.
const LOG_CHANCE_MIN: f64 = -28.0;
/// Hashing this many bytes takes about as long as one step of decay.
const HASHED_BYTES_PER_STEP: usize = 64;

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) struct Cell {
    pub fingerprint: u32,
    pub count: u32,
}

/// The logarithm of a sketch's `decay`.
#[derive(Debug, Clone, Copy)]
pub(super) struct Decay(f64);

pub(crate) fn fingerprint_of(item: &[u8]) -> u32 {
    murmur_hash_2(item, FINGERPRINT_SEED)
}

impl Cell {
    pub fn decode(bytes: [u8; CELL_BYTES]) -> Self {
        let word = u64::from_le_bytes(bytes);
        Self { fingerprint: word as u32, count: (word >> 32) as u32 }
    }

    pub fn encode(self) -> [u8; CELL_BYTES] {
        (u64::from(self.count) << 32 | u64::from(self.fingerprint)).to_le_bytes()
    }

    /// The cell after `arrivals.count` arrivals of an item. If the cell belongs to another item, each arrival may lower
    /// its count. The arrival that empties the cell takes it over, and it and the later ones are counted.
    pub fn after(mut self, mut arrivals: Self, decay: Decay, dice: &mut Dice) -> Self {
        if self.count == 0 || self.fingerprint == arrivals.fingerprint {
            return Self { count: self.count.saturating_add(arrivals.count), ..arrivals };
        }
        while let Some(miss_count) = decay.misses(self.count, arrivals.count, dice) {
            self.count -= 1;
            arrivals.count -= miss_count;
            if self.count == 0 {
                return arrivals;
            }
            arrivals.count -= 1;
        }
        self
    }
}

impl Decay {
    pub fn of(dimensions: Dimensions) -> Self {
        Self(libm::log(dimensions.decay))
    }

    /// How many arrivals leave `count` as it is before one lowers it; `None` if none of them does. One draw from the
    /// geometric distribution stands for a draw for each arrival.
    fn misses(self, count: u32, arrival_count: u32, dice: &mut Dice) -> Option<u32> {
        let log_chance = self.0 * f64::from(count);
        if arrival_count == 0 || log_chance < LOG_CHANCE_MIN {
            return None;
        }
        let chance = libm::exp(log_chance);
        let uniform = ((dice.roll() >> 11) + 1) as f64 / (1_u64 << 53) as f64;
        if arrival_count == 1 || chance == 1.0 {
            return (uniform <= chance).then_some(0);
        }
        Some((libm::log(uniform) / libm::log1p(-chance)) as u32).filter(|misses| *misses < arrival_count)
    }
}

impl Dimensions {
    /// A bound of the work of counting an item `increment` times, or with 0 of looking it up.
    pub fn step_count(self, item: &[u8], increment: u32) -> usize {
        // Only counts up to this one decay. With a decay of 1 the cast saturates.
        let count_max = || (LOG_CHANCE_MIN / Decay::of(self).0).abs() as u32;
        let decay_count = if increment > 1 { increment.min(count_max()) as usize } else { 0 };
        self.depth as usize * (1 + decay_count + item.len() / HASHED_BYTES_PER_STEP)
    }
}
