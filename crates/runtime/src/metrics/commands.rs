//! Calls, time and failures of each command, and errors by their first word. Hot path: arrays of relaxed counters.
//!
//! The counters exist once per stripe and a thread keeps to one stripe, so that threads serving the same command do not
//! fight for one cache line; readers add the stripes up. A command's counters are allocated at its first call.
//!
//! A script can choose an error's first word. The word is therefore cut at 32 bytes, and every byte but letters,
//! digits, `-` and `.` becomes `_`. After 128 different words, new ones count as `OTHER`; Kvorum's own are always
//! named.

use std::cell::Cell;
use std::collections::BTreeMap;
use std::fmt::Write as _;
use std::sync::OnceLock;
use std::sync::atomic::{AtomicU64, AtomicUsize, Ordering};
use std::time::Duration;

use parking_lot::Mutex;

use super::latency::{LatencyCounts, LatencyHistogram};

const STRIPES: usize = 8;
/// Scripts make up error codes. Once so many are known, further ones count as [`ErrorStats::OTHER`].
const ERROR_WORDS_MAX: usize = 128;
const ERROR_WORD_BYTES_MAX: usize = 32;
/// The server's own codes are counted beyond that limit, because alerts depend on them.
const OWN_ERROR_WORDS: &str = "BUSYGROUP BUSYKEY CLUSTERDOWN CROSSSLOT DENIED ERR EXECABORT INVALIDOBJ LOADING MISCONF \
    MOVED NOAUTH NOGROUP NOPERM NOPROTO NOREPLICAS NOSCRIPT NOTBUSY OOM READONLY \
    TRYAGAIN UNBLOCKED WRONGPASS WRONGTYPE";

static NEXT_STRIPE: AtomicUsize = AtomicUsize::new(0);
thread_local! {
    static STRIPE: Cell<usize> = const { Cell::new(usize::MAX) };
}

/// One row per command, in the order of the names given at creation.
#[derive(Debug)]
pub struct CommandStats {
    names: Vec<&'static str>,
    stripes: Vec<Vec<ByRole>>,
}

/// A node's part in a command. § A command that is forwarded counts at two nodes. Each metric leaves one of them out,
/// so that its sum over all nodes counts the command once.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Role {
    /// The node has executed the command for a client of its own.
    Local,
    /// The node has forwarded the command. Its time is what the client has waited.
    Forwarded,
    /// The node has executed the command for another node's client.
    ForPeer,
}

type ByRole = [OnceLock<Box<Counters>>; Role::ALL.len()];

#[derive(Debug, Default)]
#[repr(align(64))]
struct Counters {
    calls: AtomicU64,
    nanos: AtomicU64,
    rejected: AtomicU64,
    failed: AtomicU64,
    latency: LatencyHistogram,
}

/// One command's counters at one moment.
#[derive(Debug, Clone, Default)]
pub struct CommandCounts {
    /// Executed, failures included.
    pub calls: u64,
    pub micros: u64,
    /// Refused before execution: arity, authentication, redirection.
    pub rejected: u64,
    /// Executed and answered with an error.
    pub failed: u64,
    pub latency: LatencyCounts,
}

/// Error replies by their first word (ERR, MOVED, WRONGTYPE, ..).
#[derive(Debug, Default)]
pub struct ErrorStats {
    counts: Mutex<BTreeMap<String, u64>>,
}

fn stripe() -> usize {
    STRIPE.with(|stripe| {
        if stripe.get() == usize::MAX {
            stripe.set(NEXT_STRIPE.fetch_add(1, Ordering::Relaxed) % STRIPES);
        }
        stripe.get()
    })
}

impl Role {
    pub const ALL: [Self; 3] = [Self::Local, Self::Forwarded, Self::ForPeer];
    /// The commands that the node's own clients have sent.
    pub const OF_CLIENTS: [Self; 2] = [Self::Local, Self::Forwarded];
    /// The commands that the node has executed.
    pub const EXECUTING: [Self; 2] = [Self::Local, Self::ForPeer];
}

impl CommandStats {
    /// `names` in the order of the command table; all later calls name a command by its index.
    pub fn new(names: Vec<&'static str>) -> Self {
        let row = || names.iter().map(|_| ByRole::default()).collect();
        Self { stripes: (0..STRIPES).map(|_| row()).collect(), names }
    }

    /// Counts `count` calls that took `duration` each. Calls without a duration stay out of the histogram.
    pub fn record(&self, role: Role, command: usize, duration: Option<Duration>, count: u64) {
        let counters = self.counters(role, command);
        counters.calls.fetch_add(count, Ordering::Relaxed);
        if let Some(duration) = duration {
            let nanos = u64::try_from(duration.as_nanos()).unwrap_or(u64::MAX);
            counters.nanos.fetch_add(nanos.saturating_mul(count), Ordering::Relaxed);
            counters.latency.record_many(duration, count);
        }
    }

    pub fn record_rejected(&self, command: usize, count: u64) {
        self.counters(Role::Local, command).rejected.fetch_add(count, Ordering::Relaxed);
    }

    /// In addition to `record`.
    pub fn record_failed(&self, role: Role, command: usize, count: u64) {
        self.counters(role, command).failed.fetch_add(count, Ordering::Relaxed);
    }

    fn counters(&self, role: Role, command: usize) -> &Counters {
        self.stripes[stripe()][command][role as usize].get_or_init(Box::default)
    }

    fn all_counters<'a>(&'a self, roles: &'a [Role], command: usize) -> impl Iterator<Item = &'a Counters> {
        let of_stripe = move |stripe: &'a Vec<ByRole>| {
            roles.iter().filter_map(move |role| stripe[command][*role as usize].get().map(Box::as_ref))
        };
        self.stripes.iter().flat_map(of_stripe)
    }

    pub fn counts(&self, roles: &[Role], command: usize) -> CommandCounts {
        let mut sum = CommandCounts::default();
        let mut nanos = 0_u128;
        for counters in self.all_counters(roles, command) {
            sum.calls += counters.calls.load(Ordering::Relaxed);
            nanos += u128::from(counters.nanos.load(Ordering::Relaxed));
            sum.rejected += counters.rejected.load(Ordering::Relaxed);
            sum.failed += counters.failed.load(Ordering::Relaxed);
            counters.latency.add_to(&mut sum.latency);
        }
        CommandCounts { micros: (nanos / 1000) as u64, ..sum }
    }

    /// Commands that were called or refused at least once.
    pub fn used<'a>(&'a self, roles: &'a [Role]) -> impl Iterator<Item = (&'static str, CommandCounts)> + 'a {
        let is_used = |command: &usize| {
            let mut counts =
                self.all_counters(roles, *command).flat_map(|counters| [&counters.calls, &counters.rejected]);
            counts.any(|count| count.load(Ordering::Relaxed) > 0)
        };
        (0..self.names.len()).filter(is_used).map(|command| (self.names[command], self.counts(roles, command)))
    }

    /// The calls since the start or the last CONFIG RESETSTAT.
    pub fn calls_total(&self, roles: &[Role]) -> u64 {
        let all = (0..self.names.len()).flat_map(|command| self.all_counters(roles, command));
        all.map(|counters| counters.calls.load(Ordering::Relaxed)).sum()
    }

    /// CONFIG RESETSTAT.
    pub fn reset(&self) {
        for counters in (0..self.names.len()).flat_map(|command| self.all_counters(&Role::ALL, command)) {
            for counter in [&counters.calls, &counters.nanos, &counters.rejected, &counters.failed] {
                counter.store(0, Ordering::Relaxed);
            }
            counters.latency.reset();
        }
    }

    /// Appends Prometheus text.
    pub fn render(&self, out: &mut String) {
        let used: Vec<_> = self.used(&Role::OF_CLIENTS).collect();
        type Count = fn(&CommandCounts) -> u64;
        let counters: [(&str, &str, Count); 3] = [
            ("kvorum_commands_total", "Commands of this node's clients, failures included.", |counts| counts.calls),
            ("kvorum_commands_rejected_total", "Commands refused before execution.", |counts| counts.rejected),
            ("kvorum_commands_failed_total", "Commands answered with an error.", |counts| counts.failed),
        ];
        for (name, help, count) in counters {
            push(out, format_args!("# HELP {name} {help}\n# TYPE {name} counter\n"));
            for (command, counts) in &used {
                push(out, format_args!("{name}{{command=\"{command}\"}} {}\n", count(counts)));
            }
        }
        let help = "Execution time of a command at the node that runs it, without commit.";
        self.render_histogram("kvorum_command_duration_seconds", help, &Role::EXECUTING, out);
        let help = "How long a client has waited for a command that this node forwarded.";
        self.render_histogram("kvorum_forwarded_command_duration_seconds", help, &[Role::Forwarded], out);
    }

    /// The buckets are a factor of 4 apart.
    fn render_histogram(&self, name: &str, help: &str, roles: &[Role], out: &mut String) {
        push(out, format_args!("# HELP {name} {help}\n# TYPE {name} histogram\n"));
        for (command, counts) in self.used(roles) {
            for (bound_us, below) in counts.latency.cumulative_by_octave().step_by(2) {
                let bound = bound_us as f64 / 1e6;
                push(out, format_args!("{name}_bucket{{command=\"{command}\",le=\"{bound}\"}} {below}\n"));
            }
            let total = counts.latency.total();
            push(out, format_args!("{name}_bucket{{command=\"{command}\",le=\"+Inf\"}} {total}\n"));
            let seconds = counts.micros as f64 / 1e6;
            push(out, format_args!("{name}_sum{{command=\"{command}\"}} {seconds}\n"));
            push(out, format_args!("{name}_count{{command=\"{command}\"}} {total}\n"));
        }
    }
}

fn push(out: &mut String, text: std::fmt::Arguments<'_>) {
    out.write_fmt(text).expect("writing into a String cannot fail");
}

impl ErrorStats {
    /// Stands for an empty code, and for the codes beyond the limit.
    const OTHER: &str = "OTHER";

    /// `error` is the reply's text without the dash; its first word is counted, as in Redis.
    ///
    /// § The word is made safe for INFO and for a label before it is counted, so no two counts are shown under one
    /// name.
    pub fn record(&self, error: &[u8]) {
        self.record_many(error, 1);
    }

    pub fn record_many(&self, error: &[u8], count: u64) {
        let safe =
            |byte: &u8| if byte.is_ascii_alphanumeric() || b"-.".contains(byte) { char::from(*byte) } else { '_' };
        let word: String =
            error.iter().take(ERROR_WORD_BYTES_MAX).take_while(|byte| !byte.is_ascii_whitespace()).map(safe).collect();
        let mut counts = self.counts.lock();
        let has_place = counts.len() < ERROR_WORDS_MAX
            || counts.contains_key(&word)
            || OWN_ERROR_WORDS.split(' ').any(|own| own == word);
        *counts.entry(if has_place && !word.is_empty() { word } else { Self::OTHER.to_owned() }).or_default() += count;
    }

    pub fn counts(&self) -> BTreeMap<String, u64> {
        self.counts.lock().clone()
    }

    pub fn total(&self) -> u64 {
        self.counts.lock().values().sum()
    }

    pub fn reset(&self) {
        self.counts.lock().clear();
    }

    /// Appends Prometheus text.
    pub fn render(&self, out: &mut String) {
        Self::render_counts(self.counts(), out);
    }

    /// Like [`Self::render`], but counts the words of scripts as `OTHER`. § A script's error may begin with a key.
    pub fn render_own_words(&self, out: &mut String) {
        let mut counts = BTreeMap::new();
        for (word, count) in self.counts() {
            let is_own = OWN_ERROR_WORDS.split(' ').any(|own| own == word);
            *counts.entry(if is_own { word } else { Self::OTHER.to_owned() }).or_default() += count;
        }
        Self::render_counts(counts, out);
    }

    fn render_counts(counts: BTreeMap<String, u64>, out: &mut String) {
        let name = "kvorum_error_replies_total";
        push(out, format_args!("# HELP {name} Error replies by their first word.\n# TYPE {name} counter\n"));
        for (word, count) in counts {
            push(out, format_args!("{name}{{error=\"{word}\"}} {count}\n"));
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn counts_of_all_threads_add_up() {
        let stats = CommandStats::new(vec!["get", "set"]);
        std::thread::scope(|scope| {
            for _ in 0..4 {
                scope.spawn(|| (0..100).for_each(|_| stats.record(Role::Local, 1, Some(Duration::from_micros(7)), 1)));
            }
        });
        stats.record_rejected(1, 1);
        stats.record_failed(Role::Local, 1, 1);
        let counts = stats.counts(&Role::ALL, 1);
        assert_eq!((counts.calls, counts.micros, counts.rejected, counts.failed), (400, 2800, 1, 1));
        assert_eq!(counts.latency.percentile_us(50.0), 7);
        assert_eq!(stats.calls_total(&Role::ALL), 400);
        assert_eq!(stats.used(&Role::ALL).map(|(name, _)| name).collect::<Vec<_>>(), ["set"]);
        stats.reset();
        assert_eq!(stats.used(&Role::ALL).count(), 0);
    }

    #[test]
    fn used_commands_are_rendered_for_prometheus() {
        let stats = CommandStats::new(vec!["get", "set"]);
        stats.record(Role::Local, 0, Some(Duration::from_micros(5)), 1);
        stats.record(Role::ForPeer, 0, Some(Duration::from_micros(5)), 1);
        stats.record(Role::Forwarded, 0, Some(Duration::from_millis(3)), 1);
        let mut text = String::new();
        stats.render(&mut text);
        for line in [
            "kvorum_commands_total{command=\"get\"} 2",
            "kvorum_command_duration_seconds_bucket{command=\"get\",le=\"0.000004\"} 0",
            "kvorum_command_duration_seconds_bucket{command=\"get\",le=\"0.000016\"} 2",
            "kvorum_command_duration_seconds_bucket{command=\"get\",le=\"+Inf\"} 2",
            "kvorum_command_duration_seconds_sum{command=\"get\"} 0.00001",
            "kvorum_command_duration_seconds_count{command=\"get\"} 2",
            "kvorum_forwarded_command_duration_seconds_sum{command=\"get\"} 0.003",
        ] {
            assert!(text.lines().any(|shown| shown == line), "{line}\n{text}");
        }
        assert!(!text.contains("\"set\""), "{text}");
    }

    #[test]
    fn errors_count_by_their_first_word_up_to_a_limit() {
        let errors = ErrorStats::default();
        errors.record(b"MOVED 1 a:1");
        errors.record(b"MOVED 2 a:1");
        errors.record(b"ERR");
        (0..1000).for_each(|number| errors.record(format!("E{number} x").as_bytes()));
        let counts = errors.counts();
        assert_eq!((counts["MOVED"], counts["ERR"], counts.len()), (2, 1, ERROR_WORDS_MAX + 1));
        assert_eq!(errors.total(), 1003);
    }
}
