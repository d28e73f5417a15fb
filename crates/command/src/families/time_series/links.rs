//! Compaction rules as links between two keys: making and removing them, writing to destinations, and what RENAME and
//! COPY do to them.
//!
//! § Either half of a link can be stale, because deleting a key leaves the other key alone. A half counts only if
//! [`can_link`] holds and the other key names this one back. Writes drop the stale halves that they meet.

use kvorum_keyspace::types::time_series::{
    Buckets, Compaction, LINKED_KEY_BYTES_MAX, RULE_COUNT_MAX, Rule, TimeSeries,
};
use kvorum_keyspace::{AnyValue, Event, ValueType};
use kvorum_protocol::Reply;
use kvorum_protocol::slot::KeySlot;
use kvorum_runtime::feature::Formerly;

use super::options::{as_module_error, parse_time};
use super::query::parse_aggregation;
use crate::errors::{TimeSeriesError, WireError};
use crate::parse::Argv;
use crate::spec::{Apply, DbMut, Size, Sizing, WorstCase, commands};

commands! { [TimeSeries]
    "ts.createrule" -6 [Write Fast] keys(1, 2, 1, Edit) long_write(567, ts_createrule) by_keys(createrule_worst_case);
    "ts.deleterule"  3 [Write Fast] keys(1, 2, 1, Edit) write(568, ts_deleterule) by_request(0, 0);
}

/// A rule and a source, each with the longest key. The sum is doubled as a margin, which `allocation_tests` checks.
const LINK_BYTES_MAX: u64 = 4 * LINKED_KEY_BYTES_MAX as u64;

/// Applies to the destinations what a write of the source `key` has left for them.
#[inline]
pub(super) fn deliver(key: &[u8], compactions: Vec<(Box<[u8]>, Compaction)>, db: &mut DbMut<'_, '_>) {
    for (destination, compaction) in compactions {
        let event = if matches!(compaction, Compaction::Closed(_)) { Event::TsAddDest } else { Event::Silent };
        let receive = |series: &mut TimeSeries| {
            Ok((series.exists() && series.source() == Some(key)).then(|| series.receive(compaction)))
        };
        if can_link(key, &destination, db) && db.update(&destination, receive) == Ok(Some(())) {
            db.notify(event, &destination);
        } else {
            edit(key, db, |series| series.remove_rule(&destination));
        }
    }
}

/// The series under `key` without its stale links. `stored` looks up another key, if that is within reach.
pub(super) fn without_stale_links(
    key: &[u8],
    series: &TimeSeries,
    mut stored: impl FnMut(&[u8]) -> Option<TimeSeries>,
) -> TimeSeries {
    let mut linked = |other: &[u8]| TimeSeries::can_link(key, other).then(|| stored(other)).flatten();
    let mut pruned = series.clone();
    if series.source().is_some_and(|source| linked(source).is_none_or(|source| source.rule_for(key).is_none())) {
        pruned.set_source(None);
    }
    for (destination, _) in series.rules() {
        if linked(destination).is_none_or(|destination| destination.source() != Some(key)) {
            pruned.remove_rule(destination);
        }
    }
    pruned
}

/// Drops the stale links of a series that must exist.
pub(super) fn prune(key: &[u8], db: &mut DbMut<'_, '_>) -> Result<TimeSeries, WireError> {
    let series = db.get::<TimeSeries>(key).map_err(as_module_error)?.ok_or(TimeSeriesError::NotFound)?;
    let pruned = without_stale_links(key, &series, |other| linked(key, other, db));
    if pruned.linked_keys().count() < series.linked_keys().count() {
        edit(key, db, |series| *series = pruned.clone());
    }
    Ok(pruned)
}

/// Drops the links of a series that is copied. Other values stay as they are.
pub(in crate::families) fn unlink(value: &mut AnyValue) {
    if let Some(mut series) = series_in(value) {
        series.unlink();
        *value = AnyValue::Collection(series.into());
    }
}

/// Drops the links that a restored series cannot have here, so that no backup carries them.
pub(in crate::families) fn unlink_unreachable(value: &mut AnyValue, key: &[u8], db: &DbMut<'_, '_>) {
    let Some(series) = series_in(value).filter(|_| !db.formerly(Formerly::NoRulesAcrossSlots)) else { return };
    let mut kept = series.clone();
    for other in series.linked_keys().filter(|other| !can_link(key, other, db)) {
        kept.remove_rule(other);
        if series.source() == Some(other) {
            kept.set_source(None);
        }
    }
    *value = AnyValue::Collection(kept.into());
}

/// Moves the links of a series that a joint op is about to rename. A link to the key that it replaces is dropped. Other
/// values stay as they are.
pub(in crate::families) fn relink_renamed(
    value: &mut AnyValue,
    (old_key, new_key): (&[u8], &[u8]),
    db: &mut DbMut<'_, '_>,
) -> Result<(), WireError> {
    let Some(series) = series_in(value) else { return Ok(()) };
    if !db.links_across_slots() {
        // § Redis keeps the rules. Dropping them would leave a followed copy silently incomplete, so this error stops
        // the link.
        if db.is_from_redis()
            && without_stale_links(old_key, &series, |other| linked(old_key, other, db)).linked_keys().next().is_some()
        {
            return Err(TimeSeriesError::RuleAcrossSlots.into());
        }
        unlink(value);
        return Ok(());
    }
    let stored = |other: &[u8]| linked(old_key, other, db).filter(|_| TimeSeries::can_link(new_key, other));
    let series = without_stale_links(old_key, &series, stored);
    for other in series.linked_keys() {
        edit(other, db, |linked| follow_rename(linked, other, &series, (old_key, new_key)));
    }
    *value = AnyValue::Collection(series.into());
    Ok(())
}

/// Like [`relink_renamed`], for an op that has only one bucket.
pub(in crate::families) fn relink_within(
    value: &mut AnyValue,
    (old_key, new_key): (&[u8], &[u8]),
    apply: &mut Apply<'_>,
) {
    let Some(series) = series_in(value) else { return };
    let series = without_stale_links(old_key, &series, |other| {
        apply
            .bucket
            .live(other, apply.stamp)
            .filter(|_| TimeSeries::can_link(new_key, other))
            .and_then(TimeSeries::of_entry)
    });
    for other in series.linked_keys() {
        let updated = apply.bucket.update_collection(other, apply.stamp, ValueType::TimeSeries, &mut |collection| {
            let mut linked = TimeSeries::from(collection);
            follow_rename(&mut linked, other, &series, (old_key, new_key));
            linked.into()
        });
        assert!(updated.is_ok(), "a link that is not stale leads to a series");
        apply.bucket.notify(Event::Silent, other);
    }
    *value = AnyValue::Collection(series.into());
}

/// Tells `linked`, the series under `key`, the new key of `renamed`.
fn follow_rename(linked: &mut TimeSeries, key: &[u8], renamed: &TimeSeries, (old_key, new_key): (&[u8], &[u8])) {
    if renamed.source() == Some(key) {
        linked.redirect_rule(old_key, new_key);
    } else {
        linked.set_source(Some(new_key));
    }
}

fn can_link(key: &[u8], other: &[u8], db: &DbMut<'_, '_>) -> bool {
    TimeSeries::can_link(key, other) && (db.links_across_slots() || KeySlot::of_key(key) == KeySlot::of_key(other))
}

fn linked(key: &[u8], other: &[u8], db: &mut DbMut<'_, '_>) -> Option<TimeSeries> {
    can_link(key, other, db).then(|| db.get(other).ok().flatten()).flatten()
}

fn series_in(value: &AnyValue) -> Option<TimeSeries> {
    let AnyValue::Collection(collection) = value else { return None };
    (collection.value_type() == ValueType::TimeSeries).then(|| collection.clone().into())
}

fn ts_createrule(mut args: Argv<'_>, db: &mut DbMut<'_, '_>, reply: &mut Reply) -> Result<(), WireError> {
    let source_key = args.word()?;
    let destination_key = args.word()?;
    let rule = parse_rule(args)?;
    if source_key == destination_key {
        return Err(TimeSeriesError::RuleToItself.into());
    }
    let source = prune(source_key, db)?;
    if source.source().is_some() {
        return Err(TimeSeriesError::Linked { key: "source", link: "source" }.into());
    }
    let destination = prune(destination_key, db)?;
    let refusal = if destination.rule_count() > 0 {
        TimeSeriesError::Linked { key: "destination", link: "dst" }
    } else if destination.source().is_some() {
        TimeSeriesError::Linked { key: "destination", link: "src" }
    } else if source.rule_count() >= RULE_COUNT_MAX {
        TimeSeriesError::Limit { what: "rules for one source", max: RULE_COUNT_MAX }
    } else if source_key.len().max(destination_key.len()) > LINKED_KEY_BYTES_MAX {
        TimeSeriesError::Limit { what: "bytes in the key of a rule", max: LINKED_KEY_BYTES_MAX }
    } else if !can_link(source_key, destination_key, db) {
        db.refuse_formerly(Formerly::NoRulesAcrossSlots)?;
        TimeSeriesError::RuleAcrossSlots
    } else {
        drop((source, destination));
        edit(source_key, db, |series| series.push_rule(destination_key, rule));
        edit(destination_key, db, |series| series.set_source(Some(source_key)));
        db.notify(Event::TsCreateruleSrc, source_key);
        db.notify(Event::TsCreateruleDest, destination_key);
        reply.ok();
        return Ok(());
    };
    Err(refusal.into())
}

fn ts_deleterule(mut args: Argv<'_>, db: &mut DbMut<'_, '_>, reply: &mut Reply) -> Result<(), WireError> {
    let source_key = args.word()?;
    let destination_key = args.word()?;
    prune(source_key, db)?.rule_for(destination_key).ok_or(TimeSeriesError::NoRule)?;
    edit(source_key, db, |series| series.remove_rule(destination_key));
    edit(destination_key, db, |series| series.set_source(None));
    db.notify(Event::TsDeleteruleSrc, source_key);
    db.notify(Event::TsDeleteruleDest, destination_key);
    reply.ok();
    Ok(())
}

fn parse_rule(mut args: Argv<'_>) -> Result<Rule, WireError> {
    if args.len() > 4 || !args.word()?.eq_ignore_ascii_case(b"aggregation") {
        return Err(WireError::WrongArity("ts.createrule"));
    }
    let (aggregators, duration_ms) = parse_aggregation(&mut args)?;
    let alignment_ms = args.next().map_or(Some(0), parse_time).ok_or(TimeSeriesError::Unparsable("alignTimestamp"))?;
    let [aggregator] = aggregators[..] else { return Err(TimeSeriesError::SeveralAggregators.into()) };
    Ok(Rule { aggregator, buckets: Buckets { duration_ms, alignment_ms }, open: None })
}

/// The source counts as replaced, because the bounds of later writes depend on its number of rules.
fn createrule_worst_case(mut args: Argv<'_>, sizing: &mut Sizing<'_>) -> Option<WorstCase> {
    let link = Size { bytes: LINK_BYTES_MAX, len: 1 };
    sizing.replace(args.next()?, link);
    sizing.grow(args.next()?, link);
    Some(WorstCase::keeping(LINK_BYTES_MAX))
}

/// Changes the links of a series that the op has just found.
fn edit(key: &[u8], db: &mut DbMut<'_, '_>, change: impl FnOnce(&mut TimeSeries)) {
    let changed = db.update(key, |series| {
        change(series);
        Ok(())
    });
    changed.expect("the key holds a series");
    db.notify(Event::Silent, key);
}
