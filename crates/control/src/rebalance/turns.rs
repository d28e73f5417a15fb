//! Chooses which step of which move a group's leader takes next. Pure; `moves.rs` performs the steps.

use std::collections::BTreeSet;
use std::time::Duration;

use kvorum_group::Held;
use kvorum_protocol::slot::Slot;
use kvorum_runtime::collections::SortedMap;
use kvorum_topology::{DiskSpace, GroupId, Move, MoveEnd, MoveId, MoveState, Topology};
use tokio::time::Instant;

/// How many slots a group sends concurrently. Sending a slot mostly means waiting for its steps to commit.
const SENT_AT_ONCE: usize = 4;
/// How many outcomes a group logs concurrently, and also how many it reports to the meta group concurrently.
const SETTLED_AT_ONCE: usize = 16;
/// While other slots are still moving, outcomes are reported to the meta group together at this interval, because each
/// separate entry costs an fsync on every node.
const FINISH_INTERVAL: Duration = Duration::from_millis(500);
/// The longest delay before a failed move is tried again.
const TRY_DELAY_MAX: Duration = Duration::from_secs(16);
/// The delay before a group that refused a slot for lack of disk space is asked again. Without it, the moves to that
/// group would starve the other moves.
const SPACE_DELAY: Duration = Duration::from_secs(5);

/// A step that a group has to take for a move. Only one task at a time works on a given step.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub enum Work {
    /// Abort the move, because its slot is frozen and no task is sending it, typically after a leader change. Sending
    /// the whole slot again would keep its clients waiting too long.
    GiveUp(MoveId),
    /// Log the move's outcome in this group.
    Settle(MoveId),
    /// Tell the meta group that this group has logged the outcome.
    Finish(MoveId, MoveEnd),
    Send(MoveId),
}

/// A group as its leader sees it.
pub struct View<'a> {
    pub topology: &'a Topology,
    pub group: GroupId,
    pub is_founded: bool,
    pub space: DiskSpace,
    pub held: &'a dyn Fn(Slot) -> Option<Held>,
    /// Returns the last move of a slot that has ended in this group.
    pub ended: &'a dyn Fn(Slot) -> MoveId,
}

#[derive(Default)]
pub struct Turns {
    busy: BTreeSet<(GroupId, Work)>,
    /// The move that each group most recently started sending. Moves are sent round-robin, starting after this one.
    last: SortedMap<GroupId, MoveId>,
    /// When each retry of a failed move was first seen. Its delay counts from then.
    seen: SortedMap<MoveId, Instant>,
    /// When each group last refused a slot for lack of disk space.
    refused: SortedMap<GroupId, Instant>,
    /// Since when each group has had outcomes that it has not reported to the meta group.
    untold: SortedMap<GroupId, Instant>,
}

impl Turns {
    pub fn ended(&mut self, group: GroupId, work: Work) {
        self.busy.remove(&(group, work));
    }

    /// Records that the target group `by` has refused a slot for lack of disk space.
    pub fn refused(&mut self, by: GroupId, now: Instant) {
        self.refused.insert(by, now);
    }

    /// Drops the state of moves and groups that are no longer in the topology.
    pub fn forget(&mut self, topology: &Topology) {
        self.seen.retain(|id, _| topology.slot_move(*id).is_some());
        self.refused.retain(|group, _| topology.group(*group).is_some());
        self.untold.retain(|group, _| topology.group(*group).is_some());
    }

    /// Picks the group's next piece of work, and marks it busy until `ended` is called for it.
    ///
    /// § Work that clients wait for comes first, and each kind of work has its own concurrency limit. A slot whose
    /// outcome is known, or could be requested, must not stay frozen because other slots are being sent or because
    /// reports to the meta group get no answer.
    pub fn next(&mut self, view: &View<'_>, now: Instant) -> Option<(Work, Move)> {
        let (work, slot_move) =
            self.next_frozen(view).or_else(|| self.next_over(view, now)).or_else(|| self.next_to_send(view, now))?;
        self.busy.insert((view.group, work));
        Some((work, slot_move.clone()))
    }

    fn is_free(&self, view: &View<'_>, work: Work) -> bool {
        !self.busy.contains(&(view.group, work))
    }

    fn count(&self, view: &View<'_>, wanted: fn(&Work) -> bool) -> usize {
        self.busy.iter().filter(|(group, work)| *group == view.group && wanted(work)).count()
    }

    /// Picks the next slot to send. § Nothing is sent while the log accepts no entries, because a slot that is frozen
    /// then would stay frozen. A group that is only low on space still sends, which frees space.
    fn next_to_send<'a>(&mut self, view: &View<'a>, now: Instant) -> Option<(Work, &'a Move)> {
        let sent = self.count(view, |work| matches!(work, Work::Send(_)));
        if view.space == DiskSpace::Ended || sent >= SENT_AT_ONCE {
            return None;
        }
        for (id, _) in started(view).filter(|(_, slot_move)| slot_move.tries > 0) {
            self.seen.entry(id).or_insert(now);
        }
        let due = |(id, slot_move): &(MoveId, &Move)| {
            (view.held)(slot_move.slot) == Some(Held::Owned)
                && self.is_free(view, Work::Send(*id))
                && self.seen.get(id).is_none_or(|seen| now >= *seen + delay_of(slot_move.tries))
                && self.refused.get(&slot_move.to).is_none_or(|refused| now >= *refused + SPACE_DELAY)
        };
        let before = self.last.get(&view.group).copied().unwrap_or_default();
        let next = started(view).filter(due).find(|(id, _)| *id > before).or_else(|| started(view).find(due));
        let (id, slot_move) = next?;
        self.last.insert(view.group, id);
        Some((Work::Send(id), slot_move))
    }

    /// Finds a frozen slot that no task is working on. Either the leadership has changed since the freeze, or the task
    /// ended without obtaining an outcome from the meta group.
    fn next_frozen<'a>(&self, view: &View<'a>) -> Option<(Work, &'a Move)> {
        let mut frozen = started(view).filter(|(id, slot_move)| {
            (view.held)(slot_move.slot) == Some(Held::Frozen { id: *id })
                && self.is_free(view, Work::Send(*id))
                && self.is_free(view, Work::GiveUp(*id))
        });
        frozen.next().map(|(id, slot_move)| (Work::GiveUp(id), slot_move))
    }

    fn next_over<'a>(&mut self, view: &View<'a>, now: Instant) -> Option<(Work, &'a Move)> {
        let over = view.topology.moves().filter(|(_, slot_move)| slot_move.state != MoveState::Started);
        let ends = over.flat_map(|(id, slot_move)| [MoveEnd::Source, MoveEnd::Target].map(|end| (id, slot_move, end)));
        let own = ends.filter(|(_, slot_move, end)| slot_move.group(*end) == view.group && !slot_move.is_done(*end));
        let mut to_settle = None;
        let mut to_finish = None;
        for (id, slot_move, end) in own {
            if (view.ended)(slot_move.slot) >= id {
                to_finish =
                    to_finish.or(Some((Work::Finish(id, end), slot_move)).filter(|due| self.is_free(view, due.0)));
            } else {
                to_settle = to_settle.or(Some((Work::Settle(id), slot_move)).filter(|due| self.is_free(view, due.0)));
            }
        }
        let settling = self.count(view, |work| matches!(work, Work::Settle(_)));
        // § A group settles no move before it has its founding slots. Founding would skip the settled slot, and the
        // group would never own it: see `SlotTable::found`.
        let to_settle = to_settle.filter(|_| view.is_founded && settling < SETTLED_AT_ONCE);
        let finishing = self.count(view, |work| matches!(work, Work::Finish(..)));
        let is_due = self.is_time_to_tell(view, to_finish.is_some(), now);
        to_settle.or(to_finish.filter(|_| is_due && finishing < SETTLED_AT_ONCE))
    }

    /// Whether to report outcomes to the meta group now. `has_news` says that an outcome has been logged and no task is
    /// reporting it yet.
    fn is_time_to_tell(&mut self, view: &View<'_>, has_news: bool, now: Instant) -> bool {
        if !has_news {
            self.untold.remove(&view.group);
            return false;
        }
        let is_own = |moved: &Move| moved.from == view.group || moved.to == view.group;
        let more_come = view.topology.moves().any(|(_, moved)| moved.state == MoveState::Started && is_own(moved));
        !more_come || now >= *self.untold.entry(view.group).or_insert(now) + FINISH_INTERVAL
    }
}

/// The started moves whose source is this group.
fn started<'a>(view: &View<'a>) -> impl Iterator<Item = (MoveId, &'a Move)> {
    let own = view.group;
    view.topology.moves().filter(move |(_, moved)| moved.from == own && moved.state == MoveState::Started)
}

/// How long a move waits before it is sent, after `tries` failed tries.
fn delay_of(tries: u32) -> Duration {
    let seconds = 1_u64.checked_shl(tries).unwrap_or(u64::MAX) / 2;
    Duration::from_secs(seconds).min(TRY_DELAY_MAX)
}

#[cfg(test)]
#[path = "turns_tests.rs"]
mod tests;
