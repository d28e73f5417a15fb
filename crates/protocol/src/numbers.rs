//! Numbers as the text of replies. Hot path.

use crate::IntegerText;

/// Calls `take` with [`double_text`], and allocates nothing for the usual scores.
#[inline]
pub fn with_double_text<T>(value: f64, take: impl FnOnce(&[u8]) -> T) -> T {
    let size = value.abs();
    if size <= (1u64 << 62) as f64 && value as i64 as f64 == value && value.to_bits() != (-0.0_f64).to_bits() {
        return take(IntegerText::new(value as i64).as_bytes());
    }
    if (1e-3..1e15).contains(&size) {
        let mut buffer = zmij::Buffer::new();
        let text = buffer.format_finite(value).as_bytes();
        let is_plain = size < 1e4 || text.iter().rev().take(7).any(|byte| *byte == b'.');
        // § Where two texts are equally near, zmij takes the even one and `double_text` the larger. That needs 16
        // digits, and a value whose exact digits are hardly more.
        let scaled = size * f64::from(1 << 26);
        let may_be_tied = text.len() > 16 && (scaled >= 1e18 || scaled as i64 as f64 == scaled);
        if is_plain && !may_be_tied {
            return take(text);
        }
    }
    take(double_text(value).as_bytes())
}

/// Redis's `d2string`: integers up to 2^62 in full; others by the shortest digits, in plain notation unless that takes
/// many zeros (the rules of its fpconv library).
pub fn double_text(value: f64) -> String {
    if value.is_nan() {
        return "nan".to_owned();
    }
    if value.is_infinite() {
        return if value > 0.0 { "inf" } else { "-inf" }.to_owned();
    }
    if value.trunc() == value && value.abs() <= (1u64 << 62) as f64 {
        return if value == 0.0 && value.is_sign_negative() { "-0".to_owned() } else { (value as i64).to_string() };
    }
    let scientific = format!("{value:e}");
    let (digits, exponent) = scientific.split_once('e').expect("the format has an exponent");
    let exponent: i32 = exponent.parse().expect("the format's exponent is an integer");
    let digits_count = digits.bytes().filter(u8::is_ascii_digit).count() as i32;
    // The power of ten of the last digit.
    let scale = exponent - (digits_count - 1);
    let plain = scale >= 0 && exponent.abs() < digits_count + 7 || scale < 0 && (scale > -7 || exponent.abs() < 4);
    match (plain, exponent < 0) {
        (true, _) => format!("{value}"),
        (false, true) => scientific,
        (false, false) => format!("{digits}e+{exponent}"),
    }
}

/// Writes the kind, a sign, up to 19 digits and CRLF at the end of `text`, and returns them.
#[inline]
pub(super) fn number_line(kind: u8, value: i64, text: &mut [u8; 24]) -> &[u8] {
    let mut at = text.len() - 2;
    text[at..].copy_from_slice(b"\r\n");
    let mut rest = value.unsigned_abs();
    loop {
        at -= 1;
        text[at] = b'0' + (rest % 10) as u8;
        rest /= 10;
        if rest == 0 {
            break;
        }
    }
    if value < 0 {
        at -= 1;
        text[at] = b'-';
    }
    at -= 1;
    text[at] = kind;
    &text[at..]
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_quick_text_of_a_double_is_the_usual_one() {
        let mut state = 1_u64;
        for round in 0..300_000 {
            state = state.wrapping_mul(6_364_136_223_846_793_005).wrapping_add(1_442_695_040_888_963_407);
            let digits = (state.cast_signed() >> (10 + (state >> 20) % 50)) as f64;
            let value = match round % 3 {
                0 => f64::from_bits(state),
                1 => digits / (1_u64 << ((state >> 30) % 60)) as f64,
                _ => digits / 10_u64.pow((state >> 30) as u32 % 19) as f64,
            };
            for value in [value, 0.0 * value] {
                with_double_text(value, |text| assert_eq!(str::from_utf8(text), Ok(&double_text(value)[..])));
            }
        }
    }
}
