//! A hash: fields with values, each of which may expire. Hot path.
//!
//! ```text
//! part 0, small    length of the name u8, plus 128 with a time | [time] | name | value      in insertion order
//! part 0, large    a table (see members.rs) of names with the values   0 | value   or   1 | time | value
//! part 1           time | the name's hash, as in a table       one per expiring field, in bytewise order
//! ```
//! A time is a 48-bit big-endian count of milliseconds since the Unix epoch. Part 1 holds no names, so it may hold the
//! same element twice. A large hash never becomes small again.

use std::ops::Range;

use kvorum_runtime::clock::Timestamp;
use smallvec::SmallVec;

use crate::collection::{Collection, CollectionType, INSERTED_AT_ONCE, PerElement};
use crate::shape::{Encoding, ValueType};
use crate::types::members::{self, Place};

/// The latest time at which a field can expire, as in Redis.
pub const FIELD_EXPIRY_MAX: Timestamp = Timestamp((1 << 46) - 1);

/// Redis's defaults of `hash-max-listpack-entries` and `hash-max-listpack-value`.
const SMALL_LEN_MAX: usize = 512;
const SMALL_BYTES_MAX: usize = 64;

const FIELDS: usize = 0;
const EXPIRIES: usize = 1;
const TIME_BYTES: usize = 6;
const HAS_TIME: u8 = 0x80;
/// Removing a field from a table takes about as long as copying this many fields into a new one.
const COPIES_PER_REMOVAL: usize = 8;
const FINGERPRINT_BITS: u32 = 10;

#[derive(Debug, Clone)]
pub struct Hash(Collection);

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Field<'a> {
    pub name: &'a [u8],
    pub value: &'a [u8],
    /// Between 0 and [`FIELD_EXPIRY_MAX`]; any other time is stored as the nearer of the two.
    pub expire_at: Option<Timestamp>,
}

impl Hash {
    pub fn len(&self) -> usize {
        self.0.part(FIELDS).len()
    }

    pub fn is_empty(&self) -> bool {
        self.len() == 0
    }

    /// See `Tree::work_bytes`.
    pub fn work_bytes(&self, count: usize) -> usize {
        self.0.part(FIELDS).work_bytes(count)
    }

    /// The work of finding one field by its name.
    pub fn lookup_bytes(&self) -> usize {
        if self.is_large() { 256 } else { 8 * self.len() }
    }

    pub fn get<'a>(&'a self, name: &'a [u8]) -> Option<Field<'a>> {
        if self.is_large() {
            members::get(self.0.part(FIELDS), self.0.hasher(), name).map(|tagged| Field::of_large((name, tagged)))
        } else {
            self.find_small(name).map(|(_, field)| field)
        }
    }

    pub fn at(&self, rank: usize) -> Option<Field<'_>> {
        self.range(rank..rank.saturating_add(1)).next()
    }

    pub fn iter(&self) -> impl ExactSizeIterator<Item = Field<'_>> {
        self.range(0..self.len())
    }

    /// The fields of those `ranks` that exist.
    pub fn range(&self, ranks: Range<usize>) -> impl ExactSizeIterator<Item = Field<'_>> {
        let is_large = self.is_large();
        self.0.part(FIELDS).range(ranks).map(move |element| Field::of_element(element, is_large))
    }

    /// One step of a scan: the next cursor and about `count` fields. A small hash takes a single step.
    pub fn scan(&self, cursor: u64, count: usize) -> (u64, impl Iterator<Item = Field<'_>>) {
        let (next_cursor, ranks) =
            if self.is_large() { members::scan(self.0.part(FIELDS), cursor, count) } else { (0, 0..self.len()) };
        (next_cursor, self.range(ranks))
    }

    /// Prepares for `count` insertions. As in Redis, too many make the hash large even if some names repeat.
    pub fn reserve(&mut self, count: usize) {
        if count > SMALL_LEN_MAX {
            self.make_large();
        }
    }

    /// Gives a small hash the encoding for expiring fields. Redis does so for any command that might set an expiry.
    pub fn allow_expiry(&mut self) {
        if self.0.encoding() == Encoding::Listpack {
            self.0.set_encoding(Encoding::ListpackEx);
        }
    }

    /// Adds the field, or replaces its value and its expiry. Says whether the field is new.
    pub fn insert(&mut self, field: Field<'_>) -> bool {
        if field.name.len().max(field.value.len()) > SMALL_BYTES_MAX {
            self.make_large();
        }
        let old_expiry = if self.is_large() { self.put_large(field) } else { self.put_small(field) };
        if old_expiry.flatten() != field.expire_at {
            self.unlist_expiry(field.name, old_expiry.flatten());
            self.list_expiry(field.name, field.expire_at);
        }
        if self.len() > SMALL_LEN_MAX {
            self.make_large();
        }
        old_expiry.is_none()
    }

    /// Like [`Self::insert`] for each name and value in turn, without an expiry. A small hash takes new fields in one
    /// step.
    pub fn insert_all(&mut self, pairs: &[[&[u8]; 2]]) -> PerElement<bool> {
        let fields = pairs.iter().map(|[name, value]| Field::new(name, value));
        let stays_small = !self.is_large()
            && self.len() + pairs.len() <= SMALL_LEN_MAX
            && pairs.as_flattened().iter().all(|word| word.len() <= SMALL_BYTES_MAX);
        if !stays_small || !self.are_all_new(pairs) {
            return fields.map(|field| self.insert(field)).collect();
        }
        let mut bytes = SmallVec::<u8, { INSERTED_AT_ONCE * (1 + 2 * SMALL_BYTES_MAX) }>::new();
        fields.for_each(|field| field.write_small(&mut bytes));
        let mut rest = &bytes[..];
        let elements: PerElement<&[u8]> =
            pairs.iter().filter_map(|[name, value]| rest.split_off(..1 + name.len() + value.len())).collect();
        let len = self.len();
        self.0.part_mut(FIELDS).insert_all(len, &elements);
        SmallVec::from_elem(true, pairs.len())
    }

    /// Changes the expiry of the field, if it exists.
    pub fn set_expiry(&mut self, name: &[u8], expire_at: Option<Timestamp>) {
        if let Some(field) = self.get(name).filter(|field| field.expire_at != expire_at) {
            let value = SmallVec::<u8, SMALL_BYTES_MAX>::from(field.value);
            self.insert(Field { name, value: &value, expire_at });
        }
    }

    /// Replaces each field's expiry time by what `convert` makes of it.
    pub(crate) fn convert_expiries(&mut self, convert: impl Fn(Timestamp) -> Timestamp) {
        for rank in 0..self.len() {
            if let Some(Field { name, expire_at: Some(at), .. }) = self.at(rank) {
                let name = SmallVec::<u8, SMALL_BYTES_MAX>::from(name);
                self.set_expiry(&name, Some(convert(at)));
            }
        }
    }

    /// Removes the field, and says whether it existed.
    pub fn remove(&mut self, name: &[u8]) -> bool {
        let expire_at;
        if self.is_large() {
            let (place, Some(tagged)) = Place::find(self.0.part(FIELDS), self.0.hasher(), name) else { return false };
            expire_at = Field::of_large((name, tagged)).expire_at;
            place.remove(self.0.part_mut(FIELDS));
        } else {
            let Some((rank, field)) = self.find_small(name) else { return false };
            expire_at = field.expire_at;
            self.0.part_mut(FIELDS).remove(rank..rank + 1);
        }
        self.unlist_expiry(name, expire_at);
        true
    }

    fn is_large(&self) -> bool {
        self.0.encoding() == Encoding::Hashtable
    }

    fn find_small(&self, name: &[u8]) -> Option<(usize, Field<'_>)> {
        let (rank, element) =
            self.0.part(FIELDS).walk_to(|element| members::is_same(Field::of_small(element).name, name))?;
        Some((rank, Field::of_small(element)))
    }

    /// Whether the names differ from each other and from all names of this small hash. It walks the hash only once.
    fn are_all_new(&self, pairs: &[[&[u8]; 2]]) -> bool {
        let is_among = |name: &[u8], pairs: &[[&[u8]; 2]]| pairs.iter().any(|[other, _]| members::is_same(name, other));
        let mut is_possible = [false; 1 << FINGERPRINT_BITS];
        for (index, [name, _]) in pairs.iter().enumerate() {
            if std::mem::replace(&mut is_possible[fingerprint(name)], true) && is_among(name, &pairs[..index]) {
                return false;
            }
        }
        let is_repeated = |element: &[u8]| {
            let name = Field::of_small(element).name;
            is_possible[fingerprint(name)] && is_among(name, pairs)
        };
        self.0.part(FIELDS).walk_to(is_repeated).is_none()
    }

    /// Writes the field into part 0, and returns the expiry of the field that it replaces.
    fn put_small(&mut self, field: Field<'_>) -> Option<Option<Timestamp>> {
        let mut element = SmallVec::<u8, 256>::new();
        field.write_small(&mut element);
        let old = self.find_small(field.name).map(|(rank, old)| (rank, old.expire_at));
        match old {
            Some((rank, _)) => self.0.part_mut(FIELDS).replace(rank, &element),
            None => self.0.part_mut(FIELDS).push(&element),
        }
        old.map(|(_, expire_at)| expire_at)
    }

    /// Like [`Self::put_small`].
    fn put_large(&mut self, field: Field<'_>) -> Option<Option<Timestamp>> {
        let (place, old) = Place::find(self.0.part(FIELDS), self.0.hasher(), field.name);
        let old_expiry = old.map(|tagged| Field::of_large((field.name, tagged)).expire_at);
        match field.expire_at {
            Some(at) => place.put(self.0.part_mut(FIELDS), &[&[1], &time_bytes(at), field.value]),
            None => place.put(self.0.part_mut(FIELDS), &[&[0], field.value]),
        }
        old_expiry
    }

    fn make_large(&mut self) {
        if !self.is_large() {
            self.0.set_encoding(Encoding::Hashtable);
            for element in std::mem::take(self.0.part_mut(FIELDS)).iter() {
                self.put_large(Field::of_small(element));
            }
        }
    }

    fn list_expiry(&mut self, name: &[u8], expire_at: Option<Timestamp>) {
        let Some(at) = expire_at else { return };
        self.allow_expiry();
        let element = self.expiry_element(name, at);
        self.0.part_mut(EXPIRIES).insert_sorted(&element);
    }

    fn unlist_expiry(&mut self, name: &[u8], expire_at: Option<Timestamp>) {
        let Some(at) = expire_at else { return };
        if let (path, Some(_)) = self.0.part(EXPIRIES).locate(&self.expiry_element(name, at)) {
            self.0.part_mut(EXPIRIES).remove_at(&path);
        }
    }

    fn expiry_element(&self, name: &[u8], at: Timestamp) -> SmallVec<u8, 16> {
        time_bytes(at).into_iter().chain(members::hash_of(self.0.hasher(), name)).collect()
    }
}

impl<'a> Field<'a> {
    /// A field that does not expire.
    pub fn new(name: &'a [u8], value: &'a [u8]) -> Self {
        Self { name, value, expire_at: None }
    }

    pub fn is_due(&self, stamp: Timestamp) -> bool {
        self.expire_at.is_some_and(|at| at <= stamp)
    }

    /// Appends the field's element in a small hash.
    #[inline]
    fn write_small<const N: usize>(&self, out: &mut SmallVec<u8, N>) {
        out.push(self.name.len() as u8 | if self.expire_at.is_some() { HAS_TIME } else { 0 });
        if let Some(at) = self.expire_at {
            out.extend_from_slice_copy(&time_bytes(at));
        }
        out.extend_from_slice_copy(self.name);
        out.extend_from_slice_copy(self.value);
    }

    fn of_element(element: &'a [u8], is_large: bool) -> Self {
        if is_large { Self::of_large(members::split(element)) } else { Self::of_small(element) }
    }

    #[inline]
    pub(crate) fn of_small(element: &'a [u8]) -> Self {
        let (head, rest) = element.split_first().unwrap_or((&0, &[]));
        let (expire_at, rest) = if head & HAS_TIME == 0 { (None, rest) } else { split_time(rest) };
        let (name, value) = rest.split_at_checked(usize::from(head & !HAS_TIME)).unwrap_or_default();
        Self { name, value, expire_at }
    }

    fn of_large((name, tagged): (&'a [u8], &'a [u8])) -> Self {
        let (tag, rest) = tagged.split_first().unwrap_or((&0, &[]));
        let (expire_at, value) = if *tag == 0 { (None, rest) } else { split_time(rest) };
        Self { name, value, expire_at }
    }
}

/// The earliest time at which a field of this hash expires.
pub(crate) fn next_expiry(hash: &Collection) -> Option<Timestamp> {
    split_time(hash.part(EXPIRIES).first()?).0
}

/// The time at which the last field of this hash expires, if they all do.
pub(crate) fn last_expiry(hash: &Collection) -> Option<Timestamp> {
    let expiries = Some(hash.part(EXPIRIES)).filter(|expiries| expiries.len() == hash.part(FIELDS).len())?;
    split_time(expiries.last()?).0
}

/// How many fields of this hash are due at `stamp`.
pub(crate) fn due_count(hash: &Collection, stamp: Timestamp) -> usize {
    hash.part(EXPIRIES).partition_point(|element| split_time(element).0.is_some_and(|at| at <= stamp))
}

/// Removes the fields of this hash that are due at `stamp`.
pub(crate) fn remove_due(hash: &mut Collection, stamp: Timestamp) {
    let count = due_count(hash, stamp);
    let len = hash.part(FIELDS).len();
    let is_large = hash.encoding() == Encoding::Hashtable;
    if count == 0 {
        return;
    }
    if is_large && count <= SMALL_LEN_MAX.max(len / COPIES_PER_REMOVAL) {
        return remove_earliest(hash, count);
    }
    let stays = |element: &&[u8]| !Field::of_element(element, is_large).is_due(stamp);
    *hash.part_mut(FIELDS) = hash.part(FIELDS).iter().filter(stays).collect();
    hash.part_mut(EXPIRIES).remove(0..count);
}

/// Removes the `count` fields of this large hash that expire first. It must have so many that expire.
pub(crate) fn remove_earliest(hash: &mut Collection, count: usize) {
    assert_eq!(hash.encoding(), Encoding::Hashtable);
    let mut fields = std::mem::take(hash.part_mut(FIELDS));
    for (expire_at, name_hash) in hash.part(EXPIRIES).range(0..count).map(split_time) {
        let start = fields.lower_bound(name_hash);
        let mut alike = fields.range(start..fields.len()).take_while(|element| element.starts_with(name_hash));
        if let Some(offset) = alike.position(|element| Field::of_large(members::split(element)).expire_at == expire_at)
        {
            fields.remove(start + offset..start + offset + 1);
        }
    }
    *hash.part_mut(FIELDS) = fields;
    hash.part_mut(EXPIRIES).remove(0..count);
}

/// A quick hash of a name's first and last eight bytes. A collision costs only a comparison of names.
#[inline]
fn fingerprint(name: &[u8]) -> usize {
    let number = match (name.first_chunk(), name.last_chunk()) {
        (Some(first), Some(last)) => u64::from_le_bytes(*first).wrapping_add(u64::from_be_bytes(*last)),
        (_, _) => name.iter().fold(0, |number, byte| number << 8 | u64::from(*byte)),
    };
    (number.wrapping_mul(0x9E37_79B9_7F4A_7C15) >> (u64::BITS - FINGERPRINT_BITS)) as usize
}

fn time_bytes(at: Timestamp) -> [u8; TIME_BYTES] {
    let [_, _, low @ ..] = at.0.clamp(0, FIELD_EXPIRY_MAX.0).to_be_bytes();
    low
}

/// The time that `bytes` start with, and the rest.
fn split_time(bytes: &[u8]) -> (Option<Timestamp>, &[u8]) {
    let Some((&[a, b, c, d, e, f], rest)) = bytes.split_first_chunk() else { return (None, &[]) };
    (Some(Timestamp(i64::from_be_bytes([0, 0, a, b, c, d, e, f]))), rest)
}

impl CollectionType for Hash {
    const TYPE: ValueType = ValueType::Hash;
}

impl From<Collection> for Hash {
    fn from(collection: Collection) -> Self {
        Self(collection)
    }
}

impl From<Hash> for Collection {
    fn from(hash: Hash) -> Self {
        hash.0
    }
}

#[cfg(test)]
#[path = "hash_tests.rs"]
mod tests;
