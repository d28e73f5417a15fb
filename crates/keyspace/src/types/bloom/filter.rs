//! A Bloom filter's elements, all in part 0 and numbered as `pages.rs` describes. Hot path.
//!
//! ```text
//! 0                            | layers u32 | options u32 | expansion u32      little-endian
//! 1 + layer                    | the layer's figures (`layer.rs`)
//! (1 + layer) << 32 | page     | a page of the layer's bitmap, lowest bit first
//! ```
//! § A page is stored only once one of its bits has been set. So no command takes time or memory in proportion to a
//! filter's capacity: neither BF.RESERVE, nor the BF.ADD that opens a layer.

use std::ops::Range;

use bytes::Buf;
use smallvec::SmallVec;

use crate::collection::{Collection, CollectionType};
use crate::shape::ValueType;
use crate::storage::prefetch;
use crate::tree::Tree;
use crate::types::bloom::layer::{Hashes, LAYER_BYTES, Layer};
use crate::types::pages::{NUMBER_BYTES, PAGE_BYTES, SparseArray, figures, put_figures};

/// The most bytes of all bitmaps together. A filter of this size can still be imported from a backup.
pub const FILTER_BYTES_MAX: usize = 2_000_000_000;
pub const LAYER_COUNT_MAX: usize = 1024;

/// Redis's option bits.
const EXACT_SIZE: u32 = 1;
const WIDE_HASHES: u32 = 4;
const NON_SCALING: u32 = 8;

#[derive(Debug, Clone)]
pub struct BloomFilter(Collection);

/// What happens when the newest layer is full.
#[derive(Debug, Clone, Copy)]
pub struct Growth {
    pub options: u32,
    /// Each layer's capacity is this many times that of the layer before.
    pub expansion: u32,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Refusal {
    /// The filter does not scale.
    Full,
    /// Another layer would pass a limit.
    TooLarge,
}

impl Growth {
    /// A filter with an expansion of 0 does not scale.
    pub fn new(expansion: u32) -> Self {
        Self { options: EXACT_SIZE | WIDE_HASHES | if expansion == 0 { NON_SCALING } else { 0 }, expansion }
    }

    /// The error rates of all layers add up to less than the given rate.
    pub fn first_layer(self, capacity: u64, error_rate: f64) -> Layer {
        Layer::new(capacity, if self.scales() { error_rate / 2.0 } else { error_rate })
    }

    fn layer_after(self, full: Layer) -> Layer {
        Layer::new(full.capacity.saturating_mul(self.expansion.into()), full.error_rate / 2.0)
    }

    pub fn scales(self) -> bool {
        self.options & NON_SCALING == 0
    }
}

impl BloomFilter {
    pub fn exists(&self) -> bool {
        !self.0.is_empty()
    }

    /// Sets up a filter that does not exist yet.
    pub fn create(&mut self, capacity: u64, error_rate: f64, growth: Growth) -> Result<(), Refusal> {
        self.push_layer(growth.first_layer(capacity, error_rate), growth)
    }

    /// Adds a layer with no bit set, unless its figures are unsound or pass a limit.
    pub(crate) fn push_layer(&mut self, layer: Layer, growth: Growth) -> Result<(), Refusal> {
        let count = self.layer_count() + 1;
        // § A filter with other hashes would give false negatives.
        let is_known = growth.options & !(EXACT_SIZE | NON_SCALING) == WIDE_HASHES;
        let fits = count <= LAYER_COUNT_MAX && self.bitmap_bytes() + layer.bitmap_bytes() <= FILTER_BYTES_MAX;
        if !(is_known && fits && layer.is_sound()) {
            return Err(Refusal::TooLarge);
        }
        self.put(0, [count as u32, growth.options, growth.expansion].map(u32::to_le_bytes).as_flattened());
        self.put(count, &layer.encode());
        Ok(())
    }

    pub fn growth(&self) -> Growth {
        let mut head = &self.figures(0)[4..];
        Growth { options: head.get_u32_le(), expansion: head.get_u32_le() }
    }

    pub fn layer_count(&self) -> usize {
        if self.exists() { self.figures(0).get_u32_le() as usize } else { 0 }
    }

    /// Oldest first, each with its index.
    pub fn layers(&self) -> impl DoubleEndedIterator<Item = (usize, Layer)> {
        self.tree().range(1..1 + self.layer_count()).map(|element| Layer::decode(&element[NUMBER_BYTES..])).enumerate()
    }

    pub fn item_count(&self) -> u64 {
        self.layers().map(|(_, layer)| layer.item_count).sum()
    }

    /// Including the pages that are not stored.
    pub fn bitmap_bytes(&self) -> usize {
        self.layers().map(|(_, layer)| layer.bitmap_bytes()).sum()
    }

    /// The most bits that are looked at for one item.
    pub fn probe_count(&self) -> usize {
        self.layers().map(|(_, layer)| layer.hash_count as usize).sum()
    }

    pub fn contains(&self, item: &[u8]) -> bool {
        let hashes = Hashes::of(item);
        self.layers().rev().any(|(index, layer)| self.has(index, &layer, hashes))
    }

    /// False if the filter seems to have the item already.
    pub fn add(&mut self, item: &[u8]) -> Result<bool, Refusal> {
        let hashes = Hashes::of(item);
        let (mut index, mut layer) = self.layers().next_back().expect("the filter exists");
        let is_full = layer.item_count >= layer.capacity;
        // In a layer that is not full, setting the bits also tests them.
        if self.layers().rev().skip(usize::from(!is_full)).any(|(index, layer)| self.has(index, &layer, hashes)) {
            return Ok(false);
        }
        if is_full {
            let growth = Some(self.growth()).filter(|growth| growth.scales()).ok_or(Refusal::Full)?;
            layer = growth.layer_after(layer);
            self.push_layer(layer, growth)?;
            index += 1;
        }
        if !self.set_bits(index, &layer, hashes) {
            return Ok(false);
        }
        layer.item_count += 1;
        self.put(1 + index, &layer.encode());
        Ok(true)
    }

    /// The most pages that adding items can store in this filter.
    pub fn new_pages_max(&self, item_count: u64) -> u64 {
        let (index, layer) = self.layers().next_back().expect("the filter exists");
        let stored_count = bitmap(index, &layer).stored_ranks(self.tree()).len();
        Self::pages_max(layer, self.growth(), stored_count as u64, item_count)
    }

    /// The same for a filter whose newest layer is `layer`, of which `stored_count` pages are stored already.
    pub fn pages_max(mut layer: Layer, growth: Growth, mut stored_count: u64, mut item_count: u64) -> u64 {
        let mut page_count = 0_u64;
        let mut bitmap_bytes = 0_usize;
        for _ in 0..LAYER_COUNT_MAX {
            bitmap_bytes = bitmap_bytes.saturating_add(layer.bitmap_bytes());
            if bitmap_bytes > FILTER_BYTES_MAX || !layer.is_sound() {
                break;
            }
            let taken = item_count.min(layer.capacity - layer.item_count);
            let bit_count = taken.saturating_mul(layer.hash_count.into());
            let all_count = layer.bitmap_bytes().div_ceil(PAGE_BYTES) as u64;
            page_count += bit_count.min(all_count.saturating_sub(std::mem::take(&mut stored_count)));
            item_count -= taken;
            if item_count == 0 || !growth.scales() {
                break;
            }
            layer = growth.layer_after(layer);
        }
        page_count
    }

    /// A range of the bytes of a layer's bitmap, in pieces.
    pub fn read_bitmap(&self, index: usize, range: Range<usize>) -> impl Iterator<Item = &[u8]> {
        bitmap(index, &Layer::decode(self.figures(1 + index))).read(self.tree(), range)
    }

    /// Overwrites bytes of a layer's bitmap. They must lie within it.
    pub fn write_bitmap(&mut self, index: usize, offset: usize, bytes: &[u8]) {
        bitmap(index, &Layer::decode(self.figures(1 + index))).write(self.0.part_mut(0), offset, bytes);
    }

    /// The first chunk of BF.SCANDUMP: the number of items as a little-endian u64, and then all figures.
    pub fn header(&self) -> Vec<u8> {
        let figures = (0..=self.layer_count()).flat_map(|rank| self.figures(rank));
        self.item_count().to_le_bytes().iter().chain(figures).copied().collect()
    }

    /// Sets up a filter that does not exist yet. `None` if `header` is not what [`Self::header`] could have made.
    pub fn with_header(mut self, header: &[u8]) -> Option<Self> {
        let mut rest = header.get(size_of::<u64>() + size_of::<u32>()..)?;
        let growth = Growth { options: rest.try_get_u32_le().ok()?, expansion: rest.try_get_u32_le().ok()? };
        for layer in rest.as_chunks::<LAYER_BYTES>().0 {
            self.push_layer(Layer::decode(layer), growth).ok()?;
        }
        (self.exists() && self.header() == header).then_some(self)
    }

    /// The bytes of the bitmaps that a header describes; `None` if no filter can have so many.
    pub fn announced_bytes(header: &[u8]) -> Option<usize> {
        let (layers, _) = header.get(size_of::<u64>() + 3 * size_of::<u32>()..)?.as_chunks::<LAYER_BYTES>();
        let sizes = layers.iter().take(LAYER_COUNT_MAX).map(|layer| Layer::decode(layer).bitmap_bytes());
        Some(sizes.fold(0, usize::saturating_add)).filter(|bytes| *bytes <= FILTER_BYTES_MAX)
    }

    fn has(&self, index: usize, layer: &Layer, hashes: Hashes) -> bool {
        let bitmap = bitmap(index, layer);
        layer.bits_of(hashes).all(|bit| bitmap.rest_of_page(self.tree(), (bit / 8) as usize)[0] & 1 << (bit % 8) != 0)
    }

    /// Sets an item's bits in a layer, and says whether any of them was clear.
    fn set_bits(&mut self, index: usize, layer: &Layer, hashes: Hashes) -> bool {
        let bitmap = bitmap(index, layer);
        let mut stored = SmallVec::<_, 16>::new();
        let mut missing = Vec::new();
        // All bytes are located before any is read, so that the waits for memory overlap.
        for bit in layer.bits_of(hashes) {
            let offset = (bit / 8) as usize;
            let mask = 1_u8 << (bit % 8);
            let within = NUMBER_BYTES + offset % PAGE_BYTES;
            match self.tree().locate_number(bitmap.page_number(offset)) {
                (path, Some(page)) => {
                    prefetch(&page[within], 0);
                    stored.push((&page[within], path, within, mask));
                }
                (_, None) => missing.push((offset, mask)),
            }
        }
        let clear = stored.into_iter().filter(|(byte, .., mask)| **byte & mask == 0);
        let clear: SmallVec<_, 16> = clear.map(|(_, path, within, mask)| (path, within, mask)).collect();
        for &(path, within, mask) in &clear {
            self.0.part_mut(0).overwrite_at(&path, |page| page[within] |= mask);
        }
        // § New pages come last, because they invalidate the paths.
        for &(offset, mask) in &missing {
            bitmap.edit(self.0.part_mut(0), offset, |rest| rest[0] |= mask);
        }
        !(clear.is_empty() && missing.is_empty())
    }

    fn figures(&self, number: usize) -> &[u8] {
        figures(self.tree(), number)
    }

    fn put(&mut self, number: usize, content: &[u8]) {
        put_figures(self.0.part_mut(0), number, content);
    }

    fn tree(&self) -> &Tree {
        self.0.part(0)
    }
}

fn bitmap(index: usize, layer: &Layer) -> SparseArray {
    SparseArray { index, bytes: layer.bitmap_bytes() }
}

impl From<Collection> for BloomFilter {
    fn from(collection: Collection) -> Self {
        Self(collection)
    }
}

impl From<BloomFilter> for Collection {
    fn from(filter: BloomFilter) -> Self {
        filter.0
    }
}

impl CollectionType for BloomFilter {
    const TYPE: ValueType = ValueType::Bloom;
}
