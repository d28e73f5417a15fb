//! Times, values, and the options that set up a series.

use std::ops::RangeInclusive;

use kvorum_keyspace::types::time_series::{
    DuplicatePolicy, LABEL_BYTES_MAX, LABEL_COUNT_MAX, Settings, TIME_MS_MAX, TimeSeries,
};
use kvorum_runtime::feature::Formerly;

use crate::errors::{TimeSeriesError, WireError};
use crate::parse::{Argv, Keyword, parse_double, parse_integer};
use crate::spec::DbMut;

const CHUNK_BYTES: RangeInclusive<u64> = 48..=1 << 20;

/// The words behind the fixed arguments of a write.
///
/// § As in Redis, an option counts wherever its keyword first occurs, even among the labels, which are all words behind
/// LABELS. redis-py relies on that: it sends IGNORE and ON_DUPLICATE last.
#[derive(Debug, Clone)]
pub(super) struct Options<'a> {
    words: Argv<'a>,
    command: &'static str,
}

impl<'a> Options<'a> {
    /// As in Redis, unknown words are skipped. § Up to feature level 4, a client's write is refused if it has one ahead
    /// of the labels, unless that word is empty.
    #[inline]
    pub fn new(words: Argv<'a>, command: &'static str, db: &DbMut<'_, '_>) -> Result<Self, WireError> {
        let mut rest = words.clone();
        while let Some(word) = rest.find(|word| !word.is_empty()) {
            match Keyword::new(word).as_bytes() {
                b"labels" => break,
                b"compressed" | b"uncompressed" => (),
                b"retention" | b"encoding" | b"chunk_size" | b"duplicate_policy" | b"on_duplicate" => _ = rest.next(),
                b"timestamp" if matches!(command, "ts.incrby" | "ts.decrby") => _ = rest.next(),
                b"ignore" => _ = rest.nth(1),
                _ if !db.formerly(Formerly::SeriesOptionsRefused) || db.is_from_redis() => break,
                _ => return Err(WireError::Syntax),
            }
        }
        Ok(Self { words, command })
    }

    /// The words behind this keyword.
    #[inline]
    pub fn behind(&self, keyword: &str) -> Option<Argv<'a>> {
        let mut words = self.words.clone();
        words.any(|word| word.eq_ignore_ascii_case(keyword.as_bytes())).then_some(words)
    }

    /// Creates the series, or changes what the options name. After an error nothing has changed.
    pub fn apply(&self, series: &mut TimeSeries) -> Result<(), WireError> {
        let labels = self.labels()?;
        let old = series.exists().then(|| series.settings());
        let new = self.settings(old.unwrap_or(Settings::DEFAULT))?;
        series.set_settings(Settings { is_compressed: old.unwrap_or(new).is_compressed, ..new });
        if let Some(labels) = labels {
            series.set_labels(labels.into_iter());
        }
        Ok(())
    }

    /// Finds the errors that [`Self::apply`] would.
    pub fn check(&self) -> Result<(), WireError> {
        self.labels()?;
        self.settings(Settings::DEFAULT).map(drop)
    }

    #[inline]
    pub fn policy(&self, keyword: &str) -> Result<Option<DuplicatePolicy>, TimeSeriesError> {
        let Some(mut words) = self.behind(keyword) else { return Ok(None) };
        let name = words.next().ok_or(TimeSeriesError::Unparsable("DUPLICATE_POLICY"))?;
        DuplicatePolicy::of_name(name).map(Some).ok_or(TimeSeriesError::UnknownPolicy)
    }

    fn labels(&self) -> Result<Option<Vec<Label<'a>>>, TimeSeriesError> {
        let Some(mut words) = self.behind("labels") else { return Ok(None) };
        if words.len() / 2 > LABEL_COUNT_MAX {
            return Err(TimeSeriesError::Limit { what: "labels", max: LABEL_COUNT_MAX });
        }
        if words.clone().map(<[u8]>::len).sum::<usize>() > LABEL_BYTES_MAX {
            return Err(TimeSeriesError::Limit { what: "bytes of labels", max: LABEL_BYTES_MAX });
        }
        let labels: Vec<_> = std::iter::from_fn(|| Some((words.next()?, words.next()?))).collect();
        // A filter could not name such a value.
        let is_bad = |(name, value): &Label<'_>| {
            name.is_empty() || value.is_empty() || value.iter().any(|byte| b"(),".contains(byte))
        };
        if labels.iter().any(is_bad) { Err(TimeSeriesError::Unparsable("LABELS")) } else { Ok(Some(labels)) }
    }

    fn settings(&self, mut settings: Settings) -> Result<Settings, WireError> {
        if let Some(mut words) = self.behind("retention") {
            let retention_ms = integer(&mut words, "RETENTION")?;
            settings.retention_ms = retention_ms.try_into().or(Err(TimeSeriesError::NegativeRetention))?;
        }
        if let Some(mut words) = self.behind("chunk_size") {
            let bytes = u64::try_from(integer(&mut words, "CHUNK_SIZE")?).ok();
            let bytes = bytes.filter(|bytes| CHUNK_BYTES.contains(bytes) && bytes.is_multiple_of(8));
            settings.chunk_bytes = bytes.ok_or(TimeSeriesError::ChunkSize)?;
        }
        settings.is_compressed = match self.behind("encoding") {
            None => self.behind("uncompressed").is_none() || self.behind("compressed").is_some(),
            Some(mut words) => match words.keyword().ok_or(WireError::WrongArity(self.command))?.as_bytes() {
                b"compressed" => true,
                b"uncompressed" => false,
                _ => return Err(TimeSeriesError::UnknownParameter("ENCODING").into()),
            },
        };
        settings.duplicate_policy = self.policy("duplicate_policy")?.unwrap_or(settings.duplicate_policy);
        if let Some(mut words) = self.behind("ignore") {
            let time_ms = integer(&mut words, "IGNORE")?;
            let difference = double(&mut words, "IGNORE")?;
            if time_ms < 0 || difference < 0.0 {
                return Err(TimeSeriesError::NegativeIgnore.into());
            }
            settings.ignored_ms = time_ms.cast_unsigned();
            settings.ignored_difference = difference;
        }
        Ok(settings)
    }
}

type Label<'a> = (&'a [u8], &'a [u8]);

pub(super) fn integer(words: &mut Argv<'_>, option: &'static str) -> Result<i64, TimeSeriesError> {
    words.next().and_then(parse_integer).ok_or(TimeSeriesError::Unparsable(option))
}

pub(super) fn double(words: &mut Argv<'_>, option: &'static str) -> Result<f64, TimeSeriesError> {
    words.next().and_then(parse_double).ok_or(TimeSeriesError::Unparsable(option))
}

pub(super) fn parse_time(word: &[u8]) -> Option<u64> {
    parse_integer(word)?.try_into().ok()
}

/// A pair of times, for which `-` and `+` are the extremes.
pub(super) fn parse_times(from: &[u8], to: &[u8]) -> Result<RangeInclusive<u64>, TimeSeriesError> {
    let from_ms = if from == b"-" { Some(0) } else { parse_time(from) };
    let to_ms = if to == b"+" { Some(TIME_MS_MAX) } else { parse_time(to) };
    Ok(from_ms.ok_or(TimeSeriesError::Wrong("fromTimestamp"))?..=to_ms.ok_or(TimeSeriesError::Wrong("toTimestamp"))?)
}

/// The time of a new sample. § `*` is the entry's stamp, which all replicas share.
#[inline]
pub(super) fn sample_time(word: &[u8], db: &DbMut<'_, '_>) -> Result<u64, TimeSeriesError> {
    let time_ms = if word == b"*" { Some(db.now().0) } else { parse_integer(word) };
    time_ms.ok_or(TimeSeriesError::Invalid("timestamp"))?.try_into().or(Err(TimeSeriesError::NegativeTime))
}

/// A finite number as JSON writes it, or NaN.
#[inline]
pub(super) fn sample_value(word: &[u8]) -> Result<f64, TimeSeriesError> {
    let is_json = match word.strip_prefix(b"-").unwrap_or(word) {
        [b'0', b'0'..=b'9', ..] => false,
        digits @ [b'0'..=b'9', ..] => {
            digits.split(|byte| *byte == b'.').all(|part| part.first().is_some_and(u8::is_ascii_digit))
        }
        _ => false,
    };
    let value = str::from_utf8(word).ok().and_then(|text| text.parse::<f64>().ok());
    value.filter(|value| value.is_nan() || is_json && value.is_finite()).ok_or(TimeSeriesError::Invalid("value"))
}

/// Redis's module words a wrong type differently from Redis itself.
pub(super) fn as_module_error(error: WireError) -> WireError {
    if error == WireError::WrongType { TimeSeriesError::WrongType.into() } else { error }
}
