//! A JSON number: an exact integer if it is written as one and fits `i64` or `u64`, and otherwise a finite double.

use std::cmp::Ordering;

use crate::types::json::text::write_scalar;

/// `==` tells 1 from 1.0, and [`Number::compare`] does not.
#[derive(Debug, Clone, Copy, PartialEq)]
pub enum Number {
    Integer(i128),
    Float(f64),
}

impl Number {
    /// `None` if the canonical text is another kind of value.
    pub(super) fn read(text: &[u8]) -> Option<Self> {
        text.first().filter(|first| matches!(first, b'-' | b'0'..=b'9'))?;
        let text = str::from_utf8(text).ok()?;
        text.parse().map(Self::Integer).or_else(|_| text.parse().map(Self::Float)).ok()
    }

    pub fn as_f64(self) -> f64 {
        match self {
            Self::Integer(integer) => integer as f64,
            Self::Float(float) => float,
        }
    }

    pub fn compare(self, other: Self) -> Option<Ordering> {
        match (self, other) {
            (Self::Integer(left), Self::Integer(right)) => Some(left.cmp(&right)),
            (Self::Float(_), _) | (_, Self::Float(_)) => self.as_f64().partial_cmp(&other.as_f64()),
        }
    }

    /// § A double is written with the fewest digits that read back as the same double, and never like an integer.
    pub fn write(self, out: &mut Vec<u8>) {
        match self {
            Self::Integer(integer) => write_scalar(&integer, out),
            Self::Float(float) => out.extend_from_slice(ryu::Buffer::new().format(float).as_bytes()),
        }
    }
}
