//! The second worst case of a write: the memory that the write copies if another version of its value exists.
//!
//! Values are copied on write. So while a scratch keyspace, a snapshot or a long read holds a value, an op copies each
//! node that it changes, and frees nothing. § The copies amount to a leaf for each element that the op touches, and at
//! most the whole value. Deletions are no exception: a tenth of a sorted set's members lie in nearly all of its leaves.
//!
//! `group/proposal/evaluation/memory.rs` reserves these bytes on a scratch keyspace, and
//! `group/state_machine/copies.rs` makes sure at apply that the copies fit in memory. `allocation_tests` checks the
//! bounds.

use std::cell::OnceCell;
use std::collections::BTreeMap;

use kvorum_keyspace::types::bloom::BloomFilter;
use kvorum_keyspace::types::count_min::CountMinSketch;
use kvorum_keyspace::types::cuckoo::CuckooFilter;
use kvorum_keyspace::types::list::List;
use kvorum_keyspace::types::time_series::TimeSeries;
use kvorum_keyspace::types::top_k::TopK;
use kvorum_keyspace::{Collection, DATABASE_COUNT, KeyAddress, Keyspace, Lookup, PIECE_BYTES, Time, Tree, ValueType};
use kvorum_protocol::slot::KeySlot;
use kvorum_runtime::clock::Timestamp;

use crate::families::Extent;
use crate::outline::Outline;
use crate::parse::{database_argument, parse_integer};
use crate::spec::{Growth, Mark, Precision, Row, Touches, WholeValue};
use crate::{index_worst_case, table};

/// About how many bytes of an op's body one edit at a large offset takes, such as `SET u1 1048576 1` in a BITFIELD.
pub(crate) const EDIT_BYTES_MIN: usize = 32;
/// The size of a leaf, which the bound of each place includes. A longer element is not covered by that.
const LEAF_BYTES: usize = 4096;
/// A value up to this size is stored in its sub-table, and is copied with the sub-table.
const INLINE_BYTES_MAX: u64 = 512;
/// The number of *places* (positions in a tree) that an op is taken to change in each key, if the op has several keys
/// or works at the ends of a sequence.
const FEW_PLACES: u64 = 4;
/// The number of places through which an item that enters a top-k sketch's list may move in the sketch's heap.
const HEAP_PLACES: u64 = 32;
/// The most values that are tracked as possibly moved to one key name. Further values count as copied in full, which
/// keeps the work for each op bounded.
const ORIGINS_MAX: usize = 8;
/// Stands for every element of a value.
const ALL_PLACES: u64 = u64::MAX;

/// For each value, the memory that a sequence of ops may copy.
#[derive(Debug, Default)]
pub struct Copies(BTreeMap<KeyAddress, Copied>);

#[derive(Debug, Default)]
struct Copied {
    bound: Bound,
    value_bytes: u64,
    is_document: bool,
    is_string: bool,
}

#[derive(Debug, Default)]
struct Bound {
    /// The bytes that are copied anywhere in the value. They add up over ops, since the next op may touch other nodes.
    scattered_bytes: u64,
    /// The bytes that are copied at the ends of a sequence. They do not add up, since the next op reuses those copies
    /// or frees them.
    end_bytes: u64,
}

/// Where in a collection an op changes something.
#[derive(Debug, Clone, Copy)]
enum Touched {
    /// This many places in each of the collection's trees.
    Places(u64),
    Ends,
    /// One range of its first tree, and this many places in each other tree.
    RangeAndPlaces(u64),
}

/// Maps the keys that the next op names to the keys under which their values are stored now. The two differ if earlier
/// ops, which are not applied yet, move values.
struct Origins<'a> {
    /// For each key name, in any database: the large values that earlier ops may have moved to that name. A move can
    /// fail, so no value is ever removed from a list.
    of_name: BTreeMap<&'a [u8], Vec<Stored<'a>>>,
    /// For each database number that the next op may use: the database's number before the earlier ops' SWAPDBs.
    of_database: [u8; DATABASE_COUNT],
}

/// A key and its database.
type Stored<'a> = (&'a [u8], u8);

/// One op, together with the data that it is about to be applied to.
struct Case<'a> {
    op: Outline<'a>,
    row: &'static Row,
    keyspace: &'a Keyspace,
    precision: Precision,
    known: Known,
}

/// § Facts that need a look at all of an op's arguments are computed once, since the op may have as many keys as
/// arguments.
#[derive(Default)]
struct Known {
    extent: OnceCell<Option<Extent>>,
    popped_count: OnceCell<u64>,
    touched_of_stream: OnceCell<Touched>,
}

impl Copies {
    /// The bounds for `ops`, which are next to be applied to `keyspace`, at `stamp`. [`Precision::Exact`] may walk a
    /// list.
    pub fn of<'a>(
        ops: impl IntoIterator<Item = Outline<'a>>,
        keyspace: &Keyspace,
        stamp: Timestamp,
        precision: Precision,
    ) -> Self {
        let mut copies = Self::default();
        let mut origins = Origins { of_name: BTreeMap::new(), of_database: std::array::from_fn(|number| number as u8) };
        for op in ops {
            let Some(row) = table::row_of(op.header.code) else { continue };
            let case = Case { op, row, keyspace, precision, known: Known::default() };
            copies.add(&case, &origins, stamp);
            if row.facts.whole_value.is_some_and(|way| way != WholeValue::Restored) {
                for stored in origins.follow(&case) {
                    copies.add_key(&case, stored, |_| Bound { scattered_bytes: u64::MAX, end_bytes: 0 });
                }
            }
        }
        copies
    }

    /// The bound if every node of the values is shared.
    pub fn bytes(&self) -> u64 {
        self.0.values().map(Copied::bytes).sum()
    }

    /// The bound for the nodes that are shared now. This walks the values, but not their elements.
    pub fn shared_bytes(&self, keyspace: &Keyspace) -> u64 {
        self.0.iter().map(|(address, copied)| copied.bytes().min(keyspace.shared_bytes_at(*address))).sum()
    }

    /// Whether any of the values is a string. Only strings are shared with replies.
    pub fn has_strings(&self) -> bool {
        self.0.values().any(|copied| copied.is_string)
    }

    /// The addresses of the values that may be copied, in ascending order.
    pub fn addresses(&self) -> impl Iterator<Item = KeyAddress> {
        self.0.keys().copied()
    }

    /// Takes out the documents of search indexes, and returns their part of [`Self::bytes`].
    pub fn remove_documents(&mut self) -> u64 {
        self.0.extract_if(.., |_, copied| copied.is_document).map(|(_, copied)| copied.bytes()).sum()
    }

    fn add<'a>(&mut self, case: &Case<'a>, origins: &Origins<'a>, stamp: Timestamp) {
        let Case { op, row, keyspace, .. } = *case;
        let replaces_values = matches!(table::growth(op.header.code), Some(Growth::Strings))
            || row.deletes_keys()
            || row.is(Mark::ReplacesKey);
        if replaces_values && !keyspace.has_expiring_fields() {
            return;
        }
        let has_one_key = row.keys.last == row.keys.first && row.check_keys.is_none();
        let only_key = op.words().nth(usize::try_from(row.keys.first - 1).unwrap_or(0)).filter(|_| has_one_key);
        let several_keys = (!has_one_key).then(|| op.possible_keys()).into_iter().flatten();
        let keys = only_key.into_iter().chain(several_keys);
        for stored @ (key, database) in keys.flat_map(|key| origins.of(key, op.header.database)) {
            if let due_count @ 1.. = keyspace.due_field_count(key, database, stamp) {
                self.add_key(case, stored, |value| at_places(value, due_count as u64));
            }
            if !replaces_values {
                self.add_key(case, stored, |value| case.bound(value, has_one_key));
                let series = row.follows_links.then(|| keyspace.stored_series(key, database)).flatten();
                for linked in series.iter().flat_map(TimeSeries::linked_keys) {
                    self.add_key(case, (linked, database), |value| at_places(value, 2));
                }
            }
        }
    }

    /// `bound_of` gets the key's collection, or `None` for a string.
    fn add_key(&mut self, case: &Case<'_>, stored: Stored<'_>, bound_of: impl FnOnce(Option<&Collection>) -> Bound) {
        let (key, database) = stored;
        let Some((address, value_bytes, value)) = case.large_value(stored) else { return };
        let Bound { scattered_bytes, end_bytes } = bound_of(value.as_ref());
        if scattered_bytes > 0 || end_bytes > 0 {
            let copied = self.0.entry(address).or_default();
            copied.bound.scattered_bytes = copied.bound.scattered_bytes.saturating_add(scattered_bytes);
            copied.bound.end_bytes = copied.bound.end_bytes.max(end_bytes);
            copied.value_bytes = copied.value_bytes.max(value_bytes);
            copied.is_string = value.is_none();
            copied.is_document = database == 0
                && value.is_some_and(|value| index_worst_case::is_indexed(key, value.value_type(), case.keyspace));
        }
    }
}

impl<'a> Origins<'a> {
    /// The stored keys whose value an op on `key` may find. § An op may change a value under a name that does not exist
    /// yet, because an earlier op moves the value there.
    fn of(&self, key: &'a [u8], database: u8) -> impl Iterator<Item = Stored<'a>> {
        let moved = self.of_name.get(key).into_iter().flatten().copied();
        std::iter::once((key, self.of_database[usize::from(database)])).chain(moved)
    }

    /// Records an op that moves or copies values. Returns the values beyond `ORIGINS_MAX`, which are no longer tracked.
    fn follow(&mut self, case: &Case<'a>) -> Vec<Stored<'a>> {
        let mut words = case.op.words();
        let (Some(first), Some(second)) = (words.next(), words.next()) else { return Vec::new() };
        if case.row.swaps_databases() {
            if let (Ok(first), Ok(second)) = (database_argument(first), database_argument(second)) {
                self.of_database.swap(first.into(), second.into());
            }
            return Vec::new();
        }
        let moved: Vec<_> =
            self.of(first, case.op.header.database).filter(|stored| case.large_value(*stored).is_some()).collect();
        if moved.is_empty() {
            return moved;
        }
        let destination = if case.row.facts.whole_value == Some(WholeValue::Moved) { first } else { second };
        let origins = self.of_name.entry(destination).or_default();
        origins.extend(moved);
        origins.sort_unstable();
        origins.dedup();
        origins.split_off(origins.len().min(ORIGINS_MAX))
    }
}

impl Copied {
    fn bytes(&self) -> u64 {
        self.bound.scattered_bytes.saturating_add(self.bound.end_bytes).min(self.value_bytes)
    }
}

impl Case<'_> {
    /// The value's address, its size and its collection, unless the value is missing or is stored in its sub-table.
    fn large_value(&self, (key, database): Stored<'_>) -> Option<(KeyAddress, u64, Option<Collection>)> {
        self.keyspace.read_owned(KeySlot::of_key(key), database, |bucket| {
            let Lookup::Hit(entry) = bucket.peek(key, Time::new(Timestamp(0), Timestamp(0))) else { return None };
            let bytes = entry.memory_bytes() as u64;
            (bytes > INLINE_BYTES_MAX).then(|| (entry.address(), bytes, entry.collection()))
        })?
    }

    fn bound(&self, value: Option<&Collection>, has_one_key: bool) -> Bound {
        let Some(value) = value else { return Bound { scattered_bytes: self.string_bytes(), end_bytes: 0 } };
        let word_count = if has_one_key { self.op.words().skip(1).count().max(1) as u64 } else { FEW_PLACES };
        let mut bound = match self.touched(value, word_count) {
            Touched::Places(count) => at_places(Some(value), count),
            Touched::Ends => Bound { scattered_bytes: 0, end_bytes: value.copied_bytes_max(FEW_PLACES, FEW_PLACES) },
            Touched::RangeAndPlaces(count) => {
                Bound { scattered_bytes: value.copied_bytes_max(FEW_PLACES, count), end_bytes: 0 }
            }
        };
        // § An op that rewrites or moves a long element allocates it anew, and the holder keeps the old one.
        if matches!(table::growth(self.op.header.code), Some(Growth::Element)) {
            let element_count = if has_one_key { word_count } else { 1 };
            bound.scattered_bytes += element_count * self.long_element_bytes(value);
        }
        bound
    }

    /// A bound on the length of the collection's elements, or 0 if none is longer than a leaf.
    fn long_element_bytes(&self, value: &Collection) -> u64 {
        let bytes = match (Tree::any_element_bytes_max(), self.precision) {
            (bytes @ ..=LEAF_BYTES, _) | (bytes, Precision::Quick) => bytes,
            (_, Precision::Exact { .. }) => value.part(0).longest_bytes(LEAF_BYTES),
        };
        if bytes > LEAF_BYTES { bytes as u64 } else { 0 }
    }

    /// An edit of a string copies the pieces that the edit begins and ends in.
    fn string_bytes(&self) -> u64 {
        let piece_count = match self.row.facts.touches {
            Touches::Pieces(count) => count,
            Touches::PiecePerEdit => self.op.body.len().div_ceil(EDIT_BYTES_MIN),
            Touches::Usual | Touches::Places(_) | Touches::EqualItems => 0,
            Touches::Popped | Touches::OnePopped | Touches::Range(_) => 0,
            Touches::Compacted | Touches::CompactedIfDue => 0,
            Touches::StreamEnds | Touches::Pending | Touches::PendingOrNew => 0,
        };
        (piece_count * PIECE_BYTES) as u64
    }

    /// A write that meets a value of another type than its own fails, and changes nothing.
    fn touched(&self, value: &Collection, word_count: u64) -> Touched {
        let value_type = value.value_type();
        match self.row.facts.touches {
            Touches::Places(count) => Touched::Places(count),
            Touches::EqualItems if value_type == ValueType::List => {
                Touched::Places(self.removed_item_count(&value.clone().into()))
            }
            Touches::Popped if value_type == ValueType::Set => Touched::Places(self.popped_count()),
            Touches::Popped if value_type == ValueType::SortedSet => Touched::RangeAndPlaces(self.popped_count()),
            Touches::OnePopped => Touched::RangeAndPlaces(1),
            Touches::Range(unlisted_count) if value_type == ValueType::SortedSet => {
                let count = self.op.with_args(|args| unlisted_count(args, &value.clone().into()));
                Touched::RangeAndPlaces(count.unwrap_or(0) as u64)
            }
            Touches::Compacted if value_type == ValueType::Cuckoo => Touched::Places(ALL_PLACES),
            Touches::CompactedIfDue
                if value_type == ValueType::Cuckoo
                    && CuckooFilter::from(value.clone()).header().is_compaction_due(1) =>
            {
                Touched::Places(ALL_PLACES)
            }
            touches @ (Touches::StreamEnds | Touches::Pending | Touches::PendingOrNew)
                if value_type == ValueType::Stream =>
            {
                *self.known.touched_of_stream.get_or_init(|| self.touched_of_stream(touches))
            }
            Touches::Usual
            | Touches::Pieces(_)
            | Touches::PiecePerEdit
            | Touches::EqualItems
            | Touches::Popped
            | Touches::Range(_)
            | Touches::Compacted
            | Touches::CompactedIfDue
            | Touches::StreamEnds
            | Touches::Pending
            | Touches::PendingOrNew => self.usually_touched(value, word_count),
        }
    }

    fn usually_touched(&self, value: &Collection, word_count: u64) -> Touched {
        let per_word = |count: u64| Touched::Places(word_count.saturating_mul(count));
        let extent = || *self.known.extent.get_or_init(|| self.op.extent());
        match value.value_type() {
            ValueType::List => Touched::Ends,
            ValueType::Json if extent().is_some_and(|extent| extent != Extent::Request) => Touched::Places(ALL_PLACES),
            ValueType::Bloom => per_word(BloomFilter::from(value.clone()).probe_count() as u64 + 1),
            ValueType::CountMin => per_word(CountMinSketch::from(value.clone()).dimensions().depth().into()),
            ValueType::TopK => per_word(u64::from(TopK::from(value.clone()).dimensions().depth) + HEAP_PLACES),
            ValueType::Cuckoo => {
                per_word(u64::from(CuckooFilter::from(value.clone()).header().dimensions.displacement_count) + 1)
            }
            ValueType::TDigest => Touched::Places(ALL_PLACES),
            ValueType::String | ValueType::Hash | ValueType::Set | ValueType::SortedSet => per_word(1),
            ValueType::Stream | ValueType::Json | ValueType::TimeSeries | ValueType::VectorSet => per_word(1),
        }
    }

    /// A stream's first tree holds its entries, and its other trees hold the state of consumer groups and producers.
    fn touched_of_stream(&self, touches: Touches) -> Touched {
        let has_word = |wanted: &[&str]| {
            let is_wanted = |word: &[u8]| wanted.iter().any(|wanted| word.eq_ignore_ascii_case(wanted.as_bytes()));
            self.op.words().skip(1).any(is_wanted)
        };
        match touches {
            Touches::StreamEnds if has_word(&["acked"]) => Touched::Places(ALL_PLACES),
            Touches::StreamEnds if has_word(&["delref"]) => Touched::RangeAndPlaces(ALL_PLACES),
            Touches::StreamEnds if has_word(&["idmp", "idmpauto"]) => Touched::Places(FEW_PLACES),
            Touches::StreamEnds => Touched::Ends,
            Touches::PendingOrNew if self.reads_only_new_entries() && !has_word(&["claim"]) => {
                Touched::Places(FEW_PLACES)
            }
            // Whatever else a row says, the bound is that of the whole stream.
            _ => Touched::RangeAndPlaces(ALL_PLACES),
        }
    }

    fn reads_only_new_entries(&self) -> bool {
        let streams: Vec<_> = self.op.words().skip_while(|word| !word.eq_ignore_ascii_case(b"streams")).collect();
        streams.iter().rev().take(streams.len() / 2).all(|id| *id == b">")
    }

    /// A pop's count is its last argument, if the pop has a count.
    fn popped_count(&self) -> u64 {
        *self.known.popped_count.get_or_init(|| {
            let last = self.op.words().skip(1).last();
            last.and_then(parse_integer).map_or(1, i64::unsigned_abs)
        })
    }

    fn removed_item_count(&self, list: &List) -> u64 {
        let word = |position| self.op.words().nth(position).unwrap_or_default();
        let limit = parse_integer(word(1)).map(i64::unsigned_abs).filter(|count| *count > 0).unwrap_or(ALL_PLACES);
        if self.precision == Precision::Quick || limit <= FEW_PLACES {
            return limit;
        }
        let element = word(2);
        limit.min(list.iter().filter(|item| **item == *element).count() as u64)
    }
}

fn at_places(value: Option<&Collection>, count: u64) -> Bound {
    Bound { scattered_bytes: value.map_or(0, |value| value.copied_bytes_max(count, count)), end_bytes: 0 }
}
