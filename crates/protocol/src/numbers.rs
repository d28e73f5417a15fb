//! Numbers as the text of replies. Hot path.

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
