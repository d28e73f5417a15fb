//! Bounds the memory of ops before they are logged, by the declarations of their rows (`spec/worst_case.rs`). Hot path.

use std::collections::BTreeSet;
use std::sync::Arc;

use kvorum_keyspace::{Keyspace, in_leaves};
use kvorum_runtime::clock::Timestamp;
use kvorum_runtime::planted::{self, Bug};
use smallvec::SmallVec;

use crate::cold_keys::read_keys;
use crate::copies::Copies;
use crate::families::Extent;
use crate::outline::Outline;
use crate::parse::{Argv, SHARED_VALUE_BYTES_MIN, is_stored_as_slice};
use crate::spec::{
    Effects, Flag, Growth, KEY_BYTES_MAX, Precision, Row, SLACK_BYTES, ScoresFn, Size, Sizing, WorstCase, WorstCaseFn,
};
use crate::{index_worst_case, table};

/// An op whose body is no longer than this is bounded by its length, without counting its arguments.
const SHORT_BODY_BYTES_MAX: u64 = 256;
/// Derived from the format of an op: each argument takes at least this many bytes of the body.
const LOGGED_WORD_BYTES_MIN: u64 = 4;
/// The memory that a stored argument takes in addition to its bytes: a record if it is a key, or a share of a record if
/// it is an element of a collection.
const STORED_WORD_BYTES: u64 = 64;
/// An argument above this length is stored in an allocation of its own. A shorter argument is stored in a leaf, which
/// may be a third empty.
const PACKED_BYTES_MAX: u64 = 1024;
/// An allocation of its own gets a margin of `1 / ROUNDING_PART` for its size class, which `allocation_tests` checks.
const ROUNDING_PART: u64 = 8;
/// Derived: a sorted set stores each member in two trees, and builds an element for each of them.
const SCORED_MEMBER_COPIES: u8 = 2;
/// The working memory of rebuilding an element, for each of its bytes. A margin, which `allocation_tests` checks.
const WORKING_PER_ELEMENT_BYTE: u64 = 3;
/// The temporary memory that a command needs for each of its arguments while it runs.
const WORKING_WORD_BYTES: u64 = 128;
/// An op on a hash that is no longer than this names too few fields to copy much of the hash.
const FEW_FIELDS_BYTES_MAX: usize = 4 << 10;

/// Computes the worst cases of one entry's ops in order, and tracks their effects on the later ops.
#[derive(Debug)]
pub struct Forecast {
    level: u16,
    /// The effects of the earlier entries that may not be applied yet.
    earlier: SmallVec<Arc<Effects>, 4>,
    effects: Effects,
    /// Whether search index entries and fetches of cold strings count; see [`Self::of_committed_entry`].
    is_for_proposal: bool,
    /// Ops up to this length are bounded by their length alone.
    short_bytes_max: u64,
    /// The keys whose strings a replica may have to fetch, and the memory of those strings.
    fetched: (BTreeSet<Vec<u8>>, u64),
}

/// The bound of a request that is not an op yet, from the lengths of its arguments. What the command adds by looking at
/// its keys is left out. A command that may add data is taken to store its arguments at least once.
pub fn request_worst_case(row: &Row, lengths: impl Iterator<Item = usize>) -> WorstCase {
    let (stored, copied) = match row.run.plan().and_then(|(code, _)| table::growth(code)) {
        _ if row.deletes_keys() => {
            return WorstCase { logged_bytes: lengths.sum::<usize>() as u64, ..WorstCase::default() };
        }
        Some(Growth::Request { stored, copied }) => (stored.into(), copied.into()),
        Some(Growth::Scores(_)) => (SCORED_MEMBER_COPIES.into(), SCORED_MEMBER_COPIES.into()),
        Some(Growth::Element) => (1, 1),
        Some(Growth::Strings | Growth::Keys(_)) => (row.has(Flag::DenyOom).into(), 0),
        // A script may store its arguments.
        None => (1, 0),
    };
    let mut logged_bytes = 0;
    let worst_case = of_words(lengths.inspect(|length| logged_bytes += *length as u64), stored, copied);
    WorstCase { logged_bytes, ..worst_case }
}

/// Whether the op can add far more than its own size.
pub fn is_amplifying(op: Outline<'_>) -> bool {
    let code = op.header.code;
    matches!(table::growth(code), Some(Growth::Keys(_)))
        && table::row_of(code).is_some_and(|row| row.has(Flag::DenyOom))
        && op.extent().is_none_or(|extent| extent == Extent::Search)
}

/// Whether [`Precision::Exact`] can give the op a lower bound than [`Precision::Quick`].
pub fn can_be_measured(op: Outline<'_>) -> bool {
    matches!(table::growth(op.header.code), Some(Growth::Keys(_) | Growth::Element)) || index_worst_case::is_long(op)
}

/// The size of the long values that the op's bound leaves out, because they share the memory of their log entry. An
/// argument that is longer than any key is such a value. § The caller adds them if apply copies the op.
#[inline]
pub fn long_string_bytes(op: Outline<'_>) -> u64 {
    if op.body.len() <= KEY_BYTES_MAX || !matches!(table::growth(op.header.code), Some(Growth::Strings)) {
        return 0;
    }
    op.words().map(<[u8]>::len).filter(|length| *length > KEY_BYTES_MAX).sum::<usize>() as u64
}

/// The part of the op's body that stays in memory only because a value is stored as a slice of that body. The other
/// keys and values of an MSET then take their memory twice, and only their copies count as data.
#[inline]
pub fn pinned_bytes(op: Outline<'_>) -> u64 {
    if op.body.len() < SHARED_VALUE_BYTES_MIN || !matches!(table::growth(op.header.code), Some(Growth::Strings)) {
        return 0;
    }
    match op.words().filter(|word| is_stored_as_slice(op.body, word)).map(<[u8]>::len).sum() {
        0 => 0,
        sliced_bytes => op.body.len().saturating_sub(sliced_bytes) as u64,
    }
}

impl Forecast {
    /// § `earlier` must be collected before the keyspace is read, so that no entry is missing from both.
    pub fn new(level: u16, earlier: impl IntoIterator<Item = Arc<Effects>>) -> Self {
        Self {
            level,
            earlier: earlier.into_iter().collect(),
            effects: Effects::default(),
            is_for_proposal: true,
            short_bytes_max: SHORT_BODY_BYTES_MAX,
            fetched: Default::default(),
        }
    }

    /// A forecast for a committed entry. § Apply never waits for the memory of search index entries, since their index
    /// can be suspended instead. Fetches are left out too, because each replica knows which of its own strings are
    /// cold.
    pub fn of_committed_entry(level: u16) -> Self {
        Self { is_for_proposal: false, short_bytes_max: 0, ..Self::new(level, []) }
    }

    /// Bounds short ops by their arguments too, instead of by their length. That takes longer, but gives a far lower
    /// sum for many short ops.
    pub fn count_all_words(&mut self) {
        self.short_bytes_max = 0;
    }

    /// Bounds the entry's next op. `keyspace` need not reflect the earlier ops yet. An op that no client's command
    /// makes, such as an eviction or a step of a slot move, counts as nothing.
    #[inline]
    pub fn add(&mut self, op: Outline<'_>, keyspace: &Keyspace) -> WorstCase {
        self.bound(op, keyspace, None)
    }

    /// Like [`Self::add`], for a keyspace to which all earlier ops have been applied.
    #[inline]
    pub fn add_next(&mut self, op: Outline<'_>, keyspace: &Keyspace, precision: Precision) -> WorstCase {
        self.bound(op, keyspace, Some(precision))
    }

    pub fn into_effects(self) -> Effects {
        self.effects
    }

    #[inline]
    fn bound(&mut self, op: Outline<'_>, keyspace: &Keyspace, current: Option<Precision>) -> WorstCase {
        let mut worst_case = self.of_row(op, keyspace, current);
        if keyspace.has_schemas() && self.is_for_proposal {
            // Index entries are not added to `counted_bytes`, because eviction scales a write by the indexes' real
            // ratio.
            worst_case.kept_bytes += index_worst_case::entry_bytes(op, keyspace, current.unwrap_or(Precision::Quick));
            worst_case = worst_case.and_working(document_copy_bytes(op, keyspace));
        }
        if keyspace.does_any_replica_spill() && self.is_for_proposal && !planted::is(Bug::BoundWithoutFetch) {
            worst_case.fetched_bytes = self.add_fetches(op, keyspace);
        }
        worst_case
    }

    /// The size of the strings that a replica may have to fetch for the entry so far; 0 if this op reads none. § A
    /// string counts even if it is hot on this node: to append one byte, a follower may have to fetch all of it.
    #[inline(never)]
    fn add_fetches(&mut self, op: Outline<'_>, keyspace: &Keyspace) -> u64 {
        let (keys, sum) = &mut self.fetched;
        let mut may_fetch = false;
        for key in read_keys(op) {
            if let bytes @ 1.. = keyspace.maybe_cold_bytes(key) {
                may_fetch = true;
                *sum += if keys.insert(key.to_vec()) { bytes } else { 0 };
            }
        }
        if may_fetch { *sum } else { 0 }
    }

    #[inline]
    fn of_row(&mut self, op: Outline<'_>, keyspace: &Keyspace, current: Option<Precision>) -> WorstCase {
        let Some(growth) = table::growth(op.header.code) else { return WorstCase::default() };
        let worst_case = match growth {
            Growth::Request { stored, copied } => self.of_request(op, stored, copied),
            Growth::Strings => with_sliced_strings(op, self.of_request(op, 1, 0)),
            Growth::Scores(function) => self.of_scores(op, function),
            Growth::Element => self.of_request(op, 1, 1).and(self.of_keys(op, element_worst_case, keyspace, current)),
            Growth::Keys(function) => {
                return self.of_request(op, 0, 0).and(self.of_keys(op, function, keyspace, current));
            }
        };
        self.effects.add_request((!op.header.is_joint).then_some(op.header.key_slot), worst_case.counted_bytes);
        worst_case
    }

    /// Only a short op's scores are noted, because that takes a part of the time of applying the op.
    #[inline(never)]
    fn of_scores(&mut self, op: Outline<'_>, function: ScoresFn) -> WorstCase {
        let worst_case = self.of_request(op, SCORED_MEMBER_COPIES, SCORED_MEMBER_COPIES);
        if op.body.len() as u64 <= self.short_bytes_max && !op.header.is_joint {
            op.with_args(|args| {
                let scores = function(args).unwrap_or_default();
                self.effects.add_scores(op.header.key_slot, worst_case.counted_bytes, &scores);
            });
        }
        worst_case
    }

    #[inline(never)]
    fn of_keys(
        &mut self,
        op: Outline<'_>,
        function: WorstCaseFn,
        keyspace: &Keyspace,
        current: Option<Precision>,
    ) -> WorstCase {
        let body = &op.body[op.body.len() - op.argument_bytes()..];
        let mut sizing = Sizing {
            keyspace,
            database: op.header.database,
            level: self.level,
            body,
            precision: current.unwrap_or(Precision::Quick),
            earlier: if current.is_some() { &[] } else { &self.earlier },
            ahead: current.is_none().then_some(&self.effects),
            notes: Effects::default(),
            key_bytes: 0,
        };
        let mut worst_case = op.with_args(|args| function(args, &mut sizing)).unwrap_or_default();
        if keyspace.has_schemas() && self.is_for_proposal {
            worst_case.kept_bytes += index_worst_case::whole_value_bytes(op, &sizing, worst_case);
        }
        let Sizing { notes, key_bytes, .. } = sizing;
        self.effects.add_notes(notes);
        worst_case.and(WorstCase::keeping(key_bytes))
    }

    #[inline]
    fn of_request(&self, op: Outline<'_>, stored: u8, copied: u8) -> WorstCase {
        let logged_bytes = op.body.len() as u64;
        if logged_bytes > self.short_bytes_max {
            return WorstCase { logged_bytes, ..of_words(op.words().map(<[u8]>::len), stored.into(), copied.into()) };
        }
        let kept_bytes = u64::from(stored) * logged_bytes * (STORED_WORD_BYTES / LOGGED_WORD_BYTES_MIN);
        WorstCase { kept_bytes, counted_bytes: kept_bytes, logged_bytes, ..WorstCase::default() }
    }
}

/// § An index keeps the old version of a document until the op is applied, so apply cannot wait for the index to
/// release that version. The document's copy is part of the op's own bound instead.
#[inline(never)]
fn document_copy_bytes(op: Outline<'_>, keyspace: &Keyspace) -> u64 {
    let may_copy_much = op.body.len() > FEW_FIELDS_BYTES_MAX || op.extent() == Some(Extent::Search);
    if may_copy_much { Copies::of([op], keyspace, Timestamp(0), Precision::Quick).remove_documents() } else { 0 }
}

fn of_words(lengths: impl Iterator<Item = usize>, stored: u64, copied: u64) -> WorstCase {
    let mut count = 0;
    let mut longest_bytes = 0;
    let mut bytes = 0;
    for length in lengths.map(|length| length as u64) {
        let unused_bytes = if length <= PACKED_BYTES_MAX { in_leaves(length) - length } else { length / ROUNDING_PART };
        count += 1;
        longest_bytes = longest_bytes.max(length);
        bytes += length + unused_bytes.min(SLACK_BYTES) + STORED_WORD_BYTES;
    }
    WorstCase::keeping(stored * bytes).and_working(copied * longest_bytes + count * WORKING_WORD_BYTES)
}

/// Corrects `kept_bytes` for the values that are stored as slices of the op.
#[inline]
fn with_sliced_strings(op: Outline<'_>, worst_case: WorstCase) -> WorstCase {
    if op.body.len() < SHARED_VALUE_BYTES_MIN {
        return worst_case;
    }
    WorstCase { kept_bytes: worst_case.kept_bytes + pinned_bytes(op) - long_string_bytes(op), ..worst_case }
}

/// The new element is built from the old one, and then stored. It may be stored under the second key.
fn element_worst_case(mut args: Argv<'_>, sizing: &mut Sizing<'_>) -> Option<WorstCase> {
    let bytes = sizing.element_bytes_max(args.next()?);
    sizing.grow(args.next()?, Size { bytes, len: 1 });
    Some(WorstCase::working(WORKING_PER_ELEMENT_BYTE * bytes))
}
