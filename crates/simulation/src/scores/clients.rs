//! The connections that use the boards. Each sends one pipeline at a time, and every reply is checked:
//!
//! * An acknowledged increment has happened once, and a refused increment has not happened.
//! * A read sees every increment that was acknowledged before it was sent, and its own connection's in their order.
//! * No reply of a connection is older than an earlier reply.
//! * Every request is answered, and no trim gets OOM.

use std::collections::BTreeMap;

use tokio::sync::oneshot::error::TryRecvError;

use super::calls::{Board, Call, Kind};
use super::tally::Tally;
use crate::bank::Answer;
use crate::bank_clients::answers_of;
use crate::kept_connection::{KeptConnection, Replies};
use crate::world::World;

/// Client `n` stays at node `n % nodes`.
pub const CLIENT_COUNT: usize = 9;

/// Longer than any script keeps a request waiting.
const ANSWER_MS_MAX: u64 = 60_000;
/// A request's deadline (`memory_wait.rs`), on the fastest clock.
const DEADLINE_MS_MIN: u64 = 4950;
/// No fault explains an error with one of these codes.
const WRONG_ERRORS: [&str; 5] = ["ERR", "WRONGTYPE", "CROSSSLOT", "NOSCRIPT", "MOVED"];
/// Compiling is limited in real time, which a busy machine can exceed.
const SLOW_COMPILE: &str = "compiling took more than";

pub struct Clients {
    pub boards: Vec<Board>,
    /// For each board.
    pub(super) tallies: Vec<Tally>,
    /// Every call so far that has got OOM.
    pub refusals: Vec<Refusal>,
    /// A connection may be closed over a pipeline that was sent before this time, because its group may have had an
    /// outage (`replica/liveness.rs`). The outcomes of its writes are unknown then.
    pub outage_until_ms: u64,
    clients: Vec<Client>,
    counter_count: usize,
}

#[derive(Debug, Clone, Copy)]
pub struct Refusal {
    pub kind: Kind,
    pub is_forwarded: bool,
    /// The call was its pipeline's first increment, and has waited until its deadline.
    pub is_overdue: bool,
}

#[derive(Default)]
struct Client {
    connection: Option<KeptConnection>,
    counter: usize,
    /// The newest score that the connection was told, by board and counter.
    seen: BTreeMap<(usize, usize), u64>,
    sent: Option<Sent>,
}

struct Sent {
    at_ms: u64,
    /// Each call, with the index of its last command and whether another node leads its group.
    calls: Vec<(Call, usize, bool)>,
    read_counters: Vec<usize>,
    /// What had been told when the pipeline was sent.
    tallies: Vec<Tally>,
    replies: Replies,
}

impl Clients {
    pub fn new(boards: Vec<Board>) -> Self {
        Self {
            tallies: vec![Tally::default(); boards.len()],
            boards,
            refusals: Vec::new(),
            outage_until_ms: 0,
            clients: (0..CLIENT_COUNT).map(|counter| Client { counter, ..Client::default() }).collect(),
            counter_count: CLIENT_COUNT,
        }
    }

    pub fn is_idle(&self, client: usize) -> bool {
        self.clients[client].sent.is_none()
    }

    pub fn are_idle(&self) -> bool {
        (0..CLIENT_COUNT).all(|client| self.is_idle(client))
    }

    /// The client must be idle, and its node must be up.
    pub fn send(&mut self, index: usize, pipeline: &[Call], world: &World) {
        let read_counters: Vec<usize> = self.clients.iter().map(|client| client.counter).collect();
        let client = &mut self.clients[index];
        let node = index % world.machines.len();
        let mut commands = Vec::new();
        let mut calls = Vec::new();
        for call in pipeline {
            let Board { key, group } = &self.boards[call.board];
            commands.extend(call.kind.commands(key, client.counter, &read_counters));
            calls.push((*call, commands.len() - 1, world.leader(*group).is_some_and(|leader| leader != node)));
            self.tallies[call.board].of_mut(client.counter).unknown += u64::from(call.kind.increments());
        }
        let open = || KeptConnection::open(&world.machines[node]).expect("the node is up");
        let replies = client.connection.get_or_insert_with(open).send(&commands);
        client.sent = Some(Sent { at_ms: world.now_ms, calls, read_counters, tallies: self.tallies.clone(), replies });
    }

    /// Takes in the replies that have arrived, and checks them.
    pub fn poll(&mut self, world: &mut World) -> Result<(), String> {
        for index in 0..CLIENT_COUNT {
            self.poll_one(index, world).map_err(|error| format!("at {} ms: client {index}: {error}", world.now_ms))?;
        }
        Ok(())
    }

    fn poll_one(&mut self, index: usize, world: &mut World) -> Result<(), String> {
        let Some(mut sent) = self.clients[index].sent.take() else { return Ok(()) };
        let waited_ms = world.now_ms - sent.at_ms;
        match sent.replies.try_recv() {
            Ok(bytes) => {
                let command_count = sent.calls.last().map_or(0, |(_, last, _)| last + 1);
                self.check(index, &sent, &answers_of(&bytes, command_count)?, waited_ms)
            }
            Err(TryRecvError::Empty) if waited_ms < ANSWER_MS_MAX => {
                self.clients[index].sent = Some(sent);
                Ok(())
            }
            Err(TryRecvError::Closed) if sent.at_ms < self.outage_until_ms => {
                // The unknown increments may happen yet, so the next connection takes another counter.
                self.clients[index] = Client { counter: self.counter_count, ..Client::default() };
                self.counter_count += 1;
                world.count("connection closed in an outage");
                Ok(())
            }
            Err(end) => Err(format!("a pipeline is not answered: {end:?} after {waited_ms} ms: {:?}", sent.calls)),
        }
    }

    fn check(&mut self, index: usize, sent: &Sent, answers: &[Answer], waited_ms: u64) -> Result<(), String> {
        let own = self.clients[index].counter;
        let mut has_written = false;
        for (position, (call @ Call { kind, board }, last, is_forwarded)) in sent.calls.iter().copied().enumerate() {
            let failure = |error: String| format!("call {position} of {:?}: {error}", sent.calls);
            if kind.increments() {
                let increments = self.tallies[board].of_mut(own);
                increments.unknown -= 1;
                increments.acknowledged += u64::from(answers[last].is_ok());
                increments.refused += u64::from(answers[last].is_err());
            }
            match &answers[last] {
                Ok(words) => self.check_scores(index, call, sent, words).map_err(failure)?,
                Err(error) if is_wrong(kind, error) => return Err(failure(format!("a wrong error: {error}"))),
                Err(error) if error.contains("OOM ") => {
                    let is_overdue = kind.increments() && !has_written && waited_ms >= DEADLINE_MS_MIN;
                    self.refusals.push(Refusal { kind, is_forwarded, is_overdue });
                }
                Err(_) => (),
            }
            has_written |= kind.increments();
        }
        Ok(())
    }

    fn check_scores(&mut self, index: usize, call: Call, sent: &Sent, words: &[String]) -> Result<(), String> {
        let Client { counter: own, seen, .. } = &mut self.clients[index];
        let tally = &self.tallies[call.board];
        let counters = match call.kind {
            Kind::Increment | Kind::Transaction | Kind::Script => std::slice::from_ref(&*own),
            Kind::ShortRead | Kind::LongRead => &sent.read_counters,
            Kind::Trim => &[],
        };
        for (position, counter) in counters.iter().copied().enumerate() {
            // A counter that was never raised has no score.
            let score = words.get(position).and_then(|word| if word.is_empty() { Some(0) } else { word.parse().ok() });
            let score = score.ok_or_else(|| format!("{words:?} are no scores"))?;
            let checked = match counter == *own {
                true => tally.of(counter).check_own(score),
                false => sent.tallies[call.board].of(counter).check_between(tally.of(counter), score),
            };
            checked.map_err(|error| format!("counter {counter}: {error}"))?;
            if let Some(earlier) = seen.insert((call.board, counter), score).filter(|earlier| *earlier > score) {
                return Err(format!("counter {counter}: a reply went back in time: {score} after {earlier}"));
            }
        }
        Ok(())
    }
}

fn is_wrong(kind: Kind, error: &str) -> bool {
    let has_wrong_code = WRONG_ERRORS.iter().any(|code| error.starts_with(code)) && !error.contains(SLOW_COMPILE);
    has_wrong_code || (kind == Kind::Trim && error.contains("OOM "))
}
