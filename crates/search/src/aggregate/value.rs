//! The values in an aggregation's rows: their conversions, their order and their form in replies.

use std::cmp::Ordering;
use std::sync::Arc;

use bytes::Bytes;
use kvorum_protocol::Reply;
use serde::{Deserialize, Deserializer, Serialize, Serializer};

use super::error::AggregateError;
use crate::error::echo;

/// Redis prints the fractions in aggregates with this many significant digits.
const DIGITS: i32 = 12;
/// A double holds every integer of so many digits.
const SHORT_BYTES_MAX: usize = 15;

#[derive(Debug, Clone, Serialize, Deserialize)]
pub(super) enum Value {
    /// The document lacks the field. Replies leave it out, and only `exists` may read it in an expression.
    Missing,
    Null,
    Number(f64),
    /// A value of a JSON path outside the schema that looks like a number. Leaders send such values without their
    /// type, so it sorts as a number and is also accepted as a string.
    Numeral(f64, Bytes),
    Text(Bytes),
    /// Never contains a list.
    List(#[serde(serialize_with = "write_items", deserialize_with = "read_items")] Arc<[Value]>),
}

/// The variants of [`Value`] without the list, so that a damaged message cannot nest without end.
#[derive(Deserialize)]
enum Item {
    Missing,
    Null,
    Number(f64),
    Numeral(f64, Bytes),
    Text(Bytes),
}

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum Direction {
    Ascending,
    Descending,
}

impl Value {
    pub fn of_truth(is_true: bool) -> Self {
        Self::Number(f64::from(u8::from(is_true)))
    }

    pub fn is_absent(&self) -> bool {
        matches!(self, Self::Missing | Self::Null)
    }

    /// A copy that replies show even if the value is missing.
    pub fn or_null(&self) -> Self {
        if self.is_absent() { Self::Null } else { self.clone() }
    }

    pub fn is_true(&self) -> bool {
        match self {
            Self::Missing | Self::Null => false,
            Self::Number(number) | Self::Numeral(number, _) => *number != 0.0,
            Self::Text(text) => !text.is_empty(),
            Self::List(items) => !items.is_empty(),
        }
    }

    /// Strings are converted, and the empty string is 0, as in Redis.
    pub fn number(&self) -> Option<f64> {
        match self {
            Self::Number(number) | Self::Numeral(number, _) => Some(*number),
            Self::Text(text) if text.is_empty() => Some(0.0),
            Self::Text(text) => parse_number(text),
            Self::Missing | Self::Null | Self::List(_) => None,
        }
    }

    pub fn required_number(&self) -> Result<f64, AggregateError> {
        self.number().ok_or_else(|| AggregateError::NotANumber(echo(&self.printed().unwrap_or("(list)".into()))))
    }

    pub fn text(&self) -> Option<&Bytes> {
        match self {
            Self::Text(text) | Self::Numeral(_, text) => Some(text),
            Self::Missing | Self::Null | Self::Number(_) | Self::List(_) => None,
        }
    }

    /// The value as `format` inserts it. A list has no such form.
    pub fn printed(&self) -> Option<Bytes> {
        match self {
            Self::Missing | Self::Null => Some("(null)".into()),
            Self::Number(number) => Some(number_text(*number).into()),
            Self::Text(text) | Self::Numeral(_, text) => Some(text.clone()),
            Self::List(_) => None,
        }
    }

    /// The items of a list, or else the value itself.
    pub fn items(&self) -> &[Value] {
        if let Self::List(items) = self { items } else { std::slice::from_ref(self) }
    }

    /// The size in memory, counting shared contents in full.
    pub fn bytes(&self) -> usize {
        let contents = match self {
            Self::Missing | Self::Null | Self::Number(_) => 0,
            Self::Text(text) | Self::Numeral(_, text) => text.len(),
            Self::List(items) => items.iter().map(Self::bytes).sum(),
        };
        size_of::<Self>() + contents
    }

    pub fn reply(&self, reply: &mut Reply) {
        match self {
            Self::Missing | Self::Null => reply.null(),
            Self::Number(number) => reply.bulk(number_text(*number).as_bytes()),
            Self::Text(text) | Self::Numeral(_, text) => reply.bulk(text),
            Self::List(items) => {
                reply.array(items.len());
                items.iter().for_each(|item| item.reply(reply));
            }
        }
    }

    fn rank(&self) -> u8 {
        match self {
            Self::Missing | Self::Null => 0,
            Self::Number(_) | Self::Numeral(..) => 1,
            Self::Text(_) => 2,
            Self::List(_) => 3,
        }
    }
}

/// § The order for sorting and grouping is total, because the standard sort may panic otherwise. Unlike the comparison
/// operators, it therefore converts no strings, and it puts NaN after all other numbers.
impl Ord for Value {
    #[inline]
    fn cmp(&self, other: &Self) -> Ordering {
        match (self, other) {
            // The usual key of a group, for which a call of `memcmp` costs more than the comparison.
            (Self::Text(left), Self::Text(right)) if left.len() <= SHORT_BYTES_MAX => left.iter().cmp(right.iter()),
            (_, _) => self.compare(other),
        }
    }
}

impl Value {
    fn compare(&self, other: &Self) -> Ordering {
        self.rank().cmp(&other.rank()).then_with(|| match self {
            Self::Missing | Self::Null => Ordering::Equal,
            Self::Number(left) | Self::Numeral(left, _) => {
                let right = other.number().expect("values of equal rank are both numbers");
                let by_number = left.partial_cmp(&right).unwrap_or_else(|| left.is_nan().cmp(&right.is_nan()));
                by_number.then_with(|| self.text().cmp(&other.text()))
            }
            Self::Text(_) => self.text().cmp(&other.text()),
            Self::List(items) => items[..].cmp(other.items()),
        })
    }
}

impl PartialOrd for Value {
    fn partial_cmp(&self, other: &Self) -> Option<Ordering> {
        Some(self.cmp(other))
    }
}

impl PartialEq for Value {
    fn eq(&self, other: &Self) -> bool {
        self.cmp(other).is_eq()
    }
}

impl Eq for Value {}

impl Direction {
    pub fn parse(word: &[u8]) -> Option<Self> {
        let names = [("ASC", Self::Ascending), ("DESC", Self::Descending)];
        names.into_iter().find(|(name, _)| word.eq_ignore_ascii_case(name.as_bytes())).map(|(_, direction)| direction)
    }

    /// Absent values come last in both directions.
    pub fn compare(self, left: &Value, right: &Value) -> Ordering {
        left.is_absent().cmp(&right.is_absent()).then_with(|| match self {
            Self::Ascending => left.cmp(right),
            Self::Descending => right.cmp(left),
        })
    }
}

fn write_items<S: Serializer>(items: &Arc<[Value]>, serializer: S) -> Result<S::Ok, S::Error> {
    items[..].serialize(serializer)
}

fn read_items<'de, D: Deserializer<'de>>(deserializer: D) -> Result<Arc<[Value]>, D::Error> {
    let value_of = |item| match item {
        Item::Missing => Value::Missing,
        Item::Null => Value::Null,
        Item::Number(number) => Value::Number(number),
        Item::Numeral(number, text) => Value::Numeral(number, text),
        Item::Text(text) => Value::Text(text),
    };
    Ok(Vec::<Item>::deserialize(deserializer)?.into_iter().map(value_of).collect())
}

pub(super) fn parse_number(text: &[u8]) -> Option<f64> {
    parse_short_decimal(text).or_else(|| std::str::from_utf8(text).ok()?.trim_ascii_start().parse().ok())
}

/// Digits with at most one point behind the first. Both sides of the division are exact, so it is the only rounding.
fn parse_short_decimal(text: &[u8]) -> Option<f64> {
    if text.len() > SHORT_BYTES_MAX || !text.first()?.is_ascii_digit() {
        return None;
    }
    let mut digits = 0_i64;
    let mut divisor = 0_i64;
    for byte in text {
        match byte {
            b'0'..=b'9' => (digits, divisor) = (10 * digits + i64::from(byte - b'0'), 10 * divisor),
            b'.' if divisor == 0 => divisor = 1,
            _ => return None,
        }
    }
    Some(digits as f64 / divisor.max(1) as f64)
}

/// Prints integers in full, and other numbers like C's `%.12g`.
pub(super) fn number_text(number: f64) -> String {
    if !number.is_finite() {
        return number.to_string().to_ascii_lowercase();
    }
    if number.trunc() == number && number.abs() < i64::MAX as f64 {
        return (number as i64).to_string();
    }
    let trimmed = |digits: &str| {
        if digits.contains('.') { digits.trim_end_matches('0').trim_end_matches('.') } else { digits }.to_owned()
    };
    let scientific = format!("{number:.*e}", DIGITS as usize - 1);
    let (digits, exponent) = scientific.split_once('e').expect("the format has an exponent");
    let exponent: i32 = exponent.parse().expect("the format's exponent is an integer");
    if (-4..DIGITS).contains(&exponent) {
        trimmed(&format!("{number:.*}", (DIGITS - 1 - exponent) as usize))
    } else {
        format!("{}e{exponent:+03}", trimmed(digits))
    }
}
