//! The ops in a standby's log, and what the changes of `tracks.rs` do to the keys.
//!
//! An entry of the link holds the source's ops or the pages of a copy, and ends with a FOLLOW op that has its changes.
//! A page is a MOVE op with an empty step. The source's ops are unchanged, behind a REPLAY op with this body:
//!
//! ```text
//! stamp i64 | sequence number i64 | level u32 | number of the next op u32 | clock offset i64, unless it is 0
//! ```
//!
//! § They are applied with these facts of their first run, so expiry and random choices repeat exactly. Any other op
//! does nothing in a group that is sealed or a standby, not even the removal of a key that a reader has found due.

use std::sync::Arc;
use std::sync::atomic::AtomicBool;
use std::sync::atomic::Ordering::Relaxed;

use bytes::BytesMut;
use kvorum_command::op::{self, DamagedBody, EntryFacts, Op, OpCode, OpReader, OpWriter};
use kvorum_keyspace::{Position, SlotState};
use kvorum_protocol::slot::{KeySlot, Slot, SlotSet};
use kvorum_runtime::clock::{ClockOffset, Timestamp};
use kvorum_topology::Topology;

use crate::state_machine::group_op::plan_flush_with;
use crate::state_machine::group_state::GroupState;
use crate::state_machine::tracks::{LogPlace, PairChange, Track};

/// What the node's topology demands of its replicas. § A new or reset group obeys it before it has logged its role.
#[derive(Debug, Default)]
pub struct PairDuties {
    /// `standby-log-bytes`.
    log_bytes: u64,
    has_standby: AtomicBool,
    pub(crate) is_read_only: AtomicBool,
    pub(crate) is_standby: AtomicBool,
}

/// The ops of one entry of a standby.
#[derive(Debug, Default)]
pub struct StandbyOps {
    pub bytes: BytesMut,
    pub has_transaction: bool,
    /// The facts and the number that the next op would get.
    next: Option<(EntryFacts, u32)>,
}

impl PairDuties {
    pub fn new(log_bytes: u64) -> Self {
        Self { log_bytes, ..Self::default() }
    }

    pub fn follow(&self, topology: &Topology) {
        self.has_standby.store(topology.pairing().has_standby, Relaxed);
        self.is_read_only.store(topology.is_read_only(), Relaxed);
        self.is_standby.store(topology.is_read_only() && topology.pairing().source().is_some(), Relaxed);
    }

    /// How much log each replica should keep if it has the space.
    pub(crate) fn wanted_log_bytes(&self) -> u64 {
        if self.has_standby.load(Relaxed) { self.log_bytes } else { 0 }
    }
}

impl StandbyOps {
    /// Adds an encoded op, which had this `number` in the source's entry.
    pub fn push_replayed(&mut self, entry: EntryFacts, number: u32, code: OpCode, op: &[u8]) {
        // Basic ops draw no random numbers, so a gap ahead of a SET needs no REPLAY.
        let kept = self.next.filter(|(facts, next)| *facts == entry && (*next == number || code.is_basic()));
        if kept.is_none() {
            self.push(OpCode::REPLAY, KeySlot::of_key(b""), &|writer| {
                writer.i64(entry.stamp.0);
                writer.i64(entry.seq.cast_signed());
                writer.u32(entry.level.into());
                writer.u32(number);
                if entry.offset != ClockOffset::NONE {
                    writer.i64(entry.offset.0);
                }
            });
        }
        // After a large op, leave space in the buffer for the changes, or appending them would double it.
        self.bytes.reserve(op.len() + op.len() / 64);
        self.bytes.extend_from_slice(op);
        self.next = Some((entry, kept.map_or(number, |(_, next)| next).wrapping_add(1)));
    }

    /// Empties one database or all of them.
    pub fn push_flush(&mut self, slots: SlotSet, database: Option<u8>) {
        let key_slots = KeySlot::all().filter(|key_slot| slots.contains(key_slot.slot())).collect();
        self.push(OpCode::FLUSH_SLOTS, KeySlot::of_key(b""), &|writer| {
            writer.set_database(database.unwrap_or(0));
            plan_flush_with(&key_slots, database.is_none().into(), writer);
        });
    }

    pub fn push_page(&mut self, slot: Slot, page: &[u8]) {
        self.push(OpCode::MOVE, slot.key_slot_bounds().0, &|writer| {
            writer.bytes(&[]);
            writer.bytes(page);
        });
    }

    fn push(&mut self, code: OpCode, key_slot: KeySlot, body: &dyn Fn(&mut OpWriter<'_>)) {
        self.next = None;
        let write = |writer: &mut OpWriter<'_>| {
            body(writer);
            Ok(())
        };
        op::encode(&mut self.bytes, code, key_slot, write).expect("the body cannot fail");
    }
}

/// The facts for the ops behind a REPLAY op, of which the first has the number `next_op` in this log.
pub(super) fn replayed_facts(op: &Op, next_op: u32) -> Result<EntryFacts, DamagedBody> {
    let mut body = OpReader::new(&op.body);
    let stamp = Timestamp(body.i64()?);
    let seq = body.i64()?.cast_unsigned();
    let level = body.u32()?.try_into().map_err(|_| DamagedBody)?;
    let op_shift = body.u32()?.wrapping_sub(next_op);
    let offset = if body.is_empty() { ClockOffset::NONE } else { ClockOffset(body.i64()?) };
    Ok(EntryFacts { stamp, offset, seq, level, op_shift })
}

pub(super) fn apply(state: &GroupState, changes: &[PairChange], position: Position) {
    let keyspace = &state.keyspace;
    let before = state.following.lock().pair.clone();
    let mut pair = (*before).clone();
    for change in changes {
        pair.apply(change);
        if let PairChange::Turn { generation, mode } = *change {
            let place = LogPlace { index: position.index, term: None };
            let table = state.read_slots(Clone::clone);
            pair.turn(generation, mode, Track { place, stamp: state.stamp(), table, seal: None });
        } else if let PairChange::Loaded { head, .. } = change {
            state.advance_stamp(position.index, head.stamp);
        }
    }
    // § A key that has expired at the source stays expired after a promotion.
    if let Some(stamp) = pair.tracks.iter().map(|(_, track)| track.stamp).max() {
        state.advance_stamp(position.index, stamp);
    }
    let missed = before.missing_slots();
    let missing = pair.missing_slots();
    // § Clients must not mistake a part of a copy for all of it after a forced promotion.
    let unfinished = (before.mode.is_standby() && !pair.mode.is_standby()).then_some(missed);
    unfinished.into_iter().for_each(|slots| pair.trailer.emptied_slots = slots);
    let cleared =
        changes.iter().filter_map(|change| if let PairChange::Clear(slots) = change { Some(*slots) } else { None });
    state.lacks_snapshot.fetch_or(!missing.is_empty(), Relaxed);
    missing.without(&missed).iter().for_each(|slot| keyspace.hide(slot));
    for slots in cleared.chain(unfinished).filter(|slots| !slots.is_empty()) {
        slots.iter().for_each(|slot| keyspace.clear_slot(slot, position));
        keyspace.record_flush(None);
    }
    missed.without(&missing).iter().for_each(|slot| keyspace.set_state(slot, SlotState::Owned));
    state.update_following(|following| following.pair = Arc::new(pair));
    if missed != missing {
        state.note_slots();
    }
}
