//! A leaf: short elements packed into one allocation. Hot path.
//!
//! ```text
//! length of the head u16 | head | count u16 | end of each element u16 ... | elements | spare space
//! ```
//! Integers are little-endian, and ends count from the first element. The layout is never stored or sent.
//!
//! The head is usually empty. The only leaf of a small collection carries its record's key there, so that one
//! allocation is both the record's body and the leaf, and a write changes it in place (`storage/record.rs`). A head
//! means nothing to the tree, which may drop it at any write.

use std::ops::{Deref, Range};
use std::sync::Arc;

use kvorum_runtime::meter;

use crate::memory::{ARC_BYTES, allocated};
use crate::storage::prefetch;

/// Without the head. With its reference counts, a full leaf takes one allocation of 4 KiB.
pub const LEAF_BYTES_MAX: usize = 4096 - ARC_BYTES - FIELD_BYTES;
/// A longer element gets a node of its own. Either half of a split leaf has space for a shorter element.
pub const PACKED_ELEMENT_BYTES_MAX: usize = 1024;
const FIELD_BYTES: usize = 2;
/// A search fetches this many elements on either side of its guess at once.
const GUESS_MARGIN: usize = 4;

#[derive(Debug, Clone)]
pub struct Leaf(pub(crate) Arc<[u8]>);

/// A leaf's elements, for reading.
#[derive(Debug, Clone, Copy)]
pub struct Packed<'a> {
    ends: &'a [[u8; FIELD_BYTES]],
    /// The elements, followed by the leaf's spare space.
    elements: &'a [u8],
}

impl Leaf {
    pub fn of(element: &[u8]) -> Self {
        let mut leaf = Self::with_capacity(&[], &[0; FIELD_BYTES], 2 * FIELD_BYTES + element.len());
        leaf.insert(0, element);
        leaf
    }

    /// A copy of what [`Self::packed`] returned, which can grow by `spare_bytes` without being copied again.
    pub fn from_packed(packed: &[u8], spare_bytes: usize) -> Self {
        Self::with_capacity(&[], packed, packed.len() + spare_bytes)
    }

    fn with_capacity(head: &[u8], packed: &[u8], available: usize) -> Self {
        let start = FIELD_BYTES + head.len();
        let mut block: Arc<[u8]> =
            std::iter::repeat_n(0, allocated(ARC_BYTES + start + available) - ARC_BYTES).collect();
        let bytes = Arc::get_mut(&mut block).expect("the block is new");
        set_field(bytes, 0, head.len());
        bytes[FIELD_BYTES..start].copy_from_slice(head);
        bytes[start..][..packed.len()].copy_from_slice(packed);
        Self(block)
    }

    pub fn head(&self) -> &[u8] {
        &self.0[FIELD_BYTES..][..field(&self.0, 0)]
    }

    /// The leaf without its head and its spare space.
    #[inline]
    pub fn packed(&self) -> &[u8] {
        Packed::trim(self.body())
    }

    #[inline]
    pub fn elements(&self) -> Packed<'_> {
        Packed::new(self.body())
    }

    pub fn len(&self) -> usize {
        field(self.body(), 0)
    }

    #[inline]
    pub fn get(&self, index: usize) -> &[u8] {
        self.elements().get(index)
    }

    pub fn get_mut(&mut self, index: usize) -> &mut [u8] {
        let elements = self.elements();
        let range = elements.start_of(index)..elements.start_of(index + 1);
        let used = elements.bytes();
        &mut self.body_for(used)[range]
    }

    pub fn memory_bytes(&self) -> usize {
        allocated(ARC_BYTES + self.0.len())
    }

    pub fn address(&self) -> usize {
        self.0.as_ptr().addr()
    }

    pub fn has_capacity_for(&self, element: &[u8]) -> bool {
        self.packed().len() + FIELD_BYTES + element.len() <= LEAF_BYTES_MAX
    }

    /// How many of `elements`, from the first on, are short enough for a leaf and fit into this one.
    pub fn fitting_count<'a>(&self, elements: impl Iterator<Item = &'a [u8]>) -> usize {
        let mut bytes = self.packed().len();
        let fits = |element: &&[u8]| {
            bytes += FIELD_BYTES + element.len();
            element.len() <= PACKED_ELEMENT_BYTES_MAX && bytes <= LEAF_BYTES_MAX
        };
        elements.take_while(fits).count()
    }

    pub fn insert(&mut self, index: usize, element: &[u8]) {
        self.insert_all(index, &[element]);
    }

    /// Moves the old elements once, and grows the block at most once.
    #[inline(always)]
    pub fn insert_all(&mut self, index: usize, elements: &[impl Deref<Target = [u8]>]) {
        let old = self.elements();
        let count = old.len();
        let at = old.start_of(index);
        let used = old.bytes();
        let mut end = old.offset_of(index);
        let fields = FIELD_BYTES * elements.len();
        let bytes = elements.iter().map(|new| new.len()).sum::<usize>();
        let end_field = FIELD_BYTES * (1 + index);
        let first = FIELD_BYTES * (1 + count) + fields;
        let body = self.body_for(used + fields + bytes);
        body.copy_within(at..used, at + fields + bytes);
        body.copy_within(end_field..at, end_field + fields);
        for (number, element) in (1 + index..).zip(elements) {
            body[first + end..][..element.len()].copy_from_slice(element);
            end += element.len();
            set_field(body, number, end);
        }
        set_field(body, 0, count + elements.len());
        shift_ends(body, index + elements.len()..count + elements.len(), bytes as u16);
    }

    pub fn remove(&mut self, range: Range<usize>) {
        let old = self.elements();
        let count = old.len();
        let used = old.bytes();
        let from = old.start_of(range.start);
        let to = old.start_of(range.end);
        let fields = FIELD_BYTES * range.len();
        let body = self.body_for(used);
        body.copy_within(FIELD_BYTES * (1 + range.end)..from, FIELD_BYTES * (1 + range.start));
        body.copy_within(to..used, from - fields);
        set_field(body, 0, count - range.len());
        shift_ends(body, range.start..count - range.len(), ((to - from) as u16).wrapping_neg());
        // Give back the spare space of a leaf that has shrunk by a third.
        let head = self.head();
        let packed = self.packed();
        if 3 * (head.len() + packed.len()) < 2 * self.0.len() && self.0.len() > 128 {
            *self = Self::with_capacity(head, packed, packed.len());
        }
    }

    /// Replaces an element with one of any length. False if the leaf has no space for the new element.
    pub fn replace(&mut self, index: usize, element: &[u8]) -> bool {
        let old = self.elements();
        let count = old.len();
        let from = old.start_of(index);
        let to = old.start_of(index + 1);
        let used = old.bytes();
        let end = from + element.len();
        let needed = used - (to - from) + element.len();
        // A leaf that shrinks much goes through `remove`, which gives its spare space back.
        if element.len() > PACKED_ELEMENT_BYTES_MAX
            || needed > LEAF_BYTES_MAX
            || (end < to && 3 * needed < 2 * self.0.len())
        {
            return false;
        }
        let body = self.body_for(needed.max(used));
        if end != to {
            body.copy_within(to..used, end);
            shift_ends(body, index..count, (end as u16).wrapping_sub(to as u16));
        }
        body[from..end].copy_from_slice(element);
        true
    }

    /// Moves the elements of the upper half of the bytes into a new leaf.
    pub fn split(&mut self) -> Self {
        let elements = self.elements();
        let mut upper = Self::from_packed(self.packed(), 0);
        let weight = |index: usize| elements.offset_of(index) + FIELD_BYTES * index;
        let count = elements.len();
        let cut = (1..count).find(|index| 2 * weight(*index) >= weight(count)).unwrap_or(count - 1);
        upper.remove(0..cut);
        self.remove(cut..count);
        upper
    }

    pub fn append(&mut self, upper: &Self) {
        let old = self.elements();
        let added = upper.len();
        let count = old.len();
        let first = old.start_of(0);
        let used = old.bytes();
        let offset = old.offset_of(old.len());
        let (ends, elements) = upper.packed()[FIELD_BYTES..].split_at(FIELD_BYTES * added);
        let body = self.body_for(used + ends.len() + elements.len());
        body.copy_within(first..used, first + ends.len());
        body[first..][..ends.len()].copy_from_slice(ends);
        body[used + ends.len()..][..elements.len()].copy_from_slice(elements);
        set_field(body, 0, count + added);
        shift_ends(body, count..count + added, offset as u16);
    }

    /// Everything behind the head.
    #[inline]
    fn body(&self) -> &[u8] {
        &self.0[FIELD_BYTES + field(&self.0, 0)..]
    }

    /// The same for writing, copied first if the block is shared or has no space for `bytes`.
    #[inline]
    fn body_for(&mut self, bytes: usize) -> &mut [u8] {
        let is_shared = Arc::strong_count(&self.0) > 1;
        if self.body().len() < bytes || is_shared {
            // The holder pays for the old block; see `versions.rs`.
            meter::note_unfreed(if is_shared { ARC_BYTES + self.0.len() } else { 0 });
            let head = Some(self.head()).filter(|head| head.len() + bytes <= LEAF_BYTES_MAX);
            *self = Self::with_capacity(head.unwrap_or_default(), self.packed(), bytes);
        }
        let start = FIELD_BYTES + field(&self.0, 0);
        &mut Arc::get_mut(&mut self.0).expect("nobody else holds the block")[start..]
    }
}

impl<'a> Packed<'a> {
    #[inline]
    pub fn new(body: &'a [u8]) -> Self {
        let (ends, elements) = body[FIELD_BYTES..].split_at(FIELD_BYTES * field(body, 0));
        Self { ends: ends.as_chunks().0, elements }
    }

    /// The bytes after a leaf's head, without the spare space.
    #[inline]
    pub fn trim(body: &'a [u8]) -> &'a [u8] {
        &body[..Self::new(body).bytes()]
    }

    pub fn len(self) -> usize {
        self.ends.len()
    }

    #[inline]
    pub fn get(self, index: usize) -> &'a [u8] {
        &self.elements[self.offset_of(index)..self.offset_of(index + 1)]
    }

    pub fn iter(self) -> impl Iterator<Item = &'a [u8]> {
        self.ends.iter().scan(0, move |start, end| {
            let end = usize::from(u16::from_le_bytes(*end));
            Some(&self.elements[std::mem::replace(start, end)..end])
        })
    }

    /// The index of the first element for which `is_before` is false. A good `guess` makes that quicker.
    #[inline]
    pub fn partition_point(self, guess: Option<usize>, is_before: impl Fn(&[u8]) -> bool) -> usize {
        let mut low = 0;
        let mut high = self.len();
        if let Some(mut at) = guess {
            // A large table is not in the cache, and each step of a search would wait for memory.
            for near in at.saturating_sub(GUESS_MARGIN)..high.min(at + GUESS_MARGIN + 1) {
                prefetch(&self.elements[self.offset_of(near)..], 0);
            }
            let mut step = 1;
            while (low..high).contains(&at) {
                if is_before(self.get(at)) {
                    low = at + 1;
                    at += step;
                } else {
                    (high, at) = (at, at.wrapping_sub(step));
                }
                step *= 2;
            }
        }
        while low < high {
            let middle = low.midpoint(high);
            if is_before(self.get(middle)) { low = middle + 1 } else { high = middle }
        }
        low
    }

    /// Where the element begins, counted from the first element.
    #[inline]
    fn offset_of(self, index: usize) -> usize {
        if index == 0 { 0 } else { usize::from(u16::from_le_bytes(self.ends[index - 1])) }
    }

    /// Where the element begins, counted from the end of the head.
    #[inline]
    fn start_of(self, index: usize) -> usize {
        FIELD_BYTES * (1 + self.len()) + self.offset_of(index)
    }

    #[inline]
    fn bytes(self) -> usize {
        self.start_of(self.len())
    }
}

#[inline]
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
