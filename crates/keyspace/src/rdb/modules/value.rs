//! Which modules' values can be read, by their ids.

use crate::rdb::cbor;
use crate::rdb::error::DumpError;
use crate::rdb::input::{Input, require};
use crate::rdb::kinds;
use crate::rdb::modules::items::{END, string};
use crate::rdb::modules::time_series::SERIES_FORMATS;
use crate::rdb::modules::vector_set;
use crate::rdb::modules::{bloom, count_min, cuckoo, json, t_digest, top_k};
use crate::{Collection, MemberHasher, ValueType};

pub type ReadFn = fn(&mut Input<'_>, MemberHasher) -> Result<Collection, DumpError>;

/// Each id with its type, and the function that reads the items behind the id.
const FORMATS: &[(u64, ValueType, ReadFn)] = &[
    (json::JSON_TEXT, ValueType::Json, |input, hasher| Ok(json::document_of(&string(input)?, hasher)?.into())),
    (json::JSON_CBOR, ValueType::Json, |input, hasher| {
        Ok(json::document_of(&cbor::to_json(&string(input)?)?, hasher)?.into())
    }),
    (bloom::BLOOM, ValueType::Bloom, |input, hasher| Ok(bloom::read_filter(input, hasher)?.into())),
    (cuckoo::CUCKOO, ValueType::Cuckoo, cuckoo::read_cuckoo),
    (count_min::COUNT_MIN, ValueType::CountMin, count_min::read_count_min),
    (vector_set::VECTOR_SET, ValueType::VectorSet, |input, hasher| {
        Ok(vector_set::read_vector_set(input, hasher)?.into())
    }),
    (top_k::TOP_K, ValueType::TopK, |input, hasher| Ok(top_k::read_top_k(input, hasher)?.into())),
    (t_digest::T_DIGEST, ValueType::TDigest, |input, hasher| Ok(t_digest::read_t_digest(input, hasher)?.into())),
];
const ALPHABET: &[u8; 64] = b"ABCDEFGHIJKLMNOPQRSTUVWXYZabcdefghijklmnopqrstuvwxyz0123456789-_";

/// Whether a payload of DUMP holds a module's value.
pub fn is_module_payload(payload: &[u8]) -> bool {
    payload.first() == Some(&kinds::MODULE)
}

/// The feature level of the type in a payload of DUMP, if that holds a module's value that can be read.
pub fn payload_level(payload: &[u8]) -> Option<u16> {
    let id = Input::new(payload.strip_prefix(&[kinds::MODULE])?, 0).length().ok()?;
    format_of(id).map(|(_, value_type, _)| value_type.level())
}

pub fn is_readable(id: u64) -> bool {
    format_of(id).is_some()
}

pub fn type_name(id: u64) -> String {
    (0..9).map(|index| char::from(ALPHABET[(id >> (58 - 6 * index) & 63) as usize])).collect()
}

pub fn read(input: &mut Input<'_>, hasher: MemberHasher) -> Result<Collection, DumpError> {
    let (.., read_items) = format_of(input.length()?).ok_or(DumpError::Format)?;
    let collection = read_items(input, hasher)?;
    require(input.length()? == END).map(|()| collection)
}

fn format_of(id: u64) -> Option<&'static (u64, ValueType, ReadFn)> {
    FORMATS.iter().chain(SERIES_FORMATS).find(|format| format.0 == id)
}
