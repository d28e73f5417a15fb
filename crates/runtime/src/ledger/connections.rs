//! The memory of connections, which are too small to ask one by one and too many to ignore.
//!
//! What an idle connection takes is overhead. § Each may also become busy at any moment, so the node keeps some memory
//! free for it, and takes no connection for which it has none.

use std::sync::Arc;
use std::sync::atomic::Ordering::Relaxed;
use std::time::Duration;

use tokio::time::Instant;

use crate::ledger::balance::Balance;
use crate::ledger::node::Ledger;

/// What a small request adds to its connection while it runs or blocks.
pub const CONNECTION_BYTES: u64 = 8 << 10;
/// This part of the working room is for busy connections. Further ones lower the capacity.
const WORKING_PART: u64 = 4;
/// How long new connections wait for a cache to make room, counted from the first of them.
const PATIENCE: Duration = Duration::from_secs(3);
const POLL_INTERVAL: Duration = Duration::from_millis(50);

/// Counts one client's connection, or its session at a leader, until it is dropped.
#[derive(Debug)]
pub struct CountedConnection(Arc<Ledger>);

impl CountedConnection {
    pub fn new(ledger: &Arc<Ledger>) -> Self {
        ledger.connection_count.fetch_add(1, Relaxed);
        Self(ledger.clone())
    }
}

impl Drop for CountedConnection {
    fn drop(&mut self) {
        self.0.connection_count.fetch_sub(1, Relaxed);
    }
}

impl Ledger {
    /// Waits until there is room for another connection. False if none comes. Cancel-safe.
    pub async fn admits_connection(&self) -> bool {
        while !self.has_memory_for_connection() {
            self.note_awaited();
            if self.connections_wait_since.lock().get_or_insert_with(Instant::now).elapsed() >= PATIENCE {
                return false;
            }
            tokio::time::sleep(POLL_INTERVAL).await;
        }
        *self.connections_wait_since.lock() = None;
        true
    }

    /// The first few hundred always have room, so that an operator can reach a node that is short of memory. Grants
    /// pass, and so count only when the node is far into its reserve.
    fn has_memory_for_connection(&self) -> bool {
        let (busy_bytes, part_bytes) =
            (self.connection_count.load(Relaxed) * CONNECTION_BYTES, self.working_bytes() / WORKING_PART);
        if busy_bytes <= part_bytes / 2 {
            return true;
        }
        let balance @ Balance { limit_bytes, reserve_bytes, charge_bytes, part_bytes: reservations, .. } =
            self.measure();
        let lasting_bytes = charge_bytes.saturating_sub(reservations.iter().sum());
        lasting_bytes + busy_bytes + part_bytes + reserve_bytes <= limit_bytes && balance.critical_free_bytes() > 0
    }
}

/// What `count` connections take from the capacity.
pub(super) fn kept_free_bytes(count: u64, working_bytes: u64) -> u64 {
    (count * CONNECTION_BYTES).saturating_sub(working_bytes / WORKING_PART)
}
