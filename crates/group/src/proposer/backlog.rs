//! Holds a leader's writes while its search indexes are behind. Hot path.
//!
//! All writes wait while the indexer itself is behind. § While a slow query keeps one index behind, only the chunks
//! that name its keys wait. Each client has one chunk under way, so none is reordered.

use std::sync::Arc;
use std::time::Duration;

use kvorum_raft::batch::CHUNK_BYTES_MAX;
use kvorum_search::Definition;

use crate::indexing::{BACKLOG_KEYS_MAX, Indexing, backlog_bytes_max};
use crate::memory::{Account, MemoryAccounts};
use crate::proposal::Submission;
use crate::proposer::collect::Collector;

/// How often held chunks look whether their index has caught up.
const HELD_POLL: Duration = Duration::from_millis(5);

/// The keys that have changed, and that the indexer has not taken yet.
pub struct Backlog {
    indexing: Arc<Indexing>,
    memory: Arc<MemoryAccounts>,
    account: Arc<Account>,
    /// Each with the index that it waits for, in the order of arrival.
    held: Vec<(Submission, Arc<Definition>)>,
}

impl Backlog {
    pub fn new(indexing: Arc<Indexing>, memory: Arc<MemoryAccounts>, account: Arc<Account>) -> Self {
        Self { indexing, memory, account, held: Vec::new() }
    }

    /// Takes out the submissions that name a key of an overdue index.
    #[inline]
    pub fn hold(&mut self, submissions: &mut Vec<Submission>) {
        for definition in self.indexing.overdue().into_iter().filter(|_| *self.account.leads.borrow()) {
            let named = submissions.extract_if(.., |one| one.chunk.may_write_any(&|key| definition.covers(key)));
            self.held.extend(named.map(|submission| (submission, definition.clone())));
        }
    }

    /// Returns when [`Self::release`] has something to do. Cancel-safe.
    pub async fn may_release(&self) {
        if self.held.is_empty() {
            return std::future::pending().await;
        }
        loop {
            let overdue = self.overdue();
            if self.held.iter().any(|held| is_free(held, &overdue)) {
                return;
            }
            Box::pin(tokio::time::sleep(HELD_POLL)).await;
        }
    }

    /// Hands back about one chunk's worth of the submissions that need not wait any longer.
    #[inline]
    pub fn release(&mut self, collector: &mut Collector) {
        if !self.held.is_empty() {
            let overdue = self.overdue();
            let mut bytes = 0;
            let is_released = |held: &mut (Submission, _)| {
                let is_released = bytes < CHUNK_BYTES_MAX && is_free(held, &overdue);
                bytes += if is_released { held.0.chunk.bytes() } else { 0 };
                is_released
            };
            self.held.extract_if(.., is_released).for_each(|(submission, _)| collector.put_back(submission));
        }
    }

    fn overdue(&self) -> Vec<Arc<Definition>> {
        if *self.account.leads.borrow() { self.indexing.overdue() } else { Vec::new() }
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

fn is_free((submission, awaited): &(Submission, Arc<Definition>), overdue: &[Arc<Definition>]) -> bool {
    submission.is_abandoned() || !overdue.iter().any(|definition| Arc::ptr_eq(definition, awaited))
}
