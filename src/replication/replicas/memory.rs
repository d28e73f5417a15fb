//! How much memory a node's replicas take, and whether the node has room for more.

use std::sync::atomic::Ordering;
use std::time::Duration;

use tokio::time::Instant;

use crate::cluster::NodeMemory;
use crate::command::Peak;
use crate::replication::replicas::handle::Replicas;

pub(in crate::replication) const MEASURE_INTERVAL: Duration = Duration::from_millis(100);
/// How long a large request waits in its socket for memory to be freed.
const BUFFER_WAIT_MAX: Duration = Duration::from_secs(3);

impl Replicas {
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

    /// Whether this node can buffer a request of `bytes`, and then make an op of it. Waits a moment for memory that is
    /// being freed. Cancel-safe.
    pub async fn can_buffer(&self, bytes: usize) -> bool {
        let (peak, until) = (Peak::working(2 * bytes as u64), Instant::now() + BUFFER_WAIT_MAX);
        loop {
            self.memory.measure();
            let room = self.memory.headroom.local_room().for_freeing();
            if room.fits(peak) || !room.may_fit_soon(peak) || Instant::now() >= until {
                return room.fits(peak);
            }
            tokio::time::sleep(MEASURE_INTERVAL).await;
        }
    }

    /// Whether this node should return its free memory to the system without delay.
    pub fn is_memory_tight(&self) -> bool {
        self.memory.headroom.is_tight()
    }
}
