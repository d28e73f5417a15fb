//! How many requests this node has served for each slot. `slot_loads.rs` collects these counts from all nodes.

use std::sync::atomic::AtomicU64;
use std::sync::atomic::Ordering::Relaxed;

use kvorum_protocol::slot::{SLOT_COUNT, Slot};
use kvorum_runtime::random;
use parking_lot::Mutex;

/// Requests for each slot that this node has served.
#[derive(Debug)]
pub struct SlotRequests {
    pub counter: u64,
    counts: Box<[AtomicU64]>,
    /// Each slot's requests per second across all nodes, averaged over time by the scheduler. On a node that does not
    /// lead the meta group, this is a copy of the leader's figures.
    pub rates: Mutex<Option<Vec<f64>>>,
}

impl Default for SlotRequests {
    fn default() -> Self {
        let counts = (0..SLOT_COUNT).map(|_| AtomicU64::new(0)).collect();
        Self { counter: random::draw_u64(), counts, rates: Mutex::default() }
    }
}

impl SlotRequests {
    pub fn note(&self, slot: Slot, count: usize) {
        self.counts[slot.index()].fetch_add(count as u64, Relaxed);
    }

    pub fn of(&self, slot: Slot) -> u64 {
        self.counts[slot.index()].load(Relaxed)
    }

    pub fn note_rates(&self, rates: &[f64]) {
        *self.rates.lock() = Some(rates.to_vec());
    }
}
