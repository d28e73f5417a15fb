//! The calls from a move's source leader to its target leader. Each asks the target to log one step for a slot and to
//! report the slot's resulting state.
//!
//! ```text
//! question: postcard (group, slot, step, bytes that came before) | page, or its end
//! answer:   postcard Result<MoveAnswer, Refusal>
//!
//! before a page that is longer than a message:
//! question: postcard (group, slot, offset) | part of the page
//! answer:   postcard Result<(), text>
//! ```
//! A lost, late or duplicated question does no harm: see `raft/state_machine/slots.rs`. The caller relies only on the
//! state in the answer.

use std::collections::BTreeSet;
use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use serde::{Deserialize, Serialize};
use tokio::time::Instant;

use crate::clock::{Boottime, STAMP_LEAD_MS_MAX, Timestamp};
use crate::cluster::{GroupId, MetaOp, Move, MoveId, MoveState, Topology};
use crate::raft::{ASK_BYTES_MAX, Ask, Held, MoveOp};
use crate::replication::handle::Replication;
use crate::slot::{SLOT_COUNT, Slot};

/// The size of a page's parts, chosen so that a part and its question's header fit in one message.
pub const PART_BYTES: usize = ASK_BYTES_MAX - 256;
const START_TRIES_MAX: usize = 3;
const CANCEL_LOOKS_MAX: usize = 5;
/// Even a busy node learns within this time of moves that others have started.
const START_SEEN_WAIT: Duration = Duration::from_secs(1);
/// How long to wait for a move's clean-up, which takes two more commits after the slot has changed owner.
const CLEAN_UP_WAIT_MAX: Duration = Duration::from_secs(5);
/// If a started move is not in this node's topology after this long, it is assumed never to appear.
const MOVE_SEEN_WAIT: Duration = Duration::from_secs(5);
/// The timeout of a step that no client waits for.
pub const STEP_WAIT_MAX: Duration = Duration::from_secs(2);

/// A slot's state at the target's leader, after the step was applied or ignored.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct MoveAnswer {
    pub held: Option<Held>,
    /// The slot's last move that has ended in the target group.
    pub ended: MoveId,
    pub keys: u64,
}

#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
pub enum CallMoveError {
    #[error("group {0} has no leader now")]
    NoLeader(GroupId),
    #[error("the leader of group {group} does not answer: {error}")]
    Unanswered { group: GroupId, error: String },
    #[error("the leader of group {group} answers: {error}")]
    Refused { group: GroupId, error: String },
    /// A retry would be refused too.
    #[error("the leader of group {group} refuses it: {error}")]
    RefusedForGood { group: GroupId, error: String },
    #[error("group {0} is short of disk space")]
    NoSpace(GroupId),
}

/// Why a step was not logged.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
enum Refusal {
    ForNow(String),
    ForGood(String),
    NoSpace,
}

impl Replication {
    /// Starts moving `slots` to group `to`, and returns the new moves' ids or the reason why none was started. Slots
    /// that `to` owns, or that an operator is already moving there, are skipped, so an interrupted command can be
    /// repeated. The scheduler's moves of these slots are cancelled, because by the time they finished it would have
    /// started others.
    pub async fn start_moves(&self, to: GroupId, mut slots: BTreeSet<Slot>, why: &str) -> Result<Vec<MoveId>, String> {
        let mut topologies = self.newest_topologies();
        for tries_left in (0..START_TRIES_MAX).rev() {
            let topology = self.newest_topology();
            if topology.leaving_groups().contains(&to) {
                // Slots moved to this group would be moved away again at once.
                return Err(format!(
                    "group {to} is to be dissolved, as there are more groups than the cluster should have: see kvorum cluster status"
                ));
            }
            for (_, moved) in topology.moves().filter(|(_, moved)| moved.by_hand && moved.is_open()) {
                // This includes slots that `to` still owns, since their open move would take them away.
                if slots.remove(&moved.slot) && moved.to != to {
                    let Move { slot, to, .. } = moved;
                    return Err(format!(
                        "slot {slot} is moving already, to group {to}: `kvorum cluster move-slots --cancel` gives that up"
                    ));
                }
            }
            // If the group does not exist, leave the scheduler's moves alone. The proposal below reports the error.
            if topology.group(to).is_some() {
                self.cancel_moves(|moved| slots.contains(&moved.slot) && !moved.by_hand).await?;
            }
            self.wait_cleaned_up(&slots).await;
            let topology = self.newest_topology();
            let (first, count) =
                (topology.next_move(), slots.iter().filter(|slot| topology.group_of(**slot) != to).count());
            let ids = (first.0..).take(count).map(MoveId).collect();
            let op = MetaOp::StartMoves { first, to, slots: slots.clone(), why: why.to_owned(), by_hand: true };
            let proposed = self.propose_anywhere(&op).await;
            if proposed.is_ok() && count == 0 {
                return Ok(ids);
            }
            // Wait until this node sees the moves, so that the next request finds them. Wait after an error too: these
            // moves, or competing ones, may have started.
            let newer = topologies.wait_for(|now| now.as_ref().is_some_and(|now| now.next_move() > first));
            let is_newer = matches!(tokio::time::timeout(START_SEEN_WAIT, newer).await, Ok(Ok(_)));
            let Err(error) = proposed else { return Ok(ids) };
            let now = self.newest_topology();
            let moves_to = |slot: &Slot| now.moves().any(|(_, moved)| moved.slot == *slot && moved.to == to);
            if is_newer && slots.iter().all(|slot| now.group_of(*slot) == to || moves_to(slot)) {
                return Ok(ids);
            }
            if !is_newer || tries_left == 0 {
                return Err(error);
            }
        }
        Err("other moves were started again and again".to_owned())
    }

    /// Waits, for a limited time, until both groups have cleaned up after each finished move of these slots. A slot
    /// that has only just moved can then move again.
    async fn wait_cleaned_up(&self, slots: &BTreeSet<Slot>) {
        let is_over =
            |topology: &Topology| !topology.moves().any(|(_, moved)| slots.contains(&moved.slot) && !moved.is_open());
        let mut topologies = self.newest_topologies();
        let over = topologies.wait_for(|now| now.as_ref().is_some_and(|now| is_over(now)));
        // After a timeout, the next proposal reports the problem.
        let _ = tokio::time::timeout(CLEAN_UP_WAIT_MAX, over).await;
    }

    /// Moves `slots` to `to`, and returns when this node's topology shows them there. Slots that are already there, or
    /// on their way, are left as they are.
    ///
    /// Fails if an operator is moving one of the slots elsewhere, if a move is aborted, or if `wait_max` passes. In the
    /// last case the moves continue.
    pub async fn move_slots(
        &self,
        to: GroupId,
        slots: &BTreeSet<Slot>,
        why: &str,
        wait_max: Duration,
    ) -> Result<(), String> {
        let topology = self.newest_topology();
        if slots.iter().any(|slot| topology.destination_of(*slot) != to) {
            self.start_moves(to, slots.clone(), why).await?;
        }
        match tokio::time::timeout(wait_max, self.wait_moved(to, slots)).await {
            Ok(moved) => moved,
            Err(_) => Err("it takes long and goes on, see kvorum cluster status".to_owned()),
        }
    }

    async fn wait_moved(&self, to: GroupId, slots: &BTreeSet<Slot>) -> Result<(), String> {
        let mut topologies = self.newest_topologies();
        let began = Instant::now();
        let mut seen = false;
        loop {
            let topology = self.newest_topology();
            let mut left = slots.iter().copied().filter(|slot| topology.group_of(*slot) != to).peekable();
            if left.peek().is_none() {
                return Ok(());
            }
            let given_up = left.find(|slot| topology.destination_of(*slot) != to);
            // A new move takes a moment to appear here, so it counts as aborted only once seen, or after a timeout.
            seen |= given_up.is_none();
            if let Some(slot) = given_up.filter(|_| seen || began.elapsed() > MOVE_SEEN_WAIT) {
                let owner = topology.group_of(slot);
                return Err(format!(
                    "slot {slot} stays in group {owner}: its move was given up, see kvorum cluster events"
                ));
            }
            match tokio::time::timeout(START_SEEN_WAIT, topologies.changed()).await {
                Ok(Ok(())) | Err(_) => (),
                Ok(Err(_)) => return Err("the node stops".to_owned()),
            }
        }
    }

    /// Cancels the open moves of these slots, which an operator may have started on another node a moment ago. If a
    /// move restarts just as it is cancelled, the next round finds it.
    pub async fn cancel_moves_of(&self, slots: &BTreeSet<Slot>) -> Result<(), String> {
        let unwanted = |moved: &Move| slots.contains(&moved.slot);
        for _ in 0..CANCEL_LOOKS_MAX {
            if !self.with_all_moves().await?.moves().any(|(_, moved)| unwanted(moved) && moved.is_open()) {
                return Ok(());
            }
            self.cancel_moves(unwanted).await?;
        }
        Err("these slots are moved again and again: first run `kvorum cluster pause-rebalance`".to_owned())
    }

    /// Returns a topology that includes every move started before this call. As proof it proposes an empty set of moves
    /// under the topology's next move id, which the meta group accepts only if that id is still the next.
    pub async fn with_all_moves(&self) -> Result<Arc<Topology>, String> {
        let (deadline, mut topologies) = (Instant::now() + MOVE_SEEN_WAIT, self.newest_topologies());
        loop {
            let topology = self.newest_topology();
            let (first, to) = (topology.next_move(), topology.slots()[0]);
            let none = MetaOp::StartMoves { first, to, slots: BTreeSet::new(), why: String::new(), by_hand: true };
            let Err(error) = self.propose_anywhere(&none).await else { return Ok(topology) };
            let newer = topologies.wait_for(|now| now.as_ref().is_some_and(|now| now.epoch() > topology.epoch()));
            if Instant::now() >= deadline || !matches!(tokio::time::timeout_at(deadline, newer).await, Ok(Ok(_))) {
                return Err(error);
            }
        }
    }

    /// Aborts the `unwanted` moves that are not yet committed. Returns once this node's topology shows that, so that
    /// the next request does not find them open.
    pub async fn cancel_moves(&self, unwanted: impl Fn(&Move) -> bool) -> Result<(), String> {
        let topology = self.newest_topology();
        let open = |(_, moved): &(MoveId, &Move)| unwanted(moved) && moved.is_open();
        let ids: Vec<MoveId> = topology.moves().filter(open).map(|(id, _)| id).collect();
        for id in &ids {
            let aborted = self.propose_anywhere(&MetaOp::AbortMove { id: *id, again: false }).await;
            let now = self.newest_topology();
            // Ignore the error if the move has been committed or has ended meanwhile.
            if now.slot_move(*id).is_some_and(|kept| kept.state == MoveState::Started) {
                aborted?;
            }
        }
        let mut topologies = self.newest_topologies();
        let is_over = |now: &Topology| !ids.iter().any(|id| now.slot_move(*id).is_some_and(Move::is_open));
        let known = topologies.wait_for(|now| now.as_ref().is_some_and(|now| is_over(now)));
        let known = tokio::time::timeout(MOVE_SEEN_WAIT, known).await;
        known.map_or_else(|_| Err("this node has not heard of it yet".to_owned()), |_| Ok(()))
    }

    /// Asks the leader of `group` to log a step. The state in the answer shows whether the step took effect.
    pub async fn call_move(
        &self,
        group: GroupId,
        slot: Slot,
        step: &MoveOp,
        page: &[u8],
        wait_max: Duration,
    ) -> Result<MoveAnswer, CallMoveError> {
        let refused = |refusal| match refusal {
            Refusal::ForNow(error) => CallMoveError::Refused { group, error },
            Refusal::ForGood(error) => CallMoveError::RefusedForGood { group, error },
            Refusal::NoSpace => CallMoveError::NoSpace(group),
        };
        let unanswered = |error: String| CallMoveError::Unanswered { group, error };
        let leader = self.hints().leader(group).ok_or(CallMoveError::NoLeader(group))?;
        if leader.node == self.node() {
            let logged = tokio::time::timeout(wait_max, self.log_step(group, slot, step, page)).await;
            return logged.map_err(|late| unanswered(late.to_string()))?.map_err(refused);
        }
        let (ahead, rest) = page.split_at(page.len().saturating_sub(PART_BYTES).next_multiple_of(PART_BYTES));
        for (number, part) in ahead.chunks(PART_BYTES).enumerate() {
            let body = question(&(group, slot, number * PART_BYTES), part);
            let answer = self.ask(leader.node, Ask::MovePart, &body, wait_max).await;
            let answer = answer.map_err(|error| unanswered(error.to_string()))?;
            let taken: Result<(), String> =
                postcard::from_bytes(&answer).map_err(|error| unanswered(error.to_string()))?;
            taken.map_err(|error| CallMoveError::Refused { group, error })?;
        }
        let body = question(&(group, slot, step, ahead.len()), rest);
        let answer = self.ask(leader.node, Ask::Move, &body, wait_max).await;
        let answer = answer.map_err(|error| unanswered(error.to_string()))?;
        let answer: Result<MoveAnswer, Refusal> =
            postcard::from_bytes(&answer).map_err(|error| unanswered(error.to_string()))?;
        answer.map_err(refused)
    }

    pub(super) fn take_part(&self, body: &Bytes) -> Result<(), String> {
        let question = postcard::take_from_bytes::<(GroupId, Slot, usize)>(body);
        let ((group, slot, offset), part) = question.map_err(|error| error.to_string())?;
        self.group(group).filter(|group| group.leads()).ok_or("it is led elsewhere")?;
        self.page_parts.add((group, slot), offset, part, Instant::now()).map_err(|error| error.to_string())
    }

    pub(super) async fn answer_move(&self, body: &Bytes) -> Vec<u8> {
        let answer = match postcard::take_from_bytes::<(GroupId, Slot, MoveOp, usize)>(body) {
            Ok(((group, slot, step, 0), page)) => self.log_step(group, slot, &step, page).await,
            Ok(((group, slot, step, ahead), end)) => match self.page_parts.take((group, slot), ahead) {
                Ok(page) => self.log_step(group, slot, &step, &[&page, end].concat()).await,
                Err(error) => Err(Refusal::ForNow(error.to_string())),
            },
            Err(error) => Err(Refusal::ForNow(error.to_string())),
        };
        postcard::to_stdvec(&answer).expect("numbers and a text encode")
    }

    async fn log_step(&self, group: GroupId, slot: Slot, step: &MoveOp, page: &[u8]) -> Result<MoveAnswer, Refusal> {
        let group = self.group(group).filter(|group| group.leads());
        let group = group.ok_or_else(|| Refusal::ForNow("it is led elsewhere".to_owned()))?;
        if slot.index() >= SLOT_COUNT {
            return Err(Refusal::ForNow(format!("there is no slot {slot}")));
        }
        // § Refuse an invalid page before logging it, because an op that cannot be applied ends the process.
        group.keyspace().check_page(slot, page).map_err(|error| Refusal::ForNow(error.to_string()))?;
        // The remaining disk space is kept for steps that clients wait for.
        if group.refuses_writes() && !matches!(step, MoveOp::Settle { .. }) {
            return Err(Refusal::NoSpace);
        }
        check_time(step, group.time().clock).inspect_err(|refusal| {
            group.state().metrics.stamps_clamped.increment(1);
            tracing::warn!(group = %group.id(), %slot, ?refusal, "a slot is not taken");
        })?;
        group.log_move(slot, step, page).await.map_err(|error| Refusal::ForNow(error.to_string()))?;
        let (held, ended) = (group.held(slot), group.ended(slot));
        if let (MoveOp::Adopt { stamp, .. }, Some(Held::Adopted { .. })) = (step, held) {
            // The stamp is in the log now. Raise the clock to it, or the group's time would stand still until it caught
            // up.
            group.state().clock.raise(*stamp, Boottime::now());
        }
        let (keys, _) = group.keyspace().slot_size(slot);
        Ok(MoveAnswer { held, ended, keys })
    }
}

fn question<T: Serialize>(head: &T, page: &[u8]) -> Vec<u8> {
    let mut body = postcard::to_stdvec(head).expect("numbers encode");
    body.extend_from_slice(page);
    body
}

/// § The target's time must be later than every expiry that the source has seen, so it follows the source's time. It
/// follows only as far as it would follow a new leader's wall clock. Otherwise one wrong clock would spread from group
/// to group.
fn check_time(step: &MoveOp, clock: Timestamp) -> Result<(), Refusal> {
    let (MoveOp::Begin { stamp, .. } | MoveOp::Adopt { stamp, .. }) = step else { return Ok(()) };
    let lead_ms = stamp.0.saturating_sub(clock.0);
    if lead_ms <= STAMP_LEAD_MS_MAX {
        return Ok(());
    }
    Err(Refusal::ForGood(format!(
        "the time of the slot's group is {lead_ms} ms ahead of this one's: check NTP on the machines that lead them"
    )))
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::raft::Attempt;

    #[test]
    fn a_slot_from_a_group_whose_time_is_far_ahead_is_refused_for_good_at_its_first_and_last_step() {
        let (id, attempt) = (MoveId(1), Attempt { term: 1, replica: 1, number: 1 });
        let begin = |stamp| MoveOp::Begin { id, attempt, stamp };
        let adopt = |stamp| MoveOp::Adopt { id, attempt, number: 0, checksum: 0, stamp };
        for (lead_ms, refused) in [(-9_000_000, false), (0, false), (1000, false), (1001, true), (3_600_000, true)] {
            let (clock, stamp) = (Timestamp(50_000), Timestamp(50_000 + lead_ms));
            for step in [begin(stamp), adopt(stamp)] {
                let answer = check_time(&step, clock);
                assert_eq!(matches!(answer, Err(Refusal::ForGood(_))), refused, "{lead_ms}: {answer:?}");
            }
        }
        assert!(matches!(check_time(&adopt(Timestamp(i64::MAX)), Timestamp(-1)), Err(Refusal::ForGood(_))));
    }
}
