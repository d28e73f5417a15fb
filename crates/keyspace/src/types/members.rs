//! The table of a large hash, set or sorted set: members with their values, in a tree ordered by hash. Hot path.
//!
//! ```text
//! hash u32, big-endian | length of the member, LEB128 | member | value
//! ```
//! The hash is the upper half of the member's `MemberHasher::hash`. Elements are in bytewise order, which depends on
//! the members alone. A scan's cursor is a hash, so it stays valid through any change and on any replica.

use std::ops::Range;

use smallvec::SmallVec;

use crate::collection::MemberHasher;
use crate::tree::{Path, Tree};

const HASH_BYTES: usize = 4;

/// Where a member is in a table, or where it belongs. It is valid until the table changes.
#[derive(Debug)]
pub struct Place {
    path: Path,
    is_taken: bool,
    /// The member's element without the value.
    start: SmallVec<u8, 128>,
}

impl Place {
    /// Looks `member` up, and also returns its value if it has one.
    pub fn find<'a>(table: &'a Tree, hasher: MemberHasher, member: &[u8]) -> (Self, Option<&'a [u8]>) {
        let start = start_of(hash_of(hasher, member), member);
        let (path, element) = table.locate(&start);
        let value = element.map(|element| &element[start.len()..]);
        (Self { path, is_taken: value.is_some(), start }, value)
    }

    /// Adds the member or replaces its value. The new value is `parts`, joined.
    pub fn put(mut self, table: &mut Tree, parts: &[&[u8]]) {
        let element = &mut self.start;
        element.reserve_exact(parts.iter().map(|part| part.len()).sum());
        parts.iter().for_each(|part| element.extend_from_slice_copy(part));
        if self.is_taken { table.replace_at(&self.path, element) } else { table.insert_at(&self.path, element) }
    }

    /// Removes the member, and says whether it was there.
    pub fn remove(self, table: &mut Tree) -> bool {
        if self.is_taken {
            table.remove_at(&self.path);
        }
        self.is_taken
    }
}

/// An element without its value.
#[inline]
fn start_of(hash: [u8; HASH_BYTES], member: &[u8]) -> SmallVec<u8, 128> {
    let mut start = SmallVec::new();
    start.extend(hash);
    let mut length = member.len();
    while length >= 0x80 {
        start.push(length as u8 | 0x80);
        length >>= 7;
    }
    start.push(length as u8);
    // § Otherwise the capacity is the next power of two, which a write's bound does not allow for.
    start.reserve_exact(member.len());
    start.extend_from_slice_copy(member);
    start
}

/// A table of the elements of `source`, each of which `split` turns into a distinct member and its value. It is built
/// from its start to its end, which needs no search and leaves its leaves full. That saves more memory than the eight
/// bytes for each member that the order takes meanwhile.
pub fn build(source: &Tree, hasher: MemberHasher, split: impl Fn(&[u8]) -> (&[u8], &[u8])) -> Tree {
    let element_at = |(hash, rank): (u32, u32)| {
        let (member, value) = split(source.get(rank as usize).expect("the rank is the source's"));
        let mut element = start_of(hash.to_be_bytes(), member);
        element.reserve_exact(value.len());
        element.extend_from_slice_copy(value);
        element
    };
    let hashes = source.iter().map(|element| u32::from_be_bytes(hash_of(hasher, split(element).0)));
    let mut order = Vec::with_capacity(source.len());
    order.extend(hashes.zip(0..u32::MAX));
    assert_eq!(order.len(), source.len(), "a collection has fewer than 2^32 members");
    order.sort_unstable();
    let mut table = Tree::EMPTY;
    for alike in order.chunk_by(|one, next| one.0 == next.0) {
        match alike {
            [only] => table.push(&element_at(*only)),
            _ => alike.iter().for_each(|member| table.insert_sorted(&element_at(*member))),
        }
    }
    table
}

/// The member's value.
pub fn get<'a>(table: &'a Tree, hasher: MemberHasher, member: &[u8]) -> Option<&'a [u8]> {
    // Few members share a hash, so a search for the hash alone spares the copy of the member.
    match split(table.locate(&hash_of(hasher, member)).1?) {
        (first, value) if first == member => Some(value),
        (_, _) => Place::find(table, hasher, member).1,
    }
}

/// The member and the value of one of a table's elements. A malformed element gives empty ones.
pub fn split(element: &[u8]) -> (&[u8], &[u8]) {
    let mut length = 0;
    for (index, byte) in element.iter().skip(HASH_BYTES).take(5).enumerate() {
        length |= usize::from(byte & 0x7F) << (7 * index);
        if byte & 0x80 == 0 {
            return element[HASH_BYTES + index + 1..].split_at_checked(length).unwrap_or_default();
        }
    }
    (&[], &[])
}

/// Compares the members of a small collection. Most differ in their last byte, which spares a call to `memcmp`.
#[inline]
pub fn is_same(one: &[u8], other: &[u8]) -> bool {
    one.last() == other.last() && one == other
}

/// The bytes that the member's element starts with.
pub fn hash_of(hasher: MemberHasher, member: &[u8]) -> [u8; HASH_BYTES] {
    ((hasher.hash(member) >> 32) as u32).to_be_bytes()
}

/// One step of a scan: the next cursor, which is 0 at the end, and the ranks of about `count` elements.
///
/// § Members with the same hash are returned together, because a cursor cannot point between them.
pub fn scan(table: &Tree, cursor: u64, count: usize) -> (u64, Range<usize>) {
    let start = u32::try_from(cursor).map_or(table.len(), |hash| table.lower_bound(&hash.to_be_bytes()));
    let last = start.saturating_add(count.max(1) - 1);
    let mut hashes = table.range(last..table.len()).map(|element| element.first_chunk().copied().unwrap_or_default());
    let last_hash = hashes.next();
    match hashes.enumerate().find(|(_, hash)| Some(*hash) != last_hash) {
        Some((alike, hash)) => (u32::from_be_bytes(hash).into(), start..last + 1 + alike),
        None => (0, start..table.len()),
    }
}

#[cfg(test)]
mod tests {
    use kvorum_runtime::hash_secret::HashSecret;

    use super::*;

    #[test]
    fn members_of_any_length_keep_their_values() {
        let mut table = Tree::EMPTY;
        let hasher = MemberHasher::new(HashSecret([1, 2, 3, 4]));
        let members = [0, 1, 127, 128, 16_383, 16_384].map(|length| vec![0x80; length]);
        for member in members.iter().chain(&members) {
            Place::find(&table, hasher, member).0.put(&mut table, &[b"of ", member]);
        }
        assert_eq!(table.len(), members.len());
        assert!(table.iter().map(split).all(|(member, value)| value == [b"of ", member].concat()));
        for member in &members {
            assert_eq!(get(&table, hasher, member).map(<[u8]>::len), Some(3 + member.len()));
            assert!(Place::find(&table, hasher, member).0.remove(&mut table));
            assert!(!Place::find(&table, hasher, member).0.remove(&mut table));
        }
    }

    #[test]
    fn members_with_the_same_hash_are_told_apart() {
        let hasher = MemberHasher::new(HashSecret([1, 2, 3, 4]));
        let mut seen = std::collections::BTreeMap::new();
        let mut members = (0_u32..).map(u32::to_be_bytes);
        let pair = members.find_map(|member| Some([seen.insert(hash_of(hasher, &member), member)?, member])).unwrap();
        let mut table = Tree::EMPTY;
        for member in &pair {
            assert_eq!(get(&table, hasher, member), None);
            Place::find(&table, hasher, member).0.put(&mut table, &[member]);
        }
        assert!(pair.iter().all(|member| get(&table, hasher, member) == Some(member)));
    }

    #[test]
    fn a_scan_never_stops_between_members_with_the_same_hash() {
        let table: Tree = [0, 0, 7, 7, 7, 9, u32::MAX].map(u32::to_be_bytes).into_iter().collect();
        for (cursor, count, expected) in [
            (0, 1, (7, 0..2)),
            (0, 3, (9, 0..5)),
            (8, 1, (u32::MAX.into(), 5..6)),
            (7, usize::MAX, (0, 2..7)),
            (u32::MAX.into(), 1, (0, 6..7)),
            (1 << 32, 1, (0, 7..7)),
        ] {
            assert_eq!(scan(&table, cursor, count), expected, "{cursor} {count}");
        }
    }
}
