//! A sorted set: members in the order of their scores, and bytewise among equal scores. Hot path.
//!
//! ```text
//! part 0   score | member      in bytewise order; `score.rs` draws the score
//! part 1   a table of `members.rs` whose values are the scores; only in the `skiplist` encoding
//! ```
//! A small set finds a member by walking part 0. A set that has become large stays so.

mod score;
#[cfg(test)]
mod tests;

use std::ops::Range;

use smallvec::SmallVec;

use crate::collection::{Collection, CollectionType};
use crate::shape::{Encoding, ValueType};
use crate::tree::Tree;
use crate::types::members::{self, Place};
use crate::types::zset::score::{ScoreBytes, split};

/// The limits of the `listpack` encoding.
const SMALL_MEMBERS_MAX: usize = 128;
const SMALL_MEMBER_BYTES_MAX: usize = 64;

const BY_SCORE: usize = 0;
const BY_MEMBER: usize = 1;
/// Searching and changing a large tree takes about as long as copying this many bytes.
const SEARCH_WORK_BYTES: usize = 1024;
/// An estimate looks at no more members than this. The work on more is long whatever their size.
const MEASURED_MAX: usize = 256;

#[derive(Debug, Clone)]
pub struct SortedSet(Collection);

/// A member and its score, which is never NaN.
pub type Scored<'a> = (&'a [u8], f64);

impl SortedSet {
    pub fn len(&self) -> usize {
        self.by_score().len()
    }

    pub fn is_empty(&self) -> bool {
        self.len() == 0
    }

    /// An estimate of the work of walking over `count` members.
    pub fn work_bytes(&self, count: usize) -> usize {
        self.by_score().work_bytes(count)
    }

    /// An estimate of the work of finding, adding or removing `count` members one by one.
    pub fn search_work_bytes(&self, count: usize) -> usize {
        self.work_bytes(count).saturating_add(count.saturating_mul(SEARCH_WORK_BYTES))
    }

    /// Like [`Self::search_work_bytes`], but also measures the first few members, to notice a member far above the
    /// average size.
    pub fn range_work_bytes(&self, ranks: Range<usize>) -> usize {
        let measured: usize = self.by_score().range(ranks.clone()).take(MEASURED_MAX).map(<[u8]>::len).sum();
        self.search_work_bytes(ranks.len()).saturating_add(measured)
    }

    pub fn score(&self, member: &[u8]) -> Option<f64> {
        if self.is_small() {
            return self.walk_to(member).map(|(_, score)| score);
        }
        members::get(self.0.part(BY_MEMBER), self.0.hasher(), member).map(|value| split(value).1)
    }

    /// The member's rank, counted from the lowest score, and its score.
    pub fn rank(&self, member: &[u8]) -> Option<(usize, f64)> {
        if self.is_small() {
            return self.walk_to(member);
        }
        self.score(member).map(|score| (self.by_score().lower_bound(&element(member, score)), score))
    }

    pub fn get(&self, rank: usize) -> Option<Scored<'_>> {
        self.by_score().get(rank).map(split)
    }

    pub fn iter(&self) -> impl DoubleEndedIterator<Item = Scored<'_>> + ExactSizeIterator {
        self.range(0..self.len())
    }

    /// The members of those `ranks` that exist.
    pub fn range(&self, ranks: Range<usize>) -> impl DoubleEndedIterator<Item = Scored<'_>> + ExactSizeIterator {
        self.by_score().range(ranks).map(split)
    }

    /// How many members have a score below `score`.
    pub fn count_below(&self, score: f64) -> usize {
        self.by_score().lower_bound(ScoreBytes::new(score).as_bytes())
    }

    /// How many members have a score of at most `score`.
    pub fn count_up_to(&self, score: f64) -> usize {
        if score == f64::INFINITY { self.len() } else { self.count_below(score.next_up()) }
    }

    /// The rank of the first member for which `is_before` is false, if it is false for all later members too.
    ///
    /// § With differing scores the members are in no order, and a search along the tree's nodes would end at different
    /// ranks on different replicas. Such a set is bisected by rank instead.
    pub fn partition_point(&self, is_before: impl Fn(&[u8]) -> bool) -> usize {
        let tree = self.by_score();
        let is_before = |element: &[u8]| is_before(split(element).0);
        if tree.first().map(|first| split(first).1) == tree.last().map(|last| split(last).1) {
            return tree.partition_point(is_before);
        }
        let mut low = 0;
        let mut high = tree.len();
        while low < high {
            let middle = low.midpoint(high);
            if tree.get(middle).is_some_and(is_before) { low = middle + 1 } else { high = middle }
        }
        low
    }

    /// One step of a scan: the next cursor and about `count` members. A small set is returned whole.
    pub fn scan(&self, cursor: u64, count: usize) -> (u64, impl Iterator<Item = Scored<'_>>) {
        let table = self.0.part(BY_MEMBER);
        let (next_cursor, ranks) = members::scan(table, cursor, count);
        let large = table.range(ranks).map(members::split).map(|(member, value)| (member, split(value).1));
        (next_cursor, self.range(0..if self.is_small() { self.len() } else { 0 }).chain(large))
    }

    /// Adds the member or changes its score, and says whether it is new.
    pub fn insert(&mut self, member: &[u8], score: f64) -> bool {
        self.update(member, |_| Some(score)).is_none()
    }

    /// Like [`Self::insert`] for each of `members`, into an empty set. § A member may repeat only with the same score.
    pub fn fill<'a>(&mut self, members: impl Iterator<Item = Scored<'a>>) {
        assert!(self.is_empty() && self.is_small(), "only a new set is filled");
        let tree = self.0.part_mut(BY_SCORE);
        let mut longest_bytes = 0;
        for (member, score) in members.filter(|(_, score)| !score.is_nan()) {
            let element = element(member, score);
            // Most results come in order.
            if tree.last().is_none_or(|last| *last < *element) {
                tree.push(&element);
            } else if let (path, found) = tree.locate(&element)
                && found != Some(&element)
            {
                tree.insert_at(&path, &element);
            }
            longest_bytes = longest_bytes.max(member.len());
        }
        if self.len() > SMALL_MEMBERS_MAX || longest_bytes > SMALL_MEMBER_BYTES_MAX {
            self.make_large();
        }
    }

    /// Gives the member the score that `decide` makes of its present one, and returns that present one. If `decide`
    /// returns `None` or NaN, nothing changes.
    pub fn update(&mut self, member: &[u8], decide: impl FnOnce(Option<f64>) -> Option<f64>) -> Option<f64> {
        let (place, old) = if self.is_small() {
            (None, self.score(member))
        } else {
            let (place, value) = Place::find(self.0.part(BY_MEMBER), self.0.hasher(), member);
            (Some(place), value.map(|value| split(value).1))
        };
        let Some(new) = decide(old).filter(|new| !new.is_nan() && Some(*new) != old) else { return old };
        if let Some(old) = old {
            self.remove_element(member, old);
        }
        let element = element(member, new);
        self.0.part_mut(BY_SCORE).insert_sorted(&element);
        match place {
            Some(place) => place.put(self.0.part_mut(BY_MEMBER), &[&element[..element.len() - member.len()]]),
            None if self.len() > SMALL_MEMBERS_MAX || member.len() > SMALL_MEMBER_BYTES_MAX => self.make_large(),
            None => (),
        }
        old
    }

    /// Announces that `count` members are about to be added. As in Redis, too many for a small set make it a large one
    /// even if they turn out to be the same.
    pub fn reserve(&mut self, count: usize) {
        if count > SMALL_MEMBERS_MAX && self.is_small() {
            self.make_large();
        }
    }

    /// Removes the member, and says whether it was there.
    pub fn remove(&mut self, member: &[u8]) -> bool {
        if self.is_small() {
            let Some((rank, _)) = self.walk_to(member) else { return false };
            self.0.part_mut(BY_SCORE).remove(rank..rank + 1);
            return true;
        }
        let (place, Some(value)) = Place::find(self.0.part(BY_MEMBER), self.0.hasher(), member) else { return false };
        self.remove_element(member, split(value).1);
        place.remove(self.0.part_mut(BY_MEMBER))
    }

    /// Panics if `ranks` reach beyond the length.
    pub fn remove_range(&mut self, ranks: Range<usize>) {
        if !self.is_small() {
            let mut table = std::mem::take(self.0.part_mut(BY_MEMBER));
            if ranks.len() < self.len() {
                for (member, _) in self.range(ranks.clone()) {
                    Place::find(&table, self.0.hasher(), member).0.remove(&mut table);
                }
                *self.0.part_mut(BY_MEMBER) = table;
            }
        }
        self.0.part_mut(BY_SCORE).remove(ranks);
    }

    fn by_score(&self) -> &Tree {
        self.0.part(BY_SCORE)
    }

    fn is_small(&self) -> bool {
        self.0.encoding() == Encoding::Listpack
    }

    fn walk_to(&self, member: &[u8]) -> Option<(usize, f64)> {
        // The first two tests spare most elements the comparison and the decoding.
        let (rank, element) = self.by_score().walk_to(|element| {
            let is_candidate = (member.is_empty() || element.last() == member.last()) && element.ends_with(member);
            is_candidate && split(element).0.len() == member.len()
        })?;
        Some((rank, split(element).1))
    }

    fn remove_element(&mut self, member: &[u8], score: f64) {
        let tree = self.0.part_mut(BY_SCORE);
        let (path, found) = tree.locate(&element(member, score));
        assert!(found.is_some(), "every member of the table is in the order");
        tree.remove_at(&path);
    }

    fn make_large(&mut self) {
        *self.0.part_mut(BY_MEMBER) = members::build(self.by_score(), self.0.hasher(), |element| {
            let member = split(element).0;
            (member, &element[..element.len() - member.len()])
        });
        self.0.set_encoding(Encoding::Skiplist);
    }
}

fn element(member: &[u8], score: f64) -> SmallVec<u8, 128> {
    let mut element = SmallVec::from(ScoreBytes::new(score).as_bytes());
    element.reserve_exact(member.len());
    element.extend_from_slice_copy(member);
    element
}

impl CollectionType for SortedSet {
    const TYPE: ValueType = ValueType::SortedSet;
}

impl From<Collection> for SortedSet {
    fn from(collection: Collection) -> Self {
        Self(collection)
    }
}

impl From<SortedSet> for Collection {
    fn from(zset: SortedSet) -> Self {
        zset.0
    }
}
