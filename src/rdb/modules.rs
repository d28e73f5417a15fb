//! JSON documents and Bloom filters, which Redis saves as values of modules.
//!
//! ```text
//! value         id | item... | 0              the id is a length: nine letters of 6 bits, and 10 bits of version
//! item          2 | length   or   4 | f64   or   5 | string
//! ReJSON-RL 3   JSON text
//! ReJSON-RL 4   CBOR (`cbor.rs`); never written, since only Redis 8.8 and later read it
//! MBbloom-- 4   items | layers | options | expansion | layer...
//! layer         capacity | error rate | hashes | bits per item | bits | power | bitmap | items
//! ```

use std::borrow::Cow;

use crate::keyspace::types::bloom::{BloomFilter, Growth, Layer};
use crate::keyspace::types::json::{Document, Text, TextError};
use crate::keyspace::{Collection, MemberHasher, ValueType};
use crate::rdb::cbor;
use crate::rdb::error::DumpError;
use crate::rdb::input::{Input, require};
use crate::rdb::kinds::{self, Version};
use crate::rdb::output::Output;

const JSON_TEXT: u64 = 0x45E2_5238_DF91_2C03;
const JSON_CBOR: u64 = 0x45E2_5238_DF91_2C04;
const BLOOM: u64 = 0x3016_E5A2_89BE_F804;
const ALPHABET: &[u8; 64] = b"ABCDEFGHIJKLMNOPQRSTUVWXYZabcdefghijklmnopqrstuvwxyz0123456789-_";

const END: u64 = 0;
const UNSIGNED: u64 = 2;
const DOUBLE: u64 = 4;
const STRING: u64 = 5;

/// Whether a payload of DUMP holds a module's value.
pub fn is_module_payload(payload: &[u8]) -> bool {
    payload.first() == Some(&kinds::MODULE)
}

pub fn is_readable(id: u64) -> bool {
    matches!(id, JSON_TEXT | JSON_CBOR | BLOOM)
}

pub fn type_name(id: u64) -> String {
    (0..9).map(|index| char::from(ALPHABET[(id >> (58 - 6 * index) & 63) as usize])).collect()
}

pub fn read(input: &mut Input<'_>, hasher: MemberHasher) -> Result<Collection, DumpError> {
    let collection = match input.length()? {
        JSON_TEXT => document_of(&string(input)?, hasher)?.into(),
        JSON_CBOR => document_of(&cbor::to_json(&string(input)?)?, hasher)?.into(),
        BLOOM => read_filter(input, hasher)?.into(),
        _ => return Err(DumpError::Format),
    };
    require(input.length()? == END).map(|()| collection)
}

/// The JSON text of a module's value, or `Some(None)` for a Bloom filter. `None` if the value is malformed, or if its
/// text could take more than `bytes_max`.
pub(super) fn json_of<'a>(input: &mut Input<'a>, bytes_max: u64) -> Option<Option<Cow<'a, [u8]>>> {
    // A byte of CBOR makes up to six of text, whose buffer may have doubled.
    const BYTES_PER_CBOR_BYTE: u64 = 14;
    match input.length().ok()? {
        JSON_TEXT => string(input).ok().map(Some),
        JSON_CBOR => {
            let cbor = string(input).ok().filter(|cbor| cbor.len() as u64 * BYTES_PER_CBOR_BYTE <= bytes_max)?;
            cbor::to_json(&cbor).ok().map(|json| Some(json.into()))
        }
        _ => Some(None),
    }
}

pub fn write_document(document: &Document, key: Option<&[u8]>, output: &mut Output) -> Option<()> {
    begin(JSON_TEXT, key, output)?;
    begin_string(document.root().text_len(usize::MAX)?, output)?;
    document.root().write(&mut |piece| output.raw(piece).ok_or(())).ok()?;
    output.length(END);
    Some(())
}

pub fn write_filter(filter: &BloomFilter, key: Option<&[u8]>, output: &mut Output) -> Option<()> {
    begin(BLOOM, key, output)?;
    let Growth { options, expansion } = filter.growth();
    write_unsigned(&[filter.item_count(), filter.layer_count() as u64, options.into(), expansion.into()], output);
    for (index, layer) in filter.layers() {
        write_unsigned(&[layer.capacity], output);
        write_double(layer.error_rate, output);
        write_unsigned(&[layer.hash_count.into()], output);
        write_double(layer.bits_per_item, output);
        write_unsigned(&[layer.bit_count, layer.power.into()], output);
        begin_string(layer.bitmap_bytes(), output)?;
        filter.read_bitmap(index, 0..layer.bitmap_bytes()).try_for_each(|piece| output.raw(piece))?;
        write_unsigned(&[layer.item_count], output);
    }
    output.length(END);
    Some(())
}

fn document_of(json: &[u8], hasher: MemberHasher) -> Result<Document, DumpError> {
    let text = Text::parse(json).map_err(|error| match error {
        TextError::TooLarge => DumpError::TooLarge,
        TextError::Encoding | TextError::Malformed(_) => DumpError::Format,
    })?;
    let mut document = Document::from(Collection::new(ValueType::Json, hasher));
    document.set_root(&text.bytes);
    Ok(document)
}

fn read_filter(input: &mut Input<'_>, hasher: MemberHasher) -> Result<BloomFilter, DumpError> {
    let mut filter = BloomFilter::from(Collection::new(ValueType::Bloom, hasher));
    let (item_count, layer_count): (u64, usize) = (unsigned(input)?, unsigned(input)?);
    let growth = Growth { options: unsigned(input)?, expansion: unsigned(input)? };
    for index in 0..layer_count {
        let (capacity, error_rate, hash_count) = (unsigned(input)?, double(input)?, unsigned(input)?);
        let (bits_per_item, bit_count, power) = (double(input)?, unsigned(input)?, unsigned(input)?);
        let (bitmap, item_count) = (string(input)?, unsigned(input)?);
        let layer = Layer { bit_count, item_count, error_rate, bits_per_item, hash_count, capacity, power };
        require(bitmap.len() == layer.bitmap_bytes() && filter.push_layer(layer, growth).is_ok())?;
        filter.write_bitmap(index, 0, &bitmap);
    }
    require(filter.item_count() == item_count).map(|()| filter)
}

fn unsigned<T: TryFrom<u64>>(input: &mut Input<'_>) -> Result<T, DumpError> {
    require(input.length()? == UNSIGNED)?;
    input.length()?.try_into().map_err(|_| DumpError::Format)
}

fn double(input: &mut Input<'_>) -> Result<f64, DumpError> {
    require(input.length()? == DOUBLE)?;
    input.array().map(f64::from_le_bytes)
}

fn string<'a>(input: &mut Input<'a>) -> Result<Cow<'a, [u8]>, DumpError> {
    require(input.length()? == STRING)?;
    input.string()
}

fn begin(id: u64, key: Option<&[u8]>, output: &mut Output) -> Option<()> {
    output.need(Version::REDIS_4_0);
    output.begin_value(kinds::MODULE, key).map(|()| output.length(id))
}

fn begin_string(len: usize, output: &mut Output) -> Option<()> {
    output.length(STRING);
    output.count(len);
    output.check_room(len)
}

fn write_unsigned(numbers: &[u64], output: &mut Output) {
    numbers.iter().flat_map(|number| [UNSIGNED, *number]).for_each(|length| output.length(length));
}

fn write_double(number: f64, output: &mut Output) {
    output.length(DOUBLE);
    output.bytes.extend(number.to_le_bytes());
}
