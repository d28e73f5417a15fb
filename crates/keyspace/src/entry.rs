//! What a reader sees of one key.

use std::sync::atomic::Ordering::Relaxed;

use bytes::Bytes;
use kvorum_runtime::clock::Timestamp;

use crate::collection::Collection;
use crate::memory::AccessMark;
use crate::shape::{Encoding, Shape, ValueType};
use crate::storage::{Bucket, Record, SharedValue};
use crate::terms::{KeyAddress, Time, Value};
use crate::types::list::List;

/// Longest value Redis embeds in its object header (OBJ_ENCODING_EMBSTR_SIZE_LIMIT).
const EMBSTR_BYTES_MAX: usize = 44;
const I64_DIGITS_MAX: usize = 20;

/// The outcome of a read.
#[derive(Debug)]
pub enum Lookup<'a> {
    Hit(Entry<'a>),
    /// Absent, or past due by the log's own stamp.
    Miss,
    /// § Past due by the clock but not by the log: only an op answered at apply may say that it is gone, or a later
    /// leader with another clock could show it again.
    Due,
}

#[derive(Debug, Clone, Copy)]
pub struct Entry<'a> {
    record: &'a Record,
    bucket: &'a Bucket,
}

/// A value of any type, held without its bucket's lock.
#[derive(Debug, Clone)]
pub enum AnyValue {
    String(SharedValue),
    Collection(Collection),
}

impl<'a> Entry<'a> {
    pub(super) fn new(record: &'a Record, bucket: &'a Bucket) -> Self {
        Self { record, bucket }
    }

    pub(super) fn record(&self) -> &'a Record {
        self.record
    }

    pub(super) fn bucket(&self) -> &'a Bucket {
        self.bucket
    }

    pub fn address(&self) -> KeyAddress {
        KeyAddress { key_slot: self.bucket.key_slot, database: self.bucket.database, hash: self.record.hash }
    }

    pub fn mark(&self) -> &'a AccessMark {
        &self.record.mark
    }

    pub fn key(&self) -> &'a [u8] {
        self.record.key()
    }

    /// The key to keep. § A large one comes by refcount instead of being copied under the lock.
    pub fn shared_key(&self) -> Bytes {
        self.record.shared_key()
    }

    /// The string value, if `is_string`. § A large string is reference-counted: put it in the reply as it is, instead
    /// of copying it under the lock.
    #[inline]
    pub fn value(&self) -> Value<'a> {
        self.record.value()
    }

    pub fn value_len(&self) -> usize {
        self.record.value_len()
    }

    pub fn expire_at(&self) -> Option<Timestamp> {
        self.record.expire_at()
    }

    /// Whether the key, or the last of its elements, has expired by `time`.
    pub fn is_gone_at(&self, time: Timestamp) -> bool {
        self.record.gone_at().is_some_and(|at| at <= time)
    }

    pub fn value_type(&self) -> ValueType {
        self.record.shape().value_type()
    }

    #[inline]
    pub fn is_string(&self) -> bool {
        self.record.shape() == Shape::STRING
    }

    /// A clone of the collection, in O(1); `None` for a string.
    pub fn collection(&self) -> Option<Collection> {
        self.record.collection(self.bucket.member_hasher())
    }

    /// § A large value is shared, not copied under the lock.
    pub fn any_value(&self) -> AnyValue {
        self.collection().map_or_else(|| AnyValue::String(self.value().into_shared()), AnyValue::Collection)
    }

    pub fn encoding(&self) -> Encoding {
        if self.value_type() == ValueType::List {
            self.collection().map_or(Encoding::Listpack, |collection| List::from(collection).encoding())
        } else if !self.is_string() {
            self.record.shape().encoding()
        } else if self.record.traits().edited {
            Encoding::Raw
        } else if self.value_len() <= I64_DIGITS_MAX && self.value().as_slice().is_some_and(is_canonical_i64) {
            Encoding::Int
        } else if self.value_len() <= EMBSTR_BYTES_MAX {
            Encoding::Embstr
        } else {
            Encoding::Raw
        }
    }

    pub fn idle_seconds(&self, now: Timestamp) -> u32 {
        self.record.mark.idle_seconds(now)
    }

    /// The logarithmic access counter as last written.
    pub fn frequency(&self) -> u8 {
        self.record.mark.frequency()
    }

    /// The counter decayed to `now`.
    pub fn frequency_at(&self, now: Timestamp) -> u8 {
        self.record.mark.frequency_at(now)
    }

    /// Notes a read, relaxed, for eviction.
    #[inline]
    pub fn note_read(&self, time: Time) {
        if !time.marking.untouched {
            self.bucket.context.marks.note_read(&self.record.mark, self.address(), time);
        }
    }

    /// Notes that the value is about to be stored under another key too, where it will share this one's memory.
    pub fn note_shared(&self) {
        self.bucket.context.shared_bytes.fetch_add(self.memory_bytes() as u64, Relaxed);
    }

    /// Notes an access in any case.
    pub fn touch(&self, now: Timestamp) {
        self.note_read(Time::new(now, now));
    }

    pub fn memory_bytes(&self) -> usize {
        self.record.memory_bytes()
    }
}

/// Whether the bytes are exactly how an i64 prints, so that Redis stores a number.
fn is_canonical_i64(value: &[u8]) -> bool {
    if value.is_empty() || value.len() > I64_DIGITS_MAX {
        return false;
    }
    let digits = value.strip_prefix(b"-").unwrap_or(value);
    let canonical = match digits {
        [b'0'] => digits.len() == value.len(),
        [b'1'..=b'9', ..] => true,
        [] | [_, ..] => false,
    };
    canonical && std::str::from_utf8(value).is_ok_and(|text| text.parse::<i64>().is_ok())
}

#[cfg(test)]
mod tests {
    use super::is_canonical_i64;

    #[test]
    fn only_what_an_i64_prints_is_an_integer() {
        for yes in ["0", "7", "-1", "9223372036854775807", "-9223372036854775808"] {
            assert!(is_canonical_i64(yes.as_bytes()), "{yes}");
        }
        for no in ["", "-", "-0", "00", "01", "+1", " 1", "1 ", "1a", "9223372036854775808", "1.0"] {
            assert!(!is_canonical_i64(no.as_bytes()), "{no}");
        }
    }
}
