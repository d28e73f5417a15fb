//! One replica's indexes, which its indexer changes and its searches read.
//!
//! § A whole cut enters under one write lock, so a search sees one state between two entries. That lock may be held for
//! long, and is taken only on blocking threads. The worker reads a copy of each index's [`Status`] instead.

use std::collections::BTreeMap;
use std::sync::Arc;

use bytes::Bytes;
use parking_lot::{Mutex, RwLock};

use crate::clock::Timestamp;
use crate::planted::{self, Bug};
use crate::raft::indexing::content::{KeyContent, Ledger};
use crate::raft::indexing::cut::{Cut, Extent, IndexCut, IndexId};
use crate::search::{Index, IndexStats, Prepared};
use crate::slot::{KeySlot, SlotSet};

/// The steps of upkeep that one call takes for each index.
const UPKEEP_STEPS_MAX: usize = 32;

#[derive(Debug, Default)]
pub(crate) struct Indexes {
    held: RwLock<BTreeMap<IndexId, Held>>,
    /// Written while `held` is locked.
    statuses: Mutex<BTreeMap<IndexId, Status>>,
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
    /// The backfill is paused.
    Memory,
}

impl Indexes {
    /// Whether entering the cut would change anything.
    pub fn is_changed_by(&self, cut: &Cut) -> bool {
        let statuses = self.statuses.lock();
        let known = statuses.iter().map(|(id, status)| (id, &status.view.extent));
        let has_work = |part: &IndexCut| part.cleared.len() + part.removed.len() + part.records.len() > 0;
        cut.parts.iter().any(has_work) || !known.eq(cut.parts.iter().map(|part| (&part.id, &part.extent)))
    }

    /// Blocks. Tokens and vectors are extracted before the lock is taken, and dropped indexes are freed after it.
    pub fn enter(&self, mut cut: Cut) {
        let prepared: Vec<_> = cut.parts.iter_mut().map(|part| prepare(part, cut.stamp)).collect();
        let mut held = self.held.write();
        let mut dropped = std::mem::take(&mut *held);
        for (part, documents) in cut.parts.into_iter().zip(prepared) {
            let (id, mut one) = (part.id, dropped.remove(&part.id).unwrap_or_else(|| Held::new(&part)));
            one.enter(part, documents);
            held.insert(id, one);
        }
        self.publish(&held);
        drop(held);
    }

    /// Blocks. Links and sweeps some vectors of HNSW graphs, and returns false if there was nothing to do. Each step is
    /// planned under the read lock, so searches wait only while its edges are set.
    pub fn keep_up(&self) -> bool {
        let (ids, mut has_worked) = (self.held.read().keys().copied().collect::<Vec<_>>(), false);
        for id in ids {
            for _ in 0..UPKEEP_STEPS_MAX {
                let planned =
                    self.held.read().get(&id).and_then(|held| Some((held.index.plan_upkeep()?, held.ledger.clone())));
                let Some((upkeep, ledger)) = planned else { break };
                // The index may have been built anew meanwhile, and then has another ledger.
                if let Some(held) = self.held.write().get_mut(&id).filter(|held| Arc::ptr_eq(&held.ledger, &ledger)) {
                    held.index.apply_upkeep(upkeep);
                }
                has_worked = true;
            }
        }
        if has_worked {
            self.publish(&self.held.read());
        }
        has_worked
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
    pub fn bytes_to_come(&self) -> u64 {
        let to_come = |status: &Status| {
            let (passed, total) = status.view.extent.progress.filter(|_| status.stats.documents > 0)?;
            status.bytes.saturating_mul(total.saturating_sub(passed)).checked_div(passed)
        };
        self.statuses.lock().values().filter_map(to_come).fold(0, u64::saturating_add)
    }

    fn publish(&self, held: &BTreeMap<IndexId, Held>) {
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

    fn enter(&mut self, part: IndexCut, documents: Vec<(Bytes, Prepared<KeyContent>)>) {
        if !part.cleared.is_empty() {
            part.cleared.iter().for_each(|key_slot| self.index.remove_key_slot(*key_slot));
            self.unfit.retain(|key, _| part.cleared.binary_search(&KeySlot::of_key(key)).is_err());
        }
        for key in &part.removed {
            self.index.remove(key);
            self.unfit.remove(key);
        }
        for (key, document) in documents {
            match document.unfit_content().and_then(KeyContent::copy_if_fields_expire) {
                Some(content) => self.unfit.insert(key, content),
                None => self.unfit.remove(&key),
            };
            self.index.put(document);
        }
        self.view = View { extent: part.extent, next_expiry: self.ledger.next_expiry() };
    }
}

impl Status {
    pub fn stale_bucket_count(&self) -> usize {
        self.view.extent.stale_bucket_count
    }

    pub fn is_paused(&self) -> bool {
        self.view.extent.is_paused
    }
}

impl View {
    fn lack(&self, need: &Need) -> Option<Lack> {
        let Extent { mark_count, stale, is_paused, .. } = &self.extent;
        if *mark_count < need.mark_count && !planted::is(Bug::SearchAwaitsNoCut) {
            Some(Lack::Cut)
        } else if need.slots.without(stale) != need.slots && !planted::is(Bug::SearchAwaitsNoBackfill) {
            Some(if *is_paused { Lack::Memory } else { Lack::Backfill })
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

/// Turns the part's records into documents. A key that is due at `stamp` joins the removed keys.
fn prepare(part: &mut IndexCut, stamp: Timestamp) -> Vec<(Bytes, Prepared<KeyContent>)> {
    let mut documents = Vec::with_capacity(part.records.len());
    for record in std::mem::take(&mut part.records) {
        let key = record.shared_key();
        match KeyContent::new(record, stamp, &part.ledger) {
            Some(content) => documents.push((key.clone(), Prepared::new(&part.definition, key, content))),
            None => part.removed.push(key),
        }
    }
    documents
}
