//! Rows of one width, found by a small integer key.
//!
//! The rows lie side by side in chunks. Growing allocates one chunk and copies no others. A removal moves the last row
//! into the gap, so memory is returned whichever rows are removed.

use crate::memory::doubling_bytes;

/// The size of a chunk, unless a single row is larger.
const CHUNK_BYTES_MAX: usize = 128 << 10;
const ABSENT: u32 = u32::MAX;

pub(super) struct Table<T> {
    width: usize,
    /// A chunk holds 2^`chunk_shift` rows.
    chunk_shift: u32,
    chunks: Vec<Vec<T>>,
    key_by_position: Vec<u32>,
    position_by_key: DenseMap,
}

/// A map between small integers, as an array that reaches to the largest key.
#[derive(Default)]
pub(super) struct DenseMap(Vec<u32>);

impl<T: Copy + Default> Table<T> {
    pub(super) fn new(width: usize) -> Self {
        let chunk_shift = (CHUNK_BYTES_MAX / (width * size_of::<T>())).max(1).ilog2();
        Self {
            width,
            chunk_shift,
            chunks: Vec::new(),
            key_by_position: Vec::new(),
            position_by_key: DenseMap::default(),
        }
    }

    pub(super) fn len(&self) -> usize {
        self.key_by_position.len()
    }

    /// All keys are below this bound.
    pub(super) fn key_bound(&self) -> u32 {
        self.position_by_key.0.len() as u32
    }

    pub(super) fn contains(&self, key: u32) -> bool {
        self.position_by_key.get(key).is_some()
    }

    /// The memory in use if only `row_count` of the rows are counted. The last chunk's spare capacity counts as a whole
    /// chunk, so that the figure falls with every row.
    pub(super) fn bytes_of(&self, row_count: usize) -> usize {
        let spare_count = row_count.min(1 << self.chunk_shift);
        (row_count + spare_count) * self.width * size_of::<T>()
            + self.chunks.capacity() * size_of::<Vec<T>>()
            + self.key_by_position.capacity() * size_of::<u32>()
            + self.position_by_key.bytes()
    }

    /// What adding `count` rows with keys below `key_bound` allocates, apart from the rest of a chunk.
    pub(super) fn growth_bytes(&self, count: usize, key_bound: usize) -> usize {
        count * self.width * size_of::<T>()
            + doubling_bytes(&self.key_by_position, self.len() + count)
            + self.position_by_key.growth_bytes(key_bound)
    }

    pub(super) fn row(&self, key: u32) -> &[T] {
        let (chunk, start) = self.locate(self.position_by_key.0[key as usize] as usize);
        &self.chunks[chunk][start..start + self.width]
    }

    pub(super) fn row_mut(&mut self, key: u32) -> &mut [T] {
        let (chunk, start) = self.locate(self.position_by_key.0[key as usize] as usize);
        &mut self.chunks[chunk][start..start + self.width]
    }

    /// All rows, in the order of their addresses within each chunk.
    pub(super) fn rows(&self) -> impl Iterator<Item = &[T]> {
        self.chunks.iter().flat_map(|chunk| chunk.chunks_exact(self.width))
    }

    /// Adds a row of zeros and returns it.
    pub(super) fn insert(&mut self, key: u32) -> &mut [T] {
        assert!(!self.contains(key), "key {key} has a row already");
        let position = self.len();
        let (chunk, start) = self.locate(position);
        if chunk == self.chunks.len() {
            self.chunks.push(Vec::new());
        }
        if start == self.chunks[chunk].capacity() {
            // The first chunk grows by doubling, so that a small table is small.
            let capacity = (2 * position).clamp(1, 1 << self.chunk_shift) * self.width;
            self.chunks[chunk].reserve_exact(capacity - start);
        }
        self.chunks[chunk].resize(start + self.width, T::default());
        self.key_by_position.push(key);
        self.position_by_key.insert(key, position as u32);
        &mut self.chunks[chunk][start..]
    }

    pub(super) fn remove(&mut self, key: u32) {
        let position = self.position_by_key.remove(key).expect("only keys with a row are removed");
        let (chunk, start) = self.locate(position as usize);
        let (last_chunk, last_start) = self.locate(self.len() - 1);
        match self.chunks.get_disjoint_mut([chunk, last_chunk]) {
            Ok([chunk, last]) => chunk[start..start + self.width].copy_from_slice(&last[last_start..]),
            Err(_) => self.chunks[chunk].copy_within(last_start.., start),
        }
        self.chunks[last_chunk].truncate(last_start);
        if last_start == 0 {
            self.chunks.pop();
            shrink(&mut self.chunks);
        } else if last_chunk == 0 {
            shrink(&mut self.chunks[0]);
        }
        self.key_by_position.swap_remove(position as usize);
        shrink(&mut self.key_by_position);
        if let Some(&moved) = self.key_by_position.get(position as usize) {
            self.position_by_key.insert(moved, position);
        }
    }

    /// The chunk of a row, and the row's start in that chunk.
    fn locate(&self, position: usize) -> (usize, usize) {
        (position >> self.chunk_shift, (position & ((1 << self.chunk_shift) - 1)) * self.width)
    }
}

impl DenseMap {
    pub(super) fn get(&self, key: u32) -> Option<u32> {
        self.0.get(key as usize).copied().filter(|&value| value != ABSENT)
    }

    pub(super) fn insert(&mut self, key: u32, value: u32) {
        if self.0.len() <= key as usize {
            self.0.resize(key as usize + 1, ABSENT);
        }
        self.0[key as usize] = value;
    }

    pub(super) fn remove(&mut self, key: u32) -> Option<u32> {
        let value = self.get(key)?;
        self.0[key as usize] = ABSENT;
        while self.0.pop_if(|last| *last == ABSENT).is_some() {}
        shrink(&mut self.0);
        Some(value)
    }

    pub(super) fn growth_bytes(&self, key_bound: usize) -> usize {
        doubling_bytes(&self.0, key_bound)
    }

    pub(super) fn bytes(&self) -> usize {
        self.0.capacity() * size_of::<u32>()
    }
}

/// Returns memory once three quarters of it are unused. The capacity stays a multiple of the length.
fn shrink<T>(items: &mut Vec<T>) {
    if items.len() <= items.capacity() / 4 {
        items.shrink_to(items.len() * 2);
    }
}
