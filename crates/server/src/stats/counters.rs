//! The node's counters as the request path uses them: which number a row has, and what a batch adds. Hot path.
//!
//! The counters themselves are `metrics/commands.rs`.

use std::collections::HashMap;
use std::sync::atomic::{AtomicU64, Ordering};
use std::time::Duration;

use kvorum_command::{DenialReason, Row};
use kvorum_runtime::metrics::{CommandStats, ErrorStats, NodeMetrics, Role, WriteStages};
use parking_lot::Mutex;

use crate::stats::history::History;
use crate::stats::replica_reads::ReplicaReads;
use crate::stats::spread_refusals::SpreadRefusals;

/// What became of one command.
#[derive(Debug, Clone, Copy, PartialEq, Eq, serde::Serialize, serde::Deserialize)]
pub enum Verdict {
    Done,
    /// It ran and answered an error.
    Failed,
    /// It was refused before it ran: arity, MOVED, NOAUTH and the like.
    Rejected,
}

pub struct Stats {
    /// A row's address to its number; rows are statics.
    numbers: HashMap<usize, u32, ahash::RandomState>,
    rows: Vec<&'static Row>,
    /// By row number, subcommands included.
    pub commands: CommandStats,
    pub errors: ErrorStats,
    pub history: History,
    pub node: NodeMetrics,
    pub read_bytes: AtomicU64,
    pub written_bytes: AtomicU64,
    /// Reads from and writes to clients' sockets that moved something.
    pub reads: AtomicU64,
    pub writes: AtomicU64,
    /// AUTH and HELLO with a wrong user or password.
    pub denied_auths: AtomicU64,
    /// Requests that ACL rules have refused for a command, a key and a channel.
    pub denied_requests: [AtomicU64; 3],
    pub(crate) denied_databases: AtomicU64,
    /// Connections closed because they read their pushes too slowly.
    pub mailbox_overflows: AtomicU64,
    /// Connections closed for a request above `client-query-buffer-limit`.
    pub(crate) query_overflows: AtomicU64,
    pub(crate) evicted_clients: AtomicU64,
    pub replica_reads: ReplicaReads,
    pub(crate) write_stages: WriteStages,
    pub(super) spread_refusals: Mutex<SpreadRefusals>,
    /// What the metrics have of `read_bytes` and `written_bytes`.
    sampled: [AtomicU64; 2],
}

impl std::fmt::Debug for Stats {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.debug_struct("Stats").field("commands", &self.request_count()).finish_non_exhaustive()
    }
}

fn address(row: &'static Row) -> usize {
    std::ptr::from_ref(row) as usize
}

impl Default for Stats {
    fn default() -> Self {
        let rows: Vec<&'static Row> = kvorum_command::table::rows_and_subcommands().collect();
        // Addresses of our own statics: nobody can flood this table, so the seeds may be fixed.
        let mut numbers = HashMap::with_hasher(ahash::RandomState::with_seeds(1, 2, 3, 4));
        numbers.extend(rows.iter().zip(0..).map(|(row, number)| (address(row), number)));
        let commands = CommandStats::new(rows.iter().map(|row| row.name).collect());
        Self {
            numbers,
            rows,
            commands,
            errors: ErrorStats::default(),
            history: History::default(),
            node: NodeMetrics::new(),
            read_bytes: AtomicU64::new(0),
            written_bytes: AtomicU64::new(0),
            reads: AtomicU64::new(0),
            writes: AtomicU64::new(0),
            denied_auths: AtomicU64::new(0),
            denied_requests: Default::default(),
            denied_databases: AtomicU64::new(0),
            mailbox_overflows: AtomicU64::new(0),
            query_overflows: AtomicU64::new(0),
            evicted_clients: AtomicU64::new(0),
            replica_reads: ReplicaReads::default(),
            write_stages: WriteStages::default(),
            spread_refusals: Mutex::default(),
            sampled: Default::default(),
        }
    }
}

impl Stats {
    /// The row's number in `commands`.
    pub fn number(&self, row: &'static Row) -> u32 {
        *self.numbers.get(&address(row)).expect("every row was numbered at the start")
    }

    /// The full name behind a number that `number` gave; "NULL", as Redis prints it, behind any other.
    pub fn name(&self, number: u32) -> &'static str {
        self.rows.get(number as usize).map_or("NULL", |row| row.name)
    }

    pub fn denials(&self, reason: DenialReason) -> &AtomicU64 {
        let [commands, keys, channels] = &self.denied_requests;
        match reason {
            DenialReason::Auth => &self.denied_auths,
            DenialReason::Command => commands,
            DenialReason::Key => keys,
            DenialReason::Channel => channels,
            DenialReason::Database => &self.denied_databases,
        }
    }

    /// Counts `count` commands that took `duration` each.
    pub(crate) fn count(
        &self,
        role: Role,
        row: &'static Row,
        verdict: Verdict,
        duration: Option<Duration>,
        count: u64,
    ) {
        let number = self.number(row) as usize;
        match verdict {
            Verdict::Done => self.commands.record(role, number, duration, count),
            Verdict::Failed => {
                self.commands.record(role, number, duration, count);
                self.commands.record_failed(role, number, count);
            }
            Verdict::Rejected if role == Role::ForPeer => (),
            Verdict::Rejected => self.commands.record_rejected(number, count),
        }
    }

    pub(crate) fn count_rejected(&self, row: &'static Row) {
        self.count(Role::Local, row, Verdict::Rejected, None, 1);
    }

    /// `reply` is an error reply with its `-` and line end.
    pub fn count_error(&self, reply: &[u8]) {
        self.count_errors(reply, 1);
    }

    pub(crate) fn count_errors(&self, reply: &[u8], count: u64) {
        self.errors.record_many(reply.get(1..).unwrap_or_default().trim_ascii_end(), count);
    }

    /// The commands of this node's own clients.
    pub(crate) fn request_count(&self) -> u64 {
        self.commands.calls_total(&Role::OF_CLIENTS)
    }

    pub fn count_read(&self, bytes: u64) {
        self.read_bytes.fetch_add(bytes, Ordering::Relaxed);
        self.reads.fetch_add(1, Ordering::Relaxed);
    }

    pub fn count_write(&self, bytes: u64) {
        if bytes > 0 {
            self.written_bytes.fetch_add(bytes, Ordering::Relaxed);
            self.writes.fetch_add(1, Ordering::Relaxed);
        }
    }

    /// Adds to the metrics what has come and gone since the last call: requests do not pay for them.
    pub fn sample(&self) {
        let [read, written] = &self.sampled;
        self.node.net_input_bytes.increment(grown(&self.read_bytes, read));
        self.node.net_output_bytes.increment(grown(&self.written_bytes, written));
    }

    /// CONFIG RESETSTAT. The metrics go on.
    pub fn reset(&self) {
        self.sample();
        self.commands.reset();
        self.errors.reset();
        self.replica_reads.reset();
        self.write_stages.reset();
        let closed = [&self.mailbox_overflows, &self.query_overflows, &self.evicted_clients];
        let counters = [&self.read_bytes, &self.written_bytes, &self.reads, &self.writes, &self.denied_auths];
        let denied = self.denied_requests.iter().chain([&self.denied_databases]);
        for counter in counters.into_iter().chain(&self.sampled).chain(denied).chain(closed) {
            counter.store(0, Ordering::Relaxed);
        }
    }
}

/// By how much the total is above `sampled`, which becomes the total.
fn grown(total: &AtomicU64, sampled: &AtomicU64) -> u64 {
    let total = total.load(Ordering::Relaxed);
    total.saturating_sub(sampled.swap(total, Ordering::Relaxed))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn traffic_is_sampled_once_also_after_a_reset() {
        let stats = Stats::default();
        let sampled = || grown(&stats.read_bytes, &stats.sampled[0]);
        stats.count_read(70);
        assert_eq!((sampled(), sampled()), (70, 0));
        stats.reset();
        stats.count_read(90);
        assert_eq!(sampled(), 90);
    }

    #[test]
    fn rejected_commands_are_no_calls_and_errors_go_by_their_code() {
        let stats = Stats::default();
        let get = kvorum_command::table::lookup(b"get").expect("exists");
        stats.count(Role::Local, get, Verdict::Done, Some(Duration::from_micros(3)), 1);
        stats.count(Role::Local, get, Verdict::Failed, Some(Duration::from_micros(1)), 1);
        stats.count_rejected(get);
        let counts = stats.commands.counts(&Role::ALL, stats.number(get) as usize);
        assert_eq!((counts.calls, counts.micros, counts.rejected, counts.failed), (2, 4, 1, 1));
        stats.count_error(b"-MOVED 1 a:1\r\n");
        stats.count_error(b"-EXECABORT\r\n");
        assert_eq!(stats.errors.counts().into_keys().collect::<Vec<_>>(), ["EXECABORT", "MOVED"]);
        assert_eq!(stats.name(stats.number(get)), "get");
        assert_eq!(stats.name(u32::MAX), "NULL");
    }
}
