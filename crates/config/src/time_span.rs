//! A length of time as a setting, such as `90m`.

use std::fmt;
use std::str::FromStr;
use std::time::Duration;

const UNITS: [(char, u64); 4] = [('d', 86_400), ('h', 3_600), ('m', 60), ('s', 1)];
const UNIT_NAMES: [(&str, u64); 5] = [
    ("w week weeks", 7 * 86_400),
    ("d day days", 86_400),
    ("h hr hrs hour hours", 3_600),
    ("m min mins minute minutes", 60),
    ("s sec secs second seconds", 1),
];
const SECONDS_MAX: u64 = 365 * 86_400;

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct TimeSpan(pub Duration);

impl TimeSpan {
    /// In the two largest units, such as `6h 12m`.
    pub fn rounded(self) -> String {
        let mut left = self.0.as_secs();
        let parts = UNITS.iter().skip_while(|(_, size)| *size > self.0.as_secs().max(1)).take(2).map(|(unit, size)| {
            let count = left / size;
            left %= size;
            format!("{count}{unit}")
        });
        parts.collect::<Vec<_>>().join(" ")
    }
}

impl FromStr for TimeSpan {
    type Err = &'static str;

    fn from_str(text: &str) -> Result<Self, Self::Err> {
        let seconds = if text == "0" { Some(0) } else { seconds_in(text.trim()) };
        let span = seconds.filter(|seconds| *seconds <= SECONDS_MAX).map(|seconds| Self(Duration::from_secs(seconds)));
        span.ok_or("give 0, or numbers with s, m, h, d or w, such as 6h or 1h30m; at most 365d")
    }
}

/// Adds up terms such as `1h`, `1.5 days` and `30min`. Each must come to whole seconds.
fn seconds_in(mut text: &str) -> Option<u64> {
    let mut seconds = None;
    while !text.is_empty() {
        let (number, rest) = text.split_at(text.find(char::is_alphabetic)?);
        let (unit, rest) = rest.split_at(rest.find(|letter: char| !letter.is_alphabetic()).unwrap_or(rest.len()));
        let size = match unit {
            // M could be minutes or months.
            "M" => return None,
            _ => UNIT_NAMES.iter().find(|(names, _)| names.split(' ').any(|name| name.eq_ignore_ascii_case(unit)))?.1,
        };
        let (whole, fraction) = number.trim().split_once('.').unwrap_or((number.trim(), ""));
        let scaled = format!("{whole}{fraction}").parse::<u64>().ok()?.checked_mul(size)?;
        let scale = 10_u64.checked_pow(u32::try_from(fraction.len()).ok()?).filter(|scale| scaled % scale == 0)?;
        seconds = Some((scaled / scale).checked_add(seconds.unwrap_or(0))?);
        text = rest;
    }
    seconds
}

impl fmt::Display for TimeSpan {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let seconds = self.0.as_secs();
        match UNITS.iter().find(|(_, size)| seconds > 0 && seconds.is_multiple_of(*size)) {
            Some((unit, size)) => write!(f, "{}{unit}", seconds / size),
            None => f.write_str("0"),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_span_needs_a_unit_and_prints_as_it_parses() {
        for (text, rounded) in [("0", "0s"), ("59s", "59s"), ("90m", "1h 30m"), ("365d", "365d 0h")] {
            let span: TimeSpan = text.parse().expect("a span");
            assert_eq!([span.to_string(), span.rounded()], [text, rounded]);
        }
        for text in ["", "6", "h", "-1h", "1.5s", "1h30", "1M", "5ms", "1 2h", "53w", "366d", "18446744073709551615d"] {
            assert!(text.parse::<TimeSpan>().is_err(), "{text}");
        }
    }

    #[test]
    fn terms_add_up_and_units_may_be_spelled_out() {
        for (text, same) in
            [("1h30m", "90m"), ("1h 30m", "90m"), ("1.5h", "90m"), ("1w", "7d"), ("2 Days 12H", "60h"), ("5min", "5m")]
        {
            assert_eq!(text.parse::<TimeSpan>().map(|span| span.to_string()), Ok(same.to_owned()), "{text}");
        }
    }
}
