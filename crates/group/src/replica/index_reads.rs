//! What the rest of the node asks of a replica's search indexes: which exist, searches, and figures.

use std::sync::Arc;
use std::time::Duration;

use kvorum_keyspace::Lookup;
use kvorum_protocol::slot::{KEY_SLOTS_PER_SLOT, KeySlot, Slot, SlotSet};
use kvorum_raft::blocking;
use kvorum_search::{Definition, Index, IndexStats};
use tokio::time::Instant;

use crate::indexing::{Definitions, Fields, IndexId, KeyContent, Lack, Need};
use crate::replica::handle::Group;

/// How often a waiting search checks that its replica still leads.
const LEADERSHIP_POLL: Duration = Duration::from_millis(100);

/// Why a replica has not run a search.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum IndexFailure {
    /// The replica does not lead, does not know the index, or could not log the time. The origin tries again.
    NotDone,
    /// The index has not caught up with the keys in time.
    StillIndexing,
    /// This index does not fit in memory.
    Suspended(IndexId),
    /// A document is due, and the log has no space to say so.
    DiskFull,
}

/// One index of one replica, as of its last cut.
#[derive(Debug, Clone)]
pub struct IndexFigures {
    pub id: IndexId,
    pub stats: IndexStats,
    /// What the index adds to `used_memory`.
    pub bytes: u64,
    /// The owned buckets that are not indexed yet.
    pub stale_bucket_count: usize,
    /// The changed keys that wait for a cut. All indexes of a replica share them.
    pub dirty_key_count: usize,
    pub is_suspended: bool,
}

impl Group {
    /// Sets the indexes that this replica keeps. An older version than the present one is ignored.
    pub fn set_indexes(&self, version: u64, indexes: &[(IndexId, Arc<Definition>)]) {
        let mut definitions = self.indexing.definitions.lock();
        if version >= definitions.0 {
            self.begin_first_scans(&definitions.1, indexes);
            *definitions = (version, Arc::new(indexes.iter().cloned().collect()));
            self.indexing.cut_wanted.notify_one();
        }
    }

    fn begin_first_scans(&self, known: &Definitions, indexes: &[(IndexId, Arc<Definition>)]) {
        let mut first_scans = self.indexing.first_scans.lock();
        for (id, definition) in indexes.iter().filter(|(id, _)| !known.contains_key(id)) {
            // FT.ALTER gives an index a new id.
            let is_former =
                |old: &Definition| old.name == definition.name && old.fields.len() < definition.fields.len();
            let is_first = match known.iter().find(|(_, old)| is_former(old)) {
                Some((former, _)) => first_scans.contains(former),
                None => self.leads() && self.is_new_index(*id),
            };
            if is_first {
                first_scans.insert(*id);
            }
        }
    }

    /// Called by the indexer after each cut.
    pub(super) fn end_first_scans(&self) {
        let definitions = self.indexing.definitions.lock();
        let is_whole = |id| self.indexing.indexes.status(id).is_some_and(|status| status.stale_bucket_count() == 0);
        let goes_on = |id: &IndexId| self.leads() && definitions.1.contains_key(id) && !is_whole(*id);
        self.indexing.first_scans.lock().retain(goes_on);
    }

    /// § True only if no client can have seen the index whole in this group. After a restart or a change of leader that
    /// is unknown, so any scan then counts as a later one.
    pub fn is_in_first_scan(&self, id: IndexId) -> bool {
        self.indexing.first_scans.lock().contains(&id)
    }

    pub fn indexes_version(&self) -> u64 {
        self.indexing.definitions.lock().0
    }

    /// At the leader, runs `work` on another thread. It gets the indexes in the order of `ids`, all at one cut, and
    /// those `wanted` slots that the group served at that cut. These slots are also returned. Cancel-safe.
    ///
    /// § The cut has every write that was acknowledged before the call, because the marks are counted while the
    /// leadership is confirmed. It has no key or field that was due by then.
    pub async fn read_indexes_of<T: Send + 'static>(
        &self,
        ids: Vec<IndexId>,
        (wanted, fields): (SlotSet, Fields),
        wait_max: Duration,
        mut work: impl FnOnce(&[&Index<KeyContent>], &SlotSet) -> T + Send + 'static,
    ) -> Result<(SlotSet, T), IndexFailure> {
        self.await_fills().await.map_err(|_| IndexFailure::NotDone)?;
        let need_now =
            || Need { mark_count: self.keyspace().mark_count(), clock: self.time().clock, slots: wanted, fields };
        let leased = self.lease().and_then(|lease| {
            // § The lease is confirmed after the read.
            let need = need_now();
            lease.confirm().then_some(need)
        });
        let need = match leased {
            Some(need) => need,
            None => self.read_past_lease().await.map(|()| need_now()).map_err(|_| IndexFailure::NotDone)?,
        };
        let ids = Arc::<[IndexId]>::from(ids);
        let deadline = Instant::now() + wait_max;
        loop {
            self.await_cut(&ids, &need, deadline).await?;
            // § The index's own permit comes first, so that the queries of one index cannot take all of the replica's.
            let Some(own) = self.indexing.indexes.searches(ids[0]) else { continue };
            let permit = (own.acquire_owned().await, self.indexing.searches.clone().acquire_owned().await);
            let indexing = self.indexing.clone();
            let ids = ids.clone();
            let read = move || {
                let _permit = permit;
                indexing.indexes.read(&ids, &need, work)
            };
            match blocking(read).await.map_err(|_| IndexFailure::NotDone)? {
                Ok(found) => return Ok(found),
                Err(unused) => work = unused,
            }
        }
    }

    async fn await_cut(&self, ids: &[IndexId], need: &Need, deadline: Instant) -> Result<(), IndexFailure> {
        let indexing = &self.indexing;
        loop {
            let entered = indexing.cut_entered.notified();
            if let Some(id) = ids.iter().find(|id| indexing.suspended.lock().contains_key(id)) {
                return Err(IndexFailure::Suspended(*id));
            }
            let Some(lack) = indexing.indexes.lack(ids, need) else { return Ok(()) };
            let definitions = indexing.definitions.lock().1.clone();
            let has_stopped = self.leads.has_changed().is_err();
            if has_stopped || !self.leads() || !ids.iter().all(|id| definitions.contains_key(id)) {
                return Err(IndexFailure::NotDone);
            }
            match lack {
                Lack::Cut | Lack::Stamp(_) | Lack::Backfill if Instant::now() >= deadline => {
                    return Err(IndexFailure::StillIndexing);
                }
                Lack::Stamp(at) if self.state.stamp() < at => {
                    if self.refuses_expiry() {
                        return Err(IndexFailure::DiskFull);
                    }
                    // A slow commit is no outage, so this waits for as long as a write would.
                    let stamped = tokio::time::timeout_at(deadline, self.await_stamp()).await;
                    if !stamped.map_err(|_| IndexFailure::StillIndexing)? {
                        return Err(IndexFailure::NotDone);
                    }
                    indexing.cut_wanted.notify_one();
                }
                Lack::Cut | Lack::Stamp(_) => indexing.cut_wanted.notify_one(),
                Lack::Backfill => (),
            }
            let _ = tokio::time::timeout_at(deadline.min(Instant::now() + LEADERSHIP_POLL), entered).await;
        }
    }

    /// Marks the keys that a search returns as read. Otherwise eviction would take a cache's best entries.
    pub fn note_found<'a>(&self, keys: impl Iterator<Item = &'a [u8]>) {
        let time = self.time();
        for key in keys {
            self.keyspace().read_isolated(KeySlot::of_key(key), 0, |bucket| match bucket.peek(key, time) {
                Lookup::Hit(entry) => entry.note_read(time),
                Lookup::Miss | Lookup::Due => (),
            });
        }
    }

    /// One element for each index that was set, also before its first cut.
    pub fn index_figures(&self) -> Vec<IndexFigures> {
        let definitions = self.indexing.definitions.lock().1.clone();
        let keyspace = self.keyspace();
        let owned_bucket_count = || Slot::all().filter(|slot| keyspace.owns(*slot)).count() * KEY_SLOTS_PER_SLOT;
        let figures_of = |id: &IndexId| {
            let status = self.indexing.indexes.status(*id);
            IndexFigures {
                id: *id,
                bytes: status.as_ref().map_or(0, |status| status.bytes),
                stale_bucket_count: status
                    .as_ref()
                    .map_or_else(owned_bucket_count, |status| status.stale_bucket_count()),
                dirty_key_count: keyspace.index_backlog().key_count,
                is_suspended: self.indexing.suspended.lock().contains_key(id),
                stats: status.map(|status| status.stats).unwrap_or_default(),
            }
        };
        definitions.keys().map(figures_of).collect()
    }

    /// Whether a backfill is under way. § It does not count if its index is suspended, or before the log is
    /// replayed, because waiting for it might never end.
    pub fn has_stale_index(&self) -> bool {
        let is_under_way = |figures: &IndexFigures| figures.stale_bucket_count > 0 && !figures.is_suspended;
        self.index_figures().iter().any(is_under_way) && self.state.has_replayed()
    }

    /// What the replica adds to `used_memory`: its data and its indexes.
    pub fn used_bytes(&self) -> u64 {
        self.state.used_bytes()
    }
}
