//! Reads a value of any type. The encoding that it gets depends on its elements, not on how the writer had stored them.
//!
//! § What no command could have made is refused: an empty collection, a member or a field twice, a NaN score.

use std::borrow::Cow;

use bytes::Bytes;

use crate::clock::Timestamp;
use crate::keyspace::types::hash::{Field, Hash};
use crate::keyspace::types::list::{End, List};
use crate::keyspace::types::set::Set;
use crate::keyspace::types::zset::SortedSet;
use crate::keyspace::{AnyValue, Collection, CollectionType, MemberHasher};
use crate::rdb::error::DumpError;
use crate::rdb::input::{Input, require};
use crate::rdb::kinds::{self, Version};
use crate::rdb::modules;
use crate::rdb::packed::{Items, Packing};
use crate::rdb::read_stream::read_stream;

/// How a node of a list holds its elements.
const NODE_PLAIN: u64 = 1;
const NODE_PACKED: u64 = 2;
/// Redis reads field expiries of up to 48 bits.
const FIELD_EXPIRY_MS_MAX: i64 = (1 << 48) - 1;

/// Reads the value that follows the type byte `kind`. Hash fields keep their expiry even if it has passed.
pub fn read_value(
    kind: u8,
    version: Version,
    input: &mut Input<'_>,
    hasher: MemberHasher,
) -> Result<AnyValue, DumpError> {
    let value = read_possibly_empty(kind, version, input, hasher)?;
    require(!matches!(&value, AnyValue::Collection(collection) if collection.is_empty())).map(|()| value)
}

pub fn read_possibly_empty(
    kind: u8,
    version: Version,
    input: &mut Input<'_>,
    hasher: MemberHasher,
) -> Result<AnyValue, DumpError> {
    let collection = match kind {
        kinds::STRING => {
            let string = input.string()?;
            input.charge(string.len())?;
            return Ok(AnyValue::String(Bytes::from(Cow::into_owned(string)).into()));
        }
        kinds::LIST | kinds::LIST_ZIPLIST | kinds::LIST_OF_ZIPLISTS | kinds::LIST_OF_LISTPACKS => {
            build(hasher, |list| read_list(kind, input, list))
        }
        kinds::SET | kinds::SET_INTSET | kinds::SET_LISTPACK => build(hasher, |set| read_set(kind, input, set)),
        kinds::ZSET | kinds::ZSET_TEXT_SCORES | kinds::ZSET_ZIPLIST | kinds::ZSET_LISTPACK => {
            build(hasher, |zset| read_zset(kind, input, zset))
        }
        kinds::HASH | kinds::HASH_ZIPLIST | kinds::HASH_LISTPACK => build(hasher, |hash| read_hash(kind, input, hash)),
        kinds::HASH_EXPIRING | kinds::HASH_EXPIRING_LISTPACK => build(hasher, |hash| read_hash(kind, input, hash)),
        kinds::HASH_EXPIRING_VALKEY if version == Version::VALKEY_9 => build(hasher, |h| read_hash(kind, input, h)),
        kinds::STREAM
        | kinds::STREAM_COUNTERS
        | kinds::STREAM_ACTIVE_TIMES
        | kinds::STREAM_PRODUCERS
        | kinds::STREAM_RELEASED => build(hasher, |stream| read_stream(kind, input, stream)),
        kinds::MODULE => modules::read(input, hasher),
        _ => Err(DumpError::Format),
    }?;
    Ok(AnyValue::Collection(collection))
}

fn build<T: CollectionType>(
    hasher: MemberHasher,
    fill: impl FnOnce(&mut T) -> Result<(), DumpError>,
) -> Result<Collection, DumpError> {
    let mut value = T::from(Collection::new(T::TYPE, hasher));
    fill(&mut value).map(|()| value.into())
}

/// Reads a count, and calls `read` that many times.
pub fn repeat<'a>(
    input: &mut Input<'a>,
    mut read: impl FnMut(&mut Input<'a>) -> Result<(), DumpError>,
) -> Result<(), DumpError> {
    (0..input.length()?).try_for_each(|_| read(input))
}

/// Reads a packed string, and calls `read` until that has taken all its items.
fn unpack(
    packing: Packing,
    input: &mut Input<'_>,
    mut read: impl FnMut(&mut Items<'_>, &mut Input<'_>) -> Result<(), DumpError>,
) -> Result<(), DumpError> {
    let packed = input.string()?;
    let mut items = Items::new(packing, &packed)?;
    while items.has_more()? {
        read(&mut items, input)?;
    }
    Ok(())
}

fn read_list(kind: u8, input: &mut Input<'_>, list: &mut List) -> Result<(), DumpError> {
    // One element as a string, or several in a packed one.
    let mut read_node = |packing: Option<Packing>, input: &mut Input<'_>| {
        let mut push = |element: &[u8], input: &mut Input<'_>| {
            input.charge(element.len()).map(|()| list.push(End::Right, element))
        };
        match packing {
            None => push(&input.string()?, input),
            Some(packing) => unpack(packing, input, |items, input| push(items.text()?.as_ref(), input)),
        }
    };
    match kind {
        kinds::LIST => repeat(input, |input| read_node(None, input)),
        kinds::LIST_ZIPLIST => read_node(Some(Packing::Ziplist), input),
        kinds::LIST_OF_ZIPLISTS => repeat(input, |input| read_node(Some(Packing::Ziplist), input)),
        _ => repeat(input, |input| match input.length()? {
            NODE_PLAIN => read_node(None, input),
            NODE_PACKED => read_node(Some(Packing::Listpack), input),
            _ => Err(DumpError::Format),
        }),
    }
}

fn read_set(kind: u8, input: &mut Input<'_>, set: &mut Set) -> Result<(), DumpError> {
    let mut add = |member: &[u8], input: &mut Input<'_>| {
        input.charge(member.len())?;
        require(set.insert(member))
    };
    let packing = match kind {
        kinds::SET => return repeat(input, |input| add(&input.string()?, input)),
        kinds::SET_INTSET => Packing::Intset,
        _ => Packing::Listpack,
    };
    unpack(packing, input, |items, input| add(items.text()?.as_ref(), input))
}

fn read_zset(kind: u8, input: &mut Input<'_>, zset: &mut SortedSet) -> Result<(), DumpError> {
    let mut add = |member: &[u8], score: f64, input: &mut Input<'_>| {
        input.charge(member.len())?;
        require(!score.is_nan() && zset.insert(member, score))
    };
    let packing = match kind {
        kinds::ZSET => return repeat(input, |input| add(&input.string()?, f64::from_le_bytes(input.array()?), input)),
        kinds::ZSET_TEXT_SCORES => return repeat(input, |input| add(&input.string()?, read_text_score(input)?, input)),
        kinds::ZSET_ZIPLIST => Packing::Ziplist,
        _ => Packing::Listpack,
    };
    unpack(packing, input, |items, input| add(items.text()?.as_ref(), parse_score(items.text()?.as_ref())?, input))
}

fn read_text_score(input: &mut Input<'_>) -> Result<f64, DumpError> {
    match input.byte()? {
        253 => Ok(f64::NAN),
        254 => Ok(f64::INFINITY),
        255 => Ok(f64::NEG_INFINITY),
        len => parse_score(input.bytes(len.into())?),
    }
}

fn parse_score(text: &[u8]) -> Result<f64, DumpError> {
    str::from_utf8(text).ok().and_then(|text| text.parse().ok()).ok_or(DumpError::Format)
}

fn read_hash(kind: u8, input: &mut Input<'_>, hash: &mut Hash) -> Result<(), DumpError> {
    let mut add = |name: &[u8], value: &[u8], expiry_ms: Option<i64>, input: &mut Input<'_>| {
        input.charge(name.len())?;
        input.charge(value.len())?;
        require(expiry_ms.is_none_or(|ms| ms >= 0))?;
        require(hash.insert(Field { name, value, expire_at: expiry_ms.map(Timestamp) }))
    };
    match kind {
        kinds::HASH => repeat(input, |input| add(&input.string()?, &input.string()?, None, input)),
        kinds::HASH_EXPIRING_VALKEY => repeat(input, |input| {
            add(&input.string()?, &input.string()?, Some(input.signed(8)?).filter(|ms| *ms != -1), input)
        }),
        // The earliest expiry comes first. Each field's is 0 for none, or else counted from one millisecond before that.
        kinds::HASH_EXPIRING => {
            let earliest = input.signed(8)?;
            repeat(input, |input| {
                let expiry_ms = input.length()?.checked_sub(1).map(|later| earliest.saturating_add_unsigned(later));
                require(expiry_ms.is_none_or(|ms| ms <= FIELD_EXPIRY_MS_MAX))?;
                add(&input.string()?, &input.string()?, expiry_ms, input)
            })
        }
        kinds::HASH_EXPIRING_LISTPACK => {
            let _earliest = input.signed(8)?;
            unpack(Packing::Listpack, input, |items, input| {
                add(items.text()?.as_ref(), items.text()?.as_ref(), Some(items.integer()?).filter(|ms| *ms != 0), input)
            })
        }
        _ => {
            let packing = if kind == kinds::HASH_ZIPLIST { Packing::Ziplist } else { Packing::Listpack };
            unpack(packing, input, |items, input| add(items.text()?.as_ref(), items.text()?.as_ref(), None, input))
        }
    }
}
