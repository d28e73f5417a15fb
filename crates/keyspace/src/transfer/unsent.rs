//! What the target of a moving slot still lacks. `delta.rs` encodes it, one small part at a time.
//!
//! A cursor scans each database of the slot's buckets in the order of hashes. Before a writer first changes a hash
//! behind that cursor, it notes which keys with that hash the target has. Sending the hash again drops the note.
//!
//! § A move holds no copy of its slot, or a busy slot could not leave a full node. A note has only the names of its
//! keys, except for a collection or a long string: those are sent as differences, and so keep their sent version. The
//! notes are sent between the steps of the scan, which frees their memory as the move advances.
//!
//! § The target is equal to the source for every hash that is behind its cursor and has no note, once it has taken in
//! all parts so far, in order. That holds because a part is taken under its bucket's lock.

use std::collections::{BTreeMap, BTreeSet, VecDeque};
use std::ops::Bound;
use std::sync::Arc;
use std::sync::atomic::Ordering::Relaxed;

use kvorum_protocol::slot::{KeySlot, Slot};
use kvorum_runtime::clock::Timestamp;
use kvorum_runtime::collections::CollectTree;
use kvorum_runtime::meter;
use parking_lot::Mutex;
use smallvec::SmallVec;

use crate::storage::{Bucket, DATABASE_COUNT, MOVING, PIECE_BYTES, Record, SubTable, Traits};
use crate::store::Keyspace;
use crate::terms::{Position, SlotState, Value};
use crate::transfer::capture::Origin;
use crate::transfer::delta::Delta;
use crate::transfer::export::BucketExport;

/// A part ends with the hash that takes its records to this size.
const PART_BYTES: usize = 256 << 10;
/// With more memory in notes, every second part of a scan is of notes.
const NOTED_BYTES_MAX: usize = 1 << 20;
/// What a note takes beside its records.
const NOTE_BYTES: usize = 48;

/// The slots that are being sent. Its lock is taken after the buckets' locks.
#[derive(Debug, Default)]
pub struct Backlogs(Mutex<BTreeMap<u64, Backlog>>);

/// Yields the parts of one attempt to send a slot, in passes. Writers take notes for as long as it lives.
#[derive(Debug)]
pub struct Unsent<'a> {
    keyspace: &'a Keyspace,
    id: u64,
    /// This pass has sent the notes up to here.
    swept: Bound<Address>,
    /// The last part was a step of a scan.
    has_scanned: bool,
    scanned_count: u64,
    /// The keys that were read since this time have their access marks sent, from these cursors on.
    marks: Option<(Timestamp, Cursors)>,
}

#[derive(Debug)]
struct Backlog {
    slot: Slot,
    scans: Cursors,
    notes: BTreeMap<Address, Note>,
    /// The next note of each has only names; see [`Backlogs::release`].
    released: BTreeSet<Address>,
    /// Keys that the target may have and must remove, each table with its memory. § They go before all else, since the
    /// same names may be in use again.
    lost: VecDeque<(Database, Arc<SubTable>, usize)>,
    /// The memory of `notes` and `lost`.
    kept_bytes: usize,
}

/// A bucket, and the number of one of its databases.
type Database = (KeySlot, u8);
/// A database and a hash.
type Address = (Database, u32);
/// The databases that are not scanned to their end, each with the next hash.
type Cursors = BTreeMap<Database, u32>;
/// The records with one hash that the target has, and their memory.
type Note = (SmallVec<Record, 1>, usize);

enum Job {
    Remove(Database, Arc<SubTable>),
    Scan(Database),
    SendNotes(Address),
    SendMarks(Timestamp, Address),
}

impl<'a> Unsent<'a> {
    pub fn new(keyspace: &'a Keyspace, slot: Slot) -> Self {
        let (notes, released, lost) = Default::default();
        let mut backlogs = keyspace.context.backlogs.0.lock();
        let id = backlogs.last_key_value().map_or(0, |(id, _)| id + 1);
        backlogs.insert(id, Backlog { slot, scans: all_cursors(slot), notes, released, lost, kept_bytes: 0 });
        drop(backlogs);
        // § Only now, because a writer that finds no backlog switches its hook off.
        for key_slot in slot.key_slots() {
            keyspace
                .read(key_slot, |bucket| bucket.databases().for_each(|one| _ = one.hooks.fetch_or(MOVING, Relaxed)));
        }
        Self { keyspace, id, swept: Bound::Unbounded, has_scanned: false, scanned_count: 0, marks: None }
    }

    /// Begins a pass, which covers all that was written before. With `used_since` it also has the access marks of the
    /// keys that were read since then. Reads leave no other trace, so every record is then examined.
    pub fn begin_pass(&mut self, used_since: Option<Timestamp>) {
        self.swept = Bound::Unbounded;
        self.marks = used_since.map(|since| (since, all_cursors(self.backlog(|backlog| backlog.slot))));
    }

    /// `None` at the end of the pass. § Each part must be sent to its end, and before the next.
    pub fn next_part(&mut self) -> Option<Delta> {
        loop {
            let part = match self.next_job()? {
                Job::Remove(database, table) => Some(self.delta(database, Some(table), None)),
                Job::Scan(database) => self.scan(database),
                Job::SendNotes(first) => self.take_notes(first),
                Job::SendMarks(since, first) => self.take_marks(since, first),
            };
            if part.is_some() {
                return part;
            }
        }
    }

    /// How many keys the scans have come to since the last call.
    pub fn take_scanned_count(&mut self) -> u64 {
        std::mem::take(&mut self.scanned_count)
    }

    /// An upper bound on the memory that only this attempt keeps alive, beside the part that is being sent.
    pub fn kept_bytes(&self) -> u64 {
        self.backlog(|backlog| backlog.kept_bytes as u64)
    }

    fn backlog<R>(&self, use_it: impl FnOnce(&mut Backlog) -> R) -> R {
        use_it(self.keyspace.context.backlogs.0.lock().get_mut(&self.id).expect("only its drop removes a backlog"))
    }

    fn next_job(&mut self) -> Option<Job> {
        let has_scanned = std::mem::take(&mut self.has_scanned);
        self.backlog(|backlog| {
            if let Some((database, table, bytes)) = backlog.lost.pop_front() {
                backlog.kept_bytes -= bytes;
                return Some(Job::Remove(database, table));
            }
            let next_note = backlog.notes.range((self.swept, Bound::Unbounded)).next();
            let send = |(address, _): (&Address, &Note)| Job::SendNotes(*address);
            if let Some(database) = backlog.scans.keys().next() {
                let are_notes_due = has_scanned && backlog.kept_bytes > NOTED_BYTES_MAX;
                let note = next_note.or(backlog.notes.first_key_value()).filter(|_| are_notes_due);
                return Some(note.map_or(Job::Scan(*database), send));
            }
            next_note.map(send).or_else(|| {
                let (since, cursors) = self.marks.as_ref()?;
                cursors.first_key_value().map(|(database, hash)| Job::SendMarks(*since, (*database, *hash)))
            })
        })
    }

    fn scan(&mut self, database: Database) -> Option<Delta> {
        let table = self.keyspace.read(database.0, |bucket| {
            self.backlog(|backlog| {
                // The database may have been emptied since this job was chosen.
                let cursor = *backlog.scans.get(&database).filter(|_| backlog.lost.is_empty())?;
                let (table, records) = step(bucket, (database, cursor), &mut backlog.scans)?;
                let is_whole = records.len() == table.len();
                Some(if is_whole { table.clone() } else { Arc::new(SubTable::of_records(records.to_vec())) })
            })
        })?;
        (self.has_scanned, self.scanned_count) = (true, self.scanned_count + table.len() as u64);
        Some(self.delta(database, None, Some(table)))
    }

    fn take_notes(&mut self, first @ (database, _): Address) -> Option<Delta> {
        let mut older = Vec::new();
        let mut newer = Vec::new();
        let mut last = None;
        self.keyspace.read(database.0, |bucket| {
            self.backlog(|Backlog { notes, kept_bytes, .. }| {
                let mut taken = notes.extract_if(first..=(database, u32::MAX), |_, _| true);
                let mut bytes = 0;
                while bytes < PART_BYTES
                    && let Some((address, (note, note_bytes))) = taken.next()
                {
                    let live = bucket.database(database.1).map_or(&[][..], |own| own.records_with(address.1));
                    *kept_bytes -= note_bytes;
                    bytes += bytes_of(live);
                    // A mere name must not be compared with a value.
                    let is_gone = |old: &Record| live.iter().all(|record| record.key() != old.key());
                    older.extend(note.into_iter().filter(|old| is_sent_by_difference(old) || is_gone(old)));
                    newer.extend_from_slice(live);
                    last = Some(address);
                }
            });
        });
        self.swept = Bound::Excluded(last?);
        let [older, newer] = [older, newer].map(|records| Some(Arc::new(SubTable::of_records(records))));
        Some(self.delta(database, older, newer))
    }

    fn take_marks(&mut self, since: Timestamp, first @ (database, _): Address) -> Option<Delta> {
        let (_, mut cursors) = self.marks.take()?;
        let used = self.keyspace.read(database.0, |bucket| {
            let (_, records) = step(bucket, first, &mut cursors)?;
            // § A mark for a key that the target lacks would create that key there.
            self.backlog(|backlog| {
                let is_due = |record: &&Record| record.mark.is_since(since) && !backlog.lacks((database, record.hash));
                Some(Arc::new(SubTable::of_records(records.iter().filter(is_due).cloned().collect())))
            })
        });
        self.marks = Some((since, cursors));
        used.map(|table| self.delta(database, Some(table.clone()), Some(table)).with_marks(Some(since)))
    }

    fn delta(
        &self,
        (key_slot, database): Database,
        older: Option<Arc<SubTable>>,
        newer: Option<Arc<SubTable>>,
    ) -> Delta {
        let origin = Origin { key_slot, database, position: Position::default(), state: SlotState::Owned };
        let export = |table| BucketExport::of_part(origin, self.keyspace.context.member_hasher, table);
        Delta::new(Some(export(older)), export(newer))
    }
}

impl Drop for Unsent<'_> {
    fn drop(&mut self) {
        // Freed after the lock is released.
        let _backlog = self.keyspace.context.backlogs.0.lock().remove(&self.id);
    }
}

impl Backlogs {
    pub(crate) fn is_empty(&self) -> bool {
        self.0.lock().is_empty()
    }

    /// Keeps no old version of these records for their next change, so that the writer has nothing to copy.
    pub(crate) fn release(&self, key_slot: KeySlot, database: u8, hash: u32) {
        let address = ((key_slot, database), hash);
        for backlog in self.0.lock().values_mut().filter(|backlog| backlog.slot == key_slot.slot()) {
            backlog.released.insert(address);
            if let Some((note, bytes)) = backlog.notes.get_mut(&address) {
                *note = note.iter().map(name_of).collect();
                backlog.kept_bytes = backlog.kept_bytes - std::mem::replace(bytes, bytes_of(note)) + *bytes;
            }
        }
    }
}

impl Backlog {
    /// Whether this hash is still to be sent anyway.
    fn lacks(&self, address @ (database, hash): Address) -> bool {
        self.scans.get(&database).is_some_and(|cursor| hash >= *cursor) || self.notes.contains_key(&address)
    }
}

impl Bucket {
    /// § To be called before a record with this hash is inserted, changed or removed in a moving slot.
    #[cold]
    pub(crate) fn note_unsent(&self, hash: u32) {
        let address = ((self.key_slot, self.database), hash);
        self.for_each_backlog(|backlog| {
            if !backlog.lacks(address) {
                let is_released = backlog.released.remove(&address);
                let is_kept = |record: &Record| !is_released && is_sent_by_difference(record);
                let noted = |record: &Record| if is_kept(record) { record.clone() } else { name_of(record) };
                let note: SmallVec<_, _> = self.records_with(hash).iter().map(noted).collect();
                let bytes = bytes_of(&note);
                backlog.kept_bytes += bytes;
                backlog.notes.insert(address, (note, bytes));
            }
        });
    }

    /// § To be called before this database is emptied or swapped. The target removes its keys, and gets all anew.
    pub(crate) fn note_all_unsent(&self) {
        if self.hooks.load(Relaxed) & MOVING == 0 {
            return;
        }
        let database = (self.key_slot, self.database);
        self.for_each_backlog(|Backlog { scans, notes, lost, kept_bytes, .. }| {
            let mut noted = Vec::new();
            for (_, (note, bytes)) in notes.extract_if((database, 0)..=(database, u32::MAX), |_, _| true) {
                *kept_bytes -= bytes;
                noted.extend(note);
            }
            let cursor = scans.insert(database, 0);
            let noted_bytes = bytes_of(&noted);
            let table_bytes = self.size.bytes as usize / self.tables.len().max(1);
            let sent = self.tables.iter().filter(|one| cursor.is_none_or(|cursor| one.first < cursor));
            let noted = (!noted.is_empty()).then(|| (Arc::new(SubTable::of_records(noted)), noted_bytes));
            for (table, bytes) in sent.map(|one| (one.table.clone(), table_bytes)).chain(noted) {
                *kept_bytes += bytes;
                lost.push_back((database, table, bytes));
            }
        });
    }

    fn for_each_backlog(&self, visit: impl FnMut(&mut Backlog)) {
        let mut backlogs = self.context.backlogs.0.lock();
        let mut own = backlogs.values_mut().filter(|backlog| backlog.slot == self.key_slot.slot()).peekable();
        if own.peek().is_none() {
            self.hooks.fetch_and(!MOVING, Relaxed);
        }
        // The move reserves its backlog's `kept_bytes`.
        meter::set_aside(|| own.for_each(visit));
    }
}

fn all_cursors(slot: Slot) -> Cursors {
    let databases = |key_slot| (0..DATABASE_COUNT as u8).map(move |number| ((key_slot, number), 0));
    slot.key_slots().flat_map(databases).collect_tree()
}

/// The next records from `first` on, within one table. Moves the database's cursor behind them, or removes it.
fn step<'b>(bucket: &'b Bucket, first: Address, cursors: &mut Cursors) -> Option<(&'b Arc<SubTable>, &'b [Record])> {
    let (database, cursor) = first;
    cursors.remove(&database);
    let bucket = bucket.database(database.1)?;
    let index = bucket.table_of(cursor);
    let table = &bucket.tables.get(index)?.table;
    let rest = &table.records()[table.records().partition_point(|record| record.hash < cursor)..];
    let mut count = 0;
    let mut bytes = 0;
    while count < rest.len() && (bytes < PART_BYTES || rest[count].hash == rest[count - 1].hash) {
        bytes += rest[count].memory_bytes();
        count += 1;
    }
    let next_hash = rest.get(count).map(|record| record.hash).or(bucket.tables.get(index + 1).map(|next| next.first));
    cursors.extend(next_hash.map(|hash| (database, hash)));
    Some((table, &rest[..count]))
}

fn is_sent_by_difference(record: &Record) -> bool {
    record.big_collection().is_some() || (record.value_len() > PIECE_BYTES && record.place().is_none())
}

fn name_of(record: &Record) -> Record {
    Record::new(record.hash, record.mark.clone(), record.key(), Value::Slice(&[]), Traits::default())
}

/// The memory of a note with these records.
fn bytes_of(records: &[Record]) -> usize {
    NOTE_BYTES + records.iter().map(Record::memory_bytes).sum::<usize>()
}

#[cfg(test)]
#[path = "unsent_tests.rs"]
mod tests;
