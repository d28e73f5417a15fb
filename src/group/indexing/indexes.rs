//! One replica's indexes, which its indexer changes and its searches read.
//!
//! § A whole cut enters under one write lock, so a search sees one state between two entries. That lock may be held for
//! long, and is taken only on blocking threads. The worker reads a copy of each index's [`Status`] instead.
//!
//! § A cut never waits for memory. It keeps replaced records alive, and the evictions that could make room wait for the
//! next cut. So its removals always enter, and the documents that get no memory are deferred.

use std::collections::BTreeMap;
use std::sync::Arc;

use bytes::Bytes;
use parking_lot::{Mutex, RwLock};

use crate::clock::Timestamp;
use crate::collections::SortedMap;
use crate::group::indexing::content::{KeyContent, Ledger};
use crate::group::indexing::cut::{Cut, Extent, IndexCut, IndexId};
use crate::group::indexing::purse::Purse;
use crate::group::indexing::suspensions::Obstacle;
use crate::keyspace::{KeptRecord, KeyAddress};
use crate::planted::{self, Bug};
use crate::search::{Index, IndexStats, Prepared, Shortage};
use crate::slot::{KeySlot, SlotSet};

/// The steps of upkeep that one call takes for each index.
const UPKEEP_STEPS_MAX: usize = 32;

#[derive(Debug, Default)]
pub(crate) struct Indexes {
    held: RwLock<SortedMap<IndexId, Held>>,
    /// Written while `held` is locked.
    statuses: Mutex<SortedMap<IndexId, Status>>,
}

struct Held {
    index: Index<KeyContent>,
    ledger: Arc<Ledger>,
    /// The hashes that a value keeps out of the index, and that have an expiring field. § They stay in the ledger,
    /// because that value may be the one that expires.
    unfit: BTreeMap<Bytes, KeyContent>,
    view: View,
}

/// What an index shows.
#[derive(Debug, Clone, Copy)]
struct View {
    extent: Extent,
    /// The earliest time at which one of its documents or their fields expires.
    next_expiry: Option<Timestamp>,
}

#[derive(Debug, Clone)]
pub(crate) struct Status {
    view: View,
    pub stats: IndexStats,
    /// All of the index's memory, with that of its contents.
    pub bytes: u64,
}

/// What a search must see, as of its beginning.
#[derive(Debug, Clone, Copy)]
pub(crate) struct Need {
    pub mark_count: u64,
    pub clock: Timestamp,
    pub slots: SlotSet,
}

/// Why an index cannot answer a search yet.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Lack {
    /// The index, or some of the marks, have not been in a cut.
    Cut,
    /// A document is due by the clock. It takes a cut with at least this stamp.
    Stamp(Timestamp),
    Backfill,
}

/// What one index has not taken from a cut, for lack of memory.
#[derive(Debug)]
pub(crate) struct Shortfall {
    pub id: IndexId,
    /// The first of the deferred documents.
    pub obstacle: Option<Obstacle>,
    pub(super) deferred: Vec<KeyAddress>,
    /// There was no memory even to remove a document, so the whole index has gone.
    pub(super) is_dropped: bool,
}

#[derive(Debug, Default)]
pub(crate) struct Upkept {
    pub has_worked: bool,
    pub lacks_memory: bool,
}

/// `None` for a key that is due.
type Document = Option<Prepared<KeyContent>>;

impl Indexes {
    /// Whether entering the cut would change anything.
    pub fn is_changed_by(&self, cut: &Cut) -> bool {
        let statuses = self.statuses.lock();
        let known = statuses.iter().map(|(id, status)| (id, &status.view.extent));
        let has_work = |part: &IndexCut| part.cleared.len() + part.removed.len() + part.records.len() > 0;
        cut.parts.iter().any(has_work) || !known.eq(cut.parts.iter().map(|part| (&part.id, &part.extent)))
    }

    /// Blocks. Up to `ahead_bytes` of tokens and vectors are extracted before the lock is taken, and dropped indexes
    /// are freed after it.
    pub fn enter(&self, cut: Cut, memory: &Purse, ahead_bytes: usize) -> Vec<Shortfall> {
        let prepare_ahead = |part: &IndexCut| -> Vec<Document> {
            let records = part.records.iter().take_while(|_| memory.spent_bytes() < ahead_bytes);
            records.map_while(|record| prepare(part, record, cut.stamp, memory).ok()).collect()
        };
        let prepared: Vec<_> = cut.parts.iter().map(prepare_ahead).collect();
        let mut held = self.held.write();
        let (mut dropped, mut shortfalls) = (std::mem::take(&mut *held), Vec::new());
        for (part, documents) in cut.parts.iter().zip(prepared) {
            let (id, mut one) = (part.id, dropped.remove(&part.id).unwrap_or_else(|| Held::new(part)));
            let mut shortfall = Shortfall { id, obstacle: None, deferred: Vec::new(), is_dropped: false };
            shortfall.is_dropped = one.enter(part, documents, cut.stamp, memory, &mut shortfall).is_err();
            let place = if shortfall.is_dropped { &mut dropped } else { &mut *held };
            place.insert(id, one);
            shortfalls.extend((shortfall.is_dropped || shortfall.obstacle.is_some()).then_some(shortfall));
        }
        self.publish(&held);
        drop(held);
        shortfalls
    }

    /// Blocks. Links and sweeps some vectors of HNSW graphs. Each step is planned under the read lock, so searches wait
    /// only while its edges are set.
    pub fn keep_up(&self, memory: &Purse) -> Upkept {
        let (ids, mut upkept) = (self.held.read().keys().copied().collect::<Vec<_>>(), Upkept::default());
        for id in ids {
            for _ in 0..UPKEEP_STEPS_MAX {
                let planned =
                    self.held.read().get(&id).and_then(|held| Some((held.index.plan_upkeep()?, held.ledger.clone())));
                let Some((mut upkeep, ledger)) = planned else { break };
                let is_paid = upkeep.pay(memory);
                // The index may have been built anew meanwhile, and then has another ledger.
                if let Some(held) = self.held.write().get_mut(&id).filter(|held| Arc::ptr_eq(&held.ledger, &ledger)) {
                    held.index.apply_upkeep(upkeep);
                }
                if !is_paid {
                    upkept.lacks_memory = true;
                    break;
                }
                upkept.has_worked = true;
            }
        }
        if upkept.has_worked {
            self.publish(&self.held.read());
        }
        upkept
    }

    /// What one of these indexes lacks for the search, if anything. Does not block.
    pub fn lack(&self, ids: &[IndexId], need: &Need) -> Option<Lack> {
        let statuses = self.statuses.lock();
        ids.iter().find_map(|id| statuses.get(id).map_or(Some(Lack::Cut), |status| status.view.lack(need)))
    }

    /// Blocks. Runs `work` on these indexes, in the order of `ids`, and returns the slots that it was given. If a later
    /// cut has made one of the indexes unfit for the search, `work` is given back.
    ///
    /// § The slots are those that were owned at the cut. The index has no documents of a slot that arrived since.
    pub fn read<T, W>(&self, ids: &[IndexId], need: &Need, work: W) -> Result<(SlotSet, T), W>
    where
        W: FnOnce(&[&Index<KeyContent>], &SlotSet) -> T,
    {
        let (held, mut slots, mut indexes) = (self.held.read(), need.slots, Vec::with_capacity(ids.len()));
        for id in ids {
            let Some(one) = held.get(id).filter(|one| one.view.lack(need).is_none()) else { return Err(work) };
            slots = slots.without(&slots.without(&one.view.extent.owned));
            indexes.push(&one.index);
        }
        Ok((slots, work(&indexes, &slots)))
    }

    /// `None` before the index's first cut.
    pub fn status(&self, id: IndexId) -> Option<Status> {
        self.statuses.lock().get(&id).cloned()
    }

    pub fn bytes(&self) -> u64 {
        self.statuses.lock().values().map(|status| status.bytes).sum()
    }

    /// What the indexes that are being built are expected to add, judging by the keys that their backfills have passed.
    pub fn bytes_to_come(&self, counts: impl Fn(&IndexId) -> bool) -> u64 {
        let to_come = |(id, status): (&IndexId, &Status)| {
            let (passed, total) = status.view.extent.progress.filter(|_| status.stats.documents > 0 && counts(id))?;
            status.bytes.saturating_mul(total.saturating_sub(passed)).checked_div(passed)
        };
        self.statuses.lock().iter().filter_map(to_come).fold(0, u64::saturating_add)
    }

    fn publish(&self, held: &SortedMap<IndexId, Held>) {
        let status_of = |Held { index, ledger, view, .. }: &Held| Status {
            view: *view,
            stats: index.stats(),
            bytes: index.bytes() + ledger.bytes(),
        };
        let statuses = held.iter().map(|(id, held)| (*id, status_of(held))).collect();
        *self.statuses.lock() = statuses;
    }
}

impl Held {
    fn new(part: &IndexCut) -> Self {
        let view = View { extent: part.extent, next_expiry: None };
        Self { index: Index::new(part.definition.clone()), ledger: part.ledger.clone(), unfit: BTreeMap::new(), view }
    }

    /// `ahead` has the documents of the first records. After a failure the index must not be read.
    fn enter(
        &mut self,
        part: &IndexCut,
        ahead: Vec<Document>,
        stamp: Timestamp,
        memory: &Purse,
        shortfall: &mut Shortfall,
    ) -> Result<(), Shortage> {
        if !part.cleared.is_empty() {
            part.cleared.iter().try_for_each(|key_slot| self.index.remove_key_slot(*key_slot, memory))?;
            self.unfit.retain(|key, _| part.cleared.binary_search(&KeySlot::of_key(key)).is_err());
        }
        part.removed.iter().try_for_each(|key| self.remove(key, memory))?;
        let (mut ahead, mut extent) = (ahead.into_iter(), part.extent);
        for record in &part.records {
            let (key, document, spent_bytes) = (record.shared_key(), ahead.next(), memory.spent_bytes());
            if shortfall.obstacle.is_none() {
                let document = document.map_or_else(|| prepare(part, record, stamp, memory), Ok);
                let Err(Shortage(bytes)) = document.and_then(|document| self.put(&key, document, memory)) else {
                    continue;
                };
                shortfall.obstacle = Some(Obstacle {
                    key: Bytes::copy_from_slice(&key),
                    value_type: self.ledger.reader.value_type(),
                    record_bytes: record.memory_bytes(),
                    needed_bytes: (memory.spent_bytes() - spent_bytes + bytes) as u64,
                });
            }
            // § The old version goes, so that it is not kept alive, and searches of its slot wait.
            self.remove(&key, memory)?;
            shortfall.deferred.push(record.address());
            extent.stale.insert(record.address().key_slot.slot());
            extent.stale_bucket_count = part.extent.stale_bucket_count + 1;
        }
        self.view = View { extent, next_expiry: self.ledger.next_expiry() };
        Ok(())
    }

    fn put(&mut self, key: &Bytes, document: Document, memory: &Purse) -> Result<(), Shortage> {
        let Some(document) = document else { return self.remove(key, memory) };
        match document.unfit_content().and_then(KeyContent::copy_if_fields_expire) {
            Some(content) => self.unfit.insert(key.clone(), content),
            None => self.unfit.remove(key),
        };
        self.index.try_put(document, memory)
    }

    fn remove(&mut self, key: &Bytes, memory: &Purse) -> Result<(), Shortage> {
        self.unfit.remove(key);
        self.index.try_remove(key, memory)
    }
}

impl Status {
    pub fn stale_bucket_count(&self) -> usize {
        self.view.extent.stale_bucket_count
    }
}

impl View {
    fn lack(&self, need: &Need) -> Option<Lack> {
        let Extent { mark_count, stale, .. } = &self.extent;
        if *mark_count < need.mark_count && !planted::is(Bug::SearchAwaitsNoCut) {
            Some(Lack::Cut)
        } else if need.slots.without(stale) != need.slots && !planted::is(Bug::SearchAwaitsNoBackfill) {
            Some(Lack::Backfill)
        } else {
            // § Only the log may declare a key gone, or a later leader with another clock could show it again.
            self.next_expiry.filter(|at| *at <= need.clock).map(Lack::Stamp)
        }
    }
}

impl std::fmt::Debug for Held {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        self.view.fmt(f)
    }
}

fn prepare(part: &IndexCut, record: &KeptRecord, stamp: Timestamp, memory: &Purse) -> Result<Document, Shortage> {
    let content = KeyContent::new(record.clone(), stamp, &part.ledger);
    content.map(|content| Prepared::within(&part.definition, record.shared_key(), content, memory)).transpose()
}
