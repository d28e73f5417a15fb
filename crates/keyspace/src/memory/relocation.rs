//! Moves single allocations, so that the allocator's sparse pages become empty. `defragment.rs` finds the allocations.
//!
//! The allocator fills one page of a size class before it turns to the next. So a page that has received a copy during
//! a pass is full, or about to be, and the allocations in that page stay. All other allocations are copied. After the
//! pass, each page is either full or empty, and the fuller the pages were, the less has been copied.
//!
//! § The free blocks of a full page that another thread has filled are not reused until an eighth of the page is free.
//! Moving allocations out of all such pages at once therefore needs extra memory of an eighth of the data before it
//! returns any. A pass that lacks this much free memory is *divided*: it walks the keys several times, and empties one
//! share of the pages in each walk.
//!
//! § Nothing that is shared moves. A slot move recognises unchanged data by its address, and a copy would save nothing.
//! The exception is a document of a search index: the document moves and is marked as changed, so that the index lets
//! go of the old copy.

use std::collections::HashSet;
use std::hash::BuildHasherDefault;
use std::sync::Arc;

use bytes::Bytes;

use crate::memory::size_class::ARC_BYTES;

/// mimalloc's largest block for each of its page sizes. A larger allocation has pages of its own. The last size exists
/// because `.cargo/config.toml` asks for it.
const PAGE_BYTES: [(usize, usize); 3] = [(10 << 10, 64 << 10), (80 << 10, 512 << 10), (512 << 10, 4 << 20)];
/// § The work of one step, in bytes copied. It is also the most that is copied under a bucket's lock at once.
pub(super) const STEP_BYTES: usize = 256 << 10;
/// Looking at an allocation takes about as long as copying this many bytes.
const LOOK_BYTES: usize = 64;
/// Moving an allocation takes about as long as copying this many bytes, in addition to the allocation's own.
const MOVE_BYTES: usize = 256;
/// Up to a page's size divided by this can be free before the allocator lets other threads use the page.
const UNUSED_PART: u64 = 8;
/// The most shares, and so walks over the keys, that a pass is divided into.
const SHARE_COUNT_MAX: u64 = 64;

/// The state of one pass over all keyspaces of a process, which share the allocator's pages.
#[derive(Debug, Default)]
pub struct Relocation {
    /// The addresses of the pages that have received a copy.
    filled: HashSet<usize, BuildHasherDefault<ahash::AHasher>>,
    work_bytes: usize,
    moved_bytes: u64,
    large: Large,
    /// The share of the pages that the present walk moves allocations out of.
    share: usize,
    /// The pages are divided into `last_share + 1` shares, which is a power of two.
    last_share: usize,
    /// The present record is a document of a search index, and so moves although the indexes share it.
    pub(super) is_at_document: bool,
    /// Unit tests run on another allocator, whose addresses do not follow mimalloc's pages, so they move everything.
    #[cfg(test)]
    pub(crate) moves_everything: bool,
}

/// A string that is too large to be copied under the lock.
#[derive(Debug, Default)]
enum Large {
    #[default]
    None,
    Wanted(Bytes),
    /// The original is held so that no other string gets its address.
    Copied {
        original: Bytes,
        copy: Bytes,
    },
}

impl Relocation {
    pub fn moved_bytes(&self) -> u64 {
        self.moved_bytes
    }

    /// Divides the pages into shares, so that emptying one share raises the memory by at most `available_bytes` above
    /// `resident_bytes`. Returns false if one share is enough. Otherwise the caller begins its walk again.
    pub fn divide(&mut self, resident_bytes: u64, available_bytes: u64) -> bool {
        let count = (resident_bytes / UNUSED_PART).div_ceil(available_bytes.max(1)).clamp(1, SHARE_COUNT_MAX);
        (self.share, self.last_share) = (0, count.next_power_of_two() as usize - 1);
        self.last_share > 0
    }

    /// Turns to the next share, after a walk over all keys. Returns false if that walk was the last.
    pub fn next_share(&mut self) -> bool {
        self.share = (self.share + 1) & self.last_share;
        self.share > 0
    }

    /// Begins a step, and copies the large string that the last step has asked for. The caller must hold no lock.
    pub(crate) fn begin_step(&mut self) {
        self.work_bytes = 0;
        self.large = match std::mem::take(&mut self.large) {
            Large::Wanted(original) => Large::Copied { copy: Bytes::copy_from_slice(&original), original },
            Large::None | Large::Copied { .. } => Large::None,
        };
    }

    pub(crate) fn is_step_over(&self) -> bool {
        self.work_bytes >= STEP_BYTES || self.wants_another_visit()
    }

    /// Whether the next step must begin with the record that was just visited.
    pub(crate) fn wants_another_visit(&self) -> bool {
        matches!(self.large, Large::Wanted(_))
    }

    pub(crate) fn count_look(&mut self) {
        self.work_bytes += LOOK_BYTES;
    }

    /// Replaces `owner` by a `copy` if its allocation should move. `span` gives that allocation's address and size.
    pub(crate) fn relocate<T>(
        &mut self,
        owner: &mut T,
        span: fn(&T) -> (usize, usize),
        copy: impl FnOnce(&mut T) -> T,
    ) {
        let (address, bytes) = span(owner);
        if bytes <= STEP_BYTES && self.should_move(address, bytes) {
            *owner = copy(owner);
            self.note_moved(span(owner));
        }
    }

    pub(crate) fn relocate_vec<T>(&mut self, items: &mut Vec<T>) {
        let span = |items: &Vec<T>| (items.as_ptr().addr(), items.capacity() * size_of::<T>());
        self.relocate(items, span, |items| {
            // The capacity is part of what the keyspace counts.
            let mut copy = Vec::with_capacity(items.capacity());
            copy.append(items);
            copy
        });
    }

    /// Moves the `Box`'s own allocation.
    pub(crate) fn relocate_box<T: Default>(&mut self, boxed: &mut Box<T>) {
        self.relocate(boxed, |boxed| span_of(&**boxed), |boxed| Box::new(std::mem::take(&mut **boxed)));
    }

    /// Moves the `Arc`'s own allocation and returns its content; `None` if it is shared.
    pub(crate) fn relocate_arc<'a, T: Default>(&mut self, arc: &'a mut Arc<T>) -> Option<&'a mut T> {
        Arc::get_mut(arc)?;
        self.relocate(arc, arc_span, |arc| Arc::new(std::mem::take(Arc::get_mut(arc).expect("it is not shared"))));
        Arc::get_mut(arc)
    }

    /// Like `relocate_arc`, and moves the vector's items too.
    pub(crate) fn relocate_node<'a, T: Clone>(&mut self, node: &'a mut Arc<Vec<T>>) -> Option<&'a mut Vec<T>> {
        let is_in_share = || page_of(arc_span(node).0, ARC_BYTES).is_some_and(|page| self.is_in_share(page));
        if self.is_at_document && Arc::strong_count(node) > 1 && is_in_share() {
            let mut copy = Vec::with_capacity(node.capacity());
            copy.extend_from_slice(node);
            self.note_moved(span_of(&copy[..]));
            *node = Arc::new(copy);
        }
        let items = self.relocate_arc(node)?;
        self.relocate_vec(items);
        Some(items)
    }

    pub(crate) fn relocate_slice(&mut self, slice: &mut Arc<[u8]>) {
        // The address is checked first, because reading the reference count would cost a cache miss.
        let (address, bytes) = arc_span(slice);
        if self.should_move(address, bytes) && (self.is_at_document || Arc::strong_count(slice) == 1) {
            *slice = Arc::from(&slice[..]);
            self.note_moved(arc_span(slice));
        }
    }

    pub(crate) fn relocate_bytes(&mut self, bytes: &mut Bytes) {
        if bytes.len() <= STEP_BYTES && (self.is_at_document || bytes.is_unique()) {
            self.relocate(bytes, bytes_span, |bytes| Bytes::copy_from_slice(bytes));
        }
    }

    /// Like `relocate_bytes`, for the one string of a record that may be large.
    pub(crate) fn relocate_string(&mut self, string: &mut Bytes) {
        let (address, bytes) = bytes_span(string);
        if bytes <= STEP_BYTES {
            return self.relocate_bytes(string);
        }
        match std::mem::take(&mut self.large) {
            Large::Copied { original, copy } => {
                let is_same = bytes_span(&original) == (address, bytes);
                drop(original);
                if is_same && string.is_unique() {
                    *string = copy;
                    self.note_moved(bytes_span(string));
                }
            }
            Large::None if string.is_unique() && self.should_move(address, bytes) => {
                self.large = Large::Wanted(string.clone());
            }
            other @ (Large::None | Large::Wanted(_)) => self.large = other,
        }
    }

    fn should_move(&mut self, address: usize, bytes: usize) -> bool {
        self.count_look();
        #[cfg(test)]
        if self.moves_everything {
            self.filled.clear();
        }
        page_of(address, bytes).is_some_and(|page| self.is_in_share(page) && !self.filled.contains(&page))
    }

    /// Neighbouring pages of each size fall to different shares.
    fn is_in_share(&self, page: usize) -> bool {
        PAGE_BYTES.iter().map(|(_, page_bytes)| page / page_bytes).sum::<usize>() & self.last_share == self.share
    }

    fn note_moved(&mut self, (address, bytes): (usize, usize)) {
        self.filled.extend(page_of(address, bytes));
        self.work_bytes += MOVE_BYTES + bytes;
        self.moved_bytes += bytes as u64;
    }
}

/// `None` for an allocation that shares no page with others.
fn page_of(address: usize, bytes: usize) -> Option<usize> {
    let (_, page_bytes) = PAGE_BYTES.iter().find(|(bytes_max, _)| (1..=*bytes_max).contains(&bytes))?;
    Some(address & !(page_bytes - 1))
}

/// The address and size of an allocation that holds just `content`.
pub(crate) fn span_of<T: ?Sized>(content: &T) -> (usize, usize) {
    (std::ptr::from_ref(content).addr(), size_of_val(content))
}

fn arc_span<T: ?Sized>(arc: &Arc<T>) -> (usize, usize) {
    (Arc::as_ptr(arc).addr(), ARC_BYTES + size_of_val(&**arc))
}

fn bytes_span(bytes: &Bytes) -> (usize, usize) {
    span_of(&bytes[..])
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_divided_pass_moves_from_each_page_in_one_walk_and_from_few_pages_in_each() {
        let mut relocation = Relocation::default();
        assert!(!relocation.divide(800 << 20, 100 << 20) && !relocation.next_share());
        for (block_bytes, page_bytes) in PAGE_BYTES {
            assert!(relocation.divide(800 << 20, 20 << 20));
            let mut moved = Vec::new();
            let mut walk_count = 0;
            while walk_count == 0 || relocation.next_share() {
                moved.extend((0..512).filter(|page| relocation.should_move(page * page_bytes + 64, block_bytes)));
                walk_count += 1;
                assert_eq!(moved.len(), 64 * walk_count);
            }
            moved.sort_unstable();
            assert_eq!(moved, (0..512).collect::<Vec<_>>());
        }
    }
}
