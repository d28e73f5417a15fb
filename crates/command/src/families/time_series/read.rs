//! Reading one series.

use kvorum_keyspace::types::time_series::{Direction, Sample, TIME_MS_MAX, TimeSeries};
use kvorum_protocol::{Protocol, Reply};

use super::links::without_stale_links;
use super::options::as_module_error;
use super::query::RangeQuery;
use super::replies::{begin_entries, reply_labels, reply_sample};
use crate::errors::{TimeSeriesError, WireError};
use crate::parse::Argv;
use crate::spec::{Db, commands};

commands! { [TimeSeries]
    "ts.get"      -2 [Readonly Fast] key(1, Read) read(ts_get);
    "ts.range"    -4 [Readonly]      key(1, Read) long_read(ts_range);
    "ts.revrange" -4 [Readonly]      key(1, Read) long_read(ts_revrange);
    "ts.info"     -2 [Readonly Fast] key(1, Read) long_read(ts_info) is(ReadsLinks);
}

/// The open bucket of the rule that feeds this series, if that is later than the series's last sample.
pub(crate) fn latest(db: &mut Db<'_>, key: &[u8], series: &TimeSeries) -> Option<Sample> {
    let source = series.source().filter(|source| TimeSeries::can_link(key, source))?;
    let latest = db.peek_linked(source).and_then(TimeSeries::of_entry)?.latest_for(key)?;
    series.last().is_none_or(|last| last.time_ms < latest.time_ms).then_some(latest)
}

fn ts_get(mut args: Argv<'_>, db: &mut Db<'_>, reply: &mut Reply) -> Result<(), WireError> {
    if args.len() > 2 {
        return Err(WireError::WrongArity("ts.get"));
    }
    let key = args.word()?;
    let series = existing(key, db)?;
    let latest = match args.next() {
        None => None,
        Some(word) if word.eq_ignore_ascii_case(b"latest") => latest(db, key, &series),
        Some(_) => return Err(TimeSeriesError::Wrong("3rd argument").into()),
    };
    reply_sample(latest.or(series.last()), reply);
    Ok(())
}

fn ts_range(args: Argv<'_>, db: &mut Db<'_>, reply: &mut Reply) -> Result<(), WireError> {
    range(args, Direction::Forward, db, reply)
}

fn ts_revrange(args: Argv<'_>, db: &mut Db<'_>, reply: &mut Reply) -> Result<(), WireError> {
    range(args, Direction::Backward, db, reply)
}

fn range(mut args: Argv<'_>, direction: Direction, db: &mut Db<'_>, reply: &mut Reply) -> Result<(), WireError> {
    let key = args.word()?;
    let series = existing(key, db)?;
    let mut query = RangeQuery::parse_bounds(&mut args, direction)?;
    while let Some(keyword) = args.keyword() {
        query.parse_option(keyword.as_bytes(), &mut args)?;
    }
    query.check()?;
    let latest = if query.is_latest { latest(db, key, &series) } else { None };
    db.compute(query.work_bytes(&series), reply, move |reply| {
        match query.run(&series, latest, &mut |bytes| reply.admit_scratch(bytes)) {
            Ok(rows) => rows.reply(reply),
            Err(error) => error.reply(reply),
        }
    });
    Ok(())
}

fn ts_info(mut args: Argv<'_>, db: &mut Db<'_>, reply: &mut Reply) -> Result<(), WireError> {
    if args.len() > 2 {
        return Err(WireError::WrongArity("ts.info"));
    }
    let key = args.word()?;
    let series =
        without_stale_links(key, &existing(key, db)?, |other| db.peek_linked(other).and_then(TimeSeries::of_entry));
    let debugged_key = args.any(|word| word.eq_ignore_ascii_case(b"debug")).then(|| key.to_vec());
    db.compute(series.memory_bytes(), reply, move |reply| {
        reply.map(if debugged_key.is_some() { 16 } else { 14 });
        reply_figures(&series, reply);
        if let Some(key) = debugged_key {
            reply.simple("keySelfName");
            reply.bulk(&key);
            reply.simple("Chunks");
            reply_runs(&series, reply);
        }
    });
    Ok(())
}

fn existing(key: &[u8], db: &mut Db<'_>) -> Result<TimeSeries, WireError> {
    Ok(db.get(key).map_err(as_module_error)?.ok_or(TimeSeriesError::NotFound)?)
}

fn reply_figures(series: &TimeSeries, reply: &mut Reply) {
    let settings = series.settings();
    let retained = series.retained_from_ms()..=TIME_MS_MAX;
    let time_of = |sample: Option<Sample>| sample.map_or(0, |sample| sample.time_ms);
    for (name, number) in [
        ("totalSamples", series.count(retained.clone())),
        ("memoryUsage", series.memory_bytes() as u64),
        ("firstTimestamp", time_of(series.samples(retained, Direction::Forward).next())),
        ("lastTimestamp", time_of(series.last())),
        ("retentionTime", settings.retention_ms),
        ("chunkCount", series.runs().len().max(1) as u64),
        ("chunkSize", settings.chunk_bytes),
    ] {
        reply.simple(name);
        reply.integer(number.cast_signed());
    }
    let encoding = if settings.is_compressed { "compressed" } else { "uncompressed" };
    for word in ["chunkType", encoding, "duplicatePolicy", settings.duplicate_policy.name(), "labels"] {
        reply.simple(word);
    }
    reply_labels(series, reply);
    reply.simple("sourceKey");
    match series.source() {
        Some(key) => reply.bulk(key),
        None => reply.null(),
    }
    reply.simple("rules");
    reply_rules(series, reply);
    reply.simple("ignoreMaxTimeDiff");
    reply.integer(settings.ignored_ms.cast_signed());
    reply.simple("ignoreMaxValDiff");
    reply.double(settings.ignored_difference);
}

fn reply_rules(series: &TimeSeries, reply: &mut Reply) {
    begin_entries(series.rule_count(), reply);
    for (destination, rule) in series.rules() {
        if reply.protocol() == Protocol::Resp2 {
            reply.array(4);
            reply.bulk(destination);
        } else {
            reply.bulk(destination);
            reply.array(3);
        }
        reply.integer(rule.buckets.duration_ms.cast_signed());
        reply.simple(&rule.aggregator.name().to_uppercase());
        reply.integer(rule.buckets.alignment_ms.cast_signed());
    }
}

/// Runs are reported as Redis's chunks. There, a series without samples has one empty chunk.
fn reply_runs(series: &TimeSeries, reply: &mut Reply) {
    let runs = series.runs().map(|run| {
        [run.first_ms.cast_signed(), run.last.time_ms.cast_signed(), run.count.into(), run.element_bytes() as i64]
    });
    reply.array(runs.len().max(1));
    for figures @ [.., count, bytes] in runs.chain(series.last().is_none().then_some([-1, -1, 0, 0])) {
        reply.map(5);
        for (name, number) in ["startTimestamp", "endTimestamp", "samples", "size"].into_iter().zip(figures) {
            reply.simple(name);
            reply.integer(number);
        }
        reply.simple("bytesPerSample");
        reply.double(bytes as f64 / count.max(1) as f64);
    }
}
