//! Numbers in JSON text, written as C's `%g` writes them and read as C's `strtod` reads them.

use std::io::Write;

use kvorum_protocol::IntegerText;

use crate::libraries::error::LibraryError;
use crate::libraries::limits::Output;
use crate::stack::Stack;

/// Space for the longest number, such as `-1.2345678901234e-308`.
type Buffer = [u8; 32];

/// Writes a finite number with at most `precision` (1 to 14) significant digits.
pub fn write_number(output: &mut Output, number: f64, precision: usize) -> Result<(), LibraryError> {
    let mut buffer = Buffer::default();
    if number.is_sign_negative() {
        output.push(b"-")?;
    }
    let magnitude = number.abs();
    let whole = number.abs() as u64;
    if whole as f64 == magnitude && whole < 10_u64.pow(precision as u32) {
        return output.push(IntegerText::new(whole.cast_signed()).as_bytes());
    }
    let scientific = format_into(&mut buffer, format_args!("{magnitude:.*e}", precision - 1));
    let (mantissa, exponent) = scientific.split_once('e').expect("the format has an exponent");
    let exponent: isize = exponent.parse().expect("the exponent is an integer");
    let (first, fraction) = mantissa.split_once('.').unwrap_or((mantissa, ""));
    let mut push = |parts: &[&str]| parts.iter().try_for_each(|part| output.push(part.as_bytes()));
    let significant = |digits| match str::trim_end_matches(digits, '0') {
        "" => ["", ""],
        digits => [".", digits],
    };
    match exponent {
        -4..0 => push(&[&"0.000"[..1 + exponent.unsigned_abs()], first, significant(fraction)[1]]),
        0.. if exponent.unsigned_abs() < precision => {
            let (before_point, after_point) = fraction.split_at(exponent.unsigned_abs());
            push(&[first, before_point])?;
            push(&significant(after_point))
        }
        _ => {
            push(&[first])?;
            push(&significant(fraction))?;
            push(&[format_into(&mut Buffer::default(), format_args!("e{exponent:+03}"))])
        }
    }
}

/// The longest number at the start of `text`, and its length in bytes.
pub(crate) fn read_number(stack: &mut Stack<'_>, text: &[u8]) -> mlua::Result<Option<(f64, usize)>> {
    let unsigned = without_sign(text);
    let (magnitude, length) = if starts_with_word(unsigned, "inf") {
        (Some(f64::INFINITY), if starts_with_word(unsigned, "infinity") { 8 } else { 3 })
    } else if starts_with_word(unsigned, "nan") {
        (Some(f64::NAN), 3 + nan_payload_length(&unsigned[3..]))
    } else if starts_with_word(unsigned, "0x")
        && let Some(length) = numeral_length(&unsigned[2..], u8::is_ascii_hexdigit, "p")
    {
        // Rust does not parse hexadecimal fractions, and Lua does.
        (stack.parse_number(&unsigned[..2 + length])?, 2 + length)
    } else {
        let length = numeral_length(unsigned, u8::is_ascii_digit, "e").unwrap_or(0);
        (str::from_utf8(&unsigned[..length]).ok().and_then(|numeral| numeral.parse().ok()), length)
    };
    let signed = |magnitude: f64| if text.starts_with(b"-") { -magnitude } else { magnitude };
    Ok(magnitude.map(|magnitude| (signed(magnitude), text.len() - unsigned.len() + length)))
}

/// True if `text` starts like a number that `strtod` reads and JSON forbids.
pub fn is_invalid_number(text: &[u8]) -> bool {
    let unsigned = without_sign(text);
    text.starts_with(b"+")
        || matches!(unsigned, [b'0', b'x' | b'X' | b'0'..=b'9', ..])
        || starts_with_word(unsigned, "inf")
        || starts_with_word(unsigned, "nan")
}

fn format_into<'a>(buffer: &'a mut Buffer, text: std::fmt::Arguments<'_>) -> &'a str {
    let mut free = &mut buffer[..];
    free.write_fmt(text).expect("the buffer holds any number");
    let length = size_of::<Buffer>() - free.len();
    str::from_utf8(&buffer[..length]).expect("formatted text is UTF-8")
}

/// The length of the digits, with an optional point and exponent, at the start of `text`. `None` without a digit.
fn numeral_length(text: &[u8], is_digit: fn(&u8) -> bool, exponent_mark: &str) -> Option<usize> {
    let digits = |text: &[u8]| text.iter().take_while(|byte| is_digit(byte)).count();
    let whole = digits(text);
    let fraction = text[whole..].strip_prefix(b".").map(digits);
    if whole + fraction.unwrap_or(0) == 0 {
        return None;
    }
    let length = whole + fraction.map_or(0, |count| 1 + count);
    if !starts_with_word(&text[length..], exponent_mark) {
        return Some(length);
    }
    let exponent = without_sign(&text[length + 1..]);
    match exponent.iter().take_while(|byte| byte.is_ascii_digit()).count() {
        0 => Some(length),
        count => Some(text.len() - exponent.len() + count),
    }
}

/// `nan` may be followed by a word in parentheses.
fn nan_payload_length(text: &[u8]) -> usize {
    let Some(inner) = text.strip_prefix(b"(") else { return 0 };
    let length = inner.iter().take_while(|byte| byte.is_ascii_alphanumeric() || **byte == b'_').count();
    if inner.get(length) == Some(&b')') { length + 2 } else { 0 }
}

fn without_sign(text: &[u8]) -> &[u8] {
    if let [b'+' | b'-', rest @ ..] = text { rest } else { text }
}

fn starts_with_word(text: &[u8], word: &str) -> bool {
    text.get(..word.len()).is_some_and(|start| start.eq_ignore_ascii_case(word.as_bytes()))
}
