//! The indexes that do not fit on this node, and when they are built again.
//!
//! § All replicas of a node suspend and resume an index together. A search needs every group, so the parts that fit
//! would only take memory from the keys.
//!
//! § A suspension outlasts a restart. The index would otherwise pass for one that has fitted, and take its memory from
//! writes or from a cache's keys, only to be suspended again.

use std::sync::{Arc, Weak};
use std::time::Duration;

use bytes::Bytes;
use kvorum_keyspace::{Keyspace, ValueType};
use kvorum_protocol::slot::KeySlot;
use kvorum_runtime::collections::SortedMap;
use kvorum_runtime::ledger::signed;
use parking_lot::Mutex;
use serde::{Deserialize, Serialize};
use tokio::time::Instant;

use crate::indexing::cut::IndexId;
use crate::indexing::space::{Evictable, Space};

/// The rest after a suspension doubles with each failed attempt.
const REST_MIN: Duration = Duration::from_secs(1);
const REST_MAX: Duration = Duration::from_secs(32);
/// An attempt without more free memory is less likely to succeed, and comes after this many rests.
const RESTS_PER_PROBE: u32 = 8;
/// An index that has lasted for this long starts with the shortest rest again.
const RECOVERY_TIME: Duration = Duration::from_secs(3600);

#[derive(Debug, Default)]
pub(crate) struct Suspensions(Mutex<SortedMap<IndexId, Suspension>>);

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Phase {
    /// The index has no memory and no marks.
    Resting,
    /// It is built again, because more memory is available than it had, or a cache can evict for it.
    Resuming,
    /// It is built again in spare memory only, because keys have gone and it may be smaller now.
    Probing,
}

/// A document that was refused memory.
#[derive(Debug, Clone, PartialEq, Serialize, Deserialize)]
pub(crate) struct Obstacle {
    pub key: Bytes,
    pub value_type: ValueType,
    pub record_bytes: usize,
    /// What indexing it takes at least.
    pub needed_bytes: u64,
}

/// What one replica stores of a suspension.
#[derive(Debug, PartialEq, Serialize, Deserialize)]
pub(crate) struct StoredSuspension {
    id: u64,
    bytes_min: u64,
    obstacle: Option<Obstacle>,
}

#[derive(Debug)]
struct Suspension {
    phase: Phase,
    since: Instant,
    rest: Duration,
    /// The index takes more than this on the node, without its obstacle.
    bytes_min: u64,
    /// The data of a replica has shrunk since.
    may_be_smaller: bool,
    /// Its replica holds it for as long as the document stands.
    obstacle: Weak<Obstacle>,
    /// The suspension is from before the start. It lasts until the keys are loaded, since the available memory is
    /// unknown until then.
    awaits_keys: bool,
}

impl Obstacle {
    pub fn stands(&self, keyspace: &Keyspace) -> bool {
        let record = keyspace.keep(KeySlot::of_key(&self.key), &self.key, self.value_type);
        record.is_some_and(|record| record.memory_bytes() >= self.record_bytes - self.record_bytes / 8)
    }
}

impl Suspensions {
    pub fn suspend(&self, id: IndexId, obstacle: Option<&Arc<Obstacle>>, space: &Space, now: Instant) {
        let mut all = self.0.lock();
        let rest = match all.get(&id) {
            Some(last) if last.phase == Phase::Resting => return,
            Some(last) if now - last.since < RECOVERY_TIME => REST_MAX.min(2 * last.rest),
            Some(_) | None => REST_MIN,
        };
        // § An attempt may stop before it has used all available memory. Its size alone would make the next attempt
        // look promising.
        let is_probe = all.get(&id).is_some_and(|last| last.phase == Phase::Probing);
        let is_full = obstacle.is_none() && space.is_nearly_full(0);
        let bytes_min = if is_probe || is_full { space.available_bytes().max(0).cast_unsigned() } else { 0 };
        let obstacle = obstacle.map(Arc::downgrade).unwrap_or_default();
        all.insert(
            id,
            Suspension {
                phase: Phase::Resting,
                since: now,
                rest,
                bytes_min,
                may_be_smaller: false,
                obstacle,
                awaits_keys: false,
            },
        );
    }

    /// `own` is the document that the index was last refused memory for in the storing replica.
    pub fn to_stored(&self, id: IndexId, own: Option<&Arc<Obstacle>>) -> Option<StoredSuspension> {
        let all = self.0.lock();
        let Suspension { bytes_min, obstacle, .. } = all.get(&id)?;
        let obstacle = own.filter(|own| Arc::as_ptr(own) == obstacle.as_ptr()).map(|own| Obstacle::clone(own));
        Some(StoredSuspension { id: id.0, bytes_min: *bytes_min, obstacle })
    }

    /// Returns the index, and the obstacle that the replica must hold.
    pub fn restore(&self, stored: &StoredSuspension, now: Instant) -> (IndexId, Option<Arc<Obstacle>>) {
        let mut all = self.0.lock();
        let id = IndexId(stored.id);
        let obstacle = stored.obstacle.clone().map(Arc::new);
        let one = all.entry(id).or_insert(Suspension {
            phase: Phase::Resting,
            since: now,
            rest: REST_MIN,
            bytes_min: 0,
            may_be_smaller: true,
            obstacle: Weak::new(),
            awaits_keys: true,
        });
        one.bytes_min = one.bytes_min.max(stored.bytes_min);
        obstacle.iter().for_each(|obstacle| one.obstacle = Arc::downgrade(obstacle));
        (id, obstacle)
    }

    /// A replica frees its part of the index.
    pub fn note_freed(&self, id: IndexId, bytes: u64) {
        if let Some(suspension) = self.0.lock().get_mut(&id) {
            suspension.bytes_min += bytes;
        }
    }

    pub fn note_shrinking(&self) {
        self.0.lock().values_mut().for_each(|suspension| suspension.may_be_smaller = true);
    }

    pub fn forget(&self, id: IndexId) {
        self.0.lock().remove(&id);
    }

    /// Ends the rests that are over. An index keeps its last phase after it has become whole.
    pub fn phases(&self, space: &Space, now: Instant, is_starting: impl Fn() -> bool) -> SortedMap<IndexId, Phase> {
        let mut all = self.0.lock();
        for one in all.values_mut().filter(|one| one.phase == Phase::Resting && now >= one.since + one.rest) {
            if one.awaits_keys {
                // `space` may be older than this answer, so the next call judges the available memory.
                one.awaits_keys = is_starting();
                continue;
            }
            // § A cache would evict for each attempt, and fail at the same document again.
            let is_clear = one.obstacle.strong_count() == 0;
            // A refused document has shown only a part of its size.
            let margin_bytes = one.bytes_min / 16 + one.obstacle.upgrade().map_or(0, |one| one.needed_bytes / 4 * 5);
            if space.available_bytes() > signed(one.bytes_min + margin_bytes)
                || (is_clear && space.evictable == Evictable::All)
            {
                one.phase = Phase::Resuming;
            } else if is_clear && one.may_be_smaller && now >= one.since + RESTS_PER_PROBE * one.rest {
                one.phase = Phase::Probing;
            }
        }
        all.iter().map(|(id, one)| (*id, one.phase)).collect()
    }
}
