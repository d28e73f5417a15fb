//! The exports of a slot that is being sent (`sending.rs`), and the memory that they cost.
//!
//! § A write to an exported sub-table copies it, so one entry of small writes or evictions can copy a whole slot. Apply
//! cannot wait for the move. The writer that finds no room therefore drops the exports itself, and the attempt fails.

use std::sync::Arc;

use kvorum_keyspace::{BucketExport, Delta, ExportHolder, Keyspace};
use kvorum_protocol::slot::{KeySlot, Slot};
use kvorum_runtime::ledger::{Ledger, TransferGrant};
use parking_lot::Mutex;

/// Copies up to this part of the working room never end an attempt.
const ASSURED_PART: u64 = 32;

pub(super) struct Exports {
    slot: Slot,
    ledger: Arc<Ledger>,
    held: Mutex<Option<Exported>>,
}

pub(super) struct Exported {
    /// For each bucket, the export that the target already has.
    pub sent: Vec<Option<BucketExport>>,
    /// The last delta is being sent. Those of a frozen slot all stay: they hold the last references to overwritten
    /// data, and clients should not wait while that data is freed.
    pub deltas: Vec<Delta>,
    /// The copies of the previous pass and of this one. The originals of earlier copies are free again.
    copied_bytes: [u64; 2],
    grant: TransferGrant,
}

impl Exports {
    pub fn new(slot: Slot, keyspace: &Keyspace, ledger: &Arc<Ledger>) -> Arc<Self> {
        let (sent, grant) = (slot.key_slots().map(|_| None).collect(), TransferGrant::new(ledger, 0, 0));
        let held = Mutex::new(Some(Exported { sent, deltas: Vec::new(), copied_bytes: [0; 2], grant }));
        let exports = Arc::new(Self { slot, ledger: ledger.clone(), held });
        keyspace.watch_copies(Arc::<Self>::downgrade(&exports));
        exports
    }

    /// `None` once the exports are dropped. § `work` must lock no bucket, because a bucket's writer may wait for it.
    pub fn with<T>(&self, work: impl FnOnce(&mut Exported) -> Option<T>) -> Option<T> {
        self.held.lock().as_mut().and_then(work)
    }

    pub fn end_pass(&self) {
        if let Some(held) = &mut *self.held.lock() {
            held.copied_bytes = [held.copied_bytes[1], 0];
            held.grant.advance(0, held.copied_bytes[0]);
        }
    }
}

impl ExportHolder for Exports {
    fn note_copy(&self, key_slot: KeySlot, bytes: usize) {
        if key_slot.slot() == self.slot {
            self.held.lock().take_if(|held| {
                held.copied_bytes[1] += bytes as u64;
                let kept_bytes = held.copied_bytes.iter().sum();
                held.grant.advance(0, kept_bytes);
                kept_bytes > self.ledger.working_bytes() / ASSURED_PART && self.ledger.balance().free_bytes < 0
            });
        }
    }

    fn release(&self, key_slot: KeySlot) {
        self.held.lock().take_if(|_| key_slot.slot() == self.slot);
    }
}
