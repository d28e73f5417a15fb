//! A bucket's state, taken under the read lock in a few microseconds and encoded outside it, for snapshots.
//!
//! ```text
//! piece:   key slot u16 | database << 4 + owned u8 | position index u64 | position op u32 | records u32 | record ...
//! record:  flags u8 | key length u32 | value length u32 | mark u32 | [expire_at i64] | key | value
//! flags:   1 expires, 2 edited, 8 part, shape << 4; shape 15 is followed by the real shape u8
//! ```
//! Integers are little-endian. A bucket is one piece or several. The value of a collection is splices (`splice.rs`),
//! and a large one goes on in further records that are flagged as parts. Hashes of keys are not stored, since they
//! differ between builds. Below feature level 2 all databases and shapes are 0, and there are no parts.
//!
//! From feature level 4 on a long string is cut into parts too, so that writing or loading a snapshot never holds a
//! second copy of it. Such a record has `offset u32` behind its mark, and parts of zeros are left out.

use std::ops::Range;
use std::sync::Arc;

use kvorum_protocol::slot::KeySlot;

use crate::collection::MemberHasher;
use crate::shape::Shape;
use crate::storage::{self, Bucket, Record, SharedValue, SubTable};
use crate::store::Keyspace;
use crate::terms::{Position, SlotState, Value};
use crate::transfer::capture::Origin;
use crate::transfer::splice::Splices;

/// A piece ends with the record that reaches this.
const PIECE_BYTES: usize = 192 * 1024;
/// A longer string may be cut into parts.
const WHOLE_STRING_BYTES_MAX: usize = 1 << 20;
/// The record goes on with the value that an earlier one began.
pub const FLAG_PART: u8 = 8;

/// A bucket as it was when exported. While it lives, writers copy the sub-tables they touch.
#[derive(Debug, Clone)]
pub struct BucketExport {
    key_slot: KeySlot,
    position: Position,
    state: SlotState,
    hasher: MemberHasher,
    /// Each database with its number, in ascending order.
    pub(super) databases: Vec<(u8, Vec<Arc<SubTable>>)>,
    /// Indexes of the next record to encode.
    database: usize,
    table: usize,
    record: usize,
    /// The rest of that record, if it is a collection of which a part has been encoded.
    splices: Option<Splices>,
    /// Where the next part of that record's string begins; `None` if strings are encoded whole.
    string_offset: Option<usize>,
}

impl Keyspace {
    pub fn export(&self, key_slot: KeySlot) -> BucketExport {
        self.read(key_slot, BucketExport::of)
    }
}

impl BucketExport {
    pub(crate) fn of(bucket: &Bucket) -> Self {
        let tables_of = |bucket: &Bucket| bucket.tables.iter().map(|reference| reference.table.clone()).collect();
        Self {
            key_slot: bucket.key_slot,
            position: bucket.position,
            state: bucket.state,
            hasher: bucket.member_hasher(),
            databases: bucket.databases().map(|database| (database.database, tables_of(database))).collect(),
            database: 0,
            table: 0,
            record: 0,
            splices: None,
            string_offset: None,
        }
    }

    /// Some of the records of one database.
    pub(crate) fn of_part(origin: Origin, hasher: MemberHasher, table: Option<Arc<SubTable>>) -> Self {
        let Origin { key_slot, database, position, state } = origin;
        let databases = vec![(database, table.into_iter().collect())];
        Self {
            key_slot,
            position,
            state,
            hasher,
            databases,
            database: 0,
            table: 0,
            record: 0,
            splices: None,
            string_offset: None,
        }
    }

    /// Has long strings encoded in parts.
    pub fn with_string_parts(self) -> Self {
        Self { string_offset: Some(0), ..self }
    }

    pub fn key_slot(&self) -> KeySlot {
        self.key_slot
    }

    pub fn position(&self) -> Position {
        self.position
    }

    pub fn state(&self) -> SlotState {
        self.state
    }

    /// Those of database 0.
    pub fn tables(&self) -> &[Arc<SubTable>] {
        self.tables_of(0)
    }

    /// The keys of all databases.
    pub fn key_count(&self) -> usize {
        self.databases.iter().flat_map(|(_, tables)| tables).map(|table| table.len()).sum()
    }

    pub(crate) fn tables_of(&self, database: u8) -> &[Arc<SubTable>] {
        self.databases.iter().find(|(number, _)| *number == database).map_or(&[], |(_, tables)| tables)
    }

    /// All records, each with its database.
    pub(crate) fn records(&self) -> impl Iterator<Item = (u8, &Record)> {
        self.databases.iter().flat_map(|(number, tables)| {
            tables.iter().flat_map(|table| table.records()).map(move |record| (*number, record))
        })
    }

    pub(crate) fn member_hasher(&self) -> MemberHasher {
        self.hasher
    }

    /// Appends the next piece, at most 256 KiB unless one whole string is more; false when there is none left. A bucket
    /// that was never written makes no piece. An emptied one makes a piece without records, which keeps its position.
    pub fn encode_into(&mut self, out: &mut Vec<u8>) -> bool {
        let is_untouched = self.position == Position::default() && self.state == SlotState::Absent;
        let Some((number, tables)) = self.databases.get(self.database) else { return false };
        if is_untouched && tables.is_empty() {
            return false;
        }
        let mut piece = Piece::begin(out, self.key_slot, *number, self.state, self.position);
        while let Some(table) = tables.get(self.table) {
            match table.records().get(self.record) {
                Some(record) if !piece.has_capacity_for(record) => return true,
                Some(record) if let Some((offset, string)) = self.string_offset.as_mut().zip(long_string(record)) => {
                    *offset = piece.push_part(record, &string, *offset) % string.len();
                    self.record += usize::from(*offset == 0);
                }
                Some(record) => self.record += usize::from(piece.push(record, self.hasher, &mut self.splices)),
                None => (self.table, self.record) = (self.table + 1, 0),
            }
        }
        self.database += 1;
        self.table = 0;
        true
    }
}

fn long_string(record: &Record) -> Option<SharedValue> {
    let is_long = record.shape() == Shape::STRING && record.value_len() > WHOLE_STRING_BYTES_MAX;
    is_long.then(|| record.value().into_shared())
}

/// A piece that is being written.
pub(crate) struct Piece<'a> {
    out: &'a mut Vec<u8>,
    /// Where its records begin in `out`, behind their count.
    start: usize,
    count: u32,
}

impl<'a> Piece<'a> {
    pub fn begin(out: &'a mut Vec<u8>, key_slot: KeySlot, database: u8, state: SlotState, position: Position) -> Self {
        out.extend_from_slice(&key_slot.get().to_le_bytes());
        out.push(database << 4 | u8::from(state == SlotState::Owned));
        out.extend_from_slice(&position.index.to_le_bytes());
        out.extend_from_slice(&position.op.to_le_bytes());
        out.extend_from_slice(&[0; 4]);
        Self { start: out.len(), out, count: 0 }
    }

    /// A large string starts its own piece.
    pub fn has_capacity_for(&self, record: &Record) -> bool {
        let bytes = self.out.len() - self.start;
        self.count == 0 || (bytes < PIECE_BYTES && bytes + record.value_len() <= PIECE_BYTES + 8192)
    }

    /// Appends the record, or the next part of its collection, whose rest `splices` keeps. True if it is complete.
    pub fn push(&mut self, record: &Record, hasher: MemberHasher, splices: &mut Option<Splices>) -> bool {
        // Every part repeats the key, so a long key takes as much of its value along.
        let budget = PIECE_BYTES.saturating_sub(self.out.len() - self.start).max(record.key().len()).max(1);
        let places = self.begin_record(record, if splices.is_some() { FLAG_PART } else { 0 }, &[]);
        let rest = splices.take().or_else(|| Some(Splices::new(None, record.collection(hasher)?)));
        match (rest, record.value()) {
            (None, Value::Slice(bytes)) => self.out.extend_from_slice(bytes),
            (None, Value::Shared(value)) => value.slices(0..value.len()).for_each(|slice| self.out.extend(slice)),
            (Some(mut rest), _) => {
                rest.encode_into(self.out, budget);
                *splices = (!rest.is_done()).then_some(rest);
            }
        }
        self.end_record(places);
        splices.is_none()
    }

    /// Appends the first part of the string from `offset` on that is not all zeros, or else the last. Returns its end.
    fn push_part(&mut self, record: &Record, string: &SharedValue, offset: usize) -> usize {
        let part_bytes = record.key().len().max(1).next_multiple_of(storage::PIECE_BYTES);
        let parts = (offset..string.len()).step_by(part_bytes).map(|start| start..string.len().min(start + part_bytes));
        let has_content = |part: &Range<usize>| part.end == string.len() || !string.is_zero(part.clone());
        let part = { parts }.find(has_content).expect("the last part counts");
        let places = self.begin_record(record, FLAG_PART, &length_field(part.start));
        string.slices(part.clone()).for_each(|slice| self.out.extend(slice));
        self.end_record(places);
        part.end
    }

    /// Appends a record up to its value. Returns where the value's length belongs, and where the value begins.
    fn begin_record(&mut self, record: &Record, flags: u8, offset: &[u8]) -> (usize, usize) {
        let traits = record.traits();
        let key = record.key();
        traits.store_flags(flags, self.out);
        self.out.extend_from_slice(&length_field(key.len()));
        let length_at = self.out.len();
        self.out.extend_from_slice(&[0; 4]);
        self.out.extend_from_slice(&record.mark.bits().to_le_bytes());
        self.out.extend_from_slice(offset);
        if let Some(at) = traits.expire_at {
            self.out.extend_from_slice(&at.0.to_le_bytes());
        }
        self.out.extend_from_slice(key);
        (length_at, self.out.len())
    }

    fn end_record(&mut self, (length_at, value_at): (usize, usize)) {
        let value_bytes = length_field(self.out.len() - value_at);
        self.out[length_at..][..4].copy_from_slice(&value_bytes);
        self.count += 1;
        self.out[self.start - 4..self.start].copy_from_slice(&self.count.to_le_bytes());
    }
}

fn length_field(length: usize) -> [u8; 4] {
    u32::try_from(length).expect("strings are limited to 512 MB").to_le_bytes()
}
