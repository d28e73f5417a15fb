//! Finds a field in an element's attributes. Hot path.
//!
//! Attributes are stored unchecked, as in Redis, so they may be any bytes. They are read in one pass without recursion,
//! and only as far as the field. What is damaged ahead of the field, or in it, makes the field missing.

use super::value::{Value, take_byte, take_quoted, take_while};

/// The first top-level field of this name. `None` also if it is an object.
pub fn field<'a>(mut rest: &'a [u8], name: &[u8]) -> Option<Value<'a>> {
    take_byte(&mut rest, b'{')?;
    loop {
        rest = Some(rest.trim_ascii_start()).filter(|rest| rest.starts_with(b"\""))?;
        let label = take_quoted(&mut rest)?;
        take_byte(&mut rest, b':')?;
        let text = take_value(&mut rest)?;
        if label == name {
            return decode(text);
        }
        take_byte(&mut rest, b',')?;
    }
}

/// The items of a [`Value::Array`] that are neither arrays nor objects.
pub fn items(mut rest: &[u8]) -> impl Iterator<Item = Value<'_>> {
    let texts = std::iter::from_fn(move || {
        let text = take_value(&mut rest)?;
        if take_byte(&mut rest, b',').is_none() {
            rest = b"";
        }
        Some(text)
    });
    texts.filter(|text| !text.starts_with(b"[")).filter_map(decode)
}

fn decode(text: &[u8]) -> Option<Value<'_>> {
    match text {
        b"null" => Some(Value::Null),
        b"true" | b"false" => Some(Value::of_truth(text == b"true")),
        [b'"', quoted @ .., b'"'] => Some(Value::of_quoted(quoted)),
        [b'[', rest @ ..] => Some(Value::Array(rest)),
        [b'0'..=b'9' | b'-' | b'+', ..] => str::from_utf8(text).ok()?.parse().ok().map(Value::Number),
        _ => None,
    }
}

/// Takes the text of one value.
fn take_value<'a>(rest: &mut &'a [u8]) -> Option<&'a [u8]> {
    let start = rest.trim_ascii_start();
    let mut depth = 0_usize;
    *rest = start;
    loop {
        match *rest.first()? {
            b'"' => _ = take_quoted(rest)?,
            b'[' | b'{' => (depth, *rest) = (depth + 1, &rest[1..]),
            b']' | b'}' => (depth, *rest) = (depth.checked_sub(1)?, &rest[1..]),
            _ if depth > 0 => *rest = &rest[1..],
            _ => {
                let word = take_while(rest, |byte| byte.is_ascii_alphanumeric() || b"+-.".contains(&byte));
                return Some(word).filter(|word| !word.is_empty());
            }
        }
        if depth == 0 {
            return Some(&start[..start.len() - rest.len()]);
        }
    }
}
