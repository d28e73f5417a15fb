//! The record of a cold string: its key and expiry, and the place of its bytes. See `keyspace/cold/`.

use std::sync::atomic::{AtomicU16, Ordering::Relaxed};

use bytes::Bytes;
use small_fixed_array::FixedArray;

use crate::cold::{Fetch, Place, SPILLED_BYTES_MAX, SPILLED_KEY_BYTES_MAX, Urgency};
use crate::memory::allocated;
use crate::shape::Shape;
use crate::storage::body::{Big, Body, Content, Large, Traits, View};
use crate::storage::record::{PLACE_BYTES, Record};
use crate::storage::rope::SharedValue;
use crate::terms::Value;

/// Set in `Stub::read_period` once the string has been read.
const WAS_READ: u16 = 1 << 15;

const _: () = assert!(size_of::<Stub>() <= 48);

#[derive(Debug)]
pub(super) struct Stub {
    /// The key, and the expiry if the body's flags say so.
    pub head: FixedArray<u8, u16>,
    pub place: Place,
    /// An edited string's spare capacity, which counts as its memory.
    pub spare_bytes: u32,
    read_period: AtomicU16,
}

impl Clone for Stub {
    fn clone(&self) -> Self {
        let read_period = self.read_period.load(Relaxed).into();
        Self { head: self.head.clone(), place: self.place.clone(), spare_bytes: self.spare_bytes, read_period }
    }
}

impl Stub {
    /// What the stub really takes.
    pub fn memory_bytes(head_bytes: usize) -> usize {
        allocated(size_of::<Self>()) + allocated(head_bytes)
    }
}

impl Place {
    /// Blocks.
    #[cold]
    pub(super) fn read(&self) -> Value<'static> {
        Value::Shared(Fetch::begin(vec![self.clone()], Urgency::Awaited).wait().swap_remove(0).into())
    }
}

impl Record {
    /// `None` unless this is a stub.
    #[inline]
    pub(crate) fn place(&self) -> Option<&Place> {
        if let Body::Cold { stub, .. } = &self.body { Some(&stub[0].place) } else { None }
    }

    /// False for a stub, and for a string with zeros that take no memory.
    pub(crate) fn can_spill(&self, bytes_min: usize) -> bool {
        self.place().is_none()
            && self.shape() == Shape::STRING
            && (bytes_min..=SPILLED_BYTES_MAX).contains(&self.value_len())
            && self.key().len() <= SPILLED_KEY_BYTES_MAX
            && self.big_string().is_none_or(SharedValue::is_solid)
    }

    /// How much less memory the string takes as a stub.
    pub(crate) fn saved_bytes(&self) -> u64 {
        let stub_bytes = PLACE_BYTES + Stub::memory_bytes(self.key().len() + self.traits().expiry_bytes());
        self.memory_bytes().saturating_sub(stub_bytes).max(1) as u64
    }

    /// The stub of this string, or this stub with another place.
    pub(crate) fn cooled(&self, place: Place) -> Self {
        Self { body: self.cold_body(place, self.traits()), hash: self.hash, mark: self.mark.clone() }
    }

    /// This stub with its string.
    pub(crate) fn warmed(&self, value: Bytes) -> Self {
        let traits = self.traits();
        let spare_bytes = self.spare_bytes();
        let body = Body::flat(self.key(), &Value::Slice(&value), traits).unwrap_or_else(|| {
            let content = Content::String(SharedValue::with_spare(value, spare_bytes as usize));
            Body::Large([Large::Big(Box::new(Big { key: self.shared_key(), content, traits }))].into())
        });
        Self { body, hash: self.hash, mark: self.mark.clone() }
    }

    /// Whether this record is known to hold the string of `other`, without a read or a long comparison.
    pub(crate) fn has_string_of(&self, other: &Self) -> bool {
        if self.place().is_some() || other.place().is_some() {
            return self.place() == other.place();
        }
        match (self.value(), other.value()) {
            _ if self.shape() != other.shape() => false,
            (Value::Slice(own), Value::Slice(other)) => std::ptr::eq(own, other) || own == other,
            (Value::Shared(own), Value::Shared(other)) => own.len() == other.len() && own.shares(&other, 0..own.len()),
            (Value::Slice(_), Value::Shared(_)) | (Value::Shared(_), Value::Slice(_)) => false,
        }
    }

    /// Notes a read of a stub. True if the last read was in this period or the one before.
    pub(crate) fn is_read_again(&self, period: u16) -> bool {
        let Body::Cold { stub, .. } = &self.body else { return false };
        let last = stub[0].read_period.swap(period | WAS_READ, Relaxed);
        last == period | WAS_READ || last == period.wrapping_sub(1) | WAS_READ
    }

    pub(super) fn cold_body(&self, place: Place, traits: Traits) -> Body {
        let expiry = traits.expire_at.map(|at| at.0.to_le_bytes());
        let head = FixedArray::from_vec_trunc([self.key(), expiry.as_slice().as_flattened()].concat());
        let stub = Stub { head, place, spare_bytes: self.spare_bytes(), read_period: AtomicU16::new(0) };
        Body::Cold { stub: [stub].into(), flags: traits.flags() }
    }

    fn spare_bytes(&self) -> u32 {
        let Body::Cold { stub, .. } = &self.body else {
            return self.big_string().map_or(0, |string| (string.memory_bytes() - string.len()) as u32);
        };
        stub[0].spare_bytes
    }

    fn big_string(&self) -> Option<&SharedValue> {
        let View::Big(Big { content: Content::String(string), .. }) = self.body.view() else { return None };
        Some(string)
    }
}
