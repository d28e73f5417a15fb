//! Ops that concern a whole group instead of one bucket.
//!
//! § They expand at apply into one positioned step per bucket, so that replay over a snapshot skips exactly the buckets
//! that hold the op already. Ownership is group-wide state, captured with the snapshot, and is replayed without
//! skipping.

use kvorum_command::op::{DamagedBody, Op, OpReader, OpWriter};
use kvorum_command::{OpCode, Outline, WireError};
use kvorum_keyspace::{Position, SlotState};
use kvorum_protocol::Reply;
use kvorum_protocol::slot::{KEY_SLOT_COUNT, KeySlot, KeySlotRanges, SLOT_COUNT, Slot, SlotSet};
use kvorum_runtime::clock::Timestamp;
use kvorum_runtime::meter;

use crate::proposal::{Chunk, FollowFence};
use crate::state_machine::group_state::GroupState;
use crate::state_machine::slots::SlotTable;
use crate::state_machine::{following, move_op, pause};

/// A set of slots in an op has one bit per slot. The body of FOUND is such a bitmap. The body of FLUSH_SLOTS is a
/// bitmap and one byte: 1 for all databases, 0 for the op's database. Its bitmap may have a bit
/// per key slot instead. It then empties those of them that the group owns.
const BITMAP_BYTES: usize = SLOT_COUNT / 8;
const ALL_DATABASES: u8 = 1;
/// Another bit of that byte: the key slots are those of a Redis Cluster, which knows no home keys.
const BY_HASH: u8 = 2;

impl Chunk {
    /// Adds the op that gives a new group its `slots`. The group's first leader proposes it, and a repeat does nothing.
    pub(crate) fn push_found(&mut self, slots: impl Iterator<Item = Slot>) {
        let bitmap = bitmap_of(slots);
        self.push_silent(OpCode::FOUND, any_key_slot(), |writer: &mut OpWriter<'_>| writer.bytes(&bitmap));
    }

    /// Adds the op that sets the group's clock back to `stamp`; see [`rewind`].
    pub(crate) fn push_rewind(&mut self, stamp: Timestamp) {
        self.push_silent(OpCode::REWIND, any_key_slot(), |writer: &mut OpWriter<'_>| writer.i64(stamp.0));
        self.fence = Some(Box::new(FollowFence::Rewind));
    }

    /// Empties every bucket of the group.
    #[cfg(test)]
    pub(crate) fn push_flush(&mut self) {
        self.database = 0;
        self.push_op(OpCode::FLUSH_ALL, any_key_slot(), 0, |_| Ok(())).expect("every level allows this op");
    }

    /// Empties exactly these slots, in one database or in all. If the group does not own all of them when the op is
    /// applied, nothing happens and the reply is empty.
    pub fn push_flush_slots(&mut self, slots: &SlotSet, database: Option<u8>) -> Result<(), WireError> {
        self.database = database.unwrap_or(0);
        self.push_op(OpCode::FLUSH_SLOTS, any_key_slot(), BITMAP_BYTES, |writer| {
            writer.bytes(&bitmap_of(slots.iter()));
            writer.u8(u8::from(database.is_none()));
            Ok(())
        })
    }
}

/// The body of a FLUSH_SLOTS for one shard of a Redis Cluster, which may end inside a slot.
pub fn plan_flush_of(key_slots: &KeySlotRanges, has_all_databases: bool, writer: &mut OpWriter<'_>) {
    plan_flush_with(key_slots, u8::from(has_all_databases) | BY_HASH, writer);
}

pub(super) fn plan_flush_with(key_slots: &KeySlotRanges, flags: u8, writer: &mut OpWriter<'_>) {
    let mut bitmap = [0; KEY_SLOT_COUNT / 8];
    key_slots.iter().for_each(|key_slot| bitmap[key_slot.index() / 8] |= 1 << (key_slot.index() % 8));
    writer.bytes(&bitmap);
    writer.u8(flags);
}

/// The slots that a client's flush has emptied in a group with this table, and its database unless it has all. `None`
/// for any other op. § This must agree with [`apply`].
pub fn flushed_slots(op: Outline<'_>, table: &SlotTable) -> Option<(SlotSet, Option<u8>)> {
    let owned: SlotSet = Slot::all().filter(|slot| table.owns(*slot)).collect();
    let (slots, counts, has_all) = match op.header.code {
        code @ (OpCode::FLUSH | OpCode::FLUSH_ALL) => (owned, table.unsettled_count() == 0, code == OpCode::FLUSH_ALL),
        OpCode::FLUSH_SLOTS => {
            let named = slots_in(op.words().next()?).ok()?;
            (named, named.without(&owned).is_empty(), *op.body.last()? != 0)
        }
        _ => return None,
    };
    Some((if counts { slots } else { SlotSet::default() }, (!has_all).then_some(op.header.database)))
}

fn bitmap_of(slots: impl Iterator<Item = Slot>) -> [u8; BITMAP_BYTES] {
    let mut bitmap = [0; BITMAP_BYTES];
    slots.for_each(|slot| bitmap[slot.index() / 8] |= 1 << (slot.index() % 8));
    bitmap
}

fn slots_in(bitmap: &[u8]) -> Result<SlotSet, DamagedBody> {
    if bitmap.len() != BITMAP_BYTES {
        return Err(DamagedBody);
    }
    Ok(Slot::all().filter(|slot| bitmap[slot.index() / 8] & (1 << (slot.index() % 8)) != 0).collect())
}

/// Group-wide ops name a key slot only because the layout has a place for one.
fn any_key_slot() -> KeySlot {
    KeySlot::new(0).expect("0 is a key slot")
}

/// Applies a group-wide op on this replica. The caller has checked `is_group_wide`.
pub fn apply(state: &GroupState, op: &Op, position: Position, reply: &mut Reply) -> Result<(), DamagedBody> {
    match op.code {
        OpCode::FOUND => found(state, OpReader::new(&op.body).bytes()?)?,
        // A step of a move has no bound. `Group::spend_on_page` has taken the memory for its keys from the credit.
        OpCode::MOVE => meter::set_aside(|| move_op::apply(state, op, position))?,
        OpCode::FOLLOW => following::apply(state, op, position)?,
        OpCode::REPLAY => (),
        OpCode::PAUSE => pause::apply(state, op)?,
        OpCode::REWIND => rewind(state, Timestamp(OpReader::new(&op.body).i64()?)),
        // § The keys of a slot that waits for a move's outcome would survive the flush. So do nothing; the empty reply
        // causes a retry.
        OpCode::FLUSH | OpCode::FLUSH_ALL if state.read_slots(|slots| slots.unsettled_count() > 0) => return Ok(()),
        OpCode::FLUSH => {
            KeySlot::all().for_each(|key_slot| state.keyspace.flush_database(key_slot, op.database, position));
            state.keyspace.record_flush(Some(op.database));
        }
        OpCode::FLUSH_ALL => {
            KeySlot::all().for_each(|key_slot| state.keyspace.flush(key_slot, position));
            state.keyspace.record_flush(None);
        }
        OpCode::FLUSH_SLOTS => return flush_slots(state, op, position, reply),
        other => unreachable!("{other:?} is no group-wide op"),
    }
    reply.ok();
    Ok(())
}

fn flush_slots(state: &GroupState, op: &Op, position: Position, reply: &mut Reply) -> Result<(), DamagedBody> {
    let mut body = OpReader::new(&op.body);
    let bitmap = body.bytes()?;
    let flags = body.u8()?;
    let database = (flags & ALL_DATABASES == 0).then_some(op.database);
    let flush = |key_slot| state.keyspace.flush_in(key_slot, database, position);
    let is_named = |key_slot: KeySlot| bitmap[key_slot.index() / 8] & (1 << (key_slot.index() % 8)) != 0;
    if bitmap.len() != KEY_SLOT_COUNT / 8 {
        let named = slots_in(bitmap)?;
        // § All or nothing, so that the proposer knows which slots are empty.
        if !state.read_slots(|slots| named.iter().all(|slot| slots.owns(slot))) {
            return Ok(());
        }
        named.iter().flat_map(Slot::key_slots).for_each(flush);
    } else if flags & BY_HASH != 0 {
        state.keyspace.flush_by_hash(&is_named, database, position);
    } else {
        KeySlot::all().filter(|key_slot| is_named(*key_slot)).for_each(flush);
    }
    state.keyspace.record_flush(database);
    reply.ok();
    Ok(())
}

/// Sets back the clock of a group whose expiry times are those of a source, if it is ahead of the source's clock.
///
/// § This is the only way for a stamp to fall, and it does nothing in a group that takes writes or is sealed. A clock
/// that follows a source deletes no key, and it never falls below the stamps with which the source has deleted keys.
fn rewind(state: &GroupState, stamp: Timestamp) {
    let pair = state.following.lock().pair.clone();
    if pair.mode.is_standby() || state.keyspace.is_expiry_suspended() {
        let stamp = pair.tracks.iter().map(|(_, track)| track.stamp).fold(stamp, Timestamp::max);
        state.rewind_stamp(stamp.min(state.stamp()));
        state.keyspace.rewind_access_clock(state.stamp());
        // The search indexes have dropped the documents that seemed due.
        state.keyspace.mark_all_stale();
    }
}

fn found(state: &GroupState, bitmap: &[u8]) -> Result<(), DamagedBody> {
    let named = slots_in(bitmap)?;
    if !state.applied().founded {
        let given = state.update_slots(|slots| slots.found(named.iter()));
        given.into_iter().for_each(|slot| state.keyspace.set_state(slot, SlotState::Owned));
        state.note_slots();
        state.update_applied(|applied| applied.founded = true);
    }
    Ok(())
}

#[cfg(test)]
mod tests {
    use std::sync::Arc;

    use kvorum_keyspace::{HashSecret, Keyspace};
    use kvorum_topology::{GroupId, ReplicaId};

    use super::*;
    use crate::state_machine::tracks::{Mode, Track};

    #[test]
    fn only_a_group_that_follows_is_rewound_and_never_below_its_sources_stamp() {
        let standby = Mode::Standby { is_at_origins: false };
        for (mode, asked, expected) in
            [(Mode::Writable, 500, 900), (standby, 500, 500), (standby, 100, 300), (standby, 950, 900)]
        {
            let state = GroupState::new(GroupId(1), ReplicaId(1), 0, Keyspace::new(HashSecret([0; 4])), None);
            state.advance_stamp(1, Timestamp(900));
            state.update_following(|following| {
                let pair = Arc::make_mut(&mut following.pair);
                pair.mode = mode;
                pair.tracks.push((GroupId(1), Track { stamp: Timestamp(300), ..Track::default() }));
            });
            rewind(&state, Timestamp(asked));
            assert_eq!(state.stamp(), Timestamp(expected), "{mode:?} to {asked}");
        }
    }
}
