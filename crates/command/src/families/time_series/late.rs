//! The late samples of one TS.MADD. Each changes a bucket of every rule, which then has to be aggregated anew.
//!
//! A bucket is aggregated once, behind the last of the consecutive samples that a series gets for it. § That leaves
//! what aggregating behind each sample would: a bucket is brought up to date before anything else changes its series
//! or its destination.

use std::collections::BTreeMap;

use kvorum_keyspace::types::time_series::{Refusal, Sample, TimeSeries};
use kvorum_runtime::feature::Formerly;

use super::links::deliver;
use crate::errors::{TimeSeriesError, WireError};
use crate::spec::DbMut;

/// § The work that one TS.MADD may spend on aggregating buckets anew, in bytes copied: about two seconds on every
/// replica.
const REVISION_BYTES_MAX: usize = 2 << 30;

pub(super) struct LateSamples<'a> {
    /// For each series, the time of a late sample whose buckets are not aggregated yet.
    unrevised: BTreeMap<&'a [u8], u64>,
    bytes_left: usize,
    shares_revisions: bool,
}

impl<'a> LateSamples<'a> {
    pub fn new(db: &DbMut<'_, '_>) -> Self {
        // Redis has stored the samples that it passes on.
        let bytes_left = if db.is_from_redis() { usize::MAX } else { REVISION_BYTES_MAX };
        Self { unrevised: BTreeMap::new(), bytes_left, shares_revisions: !db.formerly(Formerly::RevisionPerSample) }
    }

    /// To be called before each sample. Aggregates the buckets that this sample does not share, and returns the time of
    /// the series's sample that still waits.
    #[inline]
    pub fn prepare(&mut self, key: &[u8], time_ms: u64, db: &mut DbMut<'_, '_>) -> Option<u64> {
        if self.unrevised.is_empty() {
            return None;
        }
        let series = db.get::<TimeSeries>(key).ok()??;
        let is_destination = series.source().is_some();
        let is_late = series.is_late(time_ms);
        drop(series);
        if is_destination {
            self.finish(db);
        } else if !is_late {
            self.finish_series(key, db);
        } else if let Some(&earlier_ms) = self.unrevised.get(key) {
            revise(key, earlier_ms, Some(time_ms), db);
        }
        self.unrevised.get(key).copied()
    }

    /// Counts the sample's work, or refuses the sample.
    #[inline]
    pub fn admit(&mut self, key: &[u8], time_ms: u64, series: &TimeSeries) -> Result<(), WireError> {
        let bytes = series.revision_bytes_apart(time_ms, self.unrevised.get(key).copied());
        if bytes > 0 && self.bytes_left == 0 {
            return Err(TimeSeriesError::TooManyLateSamples.into());
        }
        self.bytes_left = self.bytes_left.saturating_sub(bytes);
        Ok(())
    }

    /// Stores a late sample without aggregating its buckets. `None` if the sample is to be added as usual.
    #[inline]
    pub fn insert(&mut self, key: &'a [u8], sample: Sample, series: &mut TimeSeries) -> Option<Result<(), Refusal>> {
        if !self.shares_revisions || !series.is_late(sample.time_ms) || series.source().is_some() {
            return None;
        }
        Some(series.insert_late(sample).map(|()| _ = self.unrevised.insert(key, sample.time_ms)))
    }

    /// § Also to be called after a refusal, or refused samples could have one bucket aggregated again and again.
    pub fn finish_series(&mut self, key: &[u8], db: &mut DbMut<'_, '_>) {
        self.unrevised.remove(key).into_iter().for_each(|time_ms| revise(key, time_ms, None, db));
    }

    pub fn finish(&mut self, db: &mut DbMut<'_, '_>) {
        std::mem::take(&mut self.unrevised).into_iter().for_each(|(key, time_ms)| revise(key, time_ms, None, db));
    }
}

/// Aggregates the buckets of `time_ms` anew, except those that also hold `next_ms`.
fn revise(key: &[u8], time_ms: u64, next_ms: Option<u64>, db: &mut DbMut<'_, '_>) {
    let bytes = |series: &TimeSeries| series.revision_bytes_apart(time_ms, next_ms);
    let compactions = db.update_long(key, bytes, |series| Ok(series.revise_apart(time_ms, next_ms)));
    deliver(key, compactions.unwrap_or_default(), db);
}
