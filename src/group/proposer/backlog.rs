//! Holds a leader's writes while its search indexes are behind. Hot path.

use std::sync::Arc;

use crate::group::indexing::{Indexing, backlog_bytes_max};
use crate::group::memory::{Account, MemoryAccounts};
use crate::group::proposer::collect::Collector;
use crate::keyspace::DIRTY_KEYS_MAX;

/// The proposer waits while this many keys are dirty. The margin to the keyspace's limit is for the entries in
/// flight, and for followers, which never wait.
const BACKLOG_KEYS_MAX: usize = DIRTY_KEYS_MAX / 8;

/// The keys that have changed, and that the indexer has not taken yet.
pub struct Backlog {
    indexing: Arc<Indexing>,
    memory: Arc<MemoryAccounts>,
    account: Arc<Account>,
}

impl Backlog {
    pub fn new(indexing: Arc<Indexing>, memory: Arc<MemoryAccounts>, account: Arc<Account>) -> Self {
        Self { indexing, memory, account }
    }

    #[inline]
    pub fn is_full(&self) -> bool {
        let backlog = self.account.state.keyspace.index_backlog();
        backlog.key_count > 0
            && (backlog.key_count >= BACKLOG_KEYS_MAX
                || backlog.bytes >= backlog.bytes_max
                || backlog.bytes as u64 >= backlog_bytes_max(self.memory.limit_bytes()))
    }

    /// Waits until the indexer has taken the dirty keys, or the leadership changes.
    pub async fn shrinks(&self, collector: &mut Collector) {
        while self.is_full() && *self.account.leads.borrow() {
            self.indexing.cut_wanted.notify_one();
            tokio::select! {
                biased;
                () = collector.intake_changes() => return,
                () = self.indexing.cut_taken.notified() => (),
            }
        }
    }
}
