//! A length of time as a setting, such as `90m`.

use std::fmt;
use std::str::FromStr;
use std::time::Duration;

const UNITS: [(char, u64); 4] = [('d', 86_400), ('h', 3_600), ('m', 60), ('s', 1)];
const SECONDS_MAX: u64 = 365 * 86_400;

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct TimeSpan(pub Duration);

impl TimeSpan {
    /// In the two largest units, such as `6h 12m`.
    pub(crate) fn rounded(self) -> String {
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
        let in_unit = |(unit, size): &(char, u64)| text.strip_suffix(*unit)?.parse::<u64>().ok()?.checked_mul(*size);
        let seconds = if text == "0" { Some(0) } else { UNITS.iter().find_map(in_unit) };
        let span = seconds.filter(|seconds| *seconds <= SECONDS_MAX).map(|seconds| Self(Duration::from_secs(seconds)));
        span.ok_or("give 0, or a whole number with s, m, h or d, such as 6h; at most 365d")
    }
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
        for text in ["", "6", "h", "-1h", "1.5h", "366d", "18446744073709551615d"] {
            assert!(text.parse::<TimeSpan>().is_err(), "{text}");
        }
    }
}
