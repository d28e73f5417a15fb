//! The reservation that covers the allocations of one job of the search engine. It grows in batches.
//!
//! The bytes spent so far are settled before each new batch. From then on the node's measured memory use accounts for
//! them, so errors of the engine's estimates do not add up.

use std::cell::{Cell, RefCell};
use std::sync::Arc;

use kvorum_runtime::ledger::{ASKED_BYTES_MIN, Ledger, Part, Reservation};
use kvorum_search::{Allowance, Shortage};

/// Each extension of the reservation adds this much beyond the need, so that the ledger is not asked for every
/// allocation.
const BATCH_BYTES: usize = 256 << 10;

pub struct MemoryBudget {
    reservation: RefCell<Reservation>,
    spent_bytes: Cell<usize>,
    /// How much may be spent without asking the ledger.
    left_bytes: Cell<usize>,
}

impl MemoryBudget {
    /// Starts with `ASKED_BYTES_MIN` to spend, so that a small job never asks the ledger.
    pub fn new(ledger: &Arc<Ledger>) -> Self {
        Self { left_bytes: Cell::new(ASKED_BYTES_MIN as usize), ..Self::empty(ledger) }
    }

    /// Starts with nothing to spend. This is for small jobs that repeat and keep their memory.
    pub(crate) fn empty(ledger: &Arc<Ledger>) -> Self {
        Self { reservation: Reservation::new(ledger, Part::Search).into(), spent_bytes: 0.into(), left_bytes: 0.into() }
    }

    pub fn spent_bytes(&self) -> usize {
        self.spent_bytes.get()
    }
}

impl Allowance for MemoryBudget {
    fn reserve(&self, bytes: usize) -> Result<(), Shortage> {
        if bytes <= self.left_bytes.get() {
            return Ok(());
        }
        let mut reservation = self.reservation.borrow_mut();
        let spent_bytes = self.spent_bytes.get();
        reservation.record(spent_bytes as u64);
        let is_granted = reservation.try_resize((spent_bytes + bytes + BATCH_BYTES) as u64);
        self.left_bytes.set(if is_granted { bytes + BATCH_BYTES } else { 0 });
        if is_granted { Ok(()) } else { Err(Shortage(bytes)) }
    }

    fn spend(&self, bytes: usize) -> Result<(), Shortage> {
        self.reserve(bytes)?;
        self.left_bytes.set(self.left_bytes.get() - bytes);
        self.spent_bytes.set(self.spent_bytes.get() + bytes);
        Ok(())
    }
}
