//! One replica's indexes, which its indexer changes and its searches read.
//!
//! § An index's whole part of a cut enters under its write lock, so a search sees one state between two entries. The
//! worker takes no such lock, and reads each index's [`Status`] instead.
//!
//! § A slow query holds up only its own index. That index's part is *postponed*, and the other parts enter.

use std::sync::Arc;

use kvorum_protocol::slot::SlotSet;
use kvorum_runtime::clock::Timestamp;
use kvorum_runtime::collections::SortedMap;
use kvorum_runtime::planted::{self, Bug};
use kvorum_search::{Index, IndexStats};
use parking_lot::Mutex;
use tokio::sync::Semaphore;

use crate::indexing::content::{KeyContent, Ledger};
use crate::indexing::cut::{Attempt, Cut, Entered, Extent, IndexCut, IndexId, Shortfall};
use crate::indexing::held::{Document, Guarded, Held, prepare};
use crate::indexing::memory_budget::MemoryBudget;

/// The steps of upkeep that one call takes for each index.
const UPKEEP_STEPS_MAX: usize = 32;
/// The cuts that a postponed backfill takes before searches go on.
const TURN_CUTS: u8 = 32;

#[derive(Default)]
pub(crate) struct Indexes(Mutex<SortedMap<IndexId, Listed>>);

struct Listed {
    guarded: Arc<Guarded>,
    ledger: Arc<Ledger>,
    /// § Whatever changes the documents sets this before it releases the index's lock.
    status: Status,
    /// False until a cut has entered under this id.
    is_shown: bool,
    /// § Once a part is postponed, new searches wait for up to this many cuts. A backfill makes no marks for them to
    /// wait for, so searches that overlap would starve it.
    turn_count: u8,
    /// The size of the index that FT.ALTER has extended. Only the rest grows with the backfill.
    former_bytes: u64,
}

/// What an index shows.
#[derive(Debug, Clone, Copy)]
struct View {
    extent: Extent,
    stamp: Timestamp,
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
    pub fields: Fields,
}

/// The fields that a search needs, while those that FT.ALTER has added are being filled.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Fields {
    /// A query that looks up another field fails with `SearchError::Unfilled`.
    Filled,
    All,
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

#[derive(Debug, Default)]
pub(crate) struct Upkept {
    pub has_worked: bool,
    pub lacks_memory: bool,
}

impl Indexes {
    /// Whether entering the cut would change anything.
    pub fn is_changed_by(&self, cut: &Cut) -> bool {
        let all = self.0.lock();
        let known = all.iter().map(|(id, listed)| (id, &listed.status.view.extent));
        cut.parts.iter().any(|part| part.has_work() || part.attempt != Attempt::First)
            || !known.eq(cut.parts.iter().map(|part| (&part.id, &part.extent)))
            || !are_of_one_cut(all.values())
            || all.values().any(|listed| listed.turn_count > 0)
    }

    /// Blocks. Up to `ahead_bytes` of tokens and vectors are extracted before the locks are taken, and dropped indexes
    /// are freed after them.
    pub fn enter(&self, cut: Cut, memory: &MemoryBudget, ahead_bytes: usize) -> Entered {
        let prepare_ahead = |part: &IndexCut| -> Vec<Document> {
            let is_ahead = |_: &_| part.attempt == Attempt::First && memory.spent_bytes() < ahead_bytes;
            part.records.iter().take_while(is_ahead).map_while(|record| prepare(part, record, memory).ok()).collect()
        };
        let prepared: Vec<_> = cut.parts.iter().map(prepare_ahead).collect();
        let (listed, dropped) = self.list(&cut.parts);
        let mut entered = Entered { has_news: !dropped.is_empty(), ..Entered::default() };
        let mut changes = Vec::new();
        // § The locks are taken in the order of the ids, as searches take them.
        for ((part, documents), (guarded, before)) in cut.parts.into_iter().zip(prepared).zip(&listed) {
            let needs_lock = part.has_work() || before.is_none_or(|old| old.filled_count != part.extent.filled_count);
            match needs_lock.then(|| guarded.lock_for(part.attempt)) {
                Some(None) => entered.postponed.push(part),
                held => {
                    entered.has_news |= needs_lock || *before != Some(part.extent);
                    changes.push((part, documents, held.flatten()));
                }
            }
        }
        let enter_part = |(part, documents, held): &mut (IndexCut, Vec<Document>, Option<_>)| {
            let Some(held): Option<&mut Held> = held.as_deref_mut() else { return Some(part.extent) };
            let mut shortfall = Shortfall { id: part.id, obstacle: None, deferred: Vec::new(), is_dropped: false };
            let extent = held.enter(part, std::mem::take(documents), memory, &mut shortfall).ok();
            shortfall.is_dropped = extent.is_none();
            entered.shortfalls.extend((shortfall.is_dropped || shortfall.obstacle.is_some()).then_some(shortfall));
            extent
        };
        let extents: Vec<_> = changes.iter_mut().map(enter_part).collect();
        entered.has_news |= entered.postponed.is_empty();
        let mut all = self.0.lock();
        for part in &entered.postponed {
            all.get_mut(&part.id).expect("it was listed").turn_count = TURN_CUTS;
        }
        for ((part, _, held), extent) in changes.iter().zip(extents) {
            match extent {
                Some(extent) => all.get_mut(&part.id).expect("it was listed").show(part, extent, held.as_deref()),
                None => drop(all.remove(&part.id)),
            }
        }
        entered
    }

    /// Blocks. Links and sweeps some vectors of HNSW graphs. Each step is planned under the read lock, so searches wait
    /// only while its edges are set.
    pub fn keep_up(&self, memory: &MemoryBudget) -> Upkept {
        let all: Vec<_> = self.0.lock().values().map(|listed| listed.guarded.clone()).collect();
        let mut upkept = Upkept::default();
        for guarded in &all {
            for _ in 0..UPKEEP_STEPS_MAX {
                let Some(mut upkeep) = guarded.held.read().index.plan_upkeep() else { break };
                let is_paid = upkeep.pay(memory);
                let mut held = guarded.held.write();
                // An index that has been dropped meanwhile may be in any state.
                let find = |listed: &&mut Listed| Arc::ptr_eq(&listed.guarded, guarded);
                if self.0.lock().values_mut().find(find).is_none() {
                    break;
                }
                held.index.apply_upkeep(upkeep);
                self.0.lock().values_mut().find(find).into_iter().for_each(|listed| listed.count(&held));
                if !is_paid {
                    upkept.lacks_memory = true;
                    break;
                }
                upkept.has_worked = true;
            }
        }
        upkept
    }

    /// What one of these indexes lacks for the search, if anything. Does not block.
    pub fn lack(&self, ids: &[IndexId], need: &Need) -> Option<Lack> {
        lack_in(&self.0.lock(), ids, need)
    }

    /// The permits for searches of this index.
    pub fn searches(&self, id: IndexId) -> Option<Arc<Semaphore>> {
        self.0.lock().get(&id).map(|listed| listed.guarded.searches.clone())
    }

    /// Blocks. Runs `work` on these indexes, in the order of `ids`, and returns the slots that it was given. If a later
    /// cut has made one of the indexes unfit for the search, `work` is given back.
    ///
    /// § The slots are those that were owned at the cut. The index has no documents of a slot that arrived since.
    pub fn read<T, W>(&self, ids: &[IndexId], need: &Need, work: W) -> Result<(SlotSet, T), W>
    where
        W: FnOnce(&[&Index<KeyContent>], &SlotSet) -> T,
    {
        let wanted = |(id, listed): (&IndexId, &Listed)| ids.contains(id).then(|| (*id, listed.guarded.clone()));
        let guarded: Vec<_> = self.0.lock().iter().filter_map(wanted).collect();
        let queried: Vec<_> = guarded.iter().map(|(_, guarded)| guarded.query()).collect();
        let all = self.0.lock();
        let mut slots = need.slots;
        let mut indexes = Vec::with_capacity(ids.len());
        if lack_in(&all, ids, need).is_some() {
            return Err(work);
        }
        for id in ids {
            let listed = &all[id];
            // The index may have been built anew while this waited for its lock.
            let Some(at) = guarded.iter().position(|(_, one)| Arc::ptr_eq(one, &listed.guarded)) else {
                return Err(work);
            };
            slots = slots.without(&slots.without(&listed.status.view.extent.owned));
            indexes.push(&queried[at].held.index);
        }
        drop(all);
        Ok((slots, work(&indexes, &slots)))
    }

    /// `None` before the index's first cut.
    pub fn status(&self, id: IndexId) -> Option<Status> {
        self.0.lock().get(&id).filter(|listed| listed.is_shown).map(|listed| listed.status.clone())
    }

    pub fn bytes(&self) -> u64 {
        self.0.lock().values().map(|listed| listed.status.bytes).sum()
    }

    /// What the indexes that are being built are expected to add, judging by the keys that their backfills have passed.
    pub fn bytes_to_come(&self, counts: impl Fn(&IndexId) -> bool) -> u64 {
        let to_come = |(id, Listed { status, former_bytes, .. }): (&IndexId, &Listed)| {
            let (passed, total) = status.view.extent.progress.filter(|_| status.stats.documents > 0 && counts(id))?;
            status.bytes.saturating_sub(*former_bytes).saturating_mul(total.saturating_sub(passed)).checked_div(passed)
        };
        self.0.lock().iter().filter_map(to_come).fold(0, u64::saturating_add)
    }

    /// Lists exactly the indexes of these parts. Returns each with what it shows, and the indexes that were dropped.
    fn list(&self, parts: &[IndexCut]) -> (Vec<Shown>, SortedMap<IndexId, Listed>) {
        let mut all = self.0.lock();
        let mut dropped = std::mem::take(&mut *all);
        for part in parts {
            let extended = |former: Listed| Listed { is_shown: false, former_bytes: former.status.bytes, ..former };
            let known = dropped.remove(&part.id).or_else(|| dropped.remove(&part.former?).map(extended));
            all.insert(part.id, known.unwrap_or_else(|| Listed::new(part)));
        }
        let shown = |one: &Listed| (one.guarded.clone(), one.is_shown.then_some(one.status.view.extent));
        (all.values().map(shown).collect(), dropped)
    }
}

type Shown = (Arc<Guarded>, Option<Extent>);

impl Listed {
    fn new(part: &IndexCut) -> Self {
        let view = View { extent: part.extent, stamp: part.stamp, next_expiry: None };
        let status = Status { view, stats: IndexStats::default(), bytes: 0 };
        let guarded = Arc::new(Guarded::new(part));
        Self { guarded, ledger: part.ledger.clone(), status, is_shown: false, turn_count: 0, former_bytes: 0 }
    }

    /// `held` is `None` if the part has changed no document.
    fn show(&mut self, part: &IndexCut, extent: Extent, held: Option<&Held>) {
        self.status.view = View { extent, stamp: part.stamp, next_expiry: self.ledger.next_expiry() };
        self.is_shown = true;
        let is_filling = extent.stale_bucket_count > 0 && !part.records.is_empty();
        self.turn_count = if is_filling { self.turn_count.saturating_sub(1) } else { 0 };
        held.into_iter().for_each(|held| self.count(held));
    }

    fn count(&mut self, held: &Held) {
        self.status.stats = held.index.stats();
        self.status.bytes = self.status.stats.bytes + self.ledger.bytes();
    }
}

impl Status {
    pub fn stale_bucket_count(&self) -> usize {
        self.view.extent.stale_bucket_count
    }
}

impl View {
    fn lack(&self, need: &Need) -> Option<Lack> {
        let Extent { mark_count, stale, filled_count, .. } = &self.extent;
        let is_unfinished =
            need.slots.without(stale) != need.slots || (need.fields == Fields::All && filled_count.is_some());
        if *mark_count < need.mark_count && !planted::is(Bug::SearchAwaitsNoCut) {
            Some(Lack::Cut)
        } else if is_unfinished && !planted::is(Bug::SearchAwaitsNoBackfill) {
            Some(Lack::Backfill)
        } else {
            // § Only the log may declare a key gone, or a later leader with another clock could show it again.
            self.next_expiry.filter(|at| *at <= need.clock).map(Lack::Stamp)
        }
    }
}

impl std::fmt::Debug for Indexes {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.debug_struct("Indexes").finish_non_exhaustive()
    }
}

/// § The indexes of one search must show the same cut, which they do not while a part is postponed.
fn lack_in(all: &SortedMap<IndexId, Listed>, ids: &[IndexId], need: &Need) -> Option<Lack> {
    let is_open = |one: &&Listed| one.is_shown && one.turn_count == 0;
    let lack_of = |id| all.get(id).filter(is_open).map_or(Some(Lack::Cut), |one| one.status.view.lack(need));
    ids.iter().find_map(lack_of).or_else(|| (!are_of_one_cut(ids.iter().map(|id| &all[id]))).then_some(Lack::Cut))
}

fn are_of_one_cut<'a>(listed: impl Iterator<Item = &'a Listed>) -> bool {
    let mut cuts = listed.map(|one| (one.status.view.extent.mark_count, one.status.view.stamp));
    cuts.next().is_none_or(|first| cuts.all(|cut| cut == first))
}
