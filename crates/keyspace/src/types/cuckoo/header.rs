//! A cuckoo filter's figures, from which the sizes of its layers follow. Hot path.
//!
//! ```text
//! items u64 | buckets u64 | deletes u64 | layers u64 | bucket size u16 | displacements u16 | expansion u16
//! ```
//! Numbers are little-endian. The header is stored in this form, and CF.SCANDUMP sends it so.

use std::ops::RangeInclusive;

use bytes::{Buf, BufMut};

use crate::types::pages::SparseArray;

/// The most bytes of all layers together. A filter of this size can still be imported from a backup.
pub const FILTER_BYTES_MAX: usize = 2_000_000_000;
pub const LAYER_COUNT_MAX: usize = 1024;
/// Redis's ranges.
pub const BUCKET_SIZES: RangeInclusive<u16> = 1..=255;
pub const DISPLACEMENT_COUNTS: RangeInclusive<u16> = 1..=u16::MAX;
pub const EXPANSIONS: RangeInclusive<u16> = 0..=32768;
pub const HEADER_BYTES: usize = 38;

/// What never changes in a filter.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Dimensions {
    /// Of the first layer.
    pub bucket_count: u64,
    pub bucket_size: u16,
    /// The most fingerprints that one item may displace; MAXITERATIONS.
    pub displacement_count: u16,
    /// Each layer has this many times the buckets of the layer before. 0 if the filter does not scale.
    pub expansion: u16,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Header {
    pub dimensions: Dimensions,
    pub layer_count: usize,
    pub item_count: u64,
    /// Since the last compaction.
    pub delete_count: u64,
}

/// Where one layer's buckets are.
#[derive(Debug, Clone, Copy)]
pub(super) struct Layer {
    pub(super) array: SparseArray,
    pub(super) bucket_size: usize,
    /// One less than the number of buckets.
    pub(super) mask: u64,
}

impl Header {
    pub fn new(dimensions: Dimensions) -> Self {
        Self { dimensions, layer_count: 1, item_count: 0, delete_count: 0 }
    }

    /// Whether the figures, which may be a client's, are safe to work with and within the limits.
    pub fn is_sound(&self) -> bool {
        let Dimensions { bucket_count, bucket_size, displacement_count, expansion } = self.dimensions;
        // § Only in a layer whose bucket count is a power of two does each bucket of a pair lead back to the other.
        bucket_count.is_power_of_two()
            && (expansion.is_power_of_two() || (expansion == 0 && self.layer_count == 1))
            && BUCKET_SIZES.contains(&bucket_size)
            && DISPLACEMENT_COUNTS.contains(&displacement_count)
            && (1..=LAYER_COUNT_MAX).contains(&self.layer_count)
            && self.table_bytes() <= FILTER_BYTES_MAX
    }

    pub(crate) fn bucket_count(&self, index: usize) -> u64 {
        self.dimensions.bucket_count.saturating_mul(u64::from(self.dimensions.expansion).saturating_pow(index as u32))
    }

    pub fn layer_bytes(&self, index: usize) -> usize {
        (self.bucket_count(index) as usize).saturating_mul(self.dimensions.bucket_size.into())
    }

    /// The bytes of all layers, including the pages that are not stored.
    pub fn table_bytes(&self) -> usize {
        (0..self.layer_count).map(|index| self.layer_bytes(index)).fold(0, usize::saturating_add)
    }

    /// Whether the deletions, with `more` further ones, exceed a tenth of the items of a filter with several layers.
    pub fn is_compaction_due(&self, more: u64) -> bool {
        let delete_count = self.delete_count.saturating_add(more);
        let item_count = self.item_count.saturating_sub(more);
        self.layer_count > 1 && delete_count as f64 > item_count as f64 * 0.1
    }

    /// Oldest first.
    #[inline]
    pub(super) fn layers(self) -> impl DoubleEndedIterator<Item = Layer> {
        (0..self.layer_count).map(move |index| self.layer(index))
    }

    #[inline]
    pub(super) fn layer(&self, index: usize) -> Layer {
        let bucket_count = self.bucket_count(index);
        let bucket_size = usize::from(self.dimensions.bucket_size);
        Layer {
            array: SparseArray { index, bytes: bucket_count as usize * bucket_size },
            bucket_size,
            mask: bucket_count - 1,
        }
    }

    /// `None` if there are too few or too many bytes. The figures are not checked.
    #[inline]
    pub fn decode(bytes: &[u8]) -> Option<Self> {
        let mut bytes = &<&[u8; HEADER_BYTES]>::try_from(bytes).ok()?[..];
        let [item_count, bucket_count, delete_count, layer_count] = [(); 4].map(|()| bytes.get_u64_le());
        let [bucket_size, displacement_count, expansion] = [(); 3].map(|()| bytes.get_u16_le());
        let dimensions = Dimensions { bucket_count, bucket_size, displacement_count, expansion };
        Some(Self { dimensions, layer_count: layer_count.try_into().ok()?, item_count, delete_count })
    }

    #[inline]
    pub fn encode(&self) -> [u8; HEADER_BYTES] {
        let Dimensions { bucket_count, bucket_size, displacement_count, expansion } = self.dimensions;
        let mut bytes = [0; HEADER_BYTES];
        let mut out = &mut bytes[..];
        for number in [self.item_count, bucket_count, self.delete_count, self.layer_count as u64] {
            out.put_u64_le(number);
        }
        for number in [bucket_size, displacement_count, expansion] {
            out.put_u16_le(number);
        }
        bytes
    }
}
