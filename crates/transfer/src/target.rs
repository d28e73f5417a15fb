//! Sends batches of commands to a Kvorum cluster, in either mode, until each has a reply.
//!
//! Routes are learned from MOVED. A node with `--cluster-enabled no` forwards instead, and so gets everything. When a
//! node fails, its commands go to the next member. § A command may thus run twice; its [`Outcome`] says so.
//!
//! A connection has one commit in flight, so a batch is spread over several connections to each node, its *lanes*.

use std::collections::BTreeMap;
use std::time::{Duration, Instant};

use kvorum_command::{FunctionError, IndexError, parse_integer};
use kvorum_config::HostPort;
use kvorum_control::plane::{ConfigureError, FollowError, UserFailure};
use kvorum_protocol::Frame;
use kvorum_protocol::slot::{KeySlot, SLOT_COUNT, Spread};
use kvorum_runtime::clock::Timestamp;

use super::error::TransferError;
use super::time_series::RuleReach;
use crate::client::{Access, ClientError, Connection, encoded};

const REPLY_WAIT_MAX: Duration = Duration::from_secs(20);
/// How long a batch may go without any of its commands being answered.
const OUTAGE_MAX: Duration = Duration::from_secs(60);
const RETRY_INTERVAL: Duration = Duration::from_millis(100);
const LANE_COUNT: usize = 4;
/// A batch is sent whole before its replies are read, so those of each lane must fit the node's output buffer.
const LANE_COMMANDS_MAX: usize = 3000;
const BATCH_BYTES_MAX: usize = 2 << 20;
/// The codes of errors that pass by themselves.
const PASSING_ERRORS: [&str; 4] = ["CLUSTERDOWN", "TRYAGAIN", "LOADING", "BUSY"];

/// Opens a connection to the node at an address.
pub type Dial = Box<dyn FnMut(&HostPort) -> Result<Connection, ClientError>>;

/// The connections to one node. Each is opened when it is first needed.
type Lanes = [Option<Connection>; LANE_COUNT];

pub struct Target {
    /// The cluster is known to have had no keys at the first contact.
    pub was_empty: bool,
    /// Such a user may be allowed RESTORE and no other write.
    pub has_named_user: bool,
    pub rule_reach: RuleReach,
    pub spread: Spread,
    dial: Dial,
    nodes: Vec<Node>,
    /// For each slot, an index into `nodes`.
    routes: Vec<usize>,
}

#[derive(Debug, Default)]
pub struct Batch {
    commands: Vec<Command>,
    lane_counts: [usize; LANE_COUNT],
    bytes: usize,
}

#[derive(Debug)]
pub struct Outcome {
    pub database: u64,
    pub key: Vec<u8>,
    /// The reply, or the text of an error reply.
    pub reply: Result<Frame, String>,
    /// An earlier attempt got no reply, and may have taken effect.
    pub is_repeat: bool,
}

#[derive(Debug)]
struct Command {
    database: u64,
    key: Vec<u8>,
    slot_index: usize,
    lane: usize,
    bytes: Vec<u8>,
    is_repeat: bool,
}

struct Node {
    address: HostPort,
    lanes: Lanes,
}

/// What one attempt at some commands has come to.
#[derive(Default)]
struct Round {
    outcomes: Vec<Outcome>,
    again: Vec<Command>,
    last_error: Option<ClientError>,
}

impl Batch {
    /// The command is routed by its second word. Commands for one key share a lane, and so keep their order.
    pub fn push(&mut self, database: u64, words: &[&[u8]]) {
        self.push_to_lane(database, words, None);
    }

    /// These commands keep their order, but may run before or after any other of the batch.
    pub fn push_unordered(&mut self, database: u64, commands: &[&[&[u8]]]) {
        let lane = (0..LANE_COUNT).min_by_key(|lane| self.lane_counts[*lane]);
        commands.iter().for_each(|words| self.push_to_lane(database, words, lane));
    }

    pub fn is_full(&self) -> bool {
        self.lane_counts.iter().any(|count| *count >= LANE_COMMANDS_MAX) || self.bytes >= BATCH_BYTES_MAX
    }

    fn push_to_lane(&mut self, database: u64, words: &[&[u8]], lane: Option<usize>) {
        let key = words.get(1).copied().unwrap_or_default().to_vec();
        let bytes = encoded(words);
        let slot_index = KeySlot::by_hash(&key).slot().index();
        let lane = lane.unwrap_or(slot_index % LANE_COUNT);
        self.bytes += bytes.len();
        self.lane_counts[lane] += 1;
        self.commands.push(Command { database, key, slot_index, lane, bytes, is_repeat: false });
    }
}

impl Target {
    /// Starts with the one node at `address`.
    pub fn new(address: &HostPort, dial: Dial) -> Self {
        Self {
            was_empty: false,
            has_named_user: false,
            rule_reach: RuleReach::KeySlot,
            spread: Spread::default(),
            dial,
            nodes: vec![Node { address: address.clone(), lanes: Lanes::default() }],
            routes: vec![0; SLOT_COUNT],
        }
    }

    pub fn connect(address: &HostPort, access: &Access) -> Result<Self, TransferError> {
        let mut connection = Connection::open(address, access, REPLY_WAIT_MAX)?;
        connection.call(&[b"PING"])?;
        connection.require_kvorum()?;
        // A user who may not ask for the members can still import.
        let status = connection.try_call(&[b"CLUSTER", b"KVORUM", b"STATUS"])?;
        let has_named_user = access.user.is_some();
        let access = access.clone();
        let mut target = Self::new(address, Box::new(move |node| Connection::open(node, &access, REPLY_WAIT_MAX)));
        target.has_named_user = has_named_user;
        target.nodes[0].lanes[0] = Some(connection);
        if let Some(Frame::Bulk(json)) = status
            && let Ok(status) = serde_json::from_slice::<serde_json::Value>(&json)
        {
            // The meta group comes first. `moved_keys` shows that the count is the leader's own.
            let is_empty = |group: &serde_json::Value| group["keys"] == 0 && group["moved_keys"].is_u64();
            target.was_empty = status["groups"].as_array().is_some_and(|groups| groups.iter().skip(1).all(is_empty))
                && status["moves"].as_array().is_some_and(Vec::is_empty);
            let group_count = status["groups"].as_array().map_or(0, |groups| groups.len().saturating_sub(1));
            let planned_count = status["group_count"]["target"].as_u64().and_then(|count| count.try_into().ok());
            target.rule_reach = RuleReach::of_cluster(group_count.max(planned_count.unwrap_or(0)));
            let prefixes = status["spread"]["prefixes"].as_array().into_iter().flatten();
            target.spread =
                Spread::new(&Vec::from_iter(prefixes.filter_map(|prefix| Some(prefix.as_str()?.to_owned()))));
            let members = status["nodes"].as_array().into_iter().flatten();
            for address in members.filter_map(|member| parse_address(member["address"].as_str()?)) {
                target.index_of(address);
            }
        }
        Ok(target)
    }

    /// The cluster's time, which decides what has expired.
    pub fn time(&mut self) -> Result<Timestamp, TransferError> {
        let refused = |message| TransferError::CommandRefused { command: "TIME", message };
        if let Frame::Array(time) = self.call(0, &[b"TIME"])?.reply.map_err(refused)?
            && let [Frame::Bulk(seconds), Frame::Bulk(micros)] = &time[..]
            && let Some((seconds, micros)) = parse_integer(seconds).zip(parse_integer(micros))
        {
            return Ok(Timestamp(seconds.saturating_mul(1000).saturating_add(micros / 1000)));
        }
        Err(refused("the reply is not a time".to_owned()))
    }

    pub fn call(&mut self, database: u64, words: &[&[u8]]) -> Result<Outcome, TransferError> {
        let mut batch = Batch::default();
        batch.push(database, words);
        Ok(self.run(&mut batch)?.pop().expect("each command has an outcome"))
    }

    /// Empties the batch. Commands that have to be sent again run, and are reported, after the others.
    pub fn run(&mut self, batch: &mut Batch) -> Result<Vec<Outcome>, TransferError> {
        let mut round = Round { again: std::mem::take(batch).commands, ..Round::default() };
        let mut answered_at = Instant::now();
        while let Some(database) = round.again.first().map(|command| command.database) {
            let answered_count = round.outcomes.len();
            let mut by_node = BTreeMap::<usize, Vec<Command>>::new();
            for command in round.again.extract_if(.., |command| command.database == database) {
                by_node.entry(self.routes[command.slot_index]).or_default().push(command);
            }
            // All nodes get their commands before any reply is awaited, so that they work in parallel.
            let sent: Vec<_> = by_node.iter().map(|(node, commands)| self.send(*node, database, commands)).collect();
            for ((node, commands), lanes) in by_node.into_iter().zip(sent) {
                match lanes {
                    Ok(lanes) => self.receive(node, lanes, commands, &mut round),
                    Err(error) if is_final(&error) => return Err(error.into()),
                    Err(error) => self.leave_node(node, commands, error, &mut round),
                }
            }
            match round.last_error.take().filter(|_| round.outcomes.len() == answered_count) {
                None => answered_at = Instant::now(),
                Some(error) if answered_at.elapsed() > OUTAGE_MAX => return Err(TransferError::Unavailable(error)),
                Some(_) => std::thread::sleep(answered_at.elapsed().min(RETRY_INTERVAL)),
            }
        }
        Ok(round.outcomes)
    }

    /// § The lanes return to their node only when all have been answered. So a failure closes them all, and no reply
    /// is taken for that of a later command.
    fn send(&mut self, node: usize, database: u64, commands: &[Command]) -> Result<Lanes, ClientError> {
        let mut lanes = std::mem::take(&mut self.nodes[node].lanes);
        let mut requests: [Vec<u8>; LANE_COUNT] = Default::default();
        for command in commands {
            requests[command.lane].extend_from_slice(&command.bytes);
        }
        for (lane, requests) in lanes.iter_mut().zip(requests).filter(|(_, requests)| !requests.is_empty()) {
            let connection = lane.take().map_or_else(|| (self.dial)(&self.nodes[node].address), Ok)?;
            let connection = lane.insert(connection);
            connection.select(database)?;
            connection.send(&requests)?;
        }
        Ok(lanes)
    }

    fn receive(&mut self, node: usize, mut lanes: Lanes, commands: Vec<Command>, round: &mut Round) {
        let mut commands = commands.into_iter();
        while let Some(command) = commands.next() {
            let reply = match lanes[command.lane].as_mut().expect("the command was sent on it").receive() {
                Ok(frame) => Ok(frame),
                Err(ClientError::Refused { message, .. }) if !is_passing(&message) => Err(message),
                Err(ClientError::Refused { address, message }) => {
                    // After CLUSTERDOWN another node is asked, because this node may be the one that is cut off.
                    let next = (node + 1) % self.nodes.len();
                    self.routes[command.slot_index] = moved_to(&message).map_or(next, |leader| self.index_of(leader));
                    round.last_error = Some(ClientError::Refused { address, message });
                    round.again.push(command);
                    continue;
                }
                Err(error) => {
                    return self.leave_node(node, [command].into_iter().chain(commands).collect(), error, round);
                }
            };
            let Command { database, key, is_repeat, .. } = command;
            round.outcomes.push(Outcome { database, key, reply, is_repeat });
        }
        self.nodes[node].lanes = lanes;
    }

    fn leave_node(&mut self, node: usize, unanswered: Vec<Command>, error: ClientError, round: &mut Round) {
        let next = (node + 1) % self.nodes.len();
        self.routes.iter_mut().filter(|route| **route == node).for_each(|route| *route = next);
        round.again.extend(unanswered.into_iter().map(|command| Command { is_repeat: true, ..command }));
        round.last_error = Some(error);
    }

    fn index_of(&mut self, address: HostPort) -> usize {
        self.nodes.iter().position(|node| node.address == address).unwrap_or_else(|| {
            self.nodes.push(Node { address, lanes: Lanes::default() });
            self.nodes.len() - 1
        })
    }
}

fn is_final(error: &ClientError) -> bool {
    matches!(error, ClientError::Refused { message, .. } if !is_passing(message))
}

fn is_passing(message: &str) -> bool {
    // A failover of the meta group has no code of its own. These texts end with a reason in parentheses.
    let of_meta_group = [
        FunctionError::NoQuorum(String::new()).to_string(),
        FunctionError::Unknown(String::new()).to_string(),
        IndexError::NoQuorum(String::new()).to_string(),
        IndexError::Unknown(String::new()).to_string(),
        UserFailure::NoQuorum(String::new()).to_string(),
        UserFailure::Unknown(String::new()).to_string(),
        ConfigureError::NoQuorum(String::new()).to_string(),
        ConfigureError::Unknown(String::new()).to_string(),
    ];
    message.split_once(' ').is_some_and(|(code, _)| code == "MOVED" || PASSING_ERRORS.contains(&code))
        || message.ends_with(&FollowError::Unknown.to_string())
        || of_meta_group.iter().any(|text| message.contains(text.trim_end_matches(')')))
}

fn moved_to(message: &str) -> Option<HostPort> {
    parse_address(message.strip_prefix("MOVED ")?.split_once(' ')?.1)
}

/// MOVED has no brackets around an IPv6 address.
fn parse_address(text: &str) -> Option<HostPort> {
    let (host, port) = text.rsplit_once(':')?;
    Some(HostPort { host: host.trim_matches(['[', ']']).to_owned(), port: port.parse().ok()? })
}
