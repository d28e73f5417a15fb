//! Finds the memory for the copies that an entry makes of shared values (`command/copies.rs`). Hot path.
//!
//! § If the copies do not fit, the holders of the old versions must release them, and apply waits. Each capture saves
//! those values at once and passes them on first, and a move sends them anew. No new holder takes them meanwhile. This
//! rule covers deletions too, and the entries that a leader has admitted itself.
//!
//! § Apply waits only for captures and reads. It abandons the captures that stand still (`ledger/transfers.rs`), or
//! that take longer than `PATIENCE`. Other holders cannot release a value until apply goes on. So apply first empties
//! the proposer's overlay (`proposal/overlay.rs`), and the copy of an index's document is part of the op's own bound.
//! The bytes that a COPY shares already count as data, so copying them needs no further memory.

use std::io;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering::SeqCst};
use std::time::Duration;

use kvorum_command::{Copies, Outline, Precision};
use kvorum_keyspace::SnapshotCapture;
use kvorum_protocol::slot::KeySlot;
use kvorum_raft::{Batch, Entry, batch, blocking};
use openraft::EntryPayload;
use tokio::time::Instant;

use crate::state_machine::apply::{APPLIED_AT_ONCE, is_long_to_size};
use crate::state_machine::apply_memory::{Claim, Thread};
use crate::state_machine::group_state::GroupState;

/// How long the group's writes wait for a capture to pass a value on. A shorter time abandons transfers that are only
/// slow, and a longer one stalls the writes for longer.
const PATIENCE: Duration = Duration::from_secs(5);
/// After this time the entry is applied even without memory for its copies. A read cannot be abandoned, and the holder
/// may not be a read at all. Going on risks exceeding the limit, so the time is far longer than a read should take.
const WAIT_MAX: Duration = Duration::from_secs(30);
/// Copies may use the reserve, as deletions may, but must leave `1 / KEPT_RESERVE_PART` of it in critical free memory.
/// Keeping more makes writes wait for captures sooner, and keeping less leaves no memory for the entry itself.
const KEPT_RESERVE_PART: u64 = 4;
/// Without a capture, copies up to this size are made at once. They are not worth waiting for a holder that may not
/// exist. No memory is claimed for them, so the size must be small beside the reserve.
const SMALL_BYTES_MAX: u64 = 256 << 10;

// Captures are abandoned, which frees their values, before an entry is applied without memory.
const _: () = assert!(PATIENCE.as_millis() < WAIT_MAX.as_millis());

/// Flags by which apply tells the replica's snapshot, and the reads that it answers, that it lacks memory for copies.
#[derive(Debug, Default)]
pub(super) struct CopyWait {
    is_short_of_memory: AtomicBool,
    is_overdue: AtomicBool,
}

/// The memory claimed for an entry's copies. The caller keeps it until the entry is applied.
#[derive(Default)]
pub(super) struct CopyClaim<'a> {
    _claim: Claim<'a>,
    _lack: Option<Lack<'a>>,
}

/// Resets the flags when it is dropped.
struct Lack<'a>(&'a CopyWait);

impl CopyWait {
    /// Whether the next entry, or the one that is being applied, lacks memory for its copies, so that no new holder may
    /// take its values.
    pub fn is_short_of_memory(&self) -> bool {
        self.is_short_of_memory.load(SeqCst)
    }

    /// Whether a snapshot must give up the values that it holds.
    pub fn is_overdue(&self) -> bool {
        self.is_overdue.load(SeqCst)
    }
}

impl GroupState {
    /// Begins a capture without the apply turn. § Returns `None` while apply lacks the memory to copy a value, because
    /// the capture would take that value.
    pub(crate) fn try_begin_capture(&self) -> Option<SnapshotCapture<'_>> {
        let capture = self.keyspace.begin_snapshot();
        (!self.apply_memory.copies.is_short_of_memory()).then_some(capture)
    }

    /// Whether an entry with these `extra_ops` has to check that its copies fit.
    ///
    /// Reads that hold values are not tracked, so a short entry is checked only during a capture or without spare
    /// memory. That is enough: one short entry copies little, and many of them soon use up the spare memory.
    #[inline]
    pub(super) fn may_lack_memory_to_copy(&self, extra_ops: usize) -> bool {
        let spare_bytes = self.keyspace.spare_bytes();
        self.keyspace.bytes() > spare_bytes
            && (extra_ops > APPLIED_AT_ONCE || spare_bytes == 0 || self.keyspace.has_old_versions())
    }

    /// Whether the batch's copies fit even if all its values are shared.
    pub(super) fn has_memory_to_copy(&self, batch: &Batch) -> bool {
        self.claim_for_copies(self.copies_of(batch, Precision::Quick).bytes()).is_some()
    }

    /// Returns when `entry` may be applied. § The caller holds the apply turn, which most captures need to begin.
    pub(super) async fn await_memory_to_copy(
        self: &Arc<Self>,
        entry: &Entry,
        extra_ops: usize,
    ) -> io::Result<CopyClaim<'_>> {
        let EntryPayload::Normal(batch) = &entry.payload else { return Ok(CopyClaim::default()) };
        let find = |precision| {
            let (state, batch) = (self.clone(), batch.clone());
            move || state.copies_of(&batch, precision)
        };
        let quick = find(Precision::Quick);
        let copies = if is_long_to_size(batch, extra_ops) { blocking(quick).await? } else { quick() };
        if let Some(claim) = self.claim_for_copies(copies.bytes()) {
            return Ok(CopyClaim { _claim: claim, _lack: None });
        }
        let copies = blocking(find(Precision::Exact { bytes_max: 0 })).await?;
        if let Some(claim) = self.claim_for_copies(copies.bytes()) {
            return Ok(CopyClaim { _claim: claim, _lack: None });
        }
        // § Set the flag before the captures are asked to release, so that a snapshot which begins later sees it.
        self.apply_memory.copies.is_short_of_memory.store(true, SeqCst);
        let lack = Lack(&self.apply_memory.copies);
        Ok(CopyClaim { _claim: self.await_holders(Arc::new(copies), entry).await?, _lack: Some(lack) })
    }

    async fn await_holders(self: &Arc<Self>, copies: Arc<Copies>, entry: &Entry) -> io::Result<Claim<'_>> {
        // New reads of these buckets go through the log, and so come after the entry.
        let mut key_slots: Vec<KeySlot> = copies.addresses().map(|address| address.key_slot).collect();
        key_slots.dedup();
        let _isolation = self.keyspace.isolate(key_slots);
        self.overlay.lock().release(&self.keyspace);
        let (began, mut demand, mut has_asked) = (Instant::now(), None, false);
        let mut _wait = None;
        loop {
            let (state, copies, must_ask) = (self.clone(), copies.clone(), !std::mem::replace(&mut has_asked, true));
            let shared_bytes = move || {
                copies.addresses().filter(|_| must_ask).for_each(|address| state.keyspace.ask_to_release(address));
                state.keyspace.reclaim(usize::MAX);
                copies.shared_bytes(&state.keyspace)
            };
            let (bytes, has_captures) = (blocking(shared_bytes).await?, self.keyspace.has_old_versions());
            if let Some(claim) = self.claim_for_copies(bytes) {
                return Ok(claim);
            }
            if (bytes <= SMALL_BYTES_MAX && !has_captures) || self.refilled.takes(entry.log_id) {
                return Ok(Claim::default());
            }
            if began.elapsed() >= WAIT_MAX {
                tracing::warn!(group = %self.id, bytes, "a write has waited too long for memory to copy what reads hold");
                return Ok(Claim::default());
            }
            if has_captures && began.elapsed() >= PATIENCE && demand.is_none() {
                tracing::warn!(group = %self.id, bytes, "a write has no memory to copy what transfers hold, so they are abandoned");
                self.apply_memory.copies.is_overdue.store(true, SeqCst);
                demand = Some(self.apply_memory.ledger.demand_release());
            }
            demand.take_if(|_| !has_captures);
            _wait = has_captures.then(|| self.apply_memory.ledger.await_release());
            self.apply_memory.ledger.note_awaited();
            self.apply_memory.sleep(Thread::Worker).await?;
        }
    }

    fn copies_of(&self, batch: &Batch, precision: Precision) -> Copies {
        let Ok((header, ops)) = batch::decode(batch) else { return Copies::default() };
        let mut copies = Copies::of(Outline::all(&ops), &self.keyspace, header.stamp.max(self.stamp()), precision);
        copies.remove_documents();
        copies
    }

    fn claim_for_copies(&self, bytes: u64) -> Option<Claim<'_>> {
        if bytes == 0 {
            return Some(Claim::default());
        }
        self.apply_memory.claim(bytes, self.apply_memory.ledger.balance().reserve_bytes / KEPT_RESERVE_PART)
    }
}

impl Drop for Lack<'_> {
    fn drop(&mut self) {
        self.0.is_overdue.store(false, SeqCst);
        self.0.is_short_of_memory.store(false, SeqCst);
    }
}
