//! A record: one key with its value, its expiry and its access mark. Hot path.
//!
//! A record takes 20 bytes in its sub-table. `body.rs` draws what it points to.

use std::sync::Arc;

use bytes::Bytes;
use kvorum_runtime::clock::Timestamp;
use kvorum_runtime::meter;
use small_fixed_array::FixedArray;
use smallvec::SmallVec;

use crate::collection::{Collection, MemberHasher};
use crate::memory::{AccessMark, ElementCursor, Relocation, allocated, span_of};
use crate::shape::{Shape, ValueType};
use crate::storage::body::{Big, Body, Content, FLAG_EDITED, Large, PACKED_BYTES_MAX, Traits, View};
use crate::storage::prefetch::prefetch;
use crate::storage::rope::{Patch, Piece, SharedValue};
use crate::storage::stub::Stub;
use crate::terms::Value;
use crate::tree::{Packed, Tree};

/// Spare capacity for a typical element, which a write to an inline collection may add to its copy.
const WRITE_SPARE_BYTES: usize = 96;
/// The cache lines that are prefetched of an inline and of a packed body. The processor goes on by itself behind them.
const INLINE_LINES: usize = 4;
const PACKED_LINES: usize = 16;
/// A record's place in its sub-table, with its share of the spare places there.
pub(super) const PLACE_BYTES: usize = size_of::<Record>() + 3;

const _: () = assert!(size_of::<Record>() == 20);

#[derive(Debug, Clone)]
pub struct Record {
    pub(super) body: Body,
    /// Upper half of the key's hash: the order of records, sub-tables and SCAN. Stored so that no split or search
    /// hashes a (possibly huge) key again under the lock.
    pub hash: u32,
    pub mark: AccessMark,
}

/// What was taken out of the keyspace, for the graveyard.
#[derive(Debug)]
pub struct Discarded(Parts);

#[derive(Debug)]
enum Parts {
    Body(Body),
    Pieces(Vec<Piece>),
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
    #[inline]
    pub(crate) fn warm(&self) {
        match &self.body {
            Body::Inline { bytes, .. } => prefetch(&**bytes, INLINE_LINES),
            Body::Large(large) => prefetch(&**large, 1),
            Body::Cold { stub, .. } => prefetch(&**stub, 1),
        }
    }

    /// Fetches what a large body points to, once [`Self::warm`] has fetched the body.
    pub(crate) fn warm_content(&self) {
        let Body::Large(large) = &self.body else { return };
        match &large[0] {
            Large::Packed(block) => prefetch(&**block, PACKED_LINES),
            Large::Big(big) => prefetch(&**big, INLINE_LINES),
        }
    }

    /// False if a clone copies all of the record.
    pub(crate) fn can_be_shared(&self) -> bool {
        matches!(self.body, Body::Large(_))
    }

    /// The key to keep: a large one by reference count.
    pub fn shared_key(&self) -> Bytes {
        match self.body.view() {
            View::Flat(flat) => Bytes::copy_from_slice(flat.key()),
            View::Big(big) => big.key.clone(),
        }
    }

    /// The string; one with its own allocation by reference count. For a collection the result means nothing.
    ///
    /// § A cold string is read from the disk here, so every caller is right without knowing of stubs. Code that runs on
    /// a worker fetches such strings first.
    #[inline]
    pub fn value(&self) -> Value<'_> {
        match self.body.view() {
            View::Flat(_) if let Some(place) = self.place() => place.read(),
            View::Flat(flat) => Value::Slice(flat.value()),
            View::Big(Big { content: Content::String(string), .. }) => Value::Shared(string.clone()),
            View::Big(Big { content: Content::Collection(_), .. }) => Value::Slice(&[]),
        }
    }

    /// The length of [`Self::value`].
    pub fn value_len(&self) -> usize {
        match self.body.view() {
            View::Flat(flat) => self.place().map_or_else(|| flat.value().len(), |place| place.bytes().len()),
            View::Big(Big { content: Content::String(string), .. }) => string.len(),
            View::Big(Big { content: Content::Collection(_), .. }) => 0,
        }
    }

    /// A clone of the collection; `None` for a string.
    pub fn collection(&self, hasher: MemberHasher) -> Option<Collection> {
        match self.body.view() {
            View::Flat(flat) if Shape::of_flags(flat.flags) == Shape::STRING => None,
            View::Flat(flat) => Some(Collection::of_leaf(Shape::of_flags(flat.flags), hasher, self.body.leaf(0))),
            View::Big(big) => big.collection().cloned(),
        }
    }

    /// The elements of a collection that lies inside the record, without the copy that [`Self::collection`] may make.
    pub(crate) fn packed(&self) -> Option<(Shape, Packed<'_>)> {
        let View::Flat(flat) = self.body.view() else { return None };
        let shape = Shape::of_flags(flat.flags);
        (shape != Shape::STRING).then(|| (shape, Packed::new(flat.value())))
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

    /// Whether this is a set or a sorted set without an expiry.
    pub fn is_persistent_set(&self) -> bool {
        matches!(self.shape().value_type(), ValueType::Set | ValueType::SortedSet) && self.expire_at().is_none()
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
            Body::Cold { stub, flags } => PLACE_BYTES + stub[0].hot_bytes(*flags),
        }
    }

    /// The part of [`Self::memory_bytes`] that a clone allocates again.
    pub(crate) fn clone_bytes(&self) -> usize {
        match (&self.body, self.body.view()) {
            (Body::Inline { bytes, .. }, _) => allocated(bytes.len().into()),
            (Body::Cold { stub, .. }, _) => Stub::memory_bytes(stub[0].head.len().into()),
            (Body::Large(_), View::Flat(_)) => size_of::<Large>(),
            (Body::Large(_), View::Big(_)) => {
                size_of::<Large>() + allocated(size_of::<Big>()) + allocated(size_of::<Collection>())
            }
        }
    }

    /// The part of [`Self::memory_bytes`] that a clone shares now, and that a write would have to copy.
    pub(crate) fn shared_bytes(&self) -> usize {
        let Body::Large(large) = &self.body else { return 0 };
        match &large[0] {
            Large::Packed(block) => block.len() * usize::from(Arc::strong_count(block) > 1),
            Large::Big(big) => match &big.content {
                Content::String(string) => string.shared_bytes(),
                Content::Collection(collection) => collection.parts().iter().map(Tree::shared_bytes).sum(),
            },
        }
    }

    /// A small string of the old one's length is written over it, which saves fetching another allocation's memory.
    /// False if nothing was written. Nothing that the keyspace counts changes.
    #[inline]
    pub fn overwrite(&mut self, value: &Value<'_>, traits: Traits) -> bool {
        let (Body::Inline { bytes, key_bytes, flags }, Some(value)) = (&mut self.body, value.as_slice()) else {
            return false;
        };
        let rest = &mut bytes.as_slice_mut()[usize::from(*key_bytes)..];
        let expiry_bytes = traits.expiry_bytes();
        if (*flags ^ traits.flags()) & !FLAG_EDITED != 0 || rest.len() != value.len() + expiry_bytes {
            return false;
        }
        let (expiry, old) = rest.split_at_mut(expiry_bytes);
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
        if let Some(Big { content: Content::Collection(collection), traits, .. }) = self.body.big_mut() {
            // Moved out, not cloned: trees that nobody else holds are changed in place.
            **collection = change(collection.take());
            traits.shape = collection.shape();
            let is_left = !collection.is_empty();
            // A collection that has shrunk goes back into the record, but not at the size at which it would leave.
            if collection.sole_leaf().is_some_and(|leaf| leaf.packed().len() <= PACKED_BYTES_MAX / 2) {
                let shrunk = collection.take();
                let expire_at = traits.expire_at;
                self.body = Body::of_collection(self.key(), shrunk, expire_at);
            }
            return is_left;
        }
        let traits = self.traits();
        assert_ne!(traits.shape, Shape::STRING, "the caller has checked the type");
        let key = SmallVec::<u8, 128>::from(self.key());
        let leaf = self.body.leaf(WRITE_SPARE_BYTES);
        if matches!(self.body, Body::Large(_)) {
            // The leaf is the packed body, and can be changed in place only if the record lets go of it.
            self.body = Body::Inline { bytes: FixedArray::new(), key_bytes: 0, flags: 0 };
        }
        let changed = change(Collection::of_leaf(traits.shape, hasher, leaf));
        let is_left = !changed.is_empty();
        let traits = Traits { shape: changed.shape(), ..traits };
        if !changed.sole_leaf().is_some_and(|leaf| self.overwrite(&Value::Slice(leaf.packed()), traits)) {
            self.body = Body::of_collection(&key, changed, traits.expire_at);
        }
        is_left
    }

    pub fn set_expire(&mut self, expire_at: Option<Timestamp>) {
        self.set_traits(Traits { expire_at, ..self.traits() });
    }

    pub(crate) fn set_traits(&mut self, traits: Traits) {
        if let Some(big) = self.body.big_mut() {
            big.traits = traits;
        } else if let Some(at) = traits.expire_at.filter(|_| traits.flags() == self.traits().flags())
            && let Some(field) = self.body.expiry_mut()
        {
            field.copy_from_slice(&at.0.to_le_bytes());
        } else if let Some(place) = self.place() {
            self.body = self.cold_body(place.clone(), traits);
        } else {
            // The holder pays for the old body; see `versions.rs`.
            meter::note_unfreed(self.shared_bytes());
            self.body = Body::new(self.key(), self.value(), traits);
        }
    }

    /// Writes into the string as it is rebuilt elsewhere, which does not make it an edited one.
    pub fn write_part(&mut self, patch: Patch<'_>, traits: Traits) -> Discarded {
        // An empty part carries only the traits, and a stub stays cold for it.
        let discarded = if patch.end() == 0 { Discarded(Parts::Pieces(Vec::new())) } else { self.write(patch) };
        self.set_traits(traits);
        discarded
    }

    /// Writes into the string in place. The caller has checked the type.
    pub fn write(&mut self, patch: Patch<'_>) -> Discarded {
        if self.place().is_some() {
            *self = self.warmed(self.value().into_shared().to_bytes());
        }
        if let Some(Big { content: Content::String(string), traits, .. }) = self.body.big_mut() {
            traits.edited = true;
            return Discarded(Parts::Pieces(string.write(patch)));
        }
        let key = self.key();
        let old = self.value();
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
    pub(crate) fn relocate(&mut self, relocation: &mut Relocation, element: &mut ElementCursor) -> bool {
        let large = match &mut self.body {
            Body::Inline { bytes, .. } => {
                relocation.relocate(bytes, |bytes| span_of(&**bytes), |bytes| bytes.clone());
                return true;
            }
            Body::Large(large) => large,
            Body::Cold { stub, .. } => {
                relocation.relocate(stub, |stub| span_of(&**stub), |stub| stub.clone());
                relocation.relocate(&mut stub[0].head, |head| span_of(&**head), |head| head.clone());
                return true;
            }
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

impl Discarded {
    pub fn is_slow_to_free(&self) -> bool {
        match &self.0 {
            Parts::Body(body) => matches!(body.view(), View::Big(_)),
            Parts::Pieces(pieces) => !pieces.is_empty(),
        }
    }

    /// The memory that another holder keeps when this is dropped. A big collection's trees are left out.
    #[inline]
    pub fn unfreed_bytes(&self) -> usize {
        match &self.0 {
            Parts::Body(Body::Large(large)) => match &large[0] {
                Large::Packed(block) => block.len() * usize::from(Arc::strong_count(block) > 1),
                Large::Big(big) => match &big.content {
                    Content::String(string) => string.unfreed_bytes(),
                    Content::Collection(_) => 0,
                },
            },
            Parts::Body(Body::Inline { .. } | Body::Cold { .. }) => 0,
            Parts::Pieces(pieces) => pieces.iter().map(Piece::shared_bytes).sum(),
        }
    }

    /// The length of the pieces that an edit has replaced, and that had no memory of their own.
    pub fn sliced_bytes(&self) -> usize {
        match &self.0 {
            Parts::Body(_) => 0,
            Parts::Pieces(pieces) => pieces.iter().map(Piece::sliced_bytes).sum(),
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

#[cfg(test)]
mod tests {
    use super::*;
    use crate::storage::body::{EXPIRY_BYTES, INLINE_BYTES_MAX};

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
