//! The clients of the collection scenarios. Each makes one call at a time, and enters its outcome in the ledger.

use bytes::BytesMut;
use kvorum_protocol::slot::KeySlot;
use kvorum_protocol::{Frame, decode_frame, encode_command};
use kvorum_server::SimulatedConnection;
use tokio::sync::oneshot::{self, error::TryRecvError};

use crate::bank::ClientKind;
use crate::history::Outcome;
use crate::queue_calls::{Call, Effect, Role, pick};
use crate::queues::{ELEMENT_PREFIX, Kind, Ledger, Place};
use crate::world::World;

/// How many clients have each role, and the mean pause between a client's calls.
const ROLES: [(Role, usize, u64); 4] =
    [(Role::Producer, 5, 15), (Role::Consumer, 18, 5), (Role::Mover, 4, 10), (Role::Editor, 4, 10)];
/// A cluster without faults answers within this time.
const ASK_MS_MAX: u64 = 20_000;
const RETRY_PAUSE_MS: u64 = 50;
/// The errors that an edit gets if its key is missing, or does not suit it at the moment.
const STATE_ERRORS: [&str; 14] = [
    "ERR no such key",
    "ERR could not perform this operation on a key that doesn't exist",
    "ERR T-Digest: key does not exist",
    "ERR T-Digest: key already exists",
    "ERR TSDB: the key does not exist",
    "ERR TSDB: Timestamp is older than retention",
    "ERR TSDB: Error at upsert, update is not supported when DUPLICATE_POLICY is set to BLOCK mode, or either current \
     or new value is NaN and DUPLICATE_POLICY is MAX/MIN/SUM",
    "ERR TSDB: When a series has compactions, deleting samples or compaction buckets beyond the series retention \
     period is not possible",
    "ERR TSDB: the source key and destination key should be different",
    "ERR TSDB: the source key already has a source rule",
    "ERR TSDB: the destination key already has a dst rule",
    "ERR TSDB: the destination key already has a src rule",
    "ERR TSDB: compaction rule does not exist",
    "CROSSSLOT TSDB: the keys of a compaction rule must hash to the same slot; give them one {tag}",
];
/// No fault explains these errors.
const WRONG_ERRORS: [&str; 5] = ["ERR", "WRONGTYPE", "CROSSSLOT", "NOGROUP", "UNBLOCKED"];

pub struct QueueClients {
    pub ledger: Ledger,
    /// The hash tags of the queues.
    tags: &'static [&'static str],
    clients: Vec<Client>,
}

struct Client {
    role: Role,
    pause_ms: u64,
    sent: Option<Sent>,
    /// What the last reply makes the client do next.
    follow_up: Option<Call>,
}

struct Sent {
    call: Call,
    client: ClientKind,
    /// Closed without a reply if the connection is closed or its node ends.
    reply: oneshot::Receiver<BytesMut>,
}

/// A call that has ended. `values` are the reply's strings, integers and nulls, in order.
struct Ended {
    outcome: Outcome,
    values: Vec<String>,
}

impl QueueClients {
    pub fn new(tags: &'static [&'static str]) -> Self {
        let clients = ROLES.into_iter().flat_map(|(role, count, pause_ms)| {
            (0..count).map(move |_| Client { role, pause_ms, sent: None, follow_up: None })
        });
        Self { ledger: Ledger::default(), tags, clients: clients.collect() }
    }

    /// Lets idle clients make their next calls.
    pub fn begin_calls(&mut self, world: &mut World) {
        for client in self.clients.iter_mut().filter(|client| client.sent.is_none()) {
            if world.chance.below(client.pause_ms) == 0 {
                let call = client.follow_up.take().unwrap_or_else(|| {
                    let tag = pick(self.tags, &mut world.chance);
                    client.role.draw(tag, &mut self.ledger, world.now_ms, &mut world.chance)
                });
                client.sent = Some(Sent::new(call, world));
            }
        }
    }

    /// Steps the world, and notes the calls that have ended.
    pub fn step(&mut self, world: &mut World) -> Result<(), String> {
        world.step(false)?;
        for client in &mut self.clients {
            let Some(sent) = &mut client.sent else { continue };
            let Some(ended) = sent.poll()? else { continue };
            ended.enter(&sent.call, &mut self.ledger, world).map_err(|error| sent.describe(&error))?;
            client.follow_up = ended.follow_up(&sent.call);
            client.sent = None;
        }
        Ok(())
    }

    /// Steps until `condition` holds; false if it does not within `ms_max`.
    pub fn step_until(
        &mut self,
        world: &mut World,
        ms_max: u64,
        condition: impl Fn(&Self, &World) -> bool,
    ) -> Result<bool, String> {
        let until_ms = world.now_ms + ms_max;
        while !condition(self, world) && world.now_ms < until_ms {
            self.step(world)?;
        }
        Ok(condition(self, world))
    }

    pub fn calls_under_way(&self) -> impl Iterator<Item = &Call> {
        self.clients.iter().filter_map(|client| Some(&client.sent.as_ref()?.call))
    }

    /// Makes calls until one succeeds, and returns the elements in its reply.
    pub fn ask(&mut self, world: &mut World, make: impl Fn(&mut Ledger, u64) -> Call) -> Result<Vec<String>, String> {
        let until_ms = world.now_ms + ASK_MS_MAX;
        let mut sent = Sent::new(make(&mut self.ledger, world.now_ms), world);
        while world.now_ms < until_ms {
            self.step(world)?;
            let Some(ended) = sent.poll()? else { continue };
            ended.enter(&sent.call, &mut self.ledger, world)?;
            if ended.outcome == Outcome::Done {
                return Ok(ended.elements().cloned().collect());
            }
            (0..RETRY_PAUSE_MS).try_for_each(|_| self.step(world))?;
            sent = Sent::new(make(&mut self.ledger, world.now_ms), world);
        }
        Err(sent.describe("it does not succeed although there are no faults"))
    }

    /// Pushes one new element.
    pub fn feed(&mut self, world: &mut World, place: Place) -> Result<(), String> {
        self.ask(world, |ledger, now_ms| Call::push(place, vec![ledger.create(place.queue, 0, now_ms)])).map(drop)
    }
}

impl Sent {
    /// Sends the call on a new connection. A cluster client mostly picks a node that believes that it leads the keys'
    /// group, and a plain client any node.
    fn new(call: Call, world: &mut World) -> Self {
        let owner = world.owner(KeySlot::of_key(call.tag.as_bytes()).slot());
        let client = world.scenario.clients;
        let leader = owner.and_then(|group| world.leader(group));
        let leader = leader.filter(|_| client == ClientKind::Cluster && world.chance.below(8) > 0);
        let open: Vec<usize> = (0..world.machines.len()).filter(|node| world.is_open(*node)).collect();
        let node = leader.or_else(|| (!open.is_empty()).then(|| pick(&open, &mut world.chance)));
        let (sender, reply) = oneshot::channel();
        let Some((node, shared)) = node.and_then(|node| Some((node, world.machines[node].shared()?))) else {
            sender.send(BytesMut::from("-CLUSTERDOWN no node is up\r\n")).expect("the receiver is here");
            return Self { call, client, reply };
        };
        let select = encode(&format!("SELECT {}", call.database));
        let command = encode(&call.command);
        world.machines[node].spawn(async move {
            let mut connection = SimulatedConnection::open(shared);
            let replies = match connection.pipeline(&select).await {
                Some(selected) if selected.starts_with(b"+OK") => connection.pipeline(&command).await,
                refused => refused,
            };
            if let Some(replies) = replies {
                drop(sender.send(replies));
            }
        });
        Self { call, client, reply }
    }

    fn poll(&mut self) -> Result<Option<Ended>, String> {
        let bytes = match self.reply.try_recv() {
            Ok(bytes) => bytes,
            Err(TryRecvError::Empty) => return Ok(None),
            Err(TryRecvError::Closed) => return Ok(Some(Ended { outcome: Outcome::Unknown, values: Vec::new() })),
        };
        let mut values = Vec::new();
        let outcome = match decode_frame(&bytes) {
            Ok(Some((Frame::Error(error), _))) if STATE_ERRORS.contains(&error.as_str()) => Outcome::Refused,
            Ok(Some((Frame::Error(error), _))) if error.starts_with("BUSYGROUP") => Outcome::Done,
            Ok(Some((Frame::Error(error), _))) if WRONG_ERRORS.iter().any(|code| error.starts_with(code)) => {
                return Err(self.describe(&error));
            }
            Ok(Some((Frame::Error(error), _))) => self.client.check_error(&error).map(|()| Outcome::Refused)?,
            Ok(Some((frame, taken))) if taken == bytes.len() => {
                flatten(frame, &mut values);
                Outcome::Done
            }
            Ok(_) | Err(_) => return Err(self.describe(&format!("{bytes:?} is not one reply"))),
        };
        Ok(Some(Ended { outcome, values }))
    }

    fn describe(&self, error: &str) -> String {
        format!("{:.100} in database {}: {error}", self.call.command, self.call.database)
    }
}

impl Ended {
    fn elements(&self) -> impl Iterator<Item = &String> {
        self.values.iter().filter(|value| value.starts_with(ELEMENT_PREFIX))
    }

    fn enter(&self, call: &Call, ledger: &mut Ledger, world: &mut World) -> Result<(), String> {
        let is_unknown = self.outcome == Outcome::Unknown;
        match &call.effect {
            Effect::Push(_, elements) => elements.iter().try_for_each(|text| ledger.note_push(text, self.outcome)),
            Effect::Pop(queue) if is_unknown => {
                world.count("pop with an unknown outcome");
                ledger.note_unknown_pop(*queue, world.now_ms);
                Ok(())
            }
            Effect::Pop(_) | Effect::ReadGroup(_) => self.elements().try_for_each(|text| ledger.note_delivery(text)),
            Effect::Remove(text) if is_unknown => ledger.note_unknown_removal(text),
            Effect::Remove(text) => {
                let count = self.values.first().map_or(0, |count| count.parse().expect("LREM returns a count"));
                (0..count).try_for_each(|_| ledger.note_delivery(text))
            }
            Effect::ReadEqual if self.values.windows(2).any(|pair| pair[0] != pair[1]) => {
                Err(format!("a part of an MSET is visible: {:?}", self.values))
            }
            Effect::ReadEqual | Effect::Reserve(_) | Effect::Nothing => Ok(()),
        }
    }

    fn follow_up(&self, call: &Call) -> Option<Call> {
        match &call.effect {
            Effect::Push(place, elements) if place.queue.kind == Kind::Set => {
                let command = format!("SMOVE {} {} {}", place.key(), place.other().key(), elements[0]);
                Some(Call::at(*place, command, Effect::Nothing))
            }
            Effect::Reserve(place) => {
                let text = self.elements().next()?;
                Some(Call::at(*place, format!("LREM {} 0 {text}", place.key()), Effect::Remove(text.clone())))
            }
            Effect::ReadGroup(place) => {
                let [key, id, _field, _element] = &self.values[..] else { return None };
                Some(Call::at(*place, format!("XACK {key} group {id}"), Effect::Nothing))
            }
            Effect::Push(..) | Effect::Pop(_) | Effect::Remove(_) | Effect::ReadEqual | Effect::Nothing => None,
        }
    }
}

fn encode(command: &str) -> Vec<u8> {
    let mut bytes = Vec::new();
    encode_command(&command.split(' ').map(str::as_bytes).collect::<Vec<_>>(), &mut bytes);
    bytes
}

pub fn flatten(frame: Frame, values: &mut Vec<String>) {
    match frame {
        Frame::Array(frames) => frames.into_iter().for_each(|frame| flatten(frame, values)),
        Frame::Simple(bytes) | Frame::Bulk(bytes) => values.push(String::from_utf8_lossy(&bytes).into_owned()),
        Frame::Error(text) => values.push(text),
        Frame::Integer(number) => values.push(number.to_string()),
        Frame::Null => values.push(String::new()),
    }
}
