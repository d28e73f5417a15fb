//! Where a node's memory is, by its ledger: the figures of INFO, MEMORY, the metrics and the status page.

use kvorum_runtime::ledger::{Ledger, Part};
use kvorum_runtime::metrics::NodeMetrics;

use crate::local_node::LocalNode;

/// The limit, the capacity and the free memory are 0 on a node that knows no limit.
#[derive(Debug, Clone, Copy, Default)]
pub struct MemoryFigures {
    pub limit_bytes: u64,
    pub charge_bytes: u64,
    pub capacity_bytes: u64,
    pub free_bytes: u64,
    pub overhead_bytes: u64,
    pub others_bytes: u64,
    pub part_bytes: [u64; Part::ALL.len()],
    pub is_low: bool,
}

impl LocalNode {
    pub fn memory_figures(&self) -> MemoryFigures {
        MemoryFigures::of(self.control.replicas.ledger())
    }
}

impl MemoryFigures {
    pub(crate) fn of(ledger: &Ledger) -> Self {
        let balance = ledger.balance();
        let if_limited = |bytes| if ledger.is_limited() { bytes } else { 0 };
        Self {
            limit_bytes: if_limited(balance.limit_bytes),
            charge_bytes: balance.charge_bytes,
            capacity_bytes: if_limited(balance.expected_capacity_bytes()),
            free_bytes: if_limited(balance.free_bytes.max(0).unsigned_abs()),
            overhead_bytes: balance.overhead_bytes,
            others_bytes: balance.others_bytes,
            part_bytes: balance.part_bytes,
            is_low: balance.is_low(),
        }
    }

    /// The sums, and then the parts.
    pub fn named(&self) -> impl Iterator<Item = (&'static str, u64)> {
        let sums = [
            ("limit", self.limit_bytes),
            ("charge", self.charge_bytes),
            ("capacity", self.capacity_bytes),
            ("free", self.free_bytes),
            ("overhead", self.overhead_bytes),
            ("others", self.others_bytes),
        ];
        sums.into_iter().chain(self.parts())
    }

    pub fn parts(&self) -> impl Iterator<Item = (&'static str, u64)> {
        Part::ALL.map(Part::name).into_iter().zip(self.part_bytes)
    }

    pub(crate) fn set_gauges(&self, node: &NodeMetrics) {
        node.memory_limit_bytes.set(self.limit_bytes as f64);
        node.memory_charge_bytes.set(self.charge_bytes as f64);
        node.memory_capacity_bytes.set(self.capacity_bytes as f64);
        node.memory_free_bytes.set(self.free_bytes as f64);
        node.memory_overhead_bytes.set(self.overhead_bytes as f64);
        self.parts().for_each(|(part, bytes)| NodeMetrics::memory_granted_bytes(part).set(bytes as f64));
    }
}
