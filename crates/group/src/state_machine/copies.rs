//! Finds the memory for the copies that an entry makes of shared values (`command/copies.rs`). Hot path.
//!
//! § If the copies do not fit, the holders of the old versions must release them, and apply waits. Each capture saves
//! those values at once and passes them on first, and a move sends them anew. No new holder takes them meanwhile. This
//! rule covers deletions too, and the entries that a leader has admitted itself.
//!
//! § Apply takes the values back, and never goes on without memory:
//!
//! | after | apply |
//! |---|---|
//! | `READ_PATIENCE` | revokes the jobs of the group's reads, which run again (`command/spec/job.rs`) |
//! | `PATIENCE` | abandons the captures (`ledger/transfers.rs`), and closes clients whose replies hold strings |
//! | `RELEASE_TIME` more | waits as for any other memory (`apply_memory.rs`) |
//!
//! Other holders cannot release a value until apply goes on. So apply first empties the proposer's overlay
//! (`proposal/overlay.rs`), and the copy of an index's document is part of the op's own bound.
//!
//! § Two keys share a value after a COPY, on every replica alike, so waiting for that holder would stop the group.
//! Those bytes count as data already, and once the other holders have gone, apply copies them without a claim.

use std::io;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, AtomicU64, Ordering::SeqCst};
use std::time::Duration;

use kvorum_command::{Copies, Job, Outline, Precision, Revocation};
use kvorum_keyspace::SnapshotCapture;
use kvorum_protocol::slot::KeySlot;
use kvorum_raft::{Batch, Entry, batch, blocking};
use kvorum_runtime::ledger::PINNED_TIME_MAX;
use kvorum_runtime::planted::{self, Bug};
use openraft::EntryPayload;
use parking_lot::Mutex;
use tokio::time::Instant;

use crate::state_machine::apply::{APPLIED_AT_ONCE, is_long_to_size};
use crate::state_machine::apply_memory::{Claim, Thread};
use crate::state_machine::group_state::GroupState;

/// How long the group's writes wait for the reads that hold their values. A shorter time repeats reads that were about
/// to finish, and a longer one stalls the writes for longer.
const READ_PATIENCE: Duration = Duration::from_millis(500);
/// The same for transfers and unsent replies, which cost far more to take back.
const PATIENCE: Duration = PINNED_TIME_MAX;
/// The time that an abandoned transfer or a closed client gets to release its values.
const RELEASE_TIME: Duration = Duration::from_secs(1);
/// `Copies::shared_bytes` counts a value once for each of the entry's keys that shares it. That is at most this many
/// times the bytes that COPY has shared, since one of those keys is the source.
const SHARED_COUNT_MAX: u64 = 2;
/// Copies may use the reserve, as deletions may, but must leave `1 / KEPT_RESERVE_PART` of it in critical free memory.
/// Keeping more makes writes wait for captures sooner, and keeping less leaves no memory for the entry itself.
const KEPT_RESERVE_PART: u64 = 4;
/// Without a capture, copies up to this size are made at once. They are not worth waiting for a holder that may not
/// exist. No memory is claimed for them, so the size must be small beside the reserve.
const SMALL_BYTES_MAX: u64 = 256 << 10;

/// The holders of the group's values, and the flags by which apply tells them that it lacks memory for copies.
#[derive(Debug, Default)]
pub(super) struct CopyWait {
    is_short_of_memory: AtomicBool,
    is_overdue: AtomicBool,
    /// The jobs of the group's reads. Some have ended.
    jobs: Mutex<Vec<Revocation>>,
    /// How much sharing between keys has been ended by entries without a claim.
    unshared_bytes: AtomicU64,
}

/// The memory claimed for an entry's copies. The caller keeps it until the entry is applied.
#[derive(Default)]
pub(super) struct CopyClaim<'a> {
    _claim: Claim<'a>,
    _unsharing: Option<Unsharing<'a>>,
    _lack: Option<Lack<'a>>,
}

/// An entry that copies what keys share. Dropping this counts how much it has copied, which can be far below its bound.
struct Unsharing<'a> {
    state: &'a GroupState,
    copies: Arc<Copies>,
    shared_bytes: u64,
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
    /// § Call this for the job of every read of this group, so that apply can revoke it.
    pub fn register_job(&self, job: &Job) {
        let mut jobs = self.apply_memory.copies.jobs.lock();
        if jobs.len() == jobs.capacity() {
            jobs.retain(|job| !job.has_ended());
            let count = jobs.len();
            jobs.reserve(count);
        }
        jobs.push(job.revocation());
    }

    /// Revokes the jobs that are registered now, and returns them. Blocks.
    pub fn revoke_jobs(&self) -> Vec<Revocation> {
        let mut jobs = std::mem::take(&mut *self.apply_memory.copies.jobs.lock());
        jobs.retain(|job| !job.has_ended());
        self.metrics.revoked_reads.increment(jobs.len() as u64);
        jobs.iter().for_each(Revocation::revoke);
        jobs
    }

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
            let state = self.clone();
            let batch = batch.clone();
            move || state.copies_of(&batch, precision)
        };
        let quick = find(Precision::Quick);
        let copies = if is_long_to_size(batch, extra_ops) { blocking(quick).await? } else { quick() };
        if let Some(claim) = self.claim_for_copies(copies.bytes()) {
            return Ok(CopyClaim { _claim: claim, ..CopyClaim::default() });
        }
        let copies = blocking(find(Precision::Exact { bytes_max: 0 })).await?;
        if let Some(claim) = self.claim_for_copies(copies.bytes()) {
            return Ok(CopyClaim { _claim: claim, ..CopyClaim::default() });
        }
        // § Set the flag before the captures are asked to release, so that a snapshot which begins later sees it.
        self.apply_memory.copies.is_short_of_memory.store(true, SeqCst);
        let lack = Lack(&self.apply_memory.copies);
        let claim = self.await_holders(Arc::new(copies), entry).await?;
        self.end_wait_for_memory();
        Ok(CopyClaim { _lack: Some(lack), ..claim })
    }

    async fn await_holders(self: &Arc<Self>, copies: Arc<Copies>, entry: &Entry) -> io::Result<CopyClaim<'_>> {
        // New reads of these buckets go through the log, and so come after the entry.
        let mut key_slots: Vec<KeySlot> = copies.addresses().map(|address| address.key_slot).collect();
        key_slots.dedup();
        let _isolation = self.keyspace.isolate(key_slots);
        self.overlay.lock().release(&self.keyspace);
        let began = Instant::now();
        let ledger = &self.apply_memory.ledger;
        let mut has_asked = false;
        let mut revoked = None::<Vec<Revocation>>;
        let mut has_closed = false;
        let mut demand = None;
        let mut _wait = None;
        loop {
            let have_reads_ended = revoked.as_ref().is_some_and(|jobs| jobs.iter().all(Revocation::has_ended));
            let state = self.clone();
            let shared = copies.clone();
            let must_ask = !std::mem::replace(&mut has_asked, true);
            let shared_bytes = move || {
                shared.addresses().filter(|_| must_ask).for_each(|address| state.keyspace.ask_to_release(address));
                state.keyspace.reclaim(usize::MAX);
                shared.shared_bytes(&state.keyspace)
            };
            let bytes = blocking(shared_bytes).await?;
            let has_captures = self.keyspace.has_old_versions();
            if let Some(claim) = self.claim_for_copies(bytes) {
                return Ok(CopyClaim { _claim: claim, ..CopyClaim::default() });
            }
            if (bytes <= SMALL_BYTES_MAX && !has_captures) || self.refilled.takes(entry.log_id) {
                return Ok(CopyClaim::default());
            }
            let waited = began.elapsed();
            let in_vain = waited.checked_sub(PATIENCE + RELEASE_TIME);
            let have_others_gone = have_reads_ended && !has_captures && !copies.has_strings();
            if (have_others_gone || in_vain.is_some()) && bytes <= self.shared_between_keys_bytes() {
                let unsharing = Unsharing { state: self, copies, shared_bytes: bytes };
                return Ok(CopyClaim { _unsharing: Some(unsharing), ..CopyClaim::default() });
            }
            if waited >= READ_PATIENCE && revoked.is_none() {
                let state = self.clone();
                revoked = Some(blocking(move || state.revoke_jobs()).await?);
            }
            if waited >= PATIENCE && copies.has_strings() && !std::mem::replace(&mut has_closed, true) {
                ledger.demand_unpinning();
            }
            if waited >= PATIENCE && has_captures && demand.is_none() {
                tracing::warn!(group = %self.id, bytes, "a write has no memory to copy what transfers hold, so they are abandoned");
                self.apply_memory.copies.is_overdue.store(true, SeqCst);
                demand = Some(ledger.demand_release());
            }
            if let Some(waited) = in_vain {
                if planted::is(Bug::ApplyOverdraws) {
                    return Ok(CopyClaim::default());
                }
                self.note_wait_for_memory(waited, bytes);
            }
            demand.take_if(|_| !has_captures);
            _wait = has_captures.then(|| ledger.await_release());
            ledger.note_awaited();
            self.apply_memory.sleep(Thread::Worker).await?;
        }
    }

    /// An upper bound of `Copies::shared_bytes`, if only keys share the values.
    fn shared_between_keys_bytes(&self) -> u64 {
        let unshared_bytes = self.apply_memory.copies.unshared_bytes.load(SeqCst);
        (SHARED_COUNT_MAX * self.keyspace.shared_bytes_max()).saturating_sub(unshared_bytes)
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

impl Drop for Unsharing<'_> {
    fn drop(&mut self) {
        let bytes = self.shared_bytes.saturating_sub(self.copies.shared_bytes(&self.state.keyspace));
        self.state.apply_memory.copies.unshared_bytes.fetch_add(bytes, SeqCst);
    }
}

impl Drop for Lack<'_> {
    fn drop(&mut self) {
        self.0.is_overdue.store(false, SeqCst);
        self.0.is_short_of_memory.store(false, SeqCst);
    }
}
