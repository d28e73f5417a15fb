//! Reads a value of any type. The encoding that it gets depends on its elements, not on how the writer had stored them.
//!
//! § What no command could have made is refused: an empty collection, a member or a field twice, a NaN score.

use std::borrow::Cow;

use bytes::Bytes;
use kvorum_runtime::clock::Timestamp;

use crate::rdb::batch::Batch;
use crate::rdb::error::DumpError;
use crate::rdb::input::{Input, require};
use crate::rdb::kinds::{self, Version};
use crate::rdb::modules;
use crate::rdb::packed::{Items, Packing};
use crate::rdb::read_stream::read_stream;
use crate::types::hash::{Field, Hash};
use crate::types::list::{End, List};
use crate::types::set::Set;
use crate::types::zset::SortedSet;
use crate::{AnyValue, Collection, CollectionType, MemberHasher, ValueType};

/// How a node of a list holds its elements.
const NODE_PLAIN: u64 = 1;
const NODE_PACKED: u64 = 2;
/// Redis reads field expiries of up to 48 bits.
const FIELD_EXPIRY_MS_MAX: i64 = (1 << 48) - 1;

/// A part of a *flat* value: a list, set, sorted set or hash.
#[derive(Debug, Clone, Copy)]
pub enum Element<'a> {
    Member(&'a [u8]),
    Scored(&'a [u8], f64),
    Field(Field<'a>),
}

/// The type that `kind` stands for, if it is flat.
pub fn flat_type(kind: u8, version: Version) -> Option<ValueType> {
    Some(match kind {
        kinds::LIST | kinds::LIST_ZIPLIST | kinds::LIST_OF_ZIPLISTS | kinds::LIST_OF_LISTPACKS => ValueType::List,
        kinds::SET | kinds::SET_INTSET | kinds::SET_LISTPACK => ValueType::Set,
        kinds::ZSET | kinds::ZSET_TEXT_SCORES | kinds::ZSET_ZIPLIST | kinds::ZSET_LISTPACK => ValueType::SortedSet,
        kinds::HASH | kinds::HASH_ZIPLIST | kinds::HASH_LISTPACK => ValueType::Hash,
        kinds::HASH_EXPIRING | kinds::HASH_EXPIRING_LISTPACK => ValueType::Hash,
        kinds::HASH_EXPIRING_VALKEY if version == Version::VALKEY_9 => ValueType::Hash,
        _ => return None,
    })
}

/// Visits the elements of a flat value without building it, so repeated members go unnoticed. Fails if `take` returns
/// false.
pub fn walk_value(
    kind: u8,
    version: Version,
    input: &mut Input<'_>,
    mut take: impl FnMut(Element<'_>) -> bool,
) -> Result<(), DumpError> {
    match flat_type(kind, version) {
        Some(ValueType::List) => read_list(kind, input, |item| take(Element::Member(item))),
        Some(ValueType::Set) => read_set(kind, input, |member| take(Element::Member(member))),
        Some(ValueType::SortedSet) => read_zset(kind, input, |member, score| take(Element::Scored(member, score))),
        Some(ValueType::Hash) => read_hash(kind, input, |field| take(Element::Field(field))),
        Some(_) | None => Err(DumpError::Format),
    }
}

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
    let is = |value_type| flat_type(kind, version) == Some(value_type);
    let collection = match kind {
        kinds::STRING => {
            let string = input.string()?;
            input.charge(string.len())?;
            return Ok(AnyValue::String(Bytes::from(Cow::into_owned(string)).into()));
        }
        _ if is(ValueType::List) => build(hasher, |list| fill_list(kind, input, list)),
        _ if is(ValueType::Set) => build(hasher, |set| fill_set(kind, input, set)),
        _ if is(ValueType::SortedSet) => {
            build(hasher, |zset: &mut SortedSet| read_zset(kind, input, |member, score| zset.insert(member, score)))
        }
        _ if is(ValueType::Hash) => build(hasher, |hash| fill_hash(kind, input, hash)),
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

fn fill_list(kind: u8, input: &mut Input<'_>, list: &mut List) -> Result<(), DumpError> {
    let mut batch = Batch::default();
    let mut store = |items: &[[&[u8]; 1]]| {
        list.extend(End::Right, items.as_flattened().iter().copied());
        true
    };
    read_list(kind, input, |item| batch.add([item], &mut store))?;
    require(batch.flush(store))
}

fn fill_set(kind: u8, input: &mut Input<'_>, set: &mut Set) -> Result<(), DumpError> {
    let mut batch = Batch::default();
    let mut store = |members: &[[&[u8]; 1]]| set.insert_all(members.as_flattened().iter().copied()) == members.len();
    read_set(kind, input, |member| batch.add([member], &mut store))?;
    require(batch.flush(store))
}

fn fill_hash(kind: u8, input: &mut Input<'_>, hash: &mut Hash) -> Result<(), DumpError> {
    let mut batch = Batch::default();
    let store = |hash: &mut Hash, pairs: &[[&[u8]; 2]]| !hash.insert_all(pairs).contains(&false);
    read_hash(kind, input, |field| match field.expire_at {
        None => batch.add([field.name, field.value], |pairs| store(hash, pairs)),
        Some(_) => batch.flush(|pairs| store(hash, pairs)) && hash.insert(field),
    })?;
    require(batch.flush(|pairs| store(hash, pairs)))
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

fn read_list(kind: u8, input: &mut Input<'_>, mut take: impl FnMut(&[u8]) -> bool) -> Result<(), DumpError> {
    // One element as a string, or several in a packed one.
    let mut read_node = |packing: Option<Packing>, input: &mut Input<'_>| {
        let mut push =
            |element: &[u8], input: &mut Input<'_>| input.charge(element.len()).and_then(|()| require(take(element)));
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

fn read_set(kind: u8, input: &mut Input<'_>, mut take: impl FnMut(&[u8]) -> bool) -> Result<(), DumpError> {
    let mut add = |member: &[u8], input: &mut Input<'_>| {
        input.charge(member.len())?;
        require(take(member))
    };
    let packing = match kind {
        kinds::SET => return repeat(input, |input| add(&input.string()?, input)),
        kinds::SET_INTSET => Packing::Intset,
        _ => Packing::Listpack,
    };
    unpack(packing, input, |items, input| add(items.text()?.as_ref(), input))
}

fn read_zset(kind: u8, input: &mut Input<'_>, mut take: impl FnMut(&[u8], f64) -> bool) -> Result<(), DumpError> {
    let mut add = |member: &[u8], score: f64, input: &mut Input<'_>| {
        input.charge(member.len())?;
        require(!score.is_nan() && take(member, score))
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

fn read_hash(kind: u8, input: &mut Input<'_>, mut take: impl FnMut(Field<'_>) -> bool) -> Result<(), DumpError> {
    let mut add = |name: &[u8], value: &[u8], expiry_ms: Option<i64>, input: &mut Input<'_>| {
        input.charge(name.len())?;
        input.charge(value.len())?;
        require(expiry_ms.is_none_or(|ms| ms >= 0))?;
        require(take(Field { name, value, expire_at: expiry_ms.map(|ms| input.offset.to_group(Timestamp(ms))) }))
    };
    match kind {
        kinds::HASH => repeat(input, |input| add(&input.string()?, &input.string()?, None, input)),
        kinds::HASH_EXPIRING_VALKEY => repeat(input, |input| {
            add(&input.string()?, &input.string()?, Some(input.signed(8)?).filter(|ms| *ms != -1), input)
        }),
        // The earliest expiry comes first. Each field's expiry is 0 for none, or else an offset from one millisecond
        // before the earliest.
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
