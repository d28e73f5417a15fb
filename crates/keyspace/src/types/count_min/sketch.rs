//! A count-min sketch's elements, all in part 0 and numbered as `pages.rs` describes. Hot path.
//!
//! ```text
//! figures 0   | width u32 | depth u32 | total u64      little-endian
//! array 0     | the counters, row by row, each a little-endian u32
//! ```

use std::cell::Cell;

use bytes::Buf;

use crate::collection::{Collection, CollectionType};
use crate::murmur::murmur_hash_2;
use crate::shape::ValueType;
use crate::tree::Tree;
use crate::types::pages::{PAGE_BYTES, SparseArray, figures, put_figures};

/// No command loads a sketch in pieces, so an import must fit it into one RESTORE.
pub const SKETCH_BYTES_MAX: usize = 256 << 20;
/// Every item is hashed once for each row.
pub const DEPTH_MAX: u32 = 1024;
const COUNTER_BYTES: usize = size_of::<u32>();

#[derive(Debug, Clone)]
pub struct CountMinSketch(Collection);

/// Always within the limits.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Dimensions {
    width: u32,
    depth: u32,
}

impl Dimensions {
    /// `None` if a number is 0 or passes a limit.
    pub fn new([width, depth]: [u64; 2]) -> Option<Self> {
        let fits = (1..=DEPTH_MAX.into()).contains(&depth)
            && (1..=(SKETCH_BYTES_MAX / COUNTER_BYTES) as u64 / depth).contains(&width);
        fits.then_some(Self { width: width as u32, depth: depth as u32 })
    }

    pub fn width(self) -> u32 {
        self.width
    }

    pub fn depth(self) -> u32 {
        self.depth
    }

    /// Including the pages that are not stored.
    pub fn counter_bytes(self) -> usize {
        self.width as usize * self.depth as usize * COUNTER_BYTES
    }

    fn array(self) -> SparseArray {
        SparseArray { index: 0, bytes: self.counter_bytes() }
    }

    /// The offset of the item's counter in each row.
    fn offsets(self, item: &[u8]) -> impl Iterator<Item = usize> {
        (0..self.depth)
            .map(move |row| (row * self.width + murmur_hash_2(item, row) % self.width) as usize * COUNTER_BYTES)
    }
}

impl CountMinSketch {
    pub fn exists(&self) -> bool {
        !self.0.is_empty()
    }

    /// Sets up a sketch that does not exist yet. `counters` may be fewer than it has; the others are 0.
    pub fn create(&mut self, dimensions: Dimensions, total: u64, counters: &[u8]) {
        self.set_figures(dimensions, total);
        dimensions.array().write(self.0.part_mut(0), 0, counters);
    }

    pub fn dimensions(&self) -> Dimensions {
        let mut bytes = figures(self.tree(), 0);
        Dimensions { width: bytes.get_u32_le(), depth: bytes.get_u32_le() }
    }

    /// The sum of all increments. As in Redis, it wraps around.
    pub fn total(&self) -> u64 {
        (&figures(self.tree(), 0)[2 * size_of::<u32>()..]).get_u64_le()
    }

    pub fn estimate(&self, item: &[u8]) -> u32 {
        let dimensions = self.dimensions();
        let counter_at = |offset| dimensions.array().rest_of_page(self.tree(), offset).get_u32_le();
        dimensions.offsets(item).map(counter_at).fold(u32::MAX, u32::min)
    }

    /// Returns the item's new estimate. A counter stays at its maximum once it has reached it.
    pub fn increase(&mut self, item: &[u8], increment: u64) -> u32 {
        if increment == 0 {
            return self.estimate(item);
        }
        let dimensions = self.dimensions();
        let step = u32::try_from(increment).unwrap_or(u32::MAX);
        let least = Cell::new(u32::MAX);
        for offset in dimensions.offsets(item) {
            dimensions.array().edit(self.0.part_mut(0), offset, |rest| {
                let counter = (&*rest).get_u32_le().saturating_add(step);
                rest[..COUNTER_BYTES].copy_from_slice(&counter.to_le_bytes());
                least.set(least.get().min(counter));
            });
        }
        self.set_figures(dimensions, self.total().wrapping_add(increment));
        least.get()
    }

    /// Makes a sketch that does not exist yet the weighted sum of `sources`, which all have these dimensions. `None` if
    /// a counter or the total would be negative or overflow. As in Redis, partial sums may be any i64.
    pub fn with_sum(mut self, dimensions: Dimensions, sources: &[(Self, i64)]) -> Option<Self> {
        let add = |sum: i64, (source, weight): &(Self, i64)| {
            sum.checked_add((i128::from(source.total()) * i128::from(*weight)).try_into().ok()?)
        };
        self.set_figures(dimensions, sources.iter().try_fold(0, add)?.try_into().ok()?);
        let array = dimensions.array();
        for offset in (0..array.bytes).step_by(PAGE_BYTES) {
            let mut sums = [0_i64; PAGE_BYTES / COUNTER_BYTES];
            for (source, weight) in sources {
                let (counters, _) = array.rest_of_page(source.tree(), offset).as_chunks();
                for (sum, counter) in sums.iter_mut().zip(counters) {
                    *sum = sum.checked_add(i64::from(u32::from_le_bytes(*counter)).checked_mul(*weight)?)?;
                }
            }
            let mut page = [[0; COUNTER_BYTES]; PAGE_BYTES / COUNTER_BYTES];
            for (counter, sum) in page.iter_mut().zip(sums) {
                *counter = u32::try_from(sum).ok()?.to_le_bytes();
            }
            array.write(self.0.part_mut(0), offset, &page.as_flattened()[..PAGE_BYTES.min(array.bytes - offset)]);
        }
        Some(self)
    }

    /// The bytes of all counters, in pieces.
    pub fn counters(&self) -> impl Iterator<Item = &[u8]> {
        let array = self.dimensions().array();
        array.read(self.tree(), 0..array.bytes)
    }

    pub fn missing_page_count(&self) -> usize {
        self.dimensions().array().page_count() - (self.tree().len() - 1)
    }

    fn set_figures(&mut self, Dimensions { width, depth }: Dimensions, total: u64) {
        let words = [u64::from(width) | u64::from(depth) << 32, total].map(u64::to_le_bytes);
        put_figures(self.0.part_mut(0), 0, words.as_flattened());
    }

    fn tree(&self) -> &Tree {
        self.0.part(0)
    }
}

impl From<Collection> for CountMinSketch {
    fn from(collection: Collection) -> Self {
        Self(collection)
    }
}

impl From<CountMinSketch> for Collection {
    fn from(sketch: CountMinSketch) -> Self {
        sketch.0
    }
}

impl CollectionType for CountMinSketch {
    const TYPE: ValueType = ValueType::CountMin;
}
