//! The bytes of an op: how one write is encoded in a log entry. Hot path.
//!
//! An entry's batch is a run of ops, with all numbers little-endian:
//!
//! ```text
//! database << 12 + code u16 | joint << 15 + key slot u16 | body length u32 | body
//! ```
//!
//! A joint op has several buckets. Its body begins with `count u16 | key slot u16 ...`, ascending, where a count of 0
//! stands for all. Databases other than 0, and joint ops, need feature level 2.
//!
//! Inside a body, a byte string is `length u32 | bytes`, a time is `i64` milliseconds, and an absent time is
//! `i64::MIN`. Ops 1 to 30 each have a body of their own, which a `plan` function writes with [`OpWriter`] and an
//! `apply` function reads with [`OpReader`]. The body of every later op is the request without its first word, as a run
//! of byte strings ([`plan_arguments`]). A code is never reused, because logs outlive releases.
//!
//! § Applying an op needs no clock: its times are absolute, or relative to the entry's stamp.

use bytes::{BufMut, Bytes, BytesMut};
use kvorum_keyspace::{Bucket, Entry, Event, Patch, Value};
pub use kvorum_protocol::STRING_BYTES_MAX;
use kvorum_protocol::slot::{KEY_SLOT_COUNT, KeySlot};
use kvorum_protocol::{ArgRange, Args, Reply};
use kvorum_runtime::clock::{Moment, Timestamp};
use kvorum_runtime::feature::FLOOR_LEVEL;
use smallvec::SmallVec;

use crate::errors::WireError;
use crate::parse::stored_value;

/// Bytes before an op's body.
pub const HEADER_BYTES: usize = 8;
/// Longest key. Redis allows 512 MB; a record of a key and a value must fit one block of a snapshot.
pub const KEY_BYTES_MAX: usize = 16 << 20;
/// Limit on the total size of one command's arguments: the longest value, the longest key and some options. Redis has
/// no such limit, but an op must fit in one message to a follower.
pub const ARGUMENT_BYTES_MAX: usize = 544 << 20;
/// Longest body: every argument may carry its length, and a joint op names its key slots.
pub const BODY_BYTES_MAX: usize = ARGUMENT_BYTES_MAX + 4 * ARGUMENT_COUNT_MAX + 2 * KEY_SLOT_COUNT;
const ARGUMENT_COUNT_MAX: usize = 1 << 20;
const DATABASE_SHIFT: u32 = 12;
const JOINT: u16 = 1 << 15;
const NO_TIMESTAMP: i64 = i64::MIN;

/// Says which function applies an op. Codes 1 to 30 and those of no command are named here; every other code
/// stands in its command's line of the table, and the table refuses a code that is used twice.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Hash)]
pub struct OpCode(pub u16);

impl OpCode {
    pub const SET: Self = Self(1);
    pub const GETEX: Self = Self(2);
    pub const GETDEL: Self = Self(3);
    pub const GETSET: Self = Self(4);
    pub const SETNX: Self = Self(5);
    pub const SETEX: Self = Self(6);
    pub const PSETEX: Self = Self(7);
    pub const MSET: Self = Self(8);
    pub const MSETNX: Self = Self(9);
    pub const INCR: Self = Self(10);
    pub const DECR: Self = Self(11);
    pub const INCRBY: Self = Self(12);
    pub const DECRBY: Self = Self(13);
    pub const INCRBYFLOAT: Self = Self(14);
    pub const APPEND: Self = Self(15);
    pub const SETRANGE: Self = Self(16);
    pub const DEL: Self = Self(17);
    pub const UNLINK: Self = Self(18);
    pub const EXPIRE: Self = Self(19);
    pub const PEXPIRE: Self = Self(20);
    pub const EXPIREAT: Self = Self(21);
    pub const PEXPIREAT: Self = Self(22);
    pub const PERSIST: Self = Self(23);
    pub const RENAME: Self = Self(24);
    pub const RENAMENX: Self = Self(25);
    pub const COPY: Self = Self(26);
    /// Deletes those of the listed keys that are due at the stamp; proposed by leaders, no client's command.
    pub const EXPIRE_DUE: Self = Self(27);
    /// Empties one database. Group-wide.
    pub const FLUSH: Self = Self(28);
    /// Gives a new group its slots. Group-wide: see `group/state_machine/group_op.rs`.
    pub const FOUND: Self = Self(29);
    /// A step of a slot's move between groups. Group-wide: see `group/state_machine/move_op.rs`.
    pub const MOVE: Self = Self(30);
    /// Empties all databases. Group-wide.
    pub const FLUSH_ALL: Self = Self(40);
    /// Empties some of the group's slots, in one database or in all. Group-wide.
    pub const FLUSH_SLOTS: Self = Self(50);
    /// Evicts a key; see `families/generic/evict.rs`.
    pub const EVICT: Self = Self(37);
    /// Evicts a key if it has an expiry.
    pub const EVICT_VOLATILE: Self = Self(38);
    /// Like `EXPIRE_DUE` for one key, but removes only one step of a hash's due fields.
    pub const EXPIRE_STEP: Self = Self(300);
    /// A step in following a Redis. Group-wide: see `group/state_machine/following.rs`.
    pub const FOLLOW: Self = Self(400);
    /// Stands ahead of a source's ops in its standby's log. Group-wide: see `group/state_machine/standby_ops.rs`.
    pub const REPLAY: Self = Self(899);
    /// Sets back the clock of a group that follows a source. Group-wide: see `group/state_machine/group_op.rs`.
    pub const REWIND: Self = Self(900);
    /// Evicts a key unless it is a set or a sorted set without an expiry.
    pub const EVICT_UNLESS_PERSISTENT_SET: Self = Self(901);
    /// Begins or ends a pause of clients' writes. Group-wide: see `group/state_machine/pause.rs`.
    pub const PAUSE: Self = Self(902);
    /// Every code is below this. Not every number below it is a code.
    pub const COUNT: usize = 1024;

    /// The lowest feature level at which the op may be logged. § A release stops at a code that it does not know, so
    /// the codes of a released level never change, gaps included. The table refuses a code that has no level here.
    pub fn level(self) -> u16 {
        match self.0 {
            0..=38 | 40..=50 | 100..=113 | 140..=157 | 170..=176 | 190..=205 | 230..=242 | 260..=262 => FLOOR_LEVEL,
            270..=273 | 280 | 285 | 300..=315 | 340..=344 | 350..=357 | 400 | 520..=527 | 530..=533 => FLOOR_LEVEL,
            540..=542 | 550..=553 | 560..=568 | 580..=582 | 590 | 899..=901 => FLOOR_LEVEL,
            902..=999 => 9,
            _ => u16::MAX,
        }
    }

    /// Ops 1 to 30, which have encodings of their own and draw no random numbers.
    pub fn is_basic(self) -> bool {
        self.0 <= 30
    }

    /// Ops that the group carries out itself, over all its buckets.
    pub fn is_group_wide(self) -> bool {
        matches!(
            self,
            Self::FLUSH
                | Self::FLUSH_ALL
                | Self::FLUSH_SLOTS
                | Self::FOUND
                | Self::MOVE
                | Self::FOLLOW
                | Self::REPLAY
                | Self::REWIND
                | Self::PAUSE
        )
    }

    /// Ops that only remove what is due.
    pub fn is_expiry(self) -> bool {
        matches!(self, Self::EXPIRE_DUE | Self::EXPIRE_STEP)
    }
}

/// One op of a batch, not yet looked into.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Op {
    pub code: OpCode,
    pub key_slot: KeySlot,
    pub body: Bytes,
    pub database: u8,
    pub is_joint: bool,
}

/// An op's header without the body's length.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct OpHeader {
    pub code: OpCode,
    pub key_slot: KeySlot,
    pub database: u8,
    pub is_joint: bool,
}

impl OpHeader {
    /// The header, or the number that is no key slot; and the body's length.
    #[inline]
    pub fn decode(&[code_0, code_1, slot_0, slot_1, length @ ..]: &[u8; HEADER_BYTES]) -> (Result<Self, u16>, usize) {
        let first = u16::from_le_bytes([code_0, code_1]);
        let second = u16::from_le_bytes([slot_0, slot_1]);
        let code = OpCode(first % (1 << DATABASE_SHIFT));
        let database = (first >> DATABASE_SHIFT) as u8;
        let header = KeySlot::new(second & !JOINT).map(|key_slot| Self {
            code,
            key_slot,
            database,
            is_joint: second & JOINT != 0,
        });
        (header.ok_or(second), u32::from_le_bytes(length) as usize)
    }
}

/// What an op is applied to.
#[derive(Debug)]
pub struct Apply<'a> {
    pub bucket: &'a mut Bucket,
    /// The entry's stamp. § A key due at the stamp counts as absent.
    pub stamp: Timestamp,
    /// What a large APPEND or SETRANGE writes.
    pub patch: Option<Patch<'a>>,
}

impl Apply<'_> {
    /// The key's entry, for a write that answers with the value and so also counts as a read. § The read is counted
    /// once, on the node that answers, and not on each replica. No replicated state depends on it.
    pub fn read(&mut self, key: &[u8], reply: &Reply) -> Option<Entry<'_>> {
        if reply.is_discarded() { self.bucket.live(key, self.stamp) } else { self.bucket.live_read(key, self.stamp) }
    }

    /// The key's entry if it is a string; an error if it has another type.
    pub fn string(&mut self, key: &[u8]) -> Result<Option<Entry<'_>>, WireError> {
        only_string(self.bucket.live(key, self.stamp))
    }

    /// Like [`Self::read`], with the check of [`Self::string`].
    pub fn read_string(&mut self, key: &[u8], reply: &Reply) -> Result<Option<Entry<'_>>, WireError> {
        only_string(self.read(key, reply))
    }

    /// Deletes the key with the event `del`, and says whether it existed.
    pub fn delete(&mut self, key: &[u8]) -> bool {
        let existed = self.bucket.remove(key, self.stamp);
        if existed {
            self.bucket.notify(Event::Del, key);
        }
        existed
    }

    /// Gives an existing key an expire time. A time that has passed deletes the key.
    pub fn expire(&mut self, key: &[u8], at: Timestamp) {
        if at <= self.stamp {
            self.delete(key);
        } else {
            self.bucket.set_expire(key, Some(at));
            self.bucket.notify(Event::Expire, key);
        }
    }

    /// Removes the expire time of a key that has one.
    pub fn persist(&mut self, key: &[u8]) {
        self.bucket.set_expire(key, None);
        self.bucket.notify(Event::Persist, key);
    }

    /// `bytes` to be written at `offset`. Panics if a large one was prepared for another place.
    pub fn patch<'a>(&mut self, offset: usize, bytes: &'a [u8]) -> Patch<'a>
    where
        Self: 'a,
    {
        let patch = self.patch.take().unwrap_or_else(|| Patch::new(offset, bytes));
        assert_eq!(patch.offset(), offset, "nothing but apply changes a value");
        patch
    }
}

fn only_string(entry: Option<Entry<'_>>) -> Result<Option<Entry<'_>>, WireError> {
    if entry.is_some_and(|entry| !entry.is_string()) { Err(WireError::WrongType) } else { Ok(entry) }
}

/// Ends a hand-made op with an error reply. That is a result like any other, not damage.
pub fn refuse(error: WireError, reply: &mut Reply) -> Result<(), DamagedBody> {
    error.reply(reply);
    Ok(())
}

/// Writes one op's body at the end of a batch.
#[derive(Debug)]
pub struct OpWriter<'a> {
    buffer: &'a mut BytesMut,
    recoded: Option<OpCode>,
    database: u8,
    is_joint: bool,
}

impl<'a> OpWriter<'a> {
    pub fn new(buffer: &'a mut BytesMut) -> Self {
        Self { buffer, recoded: None, database: 0, is_joint: false }
    }

    pub fn database(&self) -> u8 {
        self.database
    }

    pub fn set_database(&mut self, database: u8) {
        self.database = database;
    }

    /// Makes this a joint op, before anything else is written. The key slots are ascending and distinct.
    pub fn name_key_slots(&mut self, key_slots: &[KeySlot]) {
        let named = if key_slots.len() == KEY_SLOT_COUNT { &[] } else { key_slots };
        self.is_joint = true;
        self.buffer.put_u16_le(named.len() as u16);
        named.iter().for_each(|key_slot| self.buffer.put_u16_le(key_slot.get()));
    }

    /// The lowest feature level at which the op may be logged. `code` is its command's.
    pub fn level(&self, code: OpCode) -> u16 {
        self.recoded.unwrap_or(code).level()
    }

    /// Logs the op under another code than its command's. This is for an option that the command's own op cannot
    /// express, such as IFEQ in a SET.
    pub fn recode(&mut self, code: OpCode) {
        self.recoded = Some(code);
    }

    pub fn u8(&mut self, value: u8) {
        self.buffer.put_u8(value);
    }

    pub fn u32(&mut self, value: u32) {
        self.buffer.put_u32_le(value);
    }

    pub fn i64(&mut self, value: i64) {
        self.buffer.put_i64_le(value);
    }

    /// Length-prefixed.
    pub fn bytes(&mut self, bytes: &[u8]) {
        let length = u32::try_from(bytes.len()).expect("a bulk is at most proto-max-bulk-len, 512 MB");
        self.buffer.put_u32_le(length);
        self.buffer.put_slice(bytes);
    }

    pub fn optional_timestamp(&mut self, at: Option<Timestamp>) {
        self.buffer.put_i64_le(at.map_or(NO_TIMESTAMP, Timestamp::as_ms));
    }
}

/// Appends one op to `batch`; `body` writes it. If `body` fails, `batch` is as it was.
pub fn encode(
    batch: &mut BytesMut,
    code: OpCode,
    key_slot: KeySlot,
    body: impl FnOnce(&mut OpWriter<'_>) -> Result<(), WireError>,
) -> Result<(), WireError> {
    let start = batch.len();
    batch.put_u16_le(code.0);
    batch.put_u16_le(key_slot.get());
    batch.put_u32_le(0);
    let mut writer = OpWriter::new(batch);
    if let Err(error) = body(&mut writer) {
        batch.truncate(start);
        return Err(error);
    }
    if writer.recoded.is_some() || writer.database != 0 || writer.is_joint {
        let first = writer.recoded.unwrap_or(code).0 | u16::from(writer.database) << DATABASE_SHIFT;
        let second = key_slot.get() | if writer.is_joint { JOINT } else { 0 };
        batch[start..start + 4].copy_from_slice([first.to_le_bytes(), second.to_le_bytes()].as_flattened());
    }
    let length = u32::try_from(batch.len() - start - HEADER_BYTES).expect("a request is far below 4 GiB");
    batch[start + 4..start + HEADER_BYTES].copy_from_slice(&length.to_le_bytes());
    Ok(())
}

/// A body that its plan function cannot have written.
#[derive(Debug, Clone, Copy, PartialEq, Eq, thiserror::Error)]
#[error("damaged op body")]
pub struct DamagedBody;

/// Reads an op's body; every access is bounds-checked.
#[derive(Debug, Clone)]
pub struct OpReader<'a> {
    rest: &'a [u8],
    body: &'a Bytes,
}

impl<'a> OpReader<'a> {
    pub fn new(body: &'a Bytes) -> Self {
        Self { rest: body, body }
    }

    pub fn is_empty(&self) -> bool {
        self.rest.is_empty()
    }

    fn array<const N: usize>(&mut self) -> Result<[u8; N], DamagedBody> {
        let (head, tail) = self.rest.split_first_chunk::<N>().ok_or(DamagedBody)?;
        self.rest = tail;
        Ok(*head)
    }

    pub fn u8(&mut self) -> Result<u8, DamagedBody> {
        Ok(self.array::<1>()?[0])
    }

    pub fn u32(&mut self) -> Result<u32, DamagedBody> {
        Ok(u32::from_le_bytes(self.array()?))
    }

    pub fn i64(&mut self) -> Result<i64, DamagedBody> {
        Ok(i64::from_le_bytes(self.array()?))
    }

    pub fn bytes(&mut self) -> Result<&'a [u8], DamagedBody> {
        let length = self.u32()? as usize;
        let (head, tail) = self.rest.split_at_checked(length).ok_or(DamagedBody)?;
        self.rest = tail;
        Ok(head)
    }

    /// A value to be stored: shared with the entry when it is large, else a slice to copy.
    pub fn value(&mut self) -> Result<Value<'a>, DamagedBody> {
        let bytes = self.bytes()?;
        Ok(stored_value(self.body, bytes))
    }

    pub fn optional_timestamp(&mut self) -> Result<Option<Timestamp>, DamagedBody> {
        let at = self.i64()?;
        Ok((at != NO_TIMESTAMP).then_some(Timestamp(at)))
    }
}

/// The plan that all ops after code 30 share: it logs the request's words and checks nothing.
pub fn plan_arguments(args: &Args<'_>, _now: Moment, op: &mut OpWriter<'_>) -> Result<(), WireError> {
    args.iter().skip(1).for_each(|word| op.bytes(word));
    Ok(())
}

/// Where the words lie in a body that [`plan_arguments`] wrote.
pub fn argument_ranges(body: &Bytes) -> Result<SmallVec<ArgRange, 8>, DamagedBody> {
    let mut reader = OpReader::new(body);
    let mut ranges = SmallVec::new();
    while !reader.is_empty() {
        let length = reader.bytes()?.len();
        let end = u32::try_from(body.len() - reader.rest.len()).map_err(|_| DamagedBody)?;
        ranges.push(ArgRange { start: end - length as u32, end });
    }
    Ok(ranges)
}
