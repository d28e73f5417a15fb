//! Clients that send pipelines of plain commands, scripts and transactions. `mixed_calls.rs` judges the replies.

use tokio::sync::oneshot::error::TryRecvError;

use crate::bank::ClientKind;
use crate::bank_clients::answers_of;
use crate::history::Outcome;
use crate::kept_connection::{KeptConnection, Replies};
use crate::mixed_calls::{Call, Kind, Ledger, Seen};
use crate::network::node_of;
use crate::world::World;

/// A pipeline that takes longer is given up: its outcome is unknown, and it may happen yet.
const PATIENCE_MS: u64 = 4000;

/// All clients of a run. A client is named by its index.
#[derive(Default)]
pub struct MixedClients {
    clients: Vec<Client>,
    pub ledger: Ledger,
}

#[derive(Default)]
struct Client {
    node: usize,
    connection: Option<KeptConnection>,
    seen: Seen,
    /// The key of a WATCH that no transaction has followed yet.
    watched: Option<String>,
    sent: Option<Sent>,
    /// The number of calls that have succeeded.
    done_count: usize,
}

struct Sent {
    calls: Vec<Call>,
    start_ms: u64,
    replies: Replies,
}

impl MixedClients {
    /// Adds a client. A plain client stays at this node, and a cluster client only starts there.
    pub fn add(&mut self, node: usize) -> usize {
        self.clients.push(Client { node, ..Client::default() });
        self.clients.len() - 1
    }

    pub fn is_idle(&self, client: usize) -> bool {
        self.clients[client].sent.is_none()
    }

    pub fn is_watching(&self, client: usize) -> bool {
        self.clients[client].watched.is_some()
    }

    /// Sends one pipeline, unless the client's node is down.
    pub fn send(&mut self, client: usize, pipeline: &[(Kind, &str)], world: &World) {
        let client = &mut self.clients[client];
        if client.connection.as_ref().is_none_or(KeptConnection::is_closed) {
            client.disconnect();
            client.connection = KeptConnection::open(&world.machines[client.node]);
        }
        let Some(connection) = &client.connection else {
            return client.turn_away(None, world);
        };
        let mut calls = Vec::new();
        for &(kind, key) in pipeline {
            let kind = if kind == Kind::Watch && client.watched.is_some() { Kind::Get } else { kind };
            let watched = client.watched.take_if(|_| kind.is_transaction());
            let mut call = self.ledger.call(kind, watched.as_deref().unwrap_or(key));
            call.is_watched = watched.is_some();
            if kind == Kind::Watch {
                client.watched = Some(key.to_owned());
            }
            calls.push(call);
        }
        let replies = connection.send(&calls.iter().flat_map(Call::commands).collect::<Vec<_>>());
        client.sent = Some(Sent { calls, start_ms: world.now_ms, replies });
    }

    /// Steps the world, and enters the pipelines that have ended in the ledger.
    pub fn step(&mut self, world: &mut World) -> Result<(), String> {
        world.step(false)?;
        self.clients.iter_mut().try_for_each(|client| client.poll(&mut self.ledger, world))
    }

    pub fn pass(&mut self, ms: u64, world: &mut World) -> Result<(), String> {
        (0..ms).try_for_each(|_| self.step(world))
    }

    /// Steps until the client's pipeline has ended. Returns how many of its calls have succeeded so far.
    pub fn finish(&mut self, client: usize, world: &mut World) -> Result<usize, String> {
        while !self.is_idle(client) {
            self.step(world)?;
        }
        Ok(self.clients[client].done_count)
    }

    pub fn finish_all(&mut self, world: &mut World) -> Result<(), String> {
        (0..self.clients.len()).try_for_each(|client| self.finish(client, world).map(drop))
    }
}

impl Client {
    fn poll(&mut self, ledger: &mut Ledger, world: &mut World) -> Result<(), String> {
        let Some(sent) = &mut self.sent else { return Ok(()) };
        let answers = match sent.replies.try_recv() {
            Ok(bytes) => answers_of(&bytes, sent.calls.iter().map(|call| call.commands().len()).sum())?,
            Err(TryRecvError::Empty) if world.now_ms < sent.start_ms + PATIENCE_MS => return Ok(()),
            Err(TryRecvError::Empty | TryRecvError::Closed) => Vec::new(),
        };
        let Sent { calls, start_ms, .. } = self.sent.take().expect("it was there");
        let mut rest = &answers[..];
        let mut refusal = None;
        for call in calls {
            let own = rest.split_off(..call.commands().len()).unwrap_or_default();
            let mut errors = own.iter().filter_map(|answer| answer.as_ref().err());
            refusal = refusal.or(errors.find(|error| !call.is_stopped_by(error)));
            let outcome = ledger.enter((call, start_ms), own, &mut self.seen, world)?;
            self.done_count += usize::from(outcome == Outcome::Done);
        }
        if answers.is_empty() {
            self.disconnect();
        }
        if answers.is_empty() || refusal.is_some() {
            self.turn_away(refusal, world);
        }
        Ok(())
    }

    /// A cluster client goes to the node that the error names, or else to the next one.
    fn turn_away(&mut self, error: Option<&String>, world: &World) {
        if world.scenario.clients == ClientKind::Cluster {
            let named = error.and_then(|error| node_of(error.strip_prefix("MOVED ")?.split([' ', ':']).nth(1)?));
            self.node = named.unwrap_or((self.node + 1) % world.machines.len());
            self.disconnect();
        }
    }

    fn disconnect(&mut self) {
        self.connection = None;
        self.watched = None;
        self.seen = Seen::default();
    }
}
