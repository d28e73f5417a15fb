//! What happens after every command, whichever way it has run: the statistics, the audit log, monitors, hot keys,
//! latency events and the slow log. Hot path.
//!
//! § A forwarded command passes through here twice. The client's node counts the request, its error and the time that
//! the client has waited, and shows it to monitors. The leader counts the execution, and keeps it in its slow log.

use std::sync::LazyLock;
use std::time::Duration;

use kvorum_command::{ClusterCommand, Flag, NodeCommand, Row, WireError};
use kvorum_protocol::{Args, OwnedArgs};
use kvorum_runtime::clock::Boottime;
use kvorum_runtime::metrics::Role;

use crate::execute::evaluate::{Answer, Piece, Request, Work};
use crate::pubsub::Source;
use crate::session::{Queued, Session};
use crate::shared::Shared;
use crate::stats::{LatencyEvent, Ran, SlowCommand, Verdict};

/// No threshold of the latency monitor is lower.
const LATENCY_EVENT_TIME_MIN: Duration = Duration::from_millis(1);
/// A transaction's hot keys are counted up to the command that passes this many words, so that a long one cannot stall
/// the worker.
const TRANSACTION_WORDS_MAX: usize = 16 << 10;

/// A forwarded transaction arrives without its EXEC.
static EXEC: LazyLock<OwnedArgs> = LazyLock::new(|| OwnedArgs::from_words(&["EXEC"]));

/// Accounts for some commands of one session. It finishes when it is dropped.
pub struct Accounting<'a> {
    shared: &'a Shared,
    session: &'a Session,
    is_for_peer: bool,
    feeds_monitors: bool,
    /// The slow log's threshold.
    slow_from: Duration,
    /// A command that has worked for less is only counted. Zero while monitors or hot keys need every command.
    observed_from: Duration,
    /// Equal commands that have succeeded one after the other, and are counted together.
    run: Option<(&'static Row, Timing, u64)>,
    hot: Vec<Ran<'a>>,
}

/// The time of one command.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub struct Timing {
    /// At this node. As in Redis, waiting is not work.
    pub worked: Duration,
    /// How long the client has waited, if the command was forwarded.
    pub waited: Option<Duration>,
}

/// What only monitors, hot keys and the slow log need of a command.
#[derive(Debug, Clone, Copy)]
pub struct Details<'a> {
    pub args: Args<'a>,
    pub reply_bytes: usize,
}

impl Timing {
    pub fn local(worked: Duration) -> Self {
        Self { worked, waited: None }
    }
}

impl<'a> Accounting<'a> {
    /// For a client of this node.
    #[inline]
    pub fn of_client(shared: &'a Shared, session: &'a Session) -> Self {
        let threshold_us = shared.parameters.tunables().slowlog_log_slower_than_us;
        let slow_from = u64::try_from(threshold_us).map_or(Duration::MAX, Duration::from_micros);
        let feeds_monitors = shared.monitors.is_in_use();
        let sees_all = feeds_monitors || shared.hot_keys.is_on();
        let observed_from = if sees_all { Duration::ZERO } else { slow_from.min(LATENCY_EVENT_TIME_MIN) };
        let hot = Vec::new();
        Self { shared, session, is_for_peer: false, feeds_monitors, slow_from, observed_from, run: None, hot }
    }

    /// For a remote session.
    #[inline]
    pub fn of_peer(shared: &'a Shared, session: &'a Session) -> Self {
        let mut accounting = Self::of_client(shared, session).without_monitors();
        accounting.is_for_peer = true;
        accounting
    }

    /// For commands that monitors have seen already, or must not see.
    pub fn without_monitors(mut self) -> Self {
        self.feeds_monitors = false;
        self
    }

    /// Accounts for a command that has run. `reply` is at least the beginning of its reply, or all of an error.
    #[inline(always)]
    pub fn add(&mut self, row: &'static Row, reply: &[u8], timing: Timing, details: impl FnOnce() -> Details<'a>) {
        match &mut self.run {
            _ if reply.first() == Some(&b'-') => self.count_failure(row, reply, timing),
            Some((known, same, count)) if std::ptr::eq(*known, row) && *same == timing => *count += 1,
            Some(_) | None => {
                self.count_run();
                self.run = Some((row, timing, 1));
            }
        }
        if timing.worked >= self.observed_from {
            self.observe(row, reply, timing, details());
        }
    }

    /// Counts a request that got `reply` for `error` instead of running. `row` is `None` for an unknown command. § Call
    /// this only once the reply is certain, because a request may be dispatched more than once.
    #[cold]
    pub fn add_refusal(&self, row: Option<&'static Row>, error: &WireError, reply: &[u8]) {
        if self.is_for_peer {
            return;
        }
        let stats = &self.shared.stats;
        stats.count_error(reply);
        let Some(row) = row else { return };
        stats.count_rejected(row);
        stats.note_spread_refusal(error);
        if let WireError::Acl(error) = error {
            self.session.client.mark_active(Boottime::now(), stats.number(row));
            self.session.note_refusal(error, &self.shared.access());
        }
    }

    /// Accounts for the commands inside a transaction or script. The request itself is left to [`Self::add`].
    pub fn add_contents(&mut self, request: &'a Request, answer: &Answer) {
        let role = self.role(answer.timing());
        // Their time counts for the EXEC or the script.
        let time = (role != Role::Forwarded).then_some(Duration::ZERO);
        for (row, verdict, count) in answer.tally.commands() {
            self.count(role, row, verdict, time, count);
        }
        if !self.is_for_peer {
            answer.tally.count_errors(&self.shared.stats);
            answer.tally.note_denials(&self.shared.access(), &self.session.client);
        }
        let Work::Transaction { commands, .. } = &request.work else { return };
        for (index, took) in &answer.long_commands {
            self.note_if_slow(commands[*index].row, commands[*index].args.args(), *took);
        }
        if self.shared.hot_keys.is_on() {
            self.note_hot_transaction(commands, answer);
        }
    }

    /// Accounts for a request that was evaluated for a peer, and for its contents.
    pub fn add_answer(&mut self, request: &'a Request, answer: &Answer) {
        self.add_contents(request, answer);
        let args = match &request.work {
            Work::Transaction { .. } => EXEC.args(),
            Work::Script(call) | Work::Command(call) => call.args.args(),
        };
        self.add(request.row, answer.first_reply(), answer.timing(), || Details { args, reply_bytes: 0 });
    }

    fn role(&self, timing: Timing) -> Role {
        match timing.waited {
            _ if self.is_for_peer => Role::ForPeer,
            Some(_) => Role::Forwarded,
            None => Role::Local,
        }
    }

    fn count(&self, role: Role, row: &'static Row, verdict: Verdict, time: Option<Duration>, count: u64) {
        self.shared.stats.count(role, row, verdict, time, count);
        if verdict == Verdict::Done && !self.is_for_peer {
            self.session.audit(row);
        }
    }

    fn count_run(&mut self) {
        if let Some((row, timing, count)) = self.run.take() {
            self.count(self.role(timing), row, Verdict::Done, timing.waited.or(Some(timing.worked)), count);
        }
    }

    #[cold]
    fn count_failure(&self, row: &'static Row, reply: &[u8], timing: Timing) {
        self.count(self.role(timing), row, Verdict::Failed, timing.waited.or(Some(timing.worked)), 1);
        if !self.is_for_peer {
            self.shared.stats.count_error(reply);
        }
    }

    #[cold]
    fn observe(&mut self, row: &'static Row, reply: &[u8], Timing { worked, waited }: Timing, details: Details<'a>) {
        if self.feeds_monitors {
            self.shared.monitors.feed(Source::Client(self.session.client.addr), self.session.database, &details.args);
        }
        if self.shared.hot_keys.is_on() && !is_redirect(reply) {
            self.note_hot(row, worked, details);
        }
        if waited.is_none() || !worked.is_zero() {
            self.note_if_slow(row, details.args, worked);
        }
    }

    fn note_if_slow(&self, row: &'static Row, args: Args<'_>, worked: Duration) {
        let is_skipped = match row.node_command() {
            // Unlike in Redis, EXEC is listed: most of a transaction's commands are not timed one by one.
            Some(NodeCommand::Transaction(_)) => false,
            // These are the requests of the `kvorum` program, which mostly wait for other nodes.
            Some(NodeCommand::Cluster(ClusterCommand::Kvorum)) => true,
            Some(_) | None => row.has(Flag::SkipSlowlog),
        };
        if is_skipped {
            return;
        }
        if worked >= LATENCY_EVENT_TIME_MIN {
            self.shared.note_latency(LatencyEvent::of_command(row), worked.as_millis() as u64);
        }
        if worked >= self.slow_from {
            let client = &self.session.client;
            let slow =
                SlowCommand { args, usec: worked.as_micros() as u64, addr: client.addr, name: client.short_name() };
            self.shared.slowlog.push(slow, self.shared.parameters.tunables().slowlog_max_len);
        }
    }

    fn note_hot(&mut self, row: &'static Row, worked: Duration, Details { args, reply_bytes }: Details<'a>) {
        // A script counts for the keys that it declares. The key of another node command, such as SPUBLISH, is a
        // channel.
        if matches!(row.node_command(), None | Some(NodeCommand::Eval(_))) {
            self.hot.push(match self.is_for_peer {
                true => Ran::of_peer(row, args, worked),
                false => Ran::of_client(row, args, worked, reply_bytes),
            });
        }
    }

    /// A transaction's commands share its time and its reply equally.
    #[cold]
    fn note_hot_transaction(&mut self, commands: &'a [Queued], answer: &Answer) {
        if is_redirect(answer.first_reply()) {
            return;
        }
        let length = |piece: &Piece| if let Piece::Reply(reply) = piece { reply.len() } else { 0 };
        let count = commands.len().max(1);
        let reply_bytes = answer.pieces.iter().map(length).sum::<usize>() / count;
        let each = answer.took / u32::try_from(count).unwrap_or(u32::MAX);
        let mut word_count = 0;
        for Queued { row, args } in commands {
            self.note_hot(row, each, Details { args: args.args(), reply_bytes });
            word_count += args.args().len();
            if word_count >= TRANSACTION_WORDS_MAX {
                break;
            }
        }
    }
}

impl Drop for Accounting<'_> {
    #[inline]
    fn drop(&mut self) {
        self.count_run();
        if !self.hot.is_empty() {
            self.shared.hot_keys.note(self.hot.iter().copied());
        }
    }
}

impl Answer {
    pub fn timing(&self) -> Timing {
        Timing { worked: self.took, waited: self.waited }
    }
}

/// A redirected command counts for hot keys where it runs.
fn is_redirect(reply: &[u8]) -> bool {
    reply.starts_with(b"-MOVED ")
}
