//! Doubles as Redis reads them, which is as C's `strtod` does: decimal or hexadecimal digits with an optional sign,
//! point and exponent, or `inf` or `infinity` in any case. No function here returns NaN. Hot path.

use crate::errors::WireError;
use crate::parse::float80::Float80;

/// An argument that must be a double.
pub fn double_argument(text: &[u8]) -> Result<f64, WireError> {
    parse_double(text).ok_or(WireError::NotAFloat)
}

/// The double that `text` spells. `None` also for a number that is too large for a double, or that would round to zero.
pub fn parse_double(text: &[u8]) -> Option<f64> {
    let value = nearest_double(text)?;
    let is_out_of_range = if value == 0.0 {
        let exponent_mark = if is_hexadecimal(text) { b'p' } else { b'e' };
        let mut mantissa = text.iter().take_while(|byte| byte.to_ascii_lowercase() != exponent_mark);
        mantissa.any(|byte| byte.is_ascii_hexdigit() && *byte != b'0')
    } else {
        value.is_infinite() && text.iter().any(u8::is_ascii_digit)
    };
    (!is_out_of_range).then_some(value)
}

/// The laxer form that the bounds of a score range and the weights of SORT have. The text ends at a NUL and may start
/// with white space, the empty text is 0, and a number out of range becomes an infinity or 0.
pub fn parse_lax_double(text: &[u8]) -> Option<f64> {
    let text = text.split(|byte| *byte == 0).next().unwrap_or_default();
    if text.is_empty() {
        return Some(0.0);
    }
    let start = text.iter().position(|byte| !matches!(byte, b' ' | b'\t'..=b'\r'))?;
    nearest_double(&text[start..])
}

fn nearest_double(text: &[u8]) -> Option<f64> {
    if !is_hexadecimal(text) {
        return str::from_utf8(text).ok()?.parse().ok().filter(|value: &f64| !value.is_nan());
    }
    let Float80::Finite { negative, significand, exponent } = Float80::parse(text)? else { return None };
    let magnitude = libm::scalbn(significand as f64, i32::try_from(exponent).ok()?);
    Some(if negative { -magnitude } else { magnitude })
}

fn is_hexadecimal(text: &[u8]) -> bool {
    matches!(text, [b'0', b'x' | b'X', ..] | [b'+' | b'-', b'0', b'x' | b'X', ..])
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn texts_are_read_as_redis_reads_them() {
        let infinity = f64::INFINITY;
        let both =
            [("+1", 1.0), ("-0", -0.0), (".5", 0.5), ("5.", 5.0), ("1E3", 1e3), ("0e9", 0.0), ("1e-320", 1e-320)];
        let unusual =
            [("0x1e", 30.0), ("-0X1.8p-1", -0.75), ("0x0p1", 0.0), ("-INF", -infinity), ("infinity", infinity)];
        for (text, value) in both.into_iter().chain(unusual) {
            assert_eq!(parse_double(text.as_bytes()).map(f64::to_bits), Some(value.to_bits()), "{text}");
            assert_eq!(parse_lax_double(text.as_bytes()), Some(value), "{text}");
        }
        let only_lax =
            [("", 0.0), (" 1", 1.0), ("1\0x", 1.0), ("1e400", infinity), ("1e-400", 0.0), ("0xep-2000", 0.0)];
        for (text, value) in only_lax {
            assert_eq!(
                (parse_double(text.as_bytes()), parse_lax_double(text.as_bytes())),
                (None, Some(value)),
                "{text}"
            );
        }
        for text in ["nan", "-NaN", " ", "1 ", "1e", ".", "-", "0x", "1_0", "infinit", "--1"] {
            assert_eq!((parse_double(text.as_bytes()), parse_lax_double(text.as_bytes())), (None, None), "{text}");
        }
    }
}
