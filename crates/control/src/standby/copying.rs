//! Copies slots from the source when its logs cannot bring them up to date (`group/replica/slot_copy.rs`).
//!
//! § The whole copy is spooled before the old keys are deleted, so the standby loses nothing if the source fails during
//! the transfer. § The copy is newer than the positions of all tracks, so the logs have every later write, even if its
//! slots move at the source. The link's backlog collects the entries meanwhile.

use std::io::{self, Read};
use std::sync::Arc;

use kvorum_command::op::KEY_BYTES_MAX;
use kvorum_group::{CopyHead, GroupState, PairChange};
use kvorum_protocol::slot::{Slot, SlotSet};
use kvorum_raft::blocking;
use kvorum_runtime::ledger::{Part, Reservation};
use kvorum_topology::{GroupId, LinkState};

use super::backlog::Backlog;
use super::copy_memory::SourceSizes;
use super::error::LinkError;
use super::link::HELD_MAX;
use super::loss::reason_of_copy;
use super::planner::{Batch, Planner};
use super::source::Source;
use super::writer::Writer;
use crate::files::Spool;
use crate::plane::{Call, Delay, GroupCall, Label, Piece, RequestTrailer};

/// Pages are added to a batch until it has this size.
const BATCH_BYTES_MIN: usize = 128 << 10;
/// The largest valid page. One change in a page can hold a key of the maximum length, and as many bytes of its value.
const PAGE_BYTES_MAX: usize = 2 * KEY_BYTES_MAX + (1 << 20);

/// The slots that one of the source's groups has sent.
struct Spooled {
    group: GroupId,
    head: CopyHead,
    slots: SlotSet,
    spool: Arc<Spool>,
}

/// Copies all slots that are missing or stale. The planner must have no unlogged batches.
pub(super) async fn copy_wanted(
    source: &mut Source,
    backlog: &Backlog,
    planner: &mut Planner,
    writer: &mut Writer,
) -> Result<(), LinkError> {
    assert!(!planner.has_news(), "a copy begins before the planned batches are logged");
    let mut wanted = planner.state.wanted_slots();
    let state = &planner.state;
    let holders = state.tracks.iter().filter(|(_, track)| wanted.iter().any(|slot| track.table.owns(slot)));
    let holders: Vec<_> = holders.map(|(group, _)| *group).collect();
    // § Old keys are deleted all at once. Otherwise the copy from one of the source's groups could wait for ever for
    // memory that the old keys from another group still occupy.
    let has_old_keys = holds_keys(writer, wanted);
    let has_whole_keys = holds_keys(writer, wanted.without(&state.missing_slots()));
    let reason = reason_of_copy(state);
    let sizes = SourceSizes::ask(source, writer).await?;
    if has_whole_keys {
        sizes.check_capacity(writer, wanted, 0).await?;
    }
    let note_plan = |writer: &Writer, bytes| writer.site.note(writer.group.id(), &|note| note.planned_bytes = bytes);
    note_plan(writer, sizes.bytes_of(planner.own));
    for groups in holders.chunks(if has_old_keys { usize::MAX } else { 1 }) {
        let mut copies = Vec::new();
        let before = wanted;
        for group in groups {
            let copy = receive(*group, wanted, source, backlog, writer).await?;
            wanted = wanted.without(&copy.slots);
            copies.push(copy);
        }
        let slots = before.without(&wanted);
        let bytes = copies.iter().map(|copy| copy.head.bytes).fold(0, u64::saturating_add);
        if has_whole_keys {
            sizes.check_capacity(writer, slots, bytes).await?;
        }
        if !source.is_current() {
            return Err(LinkError::Ended);
        }
        let loaded_bytes: u64 = planner.own.without(&before).iter().map(|slot| writer.group.slot_bytes(slot)).sum();
        let planned = [loaded_bytes, sizes.bytes_of(slots).max(bytes), sizes.bytes_of(wanted)];
        let planned_bytes = planned.into_iter().fold(0, u64::saturating_add);
        note_plan(writer, planned_bytes);
        let slot_count = slots.iter().count();
        tracing::info!(group = %writer.group.id(), slot_count, bytes, reason, "loading a copy from the source");
        planner.anchor(backlog.anchors());
        planner.change(PairChange::Clear(slots));
        writer.write_all(planner.take_batches()).await?;
        for copy in copies {
            load(copy, planned_bytes, source, planner, writer).await?;
        }
    }
    Ok(())
}

fn holds_keys(writer: &Writer, slots: SlotSet) -> bool {
    slots.iter().any(|slot| writer.group.slot_bytes(slot) > 0)
}

async fn receive(
    group: GroupId,
    wanted: SlotSet,
    source: &mut Source,
    backlog: &Backlog,
    writer: &Writer,
) -> Result<Spooled, LinkError> {
    let site = &writer.site;
    let calls = vec![(group, GroupCall::Copy)];
    let bytes_max = site.control.supply.budget_bytes();
    let trailer = RequestTrailer { anchors: backlog.anchors(), lag_ms: None };
    let first = source.call_with(Call::Groups { calls, slots: wanted, bytes_max }, trailer).await?.pieces.pop();
    let Some(Piece { label: Label::Copy(head), mut bytes, mut rest, anchor }) = first.transpose()? else {
        return Err(LinkError::Damaged);
    };
    backlog.note_anchor(group, anchor);
    // Report `Sync` only once the source has answered, because that state blocks a promotion, and the standby of a lost
    // source must remain promotable.
    site.note(writer.group.id(), &|note| (note.state, note.trouble) = (LinkState::Sync, None));
    let named = head.slots.iter().map(|(slot, _)| Slot::new(slot.get()).filter(|slot| wanted.contains(*slot)));
    let slots = named.collect::<Option<_>>().ok_or(LinkError::Damaged)?;
    let spool = Arc::new(Spool::new(site.directory.clone(), site.free_bytes_min));
    let mut reservation = Reservation::new(site.control.replicas.ledger(), Part::Transfers);
    loop {
        reservation.record(bytes.len() as u64);
        let spool = spool.clone();
        blocking(move || spool.write(&bytes)).await.flatten().map_err(LinkError::Spool)?;
        let Some(next) = rest else { break };
        if !writer.group.leads() {
            return Err(LinkError::Ended);
        }
        Piece { bytes, rest, .. } = source.fetch(next).await?;
    }
    spool.close();
    Ok(Spooled { group, head, slots, spool })
}

async fn load(
    Spooled { group, head, slots, spool }: Spooled,
    planned_bytes: u64,
    source: &mut Source,
    planner: &mut Planner,
    writer: &mut Writer,
) -> Result<(), LinkError> {
    let observer = writer.clone();
    let mut reservation = Reservation::new(writer.site.control.replicas.ledger(), Part::Transfers);
    while !spool.figures().is_drained() {
        let spool = spool.clone();
        let state = writer.group.state().clone();
        let batch = blocking(move || next_batch(&spool, slots, &state)).await.flatten().map_err(LinkError::Spool)?;
        // A batch that waited unreserved would pass for overhead, and lower the capacity that it waits for.
        reservation.record(batch.ops.bytes.len() as u64);
        tokio::select! {
            biased;
            written = Box::pin(writer.write_all(vec![batch])) => written?,
            () = Box::pin(await_smaller(planned_bytes, source, &observer)) => return Err(Delay::Memory.into()),
        }
    }
    planner.change(PairChange::Loaded { group, head });
    writer.write_all(planner.take_batches()).await
}

/// Checks every `HELD_MAX` whether a newer, smaller copy would fit, and returns if so. The caller then abandons the
/// batch that is waiting. § Otherwise the spooled copy is kept, since it may be the last that the source sends.
async fn await_smaller(planned_bytes: u64, source: &mut Source, writer: &Writer) {
    loop {
        tokio::time::sleep(HELD_MAX).await;
        if SourceSizes::ask(source, writer).await.is_ok_and(|sizes| sizes.would_relieve(writer, planned_bytes)) {
            return tracing::warn!("a copy lacks memory and has shrunk at the source, so it is taken again");
        }
    }
}

/// Reads the next batch of pages from the spool. Blocks. § The pages are checked here, because a damaged page in the
/// log would stop every replica.
fn next_batch(mut spool: &Spool, slots: SlotSet, state: &GroupState) -> io::Result<Batch> {
    let mut batch = Batch::default();
    let mut page = Vec::new();
    let mut head = [0; 6];
    while batch.ops.bytes.len() < BATCH_BYTES_MIN && !spool.figures().is_drained() {
        spool.read_exact(&mut head)?;
        let [low, high, length @ ..] = head;
        let slot = Slot::new(u16::from_le_bytes([low, high]));
        let length = u32::from_le_bytes(length) as usize;
        let slot =
            slot.filter(|slot| slots.contains(*slot) && length <= PAGE_BYTES_MAX).ok_or(io::ErrorKind::InvalidData)?;
        page.resize(length, 0);
        spool.read_exact(&mut page)?;
        state.keyspace.check_page(slot, &page).map_err(io::Error::other)?;
        batch.ops.push_page(slot, &page);
    }
    Ok(batch)
}
