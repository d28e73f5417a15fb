//! How much memory a node's replicas take.

use std::sync::Arc;
use std::sync::atomic::Ordering;

use kvorum_group::MemoryAccounts;
use kvorum_group::Sweep;
use kvorum_runtime::ledger::Ledger;
use kvorum_topology::NodeMemory;

use crate::plane::replicas::handle::Replicas;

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
