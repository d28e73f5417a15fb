//! What a snapshot's record or a move's change does to a bucket. `import.rs` and `stage.rs` read the two formats.

use kvorum_runtime::clock::Timestamp;

use crate::collection::Collection;
use crate::memory::AccessMark;
use crate::shape::Shape;
use crate::storage::{Bucket, Context, FLAG_EXPIRES, Patch, Record, SharedValue, Traits};
use crate::terms::Value;
use crate::transfer::export::FLAG_PART;
use crate::transfer::reader::{Cursor, ImportError};
use crate::transfer::splice::Splice;

/// The fields that both formats have before a key.
pub struct Fields {
    pub flags: u8,
    pub shape: Shape,
    pub mark: AccessMark,
    pub key_bytes: usize,
    pub value_bytes: usize,
    /// Where a part of a string belongs.
    pub offset: usize,
}

/// One change, ready to be made. § What is large has been copied already, outside the lock.
pub enum Restored<'a> {
    Whole(Record),
    StringPart { key: &'a [u8], mark: AccessMark, traits: Traits, patch: Patch<'a> },
    CollectionPart { key: &'a [u8], mark: AccessMark, traits: Traits, splices: Vec<Splice<'a>> },
    Removed(&'a [u8]),
}

impl<'a> Restored<'a> {
    /// Reads the expiry, the key and the value that follow `fields`.
    pub fn read(fields: Fields, bytes: &mut Cursor<'a>, context: &Context) -> Result<Self, ImportError> {
        let Fields { flags, shape, mark, key_bytes, value_bytes, offset } = fields;
        let expire_at = if flags & FLAG_EXPIRES == 0 { None } else { Some(Timestamp(bytes.u64()?.cast_signed())) };
        let key = bytes.take(key_bytes)?;
        let value = bytes.take(value_bytes)?;
        let traits = Traits { shape, ..Traits::of_flags(flags, expire_at) };
        Ok(match (traits.shape, flags & FLAG_PART) {
            (Shape::STRING, 0) => {
                // § The untouched zero pages of a sparse bitmap took no memory before the restart either.
                let value = SharedValue::sparse(value).map_or(Value::Slice(value), Value::Shared);
                Self::Whole(Record::new(context.hash(key), mark, key, value, traits))
            }
            (Shape::STRING, _) => Self::StringPart { key, mark, traits, patch: Patch::new(offset, value) },
            (shape, 0) => {
                let mut collection = Collection::of_shape(shape, context.member_hasher);
                Splice::decode_all(value)?.iter().for_each(|splice| splice.apply(&mut collection));
                let mut record = Record::of_collection(context.hash(key), key, collection, expire_at);
                record.mark = mark;
                Self::Whole(record)
            }
            (_, _) => Self::CollectionPart { key, mark, traits, splices: Splice::decode_all(value)? },
        })
    }

    pub fn key(&self) -> &[u8] {
        match self {
            Self::Whole(record) => record.key(),
            Self::StringPart { key, .. } | Self::CollectionPart { key, .. } | Self::Removed(key) => key,
        }
    }

    pub fn make(self, bucket: &mut Bucket) {
        let hash = match &self {
            Self::Whole(record) => record.hash,
            Self::StringPart { .. } | Self::CollectionPart { .. } | Self::Removed(_) => bucket.hash(self.key()),
        };
        match (bucket.find(hash, self.key()), self) {
            (Ok(index), Self::Whole(record)) => {
                bucket.change(index, |old| Some(std::mem::replace(old, record).discard()));
            }
            (Err(index), Self::Whole(record)) => bucket.insert_at(index, record),
            (Ok(index), Self::StringPart { mark, traits, patch, .. })
                if bucket.record(index).shape() == Shape::STRING =>
            {
                bucket.change(index, |record| {
                    record.mark = mark;
                    Some(record.write_part(patch, traits))
                });
            }
            (Err(index), Self::StringPart { key, mark, traits, patch }) => {
                bucket.insert_at(index, Record::new(hash, mark, key, patch.into_value(), traits));
            }
            (Ok(index), Self::CollectionPart { mark, traits, splices, .. })
                if bucket.record(index).shape() != Shape::STRING =>
            {
                let hasher = bucket.member_hasher();
                // Between two parts the collection may be empty, and stays.
                bucket.change(index, |record| {
                    record.update_collection(hasher, |mut collection| {
                        splices.iter().for_each(|splice| splice.apply(&mut collection));
                        collection.set_shape(traits.shape);
                        collection
                    });
                    record.set_expire(traits.expire_at);
                    record.mark = mark;
                    None
                });
            }
            (Ok(index), Self::Removed(_)) => bucket.remove_at(index),
            (_, Self::StringPart { .. } | Self::CollectionPart { .. } | Self::Removed(_)) => (),
        }
    }
}
