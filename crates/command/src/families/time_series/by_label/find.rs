//! One group's part of a query by labels: the matching series of some slots, with the samples that are asked for.
//!
//! Series are cloned under their bucket's lock, and their samples are read without it. § A slot is covered only if all
//! its buckets were owned and outside a transaction while they were read. The caller asks again for the other slots.

use bytes::Bytes;
use kvorum_keyspace::types::time_series::{Aggregator, Sample, TimeSeries};
use kvorum_keyspace::{Bucket, Entry, Keyspace, Lookup, ReadBuckets, Time};
use kvorum_protocol::slot::{Slot, SlotSet};
use serde::{Deserialize, Serialize};

use super::groups::FoundGroups;
use super::request::{LabelQuery, Wanted};
use super::shown::ShownLabels;
use crate::errors::{LabelError, WireError};

/// The limit on the memory of one group's part.
const PART_BYTES_MAX: usize = 256 << 20;
/// What a series counts for beside its key, its labels and its samples. It is a margin above the size of
/// a `FoundSeries`, for rounded allocations and the encoded answer.
const SERIES_BYTES: usize = 256;
/// A part with more series allocates its list at once for as many series as its available memory can hold.
const FEW_SERIES_MAX: usize = 4096;

/// A series as it goes into the reply. Leaders send it to the client's node.
#[derive(Debug, Serialize, Deserialize)]
pub struct FoundSeries {
    pub key: Bytes,
    /// With GROUPBY, only the label that names the group.
    pub(super) labels: ShownLabels,
    pub(super) times_ms: Vec<u64>,
    /// The same number of values for each time.
    pub(super) values: Vec<f64>,
}

#[derive(Debug, Default)]
pub struct LabelPart {
    /// The slots that are covered.
    pub slots: SlotSet,
    pub series: Vec<FoundSeries>,
    /// Takes the place of `series` if the scope reduces and the query has GROUPBY.
    pub groups: FoundGroups,
    /// § A slot was left out because one of its series is due by the clock. Only the log may declare it expired, so the
    /// caller has to log the time.
    pub needs_stamp: bool,
    /// The series did not fit the available memory, and are incomplete. This estimates what all of them take.
    pub needed_bytes: Option<usize>,
    bytes: usize,
}

struct Matched {
    key: Bytes,
    series: TimeSeries,
    /// The open bucket of the rule that writes to the series, for LATEST.
    latest: Option<Sample>,
}

/// A series is due by the clock, but not by the log.
struct Due;

/// What a query reads, and its bounds.
pub struct LabelScope<'a> {
    pub keyspace: &'a Keyspace,
    pub database: u8,
    pub time: Time,
    /// The memory that the client's node has set aside for this part.
    pub available_bytes: usize,
    /// The client's node takes reduced groups.
    pub reduces: bool,
    /// The query fails once this returns true.
    pub is_over: &'a dyn Fn() -> bool,
}

impl LabelQuery {
    /// Reads those of the `wanted` slots that can be read now.
    pub fn find(&self, wanted: &SlotSet, scope: &LabelScope<'_>) -> Result<LabelPart, WireError> {
        let mut part = LabelPart::default();
        for (index, slot) in wanted.iter().enumerate() {
            // § What was read of a slot that cannot be covered is taken back, or a second request would count it twice.
            let series_count = part.series.len();
            let bytes = part.bytes;
            let groups = std::mem::take(&mut part.groups);
            let is_covered = self.read_slot(slot, scope, &mut part)?;
            let added = std::mem::replace(&mut part.groups, groups);
            if is_covered {
                part.slots.insert(slot);
                if let Some(grouping) = self.grouping() {
                    part.bytes = part.bytes.saturating_add_signed(part.groups.merge(added, grouping.reducer));
                }
            } else {
                part.series.truncate(series_count);
                part.bytes = bytes;
            }
            if part.bytes > scope.available_bytes {
                part.needed_bytes = Some(part.bytes.saturating_mul(wanted.iter().count()) / (index + 1));
                break;
            }
        }
        Ok(part)
    }

    fn keep(&self, found: FoundSeries, scope: &LabelScope<'_>, part: &mut LabelPart) -> Result<(), LabelError> {
        if let (true, Some(grouping)) = (scope.reduces, self.grouping()) {
            let bytes = found.join(&mut part.groups, grouping.reducer);
            part.bytes = part.bytes.saturating_add_signed(bytes);
            return part.charge(0);
        }
        part.charge(SERIES_BYTES + found.key.len() + found.content_bytes())?;
        // A list that keeps doubling leaves as much freed memory behind as it takes.
        if part.series.len() == FEW_SERIES_MAX {
            part.series
                .reserve_exact(scope.available_bytes.min(PART_BYTES_MAX).saturating_sub(part.bytes) / SERIES_BYTES);
        }
        part.series.push(found);
        Ok(())
    }

    /// Adds the slot's series to `part` step by step, because one slot may have all series. False if the slot cannot be
    /// covered now.
    fn read_slot(&self, slot: Slot, scope: &LabelScope<'_>, part: &mut LabelPart) -> Result<bool, WireError> {
        let mut matches: Vec<Matched> = Vec::new();
        for key_slot in slot.key_slots() {
            let mut next = Some(0);
            while let Some(from) = next.filter(|_| part.bytes <= scope.available_bytes) {
                let mut candidate_count = 0;
                let mut is_due = false;
                let step = |bucket: &Bucket| {
                    let visit = |entry: Entry<'_>| {
                        candidate_count += 1;
                        match self.examine(entry, bucket, scope.time) {
                            Ok(matched) => matches.extend(matched),
                            Err(Due) => is_due = true,
                        }
                    };
                    bucket.walk_series(from, |signature| self.filter.may_match(signature), visit)
                };
                let stepped = scope.keyspace.read_isolated(key_slot, scope.database, step);
                part.needs_stamp |= is_due;
                let Some(resume) = stepped.filter(|_| !is_due) else { return Ok(false) };
                if candidate_count > 0 || resume.is_some() {
                    scope.check_time()?;
                }
                for matched in matches.drain(..) {
                    if part.bytes <= scope.available_bytes && !self.add(matched, scope, part)? {
                        return Ok(false);
                    }
                }
                next = resume;
            }
        }
        Ok(true)
    }

    /// False if the series cannot be read now.
    fn add(&self, mut matched: Matched, scope: &LabelScope<'_>, part: &mut LabelPart) -> Result<bool, WireError> {
        scope.check_time()?;
        let is_latest = match &self.wanted {
            Wanted::Key => false,
            Wanted::Last { is_latest } => *is_latest,
            Wanted::Range(range, _) => range.is_latest,
        };
        if is_latest && matched.series.source().is_some() {
            let key = matched.key.clone();
            let read =
                scope.keyspace.read_linked(&key, scope.database, |all| self.add_latest(&mut matched, all, scope.time));
            part.needs_stamp |= matches!(read, Some(Err(Due)));
            let Some(Ok(())) = read else { return Ok(false) };
        }
        if let Some(found) = self.read(matched, scope.available_bytes, part)? {
            self.keep(found, scope, part)?;
        }
        Ok(true)
    }

    /// § The destination is read again beside its source, or a bucket that was closed meanwhile would be in neither.
    fn add_latest(&self, matched: &mut Matched, buckets: &ReadBuckets<'_>, time: Time) -> Result<(), Due> {
        let key = &matched.key[..];
        if let Some(series) = live_series(buckets.of(key), key, time)?
            && self.filter.matches(series.labels())
            && let Some(source) = series.source().filter(|source| TimeSeries::can_link(key, source))
            && buckets.has_bucket_of(source)
        {
            let open = live_series(buckets.of(source), source, time)?.and_then(|source| source.latest_for(key));
            matched.latest = open.filter(|open| series.last().is_none_or(|last| last.time_ms < open.time_ms));
            matched.series = series.clone();
        }
        Ok(())
    }

    fn examine(&self, entry: Entry<'_>, bucket: &Bucket, time: Time) -> Result<Option<Matched>, Due> {
        let Some(series) = TimeSeries::of_entry(entry).filter(|series| self.filter.matches(series.labels())) else {
            return Ok(None);
        };
        if entry.expire_at().is_some() && live_series(bucket, entry.key(), time)?.is_none() {
            return Ok(None);
        }
        if !matches!(self.wanted, Wanted::Key) {
            entry.note_read(time);
        }
        Ok(Some(Matched { key: entry.shared_key(), series, latest: None }))
    }

    /// `None` if the series belongs to no group of GROUPBY, or if its samples alone take `part` beyond its available
    /// memory.
    fn read(
        &self,
        Matched { key, series, latest }: Matched,
        available_bytes: usize,
        part: &mut LabelPart,
    ) -> Result<Option<FoundSeries>, WireError> {
        let labels = match &self.wanted {
            Wanted::Range(_, Some(grouping)) => match series.labels().find(|(name, _)| *name == grouping.label) {
                Some((name, value)) => ShownLabels::new([(name, Some(value))].into_iter()),
                None => return Ok(None),
            },
            Wanted::Key | Wanted::Last { .. } | Wanted::Range(_, None) => self.shown.among(series.labels()),
        };
        let (times_ms, values) = match &self.wanted {
            Wanted::Key => Default::default(),
            Wanted::Last { .. } => {
                latest.or(series.last()).map(|last| (vec![last.time_ms], vec![last.value])).unwrap_or_default()
            }
            Wanted::Range(range, _) => match range.run(&series, latest, &mut |bytes| bytes / 2 <= available_bytes) {
                Err(WireError::NoMemoryLeft) => return Ok(part.charge(available_bytes + 1).map(|()| None)?),
                rows => rows.map(|rows| (rows.times_ms, rows.values))?,
            },
        };
        Ok(Some(FoundSeries { key, labels, times_ms, values }))
    }
}

impl FoundSeries {
    /// Adds the series to the group that its label names. Returns how much memory that has taken.
    pub(super) fn join(self, groups: &mut FoundGroups, reducer: Aggregator) -> isize {
        let value = self.labels.iter().next().and_then(|(_, value)| value).unwrap_or_default();
        groups.add((value, self.key), self.times_ms.into_iter().zip(self.values), reducer)
    }

    /// The memory of its labels and samples.
    fn content_bytes(&self) -> usize {
        self.labels.memory_bytes() + size_of_val(&self.times_ms[..]) + size_of_val(&self.values[..])
    }
}

impl LabelPart {
    fn charge(&mut self, bytes: usize) -> Result<(), LabelError> {
        self.bytes += bytes;
        let too_large = LabelError::Limit { what: "bytes in one group's results", max: PART_BYTES_MAX };
        if self.bytes <= PART_BYTES_MAX { Ok(()) } else { Err(too_large) }
    }
}

impl LabelScope<'_> {
    fn check_time(&self) -> Result<(), LabelError> {
        if (self.is_over)() { Err(LabelError::TooLong) } else { Ok(()) }
    }
}

fn live_series(bucket: &Bucket, key: &[u8], time: Time) -> Result<Option<TimeSeries>, Due> {
    match bucket.peek(key, time) {
        Lookup::Hit(entry) => Ok(TimeSeries::of_entry(entry)),
        Lookup::Miss => Ok(None),
        Lookup::Due => Err(Due),
    }
}
