//! Sparse byte arrays, in which filters and sketches keep their bits and counters. Hot path.
//!
//! The elements of a tree are ordered by the big-endian u64 that they start with:
//!
//! ```text
//! below 1 << 32               | figures, whose meaning is the type's
//! (1 + array) << 32 | page    | a page of an array; the last page may be shorter
//! ```
//! § A page is stored only once one of its bytes has been other than 0. So creating an array takes no time or memory,
//! whatever its size.

use std::ops::Range;

use bytes::Buf;

use crate::memory::in_leaves;
use crate::tree::Tree;

/// Eight pages fill a leaf. It is a multiple of 16, so no aligned counter lies in two pages.
pub const PAGE_BYTES: usize = 496;
/// What a page takes at most: with its number, in a leaf that may be a third empty.
pub const STORED_PAGE_BYTES: u64 = in_leaves(PAGE_BYTES as u64 + 16);
pub(super) const NUMBER_BYTES: usize = 8;

/// Names one of a tree's arrays. All ranges and offsets that are passed to it must lie within its size.
#[derive(Debug, Clone, Copy)]
pub(super) struct SparseArray {
    pub(super) index: usize,
    pub(super) bytes: usize,
}

impl SparseArray {
    /// The bytes from `offset` to the end of its page.
    #[inline]
    pub(super) fn rest_of_page(self, tree: &Tree, offset: usize) -> &[u8] {
        match tree.locate_number(self.page_number(offset)).1 {
            Some(page) => &page[NUMBER_BYTES + offset % PAGE_BYTES..],
            None => &[0; PAGE_BYTES][offset % PAGE_BYTES..self.page_bytes(offset)],
        }
    }

    /// A range of the bytes, in one piece for each page.
    pub(super) fn read(self, tree: &Tree, range: Range<usize>) -> impl Iterator<Item = &[u8]> {
        split_at_pages(range).map(move |range| &self.rest_of_page(tree, range.start)[..range.len()])
    }

    /// Overwrites bytes. A page that already has them is neither stored nor copied.
    pub(super) fn write(self, tree: &mut Tree, offset: usize, bytes: &[u8]) {
        for range in split_at_pages(offset..offset + bytes.len()) {
            let new = &bytes[range.start - offset..range.end - offset];
            if !self.rest_of_page(tree, range.start).starts_with(new) {
                self.edit(tree, range.start, |rest| rest[..new.len()].copy_from_slice(new));
            }
        }
    }

    /// Changes the bytes from `offset` to the end of its page in place, and stores the page if it was missing. `change`
    /// is called once.
    #[inline]
    pub(super) fn edit(self, tree: &mut Tree, offset: usize, change: impl Fn(&mut [u8])) {
        let number = self.page_number(offset);
        let start = NUMBER_BYTES + offset % PAGE_BYTES;
        match tree.locate_number(number) {
            (path, Some(_)) => tree.overwrite_at(&path, |page| change(&mut page[start..])),
            (path, None) => {
                let page = &mut [0; NUMBER_BYTES + PAGE_BYTES][..NUMBER_BYTES + self.page_bytes(offset)];
                page[..NUMBER_BYTES].copy_from_slice(&number.to_be_bytes());
                change(&mut page[start..]);
                tree.insert_at(&path, page);
            }
        }
    }

    /// Including the pages that are not stored.
    pub(super) fn page_count(self) -> usize {
        self.bytes.div_ceil(PAGE_BYTES)
    }

    /// The ranks of the pages that are stored.
    pub(super) fn stored_ranks(self, tree: &Tree) -> Range<usize> {
        let start = |index| tree.lower_bound(&Self { index, ..self }.page_number(0).to_be_bytes());
        start(self.index)..start(self.index + 1)
    }

    /// The offset and the bytes of a page, counted among this array's stored pages.
    pub(super) fn stored_page(self, tree: &Tree, number: usize) -> (usize, &[u8]) {
        let mut page = tree.get(self.stored_ranks(tree).start + number).expect("the array has so many stored pages");
        ((page.get_u64() - self.page_number(0)) as usize * PAGE_BYTES, page)
    }

    /// The number of the page that holds the byte at `offset`.
    pub(super) fn page_number(self, offset: usize) -> u64 {
        (1 + self.index as u64) << 32 | (offset / PAGE_BYTES) as u64
    }

    fn page_bytes(self, offset: usize) -> usize {
        PAGE_BYTES.min(self.bytes - (offset - offset % PAGE_BYTES))
    }
}

/// The figures of this number. Panics unless they, and those of all lower numbers, are stored.
#[inline]
pub(super) fn figures(tree: &Tree, number: usize) -> &[u8] {
    &tree.get(number).expect("the value has these figures")[NUMBER_BYTES..]
}

/// Stores figures. Those of one number never change their length.
#[inline]
pub(super) fn put_figures(tree: &mut Tree, number: usize, content: &[u8]) {
    match tree.locate_number(number as u64) {
        (path, Some(_)) => tree.overwrite_at(&path, |element| element[NUMBER_BYTES..].copy_from_slice(content)),
        (path, None) => tree.insert_at(&path, &[&(number as u64).to_be_bytes()[..], content].concat()),
    }
}

/// In arrays of these sizes that are laid end to end: the index of the array that holds the byte at `offset`, and the
/// range of that array's bytes from there on.
pub fn rest_of_array(sizes: impl Iterator<Item = usize>, mut offset: usize) -> Option<(usize, Range<usize>)> {
    for (index, bytes) in sizes.enumerate() {
        match offset.checked_sub(bytes) {
            Some(beyond) => offset = beyond,
            None => return Some((index, offset..bytes)),
        }
    }
    None
}

fn split_at_pages(Range { start, end }: Range<usize>) -> impl Iterator<Item = Range<usize>> {
    let pages = if start < end { start / PAGE_BYTES..end.div_ceil(PAGE_BYTES) } else { 0..0 };
    pages.map(move |page| start.max(page * PAGE_BYTES)..end.min((page + 1) * PAGE_BYTES))
}
