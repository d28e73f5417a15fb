//! A top-k sketch's elements. Each starts with a big-endian u64, by which its part is ordered. Hot path.
//!
//! ```text
//! part 0   0        | k u32 | width u32 | depth u32 | decay f64          little-endian
//!          1 + page | cells, row by row: fingerprint u32 | count u32
//!          1 + page | the heap's array: count u32 | id u64               from the page after the cells; id 0 is vacant
//! part 1   id       | position in the heap u32 | item
//! ```
//! An id is 32 bits of the item's keyed hash, and then a serial number that tells items with equal bits apart. So an
//! item is found without a walk through the heap, and stays where it is stored while the heap changes.

use std::cmp::Reverse;

use bytes::Buf;

use crate::Dice;
use crate::collection::{Collection, CollectionType};
use crate::murmur::murmur_hash_2;
use crate::shape::ValueType;
use crate::tree::Path;
use crate::types::top_k::cell::{CELL_BYTES, Cell, Decay, fingerprint_of};
use crate::types::top_k::dimensions::{Dimensions, HEAP_ENTRY_BYTES};

const PAGES: usize = 0;
const ITEMS: usize = 1;
/// A multiple of the sizes of a cell and of a heap entry. Eight pages fill a leaf.
const PAGE_BYTES: usize = 480;
const NUMBER_BYTES: usize = 8;
const ITEM_HEAD_BYTES: usize = NUMBER_BYTES + size_of::<u32>();

#[derive(Debug, Clone)]
pub struct TopK(Collection);

/// An item in the heap, with the count that it had when it was last added.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Leader<'a> {
    pub item: &'a [u8],
    pub count: u32,
}

#[derive(Debug, Clone, Copy)]
struct HeapEntry {
    count: u32,
    id: u64,
}

impl TopK {
    /// Sets up a sketch that does not exist yet. `cells` are the first bytes of its cells, and the rest are zero.
    pub fn create(&mut self, dimensions: Dimensions, mut cells: &[u8]) {
        assert!(dimensions.is_sound() && self.0.is_empty());
        let pages = self.0.part_mut(PAGES);
        pages.push(&[&[0; NUMBER_BYTES][..], &dimensions.encode()].concat());
        for bytes in [dimensions.cells_bytes(), dimensions.heap_bytes()] {
            for len in (0..bytes).step_by(PAGE_BYTES).map(|start| PAGE_BYTES.min(bytes - start)) {
                let mut page = [0; NUMBER_BYTES + PAGE_BYTES];
                let given = len.min(cells.len());
                page[..NUMBER_BYTES].copy_from_slice(&(pages.len() as u64).to_be_bytes());
                cells.copy_to_slice(&mut page[NUMBER_BYTES..][..given]);
                pages.push(&page[..NUMBER_BYTES + len]);
            }
        }
    }

    /// Fills a vacant position of the heap, as it was in a saved sketch.
    pub(crate) fn restore_leader(&mut self, position: usize, Leader { item, count }: Leader<'_>) {
        let id = self.store_item(item, self.leader_count() as u32 + 1, position);
        self.write_entry(self.dimensions(), position, HeapEntry { count, id });
    }

    pub fn exists(&self) -> bool {
        !self.0.is_empty()
    }

    pub fn dimensions(&self) -> Dimensions {
        Dimensions::decode(&self.0.part(PAGES).first().expect("the sketch exists")[NUMBER_BYTES..])
    }

    /// The bytes of all cells, in pieces.
    pub(crate) fn cells(&self) -> impl Iterator<Item = &[u8]> {
        let page_count = self.dimensions().cells_bytes().div_ceil(PAGE_BYTES);
        self.0.part(PAGES).range(1..1 + page_count).map(|page| &page[NUMBER_BYTES..])
    }

    /// The k positions of the heap.
    pub(crate) fn heap(&self) -> impl Iterator<Item = Option<Leader<'_>>> {
        let dimensions = self.dimensions();
        let entries = (0..dimensions.k as usize).map(move |position| self.entry(dimensions, position));
        entries.map(|HeapEntry { count, id }| self.item(id).map(|item| Leader { item, count }))
    }

    pub(crate) fn leader_count(&self) -> usize {
        self.0.part(ITEMS).len()
    }

    /// The work of visiting the items of the heap; see `Tree::work_bytes`.
    pub fn leaders_work_bytes(&self) -> usize {
        self.0.part(ITEMS).work_bytes(self.leader_count())
    }

    /// The items of the heap with a count, highest first. Equal counts are in the heap's order.
    pub fn leaders(&self) -> Vec<Leader<'_>> {
        let dimensions = self.dimensions();
        let placed = self.0.part(ITEMS).iter().map(|element| {
            let position = (&element[NUMBER_BYTES..]).get_u32_le() as usize;
            (position, Leader { item: &element[ITEM_HEAD_BYTES..], count: self.entry(dimensions, position).count })
        });
        let mut placed: Vec<_> = placed.filter(|(_, leader)| leader.count > 0).collect();
        placed.sort_unstable_by_key(|(position, leader)| (Reverse(leader.count), *position));
        placed.into_iter().map(|(_, leader)| leader).collect()
    }

    pub fn is_leader(&self, item: &[u8]) -> bool {
        self.find(item).is_some()
    }

    /// The highest count among the item's cells. As in Redis, an item of the heap has none below the heap's lowest.
    pub fn count(&self, item: &[u8]) -> u32 {
        let dimensions = self.dimensions();
        let fingerprint = fingerprint_of(item);
        let least = if self.is_leader(item) { self.entry(dimensions, 0).count } else { 0 };
        let cells = cell_offsets(dimensions, item).map(|offset| Cell::decode(self.read(offset).1));
        let own = cells.filter(|cell| cell.fingerprint == fingerprint && cell.count >= least);
        own.map(|cell| cell.count).max().unwrap_or(0)
    }

    /// Counts an item, and calls `answer` with the item that it pushes out of the heap, if any.
    pub fn add(&mut self, item: &[u8], increment: u32, dice: &mut Dice, answer: impl FnOnce(Option<&[u8]>)) {
        let dimensions = self.dimensions();
        let count = self.add_to_cells(dimensions, item, increment, dice);
        let lowest = self.entry(dimensions, 0);
        if count < lowest.count {
            return answer(None);
        }
        if let Some((id, position)) = self.find(item) {
            self.sink(dimensions, position, HeapEntry { count, id });
            return answer(None);
        }
        let (path, expelled) = self.0.part(ITEMS).locate_number(lowest.id);
        answer(expelled.map(|element| &element[ITEM_HEAD_BYTES..]));
        // Items leave only when a new item takes their place, so either number is one that no other item has.
        let serial = if expelled.is_some() {
            self.0.part_mut(ITEMS).remove_at(&path);
            lowest.id as u32
        } else {
            self.leader_count() as u32 + 1
        };
        let id = self.store_item(item, serial, 0);
        self.sink(dimensions, 0, HeapEntry { count, id });
    }

    /// Returns the item's highest count.
    fn add_to_cells(&mut self, dimensions: Dimensions, item: &[u8], increment: u32, dice: &mut Dice) -> u32 {
        let arrivals = Cell { fingerprint: fingerprint_of(item), count: increment };
        let decay = Decay::of(dimensions);
        let mut count = 0;
        for offset in cell_offsets(dimensions, item) {
            let (path, old) = self.read(offset);
            let new = Cell::decode(old).after(arrivals, decay, dice);
            if new.fingerprint == arrivals.fingerprint {
                count = count.max(new.count);
            }
            if new.encode() != old {
                self.write(&path, offset, new.encode());
            }
        }
        count
    }

    /// Gives the item at `start` a new entry, and moves it down the heap. § As in Redis, the entry passes an equal
    /// count in its first step only, and never rises. That decides which of two equal items is expelled.
    fn sink(&mut self, dimensions: Dimensions, start: usize, entry: HeapEntry) {
        let mut position = start;
        loop {
            let children = 2 * position + 1..(dimensions.k as usize).min(2 * position + 3);
            let lower = children.map(|child| (child, self.entry(dimensions, child))).min_by_key(|(_, of)| of.count);
            let passes =
                |other: HeapEntry| other.count < entry.count || (other.count == entry.count && position == start);
            let Some((child, lower)) = lower.filter(|(_, lower)| passes(*lower)) else { break };
            self.write_entry(dimensions, position, lower);
            self.note_position(lower.id, position);
            position = child;
        }
        self.write_entry(dimensions, position, entry);
        if position != start {
            self.note_position(entry.id, position);
        }
    }

    /// The item's id and its position in the heap.
    fn find(&self, item: &[u8]) -> Option<(u64, usize)> {
        let items = self.0.part(ITEMS);
        let prefix = (self.0.hasher().hash(item) as u32).to_be_bytes();
        let alike = items.range(items.lower_bound(&prefix)..items.len());
        let mut alike = alike.take_while(|element| element.starts_with(&prefix));
        let mut element = alike.find(|element| &element[ITEM_HEAD_BYTES..] == item)?;
        Some((element.get_u64(), element.get_u32_le() as usize))
    }

    fn item(&self, id: u64) -> Option<&[u8]> {
        self.0.part(ITEMS).locate_number(id).1.map(|element| &element[ITEM_HEAD_BYTES..])
    }

    /// Returns the item's id.
    fn store_item(&mut self, item: &[u8], serial: u32, position: usize) -> u64 {
        let id = self.0.hasher().hash(item) << 32 | u64::from(serial);
        self.0.part_mut(ITEMS).insert_sorted(&[&id.to_be_bytes()[..], &(position as u32).to_le_bytes(), item].concat());
        id
    }

    /// A vacant entry has no item to tell.
    fn note_position(&mut self, id: u64, position: usize) {
        let items = self.0.part_mut(ITEMS);
        let position = (position as u32).to_le_bytes();
        if let (path, Some(_)) = items.locate_number(id) {
            items.overwrite_at(&path, |element| element[NUMBER_BYTES..ITEM_HEAD_BYTES].copy_from_slice(&position));
        }
    }

    fn entry(&self, dimensions: Dimensions, position: usize) -> HeapEntry {
        let mut bytes = &self.read::<HEAP_ENTRY_BYTES>(entry_offset(dimensions, position)).1[..];
        HeapEntry { count: bytes.get_u32_le(), id: bytes.get_u64_le() }
    }

    fn write_entry(&mut self, dimensions: Dimensions, position: usize, entry: HeapEntry) {
        let offset = entry_offset(dimensions, position);
        let (path, mut bytes) = self.read::<HEAP_ENTRY_BYTES>(offset);
        bytes[..4].copy_from_slice(&entry.count.to_le_bytes());
        bytes[4..].copy_from_slice(&entry.id.to_le_bytes());
        self.write(&path, offset, bytes);
    }

    /// The path to the page that holds `offset`, and the bytes there.
    fn read<const N: usize>(&self, offset: usize) -> (Path, [u8; N]) {
        let (path, page) = self.0.part(PAGES).locate_number(1 + (offset / PAGE_BYTES) as u64);
        let bytes = page.and_then(|page| page[NUMBER_BYTES + offset % PAGE_BYTES..].first_chunk());
        (path, *bytes.expect("all pages are stored"))
    }

    fn write<const N: usize>(&mut self, path: &Path, offset: usize, bytes: [u8; N]) {
        let within = NUMBER_BYTES + offset % PAGE_BYTES;
        self.0.part_mut(PAGES).overwrite_at(path, |page| page[within..within + N].copy_from_slice(&bytes));
    }
}

/// Where the item's cell of each row is.
fn cell_offsets(Dimensions { width, depth, .. }: Dimensions, item: &[u8]) -> impl Iterator<Item = usize> {
    (0..depth).map(move |row| (row * width + murmur_hash_2(item, row) % width) as usize * CELL_BYTES)
}

fn entry_offset(dimensions: Dimensions, position: usize) -> usize {
    dimensions.cells_bytes().next_multiple_of(PAGE_BYTES) + position * HEAP_ENTRY_BYTES
}

impl From<Collection> for TopK {
    fn from(collection: Collection) -> Self {
        Self(collection)
    }
}

impl From<TopK> for Collection {
    fn from(sketch: TopK) -> Self {
        sketch.0
    }
}

impl CollectionType for TopK {
    const TYPE: ValueType = ValueType::TopK;
}
