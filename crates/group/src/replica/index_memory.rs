//! Tells a replica's indexer which indexes to keep, and how much memory their backfills get.
//!
//! § An index that cannot fit is suspended. It is left out of the cuts, which frees its memory and ends its marks.
//! Nothing waits for it until it is whole again: no search, write, hand-over or readiness.

use std::path::PathBuf;
use std::sync::Arc;

use kvorum_command::Schemas;
use kvorum_raft::{Disk, blocking};
use kvorum_runtime::collections::SortedMap;
use kvorum_runtime::ledger::{Part, Reservation};
use tokio::time::Instant;

use crate::indexing::{
    BackfillLimit, Cutter, Definitions, Evictable, IndexId, Obstacle, Phase, Shortfall, Space, StoredSuspension,
    Verdict, Wait,
};
use crate::replica::handle::Group;

/// The file in a replica's directory that lists its suspensions, in postcard.
const SUSPENSIONS_FILE: &str = "suspended-indexes";

pub(super) struct IndexMemory {
    group: Arc<Group>,
    /// All indexes at the last cut.
    defined: Arc<Definitions>,
    /// Those of `defined` that were not resting.
    kept: Arc<Definitions>,
    /// For each index, the document that it was last refused memory for.
    obstacles: SortedMap<IndexId, Arc<Obstacle>>,
    wait: Wait,
    /// Makes a cache evict for a document that was refused memory.
    wanted: Reservation,
    data_bytes: u64,
    /// `None` with `--storage memory`.
    file: Option<(Arc<dyn Disk>, PathBuf)>,
    stored: Vec<StoredSuspension>,
}

impl Group {
    /// Records which indexes are *inherited*: those defined before the replica has caught up. Call this with each
    /// version of the node's definitions, from the replica's start on.
    pub fn inherit_indexes(&self, version: u64, newest_id: Option<u64>) {
        // § Read first, because `set_indexes` takes the lock of the definitions before this one.
        let is_later = self.indexes_version() < version;
        let mut inherited = self.indexing.inherited_id.lock();
        if inherited.is_none() || (is_later && !self.has_caught_up()) {
            *inherited = Some(newest_id.unwrap_or(0));
        }
    }

    /// § Whether writes get free memory before this index does, because the index is not known to have fitted. An
    /// inherited index comes before writes instead, or a full node could never build it again.
    pub(super) fn is_on_trial(&self, id: IndexId, suspended: &SortedMap<IndexId, Phase>) -> bool {
        suspended.contains_key(&id) || self.is_new_index(id)
    }

    /// Whether the index is not inherited.
    pub(super) fn is_new_index(&self, id: IndexId) -> bool {
        self.indexing.inherited_id.lock().is_some_and(|newest| id.0 > newest)
    }

    pub(super) fn index_space(&self) -> Space {
        let memory = &self.memory;
        let evictable = match memory.policy() {
            None => Evictable::Nothing,
            Some(policy) if policy.evicts_any_key() => Evictable::All,
            // § Without keys that may be evicted, writes are refused as under `noeviction`, and must not wait for
            // evictions to fail.
            Some(_) if memory.kept_bytes() >= memory.used_bytes() => Evictable::Nothing,
            Some(_) => Evictable::Volatile,
        };
        let used_bytes = memory.used_bytes().saturating_sub(memory.reserved_bytes());
        Space { balance: memory.ledger.balance(), used_bytes, limit_bytes: memory.limit_bytes(), evictable }
    }
}

impl IndexMemory {
    /// Restores the suspensions from the replica's directory, if it has one.
    pub fn new(group: Arc<Group>, directory: Option<(Arc<dyn Disk>, PathBuf)>) -> Self {
        let file = directory.map(|(disk, directory)| (disk, directory.join(SUSPENSIONS_FILE)));
        let bytes = file.as_ref().and_then(|(disk, path)| disk.read(path).ok()).unwrap_or_default();
        let stored: Vec<StoredSuspension> = postcard::from_bytes(&bytes).unwrap_or_default();
        let mut obstacles = SortedMap::new();
        for one in &stored {
            let (id, obstacle) = group.memory.suspensions.restore(one, Instant::now());
            obstacles.extend(obstacle.map(|obstacle| (id, obstacle)));
            group.indexing.suspended.lock().insert(id, Phase::Resting);
            tracing::warn!(group = group.id().0, "a search index stays suspended until there is memory for it");
        }
        let wanted = Reservation::new(&group.memory.ledger, Part::Search);
        let (defined, kept, wait) = Default::default();
        Self { group, defined, kept, obstacles, wait, wanted, data_bytes: 0, file, stored }
    }

    /// Stores the suspensions if they have changed. The file is not synced, since losing it only costs one attempt.
    pub async fn store(&mut self) {
        let ids = self.group.indexing.suspended.lock().clone();
        let all = &self.group.memory.suspensions;
        let stored: Vec<_> = ids.keys().filter_map(|id| all.to_stored(*id, self.obstacles.get(id))).collect();
        let Some((disk, path)) = self.file.as_ref().filter(|_| stored != self.stored).cloned() else { return };
        let bytes = postcard::to_vec(&stored).expect("numbers and keys encode");
        self.stored = stored;
        let write = move || {
            let temporary = path.with_extension("tmp");
            let written = disk.create(&temporary).and_then(|file| file.write_at(&bytes, 0));
            written.and_then(|()| disk.rename(&temporary, &path)).inspect_err(|_| drop(disk.remove(&temporary)))
        };
        if let Err(error) = blocking(write).await.flatten() {
            tracing::warn!(group = self.group.id().0, %error, "the list of suspended indexes was not stored");
        }
    }

    pub fn is_idle(&self) -> bool {
        self.defined.is_empty()
    }

    /// Returns the indexes of the next cut, and the limit on their backfills.
    pub fn plan(&mut self, cutter: &Cutter, space: &Space) -> (Arc<Definitions>, BackfillLimit) {
        let keyspace = self.group.keyspace();
        let suspended = self.group.indexing.suspended.lock().clone();
        if std::mem::replace(&mut self.data_bytes, keyspace.bytes()) > self.data_bytes && !suspended.is_empty() {
            self.group.memory.suspensions.note_shrinking();
        }
        // § Where memory is tight, the oldest index is built first and the newest is given up first. At a restart, an
        // index that was suspended thus cannot take the memory of an older index that fitted.
        let mut queue: Vec<IndexId> = cutter.unfinished().filter(|id| !suspended.contains_key(id)).collect();
        queue.extend(cutter.unfinished().filter(|id| suspended.contains_key(id)));
        let stands = |one: &Obstacle| !self.group.state.has_replayed() || one.stands(keyspace);
        self.obstacles.retain(|id, one| (queue.contains(id) || suspended.contains_key(id)) && stands(one));
        let first = queue.first().copied();
        let needed_bytes = first.and_then(|id| self.obstacles.get(&id)).map_or(0, |one| one.needed_bytes);
        let is_probing = first.is_some_and(|id| suspended.get(&id) == Some(&Phase::Probing));
        let would_stop_writes = || {
            let bytes = self.group.indexing.indexes.bytes_to_come(|id| self.group.is_on_trial(*id, &suspended));
            let node_bytes = bytes.saturating_mul(self.group.memory.replica_count() as u64);
            space.evictable == Evictable::Nothing && bytes > 0 && space.is_outgrown_by(node_bytes)
        };
        let verdict = if space.is_nearly_full(needed_bytes) && (is_probing || would_stop_writes()) {
            Verdict::GiveUp
        } else {
            self.wait.judge(space, needed_bytes, Instant::now())
        };
        self.wanted.evict_for(if let Verdict::Wait(bytes) = verdict { bytes } else { 0 });
        let goes_alone = space.is_tight() || !suspended.is_empty() || !self.obstacles.is_empty();
        let allowance = match verdict {
            Verdict::Go(bytes) => {
                // Forget the obstacle. If the document is refused again, the cut reports that.
                self.obstacles.retain(|id, _| Some(*id) != first);
                first.filter(|_| goes_alone).map_or(BackfillLimit::Bytes(bytes), |id| BackfillLimit::Only(id, bytes))
            }
            Verdict::Wait(_) => {
                if first.is_some() && (needed_bytes > 0 || space.balance.is_low()) {
                    self.group.memory.ledger.note_awaited();
                }
                BackfillLimit::Awaited
            }
            Verdict::GiveUp => {
                self.give_up(&queue, needed_bytes, space);
                BackfillLimit::Awaited
            }
        };
        self.follow_suspensions(suspended, space);
        (self.kept.clone(), allowance)
    }

    /// Notes a cut in which no backfill stood still for lack of memory, or in which documents were refused.
    pub fn note_attempt(&mut self, shortfalls: Vec<Shortfall>, space: &Space) {
        if shortfalls.is_empty() && !space.is_overfull() {
            self.wait = Wait::default();
        }
        for Shortfall { id, obstacle, .. } in shortfalls {
            // A small write that is refused meanwhile must not hide a large document.
            let known_bytes = self.obstacles.get(&id).map_or(0, |known| known.needed_bytes);
            self.obstacles.extend(obstacle.filter(|one| one.needed_bytes > known_bytes).map(|one| (id, Arc::new(one))));
        }
    }

    /// Suspends one index on the whole node. `needed_bytes` is the need of the document that the first index in `queue`
    /// was refused memory for.
    fn give_up(&mut self, queue: &[IndexId], needed_bytes: u64, space: &Space) {
        let is_for_document = needed_bytes > space.balance.working_bytes / 8;
        let has_memory =
            |id: &&IndexId| self.group.indexing.indexes.status(**id).is_some_and(|one| one.stats.documents > 0);
        let chosen = if is_for_document { queue.first() } else { queue.last() };
        if let Some(id) = chosen.or_else(|| self.kept.keys().rfind(has_memory).filter(|_| space.is_overfull())) {
            let obstacle = self.obstacles.get(id).filter(|_| is_for_document);
            self.group.memory.suspensions.suspend(*id, obstacle, space, Instant::now());
        }
    }

    /// Brings the replica in line with the node's suspensions, and with the definitions.
    fn follow_suspensions(&mut self, before: SortedMap<IndexId, Phase>, space: &Space) {
        let indexing = &self.group.indexing;
        let suspensions = &self.group.memory.suspensions;
        let group = self.group.id().0;
        let defined = indexing.definitions.lock().1.clone();
        let mut suspended = SortedMap::new();
        for (id, phase) in suspensions.phases(space, Instant::now(), || self.group.memory.catch_up.is_starting()) {
            let Some(definition) = defined.get(&id) else {
                if self.defined.contains_key(&id) {
                    suspensions.forget(id);
                }
                continue;
            };
            let index = definition.name.escape_ascii();
            let status = indexing.indexes.status(id);
            if phase == Phase::Resting && before.get(&id) != Some(&phase) {
                let freed_bytes = status.map_or(0, |status| status.bytes);
                suspensions.note_freed(id, freed_bytes);
                self.wait = Wait::default();
                tracing::warn!(group, %index, freed_bytes, "suspended a search index that does not fit in memory");
            } else if !before.contains_key(&id) {
                continue;
            } else if status.is_some_and(|status| status.stale_bucket_count() == 0) {
                tracing::info!(group, %index, "resumed a search index");
                continue;
            }
            suspended.insert(id, phase);
        }
        if suspended != before || !Arc::ptr_eq(&defined, &self.defined) {
            let kept = defined.iter().filter(|(id, _)| suspended.get(id) != Some(&Phase::Resting));
            self.kept = Arc::new(kept.map(|(id, definition)| (*id, definition.clone())).collect());
            let served = defined.iter().filter(|(id, _)| !suspended.contains_key(id));
            let schemas: Schemas = served.map(|(_, definition)| definition.clone()).collect();
            self.group.keyspace().set_schemas(if schemas.is_empty() { None } else { Some(Arc::new(schemas)) });
            self.defined = defined;
            *indexing.suspended.lock() = suspended;
        }
    }
}
