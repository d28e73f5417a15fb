//! The calls of mixed pipelines, and what their replies must satisfy. `mixed_clients.rs` sends them.
//!
//! Every write appends a unique token of fixed length to a string, so a reply shows the call's place among the writes
//! of its key. This file checks the order within a pipeline, watches and stopped scripts. `history.rs` checks that the
//! calls of all clients are linearizable.

use std::collections::{BTreeMap, BTreeSet};

use crate::bank::Answer;
use crate::history::{self, Outcome};
use crate::world::World;

const TOKEN_BYTES: usize = 6;
/// What a script appends before it is stopped.
const STOPPED_TOKEN: &str = "STOP!;";
/// No fault explains an error with one of these codes.
const WRONG_ERRORS: [&str; 4] = ["ERR", "WRONGTYPE", "CROSSSLOT", "NOSCRIPT"];
/// Compiling is limited in real time, which a busy machine can exceed.
const SLOW_COMPILE: &str = "compiling took more than";

const APPEND_SCRIPT: &str = "redis.call('APPEND', KEYS[1], ARGV[1]) return redis.call('GET', KEYS[1])";
const GET_SCRIPT: &str = "return redis.call('GET', KEYS[1])";
const ENDLESS_SCRIPT: &str = "redis.call('APPEND', KEYS[1], ARGV[1]) while true do end";
const GREEDY_SCRIPT: &str = "redis.call('APPEND', KEYS[1], ARGV[1]) return #string.rep('x', 2^30)";

#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub enum Kind {
    Append,
    ScriptAppend,
    /// A transaction that only writes, which needs no evaluation.
    PlannedAppend,
    MultiAppend,
    Get,
    ScriptGet,
    ReadOnlyScriptGet,
    MultiGet,
    /// WATCH and GET. The connection's next transaction is on the same key.
    Watch,
    /// A script that writes, and then runs into the time limit.
    Endless,
    /// A script that writes, and then runs into the memory limit.
    Greedy,
    /// A transaction that writes, and is then discarded because its script is stopped.
    StoppedMulti,
    Publish,
}

/// What must happen now and then, or the checks prove nothing.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub enum Event {
    Answered(Kind),
    KeptWatch,
    BrokenWatch,
}

/// A command, a script or a transaction.
#[derive(Debug, Clone)]
pub struct Call {
    pub kind: Kind,
    pub key: String,
    token: Option<String>,
    /// It is the transaction that follows a WATCH.
    pub is_watched: bool,
}

/// What the clients were told.
#[derive(Default)]
pub struct Ledger {
    call_count: usize,
    /// For each key, the acknowledged tokens and the offsets that their replies imply.
    offsets: BTreeMap<String, Vec<(usize, String)>>,
    pub events: BTreeSet<Event>,
}

/// What one connection has seen.
#[derive(Default)]
pub struct Seen {
    /// The length of each key after the connection's last call on it.
    lengths: BTreeMap<String, usize>,
    /// The length of the watched key, as read behind the WATCH.
    watched_length: Option<usize>,
}

impl Kind {
    pub fn is_transaction(self) -> bool {
        matches!(self, Self::PlannedAppend | Self::MultiAppend | Self::MultiGet | Self::StoppedMulti)
    }

    pub fn command_count(self) -> usize {
        Call { kind: self, key: String::new(), token: None, is_watched: false }.commands().len()
    }

    fn appends(self) -> bool {
        matches!(self, Self::Append | Self::ScriptAppend | Self::PlannedAppend | Self::MultiAppend)
    }

    /// The setting whose limit stops the call.
    fn limit(self) -> Option<&'static str> {
        match self {
            Self::Endless | Self::StoppedMulti => Some("script-time-limit"),
            Self::Greedy => Some("script-memory-limit"),
            _ => None,
        }
    }
}

impl Call {
    pub fn commands(&self) -> Vec<Vec<String>> {
        let key = self.key.as_str();
        let token = self.token.as_deref().unwrap_or(STOPPED_TOKEN);
        let append = vec!["APPEND", key, token];
        let get = vec!["GET", key];
        let eval = |script| vec!["EVAL", script, "1", key, token];
        let commands = match self.kind {
            Kind::Append | Kind::PlannedAppend => vec![append],
            Kind::ScriptAppend => vec![eval(APPEND_SCRIPT)],
            Kind::MultiAppend => vec![append, get],
            Kind::Get | Kind::MultiGet => vec![get],
            Kind::ScriptGet => vec![eval(GET_SCRIPT)],
            Kind::ReadOnlyScriptGet => vec![vec!["EVAL_RO", GET_SCRIPT, "1", key]],
            Kind::Watch => vec![vec!["WATCH", key], get],
            Kind::Endless => vec![eval(ENDLESS_SCRIPT)],
            Kind::Greedy => vec![eval(GREEDY_SCRIPT)],
            Kind::StoppedMulti => vec![append, eval(ENDLESS_SCRIPT)],
            Kind::Publish => vec![vec!["PUBLISH", "news", key]],
        };
        let around = |name| self.kind.is_transaction().then(|| vec![name]);
        let all = around("MULTI").into_iter().chain(commands).chain(around("EXEC"));
        all.map(|words| words.into_iter().map(str::to_owned).collect()).collect()
    }

    /// Whether this error says that the call was stopped as planned.
    pub fn is_stopped_by(&self, error: &str) -> bool {
        self.kind.limit().is_some_and(|limit| error.contains(limit))
    }

    /// § A stopped script takes no neighbour with it, and only a transaction gets EXECABORT.
    fn check_error(&self, error: &str, world: &World) -> Result<(), String> {
        let is_wrong = WRONG_ERRORS.iter().any(|code| error.starts_with(code))
            || (error.starts_with("EXECABORT") && (!self.kind.is_transaction() || error.contains("script-")));
        if is_wrong && !self.is_stopped_by(error) && !error.contains(SLOW_COMPILE) {
            return Err(format!("a wrong error: {error}"));
        }
        world.scenario.clients.check_error(error)
    }
}

impl Ledger {
    pub fn call(&mut self, kind: Kind, key: &str) -> Call {
        self.call_count += 1;
        let token = kind.appends().then(|| format!("{:05x};", self.call_count));
        self.offsets.entry(key.to_owned()).or_default();
        Call { kind, key: key.to_owned(), token, is_watched: false }
    }

    pub fn call_count(&self) -> usize {
        self.call_count
    }

    /// Judges the answers to a call's commands, which are none if its outcome is unknown, and adds it to the history.
    pub fn enter(
        &mut self,
        (call, start_ms): (Call, u64),
        answers: &[Answer],
        seen: &mut Seen,
        world: &mut World,
    ) -> Result<Outcome, String> {
        let mut errors = answers.iter().filter_map(|answer| answer.as_ref().err());
        let judged = errors.try_for_each(|error| call.check_error(error, world));
        let (outcome, read) = judged
            .and_then(|()| self.judge(&call, answers, seen))
            .map_err(|error| format!("at {} ms: {}: {error}; in reply to {call:?}", world.now_ms, call.key))?;
        let Call { key, token, .. } = call;
        world.clients.history.record(history::Call { key, token, read, start_ms, end_ms: world.now_ms, outcome });
        Ok(outcome)
    }

    /// Reads every key, when all calls have ended.
    pub fn audit(&self, world: &mut World) -> Result<(), String> {
        for (key, offsets) in &self.offsets {
            let last = world.read(key)?;
            check_value(&last).map_err(|error| format!("{key}: {error}"))?;
            world.clients.history.check(key, &last)?;
            let is_at = |offset: usize, token: &str| last.get(offset..).is_some_and(|rest| rest.starts_with(token));
            if let Some((offset, token)) = offsets.iter().find(|(offset, token)| !is_at(*offset, token)) {
                return Err(format!("{key}: a wrong reply: {token} is not at offset {offset} of {last}"));
            }
        }
        Ok(())
    }

    /// Returns the call's outcome, and the value that it has read.
    fn judge(&mut self, call: &Call, answers: &[Answer], seen: &mut Seen) -> Result<(Outcome, Option<String>), String> {
        let watched_length = if call.kind.is_transaction() { seen.watched_length.take() } else { None };
        let words = match answers.last() {
            None => return Ok((Outcome::Unknown, None)),
            Some(Err(error)) => {
                self.events.extend(call.is_stopped_by(error).then_some(Event::Answered(call.kind)));
                return Ok((Outcome::Refused, None));
            }
            Some(Ok(words)) if words.is_empty() && call.kind.is_transaction() => {
                self.events.insert(Event::BrokenWatch);
                return if call.is_watched { Ok((Outcome::Refused, None)) } else { Err("nil without WATCH".into()) };
            }
            Some(Ok(words)) if call.kind.limit().is_some() => return Err(format!("it was not stopped: {words:?}")),
            Some(Ok(words)) => words,
        };
        self.events.insert(Event::Answered(call.kind));
        let word = words.last().cloned().unwrap_or_default();
        let number = || word.parse::<usize>().map_err(|_| format!("a wrong reply: {word:?} is not a number"));
        let (length, read) = match call.kind {
            Kind::Publish => return number().map(|_| (Outcome::Done, None)),
            Kind::Append | Kind::PlannedAppend => (number()?, None),
            _ => (check_value(&word)?, Some(word)),
        };
        let before =
            length.checked_sub(call.token.as_ref().map_or(0, String::len)).ok_or("a wrong reply: too short")?;
        if let Some(earlier) = seen.lengths.insert(call.key.clone(), length).filter(|earlier| before < *earlier) {
            return Err(format!("out of order: it found {before} bytes after its connection had seen {earlier}"));
        }
        if let Some(watched) = watched_length {
            if before != watched {
                return Err(format!("a watch missed a write: EXEC found {before} bytes, and WATCH {watched}"));
            }
            self.events.insert(Event::KeptWatch);
        }
        if call.kind == Kind::Watch && answers[0].is_ok() {
            seen.watched_length = Some(length);
        }
        self.offsets.entry(call.key.clone()).or_default().extend(call.token.clone().map(|token| (before, token)));
        Ok((Outcome::Done, read))
    }
}

/// Returns its length.
fn check_value(value: &str) -> Result<usize, String> {
    if value.contains(STOPPED_TOKEN) {
        Err(format!("a stopped script's write was kept: {value}"))
    } else if value.len() != TOKEN_BYTES * value.matches(';').count() {
        Err(format!("a wrong reply: {value:?} is not a run of tokens"))
    } else {
        Ok(value.len())
    }
}
