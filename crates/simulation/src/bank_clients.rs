//! Simulated clients that run the workloads of `bank/`. Each has one request under way, on a connection that it keeps.

use kvorum_protocol::{Frame, decode_frame};
use tokio::sync::oneshot::error::TryRecvError;

use crate::bank::{Answer, Bank, ClientKind, Request, Role};
use crate::kept_connection::{KeptConnection, Replies};
use crate::network::node_of;
use crate::queue_calls::pick;
use crate::queue_clients::flatten;
use crate::world::World;

/// A cluster without faults answers within this time.
const ASK_MS_MAX: u64 = 20_000;
/// A request that takes longer than one of these is given up: its outcome is unknown, and it may happen yet.
const PATIENCES_MS: [u64; 2] = [1500, 15_000];

pub struct BankClient {
    node: usize,
    connection: Option<KeptConnection>,
    sent: Option<Sent>,
    /// The transaction that follows a WATCH on this connection.
    watched: Option<Request>,
}

struct Sent {
    request: Request,
    give_up_ms: u64,
    replies: Replies,
}

impl BankClient {
    /// A plain client stays at this node. A cluster client only starts there.
    pub fn at(node: usize) -> Self {
        Self { node, connection: None, sent: None, watched: None }
    }

    pub fn is_idle(&self) -> bool {
        self.sent.is_none()
    }

    pub fn is_watching(&self) -> bool {
        self.watched.is_some()
    }

    /// Sends the transaction that follows a WATCH, or else a new request. Does nothing if its node is down.
    pub fn begin(&mut self, role: Role, bank: &mut Bank, world: &mut World) {
        if self.connect(world) {
            let mut below = |limit: usize| world.chance.below(limit as u64) as usize;
            let request = self.watched.take().unwrap_or_else(|| bank.draw(role, &mut below));
            self.send(request, world);
        }
    }

    /// Enters the request in the ledger if it has ended, and returns its answers.
    pub fn poll(&mut self, bank: &mut Bank, world: &mut World) -> Result<Option<Vec<Answer>>, String> {
        let Some(sent) = &mut self.sent else { return Ok(None) };
        let answers = match sent.replies.try_recv() {
            Ok(bytes) => answers_of(&bytes, sent.request.commands.len())?,
            Err(TryRecvError::Empty) if world.now_ms < sent.give_up_ms => return Ok(None),
            Err(TryRecvError::Empty | TryRecvError::Closed) => {
                world.count("request with an unknown outcome");
                Vec::new()
            }
        };
        let request = self.sent.take().expect("it was there").request;
        self.watched = bank.enter(request, &answers).map_err(|error| format!("at {} ms: {error}", world.now_ms))?;
        let error = answers.iter().find_map(|answer| answer.as_ref().err());
        if world.scenario.clients == ClientKind::Plain {
            self.connection.take_if(|_| answers.is_empty());
        } else if answers.is_empty() || error.is_some() {
            let named = error.and_then(|error| node_of(error.strip_prefix("MOVED ")?.split([' ', ':']).nth(1)?));
            self.node = named.unwrap_or((self.node + 1) % world.machines.len());
            self.connection = None;
        }
        Ok(Some(answers))
    }

    /// Steps the world until the request has ended.
    pub fn finish(&mut self, bank: &mut Bank, world: &mut World) -> Result<Vec<Answer>, String> {
        while !self.is_idle() {
            world.step(false)?;
            if let Some(answers) = self.poll(bank, world)? {
                return Ok(answers);
            }
        }
        Ok(Vec::new())
    }

    /// Reads all keys of the bank, and checks them against all that its clients were told.
    pub fn audit(bank: &mut Bank, world: &mut World) -> Result<(), String> {
        let mut client = Self::at(0);
        let until_ms = world.now_ms + ASK_MS_MAX;
        while world.now_ms < until_ms {
            world.step(false)?;
            if client.connect(world) {
                client.send(bank.audit(), world);
            }
            if let Some(Ok(words)) = client.finish(bank, world)?.last() {
                return bank.check(words);
            }
        }
        Err("the audit does not succeed although there are no faults".to_owned())
    }

    /// False if the node is down. A cluster client then turns to the next one.
    fn connect(&mut self, world: &World) -> bool {
        if self.connection.as_ref().is_some_and(|connection| !connection.is_closed()) {
            return true;
        }
        (self.watched, self.connection) = (None, KeptConnection::open(&world.machines[self.node]));
        if self.connection.is_none() && world.scenario.clients == ClientKind::Cluster {
            self.node = (self.node + 1) % world.machines.len();
        }
        self.connection.is_some()
    }

    fn send(&mut self, request: Request, world: &mut World) {
        let replies = self.connection.as_ref().expect("the caller has connected").send(&request.commands);
        self.sent = Some(Sent { request, give_up_ms: world.now_ms + pick(&PATIENCES_MS, &mut world.chance), replies });
    }
}

pub fn answers_of(bytes: &[u8], count: usize) -> Result<Vec<Answer>, String> {
    let mut answers = Vec::new();
    let mut rest = bytes;
    while let Ok(Some((frame, taken))) = decode_frame(rest) {
        rest = &rest[taken..];
        let mut words = Vec::new();
        answers.push(match frame {
            Frame::Error(error) => Err(error),
            Frame::Null => Ok(words),
            Frame::Simple(_) | Frame::Integer(_) | Frame::Bulk(_) | Frame::Array(_) => {
                flatten(frame, &mut words);
                Ok(words)
            }
        });
    }
    if answers.len() == count && rest.is_empty() {
        return Ok(answers);
    }
    Err(format!("{:?} is not {count} replies", String::from_utf8_lossy(bytes)))
}
