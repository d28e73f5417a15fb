//! Takes cuts. A cut has what the indexes need in order to show the keyspace as it is between two entries: clones of
//! the dirty and due records, and some records of stale buckets.
//!
//! A stale bucket loses its documents at once, and gets them back over the following cuts. A new index starts with all
//! buckets stale, so backfills, restarts and slot moves are one mechanism. A cut runs on the group's worker, and only
//! clones records. Its size is bounded by the limits here and by that of the dirty keys.
//!
//! An index that FT.ALTER has extended keeps its documents. Its buckets are stale but *whole*: the backfill puts each
//! document again for the new fields, while searches of the other fields go on.
//!
//! A document that gets no memory is *deferred*: it leaves the index, and its bucket is stale from that document on.

use std::collections::BTreeSet;
use std::sync::Arc;

use bytes::Bytes;
use kvorum_keyspace::{KeptRecord, KeyAddress, Keyspace, TakenMarks};
use kvorum_protocol::slot::{KEY_SLOTS_PER_SLOT, KeySlot, Slot, SlotSet, Spread};
use kvorum_runtime::clock::Timestamp;
use kvorum_runtime::collections::{CollectTree, SortedMap};
use kvorum_search::Definition;

use crate::indexing::content::Ledger;
use crate::indexing::missed::Missed;
use crate::indexing::suspensions::Obstacle;

/// The due keys that one cut takes for each index.
const DUE_KEYS_MAX: usize = 2048;
/// The backfills of one cut look at this many keys, and take this many documents and bytes.
const BACKFILL_LOOKS_MAX: usize = 16 << 10;
const BACKFILL_DOCUMENTS_MAX: usize = 1024;
const BACKFILL_BYTES_MAX: u64 = 2 << 20;

/// Names one definition for good: ids are never reused.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub struct IndexId(pub u64);

pub(crate) type Definitions = SortedMap<IndexId, Arc<Definition>>;

/// What the memory limit allows the backfills of one cut.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum BackfillLimit {
    /// Documents of about this size.
    Bytes(u64),
    /// The same for this index, and nothing for the others.
    Only(IndexId, u64),
    Awaited,
}

#[derive(Debug)]
pub(crate) struct Cut {
    /// The size of the keyspace.
    pub data_bytes: u64,
    /// There is work left for another cut, even if nothing changes.
    pub has_more: bool,
    /// A backfill has a document to add, and none was allowed to.
    pub is_starved: bool,
    /// One for each index that exists from this cut on, in the order of their ids.
    pub(super) parts: Vec<IndexCut>,
}

#[derive(Debug)]
pub(super) struct IndexCut {
    pub id: IndexId,
    /// The index that this one extends and replaces.
    pub former: Option<IndexId>,
    pub stamp: Timestamp,
    pub attempt: Attempt,
    pub definition: Arc<Definition>,
    pub ledger: Arc<Ledger>,
    /// The buckets that lose their documents before anything else is done, in ascending order.
    pub cleared: Vec<KeySlot>,
    pub removed: Vec<Bytes>,
    pub records: Vec<KeptRecord>,
    pub extent: Extent,
}

/// Which attempt of a part to enter its index this is.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum Attempt {
    First,
    Again,
    /// The part waits for the index's queries, however long they take.
    Last,
}

/// What has become of a cut.
#[derive(Debug, Default)]
pub(crate) struct Entered {
    pub shortfalls: Vec<Shortfall>,
    /// False if searches need not look again.
    pub has_news: bool,
    /// The parts whose indexes a slow query has.
    pub(super) postponed: Vec<IndexCut>,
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

/// How much of the keyspace an index shows after a cut.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) struct Extent {
    pub mark_count: u64,
    pub owned: SlotSet,
    /// The slots that have a stale bucket which is not whole, or missed marks. All of them are owned.
    pub stale: SlotSet,
    pub stale_bucket_count: usize,
    /// While some buckets are stale but whole: how many of the first fields have their documents.
    pub filled_count: Option<usize>,
    /// While a new or extended index is being built: how many keys its backfill has passed, and how many there are.
    pub progress: Option<(u64, u64)>,
}

/// What the indexer remembers from one cut to the next.
#[derive(Debug, Default)]
pub(crate) struct Cutter {
    indexes: SortedMap<IndexId, Tracked>,
}

#[derive(Debug)]
struct Tracked {
    definition: Arc<Definition>,
    ledger: Arc<Ledger>,
    stale: BTreeSet<KeySlot>,
    /// The stale buckets that have documents, and the hash at which the backfill of each goes on.
    begun: SortedMap<KeySlot, u32>,
    /// The stale buckets that have all their documents, in the first `filled_count` fields.
    whole: BTreeSet<KeySlot>,
    filled_count: usize,
    former: Option<IndexId>,
    /// § This part has to enter before the index gets another.
    postponed: Option<IndexCut>,
    missed: Missed,
    /// The keys that the first backfill has passed; `None` once that is complete.
    passed_count: Option<u64>,
    /// The next cut starts the index anew.
    is_dropped: bool,
}

/// What one index's backfill may still do in this cut.
#[derive(Debug, Clone, Copy)]
struct Quota {
    looks: usize,
    documents: usize,
    bytes: u64,
}

impl IndexCut {
    pub fn has_work(&self) -> bool {
        self.cleared.len() + self.removed.len() + self.records.len() > 0
    }
}

impl Cutter {
    pub fn is_idle(&self) -> bool {
        self.indexes.is_empty()
    }

    pub fn unfinished(&self) -> impl Iterator<Item = IndexId> {
        self.indexes.iter().filter(|(_, tracked)| !tracked.stale.is_empty()).map(|(id, _)| *id)
    }

    /// The indexes that have missed so many marks that the writers of their keys should wait.
    pub fn overdue(&self, backlog_bytes_max: usize) -> Vec<Arc<Definition>> {
        let overdue = self.indexes.values().filter(|tracked| tracked.missed.holds_up_writers(backlog_bytes_max));
        overdue.map(|tracked| tracked.definition.clone()).collect()
    }

    /// § Must be called for each cut that has entered, before the next cut is taken. Returns its shortfalls.
    pub fn note_entered(&mut self, Entered { shortfalls, postponed, .. }: Entered) -> Vec<Shortfall> {
        for part in postponed {
            let tracked = self.indexes.get_mut(&part.id).expect("the index was in the last cut");
            tracked.postponed = Some(part);
        }
        shortfalls.iter().for_each(|shortfall| self.defer(shortfall));
        shortfalls
    }

    fn defer(&mut self, shortfall: &Shortfall) {
        let tracked = self.indexes.get_mut(&shortfall.id).expect("the index was in the last cut");
        for address in &shortfall.deferred {
            if tracked.whole.remove(&address.key_slot) {
                tracked.begun.entry(address.key_slot).or_insert(0);
            }
            // A stale bucket that is not begun starts at its first record anyway.
            if tracked.stale.insert(address.key_slot) || tracked.begun.contains_key(&address.key_slot) {
                let from = tracked.begun.entry(address.key_slot).or_insert(address.hash);
                *from = address.hash.min(*from);
            }
        }
        tracked.passed_count = tracked.passed_count.map(|count| count.saturating_sub(shortfall.deferred.len() as u64));
        tracked.is_dropped = shortfall.is_dropped;
    }

    /// Takes a cut for exactly the indexes of `definitions`. § No op may be applied during the call, and every cut must
    /// enter the indexes before the next is taken. A cut without definitions may follow a discarded cut.
    pub fn take(
        &mut self,
        keyspace: &Keyspace,
        definitions: &Definitions,
        stamp: Timestamp,
        allowance: BackfillLimit,
    ) -> Cut {
        let owned: SlotSet = Slot::all().filter(|slot| keyspace.owns(*slot)).collect();
        if !self.indexes.keys().eq(definitions.keys()) || self.indexes.values().any(|tracked| tracked.is_dropped) {
            self.define(keyspace, definitions, &owned);
        }
        let marks = keyspace.take_marks();
        let sharers = self.indexes.values().filter(|tracked| !tracked.stale.is_empty()).count().max(1);
        let looks = BACKFILL_LOOKS_MAX.div_ceil(sharers);
        let documents = BACKFILL_DOCUMENTS_MAX.div_ceil(sharers);
        let mut cut = Cut { data_bytes: keyspace.bytes(), has_more: false, is_starved: false, parts: Vec::new() };
        for (id, tracked) in &mut self.indexes {
            if let Some(part) = tracked.postponed.take() {
                tracked.missed.add(&marks, &tracked.definition);
                let is_last = tracked.missed.holds_up_indexer(keyspace.index_backlog().bytes_max);
                cut.parts.push(IndexCut { attempt: if is_last { Attempt::Last } else { Attempt::Again }, ..part });
                continue;
            }
            let with_missed = tracked.missed.take_with(&marks, &tracked.definition);
            let marks = with_missed.as_ref().unwrap_or(&marks);
            let bytes = match allowance {
                BackfillLimit::Bytes(bytes) => bytes.min(BACKFILL_BYTES_MAX).div_ceil(sharers as u64),
                BackfillLimit::Only(chosen, bytes) if chosen == *id => bytes.min(BACKFILL_BYTES_MAX),
                BackfillLimit::Only(..) | BackfillLimit::Awaited => 0,
            };
            let cleared = tracked.turn_stale(marks, &owned);
            let (removed, mut records) = tracked.read_dirty(keyspace, marks);
            cut.has_more |= tracked.read_due(keyspace, stamp, &mut records);
            let has_capacity = tracked.backfill(keyspace, Quota { looks, documents, bytes }, &mut records) || bytes > 0;
            cut.has_more |= has_capacity && !tracked.stale.is_empty();
            cut.is_starved |= !has_capacity && allowance == BackfillLimit::Awaited;
            // § While missed marks are left, the index shows no state that the keys ever had.
            let is_mixed = !tracked.missed.is_empty();
            let unfinished = tracked.stale.difference(&tracked.whole).map(|key_slot| key_slot.slot());
            cut.has_more |= is_mixed;
            let extent = Extent {
                mark_count: marks.count,
                owned,
                stale: if is_mixed { owned } else { unfinished.collect() },
                filled_count: (!tracked.whole.is_empty()).then_some(tracked.filled_count),
                stale_bucket_count: tracked.stale_count(keyspace, &owned),
                progress: tracked.passed_count.map(|passed| (passed, keyspace.key_counts(0).keys)),
            };
            let definition = tracked.definition.clone();
            let ledger = tracked.ledger.clone();
            let former = tracked.former.take();
            let attempt = Attempt::First;
            cut.parts.push(IndexCut {
                id: *id,
                former,
                stamp,
                attempt,
                definition,
                ledger,
                cleared,
                removed,
                records,
                extent,
            });
        }
        keyspace.note_overdue_indexes(self.overdue(keyspace.index_backlog().bytes_max).len());
        cut
    }

    fn define(&mut self, keyspace: &Keyspace, definitions: &Definitions, owned: &SlotSet) {
        let mut former = std::mem::take(&mut self.indexes);
        former.retain(|_, tracked| !tracked.is_dropped);
        for (id, definition) in definitions {
            let is_extended = |(old, tracked): &(&IndexId, &Tracked)| {
                !definitions.contains_key(*old) && definition.extends(&tracked.definition)
            };
            let extended = former.iter().find(is_extended).map(|(old, _)| *old);
            let all = || owned.iter().flat_map(Slot::key_slots);
            let tracked = if let Some(tracked) = former.remove(id) {
                tracked
            } else if let Some(old) = extended {
                former.remove(&old).expect("it was just found").extended((old, *id), definition, all().collect_tree())
            } else {
                Tracked::new(definition, Ledger::new(definition, keyspace.member_hasher()), all().collect_tree())
            };
            self.indexes.insert(*id, tracked);
        }
        keyspace.set_indexed_prefixes(definitions.values().flat_map(|one| one.prefixes.clone()).collect());
    }
}

impl Tracked {
    fn new(definition: &Arc<Definition>, ledger: Ledger, owned: BTreeSet<KeySlot>) -> Self {
        Self {
            definition: definition.clone(),
            ledger: Arc::new(ledger),
            stale: owned,
            begun: SortedMap::new(),
            whole: BTreeSet::new(),
            filled_count: 0,
            former: None,
            postponed: None,
            missed: Missed::default(),
            passed_count: Some(0),
            is_dropped: false,
        }
    }

    /// Every backfill begins anew, since each document is needed for the new fields.
    fn extended(
        mut self,
        (old, id): (IndexId, IndexId),
        definition: &Arc<Definition>,
        owned: BTreeSet<KeySlot>,
    ) -> Self {
        let is_whole = |key_slot: &&KeySlot| !self.stale.contains(*key_slot) || self.whole.contains(*key_slot);
        let whole = owned.iter().filter(is_whole).copied().collect_tree();
        self.begun.values_mut().for_each(|hash| *hash = 0);
        let filled_count = if self.whole.is_empty() { self.definition.fields.len() } else { self.filled_count };
        let former = Some(old);
        let new = Self::new(definition, self.ledger.extended(definition), owned);
        // § The buckets' states already count on a postponed part, so it enters the extended index.
        let postponed = self.postponed.map(|part| {
            let definition = definition.clone();
            let ledger = new.ledger.clone();
            let stale_bucket_count = new.stale.len();
            let extent = Extent { filled_count: Some(filled_count), stale_bucket_count, progress: None, ..part.extent };
            IndexCut { id, former, definition, ledger, extent, ..part }
        });
        let Self { begun, missed, .. } = self;
        Self { begun, whole, filled_count, former, postponed, missed, ..new }
    }

    /// With `--spread`, one bucket may have most keys, so the stale buckets count by the keys that are left in them.
    fn stale_count(&self, keyspace: &Keyspace, owned: &SlotSet) -> usize {
        if !Spread::is_on() || self.stale.is_empty() {
            return self.stale.len();
        }
        let left_part = |key_slot| self.begun.get(key_slot).map_or(1.0, |hash| f64::from(!*hash) / f64::from(u32::MAX));
        let left: f64 =
            self.stale.iter().map(|key_slot| keyspace.keys_in_slot(*key_slot) as f64 * left_part(key_slot)).sum();
        let bucket_count = owned.iter().count() * KEY_SLOTS_PER_SLOT;
        ((left / keyspace.counters().keys.max(1) as f64 * bucket_count as f64) as usize).max(1)
    }

    /// Returns the buckets that may have documents and lose them. A bucket that is not owned needs no backfill.
    fn turn_stale(&mut self, marks: &TakenMarks, owned: &SlotSet) -> Vec<KeySlot> {
        self.begun.retain(|key_slot, _| !marks.stale.contains(key_slot));
        for key_slot in &marks.stale {
            self.whole.remove(key_slot);
            if owned.contains(key_slot.slot()) {
                self.stale.insert(*key_slot);
            } else {
                self.stale.remove(key_slot);
            }
        }
        marks.stale.iter().copied().collect()
    }

    /// Returns the dirty keys that are no documents now, and the records of the others. Keys in a stale bucket are left
    /// to its backfill, § unless that has begun and may have passed them, or the bucket is whole.
    fn read_dirty(&self, keyspace: &Keyspace, marks: &TakenMarks) -> (Vec<Bytes>, Vec<KeptRecord>) {
        let mut removed = Vec::new();
        let mut records = Vec::new();
        for (key, key_slot) in marks.dirty.iter().filter(|(key, _)| self.definition.covers(key)) {
            if !self.stale.contains(key_slot) || self.whole.contains(key_slot) || self.begun.contains_key(key_slot) {
                match keyspace.keep(*key_slot, key, self.ledger.reader.value_type()) {
                    Some(record) => records.push(record),
                    None => removed.push(Bytes::copy_from_slice(key)),
                }
            }
        }
        (removed, records)
    }

    /// Adds the records of documents that are due at `stamp`, wholly or in part. True if there may be more.
    ///
    /// § A rising stamp hides keys and fields without changing a record, and so without a mark. A due key that is no
    /// longer found here has been deleted, which has left a mark.
    fn read_due(&self, keyspace: &Keyspace, stamp: Timestamp, records: &mut Vec<KeptRecord>) -> bool {
        let due = self.ledger.due(stamp, DUE_KEYS_MAX);
        for expiry in &due {
            keyspace.walk_records(expiry.key_slot, expiry.hash, |record| {
                let is_alike = record.hash() == expiry.hash;
                if is_alike && self.definition.covers(record.key()) {
                    records.extend(record.keep(self.ledger.reader.value_type()));
                }
                is_alike
            });
        }
        due.len() == DUE_KEYS_MAX
    }

    /// Adds records of stale buckets. False if it has stopped at a document for which no bytes were left.
    fn backfill(&mut self, keyspace: &Keyspace, mut left: Quota, records: &mut Vec<KeptRecord>) -> bool {
        let mut has_capacity = true;
        let mut last_hash = None;
        while let Some(&key_slot) = self.begun.keys().next().or(self.stale.first()) {
            let from = self.begun.remove(&key_slot).unwrap_or(0);
            let stopped = keyspace.walk_records(key_slot, from, |record| {
                // Records with one hash are taken together, since the walk goes on by hash.
                let may_stop = last_hash.replace(record.hash()) != Some(record.hash());
                if may_stop && (left.looks == 0 || left.documents == 0) {
                    return false;
                }
                left.looks = left.looks.saturating_sub(1);
                let is_covered = self.definition.covers(record.key());
                if let Some(kept) = is_covered.then(|| record.keep(self.ledger.reader.value_type())).flatten() {
                    if may_stop && left.bytes == 0 {
                        has_capacity = false;
                        return false;
                    }
                    left.documents = left.documents.saturating_sub(1);
                    left.bytes = left.bytes.saturating_sub(kept.memory_bytes() as u64);
                    records.push(kept);
                }
                self.passed_count = self.passed_count.map(|count| count + 1);
                true
            });
            if let Some(hash) = stopped {
                self.begun.insert(key_slot, hash);
                break;
            }
            self.stale.remove(&key_slot);
            self.whole.remove(&key_slot);
        }
        self.passed_count.take_if(|_| self.stale.is_empty());
        has_capacity
    }
}
