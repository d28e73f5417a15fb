//! How much memory reading a value takes, found without building the value.

use crate::rdb::file::Cursor;
use crate::rdb::input::Input;
use crate::rdb::kinds::{self, Version};
use crate::rdb::modules;
use crate::rdb::read::{Element, flat_type, read_value, walk_value};
use crate::types::json::{Footprint as JsonFootprint, STORED_PER_TEXT_BYTE};
use crate::types::time_series::SAMPLE_BYTES_MAX;
use crate::{AnyValue, MemberHasher, ValueType};

/// Three compressed bytes stand for at most 264, so a payload that announces more is malformed.
const LZF_RATIO_MAX: u64 = 88;
/// The most that a byte of a flat value takes once stored. The worst case is an intset of short integers.
const STORED_PER_FLAT_BYTE: u64 = 24;
/// The same for a vector set. The worst case is a short name and a short vector without links.
const STORED_PER_VECTOR_SET_BYTE: u64 = 4;
/// What an element takes beside its bytes.
const ELEMENT_BYTES: u64 = 24;
/// The most that a stream takes for each byte that `Input` counts.
const BYTES_PER_CHARGED_BYTE: u64 = 3;
/// The same for a time series, whose leaves may be half empty.
const SERIES_BYTES_PER_CHARGED_BYTE: u64 = (2 * SAMPLE_BYTES_MAX / modules::CHARGED_SAMPLE_BYTES) as u64;

/// Upper bounds for one value.
#[derive(Debug, Clone, Copy, Default)]
pub struct Footprint {
    pub stored_bytes: u64,
    /// Freed when the value is complete.
    pub working_bytes: u64,
}

/// The size of a payload of DUMP once its strings are decompressed. Nothing is decoded or checked.
pub fn expanded_bytes(payload: &[u8]) -> u64 {
    let mut cursor = Cursor::new(payload);
    cursor.is_summed = false;
    // This version allows every type. The count stands wherever the walk ends.
    let _ = cursor.byte().and_then(|kind| cursor.pass_value(kind, Version::VALKEY_9));
    cursor.expanded_bytes.min(payload.len() as u64 * LZF_RATIO_MAX)
}

impl Footprint {
    /// Judges by the type and by the lengths of the strings. A decompressed string's buffer may have doubled.
    pub fn of_outline(payload: &[u8]) -> Self {
        let bytes = expanded_bytes(payload);
        match payload.first().copied() {
            Some(kinds::STRING) if bytes <= payload.len() as u64 => Self { stored_bytes: bytes, working_bytes: 0 },
            Some(kinds::STRING) => Self { stored_bytes: 2 * bytes, working_bytes: 0 },
            Some(kinds::MODULE) => Self { stored_bytes: 6 * bytes * STORED_PER_TEXT_BYTE, working_bytes: 48 * bytes },
            Some(kind) if flat_type(kind, Version::VALKEY_9).is_some() => {
                Self { stored_bytes: bytes * STORED_PER_FLAT_BYTE, working_bytes: 4 * bytes }
            }
            // Each entry of a stream may repeat the field names of its node.
            Some(_) | None => {
                let repeated_bytes = bytes.saturating_mul(bytes / 16).min(u64::from(u32::MAX));
                Self { stored_bytes: bytes * STORED_PER_FLAT_BYTE + repeated_bytes, working_bytes: 32 * bytes }
            }
        }
    }

    /// Decodes the payload. `None` if that fails, or could take more than `bytes_max`.
    pub fn measure(payload: &[u8], version: Version, bytes_max: u64, hasher: MemberHasher) -> Option<Self> {
        let (bytes, (kind, body)) = (expanded_bytes(payload), payload.split_first()?);
        if *kind == kinds::STRING || 2 * bytes > bytes_max {
            return None;
        }
        let buffer_bytes = if bytes > payload.len() as u64 { 2 * bytes } else { 0 };
        let mut input = Input::new(body, u64::MAX);
        if let Some(value_type) = flat_type(*kind, version) {
            let (mut stored_bytes, mut longest_bytes) = (0, 0);
            let count = |element: Element<'_>| {
                let (bytes, beside) = match element {
                    Element::Member(member) if value_type == ValueType::List => (member.len(), ELEMENT_BYTES / 4),
                    Element::Member(member) => (member.len(), ELEMENT_BYTES / 2),
                    Element::Scored(member, _) => (2 * member.len(), 3 * ELEMENT_BYTES / 2),
                    Element::Field(field) => (field.name.len() + field.value.len(), 3 * ELEMENT_BYTES / 2),
                };
                (stored_bytes, longest_bytes) = (stored_bytes + bytes as u64 + beside, longest_bytes.max(bytes as u64));
                true
            };
            // A malformed payload is built up to the place at which this walk stops.
            let _ = walk_value(*kind, version, &mut input, count);
            return Some(Self { stored_bytes: stored_bytes * 3 / 2, working_bytes: 4 * longest_bytes + buffer_bytes });
        }
        let is_series = modules::is_series_payload(payload);
        if *kind == kinds::MODULE && !is_series {
            return Some(match modules::json_of(&mut input, bytes_max)? {
                Some(json) => {
                    let converted_bytes = if json.len() as u64 > bytes { 2 * json.len() as u64 } else { bytes };
                    let JsonFootprint { stored_bytes, parsing_bytes, .. } = JsonFootprint::of_text(&json);
                    Self { stored_bytes, working_bytes: parsing_bytes + buffer_bytes + converted_bytes }
                }
                // A name is stored twice, and copied for each of those.
                None if modules::is_vector_set(body) => {
                    Self { stored_bytes: bytes * STORED_PER_VECTOR_SET_BYTE, working_bytes: bytes + buffer_bytes }
                }
                // An item is copied once more on its way into the sketch.
                None if modules::is_top_k(body) => {
                    Self { stored_bytes: bytes * 8 / 5, working_bytes: buffer_bytes + bytes }
                }
                None => Self { stored_bytes: bytes * 8 / 5, working_bytes: buffer_bytes },
            });
        }
        // A stream has too many parts to estimate, and a time series is compressed anew, so they are built, within a
        // limit.
        let factor = if is_series { SERIES_BYTES_PER_CHARGED_BYTE } else { BYTES_PER_CHARGED_BYTE };
        let mut input = Input::new(body, bytes_max / factor);
        let AnyValue::Collection(built) = read_value(*kind, version, &mut input, hasher).ok()? else {
            return None;
        };
        let stored_bytes = built.memory_bytes() as u64;
        Some(Self { stored_bytes: stored_bytes + stored_bytes / 8, working_bytes: 4 * bytes })
    }
}
