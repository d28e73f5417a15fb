//! LATENCY, DEBUG SLEEP and DIGEST, and SHUTDOWN.

use std::time::Duration;

use kvorum_command::{LatencyCommand, WireError};
use kvorum_protocol::{Args, Reply};
use kvorum_runtime::clock::Timestamp;
use kvorum_runtime::collections::SortedMap;
use kvorum_runtime::metrics::{LatencyCounts, Role};

use crate::backup::look_for_foreign_dump;
use crate::commands::context::CommandContext;
use crate::commands::info::{latency_graph, write_stages};
use crate::per_group::digest_elsewhere;
use crate::session::Flow;
use crate::stats::{LatencyEvent, LatencySeries};

/// DEBUG SLEEP holds up its own connection only, and not for ever.
const SLEEP_MAX: Duration = Duration::from_secs(3600);

pub fn latency(command: LatencyCommand, args: &Args<'_>, context: &mut CommandContext<'_>) {
    match command {
        LatencyCommand::Latest => latest(context),
        LatencyCommand::History => {
            let event = LatencyEvent::of_name(&args[2]);
            let series = event.map(|event| context.shared.latency.history(event)).unwrap_or_default();
            context.reply.array(series.samples.len());
            for sample in series.samples {
                context.reply.array(2);
                context.reply.integer(sample.at_seconds);
                context.reply.integer(sample.ms as i64);
            }
        }
        LatencyCommand::Reset => {
            let latency = &context.shared.latency;
            let reset = match args.len() {
                2 => latency.reset(None),
                _ => {
                    args.iter().skip(2).filter_map(LatencyEvent::of_name).map(|event| latency.reset(Some(event))).sum()
                }
            };
            context.reply.integer(reset as i64);
        }
        LatencyCommand::Doctor => doctor(context),
        LatencyCommand::Graph => graph(&args[2], context),
        LatencyCommand::Histogram => histogram(args, context),
    }
}

fn latest(context: &mut CommandContext<'_>) {
    let events = context.shared.latency.all();
    context.reply.array(events.len());
    for (event, series) in events {
        let last = series.samples.back().copied();
        context.reply.array(4);
        context.reply.bulk(event.name().as_bytes());
        context.reply.integer(last.map_or(0, |sample| sample.at_seconds));
        context.reply.integer(last.map_or(0, |sample| sample.ms as i64));
        context.reply.integer(series.max_ms as i64);
    }
}

fn doctor(context: &mut CommandContext<'_>) {
    let threshold_ms = context.shared.parameters.tunables().latency_monitor_threshold_ms;
    let spikes = diagnosis(threshold_ms, &context.shared.latency.all());
    let stages = write_stages::table(&context.shared.stats.write_stages);
    context.reply.verbatim("txt", format!("{spikes}{stages}").as_bytes());
}

fn diagnosis(threshold_ms: u64, events: &SortedMap<LatencyEvent, LatencySeries>) -> String {
    if threshold_ms == 0 && events.is_empty() {
        return "Latency monitoring is off. To record spikes, run CONFIG SET latency-monitor-threshold <milliseconds>.\n".to_owned();
    }
    if events.is_empty() {
        return format!("No spike of {threshold_ms} ms or more has been recorded on this node.\n");
    }
    let line = |(event, series): (&LatencyEvent, &LatencySeries)| {
        format!("{}: {} events, worst {} ms\n", event.name(), series.samples.len(), series.max_ms)
    };
    events.iter().map(line).collect()
}

fn graph(name: &[u8], context: &mut CommandContext<'_>) {
    let series = LatencyEvent::of_name(name).map(|event| context.shared.latency.history(event)).unwrap_or_default();
    let name = WireError::echo(name);
    match latency_graph::draw(&name, &series, Timestamp::wall_now().as_ms() / 1000) {
        Some(graph) => context.reply.verbatim("txt", graph.as_bytes()),
        None => WireError::NoLatencySamples(name).reply(context.reply),
    }
}

/// Of the commands asked for, subcommands included, those that ran. The stages of writes appear only when they are
/// named, because tools take every entry of the whole list for a command.
fn histogram(args: &Args<'_>, context: &mut CommandContext<'_>) {
    let wanted: Vec<String> =
        args.iter().skip(2).map(|word| String::from_utf8_lossy(word).to_ascii_lowercase()).collect();
    let matches = |name: &str| {
        wanted.is_empty() || wanted.iter().any(|word| name == word || name.split('|').next() == Some(word.as_str()))
    };
    let used = context.shared.stats.commands.used(&Role::ALL).map(|(name, counts)| (name.to_owned(), counts.latency));
    let stages = write_stages::histograms(&context.shared.stats.write_stages).filter(|_| !wanted.is_empty());
    let shown: Vec<_> = used.chain(stages).filter(|(name, counts)| counts.total() > 0 && matches(name)).collect();
    context.reply.map(shown.len());
    for (name, counts) in shown {
        context.reply.bulk(name.as_bytes());
        histogram_of(&counts, context.reply);
    }
}

/// Calls below each power of two of microseconds, cumulative; as in Redis only the steps at which the number grows.
fn histogram_of(counts: &LatencyCounts, reply: &mut Reply) {
    let total = counts.total();
    let mut steps: Vec<(u64, u64)> = Vec::new();
    for (bound_us, below) in counts.cumulative_by_octave() {
        if below > steps.last().map_or(0, |(_, last)| *last) {
            steps.push((bound_us, below));
        }
    }
    // Calls longer than the last octave are counted, but how long they took is not known.
    if steps.last().map_or(0, |(_, last)| *last) < total {
        let last_us = counts.cumulative_by_octave().map(|(bound_us, _)| bound_us).last().unwrap_or(1);
        steps.push((2 * last_us, total));
    }
    let integer = |number: u64| i64::try_from(number).unwrap_or(i64::MAX);
    reply.map(2);
    reply.bulk(b"calls");
    reply.integer(integer(total));
    reply.bulk(b"histogram_usec");
    reply.map(steps.len());
    for (bound_us, below) in steps {
        reply.integer(integer(bound_us));
        reply.integer(integer(below));
    }
}

/// SLEEP holds up its own connection only: a node that stood still would lose its leaderships.
pub async fn debug(args: &Args<'_>, context: &mut CommandContext<'_>) {
    match parse_debug(args) {
        Ok(Debug::Sleep(duration)) => {
            tokio::time::sleep(duration).await;
            context.reply.ok();
        }
        Ok(Debug::Digest) => digest(context).await,
        Ok(Debug::Work) => {
            context.reply.map(kvorum_command::table::rows_and_subcommands().filter(|row| !row.is_container()).count());
            for row in kvorum_command::table::rows_and_subcommands().filter(|row| !row.is_container()) {
                [row.name, row.work.name()].iter().for_each(|word| context.reply.bulk(word.as_bytes()));
            }
        }
        Ok(Debug::Help) => kvorum_command::help_reply(args, context.reply),
        Err(error) => error.reply(context.reply),
    }
}

/// Covers every replica on this node, led or not, so nodes that have applied the same entries of the same groups agree.
/// With `--cluster-enabled no` it covers the other groups too.
async fn digest(context: &mut CommandContext<'_>) {
    let mut sum = 0;
    if !context.shared.config.cluster_enabled {
        match digest_elsewhere(&context.shared.executor(), context.session).await {
            Ok(digest) => sum = digest,
            Err(error) => return error.reply(context.reply),
        }
    }
    for group in context.shared.local.control.replicas.groups().iter() {
        let Ok(digest) = group.digest().await else { return WireError::ClusterDown.reply(context.reply) };
        // Turned, so that a key in another group makes a difference.
        sum = sum.wrapping_add(digest.rotate_left(group.id().0));
    }
    // As many digits as Redis's SHA-1 has.
    context.reply.simple(&format!("{sum:040x}"));
}

#[derive(Debug, PartialEq)]
enum Debug {
    Sleep(Duration),
    Digest,
    Work,
    Help,
}

/// As in Redis, what is no number, or none that can be slept, is zero.
fn parse_debug(args: &Args<'_>) -> Result<Debug, WireError> {
    match (args[1].to_ascii_lowercase().as_slice(), args.len()) {
        (b"sleep", 3) => {
            let seconds = str::from_utf8(&args[2]).ok().and_then(|text| text.parse::<f64>().ok()).unwrap_or(0.0);
            Ok(Debug::Sleep(Duration::from_secs_f64(seconds.max(0.0).min(SLEEP_MAX.as_secs_f64()))))
        }
        (b"digest", 2) => Ok(Debug::Digest),
        (b"work", 2) => Ok(Debug::Work),
        (b"help", 2) => Ok(Debug::Help),
        _ => Err(WireError::subcommand_or_arity("DEBUG", &args[1])),
    }
}

/// What SHUTDOWN asks for.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum Shutdown {
    /// SAVE, NOSAVE, NOW and FORCE do not change how the node stops: every acknowledged write is on disk, and the stop
    /// has a deadline.
    Stop,
    Abort,
}

fn parse_shutdown(args: &Args<'_>) -> Result<Shutdown, WireError> {
    let mut save = false;
    let mut nosave = false;
    let mut hurry = false;
    let mut abort = false;
    for word in args.iter().skip(1) {
        match word.to_ascii_lowercase().as_slice() {
            b"save" => save = true,
            b"nosave" => nosave = true,
            b"now" | b"force" => hurry = true,
            b"abort" => abort = true,
            _ => return Err(WireError::Syntax),
        }
    }
    if (save && nosave) || (abort && (save || nosave || hurry)) {
        return Err(WireError::Syntax);
    }
    Ok(if abort { Shutdown::Abort } else { Shutdown::Stop })
}

/// Answers nothing, as Redis does: the connection ends, and the node.
pub async fn shutdown(args: &Args<'_>, context: &mut CommandContext<'_>) -> Flow {
    let stopping = *context.shared.stop_requested.borrow();
    let local = &context.shared.local;
    let has_word = |wanted: &[u8]| args.iter().any(|word| word.eq_ignore_ascii_case(wanted));
    match parse_shutdown(args) {
        Ok(Shutdown::Stop)
            if local.control.replicas.topology().storage() == kvorum_config::Storage::Memory && has_word(b"save") =>
        {
            WireError::SaveWithoutDisk.reply(context.reply);
        }
        Ok(Shutdown::Stop) => {
            // As in Redis, FORCE stops a server that cannot save.
            if has_word(b"save")
                && !has_word(b"force")
                && let Some(error) = look_for_foreign_dump(local).await
            {
                context.reply.error(&format!("{error}. SHUTDOWN without SAVE keeps every write too"));
                return Flow::Continue;
            }
            context.shared.stop_requested.send_replace(true);
            return Flow::Close;
        }
        Ok(Shutdown::Abort) if stopping => WireError::ShutdownUnderWay.reply(context.reply),
        Ok(Shutdown::Abort) => WireError::NoShutdown.reply(context.reply),
        Err(error) => error.reply(context.reply),
    }
    Flow::Continue
}

#[cfg(test)]
mod tests {
    use kvorum_protocol::Protocol;
    use kvorum_runtime::metrics::LatencyHistogram;

    use super::*;
    use crate::commands::fixture::args;

    fn words(line: &str) -> kvorum_protocol::OwnedArgs {
        args(&line.split(' ').map(str::as_bytes).collect::<Vec<_>>())
    }

    #[test]
    fn a_histogram_has_a_step_where_the_number_of_calls_grows() {
        let histogram = LatencyHistogram::new();
        [3, 5, 100].iter().for_each(|micros| histogram.record(Duration::from_micros(*micros)));
        let mut reply = Reply::new(Protocol::Resp3);
        histogram_of(&histogram.counts(), &mut reply);
        let expected = "%2\r\n$5\r\ncalls\r\n:3\r\n$14\r\nhistogram_usec\r\n\
                        %3\r\n:4\r\n:1\r\n:8\r\n:2\r\n:128\r\n:3\r\n";
        assert_eq!(String::from_utf8_lossy(reply.buffer()), expected);
    }

    #[test]
    fn a_call_longer_than_any_octave_is_in_the_last_step() {
        let histogram = LatencyHistogram::new();
        histogram.record(Duration::from_secs(3600));
        let mut reply = Reply::new(Protocol::Resp3);
        histogram_of(&histogram.counts(), &mut reply);
        assert!(String::from_utf8_lossy(reply.buffer()).ends_with("%1\r\n:67108864\r\n:1\r\n"));
    }

    #[test]
    fn the_doctor_says_whether_there_is_anything_to_look_at() {
        let mut events = SortedMap::new();
        assert!(diagnosis(0, &events).starts_with("Latency monitoring is off"));
        assert!(diagnosis(10, &events).starts_with("No spike of 10 ms or more"));
        events.insert(LatencyEvent::Command, LatencySeries { max_ms: 30, ..LatencySeries::default() });
        assert_eq!(diagnosis(0, &events), "command: 0 events, worst 30 ms\n");
    }

    #[test]
    fn debug_sleeps_within_bounds_and_digests_and_does_nothing_else() {
        for (line, seconds) in
            [("debug sleep 1.5", 1.5), ("DEBUG SLEEP x", 0.0), ("debug sleep -1", 0.0), ("debug sleep nan", 0.0)]
        {
            assert_eq!(parse_debug(&words(line).args()), Ok(Debug::Sleep(Duration::from_secs_f64(seconds))), "{line}");
        }
        assert_eq!(parse_debug(&words("debug sleep 1e300").args()), Ok(Debug::Sleep(SLEEP_MAX)));
        assert_eq!(parse_debug(&words("DEBUG digest").args()), Ok(Debug::Digest));
        assert_eq!(parse_debug(&words("debug HELP").args()), Ok(Debug::Help));
        for line in ["debug segfault", "debug digest x", "debug sleep", "debug sleep 1 2"] {
            let error = parse_debug(&words(line).args()).unwrap_err().to_string();
            assert!(error.starts_with("ERR unknown subcommand or wrong number of arguments for "), "{error}");
        }
    }

    #[test]
    fn contradictory_shutdowns_are_refused() {
        for line in ["shutdown", "shutdown NOSAVE", "shutdown save now force"] {
            assert_eq!(parse_shutdown(&words(line).args()), Ok(Shutdown::Stop));
        }
        assert_eq!(parse_shutdown(&words("shutdown abort").args()), Ok(Shutdown::Abort));
        for line in ["shutdown save nosave", "shutdown abort now", "shutdown please"] {
            assert_eq!(parse_shutdown(&words(line).args()), Err(WireError::Syntax));
        }
    }
}
