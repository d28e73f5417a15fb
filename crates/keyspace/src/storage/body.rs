//! How one key, its value and its expiry lie in memory. Hot path.
//!
//! The body of a record is a stub (`stub.rs`), or has one of three forms, by size:
//! ```text
//! Inline   up to 255 bytes   key | expire_at i64, if flagged | value       flags and key length are in the record
//! Packed   up to 4 KiB       head length u16 | flags u8 | the same         shared, so copying a sub-table stays cheap
//! Big      key and value apart: a string as `rope.rs` says, or a collection's trees
//! ```
//! The value of an inline or packed record is a string's bytes or a small collection's only leaf. Everything ahead of a
//! packed value is its *head*. A leaf can carry such a head (`tree/leaf.rs`), so a packed collection is read and
//! changed where it lies.

use std::sync::Arc;

use bytes::Bytes;
use kvorum_runtime::clock::Timestamp;
use small_fixed_array::FixedArray;

use crate::collection::Collection;
use crate::memory::{ARC_BYTES, allocated};
use crate::shape::Shape;
use crate::storage::rope::SharedValue;
use crate::storage::stub::Stub;
use crate::terms::Value;
use crate::tree::{Leaf, Packed};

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
pub(super) const EXPIRY_BYTES: usize = 8;
/// The reference counts that `Bytes` allocates for a big record's key and string.
const COUNTS_BYTES: usize = 64;

#[derive(Debug, Clone)]
pub(super) enum Body {
    Inline {
        bytes: FixedArray<u8, u8>,
        key_bytes: u8,
        flags: u8,
    },
    /// An array of one. Unlike a `Box` it needs no alignment, which would make every record 24 bytes.
    Large(FixedArray<Large, u8>),
    /// An array of one, too.
    Cold {
        stub: FixedArray<Stub, u8>,
        flags: u8,
    },
}

#[derive(Debug, Clone)]
pub(super) enum Large {
    Packed(Arc<[u8]>),
    Big(Box<Big>),
}

#[derive(Debug, Clone)]
pub(super) struct Big {
    pub key: Bytes,
    pub content: Content,
    pub traits: Traits,
}

#[derive(Debug, Clone)]
pub(super) enum Content {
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

/// The two ways to read a body.
pub(super) enum View<'a> {
    Flat(Flat<'a>),
    Big(&'a Big),
}

/// An inline or packed body, or a stub, whose value shows as empty.
#[derive(Clone, Copy)]
pub(super) struct Flat<'a> {
    bytes: &'a [u8],
    key_bytes: usize,
    pub flags: u8,
}

impl Traits {
    pub fn of_flags(flags: u8, expire_at: Option<Timestamp>) -> Self {
        Self { expire_at, edited: flags & FLAG_EDITED != 0, shape: Shape::of_flags(flags) }
    }

    pub fn flags(self) -> u8 {
        let expires = if self.expire_at.is_some() { FLAG_EXPIRES } else { 0 };
        self.shape.flags() | expires | if self.edited { FLAG_EDITED } else { 0 }
    }

    /// Appends the flags as snapshots and moves store them, with `others` set too.
    pub fn store_flags(self, others: u8, out: &mut Vec<u8>) {
        out.push(self.flags() | others);
        out.extend(self.shape.further_number());
    }

    pub(super) fn expiry_bytes(self) -> usize {
        if self.expire_at.is_some() { EXPIRY_BYTES } else { 0 }
    }
}

impl Body {
    #[inline]
    pub(super) fn view(&self) -> View<'_> {
        match self {
            Self::Inline { bytes, key_bytes, flags } => {
                View::Flat(Flat { bytes, key_bytes: usize::from(*key_bytes), flags: *flags })
            }
            Self::Large(large) => large[0].view(),
            Self::Cold { stub, flags } => View::Flat(stub[0].view(*flags)),
        }
    }

    pub(super) fn big_mut(&mut self) -> Option<&mut Big> {
        let Self::Large(large) = self else { return None };
        match &mut large[0] {
            Large::Big(big) => Some(big),
            Large::Packed(_) => None,
        }
    }

    /// The leaf of an inline or packed collection. A packed one is shared, and an inline one copied with spare
    /// capacity.
    pub(super) fn leaf(&self, spare_bytes: usize) -> Leaf {
        match (self, self.view()) {
            (Self::Large(large), _) if let Large::Packed(block) = &large[0] => Leaf(block.clone()),
            (_, View::Flat(flat)) => Leaf::from_packed(flat.value(), spare_bytes),
            (_, View::Big(_)) => unreachable!("a big collection has its own trees"),
        }
    }

    /// The expiry of an inline or packed body that has one; `None` if the body is shared.
    pub(super) fn expiry_mut(&mut self) -> Option<&mut [u8]> {
        match self {
            Self::Inline { bytes, key_bytes, .. } => {
                bytes.as_slice_mut()[usize::from(*key_bytes)..].get_mut(..EXPIRY_BYTES)
            }
            Self::Cold { stub, .. } => stub[0].head.last_chunk_mut::<EXPIRY_BYTES>().map(|field| &mut field[..]),
            Self::Large(large) => {
                let Large::Packed(block) = &mut large[0] else { return None };
                let end = head_end(block);
                Arc::get_mut(block)?.get_mut(end - EXPIRY_BYTES..end)
            }
        }
    }

    /// `value` is a string, or the leaf of a small collection.
    pub(super) fn new(key: &[u8], value: Value<'_>, traits: Traits) -> Self {
        Self::flat(key, &value, traits).unwrap_or_else(|| Self::big(Bytes::copy_from_slice(key), value, traits))
    }

    pub(super) fn of_collection(key: &[u8], collection: Collection, expire_at: Option<Timestamp>) -> Self {
        let traits = Traits { expire_at, edited: false, shape: collection.shape() };
        let flat = collection.sole_leaf().and_then(|leaf| {
            let is_inline = key.len() + traits.expiry_bytes() + leaf.packed().len() <= INLINE_BYTES_MAX;
            if !is_inline && is_head_of(leaf.head(), key, traits) && fits_packed(key, leaf.packed().len()) {
                Some(Self::Large([Large::Packed(leaf.0.clone())].into()))
            } else {
                Self::flat(key, &Value::Slice(leaf.packed()), traits)
            }
        });
        flat.unwrap_or_else(|| {
            let key = Bytes::copy_from_slice(key);
            let content = Content::Collection(Box::new(collection));
            Self::Large([Large::Big(Box::new(Big { key, content, traits }))].into())
        })
    }

    pub(super) fn big(key: Bytes, value: Value<'_>, traits: Traits) -> Self {
        let string = match (value.as_slice(), &value) {
            (Some(bytes), Value::Shared(_)) if bytes.len() < SHARE_BYTES_MIN => Bytes::copy_from_slice(bytes).into(),
            (_, _) => value.into_shared(),
        };
        Self::Large([Large::Big(Box::new(Big { key, content: Content::String(string), traits }))].into())
    }

    /// `None` if it would be too large.
    pub(super) fn flat(key: &[u8], value: &Value<'_>, traits: Traits) -> Option<Self> {
        let value = value.as_slice().filter(|value| fits_packed(key, value.len()))?;
        let length = key.len() + traits.expiry_bytes() + value.len();
        let flags = traits.flags();
        let is_inline = length <= INLINE_BYTES_MAX;
        let mut bytes = Vec::with_capacity(length + if is_inline { 0 } else { PACKED_HEADER_BYTES });
        if !is_inline {
            bytes.extend_from_slice(&((1 + key.len() + traits.expiry_bytes()) as u16).to_le_bytes());
            bytes.push(flags);
        }
        bytes.extend_from_slice(key);
        if let Some(expire_at) = traits.expire_at {
            bytes.extend_from_slice(&expire_at.0.to_le_bytes());
        }
        bytes.extend_from_slice(value);
        Some(if is_inline {
            Self::Inline { bytes: FixedArray::from_vec_trunc(bytes), key_bytes: key.len() as u8, flags }
        } else {
            Self::Large([Large::Packed(bytes.into())].into())
        })
    }
}

impl Large {
    pub(super) fn view(&self) -> View<'_> {
        match self {
            Self::Packed(block) => {
                let flags = block[PACKED_HEADER_BYTES - 1];
                let key_bytes = head_end(block) - PACKED_HEADER_BYTES - expiry_bytes(flags);
                View::Flat(Flat { bytes: &block[PACKED_HEADER_BYTES..], key_bytes, flags })
            }
            Self::Big(big) => View::Big(big),
        }
    }

    pub(super) fn memory_bytes(&self) -> usize {
        match self {
            Self::Packed(bytes) => allocated(ARC_BYTES + bytes.len()),
            Self::Big(big) => {
                let content_bytes = match &big.content {
                    Content::String(string) => allocated(string.memory_bytes()),
                    Content::Collection(collection) => collection.memory_bytes(),
                };
                big_bytes(&big.key) + content_bytes
            }
        }
    }
}

impl Stub {
    fn view(&self, flags: u8) -> Flat<'_> {
        Flat { bytes: &self.head, key_bytes: usize::from(self.head.len()) - expiry_bytes(flags), flags }
    }

    /// § A stub counts as the body that it stands for, so `maxmemory` bounds the same data on every replica.
    #[inline(never)]
    pub(super) fn hot_bytes(&self, flags: u8) -> usize {
        let key = self.view(flags).key();
        let value_bytes = self.place.bytes().len();
        match usize::from(self.head.len()) + value_bytes {
            bytes @ ..=INLINE_BYTES_MAX => allocated(bytes),
            bytes if fits_packed(key, value_bytes) => {
                size_of::<Large>() + allocated(ARC_BYTES + PACKED_HEADER_BYTES + bytes)
            }
            _ => size_of::<Large>() + big_bytes(key) + allocated(value_bytes + self.spare_bytes as usize),
        }
    }
}

impl Big {
    pub(super) fn collection(&self) -> Option<&Collection> {
        match &self.content {
            Content::Collection(collection) => Some(collection),
            Content::String(_) => None,
        }
    }

    pub(super) fn next_expiry(&self) -> Option<Timestamp> {
        self.collection().and_then(Collection::next_expiry).into_iter().chain(self.traits.expire_at).min()
    }
}

impl<'a> Flat<'a> {
    pub(super) fn key(self) -> &'a [u8] {
        &self.bytes[..self.key_bytes]
    }

    #[inline]
    pub(super) fn value(self) -> &'a [u8] {
        let rest = &self.bytes[self.key_bytes + expiry_bytes(self.flags)..];
        if Shape::of_flags(self.flags) == Shape::STRING { rest } else { Packed::trim(rest) }
    }

    pub(super) fn expire_at(self) -> Option<Timestamp> {
        if self.flags & FLAG_EXPIRES == 0 {
            return None;
        }
        self.bytes[self.key_bytes..].first_chunk().map(|field| Timestamp(i64::from_le_bytes(*field)))
    }
}

fn expiry_bytes(flags: u8) -> usize {
    if flags & FLAG_EXPIRES == 0 { 0 } else { EXPIRY_BYTES }
}

/// What a big body takes beside its content.
fn big_bytes(key: &[u8]) -> usize {
    allocated(size_of::<Big>()) + COUNTS_BYTES + allocated(key.len())
}

/// Space for an expiry is always counted, so setting one never changes the answer.
fn fits_packed(key: &[u8], value_bytes: usize) -> bool {
    PACKED_HEADER_BYTES + key.len() + EXPIRY_BYTES + value_bytes <= PACKED_BYTES_MAX
}

/// Where the value of a packed body begins.
fn head_end(block: &[u8]) -> usize {
    2 + usize::from(u16::from_le_bytes([block[0], block[1]]))
}

/// § A leaf may carry the head of any record that it has been in, as after COPY or RENAME.
fn is_head_of(head: &[u8], key: &[u8], traits: Traits) -> bool {
    let expiry = traits.expire_at.map(|at| at.0.to_le_bytes());
    let rest = head.strip_prefix(&[traits.flags()]).and_then(|rest| rest.strip_prefix(key));
    rest.is_some_and(|rest| expiry.map_or(rest.is_empty(), |expiry| *rest == expiry))
}
