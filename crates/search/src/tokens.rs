//! Splits text into words and tag values into tags. Documents and queries go through the same functions.

use std::borrow::Cow;

/// Lower case. Bytes that are not UTF-8 stay as they are.
pub(super) fn fold_case(text: &[u8]) -> Cow<'_, [u8]> {
    if text.iter().all(|byte| byte.is_ascii() && !byte.is_ascii_uppercase()) {
        return Cow::Borrowed(text);
    }
    let mut folded = Vec::with_capacity(text.len());
    for chunk in text.utf8_chunks() {
        for letter in chunk.valid().chars().flat_map(char::to_lowercase) {
            folded.extend_from_slice(letter.encode_utf8(&mut [0; 4]).as_bytes());
        }
        folded.extend_from_slice(chunk.invalid());
    }
    Cow::Owned(folded)
}

/// The length of the word that `text` starts with. Blanks, control characters and ASCII punctuation other than `_` end
/// a word, unless a backslash precedes them.
pub(super) fn word_length(text: &[u8]) -> usize {
    let mut length = 0;
    loop {
        match text[length..] {
            [b'\\', _, ..] => length += 2,
            [byte, ..] if byte.is_ascii_alphanumeric() || byte == b'_' || !byte.is_ascii() => length += 1,
            _ => return length,
        }
    }
}

/// Removes each backslash that escapes a byte.
pub(super) fn unescape(text: &[u8]) -> Cow<'_, [u8]> {
    if !text.contains(&b'\\') {
        return Cow::Borrowed(text);
    }
    let mut bytes = text.iter().copied();
    let next = || bytes.next().map(|byte| if byte == b'\\' { bytes.next().unwrap_or(byte) } else { byte });
    Cow::Owned(std::iter::from_fn(next).collect())
}

/// Removes each backslash before punctuation or a blank. Stored tags have no escapes, so `C:\dir` must stay as it is.
pub(super) fn unescape_tag(text: &[u8]) -> Vec<u8> {
    let mut bytes = text.iter().copied().peekable();
    let next = || {
        let byte = bytes.next()?;
        let is_escaped = |next: &u8| byte == b'\\' && (next.is_ascii_punctuation() || next.is_ascii_whitespace());
        Some(bytes.next_if(is_escaped).unwrap_or(byte))
    };
    std::iter::from_fn(next).collect()
}

/// A word as the index has it: without escapes, and in lower case.
pub(super) fn normalize(word: &[u8]) -> Cow<'_, [u8]> {
    match unescape(word) {
        Cow::Borrowed(word) => fold_case(word),
        Cow::Owned(word) => Cow::Owned(fold_case(&word).into_owned()),
    }
}

/// The normalized words of a text, including stop words.
pub(super) fn words(mut text: &[u8]) -> impl Iterator<Item = Cow<'_, [u8]>> {
    std::iter::from_fn(move || {
        while !text.is_empty() {
            let length = word_length(text);
            let word = text.split_off(..length.max(1))?;
            if length > 0 {
                return Some(normalize(word));
            }
        }
        None
    })
}

/// The tags of a value, including empty ones. Blanks around a separated tag are not part of it.
pub(super) fn tags(value: &[u8], separator: Option<u8>) -> impl Iterator<Item = &[u8]> {
    let pieces = value.split(move |byte| Some(*byte) == separator);
    pieces.map(move |tag| if separator.is_some() { tag.trim_ascii() } else { tag })
}
