//! How much memory a node's replicas take.

use std::io;
use std::sync::Arc;
use std::sync::atomic::Ordering;

use kvorum_group::MemoryAccounts;
use kvorum_group::Sweep;
use kvorum_runtime::ledger::{Ledger, ReplicaCounts, limit_for_replicas};
use kvorum_topology::NodeMemory;

use crate::plane::replicas::handle::Replicas;

/// Fails if a node cannot start `count` data replicas, even without their data.
pub(in crate::plane) fn check_replicas_fit(limit_bytes: u64, count: usize) -> io::Result<()> {
    let needed_bytes = limit_for_replicas(count as u64);
    if needed_bytes <= limit_bytes {
        return Ok(());
    }
    Err(io::Error::other(format!(
        "this node has {count} replicas, which need a memory limit of at least {} MiB: raise the limit, or found the \
         cluster with fewer groups",
        needed_bytes.div_ceil(1 << 20)
    )))
}

impl Replicas {
    pub fn ledger(&self) -> &Arc<Ledger> {
        &self.memory.ledger
    }

    pub fn memory_accounts(&self) -> &Arc<MemoryAccounts> {
        &self.memory
    }

    pub fn sweep(&self) -> Option<&Sweep> {
        self.memory.sweep.get().map(Arc::as_ref)
    }

    /// The memory used by the data and indexes of all local replicas, leaders and followers alike, and the limit on it.
    pub fn memory(&self) -> NodeMemory {
        let used_bytes = self.groups().iter().map(|group| group.used_bytes()).sum();
        NodeMemory { used_bytes, max_bytes: self.parameters.tunables().maxmemory_bytes }
    }

    /// How many data replicas fit into this node's memory, beside the data that it may not evict.
    pub(in crate::plane) fn replica_count_max(&self) -> u64 {
        self.ledger().replica_count_max(self.memory.kept_bytes())
    }

    /// Tells the ledger how many data replicas this node has, and is about to get.
    pub(in crate::plane) fn count_replicas(&self) {
        let topology = self.newest_topology();
        let assigned = topology.replicas_on(self.node()).count();
        let share =
            if topology.missing_groups() > 0 { topology.replicas_per_node(topology.target_group_count()) } else { 0 };
        self.ledger().note_replicas(ReplicaCounts { assigned: assigned as u64, planned: assigned.max(share) as u64 });
    }

    /// Until `work` has finished, this node neither evicts nor refuses a write because of `maxmemory`.
    pub async fn without_memory_limit<T>(&self, work: impl Future<Output = T>) -> T {
        self.memory.is_limit_suspended.store(true, Ordering::Relaxed);
        let outcome = work.await;
        self.memory.is_limit_suspended.store(false, Ordering::Relaxed);
        self.memory.refresh();
        outcome
    }

    /// About how much memory the logs of the data replicas here take.
    pub fn log_memory_bytes(&self) -> u64 {
        self.groups().iter().map(|group| group.log.resident_bytes()).sum()
    }

    /// Tells the ledger the present size of the data.
    pub fn refresh_memory(&self) {
        self.memory.refresh();
    }
}
