//! Bounds of the memory of the commands that build a sorted set from stored members.

use std::collections::BTreeSet;
use std::iter::Take;
use std::ops::Range;

use kvorum_keyspace::in_leaves;
use kvorum_keyspace::types::zset::SortedSet;
use kvorum_runtime::collections::CollectTree;

use crate::families::zset::inputs::{Inputs, Operation, Sources};
use crate::parse::Argv;
use crate::spec::{Size, Sizing, WorstCase};

/// What a member takes in a sorted set beside its two copies.
const MEMBER_BYTES: u64 = 36;
/// Derived: each byte of a member is stored in the leaves of two trees.
const STORED_PER_MEMBER_BYTE: u64 = in_leaves(2);
/// For each member: the list that is sorted, and the hash table of a union while it grows.
const LISTED_BYTES: u64 = 80;
const HASHED_BYTES: u64 = 160;

pub(super) fn of_operation(
    operation: Operation,
    (destination, keys): (&[u8], Take<Argv<'_>>),
    sizing: &mut Sizing<'_>,
) -> Option<WorstCase> {
    let measured = measure(operation, keys.clone(), sizing);
    let first = keys.clone().next()?;
    let keys = keys.collect_tree::<BTreeSet<_>>();
    let size = match operation {
        Operation::Union => keys.iter().map(|key| as_sorted_set(key, sizing)).reduce(Size::plus)?,
        Operation::Intersection => keys.iter().map(|key| as_sorted_set(key, sizing)).reduce(Size::least)?,
        Operation::Difference => as_sorted_set(first, sizing),
    };
    let size = measured.map_or(size, |members| size.least(of_members(members)));
    // The hash table is freed before the result is built.
    let hashed_bytes = if operation == Operation::Union { size.len * HASHED_BYTES } else { 0 };
    let working_bytes = hashed_bytes.saturating_sub(size.bytes).max(size.len * LISTED_BYTES);
    let worst_case = WorstCase::keeping(size.bytes).and_working(working_bytes + sizing.copying_bytes(keys.into_iter()));
    sizing.replace(destination, size);
    Some(worst_case)
}

/// For an exact bound: the number of members that the operation on sets or sorted sets gives, and their own bytes.
pub(crate) fn measure<'a>(
    operation: Operation,
    keys: impl Iterator<Item = &'a [u8]>,
    sizing: &Sizing<'_>,
) -> Option<Size> {
    if !sizing.is_exact() {
        return None;
    }
    let keys: Vec<&[u8]> = keys.collect();
    let sources =
        Sources::fetch(keys.iter().copied(), |key| Ok(sizing.stored(key, |entry| entry.collection()).flatten()))
            .ok()?;
    let (len, bytes) = Inputs::new(operation, &sources, keys.iter().copied(), &[]).measure()?;
    Some(Size { bytes: bytes as u64, len: len as u64 })
}

/// The result has at most `count_max` members. They are those at `ranks` of the stored `source`, or members that
/// are not stored yet.
pub(crate) fn of_selection(
    (destination, source): (&[u8], &[u8]),
    ranks: &[Range<usize>],
    count_max: usize,
    sizing: &mut Sizing<'_>,
) -> WorstCase {
    let all = as_sorted_set(source, sizing);
    let pending = sizing.pending(source);
    let stored_count = if pending.is_replaced { all.len } else { ranks.iter().map(Range::len).sum::<usize>() as u64 };
    let len = (stored_count + pending.added.len).min(count_max as u64);
    let mut member_bytes = len.saturating_mul(sizing.element_bytes_max(source)).min(all.bytes);
    if sizing.is_exact()
        && let Some(zset) = sizing.collection::<SortedSet>(source)
    {
        let members = ranks.iter().flat_map(|ranks| zset.range(ranks.clone()));
        member_bytes = member_bytes.min(members.map(|(member, _)| member.len() as u64).sum());
    }
    let size = all.least(of_members(Size { bytes: member_bytes, len }));
    let worst_case =
        WorstCase::keeping(size.bytes).and_working(sizing.copying_bytes([source].into_iter()).min(size.bytes));
    sizing.replace(destination, size);
    worst_case
}

/// The size of a new sorted set with the members of the key's set or sorted set. Its leaves may be a third empty.
fn as_sorted_set(key: &[u8], sizing: &Sizing<'_>) -> Size {
    let size = sizing.size(key);
    let is_sorted = !sizing.noted(key).is_replaced && sizing.collection::<SortedSet>(key).is_some();
    if is_sorted { Size { bytes: in_leaves(size.bytes), ..size } } else { of_members(size) }
}

/// The size of a new sorted set whose members themselves have this size.
fn of_members(members: Size) -> Size {
    Size { bytes: STORED_PER_MEMBER_BYTE * members.bytes + members.len * MEMBER_BYTES, ..members }
}
