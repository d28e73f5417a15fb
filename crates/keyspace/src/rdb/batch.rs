//! Gathers short elements while a value is read, so that the collection takes several of them in one change.

use smallvec::SmallVec;

use crate::collection::{INSERTED_AT_ONCE, PerElement};

/// A longer element gains little from a batch, and is not copied.
const ELEMENT_BYTES_MAX: usize = 128;

/// Elements of `WORDS` words each. They are copied, because the reader may have decompressed or printed them.
#[derive(Default)]
pub struct Batch<const WORDS: usize> {
    bytes: SmallVec<u8, { INSERTED_AT_ONCE * ELEMENT_BYTES_MAX }>,
    lengths: PerElement<[usize; WORDS]>,
}

impl<const WORDS: usize> Batch<WORDS> {
    /// Passes `element` to `store`, now or with a later call. Returns false if `store` did.
    pub fn add(&mut self, element: [&[u8]; WORDS], mut store: impl FnMut(&[[&[u8]; WORDS]]) -> bool) -> bool {
        let lengths = element.map(<[u8]>::len);
        if lengths.iter().sum::<usize>() > ELEMENT_BYTES_MAX {
            return self.flush(&mut store) && store(&[element]);
        }
        element.iter().for_each(|word| self.bytes.extend_from_slice_copy(word));
        self.lengths.push(lengths);
        self.lengths.len() < INSERTED_AT_ONCE || self.flush(store)
    }

    /// Passes the gathered elements to `store`. Returns false if `store` did.
    pub fn flush(&mut self, store: impl FnOnce(&[[&[u8]; WORDS]]) -> bool) -> bool {
        let mut rest = &self.bytes[..];
        let mut next_word = |length: usize| rest.split_off(..length).unwrap_or_default();
        let elements: PerElement<_> = self.lengths.drain(..).map(|lengths| lengths.map(&mut next_word)).collect();
        let is_stored = elements.is_empty() || store(&elements);
        drop(elements);
        self.bytes.clear();
        is_stored
    }
}
