//! The options of a range query, and the samples that they select from one series.

use std::ops::RangeInclusive;

use kvorum_keyspace::types::time_series::{Aggregator, Buckets, Direction, Sample, TIME_MS_MAX, TimeSeries};
use kvorum_protocol::Reply;
use smallvec::SmallVec;

use super::aggregation::{Aggregation, BucketTime};
use super::options::{double, integer, parse_time, parse_times};
use super::replies::reply_value;
use crate::errors::{TimeSeriesError, WireError};
use crate::parse::Argv;
use crate::spec::LOCKED_BYTES_MAX;

/// Of one query's result for one series. § The rows take up to 32 MiB, which count under no other limit.
const ROW_VALUES_MAX: usize = 2_000_000;
/// What a value and its time usually take in a reply.
const VALUE_REPLY_BYTES: usize = 40;
const AGGREGATOR_COUNT_MAX: usize = 16;
const FILTER_TIMES_MAX: usize = 65_536;
/// Writing a value into a reply takes about as long as copying this many bytes.
const VALUE_WORK_BYTES: usize = 128;

/// Says whether long rows may double to so many bytes.
pub(super) type Admit<'a> = &'a mut dyn FnMut(usize) -> bool;

pub(super) type Aggregators = SmallVec<Aggregator, AGGREGATOR_COUNT_MAX>;

#[derive(Debug, Clone)]
pub(crate) struct RangeQuery {
    pub direction: Direction,
    pub is_latest: bool,
    pub count: Option<usize>,
    pub(super) times: RangeInclusive<u64>,
    /// Whether the start and the end were given as `-` and `+`.
    open_ends: [bool; 2],
    /// Ascending.
    filter_times_ms: Option<Vec<u64>>,
    filter_values: Option<RangeInclusive<f64>>,
    aggregation: Option<Aggregation>,
    alignment: Option<Alignment>,
    /// The error for an option that belongs right behind AGGREGATION, and was found elsewhere.
    misplaced: Option<TimeSeriesError>,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum Alignment {
    Start,
    End,
    At(u64),
}

/// The result of a query: times with `width` values each.
#[derive(Debug, Clone, Default)]
pub(crate) struct Rows {
    pub width: usize,
    pub times_ms: Vec<u64>,
    pub values: Vec<f64>,
}

/// A query with the series that it runs on.
#[derive(Clone, Copy)]
pub(super) struct Selection<'a> {
    pub query: &'a RangeQuery,
    pub series: &'a TimeSeries,
    /// It is later than all samples of the series.
    latest: Option<Sample>,
}

impl RangeQuery {
    /// Takes the two times.
    pub(crate) fn parse_bounds(args: &mut Argv<'_>, direction: Direction) -> Result<Self, WireError> {
        let from = args.word()?;
        let to = args.word()?;
        Ok(Self {
            direction,
            is_latest: false,
            count: None,
            times: parse_times(from, to)?,
            open_ends: [from == b"-", to == b"+"],
            filter_times_ms: None,
            filter_values: None,
            aggregation: None,
            alignment: None,
            misplaced: None,
        })
    }

    /// Takes the arguments of the option `keyword`, which is in lower case. As in Redis, an unknown word is skipped.
    /// Grafana's data source relies on that.
    pub(crate) fn parse_option(&mut self, keyword: &[u8], args: &mut Argv<'_>) -> Result<(), WireError> {
        match keyword {
            b"latest" => self.is_latest = true,
            b"count" if Argv::is_empty(args) => return Err(TimeSeriesError::NoCount.into()),
            b"count" => {
                let count = usize::try_from(integer(args, "COUNT")?).ok().filter(|count| *count > 0);
                self.count = Some(count.ok_or(TimeSeriesError::Count)?);
            }
            b"filter_by_ts" => self.filter_times_ms = Some(parse_filter_times(args)?),
            b"filter_by_value" if args.len() < 2 => {
                return Err(TimeSeriesError::MissingArguments("FILTER_BY_VALUE").into());
            }
            b"filter_by_value" => self.filter_values = Some(double(args, "MIN")?..=double(args, "MAX")?),
            b"align" => self.alignment = Some(self.parse_alignment(args)?),
            b"aggregation" => self.aggregation = Some(self.parse_buckets(args)?),
            b"empty" => self.misplaced = Some(TimeSeriesError::Misplaced { flag: "EMPTY", places: "3rd or 5th" }),
            b"buckettimestamp" => {
                args.next();
                self.misplaced = Some(TimeSeriesError::Misplaced { flag: "BUCKETTIMESTAMP", places: "3rd or 4th" });
            }
            // The newest Redis knows this option, so skipping it would give another result.
            b"excludeempty" => return Err(WireError::Syntax),
            _ => (),
        }
        Ok(())
    }

    /// Checks that the options fit together.
    pub(crate) fn check(&self) -> Result<(), WireError> {
        let error = match (&self.aggregation, self.alignment, self.open_ends) {
            (None, alignment, _) => alignment.map(|_| TimeSeriesError::AlignWithoutAggregation),
            (Some(_), Some(Alignment::Start), [true, _]) => Some(TimeSeriesError::AlignToOpenEnd("start")),
            (Some(_), Some(Alignment::End), [_, true]) => Some(TimeSeriesError::AlignToOpenEnd("end")),
            (Some(_), _, _) => self.misplaced.clone(),
        };
        error.map_or(Ok(()), |error| Err(error.into()))
    }

    pub(crate) fn aggregators(&self) -> &[Aggregator] {
        self.aggregation.as_ref().map_or(&[], |aggregation| &aggregation.aggregators)
    }

    /// The work of running the query and of writing its reply, in bytes copied.
    pub(crate) fn work_bytes(&self, series: &TimeSeries) -> usize {
        let width = self.aggregators().len().max(1);
        let count = self.count.unwrap_or(usize::MAX);
        // The search for a neighbour outside the range may pass any number of NaN samples.
        let times = if self.aggregators().contains(&Aggregator::Twa) { 0..=TIME_MS_MAX } else { self.times.clone() };
        let read_bytes = series.work_bytes(times).saturating_mul(4 * width);
        match &self.aggregation {
            Some(aggregation) if aggregation.has_empty_buckets => {
                // The open bucket of a rule may be any time after the last sample.
                let last_ms = series.last().filter(|_| !self.is_latest).map_or(TIME_MS_MAX, |last| last.time_ms);
                let first_ms = series.runs().next().map_or(TIME_MS_MAX, |run| run.first_ms);
                let span_ms = last_ms.min(*self.times.end()).saturating_sub(first_ms.max(*self.times.start()));
                let bucket_count = usize::try_from(span_ms / aggregation.duration_ms).unwrap_or(usize::MAX);
                read_bytes.saturating_add(bucket_count.min(count).saturating_mul(width * VALUE_WORK_BYTES))
            }
            None if self.filter_times_ms.is_none() && self.filter_values.is_none() => {
                read_bytes.min(count.saturating_mul(VALUE_WORK_BYTES))
            }
            Some(_) | None => read_bytes,
        }
    }

    /// `latest` is the open bucket of the rule that feeds the series. It counts if the query has LATEST.
    pub(crate) fn run(&self, series: &TimeSeries, latest: Option<Sample>, admit: Admit<'_>) -> Result<Rows, WireError> {
        let is_newest = |latest: &Sample| series.last().is_none_or(|last| last.time_ms < latest.time_ms);
        let selection = Selection { query: self, series, latest: latest.filter(|_| self.is_latest).filter(is_newest) };
        if let Some(aggregation) = &self.aggregation {
            let alignment_ms = match self.alignment.unwrap_or(Alignment::At(0)) {
                Alignment::Start => *self.times.start(),
                Alignment::End => *self.times.end(),
                Alignment::At(time_ms) => time_ms,
            };
            return aggregation.run(selection, Buckets { duration_ms: aggregation.duration_ms, alignment_ms }, admit);
        }
        let mut rows = Rows { width: 1, ..Rows::default() };
        for sample in selection.samples(self.times.clone(), self.direction).take(self.count.unwrap_or(usize::MAX)) {
            rows.push(sample.time_ms, [sample.value], admit)?;
        }
        Ok(rows)
    }

    fn parse_alignment(&self, args: &mut Argv<'_>) -> Result<Alignment, WireError> {
        let word = args.clone().next().unwrap_or_default();
        Ok(match args.keyword().ok_or_else(|| self.wrong_arity())?.as_bytes() {
            b"start" | b"-" => Alignment::Start,
            b"end" | b"+" => Alignment::End,
            _ => Alignment::At(parse_time(word).ok_or(TimeSeriesError::UnknownParameter("ALIGN"))?),
        })
    }

    fn parse_buckets(&self, args: &mut Argv<'_>) -> Result<Aggregation, WireError> {
        let (aggregators, duration_ms) = parse_aggregation(args)?;
        let mut parsed = Aggregation { aggregators, duration_ms, time: BucketTime::Start, has_empty_buckets: false };
        loop {
            let mut rest = args.clone();
            match rest.keyword().as_ref().map(|keyword| keyword.as_bytes()) {
                Some(b"empty") => parsed.has_empty_buckets = true,
                Some(b"buckettimestamp") => {
                    parsed.time = match rest.keyword().ok_or_else(|| self.wrong_arity())?.as_bytes() {
                        b"start" | b"-" => BucketTime::Start,
                        b"mid" | b"~" => BucketTime::Middle,
                        b"end" | b"+" => BucketTime::End,
                        _ => return Err(TimeSeriesError::UnknownParameter("BUCKETTIMESTAMP").into()),
                    }
                }
                _ => return Ok(parsed),
            }
            *args = rest;
        }
    }

    fn wrong_arity(&self) -> WireError {
        WireError::WrongArity(if self.direction == Direction::Forward { "ts.range" } else { "ts.revrange" })
    }
}

impl Selection<'_> {
    /// The retained samples at these times that pass the filters.
    pub fn samples(&self, mut times: RangeInclusive<u64>, direction: Direction) -> impl Iterator<Item = Sample> {
        let RangeQuery { filter_times_ms, filter_values, .. } = self.query;
        if let Some(list) = filter_times_ms {
            times = list[0].max(*times.start())..=list[list.len() - 1].min(*times.end());
        }
        let latest = self.latest.filter(|latest| times.contains(&latest.time_ms));
        let (first, last) = if direction == Direction::Forward { (None, latest) } else { (latest, None) };
        first.into_iter().chain(self.series.retained(times, direction)).chain(last).filter(move |sample| {
            filter_values.as_ref().is_none_or(|values| values.contains(&sample.value))
                && filter_times_ms.as_ref().is_none_or(|list| list.binary_search(&sample.time_ms).is_ok())
        })
    }
}

impl Rows {
    pub(super) fn check_size(value_count: usize) -> Result<(), TimeSeriesError> {
        let limit = TimeSeriesError::Limit { what: "values in a range; ask for a part of it", max: ROW_VALUES_MAX };
        if value_count > ROW_VALUES_MAX { Err(limit) } else { Ok(()) }
    }

    pub(super) fn push(
        &mut self,
        time_ms: u64,
        values: impl IntoIterator<Item = f64>,
        admit: Admit<'_>,
    ) -> Result<(), WireError> {
        Self::check_size(self.values.len() + self.width)?;
        let bytes = size_of_val(&self.times_ms[..]) + size_of_val(&self.values[..]);
        if self.times_ms.len() == self.times_ms.capacity() && bytes > LOCKED_BYTES_MAX && !admit(2 * bytes) {
            return Err(WireError::NoMemoryLeft);
        }
        self.times_ms.push(time_ms);
        self.values.extend(values);
        Ok(())
    }

    pub(crate) fn reply(&self, reply: &mut Reply) {
        // A reply counts its own growth only for bulk strings, and these rows have none.
        if reply.meter().is_some() && !reply.make_room(self.values.len() * VALUE_REPLY_BYTES) {
            return;
        }
        reply.array(self.times_ms.len());
        for (time_ms, values) in self.times_ms.iter().zip(self.values.chunks(self.width.max(1))) {
            reply.array(1 + values.len());
            reply.integer(time_ms.cast_signed());
            values.iter().for_each(|value| reply_value(*value, reply));
        }
    }
}

/// Takes a list of aggregators with commas between them, and the duration of a bucket.
pub(super) fn parse_aggregation(args: &mut Argv<'_>) -> Result<(Aggregators, u64), TimeSeriesError> {
    let names = args.next().unwrap_or_default();
    let duration_ms = integer(args, "AGGREGATION")?;
    let mut aggregators = Aggregators::new();
    for name in names.split(|byte| *byte == b',') {
        if name.is_empty() && !names.is_empty() {
            return Err(TimeSeriesError::EmptyAggregator);
        }
        if aggregators.len() == AGGREGATOR_COUNT_MAX {
            return Err(TimeSeriesError::TooManyAggregators);
        }
        aggregators.push(Aggregator::of_name(name).ok_or(TimeSeriesError::UnknownAggregator)?);
    }
    if duration_ms > 0 { Ok((aggregators, duration_ms.cast_unsigned())) } else { Err(TimeSeriesError::BucketDuration) }
}

fn parse_filter_times(args: &mut Argv<'_>) -> Result<Vec<u64>, TimeSeriesError> {
    let mut times_ms: Vec<u64> = args.clone().map_while(parse_time).take(FILTER_TIMES_MAX + 1).collect();
    if times_ms.len() > FILTER_TIMES_MAX {
        return Err(TimeSeriesError::Limit { what: "times in FILTER_BY_TS", max: FILTER_TIMES_MAX });
    }
    args.nth(times_ms.len().checked_sub(1).ok_or(TimeSeriesError::MissingArguments("FILTER_BY_TS"))?);
    times_ms.sort_unstable();
    Ok(times_ms)
}
