//! The memory of a replica's indexes, as `maxmemory` counts it.
//!
//! § The indexes follow the data with a delay. If only their present size counted, writes would outrun the limit, and
//! the evictor would go on evicting until a cut had removed its first victims. So every change of the data since the
//! last cut counts with the index bytes that it is expected to add or free, by the ratio of index to data.
//!
//! § Growth is scaled only up to the size of the indexer's backlog, beyond which writes wait for a cut. Whatever is
//! added beyond that is most likely not indexed, and scaling it would evict a whole cache for one large value.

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
    noted: Mutex<Sizes>,
    /// The graphs of vector sets. They grow only into free memory, so their present size is all that counts.
    graph_bytes: AtomicU64,
}

/// A replica's sizes at the last cut that has entered its indexes.
#[derive(Debug, Clone, Copy, Default)]
pub(crate) struct Sizes {
    pub index_bytes: u64,
    /// The memory that is set aside for the indexes that are being built.
    pub reserved_bytes: u64,
    pub data_bytes: u64,
    pub backlog_bytes_max: u64,
    /// `None` without `evict-only`.
    pub cache: Option<CachePart>,
}

/// The cache keys under `evict-only`, and the indexes that can cover no other key.
#[derive(Debug, Clone, Copy)]
pub(crate) struct CachePart {
    pub index_bytes: u64,
    pub data_bytes: u64,
}

/// How many bytes of data and index there are for each byte of data.
#[derive(Debug, Clone, Copy)]
pub(crate) struct Scale(u64);

impl Footprint {
    pub fn note(&self, sizes: Sizes) {
        let mut noted = self.noted.lock();
        *noted = sizes;
        self.index_bytes.store(sizes.index_bytes, Relaxed);
    }

    /// The size of data and indexes, once the indexes have followed the keyspace to `data_bytes`.
    pub fn used_bytes(&self, data_bytes: u64) -> u64 {
        self.with_indexes(data_bytes) + self.graph_bytes.load(Relaxed)
    }

    pub fn note_graphs(&self, bytes: u64) {
        self.graph_bytes.store(bytes, Relaxed);
    }

    fn with_indexes(&self, data_bytes: u64) -> u64 {
        let Some(noted) = self.read() else { return data_bytes };
        let used = noted.index_bytes + noted.reserved_bytes + noted.data_bytes;
        match data_bytes.checked_sub(noted.data_bytes) {
            Some(added) => used + noted.growth(added),
            None => used.saturating_sub(noted.victim_scale().up(noted.data_bytes - data_bytes)).max(data_bytes),
        }
    }

    /// The memory that this much new data is expected to take with its share of the indexes.
    pub fn growth(&self, data_bytes: u64) -> u64 {
        self.read().map_or(data_bytes, |noted| noted.growth(data_bytes))
    }

    pub fn scale(&self) -> Scale {
        self.read().map_or(Scale(UNIT), Sizes::scale)
    }

    /// What evicting a key frees, for each of its bytes.
    pub fn victim_scale(&self) -> Scale {
        self.read().map_or(Scale(UNIT), Sizes::victim_scale)
    }

    pub fn reserved_bytes(&self) -> u64 {
        self.read().map_or(0, |noted| noted.reserved_bytes)
    }

    fn read(&self) -> Option<Sizes> {
        (self.index_bytes.load(Relaxed) > 0).then(|| *self.noted.lock())
    }
}

impl Sizes {
    /// Sets this many bytes aside for backfills, as far as they are plausible for the data.
    pub fn reserving(self, bytes: u64) -> Self {
        Self { reserved_bytes: bytes.min(RATIO_MAX * self.data_bytes), ..self }
    }

    fn scale(self) -> Scale {
        Scale::of(self.index_bytes + self.reserved_bytes, self.data_bytes)
    }

    /// § Victims get no credit for an index that counts as protected.
    fn victim_scale(self) -> Scale {
        self.cache.map_or_else(|| self.scale(), |cache| Scale::of(cache.index_bytes, cache.data_bytes))
    }

    fn growth(self, data_bytes: u64) -> u64 {
        let scaled = data_bytes.min(self.backlog_bytes_max);
        self.scale().up(scaled).saturating_add(data_bytes - scaled)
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

    fn sizes(index_bytes: u64, data_bytes: u64) -> Sizes {
        Sizes { index_bytes, reserved_bytes: 0, data_bytes, backlog_bytes_max: 1000, cache: None }
    }

    #[test]
    fn victims_get_credit_only_for_the_indexes_of_the_cache() {
        let footprint = Footprint::default();
        footprint.note(Sizes { cache: Some(CachePart { index_bytes: 100, data_bytes: 400 }), ..sizes(1500, 1000) });
        assert_eq!(footprint.victim_scale().up(200), 250);
        assert_eq!([1000, 800, 1200].map(|bytes| footprint.used_bytes(bytes)), [2500, 2250, 3000]);
    }

    #[test]
    fn changes_since_the_last_cut_count_with_their_share_of_the_index() {
        let footprint = Footprint::default();
        assert_eq!(
            (footprint.used_bytes(700), footprint.scale().up(700), footprint.scale().down(700)),
            (700, 700, 700)
        );
        footprint.note(sizes(1500, 1000));
        assert_eq!([1000, 1200, 800, 0].map(|bytes| footprint.used_bytes(bytes)), [2500, 3000, 2000, 0]);
        let scale = footprint.scale();
        assert!((0..1000).all(|bytes| scale.up(scale.down(bytes)) >= bytes), "victims cover what was asked for");
    }

    #[test]
    fn reserved_memory_counts_like_the_index_that_will_take_it() {
        let footprint = Footprint::default();
        footprint.note(sizes(100, 1000).reserving(1400));
        assert_eq!([1000, 1200].map(|bytes| footprint.used_bytes(bytes)), [2500, 3000]);
    }

    #[test]
    fn the_fixed_cost_of_an_empty_index_is_not_multiplied() {
        let footprint = Footprint::default();
        footprint.note(sizes(100_000, 10));
        assert_eq!(footprint.used_bytes(1010), 100_010 + 1000 * (1 + RATIO_MAX));
        assert_eq!(footprint.growth(50_000), 50_000 + 1000 * RATIO_MAX, "only a backlog's worth is scaled");
    }
}
