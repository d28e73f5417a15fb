//! The table of the functions that expressions can call, and the bodies of those for strings and distances.
//! The bodies of the time functions are in `time.rs`.

use std::ops::RangeInclusive;

use bytes::Bytes;
use chrono::{DateTime, Datelike, Utc};

use super::error::AggregateError;
use super::limits::Meter;
use super::time;
use super::value::{Value, parse_number};
use crate::SearchError;
use crate::geo::distance_metres;

/// A change of case makes UTF-8 at most this many times longer.
const CASE_GROWTH_MAX: usize = 3;

#[derive(Debug)]
pub(super) struct Function {
    pub name: &'static str,
    pub arity: RangeInclusive<usize>,
    pub body: Body,
}

#[derive(Debug, Clone, Copy)]
pub(super) enum Body {
    /// Accepts a property without a value.
    Exists,
    /// Evaluates only the branch that it returns.
    Case,
    /// Gives NaN for an argument that is no number.
    Numeric(fn(f64) -> f64),
    /// Takes Unix seconds, and gives null for anything else.
    Calendar(fn(DateTime<Utc>) -> i64),
    General(fn(&Arguments<'_>, &mut Meter<'_>) -> Result<Value, SearchError>),
}

/// The evaluated arguments of a call. Their count is within the function's arity.
pub(super) struct Arguments<'a> {
    pub function: &'static str,
    pub values: &'a [Value],
}

static FUNCTIONS: &[Function] = &[
    Function::new("exists", 1..=1, Body::Exists),
    Function::new("case", 3..=3, Body::Case),
    Function::new("abs", 1..=1, Body::Numeric(f64::abs)),
    Function::new("ceil", 1..=1, Body::Numeric(f64::ceil)),
    Function::new("floor", 1..=1, Body::Numeric(f64::floor)),
    Function::new("sqrt", 1..=1, Body::Numeric(f64::sqrt)),
    Function::new("exp", 1..=1, Body::Numeric(libm::exp)),
    Function::new("log", 1..=1, Body::Numeric(libm::log)),
    Function::new("log2", 1..=1, Body::Numeric(libm::log2)),
    Function::new("lower", 1..=1, Body::General(lower)),
    Function::new("upper", 1..=1, Body::General(upper)),
    Function::new("strlen", 1..=1, Body::General(strlen)),
    Function::new("startswith", 2..=2, Body::General(startswith)),
    Function::new("contains", 2..=2, Body::General(contains)),
    Function::new("substr", 3..=3, Body::General(substr)),
    Function::new("format", 1..=usize::MAX, Body::General(format)),
    Function::new("split", 1..=3, Body::General(split)),
    Function::new("to_number", 1..=1, Body::General(to_number)),
    Function::new("to_str", 1..=1, Body::General(to_str)),
    Function::new("geodistance", 2..=4, Body::General(geodistance)),
    Function::new("timefmt", 1..=2, Body::General(time::timefmt)),
    Function::new("parsetime", 2..=2, Body::General(time::parsetime)),
    Function::new("minute", 1..=1, Body::Calendar(time::rounded_down::<60>)),
    Function::new("hour", 1..=1, Body::Calendar(time::rounded_down::<3600>)),
    Function::new("day", 1..=1, Body::Calendar(time::rounded_down::<86_400>)),
    Function::new("month", 1..=1, Body::Calendar(time::start_of_month)),
    Function::new("dayofweek", 1..=1, Body::Calendar(|time| time.weekday().num_days_from_sunday().into())),
    Function::new("dayofmonth", 1..=1, Body::Calendar(|time| time.day().into())),
    Function::new("dayofyear", 1..=1, Body::Calendar(|time| time.ordinal0().into())),
    Function::new("monthofyear", 1..=1, Body::Calendar(|time| time.month0().into())),
    Function::new("year", 1..=1, Body::Calendar(|time| time.year().into())),
];

impl Function {
    const fn new(name: &'static str, arity: RangeInclusive<usize>, body: Body) -> Self {
        Self { name, arity, body }
    }

    pub fn named(name: &[u8]) -> Option<&'static Self> {
        FUNCTIONS.iter().find(|function| name.eq_ignore_ascii_case(function.name.as_bytes()))
    }
}

impl Arguments<'_> {
    pub fn text(&self, index: usize) -> Result<&Bytes, AggregateError> {
        self.values[index].text().ok_or_else(|| self.invalid(index, "a string"))
    }

    pub fn text_or(&self, index: usize, default: &'static str) -> Result<&[u8], AggregateError> {
        if index < self.values.len() { Ok(self.text(index)?) } else { Ok(default.as_bytes()) }
    }

    fn printed(&self, index: usize) -> Result<Bytes, AggregateError> {
        self.values.get(index).and_then(Value::printed).ok_or_else(|| self.invalid(index, "a string or a number"))
    }

    fn integer(&self, index: usize) -> Result<i64, AggregateError> {
        self.values[index].number().map(|number| number as i64).ok_or_else(|| self.invalid(index, "a number"))
    }

    fn invalid(&self, index: usize, expected: &'static str) -> AggregateError {
        AggregateError::ArgumentType { function: self.function, position: index + 1, expected }
    }
}

fn lower(arguments: &Arguments<'_>, meter: &mut Meter<'_>) -> Result<Value, SearchError> {
    change_case(&arguments.values[0], str::to_lowercase, <[u8]>::to_ascii_lowercase, meter)
}

fn upper(arguments: &Arguments<'_>, meter: &mut Meter<'_>) -> Result<Value, SearchError> {
    change_case(&arguments.values[0], str::to_uppercase, <[u8]>::to_ascii_uppercase, meter)
}

fn change_case(
    value: &Value,
    of_unicode: fn(&str) -> String,
    of_bytes: fn(&[u8]) -> Vec<u8>,
    meter: &mut Meter<'_>,
) -> Result<Value, SearchError> {
    let Some(text) = value.text() else { return Ok(Value::Null) };
    meter.allocate(if text.is_ascii() { text.len() } else { text.len() * CASE_GROWTH_MAX })?;
    Ok(Value::Text(std::str::from_utf8(text).map_or_else(|_| of_bytes(text), |text| of_unicode(text).into()).into()))
}

fn strlen(arguments: &Arguments<'_>, _: &mut Meter<'_>) -> Result<Value, SearchError> {
    Ok(Value::Number(arguments.text(0)?.len() as f64))
}

fn startswith(arguments: &Arguments<'_>, _: &mut Meter<'_>) -> Result<Value, SearchError> {
    Ok(Value::of_truth(arguments.text(0)?.starts_with(arguments.text(1)?)))
}

/// Counts the occurrences, including those that overlap.
fn contains(arguments: &Arguments<'_>, meter: &mut Meter<'_>) -> Result<Value, SearchError> {
    let text = arguments.text(0)?;
    let wanted = arguments.text(1)?;
    let Some(first) = wanted.first() else { return Ok(Value::Number(text.len() as f64 + 1.0)) };
    let mut count = 0.0;
    for window in text.windows(wanted.len()).filter(|window| window[0] == *first) {
        meter.step(window.len())?;
        count += f64::from(u8::from(window == wanted));
    }
    Ok(Value::Number(count))
}

/// Offset and length are in bytes. A negative offset counts from the end, and a negative length leaves bytes off there.
fn substr(arguments: &Arguments<'_>, meter: &mut Meter<'_>) -> Result<Value, SearchError> {
    let within = |count: i64, length: usize| {
        let distance = usize::try_from(count.unsigned_abs()).unwrap_or(usize::MAX);
        if count < 0 { length.saturating_sub(distance) } else { distance.min(length) }
    };
    let text = arguments.text(0)?;
    let offset = arguments.integer(1)?;
    // In Redis, an offset before the start selects nothing.
    let rest = if offset.unsigned_abs() > text.len() as u64 { &[] } else { &text[within(offset, text.len())..] };
    copied(&rest[..within(arguments.integer(2)?, rest.len())], meter)
}

/// § A part of a string is copied, because a slice would keep the whole alive in a cursor without being counted.
fn copied(text: &[u8], meter: &mut Meter<'_>) -> Result<Value, SearchError> {
    meter.allocate(text.len())?;
    Ok(Value::Text(Bytes::copy_from_slice(text)))
}

fn format(arguments: &Arguments<'_>, meter: &mut Meter<'_>) -> Result<Value, SearchError> {
    let pattern = arguments.text(0)?;
    meter.allocate(pattern.len())?;
    let mut text = Vec::new();
    let mut index = 0;
    let mut bytes = pattern.iter();
    while let Some(&byte) = bytes.next() {
        if byte != b'%' {
            text.push(byte);
            continue;
        }
        match bytes.next() {
            Some(b'%') => text.push(b'%'),
            Some(b's') => {
                index += 1;
                let inserted = arguments.printed(index)?;
                meter.allocate(inserted.len())?;
                text.extend_from_slice(&inserted);
            }
            Some(_) | None => return Err(arguments.invalid(0, "only %s and %% in the format").into()),
        }
    }
    Ok(Value::Text(text.into_boxed_slice().into()))
}

/// Splits at any byte of the second argument, trims the bytes of the third, and drops empty parts.
fn split(arguments: &Arguments<'_>, meter: &mut Meter<'_>) -> Result<Value, SearchError> {
    let set_of = |bytes: &[u8]| {
        let mut set = [false; 256];
        bytes.iter().for_each(|byte| set[usize::from(*byte)] = true);
        set
    };
    let separators = set_of(arguments.text_or(1, ",")?);
    let trimmed = set_of(arguments.text_or(2, " ")?);
    let is_kept = |byte: &u8| !trimmed[usize::from(*byte)];
    let mut items = Vec::new();
    for part in arguments.text(0)?.split(|byte| separators[usize::from(*byte)]) {
        if let Some((first, last)) = part.iter().position(is_kept).zip(part.iter().rposition(is_kept)) {
            meter.allocate(size_of::<Value>())?;
            items.push(copied(&part[first..=last], meter)?);
        }
    }
    Ok(Value::List(items.into()))
}

fn to_number(arguments: &Arguments<'_>, _: &mut Meter<'_>) -> Result<Value, SearchError> {
    Ok(Value::Number(arguments.values[0].required_number()?))
}

fn to_str(arguments: &Arguments<'_>, meter: &mut Meter<'_>) -> Result<Value, SearchError> {
    if arguments.values[0].is_absent() { Ok(Value::Text(Bytes::new())) } else { copied(&arguments.printed(0)?, meter) }
}

/// The distance in meters, to a centimeter. Each point is a string `longitude,latitude` or two numbers.
fn geodistance(arguments: &Arguments<'_>, _: &mut Meter<'_>) -> Result<Value, SearchError> {
    let coordinates = |value: &Value| {
        let pair = value.text().and_then(|text| {
            let (longitude, latitude) = text.split_at(text.iter().position(|byte| matches!(byte, b',' | b' '))?);
            Some([parse_number(longitude)?, parse_number(&latitude[1..])?])
        });
        pair.map_or_else(|| vec![value.number().unwrap_or(f64::NAN)], Vec::from)
    };
    let degrees: Vec<f64> = arguments.values.iter().flat_map(coordinates).collect();
    let [from_longitude, from_latitude, to_longitude, to_latitude] = degrees[..] else {
        return Ok(Value::Number(f64::NAN));
    };
    let metres = distance_metres([from_longitude, from_latitude], [to_longitude, to_latitude]);
    Ok(Value::Number((metres * 100.0).round() / 100.0))
}
