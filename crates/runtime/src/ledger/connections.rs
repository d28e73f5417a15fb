//! Accounts for the memory of connections, which are too small for a reservation each and too many to ignore.
//!
//! The memory of an idle connection is overhead. § Any connection may also become busy at any moment, so the node keeps
//! some memory free for each, and accepts no connection for which it lacks that memory.

use std::sync::Arc;
use std::sync::atomic::Ordering::Relaxed;
use std::time::Duration;

use tokio::time::Instant;

use crate::ledger::balance::Balance;
use crate::ledger::node::Ledger;

/// The memory that is kept free for each connection: what a small request needs while it runs or blocks. A higher
/// figure admits fewer connections, and a lower one lets a burst on all of them exceed the limit.
pub const CONNECTION_BYTES: u64 = 8 << 10;
/// The working memory divided by this is for busy connections. Connections that need more than that lower the capacity.
/// A larger share would leave too little for writes and fragmentation.
const WORKING_PART: u64 = 4;
/// How long new connections wait for a cache to free memory, counted from when the first of them began to wait. A
/// shorter wait refuses connections that evictions would admit, and a longer one delays the refusal.
const PATIENCE: Duration = Duration::from_secs(3);
/// How often a waiting connection checks for memory. Each check takes a new measurement, so it is slower than the
/// ledger's own poll.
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
    pub fn connection_count(&self) -> u64 {
        self.connection_count.load(Relaxed)
    }

    /// Waits until there is memory for another connection. Returns false if there is none within `PATIENCE`.
    /// Cancel-safe.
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

    /// The first few hundred connections are always admitted, so that an operator can reach a node that is short of
    /// memory. Reservations are temporary, so they count against a connection only when the node has used half of its
    /// reserve.
    fn has_memory_for_connection(&self) -> bool {
        let busy_bytes = self.connection_count.load(Relaxed) * CONNECTION_BYTES;
        let part_bytes = self.working_bytes() / WORKING_PART;
        if busy_bytes <= part_bytes / 2 {
            return true;
        }
        let balance @ Balance { limit_bytes, reserve_bytes, charge_bytes, part_bytes: reservations, .. } =
            self.measure();
        let lasting_bytes = charge_bytes.saturating_sub(reservations.iter().sum());
        lasting_bytes + busy_bytes + part_bytes + reserve_bytes <= limit_bytes && balance.critical_free_bytes() > 0
    }
}

/// By how much `count` connections lower the capacity.
pub(super) fn kept_free_bytes(count: u64, working_bytes: u64) -> u64 {
    (count * CONNECTION_BYTES).saturating_sub(working_bytes / WORKING_PART)
}
