//! Keeps a standby's batches within the memory of its nodes.
//!
//! The length of an op says little about its memory: a short APPEND fetches a whole cold string. So a batch ends where
//! the quick bounds of its ops would exceed a part of the credit.

use std::sync::Arc;

use kvorum_command::{Forecast, Outline, WorstCase};
use kvorum_runtime::ledger::{Part, Reservation};

use crate::credit::needed_bytes;
use crate::replica::handle::Group;

/// A batch may always need this much, however low the credit is. Every node's working memory covers it.
const NEEDED_BYTES_MIN: u64 = 2 << 20;

/// Sums the worst-case allocations of one batch's ops.
pub struct BatchSizer {
    group: Arc<Group>,
    forecast: Forecast,
    worst_case: WorstCase,
    needed_bytes_max: u64,
    /// The length of a batch's ops should not exceed this.
    pub logged_bytes_max: usize,
}

/// While this lives, the group's nodes spill strings and drop spare log to free memory for a batch that waits.
pub struct BatchWant {
    group: Arc<Group>,
    _local: Reservation,
}

impl BatchSizer {
    pub fn new(group: &Arc<Group>) -> Self {
        let credit_bytes = group.memory.headroom(group.id()).credit_bytes();
        Self {
            group: group.clone(),
            forecast: Forecast::new(group.state.present_level(), []),
            worst_case: WorstCase::default(),
            needed_bytes_max: (credit_bytes / 2).max(NEEDED_BYTES_MIN),
            logged_bytes_max: (credit_bytes / 32).clamp(16 << 10, 256 << 10) as usize,
        }
    }

    /// Adds the op. False if the batch then needs too much memory.
    pub fn add(&mut self, op: Outline<'_>) -> bool {
        self.worst_case = self.worst_case.then(self.forecast.add(op, self.group.keyspace()));
        needed_bytes(self.worst_case) <= self.needed_bytes_max
    }
}

impl BatchWant {
    /// Asks the group's nodes to free memory for `ops`, a batch that cannot be divided any further.
    pub fn new(group: &Arc<Group>, ops: &[u8]) -> Self {
        let memory = &group.memory;
        let mut sizer = BatchSizer::new(group);
        sizer.forecast.count_all_words();
        for op in Outline::all(ops) {
            sizer.add(op);
        }
        let bytes = needed_bytes(sizer.worst_case).min(memory.headroom(group.id()).hoped_bytes());
        let mut local = Reservation::new(&memory.ledger, Part::Writes);
        local.evict_for(bytes);
        memory.credit.want(group.id(), bytes);
        memory.refresh();
        memory.report_due.notify_one();
        Self { group: group.clone(), _local: local }
    }
}

impl Drop for BatchWant {
    fn drop(&mut self) {
        self.group.memory.credit.want(self.group.id(), 0);
        self.group.memory.report_due.notify_one();
    }
}
