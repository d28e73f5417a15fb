//! How one key, its value and its expiry lie in memory. Hot path.
//!
//! A record takes 20 bytes in its sub-table. Its body has one of three forms, by size:
//! ```text
//! Inline   up to 255 bytes   key | value | expire_at i64, if flagged        flags and key length are in the record
//! Packed   up to 4 KiB       flags u8 | key length u16 | the same           shared, so copying a sub-table stays cheap
//! Big      key and value apart: a string as `rope.rs` says, or a collection's trees
//! ```
//! The value of an inline or packed record is a string's bytes or a small collection's only leaf.

use std::sync::Arc;

use bytes::Bytes;
use small_fixed_array::FixedArray;

use crate::clock::Timestamp;
use crate::keyspace::collection::{Collection, MemberHasher};
use crate::keyspace::memory::{ARC_BYTES, AccessMark, ElementCursor, Relocation, allocated, span_of};
use crate::keyspace::shape::Shape;
use crate::keyspace::storage::prefetch::prefetch;
use crate::keyspace::storage::rope::{Patch, Piece, SharedValue};
use crate::keyspace::terms::Value;

/// § Times the records of a sub-table, this bounds what one copy-on-write copies under a bucket's lock: 256 KiB.
pub const INLINE_BYTES_MAX: usize = u8::MAX as usize;
/// Above this a value has its own allocation.
pub const PACKED_BYTES_MAX: usize = 4096;
/// A shorter `Value::Shared` is copied: as a slice of a log entry it would pin the whole entry.
pub const SHARE_BYTES_MIN: usize = 32 * 1024;

/// Bits of a record's flags, in memory and in snapshots. The upper four bits hold the [`Shape`].
pub const FLAG_EXPIRES: u8 = 1;
pub const FLAG_EDITED: u8 = 2;
const PACKED_HEADER_BYTES: usize = 3;
const EXPIRY_BYTES: usize = 8;
/// A record's place in its sub-table, with its share of the spare places there.
const PLACE_BYTES: usize = size_of::<Record>() + 3;
/// The reference counts that `Bytes` allocates for a big record's key and string.
const COUNTS_BYTES: usize = 64;

const _: () = assert!(size_of::<Record>() == 20);

#[derive(Debug, Clone)]
pub struct Record {
    body: Body,
    /// Upper half of the key's hash: the order of records, sub-tables and SCAN. Stored so that no split or search
    /// hashes a (possibly huge) key again under the lock.
    pub hash: u32,
    pub mark: AccessMark,
}

#[derive(Debug, Clone)]
enum Body {
    Inline {
        bytes: FixedArray<u8, u8>,
        key_bytes: u8,
        flags: u8,
    },
    /// An array of one. Unlike a `Box` it needs no alignment, which would make every record 24 bytes.
    Large(FixedArray<Large, u8>),
}

#[derive(Debug, Clone)]
enum Large {
    Packed(Arc<[u8]>),
    Big(Box<Big>),
}

#[derive(Debug, Clone)]
struct Big {
    key: Bytes,
    content: Content,
    traits: Traits,
}

#[derive(Debug, Clone)]
enum Content {
    String(SharedValue),
    Collection(Box<Collection>),
}

/// What a record says about its value.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub struct Traits {
    pub expire_at: Option<Timestamp>,
    /// The string was edited in place, which Redis shows as encoding `raw`.
    pub edited: bool,
    pub shape: Shape,
}

/// What was taken out of the keyspace, for the graveyard.
#[derive(Debug)]
pub struct Discarded(Parts);

#[derive(Debug)]
enum Parts {
    Body(Body),
    Pieces(Vec<Piece>),
}

/// The two ways to read a body.
enum View<'a> {
    Flat(Flat<'a>),
    Big(&'a Big),
}

/// An inline or packed body.
#[derive(Clone, Copy)]
struct Flat<'a> {
    bytes: &'a [u8],
    key_bytes: usize,
    flags: u8,
}

impl Record {
    pub fn new(hash: u32, mark: AccessMark, key: &[u8], value: Value<'_>, traits: Traits) -> Self {
        Self { body: Body::new(key, value, traits), hash, mark }
    }

    pub fn of_collection(hash: u32, key: &[u8], collection: Collection, expire_at: Option<Timestamp>) -> Self {
        Self { body: Body::of_collection(key, collection, expire_at), hash, mark: AccessMark::from_bits(0) }
    }

    #[inline]
    pub fn key(&self) -> &[u8] {
        match self.body.view() {
            View::Flat(flat) => flat.key(),
            View::Big(big) => &big.key,
        }
    }

    /// Fetches the key, and the value with it if it is small.
    pub(in crate::keyspace) fn warm(&self) {
        match &self.body {
            Body::Inline { bytes, .. } => prefetch(&**bytes, 2),
            Body::Large(large) => prefetch(&**large, 1),
        }
    }

    /// The key to keep: a large one by reference count.
    pub fn shared_key(&self) -> Bytes {
        match self.body.view() {
            View::Flat(flat) => Bytes::copy_from_slice(flat.key()),
            View::Big(big) => big.key.clone(),
        }
    }

    /// The string; one with its own allocation by reference count. For a collection the result means nothing.
    #[inline]
    pub fn value(&self) -> Value<'_> {
        match self.body.view() {
            View::Flat(flat) => Value::Slice(flat.value()),
            View::Big(Big { content: Content::String(string), .. }) => Value::Shared(string.clone()),
            View::Big(Big { content: Content::Collection(_), .. }) => Value::Slice(&[]),
        }
    }

    /// The length of [`Self::value`].
    pub fn value_len(&self) -> usize {
        match self.body.view() {
            View::Flat(flat) => flat.value().len(),
            View::Big(Big { content: Content::String(string), .. }) => string.len(),
            View::Big(Big { content: Content::Collection(_), .. }) => 0,
        }
    }

    /// A clone of the collection; `None` for a string.
    pub fn collection(&self, hasher: MemberHasher) -> Option<Collection> {
        match self.body.view() {
            View::Flat(flat) => {
                let shape = Shape::of_flags(flat.flags);
                (shape != Shape::STRING).then(|| Collection::from_packed(shape, hasher, flat.value()))
            }
            View::Big(big) => big.collection().cloned(),
        }
    }

    /// The collection, if it is too large to lie inside the record.
    pub fn big_collection(&self) -> Option<&Collection> {
        match self.body.view() {
            View::Flat(_) => None,
            View::Big(big) => big.collection(),
        }
    }

    pub fn traits(&self) -> Traits {
        match self.body.view() {
            View::Flat(flat) => Traits::of_flags(flat.flags, flat.expire_at()),
            View::Big(big) => big.traits,
        }
    }

    #[inline]
    pub fn shape(&self) -> Shape {
        match self.body.view() {
            View::Flat(flat) => Shape::of_flags(flat.flags),
            View::Big(big) => big.traits.shape,
        }
    }

    #[inline]
    pub fn expire_at(&self) -> Option<Timestamp> {
        match self.body.view() {
            View::Flat(flat) => flat.expire_at(),
            View::Big(big) => big.traits.expire_at,
        }
    }

    /// When the key ceases to exist: at its own expiry or with its last element, whichever is earlier.
    #[inline]
    pub fn gone_at(&self) -> Option<Timestamp> {
        match self.body.view() {
            View::Flat(flat) => flat.expire_at(),
            View::Big(big) => {
                big.collection().and_then(Collection::last_expiry).into_iter().chain(big.traits.expire_at).min()
            }
        }
    }

    /// When the key or one of its elements expires, whichever is earlier.
    #[inline]
    pub fn next_expiry(&self) -> Option<Timestamp> {
        match self.body.view() {
            View::Flat(flat) => flat.expire_at(),
            View::Big(big) => big.next_expiry(),
        }
    }

    /// What the record and its allocations take, at the allocator's size classes.
    #[inline]
    pub fn memory_bytes(&self) -> usize {
        match &self.body {
            Body::Inline { bytes, .. } => PLACE_BYTES + allocated(bytes.len().into()),
            Body::Large(large) => PLACE_BYTES + size_of::<Large>() + large[0].memory_bytes(),
        }
    }

    /// A small string of the old one's length is written over it, which saves fetching another allocation's memory.
    /// False if nothing was written. Nothing that the keyspace counts changes.
    #[inline]
    pub fn overwrite(&mut self, value: &Value<'_>, traits: Traits) -> bool {
        let (Body::Inline { bytes, key_bytes, flags }, Some(value)) = (&mut self.body, value.as_slice()) else {
            return false;
        };
        let (rest, expiry_bytes) = (&mut bytes.as_slice_mut()[usize::from(*key_bytes)..], traits.expiry_bytes());
        if (*flags ^ traits.flags()) & FLAG_EXPIRES != 0 || rest.len() != value.len() + expiry_bytes {
            return false;
        }
        let (old, expiry) = rest.split_at_mut(value.len());
        old.copy_from_slice(value);
        if let Some(expire_at) = traits.expire_at {
            expiry.copy_from_slice(&expire_at.0.to_le_bytes());
        }
        *flags = traits.flags();
        true
    }

    /// Returns what it replaced, unless that was overwritten.
    pub fn set_value(&mut self, value: Value<'_>, traits: Traits) -> Option<Discarded> {
        if self.overwrite(&value, traits) {
            return None;
        }
        let body =
            Body::flat(self.key(), &value, traits).unwrap_or_else(|| Body::big(self.shared_key(), value, traits));
        Some(self.replace_body(body))
    }

    /// Lets `change` turn the collection into its next version. False if that is empty. Panics on a string.
    pub fn update_collection(&mut self, hasher: MemberHasher, change: impl FnOnce(Collection) -> Collection) -> bool {
        let changed = match self.body.big_mut() {
            Some(Big { content: Content::Collection(collection), traits, .. }) => {
                // Moved out, not cloned: trees that nobody else holds are changed in place.
                **collection = change(collection.take());
                traits.shape = collection.shape();
                // A collection that has shrunk goes back into the record, but not at the size at which it would leave.
                if collection.packed().is_none_or(|packed| packed.len() > PACKED_BYTES_MAX / 2) {
                    return !collection.is_empty();
                }
                collection.take()
            }
            Some(_) | None => change(self.collection(hasher).expect("the caller has checked the type")),
        };
        let (is_left, traits) = (!changed.is_empty(), Traits { shape: changed.shape(), ..self.traits() });
        if !changed.packed().is_some_and(|packed| self.overwrite(&Value::Slice(packed), traits)) {
            self.body = Body::of_collection(self.key(), changed, traits.expire_at);
        }
        is_left
    }

    pub fn set_expire(&mut self, expire_at: Option<Timestamp>) {
        self.set_traits(Traits { expire_at, ..self.traits() });
    }

    fn set_traits(&mut self, traits: Traits) {
        match self.body.big_mut() {
            Some(big) => big.traits = traits,
            None => self.body = Body::new(self.key(), self.value(), traits),
        }
    }

    /// Writes into the string as it is rebuilt elsewhere, which does not make it an edited one.
    pub fn write_part(&mut self, patch: Patch<'_>, traits: Traits) -> Discarded {
        let discarded = self.write(patch);
        self.set_traits(traits);
        discarded
    }

    /// Writes into the string in place. The caller has checked the type.
    pub fn write(&mut self, patch: Patch<'_>) -> Discarded {
        if let Some(Big { content: Content::String(string), traits, .. }) = self.body.big_mut() {
            traits.edited = true;
            return Discarded(Parts::Pieces(string.write(patch)));
        }
        let (key, old) = (self.key(), self.value());
        let old = old.as_slice().expect("only a big record has pieces");
        let traits = Traits { expire_at: self.expire_at(), edited: true, shape: Shape::STRING };
        let length = old.len().max(patch.end());
        let body = if length <= PACKED_BYTES_MAX {
            let mut value = Vec::with_capacity(length);
            value.extend_from_slice(old);
            patch.write_to_short(&mut value);
            Body::new(key, Value::Slice(&value), traits)
        } else {
            let mut value = SharedValue::from(Bytes::copy_from_slice(old));
            value.write(patch);
            Body::new(key, Value::Shared(value), traits)
        };
        self.replace_body(body)
    }

    /// Moves the record's allocations for defragmentation. False if the next step has to go on with this record.
    pub(in crate::keyspace) fn relocate(&mut self, relocation: &mut Relocation, element: &mut ElementCursor) -> bool {
        let large = match &mut self.body {
            Body::Inline { bytes, .. } => {
                relocation.relocate(bytes, |bytes| span_of(&**bytes), |bytes| bytes.clone());
                return true;
            }
            Body::Large(large) => large,
        };
        // These clones are shallow.
        relocation.relocate(large, |large| span_of(&**large), |large| large.clone());
        match &mut large[0] {
            Large::Packed(bytes) => relocation.relocate_slice(bytes),
            Large::Big(big) => {
                relocation.relocate(big, |big| span_of(&**big), |big| big.clone());
                relocation.relocate_bytes(&mut big.key);
                match &mut big.content {
                    Content::String(string) => string.relocate(relocation),
                    Content::Collection(collection) => {
                        relocation.relocate(collection, |boxed| span_of(&**boxed), |boxed| Box::new(boxed.take()));
                        while element.part < collection.parts().len() {
                            if let Some(rank) = collection.part_mut(element.part).relocate(relocation, element.rank) {
                                element.rank = rank;
                                return false;
                            }
                            *element = ElementCursor { part: element.part + 1, rank: 0 };
                        }
                    }
                }
            }
        }
        !relocation.wants_another_visit()
    }

    pub fn discard(self) -> Discarded {
        Discarded(Parts::Body(self.body))
    }

    fn replace_body(&mut self, body: Body) -> Discarded {
        Discarded(Parts::Body(std::mem::replace(&mut self.body, body)))
    }
}

impl Traits {
    pub fn of_flags(flags: u8, expire_at: Option<Timestamp>) -> Self {
        Self { expire_at, edited: flags & FLAG_EDITED != 0, shape: Shape::of_flags(flags) }
    }

    pub fn flags(self) -> u8 {
        let expires = if self.expire_at.is_some() { FLAG_EXPIRES } else { 0 };
        self.shape.flags() | expires | if self.edited { FLAG_EDITED } else { 0 }
    }

    fn expiry_bytes(self) -> usize {
        if self.expire_at.is_some() { EXPIRY_BYTES } else { 0 }
    }
}

impl Discarded {
    pub fn is_slow_to_free(&self) -> bool {
        match &self.0 {
            Parts::Body(body) => matches!(body.view(), View::Big(_)),
            Parts::Pieces(pieces) => !pieces.is_empty(),
        }
    }

    /// Frees everything but a big collection, which is returned.
    pub fn into_collection(mut self) -> Option<Collection> {
        let Parts::Body(body) = &mut self.0 else { return None };
        match &mut body.big_mut()?.content {
            Content::Collection(collection) => Some(collection.take()),
            Content::String(_) => None,
        }
    }
}

impl Body {
    #[inline]
    fn view(&self) -> View<'_> {
        match self {
            Self::Inline { bytes, key_bytes, flags } => {
                View::Flat(Flat { bytes, key_bytes: usize::from(*key_bytes), flags: *flags })
            }
            Self::Large(large) => large[0].view(),
        }
    }

    fn big_mut(&mut self) -> Option<&mut Big> {
        let Self::Large(large) = self else { return None };
        match &mut large[0] {
            Large::Big(big) => Some(big),
            Large::Packed(_) => None,
        }
    }

    /// `value` is a string, or the leaf of a small collection.
    fn new(key: &[u8], value: Value<'_>, traits: Traits) -> Self {
        Self::flat(key, &value, traits).unwrap_or_else(|| Self::big(Bytes::copy_from_slice(key), value, traits))
    }

    fn of_collection(key: &[u8], collection: Collection, expire_at: Option<Timestamp>) -> Self {
        let traits = Traits { expire_at, edited: false, shape: collection.shape() };
        collection.packed().and_then(|packed| Self::flat(key, &Value::Slice(packed), traits)).unwrap_or_else(|| {
            let (key, content) = (Bytes::copy_from_slice(key), Content::Collection(Box::new(collection)));
            Self::Large([Large::Big(Box::new(Big { key, content, traits }))].into())
        })
    }

    fn big(key: Bytes, value: Value<'_>, traits: Traits) -> Self {
        let string = match (value.as_slice(), &value) {
            (Some(bytes), Value::Shared(_)) if bytes.len() < SHARE_BYTES_MIN => Bytes::copy_from_slice(bytes).into(),
            (_, _) => value.into_shared(),
        };
        Self::Large([Large::Big(Box::new(Big { key, content: Content::String(string), traits }))].into())
    }

    /// `None` if it would be too large. Room for an expiry is always counted, so setting one never changes the answer.
    fn flat(key: &[u8], value: &Value<'_>, traits: Traits) -> Option<Self> {
        let value = value.as_slice()?;
        if PACKED_HEADER_BYTES + key.len() + value.len() + EXPIRY_BYTES > PACKED_BYTES_MAX {
            return None;
        }
        let (length, flags) = (key.len() + value.len() + traits.expiry_bytes(), traits.flags());
        let is_inline = length <= INLINE_BYTES_MAX;
        let mut bytes = Vec::with_capacity(length + if is_inline { 0 } else { PACKED_HEADER_BYTES });
        if !is_inline {
            bytes.push(flags);
            bytes.extend_from_slice(&(key.len() as u16).to_le_bytes());
        }
        bytes.extend_from_slice(key);
        bytes.extend_from_slice(value);
        if let Some(expire_at) = traits.expire_at {
            bytes.extend_from_slice(&expire_at.0.to_le_bytes());
        }
        Some(if is_inline {
            Self::Inline { bytes: FixedArray::from_vec_trunc(bytes), key_bytes: key.len() as u8, flags }
        } else {
            Self::Large([Large::Packed(bytes.into())].into())
        })
    }
}

impl Large {
    fn view(&self) -> View<'_> {
        match self {
            Self::Packed(bytes) => {
                let key_bytes = usize::from(u16::from_le_bytes([bytes[1], bytes[2]]));
                View::Flat(Flat { bytes: &bytes[PACKED_HEADER_BYTES..], key_bytes, flags: bytes[0] })
            }
            Self::Big(big) => View::Big(big),
        }
    }

    fn memory_bytes(&self) -> usize {
        match self {
            Self::Packed(bytes) => allocated(ARC_BYTES + bytes.len()),
            Self::Big(big) => {
                let content_bytes = match &big.content {
                    Content::String(string) => allocated(string.memory_bytes()),
                    Content::Collection(collection) => collection.memory_bytes(),
                };
                allocated(size_of::<Big>()) + COUNTS_BYTES + allocated(big.key.len()) + content_bytes
            }
        }
    }
}

impl Big {
    fn collection(&self) -> Option<&Collection> {
        match &self.content {
            Content::Collection(collection) => Some(collection),
            Content::String(_) => None,
        }
    }

    fn next_expiry(&self) -> Option<Timestamp> {
        self.collection().and_then(Collection::next_expiry).into_iter().chain(self.traits.expire_at).min()
    }
}

impl<'a> Flat<'a> {
    fn key(self) -> &'a [u8] {
        &self.bytes[..self.key_bytes]
    }

    fn value(self) -> &'a [u8] {
        let expiry_bytes = if self.flags & FLAG_EXPIRES != 0 { EXPIRY_BYTES } else { 0 };
        &self.bytes[self.key_bytes..self.bytes.len() - expiry_bytes]
    }

    fn expire_at(self) -> Option<Timestamp> {
        if self.flags & FLAG_EXPIRES == 0 {
            return None;
        }
        self.bytes.last_chunk().map(|field| Timestamp(i64::from_le_bytes(*field)))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn record(value: &[u8], expire_at: Option<i64>) -> Record {
        Record::new(7, AccessMark::default(), b"key", Value::Slice(value), traits(expire_at, false))
    }

    fn traits(expire_at: Option<i64>, edited: bool) -> Traits {
        Traits { expire_at: expire_at.map(Timestamp), edited, shape: Shape::STRING }
    }

    #[test]
    fn a_value_of_the_same_length_goes_in_the_old_ones_place() {
        for (before, after) in [(None, None), (Some(5), Some(9)), (None, Some(9)), (Some(5), None)] {
            for length in [0, 1, 64, INLINE_BYTES_MAX, PACKED_BYTES_MAX, 2 * PACKED_BYTES_MAX] {
                let mut changed = record(&vec![b'o'; length], before);
                let copy = changed.clone();
                let value = vec![b'n'; length];
                let discarded = changed.set_value(Value::Slice(&value), traits(after, true));
                let small = EXPIRY_BYTES + 3 + length <= INLINE_BYTES_MAX;
                assert_eq!(discarded.is_none(), small && before.is_some() == after.is_some(), "{length}");
                assert_eq!(changed.key(), b"key");
                assert_eq!(changed.value().as_slice(), Some(&value[..]));
                assert_eq!(changed.traits(), traits(after, true));
                assert_eq!(copy.value().as_slice(), Some(&vec![b'o'; length][..]), "a copy has its own");
            }
        }
        let mut changed = record(b"four", None);
        assert!(changed.set_value(Value::Slice(b"three"), Traits::default()).is_some());
        assert_eq!(changed.value().as_slice(), Some(&b"three"[..]));
    }
}
