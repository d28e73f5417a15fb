//! Plain clients whose transactions append unique tokens to spread keys of several groups.
//!
//! Each APPEND or RPUSH is a call of its own in a history (`history.rs`), which is checked at the end of the run: an
//! acknowledged token is there exactly once, a refused token is missing, and each key is linearizable.

use tokio::sync::oneshot::error::TryRecvError;

use crate::bank::Answer;
use crate::bank_clients::answers_of;
use crate::history::{Call, History, Outcome};
use crate::kept_connection::{KeptConnection, Replies};
use crate::world::World;

pub const PREFIX: &str = "cache:";
const LIST_SUFFIX: &str = "list";
const JOIN_SCRIPT: &[u8] = b"return table.concat(redis.call('LRANGE', KEYS[1], 0, -1))";
const CLIENT_COUNT: usize = 6;
const APPEND_COUNT: usize = 4;
/// Keys in use at a time, and the time until a new key replaces the oldest.
const KEY_COUNT: u64 = 8;
const KEY_GAP_MS: u64 = 300;
/// The mean pause between a client's requests.
const PAUSE_MS: u64 = 10;
const WAIT_MS_MAX: u64 = 30_000;
const PARTLY_DONE: &str = "ERR 'exec' was applied to only some of its keys; the others were refused: ";
/// No fault explains a refusal with one of these codes.
const WRONG_ERRORS: [&str; 4] = ["ERR", "WRONGTYPE", "CROSSSLOT", "MOVED"];

#[derive(Default)]
pub struct SplitLoad {
    clients: [Client; CLIENT_COUNT],
    history: History,
    /// Transactions of which all commands, and only some, were acknowledged.
    whole_count: usize,
    partial_count: usize,
}

#[derive(Default)]
struct Client {
    connection: Option<KeptConnection>,
    sent: Option<Sent>,
}

struct Sent {
    appends: [Call; APPEND_COUNT],
    command_count: usize,
    replies: Replies,
}

/// The key of a string. Its hash tag puts the list with the same number into the same slot.
pub fn draw_key(world: &mut World) -> String {
    format!("{PREFIX}{{{}}}", world.now_ms / KEY_GAP_MS + world.chance.below(KEY_COUNT))
}

impl SplitLoad {
    pub fn step(&mut self, world: &mut World) -> Result<(), String> {
        for (index, client) in self.clients.iter_mut().enumerate() {
            if client.sent.is_none() && world.chance.below(PAUSE_MS) == 0 {
                client.begin(index, world);
            }
        }
        self.poll(world)
    }

    pub fn until_some_succeed(&mut self, world: &mut World) -> Result<(), String> {
        self.whole_count = 0;
        repeat("transactions succeed", || self.step(world).map(|()| self.whole_count > CLIENT_COUNT))
    }

    pub fn until_some_are_partial(&mut self, world: &mut World) -> Result<(), String> {
        repeat("transactions are partly done", || self.step(world).map(|()| self.partial_count > 1))
    }

    pub fn finish(mut self, world: &mut World) -> Result<(), String> {
        self.until_some_succeed(world)?;
        repeat("all requests end", || self.poll(world).map(|()| self.clients.iter().all(|one| one.sent.is_none())))?;
        world.until_well()?;
        self.history.keys().iter().try_for_each(|key| {
            let last = match key.ends_with(LIST_SUFFIX) {
                true => world.ask(&[b"EVAL", JOIN_SCRIPT, b"1", key.as_bytes()])?,
                false => world.read(key)?,
            };
            self.history.check(key, &last)
        })
    }

    /// Steps the world, and records the transactions that have ended.
    fn poll(&mut self, world: &mut World) -> Result<(), String> {
        world.step(false)?;
        for client in &mut self.clients {
            let Some(sent) = &mut client.sent else { continue };
            match sent.replies.try_recv() {
                Ok(bytes) => {
                    let answers = answers_of(&bytes, sent.command_count)?;
                    sent.enter(&answers).ok_or_else(|| format!("{:?} got {answers:?}", sent.appends))?;
                }
                Err(TryRecvError::Empty) => continue,
                Err(TryRecvError::Closed) => client.connection = None,
            }
            match sent.appends.iter().filter(|call| call.outcome == Outcome::Done).count() {
                0 => (),
                APPEND_COUNT => self.whole_count += 1,
                _ => self.partial_count += 1,
            }
            for call in client.sent.take().expect("it was there").appends {
                self.history.record(Call { end_ms: world.now_ms, ..call });
            }
        }
        Ok(())
    }
}

impl Client {
    /// Does nothing if the client's node is down.
    fn begin(&mut self, index: usize, world: &mut World) {
        if self.connection.as_ref().is_none_or(KeptConnection::is_closed) {
            self.connection = KeptConnection::open(&world.machines[index % world.machines.len()]);
        }
        let Some(connection) = &self.connection else { return };
        let mut commands = vec![vec!["MULTI".to_owned()]];
        let mut read = vec!["MGET".to_owned()];
        // A leader proposes a part that only pushes without an evaluation, so both ways are taken.
        let (name, suffix) = if world.chance.below(2) == 0 { ("RPUSH", LIST_SUFFIX) } else { ("APPEND", "") };
        let appends = std::array::from_fn(|place| {
            let key = draw_key(world) + suffix;
            let token = format!("{}.{index}.{place};", world.now_ms);
            commands.push(vec![name.to_owned(), key.clone(), token.clone()]);
            read.push(key.clone());
            Call { key, token: Some(token), read: None, start_ms: world.now_ms, end_ms: 0, outcome: Outcome::Unknown }
        });
        commands.extend(suffix.is_empty().then_some(read));
        commands.push(vec!["EXEC".to_owned()]);
        self.sent = Some(Sent { appends, command_count: commands.len(), replies: connection.send(&commands) });
    }
}

impl Sent {
    /// Notes the outcome of each write, and what MGET has read. `None` if no fault explains the answers.
    fn enter(&mut self, answers: &[Answer]) -> Option<()> {
        let refused =
            |error: &str| WRONG_ERRORS.iter().all(|code| !error.starts_with(code)).then_some(Outcome::Refused);
        for error in answers.iter().filter_map(|answer| answer.as_ref().err()) {
            refused(error)?;
        }
        let Ok(words) = answers.last()? else {
            self.appends.iter_mut().for_each(|call| call.outcome = Outcome::Refused);
            return Some(());
        };
        let (lengths, values) = words.split_at_checked(APPEND_COUNT)?;
        for (call, length) in self.appends.iter_mut().zip(lengths) {
            let is_done = length.parse::<usize>().is_ok();
            call.outcome = if is_done { Outcome::Done } else { refused(length.strip_prefix(PARTLY_DONE)?)? };
        }
        if let [error] = values {
            let is_partial = self.appends.iter().any(|call| call.outcome == Outcome::Refused);
            return (is_partial && error.starts_with(PARTLY_DONE)).then_some(());
        }
        self.appends.iter_mut().zip(values).for_each(|(call, value)| call.read = Some(value.clone()));
        Some(())
    }
}

/// Repeats a step of one millisecond until it returns true.
fn repeat(what: &str, mut step: impl FnMut() -> Result<bool, String>) -> Result<(), String> {
    for _ in 0..WAIT_MS_MAX {
        if step()? {
            return Ok(());
        }
    }
    Err(format!("it does not happen that {what}"))
}
