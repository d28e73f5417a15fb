//! What the clients of the workloads were told, and whether it can be true.

use std::collections::BTreeSet;

use super::accounts::{ACCOUNTS, Accounts};
use super::client_kind::ClientKind;
use super::counter::Counter;
use super::pools::{Elements, POOLS, Pool};
use super::requests::{Call, Effect, Form, Request, SEPARATOR};
use super::view_of;

/// No fault explains an error with one of these codes.
const WRONG_ERRORS: [&str; 4] = ["ERR", "WRONGTYPE", "CROSSSLOT", "NOSCRIPT"];
/// Except with these words: a script runs out of time if its node is paused, and then has no effect.
const TIME_LIMITS: [&str; 2] = ["script-time-limit", "compiling took more than"];

/// A reply: an error, or its strings and numbers in order. A null gives no word, or inside an array an empty word.
pub type Answer = Result<Vec<String>, String>;

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Outcome {
    Done,
    /// The client was told that it did not happen.
    Refused,
    Unknown,
}

/// What must succeed now and then, or the checks prove nothing.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub enum Success {
    WatchedTransfer,
    BrokenWatch,
    Transfer(Form),
    Read(Form),
    Increment(Form),
    Delivery(Pool),
}

/// The newest values that had been told when a request was sent. Its replies must not be older.
#[derive(Debug, Clone, Copy)]
pub struct Known {
    version: i64,
    count: i64,
}

/// All workloads on one set of keys.
pub struct Bank {
    /// The hash tag with which all keys start. Empty if each key has its own slot.
    pub(super) tag: &'static str,
    clients: ClientKind,
    pub(super) accounts: Accounts,
    pub(super) counter: Counter,
    pub(super) pools: [Elements; POOLS.len()],
    successes: BTreeSet<Success>,
}

/// A missing key counts as zero.
pub fn number_of(word: &str) -> Result<i64, String> {
    if word.is_empty() { Ok(0) } else { word.parse().map_err(|_| format!("{word:?} is not a number")) }
}

impl Bank {
    pub fn new(tag: &'static str, clients: ClientKind) -> Self {
        let (accounts, counter, pools, successes) = Default::default();
        Self { tag, clients, accounts, counter, pools, successes }
    }

    /// Judges the answers to a request. If the connection was lost, the missing ones have unknown outcomes.
    ///
    /// After a WATCH it returns the transaction, which is to be sent on the same connection.
    pub fn enter(&mut self, request: Request, answers: &[Answer]) -> Result<Option<Request>, String> {
        let is_wrong = |error: &&String| {
            WRONG_ERRORS.iter().any(|code| error.starts_with(code))
                && !TIME_LIMITS.iter().any(|words| error.contains(words))
        };
        let mut errors = answers.iter().filter_map(|answer| answer.as_ref().err());
        if let Some(error) = errors.find(|error| is_wrong(error) || self.clients.check_error(error).is_err()) {
            return Err(format!("{error}, in reply to {:?}", request.commands));
        }
        let mut known = request.known;
        for Call { effect, last_command } in &request.calls {
            let Some(answer) = answers.get(*last_command) else { break };
            let entered = match answer {
                Ok(words) => self.note_reply(*effect, words, &mut known),
                Err(_) => self.note_refusal(*effect),
            };
            entered.map_err(|error| format!("{error}; in reply to {effect:?}"))?;
        }
        match (&request.calls[..], answers) {
            ([Call { effect: Effect::Watch(transfer), .. }], [Ok(_), Ok(words)]) => {
                Ok(Some(self.watched_transfer(*transfer, &view_of(words)?.0)))
            }
            _ => Ok(None),
        }
    }

    /// Judges the reply to [`Self::audit`], which is to be sent when all other requests have ended.
    pub fn check(&mut self, words: &[String]) -> Result<(), String> {
        let parts: Vec<&[String]> = words.split(|word| word == SEPARATOR).collect();
        let [view, journal, [count], pools @ .., []] = &parts[..] else { return Err(format!("no audit: {words:?}")) };
        self.accounts.note_read(view, self.accounts.newest_version())?;
        self.accounts.check(journal)?;
        self.counter.check(number_of(count)?)?;
        POOLS.into_iter().try_for_each(|pool| {
            let left = pools[2 * pool as usize];
            let kept = pools[2 * pool as usize + 1];
            self.pools[pool as usize].check(pool, left, kept).map_err(|error| format!("{pool:?}: {error}"))
        })
    }

    /// What has not succeeded since [`Self::forget_successes`].
    pub fn lacking(&self) -> Vec<Success> {
        let watched = [Success::WatchedTransfer, Success::BrokenWatch];
        let wanted = (watched.into_iter().chain([Form::Multi, Form::Script].map(Success::Transfer)))
            .chain([Form::Plain, Form::Multi, Form::Script].map(Success::Read))
            .chain([Form::Plain, Form::Script].map(Success::Increment))
            .chain(POOLS.map(Success::Delivery));
        wanted.filter(|success| !self.successes.contains(success)).collect()
    }

    pub fn forget_successes(&mut self) {
        self.successes.clear();
    }

    pub(super) fn known(&self) -> Known {
        Known { version: self.accounts.newest_version(), count: self.counter.highest() }
    }

    /// `known` rises with each reply, because the calls of a pipeline take effect in their order.
    fn note_reply(&mut self, effect: Effect, words: &[String], known: &mut Known) -> Result<(), String> {
        let last = words.last().filter(|word| !word.is_empty());
        let success = match effect {
            Effect::Watch(_) => {
                known.version = self.accounts.note_read(words, known.version)?;
                None
            }
            Effect::Read(form) => {
                known.version = self.accounts.note_read(words, known.version)?;
                Some(Success::Read(form))
            }
            Effect::Transfer(number, Success::WatchedTransfer) if words.is_empty() => {
                self.accounts.note_refused(number);
                Some(Success::BrokenWatch)
            }
            Effect::Transfer(number, success) => {
                let view = &words[words.len().saturating_sub(ACCOUNTS + 1)..];
                known.version = self.accounts.note_read(view, known.version + 1)?;
                self.accounts.note_done(number, known.version);
                Some(success)
            }
            Effect::Increment(form) => {
                let count = last.map_or(Ok(0), |word| number_of(word))?;
                self.counter.note_done(count, std::mem::replace(&mut known.count, count))?;
                Some(Success::Increment(form))
            }
            Effect::Add(pool, element) => {
                self.pools[pool as usize].note_added(element, Outcome::Done);
                None
            }
            Effect::Take(pool) => {
                self.pools[pool as usize].note_taken(last)?;
                last.map(|_| Success::Delivery(pool))
            }
        };
        self.successes.extend(success);
        Ok(())
    }

    fn note_refusal(&mut self, effect: Effect) -> Result<(), String> {
        match effect {
            Effect::Watch(_) | Effect::Read(_) => (),
            Effect::Transfer(number, _) => self.accounts.note_refused(number),
            Effect::Increment(_) => self.counter.note_refused(),
            Effect::Add(pool, element) => self.pools[pool as usize].note_added(element, Outcome::Refused),
            Effect::Take(pool) => self.pools[pool as usize].note_taken(None)?,
        }
        Ok(())
    }
}
