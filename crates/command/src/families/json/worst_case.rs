//! Bounds of the memory of JSON writes. Hot path.
//!
//! A path may match about as many values as its document has bytes, and each match may get a copy of a value. The quick
//! bound assumes that. The exact one follows the path.

use std::collections::BTreeMap;

use kvorum_keyspace::types::json::{
    CHILD_TEXT_BYTES_MAX, DEPTH_MAX, DOCUMENT_BYTES_MAX, Document, Footprint, Kind, Node, STORED_PER_TEXT_BYTE,
    VALUE_TEXT_BYTES_MIN,
};
use kvorum_keyspace::{DOUBLING_FACTOR, Tree};

use super::path::{Dialect, LEGACY_ROOT, Path};
use super::select::{MATCH_COUNT_MAX, Match, select};
use super::work::{Work, may_search};
use crate::parse::{Argv, parse_integer, rank_of};
use crate::spec::{Precision, Size, Sizing, UNBOUNDED, WorstCase};

/// A match in the lists of two steps of its path, its change and its result. The lists may have doubled.
const MATCH_BYTES: u64 = 512;
/// A location below the first few levels takes this much per level, in those lists together.
const LEVEL_BYTES: u64 = 24;
/// What a parsed path takes for each of its bytes, and what a compiled regular expression may take.
const PARSED_PATH_BYTES: u64 = 256;
const PATTERNS_BYTES: u64 = 64 << 20;
/// What JSON.MSET holds for each of its values.
const TRIPLE_BYTES: u64 = 1024;
/// The longest text of a number.
const SCALAR: Footprint = Footprint { text_bytes: 32, stored_bytes: 48, parsing_bytes: 0, inner_count: 0 };
/// A container that is stored as text takes at most this much once a change makes it too long for that.
const RESPREAD_BYTES: u64 = CHILD_TEXT_BYTES_MAX as u64 * STORED_PER_TEXT_BYTE;
/// One change to a draft copies a leaf or two in each of two trees.
const DRAFT_CHANGE_BYTES: u64 = 4 * 4096;
/// Derived: a write that would copy more than twice the largest document fails for its work.
const COPIED_BYTES_MAX: usize = 2 * DOCUMENT_BYTES_MAX;

// The following factors are margins, which `writes_of_documents_stay_within_their_bounds` checks.
/// What a new member's name takes, for each byte of the path that names it.
const STORED_PER_PATH_BYTE: u64 = 4;
/// The copies of a new value's text while the value is stored. A merge makes as many again.
const VALUE_TEXT_COPIES: u64 = 4;
/// The copies of a string that is unescaped, lengthened, quoted and stored, with the spare capacity of their buffers.
const LENGTHENED_COPIES: u64 = 6;
/// Removing a container lists the spread containers inside it, which takes `1 / SPREAD_LIST_PART` of the document.
const SPREAD_LIST_PART: u64 = 16;

/// What a write does at each match.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum Edit {
    Replace,
    Merge,
    Insert,
    Remove,
    /// Appends to a string, which is copied for that.
    Lengthen,
    /// Copies and removes the element with this index.
    Pop(i64),
}

/// The bound of one edit, with the parts that several edits of one document share.
#[derive(Debug, Clone, Copy, Default)]
struct Cost {
    /// Without `respread_bytes`.
    worst_case: WorstCase,
    respread_bytes: u64,
    match_count: u64,
    document_bytes: u64,
}

/// Upper bounds of what a path matches.
#[derive(Debug, Clone, Copy, Default)]
struct Found {
    count: u64,
    /// The memory that finding the matches and planning their changes takes.
    planning_bytes: u64,
    /// The text that `Lengthen` and `Pop` copy.
    copied_bytes: u64,
    /// The growth of containers that become spread.
    respread_bytes: u64,
}

pub(super) fn of_set(mut args: Argv<'_>, sizing: &mut Sizing<'_>) -> Option<WorstCase> {
    let key = args.next()?;
    let path = args.next()?;
    let value = footprint(args.next()?, sizing);
    Some(of_edit((key, path), Edit::Replace, value, sizing))
}

/// The values and the drafts are held throughout, but the paths are followed one after the other.
pub(super) fn of_mset(mut args: Argv<'_>, sizing: &mut Sizing<'_>) -> Option<WorstCase> {
    // So many documents are looked at only off the worker.
    const QUICK_WORDS_MAX: usize = 32 << 10;
    if args.len() > QUICK_WORDS_MAX && !sizing.is_exact() {
        return Some(WorstCase::keeping(UNBOUNDED));
    }
    let mut worst_case = WorstCase::default();
    let mut held_bytes = 0;
    let mut drafts = BTreeMap::<&[u8], Cost>::new();
    while let Some(key) = args.next() {
        let path = args.next()?;
        let value = footprint(args.next()?, sizing);
        let cost = cost_of((key, path), Edit::Replace, value, sizing);
        worst_case = worst_case.then(cost.worst_case);
        held_bytes += DOUBLING_FACTOR * value.text_bytes + TRIPLE_BYTES;
        let draft = drafts.entry(key).or_default();
        draft.document_bytes = draft.document_bytes.max(cost.document_bytes);
        draft.match_count += cost.match_count;
        draft.respread_bytes += cost.respread_bytes;
    }
    Some(drafts.values().fold(worst_case.and_working(held_bytes), |worst_case, draft| {
        let respread = WorstCase::keeping(draft.respread_bytes.min(draft.document_bytes * STORED_PER_TEXT_BYTE));
        worst_case.and(respread).and_working((draft.match_count * DRAFT_CHANGE_BYTES).min(draft.document_bytes))
    }))
}

pub(super) fn of_merge(mut args: Argv<'_>, sizing: &mut Sizing<'_>) -> Option<WorstCase> {
    let key = args.next()?;
    let path = args.next()?;
    let patch = footprint(args.next()?, sizing);
    Some(of_edit((key, path), Edit::Merge, patch, sizing))
}

/// The index of JSON.ARRINSERT passes for one more value.
pub(super) fn of_insertion(mut args: Argv<'_>, sizing: &mut Sizing<'_>) -> Option<WorstCase> {
    let key = args.next()?;
    let path = args.next()?;
    let values = args.map(|json| footprint(json, sizing)).fold(Footprint::default(), |all, one| Footprint {
        text_bytes: all.text_bytes + one.text_bytes + 1,
        stored_bytes: all.stored_bytes + one.stored_bytes + SCALAR.stored_bytes,
        parsing_bytes: all.parsing_bytes.max(one.parsing_bytes),
        inner_count: all.inner_count + one.inner_count + 1,
    });
    // The values are joined in a buffer that may have doubled.
    Some(of_edit((key, path), Edit::Insert, values, sizing).and_working(DOUBLING_FACTOR * values.text_bytes))
}

/// JSON.CLEAR replaces scalars, but never by longer ones.
pub(super) fn of_removal(mut args: Argv<'_>, sizing: &mut Sizing<'_>) -> Option<WorstCase> {
    let key = args.next()?;
    let path = args.next().unwrap_or(LEGACY_ROOT);
    Some(of_edit((key, path), Edit::Remove, Footprint::default(), sizing))
}

pub(super) fn of_scalar(mut args: Argv<'_>, sizing: &mut Sizing<'_>) -> Option<WorstCase> {
    let key = args.next()?;
    let path = args.next()?;
    let parsing_bytes = args.next().map_or(0, |json| footprint(json, sizing).parsing_bytes);
    Some(of_edit((key, path), Edit::Replace, Footprint { parsing_bytes, ..SCALAR }, sizing))
}

pub(super) fn of_strappend(mut args: Argv<'_>, sizing: &mut Sizing<'_>) -> Option<WorstCase> {
    let key = args.next()?;
    let path = if args.len() > 1 { args.next()? } else { LEGACY_ROOT };
    Some(of_edit((key, path), Edit::Lengthen, footprint(args.next()?, sizing), sizing))
}

pub(super) fn of_arrpop(mut args: Argv<'_>, sizing: &mut Sizing<'_>) -> Option<WorstCase> {
    let key = args.next()?;
    let has_format = args.len() > 1 && args.clone().next()?.eq_ignore_ascii_case(b"format");
    let path = args.nth(if has_format { 2 } else { 0 }).unwrap_or(LEGACY_ROOT);
    Some(of_edit((key, path), Edit::Pop(args.next().map_or(Some(-1), parse_integer)?), Footprint::default(), sizing))
}

fn footprint(json: &[u8], sizing: &Sizing<'_>) -> Footprint {
    if sizing.is_exact() { Footprint::of_text(json) } else { Footprint::of_length(json) }
}

fn of_edit(target: (&[u8], &[u8]), edit: Edit, value: Footprint, sizing: &mut Sizing<'_>) -> WorstCase {
    let cost = cost_of(target, edit, value, sizing);
    cost.worst_case.and(WorstCase::keeping(cost.respread_bytes))
}

fn cost_of((key, path): (&[u8], &[u8]), edit: Edit, value: Footprint, sizing: &mut Sizing<'_>) -> Cost {
    if edit == Edit::Replace && matches!(path, b"$" | b".") {
        sizing.grow(key, Size { bytes: value.stored_bytes, len: value.inner_count });
        let worst_case = WorstCase::keeping(value.stored_bytes).and_working(value.parsing_bytes + value.text_bytes);
        return Cost { worst_case, ..Cost::default() };
    }
    let noted = sizing.noted(key);
    let stored_bytes = sizing.stored(key, |entry| entry.memory_bytes() as u64).unwrap_or(0);
    let document_bytes = stored_bytes + noted.added.bytes;
    let found = match sizing.precision {
        Precision::Exact { bytes_max } if noted.added == Size::default() && !noted.is_replaced => {
            Found::measure(sizing.collection(key), (path, Dialect::at(sizing.level)), edit, value, bytes_max)
        }
        Precision::Exact { .. } | Precision::Quick => {
            let text_bytes = if noted.is_replaced { document_bytes } else { stored_bytes };
            let value_count = text_bytes / VALUE_TEXT_BYTES_MIN + noted.added.len;
            let mut found = Found::guess(path, Size { bytes: document_bytes, len: value_count }, edit, value);
            // § A string lies within one element of a tree, or in a root that is shorter than any write's slack.
            if edit == Edit::Lengthen && !may_search(path) {
                found.copied_bytes = found.copied_bytes.min(Tree::any_element_bytes_max() as u64 + noted.added.bytes);
            }
            found
        }
    };
    // Without a match, the path may name a new member or a new document.
    let times = |bytes: u64| found.count.max(1).saturating_mul(bytes).min(UNBOUNDED);
    let added_max = DOCUMENT_BYTES_MAX as u64 * STORED_PER_TEXT_BYTE;
    let mut added_bytes = 0;
    if !matches!(edit, Edit::Remove | Edit::Pop(_)) {
        added_bytes = times(value.stored_bytes).min(added_max) + STORED_PER_PATH_BYTE * path.len() as u64;
        sizing.grow(key, Size { bytes: added_bytes, len: times(value.inner_count) + 1 });
    }
    let copies_bytes = VALUE_TEXT_COPIES * value.text_bytes;
    let of_edit = match edit {
        Edit::Replace | Edit::Insert | Edit::Remove => 0,
        Edit::Merge => times((1 + value.inner_count) * DRAFT_CHANGE_BYTES).min(document_bytes) + copies_bytes,
        Edit::Lengthen => {
            LENGTHENED_COPIES * found.copied_bytes + times(value.text_bytes).min(DOCUMENT_BYTES_MAX as u64)
        }
        Edit::Pop(_) => DOUBLING_FACTOR * found.copied_bytes,
    };
    let working_bytes = value.parsing_bytes + copies_bytes + document_bytes / SPREAD_LIST_PART + path_bytes(path);
    let worst_case = WorstCase::keeping(added_bytes).and_working(working_bytes + found.planning_bytes + of_edit);
    Cost { worst_case, respread_bytes: found.respread_bytes, match_count: found.count.max(1), document_bytes }
}

fn path_bytes(path: &[u8]) -> u64 {
    let path = &path[..path.len().min(super::PATH_BYTES_MAX)];
    let has_pattern = path.windows(2).any(|two| two == b"=~");
    path.len() as u64 * PARSED_PATH_BYTES + if has_pattern { PATTERNS_BYTES } else { 0 }
}

impl Found {
    /// Judges by the characters of the path. `document.len` counts all values in the document.
    fn guess(path: &[u8], document: Size, edit: Edit, value: Footprint) -> Self {
        let path = &path[..path.len().min(super::PATH_BYTES_MAX)];
        let mut count = 1;
        let mut repeats = 1;
        if may_search(path) {
            // A value is matched again for each further selector in a step, and from each of its ancestors in a second
            // descent.
            let commas = path.iter().filter(|byte| **byte == b',').count() as u32;
            let descents = path.windows(2).filter(|two| two == b"..").count() as u32;
            repeats = 2_u64
                .saturating_pow(commas)
                .saturating_mul((DEPTH_MAX as u64).saturating_pow(descents.saturating_sub(1)));
            count = (document.len + 1).saturating_mul(repeats).min(MATCH_COUNT_MAX as u64);
        }
        let planning_bytes = count * (MATCH_BYTES + LEVEL_BYTES * DEPTH_MAX as u64);
        let copied_bytes = document.bytes.saturating_mul(repeats).min(COPIED_BYTES_MAX as u64);
        Self {
            count,
            planning_bytes,
            copied_bytes,
            respread_bytes: respread_bytes_max(count, document.bytes, edit, value),
        }
    }

    /// Follows the path. A search allocates less than twice the work of listing its matches.
    fn measure(
        document: Option<Document>,
        (path, dialect): (&[u8], Dialect),
        edit: Edit,
        value: Footprint,
        bytes_max: u64,
    ) -> Self {
        let (Some(document), Ok(path)) = (document, Path::parse_in(dialect, path)) else { return Self::default() };
        let mut work = Work::listing_at_most(bytes_max / DOUBLING_FACTOR);
        let matches = select(&path.steps, document.root(), &mut work);
        let searching_bytes = DOUBLING_FACTOR * work.listed_bytes() as u64;
        // After an error the write fails too, or the search alone has taken more than `bytes_max`.
        let Ok(matches) = matches else { return Self { planning_bytes: searching_bytes, ..Self::default() } };
        let count = matches.len() as u64;
        let level_count: usize = matches.iter().map(|found| found.location.len()).sum();
        // The constants cover searching and planning. The search is measured here, so half of each constant counts.
        let planning_bytes = searching_bytes + count * MATCH_BYTES / 2 + level_count as u64 * LEVEL_BYTES / 2;
        let respread_bytes = match edit {
            Edit::Merge => respread_bytes_max(count, document.bytes() as u64, edit, value),
            Edit::Remove | Edit::Pop(_) => 0,
            Edit::Replace | Edit::Insert | Edit::Lengthen => {
                respread_bytes_of(&matches, document.root(), value.text_bytes)
            }
        };
        Self { count, planning_bytes, copied_bytes: copied_bytes_of(&matches, edit), respread_bytes }
    }
}

/// Each change may make one container too long for text. The values that were written into it are then spread too.
fn respread_bytes_max(count: u64, document_bytes: u64, edit: Edit, value: Footprint) -> u64 {
    let change_count = match edit {
        Edit::Remove | Edit::Pop(_) => return 0,
        Edit::Merge => count * (1 + value.inner_count),
        Edit::Replace | Edit::Insert | Edit::Lengthen => count,
    };
    (change_count * RESPREAD_BYTES).min(document_bytes * STORED_PER_TEXT_BYTE)
}

/// The same for known matches, each of which grows by `added_bytes`.
fn respread_bytes_of(matches: &[Match<'_>], root: Node<'_>, added_bytes: u64) -> u64 {
    // By location: the length of each outermost container that is stored as text, before and after.
    let mut lengths = BTreeMap::new();
    for found in matches {
        let mut holder = root;
        let mut depth = 0;
        while holder.is_spread() && depth < found.location.len() {
            let is_last = depth + 1 == found.location.len();
            let child = || holder.children().nth(found.location[depth] as usize).map(|child| child.node);
            holder = if is_last { found.node } else { child().unwrap_or(found.node) };
            depth += 1;
        }
        if holder.is_container() && !holder.is_spread() {
            let before = holder.scanned_bytes() as u64;
            lengths.entry(&found.location[..depth]).or_insert((before, before)).1 += added_bytes;
        }
    }
    let spread = lengths.values().filter(|(_, after)| *after > CHILD_TEXT_BYTES_MAX as u64);
    spread.map(|(before, _)| before * STORED_PER_TEXT_BYTE).sum()
}

/// The text that the edit copies from its matches.
fn copied_bytes_of(matches: &[Match<'_>], edit: Edit) -> u64 {
    let copied = matches.iter().filter_map(|found| match (edit, found.node.kind()) {
        (Edit::Lengthen, Kind::String) => Some(found.node),
        (Edit::Pop(index), Kind::Array) => {
            let len = found.node.child_count();
            Some(found.node.children().nth(rank_of(index, len).unwrap_or(0).min(len.checked_sub(1)?))?.node)
        }
        (_, _) => None,
    });
    let total = { copied }.try_fold(0, |sum, node| Some(sum + node.text_len(COPIED_BYTES_MAX - sum)?));
    total.unwrap_or(COPIED_BYTES_MAX) as u64
}
