//! How much memory a client's JSON takes to parse and to store, found without parsing it.

use crate::memory::{DOUBLING_FACTOR, in_leaves};
use crate::types::json::document::CHILD_TEXT_BYTES_MAX;
use crate::types::json::text::{DEPTH_MAX, DOCUMENT_BYTES_MAX};

/// The most that a byte of text takes in a document. The worst case is a spread object of short members.
pub const STORED_PER_TEXT_BYTE: u64 = 10;
/// `1e15` is written out in canonical text, so a number with an exponent can grow by this much.
const EXPONENT_GROWTH_BYTES: u64 = 16;
/// What a child of a spread container takes beside its text, and a member's element in `NAMES` beside its label.
const CHILD_BYTES: u64 = 8;
const MEMBER_BYTES: u64 = 20;
/// Finding and dropping repeated names takes this much for each member of the open objects.
const OPEN_MEMBER_BYTES: u64 = 128;
/// Derived: the text that grows most is `1e15,`, whose five bytes become 19 in canonical text.
const CANONICAL_PER_TEXT_BYTE: u64 = 4;
/// Derived: a scalar is parsed into a buffer, may be copied, and may be unescaped in a buffer that doubles.
const PARSING_PER_SCALAR_BYTE: u64 = 2 + DOUBLING_FACTOR;
/// Margins for a stored scalar and for parsing a container, which `command/allocation_tests` checks. The second is a
/// little above [`OPEN_MEMBER_BYTES`] for each five bytes, which is the length of the shortest member.
const STORED_PER_SCALAR_BYTE: u64 = 2;
const PARSING_PER_CONTAINER_BYTE: u64 = 32;
/// Derived: a value inside a container takes at least a digit and a comma or bracket.
pub const VALUE_TEXT_BYTES_MIN: u64 = 2;

/// Upper bounds for one JSON value. They hold for malformed text too.
#[derive(Debug, Clone, Copy, Default)]
pub struct Footprint {
    /// The length of its canonical text.
    pub text_bytes: u64,
    pub stored_bytes: u64,
    /// The worst-case allocation while the value is parsed, including the canonical text.
    pub parsing_bytes: u64,
    /// The values inside it.
    pub inner_count: u64,
}

/// An array or object whose end has not been reached.
#[derive(Debug, Default)]
struct Open {
    /// The canonical bytes ahead of it.
    start: u64,
    comma_count: u64,
    member_count: u64,
    label_bytes: u64,
}

impl Footprint {
    /// Judges by the length and the first byte alone.
    pub fn of_length(json: &[u8]) -> Self {
        let bytes = json.len() as u64;
        if !matches!(json.trim_ascii_start().first(), Some(b'[' | b'{')) {
            let text_bytes = bytes + EXPONENT_GROWTH_BYTES;
            let stored_bytes = STORED_PER_SCALAR_BYTE * text_bytes;
            let parsing_bytes = PARSING_PER_SCALAR_BYTE * text_bytes;
            return Self { text_bytes, stored_bytes, parsing_bytes, inner_count: 0 };
        }
        Self {
            text_bytes: CANONICAL_PER_TEXT_BYTE * bytes,
            stored_bytes: bytes * STORED_PER_TEXT_BYTE,
            parsing_bytes: PARSING_PER_CONTAINER_BYTE * bytes,
            inner_count: bytes / VALUE_TEXT_BYTES_MIN,
        }
    }

    /// Reads the text once.
    pub fn of_text(json: &[u8]) -> Self {
        let mut open = Vec::<Open>::new();
        let mut rest = &json[..json.len().min(DOCUMENT_BYTES_MAX)];
        let mut text_bytes = 0;
        let mut spread_bytes = 0;
        let mut inner_count = 0;
        let mut last_string_bytes = 0;
        let mut escaped_bytes_max = 0;
        let mut open_members = 0;
        let mut open_members_max = 0;
        while let Some(byte) = rest.split_off_first() {
            text_bytes += u64::from(!byte.is_ascii_whitespace());
            match (*byte, open.last_mut()) {
                (b'"', _) => {
                    let (length, has_escape) = pass_string(&mut rest);
                    text_bytes += length;
                    last_string_bytes = length + 2;
                    escaped_bytes_max = escaped_bytes_max.max(if has_escape { length } else { 0 });
                }
                (b'e' | b'E', _) if matches!(rest.first(), Some(b'0'..=b'9' | b'+' | b'-')) => {
                    text_bytes += EXPONENT_GROWTH_BYTES;
                }
                (b'[' | b'{', _) => open.push(Open { start: text_bytes - 1, ..Open::default() }),
                (b',', Some(parent)) => parent.comma_count += 1,
                (b':', Some(object)) => {
                    object.member_count += 1;
                    object.label_bytes += std::mem::take(&mut last_string_bytes);
                    open_members += 1;
                    open_members_max = open_members.max(open_members_max);
                }
                (b']' | b'}', Some(closed)) => {
                    if text_bytes - closed.start > CHILD_TEXT_BYTES_MAX as u64 {
                        spread_bytes += (closed.comma_count + 2) * CHILD_BYTES;
                        spread_bytes += closed.member_count * MEMBER_BYTES + closed.label_bytes;
                    }
                    inner_count += closed.comma_count + 1;
                    open_members -= closed.member_count;
                    open.pop();
                }
                (_, _) => (),
            }
            if open.len() > DEPTH_MAX + 1 {
                break;
            }
        }
        // The text's buffer doubles if numbers make it longer than the input. An object with a repeated name is copied.
        let buffer_bytes =
            if text_bytes > json.len() as u64 { DOUBLING_FACTOR * text_bytes } else { json.len() as u64 };
        let parsing_bytes =
            buffer_bytes + text_bytes + DOUBLING_FACTOR * escaped_bytes_max + open_members_max * OPEN_MEMBER_BYTES;
        Self { text_bytes, stored_bytes: in_leaves(text_bytes + spread_bytes), parsing_bytes, inner_count }
    }
}

/// Takes the rest of a string off `text`. Returns how many bytes that was, and whether they hold an escape.
fn pass_string(text: &mut &[u8]) -> (u64, bool) {
    let before = text.len();
    let mut has_escape = false;
    while let Some(byte) = text.split_off_first() {
        match byte {
            b'"' => break,
            b'\\' => has_escape = text.split_off_first().is_some(),
            _ => (),
        }
    }
    ((before - text.len()) as u64, has_escape)
}
