//! HOTKEYS, for the whole cluster. `key_surveys.rs` reaches the other nodes, and `stats/hot_keys.rs` counts.
//!
//! A session is not replicated. A node that was unreachable at START, or has restarted since, does not take part, and
//! GET lists it under `nodes-not-covered`.

use std::ops::RangeInclusive;
use std::time::Duration;

use kvorum_command::{HotKeysCommand, HotKeysError, parse_integer};
use kvorum_protocol::slot::KEY_SLOT_COUNT;
use kvorum_protocol::{Args, Reply};

use crate::commands::context::CommandContext;
use crate::commands::info::key_surveys::{Survey, nodes_not_covered, reports};
use crate::local_node::LocalNode;
use crate::shared::Diagnostics;
use crate::stats::{KeyName, Metric, Owner, Plan, Report, Sums};

const METRICS: [(&str, Metric); 2] = [("CPU", Metric::Cpu), ("NET", Metric::Net)];
const KEY_COUNT_MAX: usize = 64;
const DURATION_SECONDS_MAX: usize = 1_000_000;
const SAMPLE_RATIO_MAX: usize = i32::MAX as usize;

pub async fn run(command: HotKeysCommand, args: &Args<'_>, context: &mut CommandContext<'_>) {
    let shared = context.shared;
    let outcome = match command {
        HotKeysCommand::Get => return get(context).await,
        HotKeysCommand::Start => start(args, &shared.diagnostics()).await,
        HotKeysCommand::Stop if is_true_anywhere(Survey::Stop, &shared.diagnostics()).await => Ok(()),
        HotKeysCommand::Stop => return context.reply.null(),
        HotKeysCommand::Reset if is_true_anywhere(Survey::IsActive, &shared.diagnostics()).await => {
            Err(HotKeysError::NotStopped)
        }
        HotKeysCommand::Reset => {
            Survey::Reset.ask_everywhere::<()>(&shared.diagnostics()).await;
            Ok(())
        }
    };
    match outcome {
        Ok(()) => context.reply.ok(),
        Err(error) => context.reply.error(&error.to_string()),
    }
}

async fn is_true_anywhere(survey: Survey, diagnostics: &Diagnostics<'_>) -> bool {
    survey.ask_everywhere::<bool>(diagnostics).await.into_values().any(|is_true| is_true)
}

async fn start(args: &Args<'_>, diagnostics: &Diagnostics<'_>) -> Result<(), HotKeysError> {
    if is_true_anywhere(Survey::IsActive, diagnostics).await {
        return Err(HotKeysError::Started);
    }
    let plan = parse_plan(args.behind(2), diagnostics.local)?;
    Survey::Start(Owner::Command, plan).ask_everywhere::<()>(diagnostics).await;
    Ok(())
}

fn parse_plan(args: Args<'_>, local: &LocalNode) -> Result<Plan, HotKeysError> {
    let mut words = args.iter();
    let mut plan = Plan::new(parse_metrics(&mut words)?);
    while let Some(option) = words.next() {
        let value = words.next().ok_or(HotKeysError::Syntax)?;
        let is = |name: &str| option.eq_ignore_ascii_case(name.as_bytes());
        if is("count") {
            plan.key_count = number_in(value, 1..=KEY_COUNT_MAX).ok_or(HotKeysError::Count)?;
        } else if is("duration") {
            let seconds = number_in(value, 1..=DURATION_SECONDS_MAX).ok_or(HotKeysError::Duration)?;
            plan.duration = Some(Duration::from_secs(seconds as u64));
        } else if is("sample") {
            plan.sample_ratio = number_in(value, 1..=SAMPLE_RATIO_MAX).ok_or(HotKeysError::Sample)?;
        } else if !is("slots") {
            return Err(HotKeysError::Syntax);
        } else if !local.config.cluster_enabled {
            return Err(HotKeysError::SlotsWithoutCluster);
        } else if !plan.key_slots.is_empty() {
            return Err(HotKeysError::RepeatedSlots);
        } else {
            plan.key_slots = parse_key_slots(value, &mut words)?;
        }
    }
    Ok(plan)
}

/// Like Redis, this passes over an unknown metric if the other one is known.
fn parse_metrics<'a>(words: &mut impl ExactSizeIterator<Item = &'a [u8]>) -> Result<Vec<Metric>, HotKeysError> {
    let is_named = words.next().is_some_and(|word| word.eq_ignore_ascii_case(b"metrics"));
    let count = words.next().filter(|_| is_named).ok_or(HotKeysError::NoMetrics)?;
    let count = number_in(count, 1..=METRICS.len()).ok_or(HotKeysError::MetricCount)?;
    if words.len() < count {
        return Err(HotKeysError::TooFewMetrics);
    }
    let names = words.take(count).collect::<Vec<_>>();
    let mut metrics = Vec::new();
    for (name, metric) in METRICS {
        match names.iter().filter(|word| word.eq_ignore_ascii_case(name.as_bytes())).count() {
            0 => (),
            1 => metrics.push(metric),
            _ => return Err(HotKeysError::RepeatedMetric(name)),
        }
    }
    if metrics.is_empty() { Err(HotKeysError::UnknownMetrics) } else { Ok(metrics) }
}

fn parse_key_slots<'a>(
    count: &[u8],
    words: &mut impl ExactSizeIterator<Item = &'a [u8]>,
) -> Result<Vec<u16>, HotKeysError> {
    let count = number_in(count, 1..=KEY_SLOT_COUNT).ok_or(HotKeysError::SlotCount)?;
    if words.len() < count {
        return Err(HotKeysError::TooFewSlots);
    }
    let mut key_slots = std::collections::BTreeSet::new();
    for word in words.take(count) {
        if !key_slots.insert(number_in(word, 0..=KEY_SLOT_COUNT - 1).ok_or(HotKeysError::InvalidSlot)? as u16) {
            return Err(HotKeysError::RepeatedSlot);
        }
    }
    Ok(key_slots.into_iter().collect())
}

fn number_in(word: &[u8], range: RangeInclusive<usize>) -> Option<usize> {
    usize::try_from(parse_integer(word)?).ok().filter(|number| range.contains(number))
}

async fn get(context: &mut CommandContext<'_>) {
    let mut reports = reports(Owner::Command, &context.session.permissions, &context.shared.diagnostics()).await;
    // A node that has missed a START still has an earlier session.
    let newest = reports.values().map(|report| &report.plan).max_by_key(|plan| plan.id());
    let Some(plan) = newest.cloned() else { return context.reply.null() };
    reports.retain(|_, report| report.plan == plan);
    let missing = nodes_not_covered(&reports, &context.shared.local);
    let reports = reports.into_values().collect::<Vec<_>>();
    let reply = &mut *context.reply;
    let figures = figures(&plan, &reports);
    reply.array(1);
    reply.map(3 + figures.len() + plan.metrics.len() + usize::from(!missing.is_empty()));
    reply_figure("tracking-active", reports.iter().any(|report| report.is_active).into(), reply);
    reply_figure("sample-ratio", plan.sample_ratio as u64, reply);
    reply.bulk(b"selected-slots");
    reply_key_slots(&plan.key_slots, reply);
    figures.into_iter().for_each(|(name, figure)| reply_figure(name, figure, reply));
    for (index, metric) in plan.metrics.iter().enumerate() {
        let (title, unit) = if *metric == Metric::Cpu { ("by-cpu-time-us", 1000) } else { ("by-net-bytes", 1) };
        let mut ranked = metric.rank(reports.iter().filter_map(|report| report.keys.get(index)).flatten().cloned());
        ranked.truncate(plan.key_count);
        reply.bulk(title.as_bytes());
        reply.array(2 * ranked.len());
        for (name, load) in ranked {
            reply.bulk(&shown(&name));
            reply.integer(i64::try_from(metric.weight(load).div_ceil(unit)).unwrap_or(i64::MAX));
        }
    }
    if !missing.is_empty() {
        reply.bulk(b"nodes-not-covered");
        reply.array(missing.len());
        missing.iter().for_each(|address| reply.bulk(address.as_bytes()));
    }
}

/// The totals that Redis gives for these options, in its order.
fn figures(plan: &Plan, reports: &[Report]) -> Vec<(&'static str, u64)> {
    let mut sums = Sums::default();
    reports.iter().for_each(|report| sums.add(report.sums));
    let times = || reports.iter().map(|report| report.times);
    let has_slots = !plan.key_slots.is_empty();
    let is_sampled = has_slots && plan.sample_ratio > 1;
    let has_cpu = plan.metrics.contains(&Metric::Cpu);
    let has_net = plan.metrics.contains(&Metric::Net);
    let figures = [
        (is_sampled, "sampled-commands-selected-slots-us", sums.sampled.cpu_ns.div_ceil(1000)),
        (has_slots, "all-commands-selected-slots-us", sums.selected.cpu_ns.div_ceil(1000)),
        (true, "all-commands-all-slots-us", sums.all.cpu_ns.div_ceil(1000)),
        (is_sampled, "net-bytes-sampled-commands-selected-slots", sums.sampled.net_bytes),
        (has_slots, "net-bytes-all-commands-selected-slots", sums.selected.net_bytes),
        (true, "net-bytes-all-commands-all-slots", sums.all.net_bytes),
        (true, "collection-start-time-unix-ms", u64::try_from(plan.started_ms).unwrap_or(0)),
        (true, "collection-duration-ms", times().map(|times| times.elapsed_ms).max().unwrap_or(0)),
        (has_cpu, "total-cpu-time-user-ms", times().map(|times| times.user_ms).sum()),
        (has_cpu, "total-cpu-time-sys-ms", times().map(|times| times.system_ms).sum()),
        (has_net, "total-net-bytes", sums.sampled.net_bytes),
    ];
    figures.into_iter().filter(|(is_given, ..)| *is_given).map(|(_, name, figure)| (name, figure)).collect()
}

fn reply_figure(name: &str, figure: u64, reply: &mut Reply) {
    reply.bulk(name.as_bytes());
    reply.integer(i64::try_from(figure).unwrap_or(i64::MAX));
}

/// Each run of slots as its first and last one, or as its only one.
fn reply_key_slots(key_slots: &[u16], reply: &mut Reply) {
    let runs = key_slots.chunk_by(|a, b| a + 1 == *b).map(|run| (run[0], run[run.len() - 1]));
    let runs = if key_slots.is_empty() { vec![(0, KEY_SLOT_COUNT as u16 - 1)] } else { runs.collect() };
    reply.array(runs.len());
    for (first, last) in runs {
        reply.array(if first == last { 1 } else { 2 });
        reply.integer(first.into());
        if first != last {
            reply.integer(last.into());
        }
    }
}

/// A long name ends as a long word does in the slow log.
fn shown(name: &KeyName) -> Vec<u8> {
    match name.cut_bytes() {
        0 => name.start().to_vec(),
        count => [name.start(), format!("... ({count} more bytes)").as_bytes()].concat(),
    }
}
