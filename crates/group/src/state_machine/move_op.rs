//! Logs and applies the steps of a slot move. `slots.rs` decides whether a step takes effect, and this file changes the
//! data accordingly.
//!
//! An op of a move names its slot by the slot's first key slot. Its body is two byte strings: the postcard [`MoveOp`],
//! and the page. If the two groups' clocks differ, the `MoveOp` of an adoption is followed by a postcard i64: the
//! *shift*, in milliseconds, that converts the slot's expiry times from the source's clock to the target's.

use kvorum_command::op::{DamagedBody, Op, OpReader};
use kvorum_command::{OpCode, Outline};
use kvorum_keyspace::{Position, SlotState};
use kvorum_protocol::slot::Slot;
use kvorum_runtime::planted::{self, Bug};
use kvorum_topology::CodecError;

use crate::proposal::Chunk;
use crate::state_machine::group_state::GroupState;
use crate::state_machine::slots::{Effect, Held, MoveOp, Outcome};

impl Chunk {
    #[cfg(test)]
    pub(crate) fn push_move(&mut self, slot: Slot, op: &MoveOp, page: &[u8]) {
        self.push_shifted_move(slot, op, page, 0);
    }

    pub(crate) fn push_shifted_move(&mut self, slot: Slot, op: &MoveOp, page: &[u8], shift_ms: i64) {
        let step = if shift_ms == 0 { postcard::to_vec(op) } else { postcard::to_vec(&(op, shift_ms)) };
        let step = step.expect("numbers encode");
        self.push_silent(OpCode::MOVE, slot.key_slot_bounds().0, |writer| {
            writer.bytes(&step);
            writer.bytes(page);
        });
        // The sync of Adopt also covers the pages before it, and a lost Begin is simply repeated.
        self.durable |= match op {
            MoveOp::Freeze { .. } | MoveOp::Adopt { .. } | MoveOp::Settle { .. } => true,
            MoveOp::Begin { .. } | MoveOp::Stage { .. } => false,
        };
    }
}

/// Whether the op is an adoption with a shift, which changes every expiry time of its slot.
pub fn is_shifted_adoption(op: Outline<'_>) -> bool {
    step_of(op).is_some_and(|(_, shift_ms)| shift_ms != 0)
}

pub fn is_freeze(op: Outline<'_>) -> bool {
    matches!(step_of(op), Some((MoveOp::Freeze { .. }, _)))
}

fn step_of(op: Outline<'_>) -> Option<(MoveOp, i64)> {
    decode_step(op.words().next().filter(|_| op.header.code == OpCode::MOVE)?).ok()
}

/// A step and its shift.
fn decode_step(bytes: &[u8]) -> Result<(MoveOp, i64), CodecError> {
    let (step, rest) = postcard::take_from_bytes(bytes)?;
    Ok((step, if rest.is_empty() { 0 } else { postcard::from_bytes(rest)? }))
}

/// Applies one step of a move. § In a replay over a snapshot, the slot table is as it was when the op was first
/// applied, so the same ops take effect. Buckets that already hold the effect skip it.
pub fn apply(state: &GroupState, op: &Op, position: Position) -> Result<(), DamagedBody> {
    let mut body = OpReader::new(&op.body);
    let slot = op.key_slot.slot();
    let step = body.bytes()?;
    let page = body.bytes()?;
    // A page of a standby's copy.
    if step.is_empty() {
        return state.keyspace.stage(slot, position, page).map_err(|_| DamagedBody);
    }
    let (step, shift_ms) = decode_step(step).map_err(|_| DamagedBody)?;
    let effect = state.update_slots(|slots| slots.apply(slot, &step, page));
    let keyspace = &state.keyspace;
    if effect == Effect::Stop {
        // § Announce the change before any bucket becomes absent, so that a concurrent read of the whole group notices
        // it.
        state.note_slots();
    }
    match effect {
        Effect::Nothing => (),
        Effect::Stop if planted::is(Bug::FreezeStopsNothing) => (),
        Effect::Stop => {
            keyspace.set_state(slot, SlotState::Absent);
            state.reporter.report_lost_slot();
        }
        Effect::Serve => keyspace.set_state(slot, SlotState::Owned),
        Effect::Clear => keyspace.clear_slot(slot, position),
        Effect::Take => keyspace.stage(slot, position, page).map_err(|_| DamagedBody)?,
        Effect::TakeLast(stamp) => {
            keyspace.stage_last(slot, position, page, shift_ms).map_err(|_| DamagedBody)?;
            // § Advance to the source's stamp, so that keys that expired on the source stay expired.
            state.advance_stamp(position.index, stamp);
        }
    }
    if matches!(step, MoveOp::Adopt { .. }) && planted::is(Bug::ServeBeforeCommitted) && effect != Effect::Nothing {
        state.update_slots(|slots| {
            let Some(Held::Adopted { id }) = slots.held(slot) else { return };
            slots.apply(slot, &MoveOp::Settle { id, outcome: Outcome::Committed }, b"");
        });
        keyspace.set_state(slot, SlotState::Owned);
    }
    match effect {
        // Do not announce each page, which would wake every waiting request on this node and repeat reads of whole
        // groups.
        Effect::Nothing | Effect::Take | Effect::Stop => (),
        Effect::Serve | Effect::Clear | Effect::TakeLast(_) => state.note_slots(),
    }
    Ok(())
}

#[cfg(test)]
#[path = "move_op_tests.rs"]
mod tests;
