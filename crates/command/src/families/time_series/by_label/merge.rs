//! The reply to a query by labels, from the series that all groups have found. Series and groups are sorted by name.
//!
//! ```text
//!                 RESP2, an array of              RESP3, a map of
//! TS.MGET         [key, labels, sample]           key => [labels, sample]
//! TS.MRANGE       [key, labels, samples]          key => [labels, {aggregators: [..]}, samples]
//! with GROUPBY    [label=value, labels, samples]  label=value => [labels, {reducers: [..]}, {sources: [..]}, samples]
//! ```

use kvorum_keyspace::types::time_series::Sample;
use kvorum_protocol::{Protocol, REPLY_BYTES_MAX, Reply};

use super::find::FoundSeries;
use super::groups::{FoundGroup, FoundGroups};
use super::request::{Grouping, LabelQuery, Shown, Wanted};
use super::shown::ShownLabels;
use crate::errors::WireError;
use crate::families::time_series::query::{RangeQuery, Rows};
use crate::families::time_series::replies::{begin_entries, reply_sample};

impl LabelQuery {
    /// After an error, the reply is incomplete.
    pub fn reply(
        &self,
        mut found: Vec<FoundSeries>,
        reduced: Vec<FoundGroups>,
        reply: &mut Reply,
    ) -> Result<(), WireError> {
        found.sort_unstable_by(|first, second| first.key.cmp(&second.key));
        match &self.wanted {
            Wanted::Key => {
                reply.set(found.len());
                found.iter().try_for_each(|series| {
                    reply.bulk(&series.key);
                    check_size(reply)
                })
            }
            Wanted::Last { .. } => reply_each(found, reply, |series, reply| {
                begin_series(&series.key, &series.labels, 0, reply);
                reply_sample(series.samples().next(), reply);
            }),
            Wanted::Range(range, None) => reply_each(found, reply, |series, reply| {
                begin_series(&series.key, &series.labels, 1, reply);
                reply_detail("aggregators", range.aggregators().iter().map(|each| each.name().as_bytes()), reply);
                let width = range.aggregators().len().max(1);
                Rows { width, times_ms: series.times_ms, values: series.values }.reply(reply);
            }),
            Wanted::Range(range, Some(grouping)) => {
                let mut groups = FoundGroups::default();
                reduced.into_iter().for_each(|part| _ = groups.merge(part, grouping.reducer));
                found.into_iter().for_each(|series| _ = series.join(&mut groups, grouping.reducer));
                let groups = groups.0.into_iter().collect();
                reply_each(groups, reply, |group, reply| self.reply_group(group, range, grouping, reply))
            }
        }
    }

    fn reply_group(
        &self,
        (value, mut group): (Vec<u8>, FoundGroup),
        range: &RangeQuery,
        grouping: &Grouping,
        reply: &mut Reply,
    ) {
        group.keys.sort_unstable();
        let value: &[u8] = &value;
        let keys: Vec<&[u8]> = group.keys.iter().map(|key| &key[..]).collect();
        let reducer = grouping.reducer.name().as_bytes();
        let sources = keys.join(&b',');
        let labels = [(&grouping.label[..], value), (b"__reducer__", reducer), (b"__source__", &sources)];
        let has_details_apart = reply.protocol() == Protocol::Resp3 && matches!(self.shown, Shown::All);
        let shown = self.shown.among(labels.into_iter().take(if has_details_apart { 1 } else { labels.len() }));
        begin_series(&[&grouping.label[..], value].join(&b'='), &shown, 2, reply);
        reply_detail("reducers", [reducer].into_iter(), reply);
        reply_detail("sources", keys.into_iter(), reply);
        // The results are listed, in a list that may have doubled, and then become rows.
        if reply.admit_scratch(3 * group.sample_bytes()) {
            group.into_rows(range, grouping.reducer).reply(reply);
        }
    }
}

impl FoundSeries {
    /// For a series with one value per time.
    fn samples(&self) -> impl Iterator<Item = Sample> {
        self.times_ms.iter().zip(&self.values).map(|(time_ms, value)| Sample { time_ms: *time_ms, value: *value })
    }
}

fn reply_each<T>(items: Vec<T>, reply: &mut Reply, write: impl Fn(T, &mut Reply)) -> Result<(), WireError> {
    begin_entries(items.len(), reply);
    items.into_iter().try_for_each(|item| {
        write(item, reply);
        check_size(reply)
    })
}

fn check_size(reply: &Reply) -> Result<(), WireError> {
    if reply.total_len() <= REPLY_BYTES_MAX { Ok(()) } else { Err(WireError::ReplyTooLarge) }
}

/// Writes a series up to its details, which only RESP3 has, and its samples.
fn begin_series(name: &[u8], labels: &ShownLabels, detail_count: usize, reply: &mut Reply) {
    let is_resp2 = reply.protocol() == Protocol::Resp2;
    if is_resp2 {
        reply.array(3);
        reply.bulk(name);
    } else {
        reply.bulk(name);
        reply.array(2 + detail_count);
    }
    begin_entries(labels.iter().count(), reply);
    for (name, value) in labels.iter() {
        if is_resp2 {
            reply.array(2);
        }
        reply.bulk(name);
        match value {
            Some(value) => reply.bulk(value),
            None => reply.null(),
        }
    }
}

fn reply_detail<'a>(name: &str, words: impl ExactSizeIterator<Item = &'a [u8]>, reply: &mut Reply) {
    if reply.protocol() == Protocol::Resp3 {
        reply.map(1);
        reply.bulk(name.as_bytes());
        reply.array(words.len());
        words.for_each(|word| reply.bulk(word));
    }
}
