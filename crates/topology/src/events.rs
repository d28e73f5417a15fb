//! The cluster's event history: what was decided, when, and why. The newest events are in the topology, and older
//! events are in an archive in the meta group's state (`group/replica/meta.rs`), so every node can show the history.
//!
//! An event is created when a meta entry is applied, from the entry's op and its outcome. It carries the entry's time,
//! so all nodes hold the same list.

use std::collections::{BTreeSet, VecDeque};

use kvorum_runtime::clock::Timestamp;
use kvorum_runtime::collections::CollectTree;
use serde::{Deserialize, Serialize};

use super::{Epoch, GroupId, MetaOp, MetaOutcome, Move, MoveId, MoveState, NodeId, NodeInfo, ReplicaId, Topology};
use crate::move_jobs::{DISSOLVED, JobStep};

const MAJORITY_DOWN: &str = "they were a majority";
const PROXY_LOST: &str = "no server has a connection, and no orderly stop was announced";
const PROXY_EVENT_COUNT_MAX: usize = 10;
const ON_REQUEST: &str = "an operator asked for it";
/// § The reason of every event that names something which a client has created. The HTTP port withholds those names.
pub const ON_CLIENTS_REQUEST: &str = "a client asked for it";
/// The most events kept in the topology, which is copied and written to disk at every change.
const RECENT_COUNT_MAX: usize = 256;
/// The most events kept in the archive: about 10 MB, enough for a thousand nodes to join and leave. A node that flaps
/// for years must not fill every node's memory.
const ARCHIVED_COUNT_MAX: usize = 50_000;
/// A reason that is longer than this is truncated.
pub const REASON_BYTES_MAX: usize = 400;
/// The most groups that one event lists by id.
const GROUPS_LISTED: usize = 16;

#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct Event {
    /// The wall-clock time of the meta leader that proposed the change.
    pub at: Timestamp,
    /// The topology's epoch after this change. For a merged event, the epoch after the last of its changes.
    pub epoch: Epoch,
    pub what: String,
    /// Empty if `what` needs no reason.
    pub why: String,
}

/// What has happened when the level has risen from that of `before` to that of `after`, and why.
fn level_raised(before: &Topology, after: &Topology) -> (String, &'static str) {
    let what = format!("entries are written at feature level {}", after.level());
    if before.has_unasked_fills() && before.config() != after.config() {
        let why = "every node's version knows the level, and no node was started with early fills";
        return (format!("{what}, and early-fills is set to no"), why);
    }
    (what, "every node's version knows it")
}

/// Formats groups as the subject of a sentence: "group 1 is", "groups 1, 2 are".
fn named(groups: &BTreeSet<GroupId>) -> String {
    let listed: Vec<String> = groups.iter().take(GROUPS_LISTED).map(GroupId::to_string).collect();
    let more = match groups.len().saturating_sub(GROUPS_LISTED) {
        0 => String::new(),
        more => format!(" and {more} more"),
    };
    let (noun, verb) = if groups.len() == 1 { ("group", "is") } else { ("groups", "are") };
    format!("{noun} {}{more} {verb}", listed.join(", "))
}

/// Truncates the text to `REASON_BYTES_MAX` and puts it on one line.
fn bounded(why: &str) -> String {
    let mut end = why.len().min(REASON_BYTES_MAX);
    while !why.is_char_boundary(end) {
        end -= 1;
    }
    why[..end].replace(['\r', '\n'], " ")
}

impl Event {
    pub fn is_end_of_outage(&self) -> bool {
        self.why == MAJORITY_DOWN
    }

    pub fn is_loss_of_proxies(&self) -> bool {
        self.why == PROXY_LOST
    }
}

impl Topology {
    /// The event for an op that changed the topology. `before` is the previous topology, which still has the nodes that
    /// the op removed.
    pub(super) fn event_of(&self, before: &Self, op: &MetaOp, outcome: &MetaOutcome, at: Timestamp) -> Option<Event> {
        let (what, why) = match op {
            MetaOp::Found(_) => ("the cluster was founded".to_owned(), ""),
            MetaOp::Join { node, .. } => (self.joined(before, *node, outcome), ""),
            MetaOp::UpdateAddress { node, info } => (self.readdressed(before, *node, info), ""),
            MetaOp::Forget { node } => (format!("{} left the cluster", before.name_of(*node)), ""),
            MetaOp::Place { group, remove, add, why, .. } => (before.placed(*group, *remove, *add), why.as_str()),
            MetaOp::Prefer { group, replica, why, .. } => {
                let node = self.group(*group).and_then(|info| info.replicas.get(replica)).copied()?;
                (format!("group {group} is to be led by {}", self.name_of(node)), why.as_str())
            }
            MetaOp::Keep { group, replica, instead, why, .. } => {
                let home = |replica| before.group(*group).and_then(|info| info.home_of(replica));
                let stays = self.name_of(home(*replica)?);
                let other = self.name_of(home(*instead)?);
                (format!("a replica of group {group} stays on {stays}, and none comes to {other}"), why.as_str())
            }
            MetaOp::Departed { group, replica } => {
                let node = before.group(*group).and_then(|info| info.departing.get(replica)).copied()?;
                (format!("group {group} has left {}", before.name_of(node)), "")
            }
            MetaOp::Absent { node, counted_ms, given_up } => {
                (self.absence_text(before, *node, *counted_ms, *given_up)?, "")
            }
            MetaOp::Drain { node, successor, gone } => self.drained(*node, *successor, *gone),
            MetaOp::Stay { node } => (format!("{} is to stay after all", self.name_of(*node)), ON_REQUEST),
            MetaOp::StartMoves { to, why, .. } => (self.started(before, *to), why.as_str()),
            MetaOp::CommitMove { id } => {
                let emptied = Some(self.slot_move(*id)?.from).filter(|from| !self.slots.contains(from))?;
                (format!("group {emptied} has no slots left"), "")
            }
            // Proxies come and go with their applications. They and hourly backups would crowd out all other events.
            MetaOp::ConfirmMove { .. } | MetaOp::AddProxy { .. } | MetaOp::ForgetProxies { .. } => return None,
            MetaOp::RecordBackup { .. } | MetaOp::Follow(_) => return None,
            MetaOp::CopyDefinitions { .. } | MetaOp::NoteSourceSettings { .. } => return None,
            MetaOp::Pair(_) | MetaOp::SupersedeSource(_) => (self.role_changed(before)?, ""),
            MetaOp::ForgetOldSource { promotion } => {
                let old = before.old_sources().iter().find(|old| old.promotion == *promotion)?;
                let text = format!("the attempts to stop the old source at {} have ended", old.at.login);
                (bounded(&text), "it refuses writes, or an operator has given it up")
            }
            MetaOp::AbortMove { id, again } => self.given_up(*id, *again)?,
            MetaOp::FinishMove { id, .. } => (self.ended(before, *id)?, ""),
            MetaOp::MakeGroup { why, .. } => {
                let group = *self.groups.keys().next_back()?;
                (format!("group {group} is made, to be led by {}", self.leader_to_be(group)?), why.as_str())
            }
            MetaOp::Dissolve { group, why, .. } => (format!("group {group} is {DISSOLVED}"), why.as_str()),
            MetaOp::RaiseLevel { .. } | MetaOp::RaiseLevelWithFills { .. } => level_raised(before, self),
            MetaOp::OfferKey(_) => ("a cluster key is handed to the members".to_owned(), "all are upgraded"),
            MetaOp::RequireKey { .. } => ("peers must prove the cluster key".to_owned(), "every member has stored it"),
            MetaOp::Led { node, groups, .. } => (self.led(*node, groups), ""),
            MetaOp::Leaderless { groups, .. } => {
                (format!("{} NOT SERVED", named(groups)), "the meta group's leader hears of no leader with a quorum")
            }
            MetaOp::LoseProxies { nodes } => (bounded(&before.lost_proxies(nodes)), PROXY_LOST),
            MetaOp::EndOutage { down, .. } => {
                let names = Vec::from_iter(down.iter().map(|node| self.name_of(*node))).join(", ");
                (bounded(&format!("an OUTAGE has ended, in which these nodes were down: {names}")), MAJORITY_DOWN)
            }
            MetaOp::CutOnlyCopy { node, .. } => self.cut_text(*node),
            MetaOp::EvenSlots => ("slots are to be evened out".to_owned(), ON_REQUEST),
            MetaOp::PauseRebalance => ("rebalancing is paused".to_owned(), ON_REQUEST),
            MetaOp::ResumeRebalance => ("rebalancing goes on".to_owned(), ON_REQUEST),
            MetaOp::ChangeLibraries(_) => (bounded(&self.libraries_changed(before)?), ON_CLIENTS_REQUEST),
            MetaOp::ChangeIndexes(_) => (bounded(&self.indexes_changed(before)?), ON_CLIENTS_REQUEST),
            MetaOp::ChangeUsers(_) => (self.users_changed(before)?, ON_REQUEST),
            MetaOp::SetGroups { count, .. } => (format!("the number of groups is set to {count}"), ON_REQUEST),
            MetaOp::KeepOneGroup { why, .. } => ("the number of groups is set to 1".to_owned(), why.as_str()),
            MetaOp::SetMode { node, is_plain } => (self.mode_text(*node, *is_plain), ""),
            MetaOp::SetZone { node, .. } => (self.zone_text(*node), ""),
            MetaOp::LoseReplicas { node, .. } => self.loss_text(*node),
            MetaOp::FenceGroup { group, .. } => (format!("group {group} is fenced"), "it cannot elect a leader"),
            MetaOp::ResetGroup { group, .. } => self.reset_text(*group)?,
            MetaOp::GiveUpGroups { groups, .. } => (format!("{} given up", named(groups)), ON_REQUEST),
            MetaOp::WriteOff { node } => self.drained(*node, None, true),
            MetaOp::Order { order, .. } => return self.event_of_order(before, *order, at),
            MetaOp::Configure(change) => {
                let (what, why) = self.configured(before, change)?;
                return Some(Event { at, epoch: self.epoch, what: bounded(&what), why: bounded(&why) });
            }
        };
        Some(Event { at, epoch: self.epoch, what, why: bounded(why) })
    }

    /// `None` if the order has found its effect in place.
    fn event_of_order(&self, before: &Self, order: super::Order, at: Timestamp) -> Option<Event> {
        let op = order.bare_op();
        let outcome = before.clone().apply(&op).ok().filter(|outcome| *outcome != MetaOutcome::Unchanged)?;
        self.event_of(before, &op, &outcome, at)
    }

    fn cut_text(&self, node: NodeId) -> (String, &'static str) {
        let what = format!("{} has cut an unreadable end off its log, and had the only copy", self.name_of(node));
        (what, "a crash tore its last write, or its disk damaged that write")
    }

    fn mode_text(&self, node: NodeId, is_plain: bool) -> String {
        format!("{} runs with --cluster-enabled {}", self.name_of(node), if is_plain { "no" } else { "yes" })
    }

    fn drained(&self, node: NodeId, successor: Option<NodeId>, gone: bool) -> (String, &'static str) {
        let name = self.name_of(node);
        let what = match successor {
            Some(new) => format!("{name} is to be replaced by {}", self.name_of(new)),
            None => format!("{name} is to leave the cluster"),
        };
        let said_gone = "an operator asked for it, and said that it will not come back";
        (what, if gone { said_gone } else { ON_REQUEST })
    }

    fn joined(&self, before: &Self, node: NodeId, outcome: &MetaOutcome) -> String {
        match outcome {
            MetaOutcome::Replaced { old, .. } => {
                format!(
                    "{} joined in the place of node {old}, which was at this address and did not answer",
                    self.name_of(node)
                )
            }
            _ => format!("{} joined, which makes {} nodes", self.name_of(node), before.nodes().len() + 1),
        }
    }

    fn readdressed(&self, before: &Self, node: NodeId, info: &NodeInfo) -> String {
        let was = before.name_of(node);
        let now = info.address();
        match before.node_at(&now).filter(|holder| *holder != node) {
            Some(holder) => format!("{was} is now at {now}, where node {holder} was, of which no address is known"),
            None if was == now.to_string() => {
                format!("{was} now has peer port {} and HTTP port {}", info.peer_port, info.http_port)
            }
            None => format!("{was} is now at {now}"),
        }
    }

    fn placed(&self, group: GroupId, remove: Option<ReplicaId>, add: Option<NodeId>) -> String {
        let home = |replica| self.group(group).and_then(|info| info.replicas.get(&replica)).copied();
        match (remove.and_then(home).map(|node| self.name_of(node)), add.map(|node| self.name_of(node))) {
            (Some(from), Some(to)) => format!("a replica of group {group} moves from {from} to {to}"),
            (None, Some(to)) => format!("group {group} gets a replica on {to}"),
            (Some(from), None) => format!("group {group} gives up its replica on {from}"),
            (None, None) => format!("group {group} stays where it is"),
        }
    }

    fn led(&self, node: NodeId, groups: &BTreeSet<GroupId>) -> String {
        let prefer = groups.iter().all(|group| self.preferred_node(*group) == Some(node));
        let remark = match (prefer, groups.len()) {
            (true, 1) => ", as it should be",
            (true, _) => ", as they should be",
            (false, _) => " for now",
        };
        format!("{} led by {}{remark}", named(groups), self.name_of(node))
    }

    fn leader_to_be(&self, group: GroupId) -> Option<String> {
        let info = self.group(group)?;
        Some(self.name_of(info.replicas[&info.preferred]))
    }

    fn started(&self, before: &Self, to: GroupId) -> String {
        let fresh: Vec<(MoveId, &Move)> = self.moves().filter(|(id, _)| *id >= before.next_move()).collect();
        let sources: BTreeSet<GroupId> = fresh.iter().map(|(_, moved)| moved.from).collect_tree();
        JobStep::Begin { count: fresh.len(), from: sources, to }.to_string()
    }

    /// The event for an aborted move. `None` if the move will be retried, which operators need not know.
    fn given_up(&self, id: MoveId, again: bool) -> Option<(String, &'static str)> {
        let moved = self.slot_move(id).filter(|moved| moved.state == MoveState::Aborted { again: false })?;
        let Move { from, to, .. } = moved;
        let why = if again {
            "no try came to its end: the log of the old group's leader says why"
        } else if moved.by_hand {
            "an operator cancelled it"
        } else if self.leaving_groups().contains(to) {
            "that group is to be dissolved"
        } else {
            "an operator cancelled it or wants the slot moved otherwise; if none did, the new group is short of disk space"
        };
        Some((JobStep::GiveUp { count: 1, from: *from, to: *to }.to_string(), why))
    }

    fn lost_proxies(&self, nodes: &BTreeSet<NodeId>) -> String {
        let addresses = Vec::from_iter(nodes.iter().filter_map(|node| Some(&*self.proxies().get(node)?.address)));
        match addresses[..] {
            [address] => format!("the proxy {address} is gone"),
            _ => format!("the proxies {} are gone", addresses.join(", ")),
        }
    }

    /// Makes room for one more event about lost proxies.
    pub(super) fn limit_proxy_events(&mut self) {
        let mut places = (0..self.events.len()).rev().filter(|at| self.events[*at].is_loss_of_proxies());
        if let Some(oldest) = places.nth(PROXY_EVENT_COUNT_MAX - 1) {
            self.events.remove(oldest);
        }
    }

    /// The event for the end of the moves to a group. `None` while another slot is still moving to that group.
    fn ended(&self, before: &Self, id: MoveId) -> Option<String> {
        let to = before.slot_move(id)?.to;
        let is_last = !self.moves().any(|(_, other)| other.to == to);
        is_last.then(|| JobStep::End { to, slot_count: self.slots_of(to).count() }.to_string())
    }

    /// The event for an absence note. `None` for intermediate notes, which only tell a new meta leader how long the
    /// node has been absent.
    fn absence_text(&self, before: &Self, node: NodeId, counted_ms: u64, given_up: bool) -> Option<String> {
        let name = self.name_of(node);
        let known = before.absence_of(node);
        match (known, given_up) {
            (_, true) => Some(format!(
                "{name} has been away for {} s: its replicas are rebuilt elsewhere, if there is an elsewhere",
                counted_ms / 1000
            )),
            (Some(_), false) if counted_ms == 0 => Some(format!("{name} is back, and has stayed for a while")),
            (None, false) => {
                Some(format!("{name} is away: it has had no connection for {} s", (counted_ms / 1000).max(1)))
            }
            (Some(_), false) => None,
        }
    }

    /// Moves all but the newest events to the end of `archive`. Call this after every entry, so that all nodes split
    /// the history at the same point.
    pub fn archive_events(&mut self, archive: &mut VecDeque<Event>) {
        archive.extend(self.events.drain(..self.events.len().saturating_sub(RECENT_COUNT_MAX)));
        archive.drain(..archive.len().saturating_sub(ARCHIVED_COUNT_MAX));
    }

    /// Clears the events. A simulated plan does this before each step, so that its steps are not merged.
    pub fn forget_events(&mut self) {
        self.events.clear();
    }

    /// The node's name for operators: its address, or its id if it has left the cluster or its address is unknown.
    pub fn name_of(&self, node: NodeId) -> String {
        self.node(node)
            .filter(|info| info.is_known())
            .map_or_else(|| format!("node {node}"), |info| info.address().to_string())
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn older_events_are_archived_within_a_bound_and_reasons_are_short_lines() {
        let why = bounded(&"a\nü".repeat(200));
        assert!(why.len() <= REASON_BYTES_MAX && !why.contains('\n'));
        let mut topology = crate::fixture_topology(3, 3, 3);
        let mut archive = VecDeque::new();
        let count = (RECENT_COUNT_MAX + ARCHIVED_COUNT_MAX + 44) as u64;
        for epoch in (0..count).map(Epoch) {
            topology.events.push_back(Event { at: Timestamp(0), epoch, what: String::new(), why: String::new() });
            topology.archive_events(&mut archive);
        }
        assert_eq!(topology.events.len(), RECENT_COUNT_MAX);
        assert!(archive.iter().chain(&topology.events).map(|event| event.epoch.0).eq(44..count));
    }
}
