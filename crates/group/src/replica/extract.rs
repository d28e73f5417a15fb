//! Reads a replica's committed entries for a group of a standby, and leaves out what does not concern its slots.
//!
//! ```text
//! entry:  index u64 | term u64 | stamp i64 | seq u64 | level u16 | clock offset i64, from level 8 on
//!         | isolated u8 | count u32 | (number u32 | op) ...
//! ```
//! Integers are little-endian. Entries without such ops are left out, apart from the last. Steps of slot moves come
//! without their pages, since the standby has the keys.

use std::collections::VecDeque;
use std::sync::atomic::Ordering::Relaxed;
use std::time::Duration;

use bytes::{Buf, BufMut, Bytes, BytesMut};
use kvorum_command::Outline;
use kvorum_command::op::{EntryFacts, HEADER_BYTES, OpCode};
use kvorum_protocol::slot::SlotSet;
use kvorum_raft::Entry;
use kvorum_raft::batch::{self, BatchKind};
use kvorum_raft::log::READ_BYTES_MAX;
use kvorum_runtime::clock::{ClockOffset, Timestamp};
use kvorum_runtime::feature::Formerly;
use kvorum_runtime::ledger::{Part, Reservation};
use openraft::EntryPayload;
use serde::{Deserialize, Serialize};
use tokio::time::Instant;

use crate::replica::handle::Group;
use crate::state_machine::{Anchor, LogPlace, Track};

const READ_TIME_MAX: Duration = Duration::from_millis(100);
/// A longer op is not copied.
const COPIED_BYTES_MAX: usize = 256 << 10;
/// The memory of a log on disk: its index has 32 bytes for each entry, and may be half empty.
const INDEX_BYTES_PER_ENTRY: u64 = 64;

pub struct Extract {
    pub parts: VecDeque<Bytes>,
    /// § The last entry that a client may know of, under a confirmed leadership. `None` from another replica.
    pub commit_index: Option<u64>,
    /// Further entries are ready.
    pub is_cut: bool,
    /// The last entry that has a nonce.
    pub anchor: Option<Anchor>,
    pub reservation: Reservation,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize, thiserror::Error)]
pub enum SupplyError {
    #[error("a group of the source has no leader that answers")]
    Unavailable,
    #[error("the source is short of memory")]
    Memory,
    #[error("the source no longer has the entries that the standby needs")]
    Purged,
    #[error("the source has lost writes that this standby has")]
    Diverged,
    #[error("the source follows a Redis; the standby begins when that migration has ended")]
    Following,
    #[error("the source has dropped a transfer, because it restarted or its writes needed the memory")]
    Dropped,
}

/// An entry of an extract.
#[derive(Debug, Clone, Copy)]
pub struct ExtractedEntry<'a> {
    pub place: LogPlace,
    pub facts: EntryFacts,
    pub is_isolated: bool,
    ops: &'a [u8],
}

#[derive(Default)]
struct Encoder {
    parts: VecDeque<Bytes>,
    open: BytesMut,
    /// The size of the entries that `parts` keep alive.
    shared_bytes: usize,
    stamp: Timestamp,
    anchor: Option<Anchor>,
    /// Where the last entry begins in `open`, if it has no ops.
    empty_at: Option<usize>,
}

impl Group {
    /// Where this leader's log stands, for a standby that is about to copy its slots.
    pub async fn present_track(&self) -> Result<Track, SupplyError> {
        self.read_index().await.map_err(|_| SupplyError::Unavailable)?;
        let _turn = self.state.apply_turn.acquire().await;
        let state = &self.state;
        if state.keyspace.is_expiry_suspended() {
            return Err(SupplyError::Following);
        }
        // The rest may be ahead of this entry, since a repeated step of a move does nothing.
        let read = || {
            let last = state.last_handed_over().filter(|_| state.is_founded() && !self.pair().mode.is_standby())?;
            let place = LogPlace { index: last.index, term: Some(last.leader_id.term) };
            Some(Track {
                place,
                stamp: state.stamp(),
                table: state.read_slots(Clone::clone),
                seal: self.pair().mode.seal(),
            })
        };
        state.progress.read_outside_installs(read).flatten().ok_or(SupplyError::Unavailable)
    }

    /// The entries behind `after`. They end with the entry that reaches `bytes_max`.
    pub async fn extract(&self, after: LogPlace, slots: SlotSet, bytes_max: usize) -> Result<Extract, SupplyError> {
        let log = &self.log;
        let progress = &self.state.progress;
        let is_confirmed = self.leads() && self.await_fills().await.is_ok() && self.confirms_leadership().await;
        let commit_index =
            progress.begun().max(self.state.applied_id()).filter(|_| is_confirmed).map(|last| last.index);
        let applied = progress.read_outside_installs(|| self.applied_index()).ok_or(SupplyError::Unavailable)?;
        let (last, logged) = (commit_index.unwrap_or(applied), log.last_log_id().map_or(0, |last| last.index));
        let differs = log.term_at(after.index).zip(after.term).is_some_and(|(own, theirs)| own != theirs);
        if is_confirmed && (differs || after.index > last.max(logged)) {
            return Err(SupplyError::Diverged);
        } else if differs || after.index > last {
            return Err(SupplyError::Unavailable);
        }
        self.standby_cursors.note_poll(&slots, after.index, Instant::now());
        let mut next = after.index + 1;
        let end = last.min(logged) + 1;
        let began = Instant::now();
        let mut encoder = Encoder::default();
        let mut reservation = Reservation::new(&self.memory.ledger, Part::Transfers);
        while next < end && encoder.bytes() < bytes_max && began.elapsed() < READ_TIME_MAX {
            let entry_bytes = log.entry_bytes(next);
            let is_large = entry_bytes > READ_BYTES_MAX;
            if is_large && next > after.index + 1 {
                break;
            } else if is_large && log.is_on_disk() && !reservation.try_resize(2 * entry_bytes) {
                return Err(SupplyError::Memory);
            }
            let is_purged = || log.purged_index() >= Some(next);
            let entries = log.entries(next, end).await.ok().filter(|entries| !entries.is_empty());
            for entry in
                entries.ok_or_else(|| if is_purged() { SupplyError::Purged } else { SupplyError::Unavailable })?
            {
                // A log in memory shares its entry, and can free the entry once the standby has it.
                if is_large && !log.is_on_disk() && !reservation.try_resize_for_freeing(copied_bytes(&entry)) {
                    return Err(SupplyError::Memory);
                } else if encoder.bytes() < bytes_max {
                    encoder.add(&entry, &slots).ok_or(SupplyError::Unavailable)?;
                    next += 1;
                }
            }
            if next < end {
                tokio::task::yield_now().await;
            }
        }
        reservation.record(encoder.bytes() as u64);
        encoder.parts.push_back(encoder.open.freeze());
        Ok(Extract { parts: encoder.parts, commit_index, is_cut: next < end, anchor: encoder.anchor, reservation })
    }

    /// How much of its newest log this replica keeps for a standby. § That log gives way to the data and to writes,
    /// both in memory and on disk.
    pub(super) fn standby_log_bytes(&self) -> u64 {
        let wanted_bytes = self.state.duties.wanted_log_bytes();
        if wanted_bytes == 0 {
            return 0;
        }
        let balance = self.memory.ledger.balance();
        let unused_bytes =
            balance.hot_capacity_bytes().saturating_sub(balance.data_bytes.saturating_add(balance.wanted_bytes));
        let node_bytes = match balance.is_spent() {
            true => balance.working_bytes / 32,
            false => balance.working_bytes / if balance.is_low() { 8 } else { 4 } + unused_bytes / 4,
        };
        let memory_bytes = node_bytes / self.memory.replica_count().max(1) as u64;
        if !self.log.is_on_disk() {
            return wanted_bytes.min(memory_bytes);
        }
        let entry_bytes = self.log.bytes() / self.log.entry_count().max(1);
        let indexed_bytes = (memory_bytes / INDEX_BYTES_PER_ENTRY).saturating_mul(entry_bytes);
        wanted_bytes.min(indexed_bytes).min(self.state.standby_disk_bytes.load(Relaxed))
    }
}

impl Encoder {
    fn bytes(&self) -> usize {
        self.shared_bytes + self.open.len()
    }

    fn add(&mut self, entry: &Entry, slots: &SlotSet) -> Option<()> {
        let (header, ops) = match &entry.payload {
            EntryPayload::Normal(batch) => batch::decode(batch).map(|(header, ops)| (Some(header), ops)).ok()?,
            EntryPayload::Blank | EntryPayload::Membership(_) => (None, Bytes::new()),
        };
        let is_wanted = |Outline { header, .. }: &Outline<'_>| {
            slots.contains(header.key_slot.slot()) || header.is_joint || header.code.is_group_wide()
        };
        let count = Outline::all(&ops).filter(is_wanted).count();
        self.empty_at.into_iter().for_each(|at| self.open.truncate(at));
        self.empty_at = (count == 0).then_some(self.open.len());
        self.stamp = header.map_or(self.stamp, |header| header.stamp.max(self.stamp));
        self.anchor =
            header.map(|header| Anchor { index: entry.log_id.index, nonce: header.origin.nonce }).or(self.anchor);
        let (seq, level) = header.map_or((0, 0), |header| (header.seq, header.level));
        for number in [entry.log_id.index, entry.log_id.leader_id.term, self.stamp.0.cast_unsigned(), seq] {
            self.open.put_u64_le(number);
        }
        self.open.put_u16_le(level);
        if let Some(header) = header.filter(|_| !Formerly::NoClockOffsets.holds_at(level)) {
            self.open.put_i64_le(header.calibration.offset.0);
        }
        self.open.put_u8(header.is_some_and(|header| header.kind == BatchKind::Isolated).into());
        self.open.put_u32_le(count as u32);
        let mut rest = &ops[..];
        let mut unshared_bytes = ops.len();
        for (op, number) in Outline::all(&ops).zip(0..) {
            let encoded = rest.split_off(..HEADER_BYTES + op.body.len())?;
            if !is_wanted(&op) {
                continue;
            }
            self.open.put_u32_le(number);
            if op.header.code == OpCode::MOVE {
                let step_bytes = 4 + op.words().next()?.len();
                self.open.put_slice(&encoded[..4]);
                self.open.put_u32_le(step_bytes as u32);
                self.open.put_slice(&op.body[..step_bytes]);
            } else if encoded.len() > COPIED_BYTES_MAX {
                self.shared_bytes += self.open.len() + std::mem::take(&mut unshared_bytes);
                self.parts.extend([self.open.split().freeze(), ops.slice_ref(encoded)]);
            } else {
                self.open.put_slice(encoded);
            }
        }
        Some(())
    }
}

impl<'a> ExtractedEntry<'a> {
    /// Takes the first entry off an extract. `None` if it is damaged.
    pub fn take(bytes: &mut &'a [u8]) -> Option<Self> {
        let place = LogPlace { index: bytes.try_get_u64_le().ok()?, term: Some(bytes.try_get_u64_le().ok()?) };
        let stamp = Timestamp(bytes.try_get_i64_le().ok()?);
        let seq = bytes.try_get_u64_le().ok()?;
        let level = bytes.try_get_u16_le().ok()?;
        let offset_ms = if Formerly::NoClockOffsets.holds_at(level) { 0 } else { bytes.try_get_i64_le().ok()? };
        let facts = EntryFacts { stamp, offset: ClockOffset(offset_ms), seq, level, op_shift: 0 };
        let is_isolated = bytes.try_get_u8().ok()? != 0;
        let count = bytes.try_get_u32_le().ok()?;
        let ops = *bytes;
        (0..count).try_for_each(|_| take_op(bytes).map(drop))?;
        Some(Self { place, facts, is_isolated, ops: &ops[..ops.len() - bytes.len()] })
    }

    /// Each op with its number and its bytes.
    pub fn ops(mut self) -> impl Iterator<Item = (u32, Outline<'a>, &'a [u8])> {
        std::iter::from_fn(move || take_op(&mut self.ops))
    }

    pub fn op_bytes(self) -> usize {
        self.ops.len()
    }
}

/// The most bytes of `entry` that an extract copies.
fn copied_bytes(entry: &Entry) -> u64 {
    let EntryPayload::Normal(batch) = &entry.payload else { return 0 };
    let ops = batch::decode(batch).map(|(_, ops)| ops).unwrap_or_default();
    let sizes = Outline::all(&ops).map(|op| HEADER_BYTES + op.body.len());
    sizes.map(|bytes| size_of::<u32>() + if bytes > COPIED_BYTES_MAX { 0 } else { bytes }).sum::<usize>() as u64
}

fn take_op<'a>(bytes: &mut &'a [u8]) -> Option<(u32, Outline<'a>, &'a [u8])> {
    let number = bytes.try_get_u32_le().ok()?;
    let op = Outline::all(bytes).next()?;
    Some((number, op, bytes.split_off(..HEADER_BYTES + op.body.len())?))
}
