//! Adding and deleting samples. Hot path.

use kvorum_keyspace::Event;
use kvorum_keyspace::types::time_series::{Added, DuplicatePolicy, Refusal, Sample, TimeSeries};
use kvorum_protocol::Reply;

use super::cost::{deletion_bytes, madd_worst_case};
use super::late::LateSamples;
use super::links::{deliver, prune};
use super::options::{Options, as_module_error, parse_times, sample_time, sample_value};
use crate::errors::{TimeSeriesError, WireError};
use crate::parse::{Argv, parse_double};
use crate::spec::{DbMut, commands};

// Six times the request is enough for a sample in each of `RULE_COUNT_MAX` destinations.
commands! { [TimeSeries]
    "ts.add"    -4 [Write DenyOom] key(1, Edit) series_write(562, ts_add) by_request(6, 2);
    "ts.madd"   -4 [Write DenyOom] keys(1, -1, 3, Edit) series_write(563, ts_madd) by_keys(madd_worst_case)
        split(Array) divisible();
    "ts.incrby" -3 [Write DenyOom] key(1, Update) series_write(564, ts_incrby) by_request(6, 2);
    "ts.decrby" -3 [Write DenyOom] key(1, Update) series_write(565, ts_decrby) by_request(6, 2);
    "ts.del"     4 [Write]         key(1, Edit) long_write(566, ts_del) by_request(6, 0);
}

fn ts_add(mut args: Argv<'_>, db: &mut DbMut<'_, '_>, reply: &mut Reply) -> Result<(), WireError> {
    let key = args.word()?;
    let sample = parse_sample(&mut args, db)?;
    let options = Options::new(args, "ts.add", db)?;
    let policy = options.policy("on_duplicate")?;
    let change = |series: &mut TimeSeries| {
        if !series.exists() {
            options.apply(series)?;
        }
        series.add(sample, policy).map_err(refused)
    };
    reply.integer(add(key, sample.time_ms, None, change, db)?);
    Ok(())
}

/// Each sample succeeds or fails by itself.
fn ts_madd(mut args: Argv<'_>, db: &mut DbMut<'_, '_>, reply: &mut Reply) -> Result<(), WireError> {
    if !args.len().is_multiple_of(3) {
        return Err(WireError::WrongArity("ts.madd"));
    }
    reply.array(args.len() / 3);
    let mut late = LateSamples::new(db);
    while let Some(key) = args.next() {
        let added = parse_sample(&mut args, db).and_then(|sample| {
            let earlier_ms = late.prepare(key, sample.time_ms, db);
            let change = |series: &mut TimeSeries| {
                if !series.exists() {
                    return Err(TimeSeriesError::NotASeries.into());
                }
                late.admit(key, sample.time_ms, series)?;
                let inserted =
                    late.insert(key, sample, series).map(|stored| stored.map(|()| Added::Stored(Vec::new())));
                inserted.unwrap_or_else(|| series.add(sample, None)).map_err(refused)
            };
            add(key, sample.time_ms, earlier_ms, change, db)
        });
        match added {
            Ok(time_ms) => reply.integer(time_ms),
            Err(error) => {
                late.finish_series(key, db);
                error.reply(reply);
            }
        }
    }
    late.finish(db);
    Ok(())
}

fn ts_incrby(args: Argv<'_>, db: &mut DbMut<'_, '_>, reply: &mut Reply) -> Result<(), WireError> {
    increment(args, ("ts.incrby", Event::TsIncrby, 1.0), db).map(|time_ms| reply.integer(time_ms))
}

fn ts_decrby(args: Argv<'_>, db: &mut DbMut<'_, '_>, reply: &mut Reply) -> Result<(), WireError> {
    increment(args, ("ts.decrby", Event::TsDecrby, -1.0), db).map(|time_ms| reply.integer(time_ms))
}

fn ts_del(mut args: Argv<'_>, db: &mut DbMut<'_, '_>, reply: &mut Reply) -> Result<(), WireError> {
    let key = args.word()?;
    let times = parse_times(args.word()?, args.word()?)?;
    prune(key, db)?;
    let delete = |series: &mut TimeSeries| {
        // Such a bucket would be aggregated anew from only a part of its samples.
        let retained_from_ms = series.retained_from_ms();
        if series.rules().any(|(_, rule)| rule.buckets.around(*times.start()).start < retained_from_ms) {
            return Err(TimeSeriesError::DeletionPastRetention.into());
        }
        Ok(series.delete(times.clone()))
    };
    let (count, compactions) = db.update_long(key, |series| deletion_bytes(series, &times), delete)?;
    deliver(key, compactions, db);
    db.notify_if(count > 0, Event::TsDel, key);
    reply.integer(count.cast_signed());
    Ok(())
}

/// Takes two words.
#[inline]
fn parse_sample(args: &mut Argv<'_>, db: &DbMut<'_, '_>) -> Result<Sample, WireError> {
    let time = args.word()?;
    let value = sample_value(args.word()?)?;
    Ok(Sample { time_ms: sample_time(time, db)?, value })
}

/// `change` adds the sample. The buckets that it shares with `earlier_ms` were counted for that sample.
#[inline]
fn add(
    key: &[u8],
    time_ms: u64,
    earlier_ms: Option<u64>,
    change: impl FnOnce(&mut TimeSeries) -> Result<Added, WireError>,
    db: &mut DbMut<'_, '_>,
) -> Result<i64, WireError> {
    match db.update_long(key, |series: &TimeSeries| series.revision_bytes_apart(time_ms, earlier_ms), change) {
        Ok(added) => Ok(finish(key, time_ms, added, Event::TsAdd, db)),
        Err(WireError::WrongType) => Err(TimeSeriesError::NotASeries.into()),
        Err(error) => Err(error),
    }
}

fn increment(
    mut args: Argv<'_>,
    (command, event, sign): (&'static str, Event, f64),
    db: &mut DbMut<'_, '_>,
) -> Result<i64, WireError> {
    let key = args.word()?;
    let amount = parse_double(args.word()?).ok_or(TimeSeriesError::Invalid("increase/decrease value"))?;
    let options = Options::new(args, command, db)?;
    let time = options.behind("timestamp").map_or(&b"*"[..], |mut words| words.next().unwrap_or_default());
    let time_ms = sample_time(time, db)?;
    let change = |series: &mut TimeSeries| {
        if !series.exists() {
            options.apply(series)?;
        }
        let last = series.last().unwrap_or(Sample { time_ms: 0, value: 0.0 });
        if time_ms < last.time_ms {
            return Err(TimeSeriesError::IncrementInPast.into());
        }
        if last.value.is_nan() {
            return Err(TimeSeriesError::IncrementOfNan.into());
        }
        series.add(Sample { time_ms, value: last.value + sign * amount }, Some(DuplicatePolicy::Last)).map_err(refused)
    };
    let added = db.update_long(key, |series: &TimeSeries| series.revision_bytes(time_ms), change);
    Ok(finish(key, time_ms, added.map_err(as_module_error)?, event, db))
}

/// Returns the time to answer with.
#[inline]
fn finish(key: &[u8], time_ms: u64, added: Added, event: Event, db: &mut DbMut<'_, '_>) -> i64 {
    match added {
        Added::Ignored(last_ms) => last_ms.cast_signed(),
        Added::Stored(compactions) => {
            deliver(key, compactions, db);
            db.notify(event, key);
            time_ms.cast_signed()
        }
    }
}

fn refused(refusal: Refusal) -> WireError {
    match refusal {
        Refusal::PastRetention => TimeSeriesError::PastRetention.into(),
        Refusal::Duplicate => TimeSeriesError::Duplicate.into(),
    }
}
