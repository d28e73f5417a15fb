//! The time functions of expressions. Times are Unix seconds, calendars are in UTC, and formats are `strftime`'s.

use std::fmt::Write;

use chrono::format::{Parsed, StrftimeItems, parse_and_remainder};
use chrono::{DateTime, Datelike, Utc};

use super::functions::Arguments;
use super::limits::Meter;
use super::value::Value;
use crate::SearchError;

const DAY_SECONDS: i64 = 86_400;
/// No specifier prints more than this many bytes for each of its own.
const FORMAT_GROWTH_MAX: usize = 16;

pub(super) fn of_seconds(seconds: f64) -> Option<DateTime<Utc>> {
    DateTime::from_timestamp(seconds as i64, 0).filter(|_| seconds.is_finite())
}

pub(super) fn rounded_down<const SECONDS: i64>(time: DateTime<Utc>) -> i64 {
    time.timestamp() - time.timestamp().rem_euclid(SECONDS)
}

pub(super) fn start_of_month(time: DateTime<Utc>) -> i64 {
    rounded_down::<DAY_SECONDS>(time) - i64::from(time.day0()) * DAY_SECONDS
}

/// Gives null if the time or the format is invalid.
pub(super) fn timefmt(arguments: &Arguments<'_>, meter: &mut Meter<'_>) -> Result<Value, SearchError> {
    let format = arguments.text_or(1, "%FT%TZ")?;
    meter.allocate(format.len() * FORMAT_GROWTH_MAX)?;
    let time = arguments.values[0].number().and_then(of_seconds);
    let (Some(time), Ok(format)) = (time, std::str::from_utf8(format)) else { return Ok(Value::Null) };
    let mut text = String::new();
    // § `to_string` would panic at an unknown specifier.
    let is_written = write!(text, "{}", time.format(format)).is_ok() && !text.is_empty();
    Ok(if is_written { Value::Text(text.into()) } else { Value::Null })
}

/// Gives null if the text does not start with a time in the format.
pub(super) fn parsetime(arguments: &Arguments<'_>, _: &mut Meter<'_>) -> Result<Value, SearchError> {
    let seconds = parse_seconds(arguments.text(0)?, arguments.text(1)?);
    Ok(seconds.map_or(Value::Null, |seconds| Value::Number(seconds as f64)))
}

fn parse_seconds(text: &[u8], format: &[u8]) -> Option<i64> {
    let mut parsed = Parsed::new();
    let items = StrftimeItems::new(std::str::from_utf8(format).ok()?);
    parse_and_remainder(&mut parsed, std::str::from_utf8(text).ok()?, items).ok()?;
    if let Some(seconds) = parsed.timestamp() {
        return Some(seconds);
    }
    // Parts that the format lacks are those of 1900-01-01T00:00:00. A setter fails, and changes nothing, if its part
    // was parsed.
    if parsed.to_naive_date().is_err() {
        if parsed.year_mod_100().is_none() {
            let _ = parsed.set_year(1900);
        }
        let _ = (parsed.set_month(1), parsed.set_day(1));
    }
    if parsed.hour_mod_12().is_none() {
        let _ = parsed.set_hour12(12);
    }
    let _ = (parsed.set_ampm(false), parsed.set_minute(0));
    let local = parsed.to_naive_date().ok()?.and_time(parsed.to_naive_time().ok()?);
    Some(local.and_utc().timestamp() - i64::from(parsed.offset().unwrap_or(0)))
}
