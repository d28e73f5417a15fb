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
//! `Begin` has the slot's size as a u64 in place of a page. If the source's clock has an
//! offset, the question is an `Ask::OffsetMove`, and begins with the postcard of that offset.
//!
//! A lost, late or duplicated question does no harm: see `group/state_machine/slots.rs`. The caller relies only on the
//! state in the answer.

use std::time::Duration;

use bytes::Bytes;
use kvorum_group::{Held, MoveOp};
use kvorum_protocol::slot::{SLOT_COUNT, Slot};
use kvorum_raft::Ask;
use kvorum_runtime::clock::{Boottime, ClockOffset, STAMP_LEAD_MS_MAX, Timestamp};
use kvorum_topology::{GroupId, MoveId};
use serde::{Deserialize, Serialize};
use tokio::time::Instant;

use crate::plane::long_messages::{last_part_offset, parts_of};
use crate::plane::moves::handle::Moves;

/// The timeout of a step that no client waits for.
pub const STEP_WAIT_MAX: Duration = Duration::from_secs(2);

/// Offsets that differ by no more were measured for the same step of the wall clocks, so expiry times move unchanged.
const UNSHIFTED_MS_MAX: i64 = 50;
/// How old the time in a step may be. An adoption has the source's last stamp, which is renewed every 10 seconds.
const STEP_AGE_MS_MAX: i64 = 15_000;

/// A step with the offset of its source's clock.
#[derive(Debug, Clone, Copy)]
pub struct MoveStep {
    pub op: MoveOp,
    pub offset: ClockOffset,
}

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

impl Moves {
    /// Asks the leader of `group` to log a step. The state in the answer shows whether the step took effect.
    pub async fn call_move(
        &self,
        group: GroupId,
        slot: Slot,
        step: MoveStep,
        page: &[u8],
        wait_max: Duration,
    ) -> Result<MoveAnswer, CallMoveError> {
        let refused = |refusal| match refusal {
            Refusal::ForNow(error) => CallMoveError::Refused { group, error },
            Refusal::ForGood(error) => CallMoveError::RefusedForGood { group, error },
            Refusal::NoSpace => CallMoveError::NoSpace(group),
        };
        let unanswered = |error: String| CallMoveError::Unanswered { group, error };
        let leader = self.routes.hints().leader(group).ok_or(CallMoveError::NoLeader(group))?;
        if leader.node == self.replicas.node() {
            let logged = tokio::time::timeout(wait_max, self.log_step(group, slot, step, page)).await;
            return logged.map_err(|late| unanswered(late.to_string()))?.map_err(refused);
        }
        let (ahead, rest) = page.split_at(last_part_offset(page));
        for (offset, part) in parts_of(ahead) {
            let body = question(&(group, slot, offset), part);
            let answer = self.peers.ask(leader.node, Ask::MovePart, &body, wait_max).await;
            let answer = answer.map_err(|error| unanswered(error.to_string()))?;
            let taken: Result<(), String> =
                postcard::from_bytes(&answer).map_err(|error| unanswered(error.to_string()))?;
            taken.map_err(|error| CallMoveError::Refused { group, error })?;
        }
        let head = (group, slot, step.op, ahead.len());
        let (kind, body) = match step.offset {
            ClockOffset::NONE => (Ask::Move, question(&head, rest)),
            offset => (Ask::OffsetMove, question(&(offset, head), rest)),
        };
        let answer = self.peers.ask(leader.node, kind, &body, wait_max).await;
        let answer = answer.map_err(|error| unanswered(error.to_string()))?;
        let answer: Result<MoveAnswer, Refusal> =
            postcard::from_bytes(&answer).map_err(|error| unanswered(error.to_string()))?;
        answer.map_err(refused)
    }

    pub(in crate::plane) fn take_part(&self, body: &Bytes) -> Result<(), String> {
        let question = postcard::take_from_bytes::<(GroupId, Slot, usize)>(body);
        let ((group, slot, offset), part) = question.map_err(|error| error.to_string())?;
        self.replicas.group(group).filter(|group| group.leads()).ok_or("it is led elsewhere")?;
        self.long_pages.add((group, slot), offset, part, Instant::now()).map_err(|error| error.to_string())
    }

    pub(in crate::plane) async fn answer_offset_move(&self, body: &[u8]) -> Vec<u8> {
        // An empty question is refused as damaged.
        let (offset, body) = postcard::take_from_bytes(body).unwrap_or_default();
        self.answer_move(offset, body).await
    }

    pub(in crate::plane) async fn answer_move(&self, offset: ClockOffset, body: &[u8]) -> Vec<u8> {
        let answer = match postcard::take_from_bytes::<(GroupId, Slot, MoveOp, usize)>(body) {
            Ok(((group, slot, op, 0), page)) => self.log_step(group, slot, MoveStep { op, offset }, page).await,
            Ok(((group, slot, op, ahead), end)) => match self.long_pages.take((group, slot), ahead) {
                Ok(page) => self.log_step(group, slot, MoveStep { op, offset }, &[&page, end].concat()).await,
                Err(error) => Err(Refusal::ForNow(error.to_string())),
            },
            Err(error) => Err(Refusal::ForNow(error.to_string())),
        };
        postcard::to_vec(&answer).expect("numbers and a text encode")
    }

    async fn log_step(&self, group: GroupId, slot: Slot, step: MoveStep, page: &[u8]) -> Result<MoveAnswer, Refusal> {
        let group = self.replicas.group(group).filter(|group| group.leads());
        let group = group.ok_or_else(|| Refusal::ForNow("it is led elsewhere".to_owned()))?;
        if slot.index() >= SLOT_COUNT {
            return Err(Refusal::ForNow(format!("there is no slot {slot}")));
        }
        let (step, shift_ms) = step.converted_to(group.time().offset);
        let (page, coming_bytes, movable_bytes) = match step {
            MoveOp::Begin { .. } => {
                // It drops what an earlier attempt has staged.
                let (_, staged_bytes) = group.keyspace().slot_size(slot);
                let figure = |index: usize| page.as_chunks().0.get(index).copied().map_or(0, u64::from_le_bytes);
                (&[][..], figure(0).saturating_sub(staged_bytes), figure(1))
            }
            // What cannot spill was found to fit at the beginning.
            MoveOp::Stage { .. } => (page, page.len() as u64, page.len() as u64),
            MoveOp::Freeze { .. } | MoveOp::Adopt { .. } | MoveOp::Settle { .. } => (page, 0, 0),
        };
        if coming_bytes > 0 && !group.can_take_in(coming_bytes, movable_bytes) {
            return Err(Refusal::ForGood("its nodes have no memory for the slot".to_owned()));
        }
        if matches!(step, MoveOp::Stage { .. }) {
            let reserved = tokio::time::timeout(STEP_WAIT_MAX / 2, group.spend_on_page(coming_bytes)).await;
            reserved.map_err(|_| Refusal::ForNow("it is short of memory".to_owned()))?;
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
        group
            .log_shifted_move(slot, &step, page, shift_ms)
            .await
            .map_err(|error| Refusal::ForNow(error.to_string()))?;
        let held = group.held(slot);
        let ended = group.ended(slot);
        if let (MoveOp::Adopt { stamp, .. }, Some(Held::Adopted { .. })) = (step, held) {
            // The stamp is in the log now. Raise the clock to it, or the group's time would stand still until it caught
            // up.
            group.state().clock.raise(stamp, Boottime::now());
        }
        let (keys, _) = group.keyspace().slot_size(slot);
        Ok(MoveAnswer { held, ended, keys })
    }
}

impl MoveStep {
    /// The op with its time on the clock of a group with this offset, and the shift that the op is to be logged with.
    fn converted_to(self, target: ClockOffset) -> (MoveOp, i64) {
        let Self { mut op, offset } = self;
        let shift_ms = Some(target.0.saturating_sub(offset.0)).filter(|ms| ms.saturating_abs() > UNSHIFTED_MS_MAX);
        let shift_ms = shift_ms.unwrap_or(0);
        if let MoveOp::Begin { stamp, .. } | MoveOp::Adopt { stamp, .. } = &mut op {
            stamp.0 = stamp.0.saturating_add(shift_ms);
        }
        (op, if matches!(op, MoveOp::Adopt { .. }) { shift_ms } else { 0 })
    }
}

fn question<T: Serialize>(head: &T, page: &[u8]) -> Vec<u8> {
    let mut body = postcard::to_vec(head).expect("numbers encode");
    body.extend_from_slice(page);
    body
}

/// § The target's time must be later than every expiry that the source has seen, so it follows the source's time. It
/// follows only as far as it would follow a new leader's wall clock. Otherwise one wrong clock would spread from group
/// to group.
///
/// § A slot from a group whose time is far behind would lose that much of its keys' lives. Such a difference lasts only
/// until both groups have logged the same step of the wall clocks.
fn check_time(step: MoveOp, clock: Timestamp) -> Result<(), Refusal> {
    let (MoveOp::Begin { stamp, .. } | MoveOp::Adopt { stamp, .. }) = step else { return Ok(()) };
    let lead_ms = stamp.0.saturating_sub(clock.0);
    if lead_ms < -STEP_AGE_MS_MAX {
        return Err(Refusal::ForNow(format!(
            "the time of the slot's group is {} ms behind this one's: check NTP on the machines that lead them",
            lead_ms.unsigned_abs()
        )));
    } else if lead_ms <= STAMP_LEAD_MS_MAX {
        return Ok(());
    }
    Err(Refusal::ForGood(format!(
        "the time of the slot's group is {lead_ms} ms ahead of this one's: check NTP on the machines that lead them"
    )))
}

#[cfg(test)]
mod tests {
    use kvorum_group::Attempt;

    use super::*;

    #[test]
    fn a_slot_from_a_group_whose_time_is_far_ahead_is_refused_for_good_at_its_first_and_last_step() {
        let id = MoveId(1);
        let attempt = Attempt { term: 1, replica: 1, number: 1 };
        let begin = |stamp| MoveOp::Begin { id, attempt, stamp };
        let adopt = |stamp| MoveOp::Adopt { id, attempt, number: 0, checksum: 0, stamp };
        for (lead_ms, refused) in [(-9_000_000, false), (0, false), (1000, false), (1001, true), (3_600_000, true)] {
            let clock = Timestamp(50_000);
            let stamp = Timestamp(50_000 + lead_ms);
            for step in [begin(stamp), adopt(stamp)] {
                let answer = check_time(step, clock);
                assert_eq!(matches!(answer, Err(Refusal::ForGood(_))), refused, "{lead_ms}: {answer:?}");
            }
        }
        assert!(matches!(check_time(adopt(Timestamp(i64::MAX)), Timestamp(-1)), Err(Refusal::ForGood(_))));
    }

    #[test]
    fn a_slot_is_shifted_by_the_offsets_and_waits_while_only_one_group_has_logged_a_step() {
        const HOUR_MS: i64 = 3_600_000;
        let id = MoveId(1);
        let attempt = Attempt { term: 1, replica: 1, number: 1 };
        let wall = 100 * HOUR_MS;
        // Each group's lead on the wall clock and its logged offset, and the shift if the slot is taken.
        for (source, target, expected) in [
            ((0, 0), (0, 0), Some(0)),
            ((HOUR_MS, HOUR_MS), (HOUR_MS + 9, HOUR_MS + 9), Some(0)),
            ((HOUR_MS, HOUR_MS), (0, 0), Some(-HOUR_MS)),
            ((-HOUR_MS, -HOUR_MS), (0, 0), Some(HOUR_MS)),
            ((HOUR_MS, HOUR_MS), (HOUR_MS, 0), None),
            ((HOUR_MS, 0), (HOUR_MS, HOUR_MS), None),
        ] {
            let op = MoveOp::Adopt { id, attempt, number: 0, checksum: 0, stamp: Timestamp(wall + source.0) };
            let (op, shift_ms) = MoveStep { op, offset: ClockOffset(source.1) }.converted_to(ClockOffset(target.1));
            let answer = check_time(op, Timestamp(wall + target.0));
            assert_eq!(answer.ok().map(|()| shift_ms), expected, "{source:?} to {target:?}");
        }
    }
}
