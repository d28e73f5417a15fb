//! The cluster's event history: what was decided, when, and why. The newest events are in the topology, and older
//! events are in an archive in the meta group's state (`raft/group/meta.rs`), so every node can show the history.
//!
//! An event is created when a meta entry is applied, from the entry's op and its outcome. It carries the entry's time,
//! so all nodes hold the same list.

use std::collections::{BTreeSet, VecDeque};

use serde::{Deserialize, Serialize};

use super::{Epoch, GroupId, MetaOp, MetaOutcome, Move, MoveId, MoveState, NodeId, NodeInfo, ReplicaId, Topology};
use crate::clock::Timestamp;

const ON_REQUEST: &str = "an operator asked for it";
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

/// The prefix of the reason when an operator names the slots to move; the slots follow it. Such moves always start a
/// job of their own.
pub const SLOTS_NAMED: &str = "an operator named slot(s) ";
const MOVES_BEGIN: &str = " slot(s) are to move from group ";
const MOVES_GIVEN_UP: &str = " slot(s) stay in ";
const MOVES_END: &str = " slots, and no more are on the way to it";

/// Batches of moves that follow each other within this time belong to the same job.
const JOB_PAUSE_MS_MAX: i64 = 10_000;

/// Appends `event`, or merges it into an earlier event of the same job.
///
/// The scheduler moves slots in batches, while redis-cli moves them, and a cancellation aborts them, one by one. Moves
/// to the same group for the same reason form a *job*. A job is recorded as one event, with the total number of slots
/// and the time and reason of its start. Its end is recorded once as well.
pub(super) fn note(events: &mut VecDeque<Event>, event: Event) {
    match beginning_of(events, &event) {
        Some(at) => {
            (events[at].what, events[at].epoch) = (summed(&events[at].what, &event.what), event.epoch);
            let to = ends(&event.what).map(|(_, to)| to);
            if let Some(end) = (at..events.len()).rfind(|end| to.is_some() && filled(&events[*end].what) == to) {
                events.remove(end);
            }
        }
        None => events.push_back(event),
    }
}

/// The index of the earlier event whose job `event` continues, if there is one.
fn beginning_of(events: &VecDeque<Event>, event: &Event) -> Option<usize> {
    let (_, rest) = counted(&event.what)?;
    let Some((from, to)) = ends(rest) else {
        let mut given_up = (0..events.len()).rev().take_while(|at| events[*at].what.contains(MOVES_GIVEN_UP));
        return given_up.find(|at| events[*at].what.ends_with(rest) && events[*at].why == event.why);
    };
    let last = events.iter().rfind(|other| counted(&other.what).is_some() || filled(&other.what).is_some())?;
    if event.at.as_ms().saturating_sub(last.at.as_ms()) > JOB_PAUSE_MS_MAX || event.why.starts_with(SLOTS_NAMED) {
        return None;
    }
    // Replicas and leaderships move at the same time as slots, so their events do not end a job. Any other event does.
    let is_beside =
        |what: &str| what.starts_with("a replica ") || what.starts_with("group") && !what.ends_with("dissolved");
    // If a group both receives and gives slots, the order of the moves matters and they are not merged.
    let is_among = |group: &str, sources: &str| sources.split(", ").any(|source| source == group);
    let leave_others =
        |what: &str| ends(what).is_some_and(|(gives, gets)| !is_among(to, gives) && !is_among(gets, from));
    let goes_on =
        |other: &Event| is_beside(&other.what) || leave_others(&other.what) && kind(&other.why) == kind(&event.why);
    let mut part = (0..events.len()).rev().take_while(|at| goes_on(&events[*at]));
    let at = part.find(|at| ends(&events[*at].what).is_some_and(|(_, theirs)| theirs == to))?;
    // Events are not merged across an idle period.
    let rested = |next: usize| {
        let paused = events[next].at.as_ms().saturating_sub(events[next - 1].at.as_ms()) > JOB_PAUSE_MS_MAX;
        paused && filled(&events[next - 1].what).is_some()
    };
    (!(at + 1..events.len()).any(rested)).then_some(at)
}

/// Merges the texts of two events of the same job.
fn summed(first: &str, next: &str) -> String {
    let [(count, rest), (more, _)] = [first, next].map(|what| counted(what).unwrap_or_default());
    let count = count.saturating_add(more);
    let (Some((sources, to)), Some((others, _))) = (ends(first), ends(next)) else { return format!("{count}{rest}") };
    let sources = sources.split(", ").chain(others.split(", ")).filter_map(|group| group.parse().ok());
    begun(count, &sources.map(GroupId).collect(), to)
}

fn begun(count: usize, sources: &BTreeSet<GroupId>, to: impl std::fmt::Display) -> String {
    let sources: Vec<String> = sources.iter().map(GroupId::to_string).collect();
    format!("{count}{MOVES_BEGIN}{} to group {to}", sources.join(", "))
}

/// Parses the source groups and the target group from the text of an event that starts moves.
fn ends(what: &str) -> Option<(&str, &str)> {
    what.split_once(MOVES_BEGIN)?.1.split_once(" to group ")
}

/// Splits the text of an event that starts or aborts moves into the number of slots and the rest.
fn counted(what: &str) -> Option<(usize, &str)> {
    let at = [MOVES_BEGIN, MOVES_GIVEN_UP].into_iter().find_map(|text| what.find(text))?;
    Some((what[..at].parse().ok()?, &what[at..]))
}

/// The part of a reason that identifies a job: the text before its first number. A reason that names a group to be
/// dissolved is kept whole, because each such group is a separate job.
fn kind(why: &str) -> &str {
    if why.ends_with("dissolved") {
        return why;
    }
    why.split(|letter: char| letter.is_ascii_digit()).next().unwrap_or_default()
}

/// Parses the group from the text of an event which says that all slots have arrived there.
fn filled(what: &str) -> Option<&str> {
    what.strip_suffix(MOVES_END)?.split(' ').nth(1)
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
                let (stays, other) = (self.name_of(home(*replica)?), self.name_of(home(*instead)?));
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
            // Proxies come and go with their applications, and would crowd out all other events.
            MetaOp::ConfirmMove { .. } | MetaOp::AddProxy { .. } | MetaOp::ForgetProxies { .. } => return None,
            // Hourly backups would also crowd out other events.
            MetaOp::RecordBackup { .. } => return None,
            MetaOp::AbortMove { id, again } => self.given_up(*id, *again)?,
            MetaOp::FinishMove { id, .. } => (self.ended(before, *id)?, ""),
            MetaOp::MakeGroup { why, .. } => {
                let group = *self.groups.keys().next_back()?;
                (format!("group {group} is made, to be led by {}", self.leader_to_be(group)?), why.as_str())
            }
            MetaOp::Dissolve { group, why, .. } => (format!("group {group} is dissolved"), why.as_str()),
            MetaOp::RaiseLevel { level } => {
                (format!("entries are written at feature level {level}"), "every node's version knows it")
            }
            MetaOp::OfferKey(_) => ("a cluster key is handed to the members".to_owned(), "all are upgraded"),
            MetaOp::RequireKey { .. } => ("peers must prove the cluster key".to_owned(), "every member has stored it"),
            MetaOp::Led { node, groups, .. } => (self.led(*node, groups), ""),
            MetaOp::Leaderless { groups, .. } => {
                (format!("{} NOT SERVED", named(groups)), "the meta group's leader hears of no leader with a quorum")
            }
            MetaOp::EvenSlots => ("slots are to be evened out".to_owned(), ON_REQUEST),
            MetaOp::PauseRebalance => ("rebalancing is paused".to_owned(), ON_REQUEST),
            MetaOp::ResumeRebalance => ("rebalancing goes on".to_owned(), ON_REQUEST),
            MetaOp::ChangeLibraries(_) => (bounded(&self.libraries_changed(before)?), "a client asked for it"),
            MetaOp::ChangeUsers(_) => (self.users_changed(before)?, ON_REQUEST),
            MetaOp::SetGroups { count, .. } => (format!("the number of groups is set to {count}"), ON_REQUEST),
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
        let (was, now) = (before.name_of(node), info.address());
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
        let sources: BTreeSet<GroupId> = fresh.iter().map(|(_, moved)| moved.from).collect();
        begun(fresh.len(), &sources, to)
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
        Some((format!("1{MOVES_GIVEN_UP}group {from}: moving to group {to} is given up"), why))
    }

    /// The event for the end of the moves to a group. `None` while another slot is still moving to that group.
    fn ended(&self, before: &Self, id: MoveId) -> Option<String> {
        let to = before.slot_move(id)?.to;
        let is_last = !self.moves().any(|(_, other)| other.to == to);
        is_last.then(|| format!("group {to} has {}{MOVES_END}", self.slots_of(to).count()))
    }

    /// The event for an absence note. `None` for intermediate notes, which only tell a new meta leader how long the
    /// node has been absent.
    fn absence_text(&self, before: &Self, node: NodeId, counted_ms: u64, given_up: bool) -> Option<String> {
        let (name, known) = (self.name_of(node), before.absence_of(node));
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
    fn batches_of_one_job_are_told_once_with_the_time_and_reason_of_the_first() {
        let mut events = VecDeque::new();
        let mut tell = |second: i64, what: String| {
            let why = if what.contains(MOVES_BEGIN) { format!("it has {second} %") } else { String::new() };
            note(&mut events, Event { at: Timestamp(second * 1000), epoch: Epoch(0), what, why });
        };
        for (second, count, from, to) in [(0, 32, 3, 1), (2, 20, 3, 2), (4, 9, 4, 1), (60, 1, 3, 1), (62, 2, 3, 2)] {
            tell(second, begun(count, &[GroupId(from)].into(), to));
            if second == 2 {
                tell(second, "group 3 has left a:1".to_owned());
            }
            tell(second + 1, format!("group {to} has {count}{MOVES_END}"));
        }
        (0..2).for_each(|_| tell(64, "1 slot(s) stay in group 3: moving to group 1 is given up".to_owned()));
        tell(65, begun(5, &[GroupId(3)].into(), 1));
        let line = |event: &Event| format!("{} {} {}", event.at.0 / 1000, event.what.replace(MOVES_END, ""), event.why);
        let story = [
            "0 41 slot(s) are to move from group 3, 4 to group 1 it has 0 %",
            "2 20 slot(s) are to move from group 3 to group 2 it has 2 %",
            "2 group 3 has left a:1 ",
            "3 group 2 has 20 ",
            "5 group 1 has 9 ",
            "60 1 slot(s) are to move from group 3 to group 1 it has 60 %",
            "61 group 1 has 1 ",
            "62 2 slot(s) are to move from group 3 to group 2 it has 62 %",
            "63 group 2 has 2 ",
            "64 2 slot(s) stay in group 3: moving to group 1 is given up ",
            "65 5 slot(s) are to move from group 3 to group 1 it has 65 %",
        ];
        assert_eq!(events.iter().map(line).collect::<Vec<_>>(), story);
    }

    #[test]
    fn moves_there_and_back_and_those_that_an_operator_named_are_told_each() {
        for (why, ways) in
            [("asked", [(1, 2), (2, 1), (1, 2)]), ("asked", [(2, 1), (2, 4), (4, 1)]), (SLOTS_NAMED, [(1, 2); 3])]
        {
            let mut events = VecDeque::new();
            for (from, to) in ways {
                let what = begun(1, &[GroupId(from)].into(), to);
                note(&mut events, Event { at: Timestamp(0), epoch: Epoch(0), what, why: why.to_owned() });
            }
            assert_eq!(events.len(), 3, "{events:?}");
        }
    }

    #[test]
    fn slots_of_two_groups_that_are_dissolved_are_not_told_as_one_job() {
        let mut events = VecDeque::new();
        for from in [2, 2, 4] {
            let (what, why) = (begun(1, &[GroupId(from)].into(), 1), format!("group {from} is to be dissolved"));
            note(&mut events, Event { at: Timestamp(0), epoch: Epoch(0), what, why });
        }
        assert_eq!(events.len(), 2, "{events:?}");
    }

    #[test]
    fn older_events_are_archived_within_a_bound_and_reasons_are_short_lines() {
        let why = bounded(&"a\nü".repeat(200));
        assert!(why.len() <= REASON_BYTES_MAX && !why.contains('\n'));
        let (mut topology, mut archive) = (crate::cluster::fixture_topology(3, 3, 3), VecDeque::new());
        let count = (RECENT_COUNT_MAX + ARCHIVED_COUNT_MAX + 44) as u64;
        for epoch in (0..count).map(Epoch) {
            note(&mut topology.events, Event { at: Timestamp(0), epoch, what: String::new(), why: String::new() });
            topology.archive_events(&mut archive);
        }
        assert_eq!(topology.events.len(), RECENT_COUNT_MAX);
        assert!(archive.iter().chain(&topology.events).map(|event| event.epoch.0).eq(44..count));
    }
}
