//! How much memory a node's replicas take, for INFO, /metrics and the cluster's status.

use std::collections::BTreeMap;
use std::sync::atomic::Ordering;
use std::time::Duration;

use futures_util::future::join_all;

use crate::cluster::{NodeId, NodeMemory};
use crate::raft::replication::handle::Replication;
use crate::raft::transport::Ask;

/// A node that does not answer in this time is shown without its memory.
const ANSWER_WAIT_MAX: Duration = Duration::from_secs(1);

impl Replication {
    /// The data of all replicas here, led or not, and its limit.
    pub fn memory(&self) -> NodeMemory {
        let used_bytes = self.groups().iter().map(|group| group.keyspace().counters().bytes).sum();
        NodeMemory { used_bytes, max_bytes: self.parameters.tunables().maxmemory_bytes }
    }

    /// Until `work` has finished, this node neither evicts nor refuses a write because of `maxmemory`.
    pub(crate) async fn without_memory_limit<T>(&self, work: impl Future<Output = T>) -> T {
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

    /// The memory of this node and of each peer that answers.
    pub(super) async fn memory_everywhere(&self) -> BTreeMap<NodeId, NodeMemory> {
        let ask = async |node: NodeId| {
            let answer = self.ask(node, Ask::Memory, &[], ANSWER_WAIT_MAX).await.ok()?;
            Some((node, postcard::from_bytes(&answer).ok()?))
        };
        let peers = self.reachable().into_iter();
        join_all(peers.map(ask)).await.into_iter().flatten().chain([(self.node, self.memory())]).collect()
    }
}
