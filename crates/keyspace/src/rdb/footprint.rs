//! How much memory RESTORE takes for a payload of DUMP, found before the write is logged.
//!
//! [`Footprint::of_outline`] is quick and loose. [`Footprint::measure`] decodes the payload for a closer bound. A
//! *flat* value is a list, set, sorted set or hash. A *margin* is a factor that is not derived:
//! `command/allocation_tests` restores large values, and checks that the bounds cover the real allocations.

use crate::memory::{DOUBLING_FACTOR, in_leaves};
use crate::rdb::file::Cursor;
use crate::rdb::input::Input;
use crate::rdb::kinds::{self, Version};
use crate::rdb::modules;
use crate::rdb::read::{Element, flat_type, read_value, walk_value};
use crate::types::json::{Footprint as JsonFootprint, STORED_PER_TEXT_BYTE};
use crate::types::time_series::SAMPLE_BYTES_MAX;
use crate::{AnyValue, MemberHasher, ValueType};

/// Derived: three compressed bytes stand for at most 264, so a payload that announces more is malformed.
const LZF_RATIO_MAX: u64 = 88;
/// Derived: one byte of CBOR becomes at most six bytes of JSON text, as a control character does when it is escaped.
const TEXT_PER_CBOR_BYTE: u64 = 6;
/// The most that a byte of a flat value takes once stored. A margin above the worst case, an intset of short integers.
const STORED_PER_FLAT_BYTE: u64 = 24;
/// The same for a vector set. A margin above the worst case, a short name and a short vector without links.
const STORED_PER_VECTOR_SET_BYTE: u64 = 4;
/// A filter or sketch takes at most this percentage of its bytes once stored. A margin a little above [`in_leaves`].
const STORED_SKETCH_PERCENT: u64 = 160;
/// A margin for the buffers and copies of decoding, for each byte that may be decoded at once.
const WORKING_PER_DECODED_BYTE: u64 = 4;
/// Margins for the working memory of a module's value and of a stream, for each byte of a payload that is not decoded.
const WORKING_PER_MODULE_BYTE: u64 = 48;
const WORKING_PER_STREAM_BYTE: u64 = 32;
/// Each entry of a stream may repeat the field names of its node. Derived: if an entry takes at least four bytes, the
/// worst payload of `n` bytes has `n / 2` bytes of names and `n / 8` entries, which makes `n * n` divided by this.
const REPEATED_NAMES_DIVISOR: u64 = 16;
/// What an element takes beside its bytes. Margins above the lengths, hashes, scores and times that the types store.
const LIST_ELEMENT_BYTES: u64 = 6;
const SET_MEMBER_BYTES: u64 = 12;
const SCORED_MEMBER_BYTES: u64 = 36;
const FIELD_BYTES: u64 = 36;
/// Derived: a sorted set stores each member in the order of the scores, and again in its table of members.
const SCORED_MEMBER_COPIES: usize = 2;
/// The most that a stream takes for each byte that `Input` counts. A margin, which only limits what measuring builds.
const STREAM_BYTES_PER_CHARGED_BYTE: u64 = 3;
/// The same for a time series. Derived from the longest sample, in leaves that may be half empty.
const SERIES_BYTES_PER_CHARGED_BYTE: u64 = (2 * SAMPLE_BYTES_MAX / modules::CHARGED_SAMPLE_BYTES) as u64;
/// The size of a value that was built for measuring gets a margin of `1 / BUILT_MARGIN_PART`.
const BUILT_MARGIN_PART: u64 = 8;

/// Upper bounds for one value.
#[derive(Debug, Clone, Copy, Default)]
pub struct Footprint {
    pub stored_bytes: u64,
    /// Freed when the value is complete.
    pub working_bytes: u64,
}

/// A payload that is being measured.
#[derive(Clone, Copy)]
struct Payload<'a> {
    kind: u8,
    /// The bytes after `kind`.
    body: &'a [u8],
    version: Version,
    expanded_bytes: u64,
    /// The most that the buffers of its decompressed strings take.
    buffer_bytes: u64,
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
    /// Bounds a value by its type and its expanded size alone, so the bound assumes the worst content of that size.
    pub fn of_outline(payload: &[u8]) -> Self {
        let bytes = expanded_bytes(payload);
        match payload.first().copied() {
            Some(kinds::STRING) if bytes <= payload.len() as u64 => Self { stored_bytes: bytes, working_bytes: 0 },
            // The buffer into which a string is decompressed becomes the value.
            Some(kinds::STRING) => Self { stored_bytes: DOUBLING_FACTOR * bytes, working_bytes: 0 },
            // Any module's value counts as a JSON document in CBOR.
            Some(kinds::MODULE) => Self {
                stored_bytes: TEXT_PER_CBOR_BYTE * bytes * STORED_PER_TEXT_BYTE,
                working_bytes: WORKING_PER_MODULE_BYTE * bytes,
            },
            Some(kind) if flat_type(kind, Version::VALKEY_9).is_some() => {
                Self { stored_bytes: bytes * STORED_PER_FLAT_BYTE, working_bytes: WORKING_PER_DECODED_BYTE * bytes }
            }
            // Anything else counts as a stream.
            Some(_) | None => {
                let repeated_bytes = bytes.saturating_mul(bytes / REPEATED_NAMES_DIVISOR).min(u64::from(u32::MAX));
                let stored_bytes = bytes * STORED_PER_FLAT_BYTE + repeated_bytes;
                Self { stored_bytes, working_bytes: WORKING_PER_STREAM_BYTE * bytes }
            }
        }
    }

    /// Bounds a value by its content. Returns `None` for a string, whose outline says all, and if decoding fails or
    /// could itself take more than `bytes_max`.
    pub fn measure(payload: &[u8], version: Version, bytes_max: u64, hasher: MemberHasher) -> Option<Self> {
        let expanded_bytes = expanded_bytes(payload);
        let (&kind, body) = payload.split_first()?;
        if kind == kinds::STRING || DOUBLING_FACTOR * expanded_bytes > bytes_max {
            return None;
        }
        let is_compressed = expanded_bytes > payload.len() as u64;
        let buffer_bytes = if is_compressed { DOUBLING_FACTOR * expanded_bytes } else { 0 };
        let measured = Payload { kind, body, version, expanded_bytes, buffer_bytes };
        if let Some(value_type) = flat_type(kind, version) {
            Some(measured.measure_flat(value_type))
        } else if modules::is_series_payload(payload) {
            measured.measure_by_building(bytes_max / SERIES_BYTES_PER_CHARGED_BYTE, hasher)
        } else if kind == kinds::MODULE {
            measured.measure_module(bytes_max)
        } else {
            measured.measure_by_building(bytes_max / STREAM_BYTES_PER_CHARGED_BYTE, hasher)
        }
    }
}

impl Payload<'_> {
    /// Bounds a flat value by the sum of its elements. Long ones are stored one at a time, so only the longest element
    /// counts for the working memory.
    fn measure_flat(self, value_type: ValueType) -> Footprint {
        let mut total_bytes = 0;
        let mut longest_bytes = 0;
        let count = |element: Element<'_>| {
            let (bytes, overhead_bytes) = match element {
                Element::Member(member) if value_type == ValueType::List => (member.len(), LIST_ELEMENT_BYTES),
                Element::Member(member) => (member.len(), SET_MEMBER_BYTES),
                Element::Scored(member, _) => (SCORED_MEMBER_COPIES * member.len(), SCORED_MEMBER_BYTES),
                Element::Field(field) => (field.name.len() + field.value.len(), FIELD_BYTES),
            };
            total_bytes += bytes as u64 + overhead_bytes;
            longest_bytes = longest_bytes.max(bytes as u64);
            true
        };
        // A malformed payload is built up to the place at which this walk stops.
        let _ = walk_value(self.kind, self.version, &mut Input::new(self.body, u64::MAX), count);
        let working_bytes = WORKING_PER_DECODED_BYTE * longest_bytes + self.buffer_bytes;
        Footprint { stored_bytes: in_leaves(total_bytes), working_bytes }
    }

    /// Bounds a JSON document by its text. A vector set, filter or sketch is stored much as it is dumped, so the size
    /// of its payload bounds it.
    fn measure_module(self, bytes_max: u64) -> Option<Footprint> {
        let Self { body, expanded_bytes: bytes, buffer_bytes, .. } = self;
        if let Some(json) = modules::json_of(&mut Input::new(body, u64::MAX), bytes_max)? {
            // A text that is longer than the payload was converted from CBOR, into a growing buffer.
            let text_bytes = json.len() as u64;
            let converted_bytes = if text_bytes > bytes { DOUBLING_FACTOR * text_bytes } else { bytes };
            let JsonFootprint { stored_bytes, parsing_bytes, .. } = JsonFootprint::of_text(&json);
            return Some(Footprint { stored_bytes, working_bytes: parsing_bytes + buffer_bytes + converted_bytes });
        }
        if modules::is_vector_set(body) {
            // A name is stored twice, and copied for each of those.
            let stored_bytes = bytes * STORED_PER_VECTOR_SET_BYTE;
            return Some(Footprint { stored_bytes, working_bytes: buffer_bytes + bytes });
        }
        // An item of a top-k sketch is copied once more on its way into the sketch.
        let copied_bytes = if modules::is_top_k(body) { bytes } else { 0 };
        let stored_bytes = bytes * STORED_SKETCH_PERCENT / 100;
        Some(Footprint { stored_bytes, working_bytes: buffer_bytes + copied_bytes })
    }

    /// Bounds a value by building it, until `Input` has counted `charged_bytes_max`. A stream has too many parts to
    /// estimate, and a time series is compressed anew.
    fn measure_by_building(self, charged_bytes_max: u64, hasher: MemberHasher) -> Option<Footprint> {
        let mut input = Input::new(self.body, charged_bytes_max);
        let AnyValue::Collection(built) = read_value(self.kind, self.version, &mut input, hasher).ok()? else {
            return None;
        };
        let built_bytes = built.memory_bytes() as u64;
        let stored_bytes = built_bytes + built_bytes / BUILT_MARGIN_PART;
        Some(Footprint { stored_bytes, working_bytes: WORKING_PER_DECODED_BYTE * self.expanded_bytes })
    }
}
