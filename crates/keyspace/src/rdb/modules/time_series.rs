//! Time series as values of a module. A *d* is a double, an *s* a string, and all other items are unsigned. A number in
//! parentheses is the version that added the item.
//!
//! ```text
//! TSDB-TYPE 0-9   s key | retention | chunk bytes | options (1) | last time (2) | d last value (2) | samples (2) |
//!                 duplicate policy (3) | has a source (2) | s source, if any | ignored time (8) |
//!                 d ignored difference (8) | labels | label... | rules | rule... | chunks | chunk...
//! label           s name | s value
//! rule            see `compaction_rules.rs`
//! chunk           first time | samples | bytes | s times and values, as u64 and f64          if uncompressed
//!                 see `gorilla.rs`                                                           otherwise
//! ```
//!
//! Versions 0 and 1 give the size of a chunk in samples, and have single samples, `time | d value`, in place of chunks.
//! § As in Redis, a file has the source and the rules, and a payload of DUMP does not. RESTORE keeps any that it finds,
//! which is how an import carries them. They count only while the other key names this one back.

use crate::rdb::error::DumpError;
use crate::rdb::input::{Input, require};
use crate::rdb::kinds;
use crate::rdb::modules::compaction_rules::{read_rule, write_rule};
use crate::rdb::modules::gorilla;
use crate::rdb::modules::items::{END, begin, begin_string, double, string, unsigned, write_double, write_unsigned};
use crate::rdb::modules::value::ReadFn;
use crate::rdb::output::Output;
use crate::types::time_series::{
    Direction, DuplicatePolicy, LABEL_BYTES_MAX, LABEL_COUNT_MAX, LINKED_KEY_BYTES_MAX, RULE_COUNT_MAX, Sample,
    Settings, TIME_MS_MAX, TimeSeries,
};
use crate::{Collection, MemberHasher, ValueType};

/// The id of version 0.
const TIME_SERIES: u64 = 0x4D20_C1F9_360F_1000;
const NEWEST_VERSION: u64 = 9;
const UNCOMPRESSED: u64 = 1;
const COMPRESSED: u64 = 2;
/// The chunk sizes that Redis allows today. Early releases allowed others.
const CHUNK_BYTES_MIN: u64 = 48;
const CHUNK_BYTES_MAX: u64 = 1 << 20;
const PLAIN_SAMPLE_BYTES: usize = 16;
/// A compressed chunk is written with as many samples as fit if each takes this much.
const TYPICAL_SAMPLE_BYTES: usize = 4;
/// What a sample counts for in the limit of `Input`.
pub const CHARGED_SAMPLE_BYTES: usize = 4;

pub const SERIES_FORMATS: &[(u64, ValueType, ReadFn)] = &[
    format::<0>(),
    format::<1>(),
    format::<2>(),
    format::<3>(),
    format::<4>(),
    format::<5>(),
    format::<6>(),
    format::<7>(),
    format::<8>(),
    format::<NEWEST_VERSION>(),
];

/// Whether a payload of DUMP holds a time series.
pub fn is_series_payload(payload: &[u8]) -> bool {
    open(payload, 0).is_some()
}

/// The settings, labels and links of the series in a payload, without its samples. `None` for another type.
pub fn series_head(payload: &[u8], expanded_bytes_max: u64, hasher: MemberHasher) -> Option<TimeSeries> {
    let (mut input, version) = open(payload, expanded_bytes_max)?;
    read_head(&mut input, version, hasher).ok()
}

/// Leaves out the samples that retention hides, and the links that can have no effect.
pub fn write_series(series: &TimeSeries, key: Option<&[u8]>, output: &mut Output) -> Option<()> {
    let settings = series.settings();
    let kept = series.retained_from_ms()..=TIME_MS_MAX;
    let count = series.count(kept.clone());
    let last = series.last().unwrap_or(Sample { time_ms: 0, value: 0.0 });
    let is_linkable = |other: &[u8]| key.is_some_and(|key| TimeSeries::can_link(key, other));
    let source = series.source().filter(|source| is_linkable(source));
    begin(TIME_SERIES + NEWEST_VERSION, key, output)?;
    write_string(key.unwrap_or_default(), output)?;
    let options = if settings.is_compressed { COMPRESSED } else { UNCOMPRESSED };
    write_unsigned(&[settings.retention_ms, settings.chunk_bytes, options, last.time_ms], output);
    write_double(last.value, output);
    write_unsigned(&[count, settings.duplicate_policy as u64, source.is_some().into()], output);
    source.map_or(Some(()), |source| write_string(source, output))?;
    write_unsigned(&[settings.ignored_ms], output);
    write_double(settings.ignored_difference, output);
    write_unsigned(&[series.labels().count() as u64], output);
    series.labels().flat_map(<[_; 2]>::from).try_for_each(|text| write_string(text, output))?;
    let rules: Vec<_> = series.rules().filter(|(destination, _)| is_linkable(destination)).collect();
    write_unsigned(&[rules.len() as u64], output);
    for (destination, rule) in rules {
        write_string(destination, output)?;
        write_rule(rule, output);
    }
    let sample_bytes = if settings.is_compressed { TYPICAL_SAMPLE_BYTES } else { PLAIN_SAMPLE_BYTES };
    let per_chunk = (settings.chunk_bytes as usize / sample_bytes).max(1);
    // Redis appends to the last chunk, so even an empty series needs one.
    let chunk_count = count.div_ceil(per_chunk as u64).max(1);
    let mut samples = series.samples(kept, Direction::Forward);
    write_unsigned(&[chunk_count], output);
    for _ in 0..chunk_count {
        let chunk = samples.by_ref().take(per_chunk);
        if settings.is_compressed { gorilla::write_chunk(chunk, output) } else { write_plain_chunk(chunk, output) }?;
    }
    output.length(END);
    Some(())
}

const fn format<const VERSION: u64>() -> (u64, ValueType, ReadFn) {
    (TIME_SERIES + VERSION, ValueType::TimeSeries, |input, hasher| Ok(read_series(input, VERSION, hasher)?.into()))
}

/// The items of a series, and their version.
fn open(payload: &[u8], expanded_bytes_max: u64) -> Option<(Input<'_>, u64)> {
    let mut input = Input::new(payload.strip_prefix(&[kinds::MODULE])?, expanded_bytes_max);
    let version = input.length().ok()?.checked_sub(TIME_SERIES).filter(|version| *version <= NEWEST_VERSION)?;
    Some((input, version))
}

fn read_series(input: &mut Input<'_>, version: u64, hasher: MemberHasher) -> Result<TimeSeries, DumpError> {
    let mut series = read_head(input, version, hasher)?;
    let is_compressed = series.settings().is_compressed;
    let mut pending = None::<Sample>;
    // Early releases could store a time twice, and the later value counts. So each sample waits for the next one.
    let mut visit = |sample: Sample| {
        require(sample.time_ms <= TIME_MS_MAX && pending.is_none_or(|earlier| earlier.time_ms <= sample.time_ms))?;
        if let Some(earlier) = pending.replace(sample).filter(|earlier| earlier.time_ms < sample.time_ms) {
            series.append(earlier);
        }
        Ok(())
    };
    for _ in 0..unsigned::<u64>(input)? {
        if version < 2 {
            charge(input, 1)?;
            visit(Sample { time_ms: unsigned(input)?, value: double(input)? })?;
        } else if is_compressed {
            gorilla::read_chunk(input, charge, &mut visit)?;
        } else {
            read_plain_chunk(input, &mut visit)?;
        }
    }
    pending.into_iter().for_each(|last| series.append(last));
    Ok(series)
}

fn read_head(input: &mut Input<'_>, version: u64, hasher: MemberHasher) -> Result<TimeSeries, DumpError> {
    let mut settings = Settings::DEFAULT;
    string(input)?;
    settings.retention_ms = unsigned(input)?;
    let chunk_bytes = unsigned::<u64>(input)?.saturating_mul(if version < 2 { PLAIN_SAMPLE_BYTES as u64 } else { 1 });
    settings.chunk_bytes = chunk_bytes.clamp(CHUNK_BYTES_MIN, CHUNK_BYTES_MAX).next_multiple_of(8);
    settings.is_compressed = version >= 1 && unsigned::<u64>(input)? & UNCOMPRESSED == 0;
    if version >= 2 {
        // The last sample and the number of samples follow from the chunks.
        let _: (u64, f64, u64) = (unsigned(input)?, double(input)?, unsigned(input)?);
    }
    // Zero stands for the server's default.
    if version >= 3
        && let number @ 1.. = unsigned::<u64>(input)?
    {
        settings.duplicate_policy = DuplicatePolicy::of_number(number).ok_or(DumpError::Format)?;
    }
    let source = (version >= 2 && unsigned::<u64>(input)? != 0).then(|| linked_key(input)).transpose()?;
    if version >= 8 {
        (settings.ignored_ms, settings.ignored_difference) = (unsigned(input)?, double(input)?);
    }
    require(settings.retention_ms.max(settings.ignored_ms) <= TIME_MS_MAX && settings.ignored_difference >= 0.0)?;
    let mut series = TimeSeries::from(Collection::new(ValueType::TimeSeries, hasher));
    series.set_settings(settings);
    series.set_source(source.as_deref());
    read_labels(input, &mut series)?;
    let rule_count: usize = unsigned(input)?;
    require(rule_count <= RULE_COUNT_MAX)?;
    for _ in 0..rule_count {
        let destination = linked_key(input)?;
        require(series.rules().all(|(other, _)| other != destination))?;
        series.push_rule(&destination, read_rule(input, version)?);
    }
    Ok(series)
}

fn read_labels(input: &mut Input<'_>, series: &mut TimeSeries) -> Result<(), DumpError> {
    let count: usize = unsigned(input)?;
    let mut labels = Vec::new();
    let mut bytes = 0;
    require(count <= LABEL_COUNT_MAX)?;
    for _ in 0..count {
        let name = string(input)?;
        let value = string(input)?;
        bytes += name.len() + value.len();
        require(bytes <= LABEL_BYTES_MAX)?;
        labels.push((name, value));
    }
    series.set_labels(labels.iter().map(|(name, value)| (&name[..], &value[..])));
    Ok(())
}

fn linked_key(input: &mut Input<'_>) -> Result<Vec<u8>, DumpError> {
    let key = string(input)?;
    require(key.len() <= LINKED_KEY_BYTES_MAX).map(|()| key.into_owned())
}

fn charge(input: &mut Input<'_>, sample_count: usize) -> Result<(), DumpError> {
    input.charge(sample_count.saturating_mul(CHARGED_SAMPLE_BYTES))
}

fn read_plain_chunk(
    input: &mut Input<'_>,
    visit: impl FnMut(Sample) -> Result<(), DumpError>,
) -> Result<(), DumpError> {
    let _: u64 = unsigned(input)?;
    let count: usize = unsigned(input)?;
    let len: usize = unsigned(input)?;
    let bytes = string(input)?;
    require(bytes.len() == len && count <= len / PLAIN_SAMPLE_BYTES)?;
    charge(input, count)?;
    let pairs = bytes.as_chunks::<8>().0.as_chunks::<2>().0.iter().take(count);
    pairs
        .map(|[time, value]| Sample { time_ms: u64::from_le_bytes(*time), value: f64::from_le_bytes(*value) })
        .try_for_each(visit)
}

fn write_plain_chunk(samples: impl Iterator<Item = Sample>, output: &mut Output) -> Option<()> {
    let mut bytes: Vec<u8> =
        samples.flat_map(|each| [each.time_ms, each.value.to_bits()]).flat_map(u64::to_le_bytes).collect();
    let count = bytes.len() / PLAIN_SAMPLE_BYTES;
    let first_ms = bytes.first_chunk().copied().map_or(0, u64::from_le_bytes);
    bytes.resize(bytes.len().max(CHUNK_BYTES_MIN as usize), 0);
    write_unsigned(&[first_ms, count as u64, bytes.len() as u64], output);
    write_string(&bytes, output)
}

fn write_string(text: &[u8], output: &mut Output) -> Option<()> {
    begin_string(text.len(), output)?;
    output.raw(text)
}
