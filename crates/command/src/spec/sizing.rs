//! The data as the function that bounds a write's memory sees it (`worst_case.rs`).
//!
//! A leader bounds an op before the ops ahead of it are applied. § So a function must not trust the stored value alone:
//! [`Sizing::size`] includes what those ops may add, and the function notes what its own op may do to its keys.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use kvorum_keyspace::types::set::Set;
use kvorum_keyspace::{
    CollectionType, DOUBLING_FACTOR, Entry, Keyspace, Lookup, PIECE_BYTES, Time, Tree, Value, ValueType,
};
use kvorum_protocol::slot::KeySlot;
use kvorum_runtime::clock::Timestamp;
use smallvec::SmallVec;

use crate::spec::worst_case::{Scores, UNBOUNDED, WorstCase};

/// Ops that are bounded by their requests are summed by key slot, modulo this, which is cheaper than by key.
const LANE_COUNT: usize = 32;
/// Such an op is taken to need at least this much for each element that it adds.
const ELEMENT_BYTES_MIN: u64 = 16;
/// A small collection has a compact encoding. Each element may take this much more in the general one.
const EXPANDED_ELEMENT_BYTES: u64 = 32;
const SMALL_LEN_MAX: u64 = 512;
/// Copying a shorter element is not worth a look at the key.
const SHORT_ELEMENT_BYTES_MAX: u64 = 64 << 10;
/// An entry in a string's table of pieces, with the table's spare capacity.
const PIECE_ENTRY_BYTES: u64 = 128;
/// A member with more pending scores than this counts as having any score, since each score costs a later op a lookup.
const PENDING_SCORE_COUNT_MAX: usize = 4;
/// The working memory of copying an element, for each of its bytes. A margin, which `allocation_tests` checks.
const WORKING_PER_COPIED_BYTE: u64 = 2;
/// Derived: even an empty element takes a field of two bytes in its leaf.
const STORED_ELEMENT_BYTES_MIN: u64 = 2;

/// Upper bounds of a value, or of what is added to one.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub(crate) struct Size {
    pub bytes: u64,
    /// The number of elements.
    pub len: u64,
}

/// What ops that are not applied yet may do to a key.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub(crate) struct Pending {
    pub added: Size,
    /// The stored value says nothing about the content that the key will have.
    pub is_replaced: bool,
}

/// The same for all keys, in all databases.
#[derive(Debug, Default)]
pub struct Effects {
    lanes: [u64; LANE_COUNT],
    anywhere: Pending,
    /// By the CRC-32 of the key. Two keys with one checksum only make their bounds looser.
    keys: BTreeMap<u32, Pending>,
    scored: Option<Box<Scored>>,
}

/// The ops whose only effect is to give known scores to members of sorted sets.
#[derive(Debug, Default)]
struct Scored {
    /// Their part of [`Effects::lanes`].
    lanes: [u64; LANE_COUNT],
    /// The CRC-32 of a member of any key, and the bits of a score that the member may get.
    scores: BTreeSet<(u32, u64)>,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Precision {
    /// The bound is computed on a worker, so it must not walk a large value.
    Quick,
    /// No op is ahead, and the bound may take as long as the op. Measuring must stop before it allocates `bytes_max`.
    Exact { bytes_max: u64 },
}

#[derive(Debug)]
pub(crate) struct Sizing<'a> {
    pub keyspace: &'a Keyspace,
    pub database: u8,
    /// The op's feature level.
    pub level: u16,
    /// For an op whose body is not a run of words.
    pub body: &'a [u8],
    pub precision: Precision,
    /// The effects of the entries in flight, and of the ops ahead in this entry.
    pub earlier: &'a [Arc<Effects>],
    pub ahead: Option<&'a Effects>,
    /// What this op does.
    pub notes: Effects,
    /// The length of the keys in `notes`, each of which the op may have to store.
    pub key_bytes: u64,
}

impl Size {
    pub fn plus(self, other: Self) -> Self {
        let sum = |left: u64, right: u64| left.saturating_add(right).min(UNBOUNDED);
        Self { bytes: sum(self.bytes, other.bytes), len: sum(self.len, other.len) }
    }

    /// A bound of the intersection of two values.
    pub fn least(self, other: Self) -> Self {
        Self { bytes: self.bytes.min(other.bytes), len: self.len.min(other.len) }
    }

    fn of(entry: Entry<'_>) -> Self {
        let bytes = entry.memory_bytes() as u64;
        let Some(collection) = entry.collection() else { return Self { bytes, len: 0 } };
        let is_set = entry.value_type() == ValueType::Set;
        let len = if is_set { Set::from(collection).len() } else { collection.part(0).len() } as u64;
        Self { bytes: bytes + if len <= SMALL_LEN_MAX { len * EXPANDED_ELEMENT_BYTES } else { 0 }, len }
    }
}

impl Pending {
    fn plus(self, other: Self) -> Self {
        Self { added: self.added.plus(other.added), is_replaced: self.is_replaced || other.is_replaced }
    }
}

impl Effects {
    /// Notes an op that adds `bytes` to keys of this key slot, or of any.
    #[inline]
    pub(crate) fn add_request(&mut self, key_slot: Option<KeySlot>, bytes: u64) {
        match key_slot {
            Some(key_slot) => self.lanes[lane_of(key_slot)] += bytes,
            None => self.lanes.iter_mut().for_each(|lane| *lane += bytes),
        }
    }

    /// Notes that an op sets these scores, and no others. § The op must also be noted by [`Self::add_request`], with
    /// the same key slot and `bytes`.
    pub(crate) fn add_scores(&mut self, key_slot: KeySlot, bytes: u64, scores: &Scores<'_>) {
        let scored = self.scored.get_or_insert_default();
        scored.lanes[lane_of(key_slot)] += bytes;
        scored.scores.extend(scores.iter().map(|(member, score)| (crc32fast::hash(member), score.to_bits())));
    }

    pub(crate) fn add_notes(&mut self, notes: Self) {
        self.anywhere = self.anywhere.plus(notes.anywhere);
        notes.keys.into_iter().for_each(|(checksum, pending)| self.note(checksum, pending));
    }

    fn note(&mut self, checksum: u32, pending: Pending) {
        let known = self.keys.entry(checksum).or_default();
        *known = known.plus(pending);
    }
}

impl Sizing<'_> {
    pub fn is_exact(&self) -> bool {
        self.precision != Precision::Quick
    }

    /// The size of the key's value when the op has its turn.
    pub fn size(&self, key: &[u8]) -> Size {
        self.stored(key, Size::of).unwrap_or_default().plus(self.pending(key).added)
    }

    pub fn pending(&self, key: &[u8]) -> Pending {
        let lane = lane_of(KeySlot::of_key(key));
        let bytes = self.all_effects().map(|effects| effects.lanes[lane]).sum();
        self.noted(key).plus(Pending { added: Size { bytes, len: bytes / ELEMENT_BYTES_MIN }, is_replaced: false })
    }

    /// The scores that the ops ahead may give to this member of the key. `None` if they may give it any score.
    pub fn pending_scores(&self, key: &[u8], member: &[u8]) -> Option<SmallVec<f64, { PENDING_SCORE_COUNT_MAX + 1 }>> {
        let pending = self.pending(key);
        let lane = lane_of(KeySlot::of_key(key));
        let checksum = crc32fast::hash(member);
        let all = || self.all_effects().filter_map(|effects| effects.scored.as_deref());
        if pending.is_replaced || pending.added.bytes > all().map(|scored| scored.lanes[lane]).sum() {
            return None;
        }
        let own = all().flat_map(|scored| scored.scores.range((checksum, 0)..=(checksum, u64::MAX)));
        let scores: SmallVec<_, _> =
            own.map(|(_, bits)| f64::from_bits(*bits)).take(PENDING_SCORE_COUNT_MAX + 1).collect();
        (scores.len() <= PENDING_SCORE_COUNT_MAX).then_some(scores)
    }

    /// Like [`Self::pending`], without the ops that are bounded by their requests. Those cannot grow a JSON document or
    /// a Bloom filter.
    pub fn noted(&self, key: &[u8]) -> Pending {
        let checksum = crc32fast::hash(key);
        let of = |effects: &Effects| effects.anywhere.plus(effects.keys.get(&checksum).copied().unwrap_or_default());
        self.all_effects().map(of).fold(Pending::default(), Pending::plus)
    }

    /// The bytes that the ops ahead in this entry have noted for the key. § A bound may leave out what these ops have
    /// counted, but not what an earlier entry has. That entry's memory is released once it is applied.
    pub fn noted_bytes_in_entry(&self, key: &[u8]) -> u64 {
        let noted = self.ahead.and_then(|effects| effects.keys.get(&crc32fast::hash(key)));
        noted.map_or(0, |noted| noted.added.bytes)
    }

    /// Reads the key as it is now, even if it is due.
    pub fn stored<R>(&self, key: &[u8], read: impl FnOnce(Entry<'_>) -> R) -> Option<R> {
        self.keyspace.read_owned(KeySlot::of_key(key), self.database, |bucket| {
            match bucket.peek(key, Time::new(Timestamp(0), Timestamp(0))) {
                Lookup::Hit(entry) => Some(read(entry)),
                Lookup::Miss | Lookup::Due => None,
            }
        })?
    }

    /// A clone of the key's collection as it is now; `None` also for a key of another type.
    pub fn collection<T: CollectionType>(&self, key: &[u8]) -> Option<T> {
        self.stored(key, |entry| entry.collection())?.filter(|stored| stored.value_type() == T::TYPE).map(T::from)
    }

    /// The length of the longest element that the key's list, hash, set or sorted set may have.
    pub fn element_bytes_max(&self, key: &[u8]) -> u64 {
        let of_any = Tree::any_element_bytes_max() as u64;
        let stored_bytes = if of_any <= SHORT_ELEMENT_BYTES_MAX {
            of_any
        } else if let Some(collection) = self.stored(key, |entry| entry.collection()).flatten() {
            let tree = collection.part(0);
            let least = SHORT_ELEMENT_BYTES_MAX as usize;
            of_any.min(if self.is_exact() { tree.longest_bytes(least) } else { tree.memory_bytes() } as u64)
        } else {
            0
        };
        // Elements that are only moved are no longer than `of_any`.
        let pending = self.pending(key).added.bytes;
        let noted = self.noted(key);
        let moved_bytes = if noted.is_replaced { noted.added.bytes } else { noted.added.bytes.min(of_any) };
        stored_bytes.max(moved_bytes).max(pending.saturating_sub(noted.added.bytes))
    }

    /// The working memory of copying the elements of these keys, one at a time.
    pub fn copying_bytes<'k>(&self, keys: impl Iterator<Item = &'k [u8]>) -> u64 {
        WORKING_PER_COPIED_BYTE * keys.map(|key| self.element_bytes_max(key)).max().unwrap_or(0)
    }

    /// Notes that the op adds to the key's value.
    pub fn grow(&mut self, key: &[u8], added: Size) {
        self.key_bytes += key.len() as u64;
        self.notes.note(crc32fast::hash(key), Pending { added, is_replaced: false });
    }

    /// Notes that the op gives the key another value, or changes it in a way that matters to later bounds.
    pub fn replace(&mut self, key: &[u8], size: Size) {
        self.key_bytes += key.len() as u64;
        self.notes.note(crc32fast::hash(key), Pending { added: size, is_replaced: true });
    }

    /// Notes that any key may get any stored value.
    pub fn replace_all(&mut self) {
        let bytes = self.keyspace.bytes();
        self.notes.anywhere =
            Pending { added: Size { bytes, len: bytes / STORED_ELEMENT_BYTES_MIN }, is_replaced: true };
    }

    /// The worst case of writing `written_bytes` into the key's string, which then has at least `end` bytes. The edits
    /// begin or end at `offsets`, which ascend.
    pub fn edit_string(&mut self, key: &[u8], end: u64, offsets: &[usize], written_bytes: u64) -> WorstCase {
        let noted = self.noted(key);
        let piece_bytes = PIECE_BYTES as u64;
        let read = |entry: Entry<'_>| match (entry.is_string() && entry.place().is_none()).then(|| entry.value()) {
            Some(Value::Shared(string)) => (string.len() as u64, Some(string)),
            Some(Value::Slice(bytes)) => (bytes.len() as u64, None),
            // § Sizing never reads a cold string.
            None => (entry.place().map_or(0, |place| place.bytes().len() as u64), None),
        };
        let (length, string) = self.stored(key, read).filter(|_| !noted.is_replaced).unwrap_or_default();
        let new_length = self.size(key).bytes.max(end);
        let pieces = offsets.chunk_by(|left, right| left / PIECE_BYTES == right / PIECE_BYTES);
        let copied = pieces.filter(|same| string.as_ref().is_none_or(|string| string.edit_allocates(same[0])));
        let kept_bytes = copied.count() as u64 * piece_bytes.min(DOUBLING_FACTOR * new_length) + written_bytes;
        let counted_bytes = end.saturating_sub(if noted.is_replaced { 0 } else { length + noted.added.bytes });
        self.grow(key, Size { bytes: counted_bytes, len: 0 });
        let table_bytes = new_length / piece_bytes * PIECE_ENTRY_BYTES;
        WorstCase { kept_bytes, counted_bytes, ..WorstCase::working(table_bytes) }
    }

    fn all_effects(&self) -> impl Iterator<Item = &Effects> {
        self.earlier.iter().map(Arc::as_ref).chain(self.ahead).chain([&self.notes])
    }
}

#[inline]
fn lane_of(key_slot: KeySlot) -> usize {
    usize::from(key_slot.get()) % LANE_COUNT
}
