//! A leaf: short elements packed into one allocation. Hot path.
//!
//! ```text
//! count u16 | end of each element u16 ... | elements | spare room
//! ```
//! Integers are little-endian, and ends count from the first element. Without its spare room this is also how a small
//! collection lies in its key's record. The layout is never stored or sent.

use std::ops::Range;
use std::sync::Arc;

use crate::keyspace::memory::{ARC_BYTES, allocated};

/// With its reference counts, a full leaf takes one allocation of 4 KiB.
pub const LEAF_BYTES_MAX: usize = 4096 - ARC_BYTES;
/// A longer element gets a node of its own. Either half of a split leaf has room for a shorter one.
pub const PACKED_ELEMENT_BYTES_MAX: usize = 1024;
const FIELD_BYTES: usize = 2;

#[derive(Debug, Clone)]
pub struct Leaf(pub(super) Arc<[u8]>);

impl Leaf {
    pub fn of(element: &[u8]) -> Self {
        let mut leaf = Self::with_room(&[0; FIELD_BYTES], 2 * FIELD_BYTES + element.len());
        leaf.insert(0, element);
        leaf
    }

    /// A copy of what [`Self::packed`] returned.
    pub fn from_packed(packed: &[u8]) -> Self {
        Self::with_room(packed, packed.len())
    }

    fn with_room(packed: &[u8], room: usize) -> Self {
        let mut block: Arc<[u8]> = std::iter::repeat_n(0, allocated(ARC_BYTES + room) - ARC_BYTES).collect();
        Arc::get_mut(&mut block).expect("the block is new")[..packed.len()].copy_from_slice(packed);
        Self(block)
    }

    /// The leaf without its spare room.
    pub fn packed(&self) -> &[u8] {
        &self.0[..self.start_of(self.len())]
    }

    pub fn len(&self) -> usize {
        field(&self.0, 0)
    }

    pub fn get(&self, index: usize) -> &[u8] {
        &self.0[self.start_of(index)..self.start_of(index + 1)]
    }

    pub fn memory_bytes(&self) -> usize {
        ARC_BYTES + self.0.len()
    }

    pub fn address(&self) -> usize {
        self.0.as_ptr().addr()
    }

    pub fn has_room_for(&self, element: &[u8]) -> bool {
        self.packed().len() + FIELD_BYTES + element.len() <= LEAF_BYTES_MAX
    }

    /// The index of the first element for which `is_before` is false.
    pub fn partition_point(&self, is_before: impl Fn(&[u8]) -> bool) -> usize {
        let (mut low, mut high) = (0, self.len());
        while low < high {
            let middle = low.midpoint(high);
            if is_before(self.get(middle)) { low = middle + 1 } else { high = middle }
        }
        low
    }

    pub fn insert(&mut self, index: usize, element: &[u8]) {
        let (count, at, used) = (self.len(), self.start_of(index), self.packed().len());
        let (end_field, end) = (FIELD_BYTES * (1 + index), self.offset_of(index) + element.len());
        let block = self.block_for(used + FIELD_BYTES + element.len());
        block.copy_within(at..used, at + FIELD_BYTES + element.len());
        block.copy_within(end_field..at, end_field + FIELD_BYTES);
        block[at + FIELD_BYTES..][..element.len()].copy_from_slice(element);
        set_field(block, 0, count + 1);
        set_field(block, 1 + index, end);
        shift_ends(block, index + 1..count + 1, element.len() as u16);
    }

    pub fn remove(&mut self, range: Range<usize>) {
        let (count, used) = (self.len(), self.packed().len());
        let (from, to, fields) = (self.start_of(range.start), self.start_of(range.end), FIELD_BYTES * range.len());
        let block = self.block_for(used);
        block.copy_within(FIELD_BYTES * (1 + range.end)..from, FIELD_BYTES * (1 + range.start));
        block.copy_within(to..used, from - fields);
        set_field(block, 0, count - range.len());
        shift_ends(block, range.start..count - range.len(), ((to - from) as u16).wrapping_neg());
        // Give back the room of a leaf that has shrunk by a third.
        if 3 * self.packed().len() < 2 * self.0.len() && self.0.len() > 128 {
            *self = Self::from_packed(self.packed());
        }
    }

    /// Overwrites an element with one of the same length.
    pub fn overwrite(&mut self, index: usize, element: &[u8]) {
        let (range, used) = (self.start_of(index)..self.start_of(index + 1), self.packed().len());
        self.block_for(used)[range].copy_from_slice(element);
    }

    /// Moves the elements of the upper half of the bytes into a new leaf.
    pub fn split(&mut self) -> Self {
        let (count, mut upper) = (self.len(), self.clone());
        let weight = |index: usize| self.offset_of(index) + FIELD_BYTES * index;
        let cut = (1..count).find(|index| 2 * weight(*index) >= weight(count)).unwrap_or(count - 1);
        upper.remove(0..cut);
        self.remove(cut..count);
        upper
    }

    pub fn append(&mut self, upper: &Self) {
        let (count, added, used, offset) = (self.len(), upper.len(), self.packed().len(), self.offset_of(self.len()));
        let (ends, elements) = upper.packed()[FIELD_BYTES..].split_at(FIELD_BYTES * added);
        let first = self.start_of(0);
        let block = self.block_for(used + ends.len() + elements.len());
        block.copy_within(first..used, first + ends.len());
        block[first..][..ends.len()].copy_from_slice(ends);
        block[used + ends.len()..][..elements.len()].copy_from_slice(elements);
        set_field(block, 0, count + added);
        shift_ends(block, count..count + added, offset as u16);
    }

    /// Where the element begins, counted from the first element.
    fn offset_of(&self, index: usize) -> usize {
        if index == 0 { 0 } else { field(&self.0, index) }
    }

    /// Where the element begins in the block.
    fn start_of(&self, index: usize) -> usize {
        FIELD_BYTES * (1 + self.len()) + self.offset_of(index)
    }

    /// The block, copied first if it is shared or shorter than `bytes`.
    fn block_for(&mut self, bytes: usize) -> &mut [u8] {
        if self.0.len() < bytes || Arc::strong_count(&self.0) > 1 {
            *self = Self::with_room(self.packed(), bytes);
        }
        Arc::get_mut(&mut self.0).expect("nobody else holds the block")
    }
}

fn field(block: &[u8], number: usize) -> usize {
    usize::from(u16::from_le_bytes([block[FIELD_BYTES * number], block[FIELD_BYTES * number + 1]]))
}

fn set_field(block: &mut [u8], number: usize, value: usize) {
    block[FIELD_BYTES * number..][..FIELD_BYTES].copy_from_slice(&(value as u16).to_le_bytes());
}

/// Adds `by`, wrapping, to the ends of these elements.
fn shift_ends(block: &mut [u8], indexes: Range<usize>, by: u16) {
    let (ends, _) = block[FIELD_BYTES * (1 + indexes.start)..FIELD_BYTES * (1 + indexes.end)].as_chunks_mut();
    for end in ends {
        *end = u16::from_le_bytes(*end).wrapping_add(by).to_le_bytes();
    }
}
