//! A set. Hot path. It uses part 0 alone:
//!
//! | encoding | elements |
//! |---|---|
//! | `intset` | a single one, which holds all members (see `intset.rs`) |
//! | `listpack` | the members as they are, in insertion order |
//! | `hashtable` | a table (see `members.rs`) whose values are empty |
//!
//! Adding members moves a set down this list, and removing them does not move it back.

use std::ops::{Deref, Range};

use smallvec::SmallVec;

use crate::collection::{Collection, CollectionType};
use crate::shape::{Encoding, ValueType};
use crate::tree::Tree;
use crate::types::intset::{self, Digits, Intset};
use crate::types::members::{self, Place};

/// Redis's defaults of `set-max-intset-entries`, `set-max-listpack-entries` and `set-max-listpack-value`.
const INTSET_LEN_MAX: usize = 512;
const LISTPACK_LEN_MAX: usize = 128;
const LISTPACK_BYTES_MAX: usize = 64;
/// Every change copies a set of integers, so this many are added in one change.
const INTEGERS_AT_ONCE: usize = 64;
/// Finding a member in a table takes about as long as walking past this many.
const STEPS_PER_LOOKUP: usize = 4;

#[derive(Debug, Clone)]
pub struct Set(Collection);

/// A member of a set. It dereferences to its bytes.
#[derive(Debug, Clone, Copy)]
pub struct Member<'a>(Text<'a>);

#[derive(Debug, Clone, Copy)]
enum Text<'a> {
    Stored(&'a [u8]),
    Printed(Digits),
}

/// The encodings that a set can have.
#[derive(Debug, Clone, Copy)]
enum Layout<'a> {
    Integers(Intset<'a>),
    List,
    Table,
}

impl Set {
    /// The work of finding one short member, in the unit of `Tree::work_bytes`.
    pub const LOOKUP_BYTES: usize = 256;

    pub fn len(&self) -> usize {
        match self.layout() {
            Layout::Integers(integers) => integers.len(),
            Layout::List | Layout::Table => self.tree().len(),
        }
    }

    pub fn is_empty(&self) -> bool {
        self.tree().is_empty()
    }

    /// A set without members, in the first encoding.
    pub fn emptied(&self) -> Self {
        Self(Collection::new(ValueType::Set, self.0.hasher()))
    }

    /// The work of finding, adding or removing `count` members. See `Tree::work_bytes`.
    pub fn work_bytes(&self, count: usize) -> usize {
        count.saturating_mul(Self::LOOKUP_BYTES + self.tree().memory_bytes() / self.len().max(1))
    }

    pub fn contains(&self, member: &[u8]) -> bool {
        match self.layout() {
            Layout::Integers(integers) => intset::parse(member).is_some_and(|integer| integers.find(integer).is_ok()),
            Layout::List => self.rank_in_list(member).is_some(),
            Layout::Table => members::get(self.tree(), self.0.hasher(), member).is_some(),
        }
    }

    pub fn at(&self, rank: usize) -> Option<Member<'_>> {
        self.range(rank..rank.saturating_add(1)).next()
    }

    pub fn iter(&self) -> impl ExactSizeIterator<Item = Member<'_>> {
        self.range(0..self.len())
    }

    /// The members of those `ranks` that exist.
    pub fn range(&self, ranks: Range<usize>) -> impl ExactSizeIterator<Item = Member<'_>> {
        let layout = self.layout();
        let mut elements = self.tree().range(ranks.clone());
        (ranks.start..ranks.end.min(self.len())).map(move |rank| {
            Member(match layout {
                Layout::Integers(integers) => Text::Printed(Digits::new(integers.get(rank))),
                Layout::List => Text::Stored(elements.next().unwrap_or_default()),
                Layout::Table => Text::Stored(members::split(elements.next().unwrap_or_default()).0),
            })
        })
    }

    /// The members that `other` has too. Two tables of similar size have the same order, and are walked side by side.
    pub fn shared_with<'a>(&'a self, other: &'a Self) -> impl Iterator<Item = Member<'a>> {
        let is_walked = matches!((self.layout(), other.layout()), (Layout::Table, Layout::Table))
            && self.0.hasher() == other.0.hasher()
            && other.len() <= self.len().saturating_mul(STEPS_PER_LOOKUP);
        let walked_count = if is_walked { self.len() } else { 0 };
        let mut others = other.tree().iter().peekable();
        let walked = self.tree().range(0..walked_count).filter(move |element| {
            while others.next_if(|other| other < element).is_some() {}
            others.peek() == Some(element)
        });
        let looked_up = self.range(walked_count..self.len()).filter(|member| other.contains(member));
        walked.map(|element| Member(Text::Stored(members::split(element).0))).chain(looked_up)
    }

    /// One step of a scan: the next cursor and about `count` members. A small set takes a single step.
    pub fn scan(&self, cursor: u64, count: usize) -> (u64, impl Iterator<Item = Member<'_>>) {
        let (next_cursor, ranks) = match self.layout() {
            Layout::Integers(_) | Layout::List => (0, 0..self.len()),
            Layout::Table => members::scan(self.tree(), cursor, count),
        };
        (next_cursor, self.range(ranks))
    }

    /// Prepares for `count` insertions, beginning with `first`. As in Redis, too many make the set a table even if
    /// some members repeat.
    pub fn reserve(&mut self, first: &[u8], count: usize) {
        let len_max = match self.layout() {
            Layout::Integers(_) if !self.is_empty() || intset::parse(first).is_some() => INTSET_LEN_MAX,
            Layout::Integers(_) | Layout::List => LISTPACK_LEN_MAX,
            Layout::Table => return,
        };
        if count > len_max {
            self.convert(Encoding::Hashtable);
        }
    }

    /// Adds the member, and says whether it is new.
    pub fn insert(&mut self, member: &[u8]) -> bool {
        let fits_list = self.len() < LISTPACK_LEN_MAX && member.len() <= LISTPACK_BYTES_MAX;
        match self.layout() {
            Layout::Integers(integers) => {
                match intset::parse(member).map(|integer| (integer, integers.find(integer))) {
                    Some((_, Ok(_))) => return false,
                    Some((integer, Err(rank))) if integers.len() < INTSET_LEN_MAX => {
                        self.set_integers(&integers.with(&[(integer, rank)]));
                    }
                    Some(_) | None => {
                        self.convert(if fits_list { Encoding::Listpack } else { Encoding::Hashtable });
                        self.insert(member);
                    }
                }
            }
            Layout::List if self.contains(member) => return false,
            Layout::List if fits_list => self.0.part_mut(0).push(member),
            Layout::List => {
                self.convert(Encoding::Hashtable);
                self.insert(member);
            }
            Layout::Table => {
                let (place, None) = Place::find(self.tree(), self.0.hasher(), member) else { return false };
                place.put(self.0.part_mut(0), &[]);
            }
        }
        true
    }

    /// Like [`Self::insert`] for each of `members` in turn. Returns how many were new.
    pub fn insert_all(&mut self, members: impl Iterator<Item: Deref<Target = [u8]>>) -> usize {
        let len = self.len();
        let mut members = members.peekable();
        while let Layout::Integers(integers) = self.layout() {
            let mut added = SmallVec::<(i64, usize), INTEGERS_AT_ONCE>::new();
            let count_max = INTEGERS_AT_ONCE.min(INTSET_LEN_MAX.saturating_sub(integers.len()));
            while added.len() < count_max
                && let Some(integer) = members.next_if_map(|member| intset::parse(&member).ok_or(member))
            {
                added.extend(integers.find(integer).err().map(|rank| (integer, rank)));
            }
            if added.is_empty() {
                break;
            }
            added.sort_unstable();
            added.dedup();
            self.set_integers(&integers.with(&added));
        }
        members.for_each(|member| _ = self.insert(&member));
        self.len() - len
    }

    /// Removes the member, and says whether it was there.
    pub fn remove(&mut self, member: &[u8]) -> bool {
        let rank = match self.layout() {
            Layout::Integers(integers) => intset::parse(member).and_then(|integer| integers.find(integer).ok()),
            Layout::List => self.rank_in_list(member),
            Layout::Table => return Place::find(self.tree(), self.0.hasher(), member).0.remove(self.0.part_mut(0)),
        };
        rank.inspect(|rank| self.remove_at(*rank)).is_some()
    }

    /// Panics unless `rank` is below the length.
    pub fn remove_at(&mut self, rank: usize) {
        match self.layout() {
            Layout::Integers(integers) => self.set_integers(&integers.without(rank)),
            Layout::List | Layout::Table => self.0.part_mut(0).remove(rank..rank + 1),
        }
    }

    /// Gives the set the first encoding that holds its members.
    pub fn shrink(&mut self) {
        if self.len() <= INTSET_LEN_MAX && self.0.encoding() != Encoding::Intset {
            self.convert(Encoding::Intset);
        }
    }

    fn tree(&self) -> &Tree {
        self.0.part(0)
    }

    fn rank_in_list(&self, member: &[u8]) -> Option<usize> {
        self.tree().walk_to(|other| members::is_same(other, member)).map(|(rank, _)| rank)
    }

    fn layout(&self) -> Layout<'_> {
        let encoding = self.0.encoding();
        if encoding == Encoding::Intset {
            Layout::Integers(Intset::new(self.tree().first().unwrap_or_default()))
        } else if encoding == Encoding::Listpack {
            Layout::List
        } else {
            Layout::Table
        }
    }

    fn set_integers(&mut self, packed: &[u8]) {
        match self.0.part_mut(0) {
            tree if packed.is_empty() => *tree = Tree::EMPTY,
            tree if tree.is_empty() => tree.push(packed),
            tree => tree.replace(0, packed),
        }
    }

    fn convert(&mut self, encoding: Encoding) {
        let old = std::mem::replace(self, self.emptied());
        self.0.set_encoding(encoding);
        self.extend(old.iter());
    }
}

impl<'a> Extend<Member<'a>> for Set {
    fn extend<I: IntoIterator<Item = Member<'a>>>(&mut self, members: I) {
        self.insert_all(members.into_iter());
    }
}

impl Deref for Member<'_> {
    type Target = [u8];

    fn deref(&self) -> &[u8] {
        match &self.0 {
            Text::Stored(bytes) => bytes,
            Text::Printed(digits) => digits.as_bytes(),
        }
    }
}

impl CollectionType for Set {
    const TYPE: ValueType = ValueType::Set;
}

impl From<Collection> for Set {
    fn from(collection: Collection) -> Self {
        Self(collection)
    }
}

impl From<Set> for Collection {
    fn from(set: Set) -> Self {
        set.0
    }
}

#[cfg(test)]
#[path = "set_tests.rs"]
mod tests;
