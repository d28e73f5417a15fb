//! The CLUSTER subcommands that change the cluster's nodes: those of Redis that have a meaning here, and those that
//! the `kvorum` program uses.
//!
//! MEET adds a node. FORGET removes a node after its data has moved to the others. Replicas, epochs and the
//! configuration file are managed automatically, so Redis's commands for them get the answer of a Redis in the same
//! state.

use std::time::Duration;

use kvorum_command::{ClusterChange, WireError, integer_argument};
use kvorum_control::plane::{ControlPlane, Failure};
use kvorum_control::rebalance;
use kvorum_protocol::Args;
use kvorum_topology::{Address, ClusterView, GroupId, NodeId, Order, Topology};

use crate::commands::context::CommandContext;

const LEAVING_SEEN_WAIT: Duration = Duration::from_secs(1);
/// Its replicas are copied to others first.
const LEFT_WAIT_MAX: Duration = Duration::from_secs(600);

pub async fn run(change: ClusterChange, args: &Args<'_>, context: &mut CommandContext<'_>) -> Result<(), WireError> {
    let control = context.shared.local.control.clone();
    match change {
        ClusterChange::Meet => return meet(args, context).await,
        ClusterChange::Forget => return forget(args, context).await,
        ClusterChange::Reset => check_reset(args, &control).await?,
        ClusterChange::Replicate => check_replicate(&args[2], &control)?,
        ClusterChange::SetConfigEpoch => check_config_epoch(args, &control)?,
        // Epochs rise by themselves, and never to settle a dispute.
        ClusterChange::Bumpepoch => {
            let topology = control.replicas.topology();
            let hints = control.routes.hints();
            let absent = control.peers.absent();
            let epoch = ClusterView::new(&topology, &hints, &absent).my_epoch(control.replicas.node());
            context.reply.simple(&format!("STILL {epoch}"));
            return Ok(());
        }
        // It is on disk before it is followed.
        ClusterChange::Saveconfig => (),
    }
    context.reply.ok();
    Ok(())
}

/// `CLUSTER MEET host port [bus port]`: the named node joins this node's cluster. If this node is alone and empty, it
/// joins the named node's cluster instead.
async fn meet(args: &Args<'_>, context: &mut CommandContext<'_>) -> Result<(), WireError> {
    if args.len() > 5 {
        return Err(WireError::subcommand_or_arity("CLUSTER", &args[1]));
    }
    let text = |index: usize| String::from_utf8_lossy(&args[index]).replace(['\r', '\n'], " ");
    if integer_argument(&args[3]).is_err() {
        return Err(WireError::InvalidBasePort(WireError::echo(&args[3])));
    }
    // A node says itself where its peers connect.
    if args.get(4).is_some_and(|port| integer_argument(port).is_err()) {
        return Err(WireError::InvalidBusPort(WireError::echo(&args[4])));
    }
    let address = format!("{}:{}", text(2), text(3));
    let Some(parsed) = Address::parse(&address) else {
        let [host, port] = [2, 3].map(|index| WireError::echo(&args[index]));
        return Err(WireError::InvalidNodeAddress(format!("{host}:{port}")));
    };
    let control = context.shared.local.control.clone();
    let met = match control.members.check_meeting(&parsed).await {
        Ok(()) => {
            context.session.meets = Some(parsed);
            Ok(())
        }
        // This node stays what it is. The other may be the one that is alone and empty.
        Err(_) => control.members.take_in(&parsed).await.map(drop),
    };
    answer(met, context);
    Ok(())
}

fn answer(outcome: Result<(), Failure>, context: &mut CommandContext<'_>) {
    match outcome {
        Ok(()) => context.reply.ok(),
        Err(reason) => context.reply.error(&format!("ERR {}", reason.to_string().replace(['\r', '\n'], " "))),
    }
}

/// `CLUSTER FORGET id`: returns when it is decided; the node goes when it holds nothing any more.
async fn forget(args: &Args<'_>, context: &mut CommandContext<'_>) -> Result<(), WireError> {
    let control = context.shared.local.control.clone();
    let topology = control.replicas.newest_topology();
    if NodeId::parse(&args[2]).is_some_and(|node| topology.was_forgotten(node)) {
        context.reply.ok();
        return Ok(());
    }
    let node = registered(&args[2], &topology)?;
    if node == control.replicas.node() {
        return Err(WireError::ForgetMyself);
    }
    // Whoever forgets a node that is not there means that it will not be back.
    let is_gone = || control.peers.absent().failed.contains(&node);
    let was_gone = is_gone();
    let outcome = match control.members.drain(node, None, was_gone).await {
        // It had only just been lost, and was waited for.
        Err(_) if !was_gone && is_gone() => control.members.drain(node, None, true).await,
        outcome => outcome,
    };
    answer(outcome, context);
    Ok(())
}

/// A node that is leaving, or is alone and empty, has nothing to reset. Other nodes may learn that this node is leaving
/// a moment before it does, and redis-cli sends RESET right after they have answered CLUSTER FORGET.
async fn check_reset(args: &Args<'_>, control: &ControlPlane) -> Result<(), WireError> {
    check_reset_words(args)?;
    let node = control.replicas.node();
    let leaves = |topology: &Topology| topology.draining(node).is_some() || topology.was_forgotten(node);
    let is_over = || control.members.check_alone().is_ok() || control.replicas.newest_topology().nodes().len() == 1;
    if !is_over() {
        let mut topologies = control.replicas.newest_topologies();
        let told = topologies.wait_for(|now| now.as_ref().is_some_and(|now| leaves(now)));
        let _ = tokio::time::timeout(LEAVING_SEEN_WAIT, told).await;
    }
    let topology = control.replicas.newest_topology();
    if leaves(&topology) {
        return wait_left(control).await;
    }
    if control.members.check_alone().is_ok() {
        return Ok(());
    }
    Err(if topology.nodes().len() == 1 { WireError::ResetWithKeys } else { WireError::ResetMember })
}

/// Waits for this node to leave. RESET is the last command of `redis-cli --cluster del-node`, and a tool that ran next
/// would otherwise find this node listed and lose it halfway.
async fn wait_left(control: &ControlPlane) -> Result<(), WireError> {
    let node = control.replicas.node();
    let mut topologies = control.replicas.newest_topologies();
    let stays = |now: &Topology| now.node(node).is_some() && now.draining(node).is_none();
    tokio::select! {
        () = control.members.removed() => Ok(()),
        Ok(_) = topologies.wait_for(|now| now.as_deref().is_some_and(stays)) => Err(WireError::RemovalCancelled),
        () = tokio::time::sleep(LEFT_WAIT_MAX) => Err(WireError::StillLeaving),
    }
}

/// Before anything is waited for.
fn check_reset_words(args: &Args<'_>) -> Result<(), WireError> {
    let known = |word: &[u8]| word.eq_ignore_ascii_case(b"hard") || word.eq_ignore_ascii_case(b"soft");
    match args.get(2) {
        Some(_) if args.len() > 3 => Err(WireError::subcommand_or_arity("CLUSTER", &args[1])),
        Some(word) if !known(word) => Err(WireError::Syntax),
        Some(_) | None => Ok(()),
    }
}

/// Which nodes hold copies is the cluster's own business.
fn check_replicate(id: &[u8], control: &ControlPlane) -> Result<(), WireError> {
    let node = registered(id, &control.replicas.topology())?;
    Err(if node == control.replicas.node() { WireError::ReplicateMyself } else { WireError::ReplicaOfOther })
}

/// Config epochs are Raft's terms, which nobody else may set.
fn check_config_epoch(args: &Args<'_>, control: &ControlPlane) -> Result<(), WireError> {
    let epoch = integer_argument(&args[2])?;
    Err(match control.replicas.newest_topology().nodes().len() {
        _ if epoch < 0 => WireError::InvalidConfigEpoch(epoch),
        1 => WireError::ConfigEpochSet,
        _ => WireError::ConfigEpochWithOthers,
    })
}

/// Answers a request of the `kvorum` program (see `admin/operate.rs`) with JSON, a node's id or OK. `None` if this file
/// does not handle the request.
pub async fn operate(question: &[u8], words: &[&[u8]], context: &mut CommandContext<'_>) -> Option<()> {
    let control = context.shared.local.control.clone();
    let texts: Vec<&str> = words.iter().map(|word| std::str::from_utf8(word)).collect::<Result<_, _>>().ok()?;
    let outcome = match (question, texts.as_slice()) {
        (b"EVENTS", []) => {
            let events = serde_json::to_vec(&control.replicas.events()).expect("events are plain values");
            context.reply.bulk(&events);
            return Some(());
        }
        (b"PLAN", []) => {
            match rebalance::plan_now(&control).await {
                Ok(plan) => context.reply.bulk(&serde_json::to_vec(&plan).expect("a plan is plain values")),
                Err(error) => answer(Err(Failure(error)), context),
            }
            return Some(());
        }
        (b"LOST-GROUPS", []) => match rebalance::find_lost_groups(&control).await {
            Ok(found) => {
                context.reply.bulk(&serde_json::to_vec(&found).expect("numbers encode"));
                return Some(());
            }
            Err(error) => Err(error),
        },
        (b"RESET-GROUPS", groups) => match groups.iter().map(|group| group.parse().map(GroupId)).collect() {
            Ok(parsed) if !groups.is_empty() => rebalance::give_up_groups(&control, parsed).await,
            Ok(_) | Err(_) => Err(Failure("RESET-GROUPS takes the numbers of the groups".to_owned())),
        },
        (b"PAUSE", []) => control.meta.propose_order(Order::PauseRebalance).await,
        (b"RESUME", []) => control.meta.propose_order(Order::ResumeRebalance).await,
        (b"EVEN", []) => control.meta.propose_order(Order::EvenSlots).await,
        (b"SET-GROUPS", [count]) => match count.parse() {
            Ok(count) => control.members.set_groups(count).await,
            Err(error) => Err(Failure(error.to_string())),
        },
        (b"SET-GROUPS", _) => Err(Failure("SET-GROUPS takes one argument: a number of groups, or auto".to_owned())),
        (b"REMOVE", [node]) => remove(&control, node, None, false).await,
        (b"REMOVE", [node, "force"]) => match control.members.member_named(node) {
            Ok(node) => control.members.drain_by_force(node).await,
            Err(error) => Err(error),
        },
        (b"REMOVE", [node, "cancel"]) => match control.members.member_named(node) {
            Ok(node) => control.members.stay(node).await,
            Err(error) => Err(error),
        },
        (b"REPLACE", [old, new]) => {
            // One that is dead is replaced without more ado; the copy of a living one is given up by force alone.
            let gone = control.members.member_named(old).is_ok_and(|old| !control.peers.reachable().contains(&old));
            remove(&control, old, Some(new), gone).await
        }
        (b"ADD", [address]) => match Address::parse(address) {
            Some(address) => match control.members.take_in(&address).await {
                Ok(Some(node)) => {
                    context.reply.bulk(node.to_string().as_bytes());
                    return Some(());
                }
                other => other.map(drop),
            },
            None => Err(Failure(format!("'{address}' is not HOST:PORT"))),
        },
        _ => return None,
    };
    answer(outcome, context);
    Some(())
}

async fn remove(control: &ControlPlane, node: &str, successor: Option<&str>, gone: bool) -> Result<(), Failure> {
    let node = control.members.member_named(node)?;
    let successor = successor.map(|new| control.members.member_named(new)).transpose()?;
    control.members.drain(node, successor, gone).await
}

/// The node that a client names by its id.
pub fn registered(id: &[u8], topology: &Topology) -> Result<NodeId, WireError> {
    let node = NodeId::parse(id).filter(|node| topology.node(*node).is_some());
    node.ok_or_else(|| WireError::UnknownNode(WireError::echo(id)))
}
