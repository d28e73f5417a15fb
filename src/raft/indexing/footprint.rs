//! The memory of a replica's indexes, as `maxmemory` counts it.
//!
//! § The indexes follow the data with a delay. If only their present size counted, writes would outrun the limit, and
//! the evictor would go on evicting until a cut had removed its first victims. So every change of the data since the
//! last cut counts with the index bytes that it is expected to add or free, by the ratio of index to data.

use std::sync::atomic::{AtomicU64, Ordering::Relaxed};

use parking_lot::Mutex;

/// A [`Scale`] is a fixed-point number with this denominator.
const UNIT: u64 = 256;
/// Limit on the ratio of index to data. That of a nearly empty index says nothing about its growth.
const RATIO_MAX: u64 = 8;

#[derive(Debug, Default)]
pub(crate) struct Footprint {
    /// Also read without the lock, so that a replica without an index takes none.
    index_bytes: AtomicU64,
    /// The size of the keyspace at the last cut that has entered the indexes.
    data_bytes: Mutex<u64>,
}

/// How many bytes of data and index there are for each byte of data.
#[derive(Debug, Clone, Copy)]
pub(crate) struct Scale(u64);

impl Footprint {
    pub fn note(&self, index_bytes: u64, data_bytes: u64) {
        let mut noted = self.data_bytes.lock();
        *noted = data_bytes;
        self.index_bytes.store(index_bytes, Relaxed);
    }

    /// The size of data and indexes, once the indexes have followed the keyspace to `data_bytes`.
    pub fn used_bytes(&self, data_bytes: u64) -> u64 {
        let Some((index_bytes, noted_bytes)) = self.read() else { return data_bytes };
        let change = Scale::of(index_bytes, noted_bytes).up(data_bytes.abs_diff(noted_bytes));
        let used = index_bytes + noted_bytes;
        if data_bytes >= noted_bytes { used + change } else { used.saturating_sub(change).max(data_bytes) }
    }

    pub fn scale(&self) -> Scale {
        self.read().map_or(Scale(UNIT), |(index_bytes, data_bytes)| Scale::of(index_bytes, data_bytes))
    }

    fn read(&self) -> Option<(u64, u64)> {
        (self.index_bytes.load(Relaxed) > 0).then(|| {
            let data_bytes = self.data_bytes.lock();
            (self.index_bytes.load(Relaxed), *data_bytes)
        })
    }
}

impl Scale {
    fn of(index_bytes: u64, data_bytes: u64) -> Self {
        Self(UNIT + (index_bytes * UNIT).checked_div(data_bytes).unwrap_or(0).min(RATIO_MAX * UNIT))
    }

    /// The memory of this much data with its share of the indexes.
    pub fn up(self, data_bytes: u64) -> u64 {
        data_bytes.saturating_mul(self.0) / UNIT
    }

    /// The least data that takes `bytes` with its share of the indexes.
    pub fn down(self, bytes: u64) -> u64 {
        bytes.saturating_mul(UNIT).div_ceil(self.0)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn changes_since_the_last_cut_count_with_their_share_of_the_index() {
        let footprint = Footprint::default();
        assert_eq!(
            (footprint.used_bytes(700), footprint.scale().up(700), footprint.scale().down(700)),
            (700, 700, 700)
        );
        footprint.note(1500, 1000);
        assert_eq!([1000, 1200, 800, 0].map(|bytes| footprint.used_bytes(bytes)), [2500, 3000, 2000, 0]);
        let scale = footprint.scale();
        assert!((0..1000).all(|bytes| scale.up(scale.down(bytes)) >= bytes), "victims cover what was asked for");
    }

    #[test]
    fn the_fixed_cost_of_an_empty_index_is_not_multiplied() {
        let footprint = Footprint::default();
        footprint.note(100_000, 10);
        assert_eq!(footprint.used_bytes(1010), 100_010 + 1000 * (1 + RATIO_MAX));
    }
}
