//! A set of document ids that knows its memory in constant time, and returns memory as it shrinks.

use roaring::RoaringBitmap;
use smallvec::SmallVec;

use super::memory::heap_bytes;

/// Most words and tags occur in few documents, where a bitmap would cost several allocations.
const FEW_MAX: usize = 64;
/// A bitmap has a container for every 65,536 ids: a header, and at most 8 KiB.
const CONTAINER_HEADER_BYTES: usize = 80;
const CONTAINER_BYTES_MAX: usize = 8192;
/// Derived: an id takes two bytes in a container's array, which grows by doubling.
const CONTAINED_ID_BYTES: usize = 4;
/// A set this many times smaller than a bitmap is intersected with it by lookups.
const LOOKUP_RATIO: u64 = 16;

pub(super) enum IdSet {
    /// In ascending order.
    Few(SmallVec<u32, 4>),
    Many(Box<Many>),
}

pub(super) struct Many {
    ids: RoaringBitmap,
    count: usize,
    /// The highest id and the number of removals since the bitmap was built.
    id_max: u32,
    removals: usize,
}

impl Default for IdSet {
    fn default() -> Self {
        Self::Few(SmallVec::new())
    }
}

impl IdSet {
    pub(super) fn len(&self) -> usize {
        match self {
            Self::Few(ids) => ids.len(),
            Self::Many(many) => many.count,
        }
    }

    pub(super) fn bytes(&self) -> usize {
        match self {
            Self::Few(ids) if ids.spilled() => heap_bytes(size_of::<u32>() * ids.capacity()),
            Self::Few(_) => 0,
            Self::Many(many) => heap_bytes(size_of::<Many>()) + bitmap_bytes(many.count, many.id_max as usize),
        }
    }

    pub(super) fn contains(&self, id: u32) -> bool {
        match self {
            Self::Few(ids) => ids.binary_search(&id).is_ok(),
            Self::Many(many) => many.ids.contains(id),
        }
    }

    pub(super) fn insert(&mut self, id: u32) {
        match self {
            Self::Few(ids) => {
                if let Err(position) = ids.binary_search(&id) {
                    ids.insert(position, id);
                }
                if ids.len() > FEW_MAX {
                    *self = Self::of(ids.iter().copied().collect());
                }
            }
            Self::Many(many) => {
                many.count += usize::from(many.ids.insert(id));
                many.id_max = many.id_max.max(id);
            }
        }
    }

    pub(super) fn remove(&mut self, id: u32) {
        match self {
            Self::Few(ids) => {
                ids.retain(|other| *other != id);
                if ids.len() <= ids.capacity() / 3 || ids.len() == 1 {
                    ids.shrink_to_fit();
                }
            }
            Self::Many(many) => {
                let removed = usize::from(many.ids.remove(id));
                many.count -= removed;
                many.removals += removed;
                // A bitmap never shrinks its allocations, but its clone has no spare capacity.
                if many.removals > many.count / 4 {
                    *self = Self::of(many.ids.clone());
                }
            }
        }
    }

    /// The ids that are also in `among`.
    pub(super) fn within(&self, among: &RoaringBitmap) -> RoaringBitmap {
        match self {
            Self::Few(ids) => ids.iter().copied().filter(|id| among.contains(*id)).collect(),
            Self::Many(many) if among.len() * LOOKUP_RATIO < many.count as u64 => {
                among.iter().filter(|id| many.ids.contains(*id)).collect()
            }
            Self::Many(many) => &many.ids & among,
        }
    }

    fn of(ids: RoaringBitmap) -> Self {
        let count = ids.len() as usize;
        if count <= FEW_MAX / 2 {
            return Self::Few(ids.iter().collect());
        }
        Self::Many(Box::new(Many { count, id_max: ids.max().unwrap_or(0), removals: 0, ids }))
    }
}

/// The memory of a bitmap of `count` ids up to `id_max`.
pub(super) fn bitmap_bytes(count: usize, id_max: usize) -> usize {
    let containers = count.min((id_max >> 16) + 1);
    containers * CONTAINER_HEADER_BYTES + (CONTAINED_ID_BYTES * count).min(containers * CONTAINER_BYTES_MAX)
}
