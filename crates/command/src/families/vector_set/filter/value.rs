//! The values that a filter computes with, and Redis's conversions between them.

use std::borrow::Cow;

use crate::parse::parse_lax_double;

/// A longer string is not taken for a number.
const NUMBER_BYTES_MAX: usize = 255;

#[derive(Debug)]
pub enum Value<'a> {
    Null,
    /// Also `true` and `false`, as 1 and 0.
    Number(f64),
    Text(Cow<'a, [u8]>),
    /// A list in the expression.
    List(&'a [Value<'a>]),
    /// The text of an array in the attributes, behind its opening bracket.
    Array(&'a [u8]),
}

impl<'a> Value<'a> {
    pub fn of_truth(truth: bool) -> Self {
        Self::Number(u8::from(truth).into())
    }

    /// The string whose text between the quotes is `quoted`. Escapes are JSON's; any other stands for its character.
    pub fn of_quoted(quoted: &'a [u8]) -> Self {
        if !quoted.contains(&b'\\') {
            return Self::Text(quoted.into());
        }
        let mut rest = quoted;
        let mut text = Vec::with_capacity(quoted.len());
        while !rest.is_empty() {
            let units = std::iter::from_fn(|| take_code_unit(&mut rest));
            for letter in char::decode_utf16(units).map(|letter| letter.unwrap_or(char::REPLACEMENT_CHARACTER)) {
                text.extend(letter.encode_utf8(&mut [0; 4]).bytes());
            }
            let (byte, len) = match rest {
                [b'\\', b'b', ..] => (0x08, 2),
                [b'\\', b'f', ..] => (0x0C, 2),
                [b'\\', b'n', ..] => (b'\n', 2),
                [b'\\', b'r', ..] => (b'\r', 2),
                [b'\\', b't', ..] => (b'\t', 2),
                [b'\\', byte, ..] => (*byte, 2),
                [byte, ..] => (*byte, 1),
                [] => break,
            };
            text.push(byte);
            rest = &rest[len..];
        }
        Self::Text(text.into())
    }

    /// A copy that allocates nothing.
    pub fn borrowed(&self) -> Value<'_> {
        match self {
            Self::Null => Value::Null,
            Self::Number(number) => Value::Number(*number),
            Self::Text(text) => Value::Text(Cow::Borrowed(text)),
            Self::List(items) => Value::List(items),
            Self::Array(text) => Value::Array(text),
        }
    }

    /// What is no number and spells none counts as 0.
    pub fn number(&self) -> f64 {
        match self {
            Self::Number(number) => *number,
            Self::Text(text) if text.len() <= NUMBER_BYTES_MAX => parse_lax_double(text).unwrap_or(0.0),
            Self::Null | Self::Text(_) | Self::List(_) | Self::Array(_) => 0.0,
        }
    }

    pub fn is_true(&self) -> bool {
        match self {
            Self::Null => false,
            Self::Number(number) => *number != 0.0,
            Self::Text(text) => !text.is_empty(),
            Self::List(_) | Self::Array(_) => true,
        }
    }

    /// Null equals only itself. Values of different kinds are compared as numbers.
    pub fn equals(&self, other: &Value<'_>) -> bool {
        if let (Self::Text(left), Value::Text(right)) = (self, other) {
            return left == right;
        }
        matches!(self, Self::Null) == matches!(other, Value::Null) && self.number() == other.number()
    }
}

/// Takes a string in the quotes that `rest` starts with, and returns the text between them.
pub fn take_quoted<'a>(rest: &mut &'a [u8]) -> Option<&'a [u8]> {
    let (quote, body) = rest.split_first()?;
    let mut len = 0;
    while body.get(len)? != quote {
        len += if body[len] == b'\\' { 2 } else { 1 };
    }
    *rest = &body[len + 1..];
    Some(&body[..len])
}

/// Takes the bytes up to the first that is not wanted.
pub fn take_while<'a>(rest: &mut &'a [u8], is_wanted: impl Fn(u8) -> bool) -> &'a [u8] {
    let (taken, behind) = rest.split_at(rest.iter().take_while(|byte| is_wanted(**byte)).count());
    *rest = behind;
    taken
}

/// Takes white space and then `byte`, if that follows.
pub fn take_byte(rest: &mut &[u8], byte: u8) -> Option<()> {
    rest.trim_ascii_start().strip_prefix(&[byte]).map(|behind| *rest = behind)
}

/// Takes an escape of the form `\u00e9`.
fn take_code_unit(rest: &mut &[u8]) -> Option<u16> {
    let (digits, behind) = rest.strip_prefix(b"\\u")?.split_first_chunk::<4>()?;
    let unit = digits.iter().try_fold(0, |unit, digit| Some(unit << 4 | char::from(*digit).to_digit(16)? as u16))?;
    *rest = behind;
    Some(unit)
}
