//! CLUSTER: the topology as clients and tools read it, and what nodes ask of each other.
//!
//! Everything but LINKS and the commands about key slots' keys is written from the topology, the leader hints and which
//! nodes have long been without a connection, so every node that sees the same answers the same, `myself` apart.

use std::collections::BTreeMap;
use std::net::IpAddr;
use std::sync::atomic::Ordering;

use kvorum_command::{ClusterChange, ClusterCommand, WireError, integer_argument};
use kvorum_config::tls::Tls;
use kvorum_control::plane::{ControlPlane, Failure};
use kvorum_group::NoLeader;
use kvorum_keyspace::{Bucket, Keyspace};
use kvorum_protocol::slot::{KeySlot, Slots};
use kvorum_protocol::{Args, Reply};
use kvorum_raft::PeerState;
use kvorum_runtime::clock::Timestamp;
use kvorum_topology::{Absent, ClusterView, GroupId, NodeId, NodeInfo, PeerTraffic, SLOTS_NAMED, Topology};

use crate::commands::cluster::change::registered;
use crate::commands::cluster::replicas::{PortForm, ranges_with_followers};
use crate::commands::cluster::{change, migrations, node_calls, slot_stats, slots};
use crate::commands::context::CommandContext;
use crate::commands::info::{PREFIX_COMMANDS, check_reader, key_prefixes};
use crate::commands::led::route_in_time;
use crate::per_group::read_led;
use crate::session::KnownMasters;

/// Each of them waits for a leader.
const READ_TRIES_MAX: usize = 5;

pub async fn run(command: ClusterCommand, args: &Args<'_>, context: &mut CommandContext<'_>) {
    if !context.shared.config.cluster_enabled && !is_for_operators(command) {
        return WireError::ClusterDisabled.reply(context.reply);
    }
    if command == ClusterCommand::Peer {
        return node_calls::peer(args, context).await;
    }
    // CLUSTER KVORUM gives operators the reports that a plain node keeps from clients.
    let reports = [
        ("info", ClusterCommand::Info),
        ("nodes", ClusterCommand::Nodes),
        ("slots", ClusterCommand::Slots),
        ("myid", ClusterCommand::Myid),
    ];
    let is_asked = |name: &str| args.len() == 3 && args[2].eq_ignore_ascii_case(name.as_bytes());
    let report = reports.into_iter().find(|(name, _)| command == ClusterCommand::Kvorum && is_asked(name));
    answer(report.map_or(command, |(_, report)| report), args, context).await;
}

/// Whether a node with `--cluster-enabled no` answers this subcommand. § Clients probe with the other subcommands, and
/// take any answer but Redis's error to mean that the node is part of a cluster.
fn is_for_operators(command: ClusterCommand) -> bool {
    matches!(
        command,
        ClusterCommand::Kvorum
            | ClusterCommand::Peer
            | ClusterCommand::Failover
            | ClusterCommand::Hashslot
            | ClusterCommand::Change(ClusterChange::Meet | ClusterChange::Forget)
    )
}

/// Clients wait while a cluster forms or is split; an election is no failure, see [`ClusterView::info_text`].
fn info_text(view: &ClusterView<'_>, control: &ControlPlane) -> String {
    let text = view.info_text(control.replicas.node(), traffic(&control.peers.states()));
    let is_ok = control.routes.is_formed() && control.reports.split_from().is_none();
    if is_ok { text } else { text.replacen("state:ok", "state:fail", 1) }
}

async fn answer(command: ClusterCommand, args: &Args<'_>, context: &mut CommandContext<'_>) {
    if matches!(command, ClusterCommand::Slots | ClusterCommand::Shards | ClusterCommand::Nodes) {
        context.session.known_masters = KnownMasters::now(&context.shared.local);
    }
    let control = context.shared.local.control.clone();
    let topology = control.replicas.topology();
    let hints = control.routes.hints();
    // Behind a port mapping, the announced loopback address is right and the connection's own address is not.
    let own_ip = context.shared.config.announce_host.is_none().then(|| context.session.client.laddr.ip());
    let reached = own_ip.and_then(|ip| as_reached(&topology, control.replicas.node(), ip.to_canonical()));
    let absent = control.peers.absent();
    let view = || ClusterView::new(reached.as_ref().unwrap_or(&topology), &hints, &absent);
    let lists_replicas =
        context.shared.config.cluster_list_replicas || context.session.client.switches.readonly.load(Ordering::Relaxed);
    let reply = &mut *context.reply;
    let outcome = match command {
        ClusterCommand::Info => {
            reply.verbatim("txt", info_text(&view(), &control).as_bytes());
            Ok(())
        }
        ClusterCommand::Nodes => {
            reply.verbatim("txt", view().nodes_text(control.replicas.node()).as_bytes());
            Ok(())
        }
        ClusterCommand::Slots => {
            if lists_replicas {
                slots_with_followers(&view(), &absent, PortForm::of_followers(&context.session.client.names()), reply);
            } else {
                slots(&view(), reply);
            }
            Ok(())
        }
        ClusterCommand::Shards => {
            shards(&view(), control.peers.tls(), reply);
            Ok(())
        }
        // A node is alone in what clients call its shard, which carries its id.
        ClusterCommand::Myid | ClusterCommand::Myshardid => {
            reply.bulk(control.replicas.node().to_string().as_bytes());
            Ok(())
        }
        ClusterCommand::Keyslot => {
            reply.integer(i64::from(KeySlot::of_key(&args[2]).get()));
            Ok(())
        }
        ClusterCommand::Hashslot => {
            hash_slot(&args[2], &view(), reply);
            Ok(())
        }
        ClusterCommand::Replicas => registered(&args[2], &topology).map(|_| reply.array(0)),
        // Nodes do not accuse each other: a silent leader is replaced by its own group's vote.
        ClusterCommand::CountFailureReports => registered(&args[2], &topology).map(|_| reply.integer(0)),
        ClusterCommand::Links => {
            links(&control.peers.states(), reply);
            Ok(())
        }
        ClusterCommand::Countkeysinslot => count_keys(args, context).await,
        ClusterCommand::Getkeysinslot => list_keys(args, context).await,
        ClusterCommand::SlotStats => slot_stats::run(args, context).await,
        ClusterCommand::Failover => failover(args, &control, reply).await,
        ClusterCommand::Change(change) => change::run(change, args, context).await,
        ClusterCommand::Assign(which) => slots::run(which, args, context).await,
        ClusterCommand::Migrate(which) => migrations::run(which, args, context).await,
        ClusterCommand::Peer => unreachable!("`run` answers it"),
        ClusterCommand::Kvorum => {
            kvorum(args, context).await;
            Ok(())
        }
    };
    if let Err(error) = outcome {
        error.reply(context.reply);
    }
}

/// Leadership never moves without a vote, even with FORCE or TAKEOVER. Operators send those words during an outage and
/// take OK for a repair, so with them it is an error if no leadership moves.
async fn failover(args: &Args<'_>, control: &ControlPlane, reply: &mut Reply) -> Result<(), WireError> {
    check_failover(args)?;
    let leads_all = control.replicas.groups().iter().all(|group| group.leads());
    match control.moves.take_leadership().await {
        Ok(()) if leads_all && args.len() > 2 => {
            reply.error("ERR nothing to take over: this node already leads every group that it has a replica of");
        }
        Ok(()) => reply.ok(),
        Err(error) => reply.error(&format!("ERR {error}")),
    }
    Ok(())
}

fn check_failover(args: &Args<'_>) -> Result<(), WireError> {
    let known = |word: &[u8]| word.eq_ignore_ascii_case(b"force") || word.eq_ignore_ascii_case(b"takeover");
    match args.get(2) {
        Some(_) if args.len() > 3 => Err(WireError::subcommand_or_arity("CLUSTER", &args[1])),
        Some(word) if !known(word) => Err(WireError::Syntax),
        Some(_) | None => Ok(()),
    }
}

async fn kvorum(args: &Args<'_>, context: &mut CommandContext<'_>) {
    let control = context.shared.local.control.clone();
    match (args[2].to_ascii_uppercase().as_slice(), args.get(3)) {
        (b"MOVE", Some(slots)) => {
            let outcome = match (std::str::from_utf8(slots).ok().and_then(Slots::parse), args.get(4).map(parse_group)) {
                (Some(Slots(slots)), Some(Some(to))) => {
                    let why = format!("{SLOTS_NAMED}{}", WireError::echo(&args[3]));
                    control.moves.start_moves(to, slots, &why).await.map(drop)
                }
                (Some(Slots(slots)), None) => control.moves.cancel_moves_of(&slots).await,
                _ => Err(Failure("slots are given as in 0-99,200, then the group's number".to_owned())),
            };
            match outcome {
                Ok(()) => context.reply.ok(),
                Err(error) => context.reply.error(&format!("ERR {error}")),
            }
        }
        (b"SIZE", Some(slots)) => {
            let slots = std::str::from_utf8(slots).ok().and_then(Slots::parse);
            let loads = control.reports.slot_loads().await;
            // `null` while a leader does not answer, or for what are no slots.
            let bytes: Option<u64> = slots.zip(loads).map(|(Slots(slots), loads)| {
                slots.iter().filter_map(|slot| loads.get(slot)).map(|load| load.bytes).sum()
            });
            context.reply.bulk(&serde_json::to_vec(&bytes).expect("a number is a plain value"));
        }
        (b"PREFIXES", None) => {
            let reader = &context.session.permissions;
            if let Err(text) = check_reader(PREFIX_COMMANDS, reader, &context.shared.local) {
                return context.reply.error(&format!("NOPERM {text}"));
            }
            let table = Box::pin(key_prefixes(reader, &context.shared.diagnostics())).await;
            context.reply.bulk(&serde_json::to_vec(&table).expect("a table is plain values"));
        }
        (b"STATUS", None) => {
            let status = serde_json::to_vec(&control.reports.status().await).expect("a status is plain values");
            context.reply.bulk(&status);
        }
        (question, _) => {
            let words: Vec<&[u8]> = (3..args.len()).map(|index| &args[index]).collect();
            if change::operate(question, &words, context).await.is_none() {
                context.reply.error("ERR unknown question");
            }
        }
    }
}

fn parse_group(text: &[u8]) -> Option<GroupId> {
    std::str::from_utf8(text).ok()?.parse().ok().map(GroupId)
}

fn key_slot_argument(text: &[u8]) -> Result<Option<KeySlot>, WireError> {
    Ok(u16::try_from(integer_argument(text)?).ok().and_then(KeySlot::new))
}

/// Reads the keyspace of a key slot under this node's lease. `None` if another node serves the key slot. As in Redis,
/// it then has no keys here, and neither has a key slot whose move a tool has announced. A change of leader is waited
/// out, because a tool would stop halfway at an error.
async fn read_key_slot<T>(
    key_slot: KeySlot,
    context: &CommandContext<'_>,
    read: impl Fn(&Keyspace) -> T,
) -> Result<Option<T>, WireError> {
    let mut tries_left = READ_TRIES_MAX;
    loop {
        let group = match route_in_time(key_slot, &context.shared.forwarder()).await? {
            Some(group) if !slots::is_announced(key_slot, context) => group,
            Some(_) | None => return Ok(None),
        };
        tries_left -= 1;
        match read_led(&group, |group| read(group.keyspace())).await {
            Ok(value) => return Ok(Some(value)),
            Err(NoLeader) if tries_left > 0 => (),
            Err(NoLeader) => return Err(WireError::ClusterDown),
        }
    }
}

async fn count_keys(args: &Args<'_>, context: &mut CommandContext<'_>) -> Result<(), WireError> {
    let key_slot = key_slot_argument(&args[2])?.ok_or(WireError::InvalidSlot)?;
    let database = context.session.database;
    let count =
        read_key_slot(key_slot, context, |keyspace| keyspace.read_owned(key_slot, database, Bucket::len).unwrap_or(0))
            .await?
            .unwrap_or(0);
    context.reply.integer(i64::try_from(count).unwrap_or(i64::MAX));
    Ok(())
}

async fn list_keys(args: &Args<'_>, context: &mut CommandContext<'_>) -> Result<(), WireError> {
    let key_slot = key_slot_argument(&args[2])?;
    let count = usize::try_from(integer_argument(&args[3])?).ok();
    let (Some(key_slot), Some(count)) = (key_slot, count) else { return Err(WireError::InvalidSlotOrCount) };
    let database = context.session.database;
    let keys = read_key_slot(key_slot, context, |keyspace| keyspace.list_slot_of(database, key_slot, count)).await?;
    let keys = keys.unwrap_or_default();
    context.reply.array(keys.len());
    keys.iter().for_each(|key| context.reply.bulk(key));
    Ok(())
}

fn slots(view: &ClusterView<'_>, reply: &mut Reply) {
    // Once for each node, not for each of hundreds of ranges: all clients ask at once when a leader has changed.
    let mut ids = BTreeMap::new();
    reply.array(view.slots().len());
    for range in view.slots() {
        reply.array(3);
        reply.integer(i64::from(range.start.get()));
        reply.integer(i64::from(range.end.get()));
        let info = view.node(range.node).expect("owners are registered");
        node(ids.entry(range.node).or_insert_with(|| range.node.to_string()), info, PortForm::Integer, reply);
    }
}

fn slots_with_followers(view: &ClusterView<'_>, absent: &Absent, of_followers: PortForm, reply: &mut Reply) {
    let ranges = ranges_with_followers(view, absent);
    let mut ids = BTreeMap::new();
    reply.array(ranges.len());
    for range in ranges {
        reply.array(2 + range.nodes.len());
        reply.integer(i64::from(range.start.get()));
        reply.integer(i64::from(range.end.get()));
        for (index, id) in range.nodes.into_iter().enumerate() {
            let form = if index == 0 { PortForm::Integer } else { of_followers };
            node(
                ids.entry(id).or_insert_with(|| id.to_string()),
                view.node(id).expect("it is registered"),
                form,
                reply,
            );
        }
    }
}

fn node(id: &str, info: &NodeInfo, form: PortForm, reply: &mut Reply) {
    reply.array(4);
    reply.bulk(info.host.as_bytes());
    match form {
        PortForm::Integer => reply.integer(i64::from(info.port)),
        PortForm::LeadingZero => reply.bulk(format!("0{}", info.port).as_bytes()),
    }
    reply.bulk(id.as_bytes());
    // No hostname beside the preferred endpoint: Redis writes an empty map, which is an empty array in RESP2.
    reply.map(0);
}

/// A node that listens on all addresses and was not told its own is registered under a loopback address, which a client
/// on another machine cannot use. Such a client, and every client of a lone node, is told the address that it connected
/// to.
fn as_reached(topology: &Topology, own: NodeId, reached: IpAddr) -> Option<Topology> {
    let registered = topology.node(own)?.host.parse::<IpAddr>().ok()?;
    let is_better = !reached.is_loopback() || topology.nodes().len() == 1;
    (registered.is_loopback() && reached != registered && is_better)
        .then(|| topology.with_host(own, reached.to_string()))
}

fn shards(view: &ClusterView<'_>, tls: &Tls, reply: &mut Reply) {
    let shards = view.shards();
    reply.array(shards.len());
    for shard in shards {
        reply.map(2);
        reply.bulk(b"slots");
        reply.array(2 * shard.ranges.len());
        for (start, end) in &shard.ranges {
            reply.integer(i64::from(start.get()));
            reply.integer(i64::from(end.get()));
        }
        reply.bulk(b"nodes");
        reply.array(1);
        // As in Redis, a host name has a field of its own beside the endpoint.
        let host = &shard.info.host;
        let hostname = host.parse::<IpAddr>().is_err().then_some(("hostname", host));
        reply.map(7 + usize::from(hostname.is_some()) + usize::from(tls.is_on()));
        reply.bulk(b"id");
        reply.bulk(shard.node.to_string().as_bytes());
        for name in std::iter::once("port").chain(tls.is_on().then_some("tls-port")) {
            reply.bulk(name.as_bytes());
            reply.integer(i64::from(shard.info.port));
        }
        for (name, value) in [("ip", host), ("endpoint", host)].into_iter().chain(hostname) {
            reply.bulk(name.as_bytes());
            reply.bulk(value.as_bytes());
        }
        reply.bulk(b"role");
        reply.bulk(b"master");
        reply.bulk(b"replication-offset");
        // The same from every node.
        reply.integer(0);
        reply.bulk(b"health");
        reply.bulk(if shard.failed { b"fail" } else { b"online" });
    }
}

/// Slot, group and the client address of the last known leader.
fn hash_slot(key: &[u8], view: &ClusterView<'_>, reply: &mut Reply) {
    let slot = KeySlot::of_key(key).slot();
    let GroupId(group) = view.topology().group_of(slot);
    let leader = view.owner(KeySlot::of_key(key));
    reply.map(3);
    reply.bulk(b"slot");
    reply.integer(i64::from(slot.get()));
    reply.bulk(b"group");
    reply.integer(i64::from(group));
    reply.bulk(b"leader");
    match view.node(leader) {
        Some(info) => reply.bulk(info.address().to_string().as_bytes()),
        None => reply.null(),
    }
}

fn traffic(peers: &[PeerState]) -> PeerTraffic {
    let sum = |count: fn(&PeerState) -> u64| peers.iter().map(count).sum();
    PeerTraffic { sent: sum(|peer| peer.frames_sent), received: sum(|peer| peer.frames_received) }
}

/// One connection per peer carries both directions; it is listed once, as the side that dialled sees it.
fn links(peers: &[PeerState], reply: &mut Reply) {
    let now_ms = Timestamp::wall_now().as_ms();
    let up = || peers.iter().filter_map(|peer| Some((peer, peer.connected_for?)));
    reply.array(up().count());
    for (peer, connected_for) in up() {
        let age_ms = i64::try_from(connected_for.as_millis()).unwrap_or(i64::MAX);
        let queued = i64::try_from(peer.queue_bytes).unwrap_or(i64::MAX);
        reply.map(6);
        reply.bulk(b"direction");
        reply.bulk(if peer.dialled_here { b"to" } else { b"from" });
        reply.bulk(b"node");
        reply.bulk(peer.node.to_string().as_bytes());
        reply.bulk(b"create-time");
        reply.integer(now_ms.saturating_sub(age_ms));
        reply.bulk(b"events");
        reply.bulk(if queued > 0 { b"rw" } else { b"r" });
        reply.bulk(b"send-buffer-allocated");
        reply.integer(queued);
        reply.bulk(b"send-buffer-used");
        reply.integer(queued);
    }
}

#[cfg(test)]
#[path = "subcommands_tests.rs"]
mod tests;
