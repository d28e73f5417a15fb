//! Decodes the ops of a log entry and applies them. Hot path. Their bytes are drawn in `spec/codec.rs`.
//!
//! § A damaged body panics in [`apply`]. The log's checksums let no damage through, so a body that does not parse means
//! that this replica would diverge from the others, and it must stop instead.

use std::slice::from_ref;

use bytes::{Buf, Bytes};
use kvorum_keyspace::{
    Applied, FIELD_REMOVAL_BYTES, Keyspace, PIECE_BYTES, Position, WARMED_AT_ONCE, WARMED_KEYS_MAX, Warmer,
};
use kvorum_protocol::slot::KeySlot;
use kvorum_protocol::{Args, Reply};
use kvorum_runtime::clock::{ClockOffset, Moment, Timestamp};
use kvorum_runtime::feature::Formerly;
use kvorum_topology::LATEST_LEVEL;

#[cfg(debug_assertions)]
use crate::bound_check::Watch;
use crate::copies::EDIT_BYTES_MIN;
use crate::families::{self, Extent};
use crate::forecast::is_amplifying;
use crate::outline::Outline;
use crate::parse::Argv;
pub use crate::spec::{
    ARGUMENT_BYTES_MAX, Apply, BODY_BYTES_MAX, DamagedBody, HEADER_BYTES, KEY_BYTES_MAX, Op, OpCode, OpReader,
    OpWriter, encode,
};
use crate::spec::{
    Applier, DbMut, Duration, Occasion, OpHeader, WORK_PER_BODY_BYTE, Wait, argument_ranges, reply_or_error,
};
use crate::table;

/// From here on, the elements of one op take about a millisecond.
const LARGE_BODY_BYTES_MIN: usize = 32 << 10;
/// The work on a longer body counts this many times. The figure is a margin, and is not derived.
const LARGE_BODY_WORK_FACTOR: usize = 8;
/// A longer body may hold many keys or elements, so its words are counted.
const SHORT_BODY_BYTES_MAX: usize = 256;
/// Each word beyond the first few takes about as long as copying this many bytes.
const WORD_WORK_BYTES: usize = 1024;
const FREE_WORDS: usize = 8;
/// More words make an op long in any case.
const COUNTED_WORDS_MAX: usize = 8192;
/// The most work per stored byte, which is that of removing short members from a large sorted set.
const WORK_PER_STORED_BYTE: usize = 32;
/// For a larger batch, going to another thread costs little beside its ops.
const MEASURED_BATCH_BYTES_MAX: usize = 64 << 10;

/// What the ops of one entry share, and what is known of the entry before it has a place in the log.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct EntryFacts {
    pub stamp: Timestamp,
    pub offset: ClockOffset,
    /// The proposer's number for the entry.
    pub seq: u64,
    /// The feature level that the entry is logged with, which selects what its ops mean.
    pub level: u16,
    /// Added to an op's number, which seeds its random choices. Only a standby's numbers differ from the first run's.
    pub op_shift: u32,
}

impl EntryFacts {
    pub fn moment(self) -> Moment {
        Moment { clock: self.stamp, offset: self.offset }
    }
}

/// A batch that is not a run of ops.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
pub enum DecodeError {
    #[error("op cut short: {have} bytes of {need}")]
    Short { have: usize, need: usize },
    #[error("no op has code {0}")]
    Code(u16),
    #[error("no key slot has number {0}")]
    KeySlot(u16),
}

/// Takes the first op off `batch`; `None` at its end.
pub fn decode(batch: &mut Bytes) -> Result<Option<Op>, DecodeError> {
    if batch.is_empty() {
        return Ok(None);
    }
    let Some(header) = batch.first_chunk::<HEADER_BYTES>() else {
        return Err(DecodeError::Short { have: batch.len(), need: HEADER_BYTES });
    };
    let (header, length) = OpHeader::decode(header);
    let OpHeader { code, key_slot, database, is_joint } = header.map_err(DecodeError::KeySlot)?;
    if table::applier(code).is_none() {
        return Err(DecodeError::Code(code.0));
    }
    if batch.len() < HEADER_BYTES + length {
        return Err(DecodeError::Short { have: batch.len(), need: HEADER_BYTES + length });
    }
    batch.advance(HEADER_BYTES);
    Ok(Some(Op { code, key_slot, body: batch.split_to(length), database, is_joint }))
}

/// Prefetches the keys of the first [`WARMED_AT_ONCE`] ops of `batch`.
pub fn warm_first(batch: &[u8], keyspace: &Keyspace) {
    let mut warmer = Warmer::default();
    for op in Outline::all(batch).take(WARMED_AT_ONCE) {
        let OpHeader { key_slot, database, is_joint, .. } = op.header;
        for key in likely_keys(op).take(WARMED_KEYS_MAX - warmer.key_count()) {
            warmer.add(keyspace, if is_joint { KeySlot::of_key(key) } else { key_slot }, database, key);
        }
    }
    warmer.finish();
}

/// Most bodies begin with their keys, at the row's places. For any other body this finds wrong keys or none.
#[inline]
fn likely_keys(op: Outline<'_>) -> impl Iterator<Item = &[u8]> {
    let (word_count, step) = match table::row_of(op.header.code).map(|row| row.keys) {
        Some(keys) if keys.first == 1 => (usize::try_from(keys.last).unwrap_or(usize::MAX), keys.step as usize),
        Some(_) | None => (1, 1),
    };
    op.words().take(word_count).step_by(step)
}

/// The most bytes that applying `batch` may copy or read beside its own; `usize::MAX` if that has no small bound.
/// § The caller applies a batch with much such work away from the thread that answers heartbeats.
pub fn extra_bytes_max(batch: &[u8]) -> usize {
    Outline::all(batch).map(|op| extra_bytes_of(op).unwrap_or(usize::MAX)).fold(0, usize::saturating_add)
}

/// Like [`extra_bytes_max`], for a batch that is next to be applied to `keyspace`. An op such as LREM or
/// ZREMRANGEBYSCORE then counts by the size of its keys, which is small in most applications.
pub fn extra_bytes_in(batch: &[u8], keyspace: &Keyspace) -> usize {
    let bytes = extra_bytes_max(batch);
    // § Such ops could put a large value under a key that is small now.
    let brings_values = |op: Outline<'_>| {
        let code = op.header.code;
        (is_amplifying(op) && !adds_samples(op))
            || table::moves_values(code)
            || code.is_group_wide()
            || op.concerns_all_keys()
    };
    if bytes < usize::MAX || batch.len() > MEASURED_BATCH_BYTES_MAX || Outline::all(batch).any(brings_values) {
        return bytes;
    }
    let by_keys = |op: Outline<'_>| {
        if adds_samples(op) {
            return sample_bytes(op, keyspace);
        }
        let stored_bytes = op.possible_keys().map(|key| keyspace.stored_bytes(key, op.header.database)).sum::<usize>();
        let has_all_keys = op.body.len() <= SHORT_BODY_BYTES_MAX;
        if has_all_keys { (stored_bytes + batch.len()).saturating_mul(WORK_PER_STORED_BYTE) } else { usize::MAX }
    };
    Outline::all(batch).map(|op| extra_bytes_of(op).unwrap_or_else(|| by_keys(op))).fold(0, usize::saturating_add)
}

/// `None` if the work depends on stored values.
#[inline]
fn extra_bytes_of(op: Outline<'_>) -> Option<usize> {
    match op.extent() {
        Some(Extent::Search) => return Some(usize::MAX),
        Some(Extent::Value) => return None,
        Some(Extent::Request) | None => (),
    }
    Some(match table::applier(op.header.code) {
        Some(Applier::Logged { duration: Duration::Long | Duration::BySeries, .. }) => return None,
        Some(Applier::Logged { duration: Duration::LongBeyond(count), .. }) if op.words().nth(count).is_some() => {
            return None;
        }
        Some(Applier::Logged { duration: Duration::ByTrim, .. }) if may_visit_pending(op) => return None,
        Some(Applier::Logged { duration: Duration::Edits, .. }) => op.body.len().div_ceil(EDIT_BYTES_MIN) * PIECE_BYTES,
        Some(Applier::Planned(_)) if op.header.code == OpCode::SETRANGE => PIECE_BYTES,
        // Other tasks get a turn between small ops, but not within a large one.
        Some(Applier::Logged { .. }) if op.body.len() > LARGE_BODY_BYTES_MIN => {
            op.body.len() * LARGE_BODY_WORK_FACTOR * WORK_PER_BODY_BYTE
        }
        Some(_) if op.concerns_all_keys() => return None,
        Some(_) if op.body.len() > SHORT_BODY_BYTES_MAX => {
            op.words().take(COUNTED_WORDS_MAX).skip(FREE_WORDS).count() * WORD_WORK_BYTES
        }
        Some(Applier::Logged { .. } | Applier::Planned(_) | Applier::Group) | None => 0,
    })
}

/// The work of the op's first sample, if it has one and that is late.
pub fn late_sample_bytes(op: Outline<'_>, keyspace: &Keyspace) -> usize {
    let Some(row) = table::row_of(op.header.code).filter(|_| adds_samples(op)) else { return 0 };
    families::revision_bytes(row.name, op.words().take(2), |key| keyspace.stored_series(key, op.header.database))
}

fn adds_samples(op: Outline<'_>) -> bool {
    matches!(table::applier(op.header.code), Some(Applier::Logged { duration: Duration::BySeries, .. }))
}

fn sample_bytes(op: Outline<'_>, keyspace: &Keyspace) -> usize {
    let name = table::row_of(op.header.code).map_or("", |row| row.name);
    let word_count = if op.body.len() > SHORT_BODY_BYTES_MAX { op.words().count() } else { 0 };
    let stored = |key: &[u8]| keyspace.stored_series(key, op.header.database);
    families::revision_bytes(name, op.words(), stored).saturating_add(word_count * WORD_WORK_BYTES)
}

/// A field may pass for one of these options, which costs only speed.
fn may_visit_pending(op: Outline<'_>) -> bool {
    let mut words = op.words().take(COUNTED_WORDS_MAX).skip(1);
    words.any(|word| word.eq_ignore_ascii_case(b"delref") || word.eq_ignore_ascii_case(b"acked"))
}

/// Like [`extra_bytes_max`], for removing the hash fields that the ops find due at `stamp`.
pub fn expiry_bytes(batch: &[u8], keyspace: &Keyspace, stamp: Timestamp) -> usize {
    if !keyspace.has_expiring_fields() {
        return 0;
    }
    let of_op = |op: Outline<'_>| -> usize {
        op.possible_keys().map(|key| keyspace.due_field_count(key, op.header.database, stamp)).sum()
    };
    Outline::all(batch).map(of_op).sum::<usize>().saturating_mul(FIELD_REMOVAL_BYTES)
}

/// The key slots whose buckets the ops of `batch` may change, ascending and distinct.
pub fn key_slots_of(batch: &[u8]) -> Vec<KeySlot> {
    let mut key_slots = Vec::new();
    for op in Outline::all(batch) {
        if op.concerns_all_keys() {
            return KeySlot::all().collect();
        }
        key_slots.extend(op.named_key_slots().chain([op.header.key_slot]));
    }
    key_slots.sort_unstable();
    key_slots.dedup();
    key_slots
}

/// Applies one op, not a group-wide one, under its buckets' locks, and appends its reply.
///
/// Panics if the op cannot be read: see the top of this file.
pub fn apply(op: &Op, position: Position, stamp: Timestamp, keyspace: &Keyspace, reply: &mut Reply) -> Applied<()> {
    let entry = EntryFacts { stamp, offset: ClockOffset::NONE, seq: position.index, level: LATEST_LEVEL, op_shift: 0 };
    apply_or_wait(op, position, entry, keyspace, reply, &mut None)
}

/// Like [`apply`]. A blocking command that finds nothing sets `wait`.
#[inline]
pub fn apply_or_wait(
    op: &Op,
    position: Position,
    entry: EntryFacts,
    keyspace: &Keyspace,
    reply: &mut Reply,
    wait: &mut Option<Box<Wait>>,
) -> Applied<()> {
    #[cfg(debug_assertions)]
    let watch = Watch::begin(op, entry, keyspace, reply);
    let applied = try_apply(op, position, entry, keyspace, reply, wait);
    #[cfg(debug_assertions)]
    watch.into_iter().for_each(|watch| watch.end(reply));
    applied.expect("the log's checksums held, so the body is what plan wrote")
}

#[inline]
fn try_apply(
    op: &Op,
    position: Position,
    EntryFacts { stamp, offset, seq, level, op_shift }: EntryFacts,
    keyspace: &Keyspace,
    reply: &mut Reply,
    wait: &mut Option<Box<Wait>>,
) -> Result<Applied<()>, DamagedBody> {
    let due_at = keyspace.due_at(stamp);
    if keyspace.has_expiring_fields() && op.code != OpCode::EXPIRE_STEP {
        Outline::of(op).possible_keys().for_each(|key| keyspace.thin_due_fields(key, op.database, due_at, position));
    }
    let mut applier = table::applier(op.code);
    let mut joint = None;
    if Outline::of(op).follows_links() && !Formerly::NoRulesAcrossSlots.holds_at(level) {
        joint = join_linked(op, position, keyspace);
        // The op of a RENAME within one bucket holds its arguments, as the joint op does.
        if let Some((code, _)) = joint.as_ref().and_then(|_| table::row_of(op.code)?.joint) {
            applier = table::applier(code);
        }
    }
    match applier {
        Some(Applier::Planned(function)) => {
            // § A large value is copied before the lock is taken, and dropped after it if the op is skipped.
            let mut patch =
                if op.body.len() < PIECE_BYTES { None } else { families::large_patch(op, due_at, keyspace) };
            let mut read = Ok(());
            let applied = keyspace.apply(op.key_slot, position, |bucket| {
                let mut apply = Apply { bucket: bucket.database_mut(op.database), stamp: due_at, patch: patch.take() };
                read = function(&mut OpReader::new(&op.body), &mut apply, reply);
            });
            read.map(|()| applied)
        }
        Some(Applier::Logged { run, duration: _ }) => {
            let joint = joint.or_else(|| op.is_joint.then(|| split_joint(op)));
            let (key_slots, body) =
                joint.as_ref().map_or((from_ref(&op.key_slot), &op.body), |(all, body)| (all, body));
            let occasion = Occasion {
                database: op.database,
                number: (seq, position.op.wrapping_add(op_shift)),
                stamp,
                offset,
                level,
                body_bytes: body.len(),
            };
            if body.len() > LARGE_BODY_BYTES_MIN && Outline::of(op).deletes_keys() {
                return Ok(keyspace.apply_together(key_slots, position, |buckets| {
                    let mut db = DbMut::new(buckets, occasion);
                    reply.integer(Outline::of(op).words().filter(|key| db.delete(key)).count() as i64);
                }));
            }
            let ranges = argument_ranges(body)?;
            let args = Argv::of_logged(Args::new(body, &ranges), body);
            Ok(keyspace.apply_together(key_slots, position, |buckets| {
                let mut db = DbMut::new(buckets, occasion);
                reply_or_error(reply, |reply| run(args, &mut db, reply));
                *wait = db.take_wait();
                if db.computed_bytes() > 0 {
                    keyspace.count_computed(db.computed_bytes());
                }
            }))
        }
        Some(Applier::Group) | None => {
            unreachable!("decode lets only known codes through, and the group keeps its own")
        }
    }
}

/// Like [`split_joint`], if compaction rules lead the op to other key slots. It is then applied as a joint op.
#[inline(never)]
fn join_linked(op: &Op, position: Position, keyspace: &Keyspace) -> Option<(Vec<KeySlot>, Bytes)> {
    let outline = Outline::of(op);
    let mut key_slots = Vec::new();
    outline.add_linked(keyspace, position, &mut key_slots);
    if key_slots.is_empty() {
        return None;
    }
    key_slots.extend(outline.named_key_slots().chain([op.key_slot]));
    key_slots.sort_unstable();
    key_slots.dedup();
    Some((key_slots, op.body.slice(op.body.len() - outline.argument_bytes()..)))
}

/// A joint op's key slots and its arguments.
fn split_joint(op: &Op) -> (Vec<KeySlot>, Bytes) {
    let outline = Outline::of(op);
    let key_slots =
        if outline.concerns_all_keys() { KeySlot::all().collect() } else { outline.named_key_slots().collect() };
    (key_slots, op.body.slice(op.body.len() - outline.argument_bytes()..))
}

#[cfg(test)]
mod tests {
    use bytes::BytesMut;
    use kvorum_keyspace::{Bucket, HashSecret, SlotState, Value};
    use kvorum_protocol::OwnedArgs;
    use proptest::prelude::*;

    use super::*;
    use crate::errors::WireError;
    use crate::parse::SHARED_VALUE_BYTES_MIN;

    fn key_slot() -> KeySlot {
        KeySlot::of_key(b"k")
    }

    #[test]
    fn a_batch_is_laid_out_as_drawn() {
        let mut batch = BytesMut::new();
        encode(&mut batch, OpCode::SETEX, KeySlot::new(0x0102).unwrap(), |op| {
            op.bytes(b"k");
            op.optional_timestamp(Some(Timestamp(2)));
            op.u8(3);
            Ok(())
        })
        .unwrap();
        assert_eq!(batch[..], *b"\x06\0\x02\x01\x0e\0\0\0\x01\0\0\0k\x02\0\0\0\0\0\0\0\x03");
    }

    #[test]
    fn a_refused_plan_leaves_the_batch_as_it_was() {
        let mut batch = BytesMut::from(&b"before"[..]);
        let refused = encode(&mut batch, OpCode::SET, key_slot(), |op| {
            op.bytes(b"half");
            Err(WireError::Syntax)
        });
        assert_eq!((refused, &batch[..]), (Err(WireError::Syntax), &b"before"[..]));
    }

    #[test]
    fn ops_are_decoded_in_order_and_cut_ones_refused() {
        let mut batch = BytesMut::new();
        for code in [OpCode::DEL, OpCode::FLUSH] {
            encode(&mut batch, code, key_slot(), |op| {
                op.bytes(b"body");
                Ok(())
            })
            .unwrap();
        }
        let whole = batch.freeze();
        let mut rest = whole.clone();
        assert_eq!(decode(&mut rest).unwrap().unwrap().code, OpCode::DEL);
        assert_eq!(decode(&mut rest).unwrap().unwrap().code, OpCode::FLUSH);
        assert_eq!(decode(&mut rest), Ok(None));
        for cut in 1..whole.len() / 2 {
            assert!(matches!(decode(&mut whole.slice(..cut)), Err(DecodeError::Short { .. })), "{cut}");
        }
        assert_eq!(decode(&mut Bytes::from_static(&[0; 8])), Err(DecodeError::Code(0)));
        assert_eq!(decode(&mut Bytes::from_static(&[1, 0, 0xff, 0xff, 0, 0, 0, 0])), Err(DecodeError::KeySlot(0xffff)));
    }

    #[test]
    fn the_keys_to_prefetch_are_found_by_the_row() {
        let words = [&b"a"[..], b"1", b"b", b"2"];
        for (code, is_joint, expected) in [
            (OpCode::SET, false, "a"),
            (OpCode::MSET, false, "ab"),
            (OpCode::DEL, false, "a1b2"),
            (OpCode(48), true, "ab"),
            (OpCode::EXPIRE_STEP, false, "a"),
        ] {
            let mut batch = BytesMut::new();
            encode(&mut batch, code, key_slot(), |op| {
                if is_joint {
                    op.name_key_slots(&[KeySlot::HOME, key_slot()]);
                }
                words.iter().for_each(|word| op.bytes(word));
                Ok(())
            })
            .unwrap();
            let keys: Vec<&[u8]> = Outline::all(&batch).flat_map(likely_keys).collect();
            assert_eq!(keys.concat(), expected.as_bytes(), "{code:?}");
        }
    }

    #[test]
    fn a_large_value_shares_the_entrys_memory_unless_it_would_keep_much_else_alive() {
        let mut batch = BytesMut::new();
        encode(&mut batch, OpCode::SET, key_slot(), |op| {
            op.bytes(&vec![7; 8 * SHARED_VALUE_BYTES_MIN]);
            op.bytes(&[7; SHARED_VALUE_BYTES_MIN]);
            Ok(())
        })
        .unwrap();
        let op = decode(&mut batch.freeze()).unwrap().unwrap();
        let mut reader = OpReader::new(&op.body);
        assert!(
            matches!(reader.value(), Ok(Value::Shared(value)) if value.to_bytes().as_ptr() == op.body[4..].as_ptr())
        );
        assert!(matches!(reader.value(), Ok(Value::Slice(_))));
        assert_eq!(reader.bytes(), Err(DamagedBody));
    }

    #[test]
    fn a_plan_can_choose_another_code() {
        let mut batch = BytesMut::new();
        encode(&mut batch, OpCode::SET, key_slot(), |op| {
            op.recode(OpCode::DEL);
            Ok(())
        })
        .unwrap();
        assert_eq!(decode(&mut batch.freeze()).unwrap().unwrap().code, OpCode::DEL);
    }

    #[test]
    fn the_extra_work_of_a_batch_adds_up() {
        let mut batch = BytesMut::new();
        for (request, pieces) in [
            ("SET k v", Some(0)),
            ("DELIFEQ k v", Some(0)),
            ("SETBIT k 4000000000 1", Some(1)),
            ("SETRANGE k 4000000 v", Some(2)),
            ("BITFIELD k SET u1 1048576 1 SET u1 2097152 1 SET u1 3145728 1", Some(5)),
            ("BITOP NOT k k", None),
            ("SETBIT k 0 1", None),
        ] {
            let request = OwnedArgs::from_words(&request.split(' ').collect::<Vec<_>>());
            let (code, plan) = table::resolve(&request.args()).unwrap().run.plan().unwrap();
            encode(&mut batch, code, key_slot(), |op| plan(&request.args(), Moment::at_wall(Timestamp(1)), op))
                .unwrap();
            assert_eq!(
                extra_bytes_max(&batch),
                pieces.map_or(usize::MAX, |pieces| pieces * PIECE_BYTES),
                "{request:?}"
            );
        }
    }

    #[test]
    fn long_work_on_small_keys_is_short_unless_a_large_value_may_take_their_place() {
        let keyspace = Keyspace::new(HashSecret([1, 2, 3, 4]));
        keyspace.set_state(key_slot().slot(), SlotState::Owned);
        let _ = keyspace.apply(key_slot(), Position { index: 1, op: 0 }, |bucket| {
            bucket.insert(b"{k}small", Value::Slice(&[0; 100]), None);
            bucket.insert(b"{k}large", Value::Slice(&[0; 1 << 20]), None);
        });
        for (requests, is_short) in [
            ("LREM {k}small 0 v; ZREMRANGEBYSCORE {k}none 0 1", true),
            ("LREM {k}large 0 v", false),
            ("LMPOP 2 {k}small {k}large LEFT COUNT 9", false),
            ("XADD {k}large MAXLEN 9 * f v; XADD {k}small DELREF MAXLEN 9 * f v", true),
            ("XADD {k}large DELREF MAXLEN 9 * f v", false),
            ("XADD {k}large MINID 9 acked * f v", false),
            ("XGROUP DESTROY {k}large group", false),
            ("RENAME {k}large {k}small; LREM {k}small 0 v", false),
            ("COPY {k}large {k}none; LREM {k}none 0 v", false),
            ("MOVE {k}large 1; LREM {k}small 0 v", false),
            ("BITOP NOT {k}none {k}small", false),
        ] {
            let mut batch = BytesMut::new();
            for request in requests.split("; ") {
                let request = OwnedArgs::from_words(&request.split(' ').collect::<Vec<_>>());
                let (code, plan) = table::resolve(&request.args()).unwrap().run.plan().unwrap();
                encode(&mut batch, code, key_slot(), |op| plan(&request.args(), Moment::at_wall(Timestamp(1)), op))
                    .unwrap();
            }
            assert_eq!(extra_bytes_in(&batch, &keyspace) < 1 << 20, is_short, "{requests}");
        }
    }

    fn any_code() -> impl Strategy<Value = OpCode> {
        let codes = (0..OpCode::COUNT as u16).map(OpCode);
        let of_buckets = codes.filter(|code| table::applier(*code).is_some() && !code.is_group_wide());
        proptest::sample::select(of_buckets.collect::<Vec<_>>())
    }

    fn apply_body(code: OpCode, body: Bytes) {
        thread_local! {
            static KEYSPACE: Keyspace = Keyspace::new(HashSecret([1, 2, 3, 4]));
        }
        KEYSPACE.with(|keyspace| {
            keyspace.set_state(key_slot().slot(), SlotState::Owned);
            let position = Position { index: keyspace.read(key_slot(), Bucket::position).index + 1, op: 0 };
            let op = Op { code, key_slot: key_slot(), body, database: 0, is_joint: false };
            let entry =
                EntryFacts { stamp: Timestamp(1), offset: ClockOffset::NONE, seq: 1, level: LATEST_LEVEL, op_shift: 0 };
            let applied = try_apply(&op, position, entry, keyspace, &mut Reply::discard(), &mut None);
            assert!(matches!(applied, Ok(Applied::Done(())) | Err(DamagedBody)));
        });
    }

    proptest! {
        #[test]
        fn random_bytes_never_panic_when_decoded(bytes: Vec<u8>) {
            let mut batch = Bytes::from(bytes);
            while let Ok(Some(_)) = decode(&mut batch) {}
        }

        #[test]
        fn random_bodies_are_refused_or_applied(code in any_code(), bytes: Vec<u8>) {
            apply_body(code, Bytes::from(bytes));
        }

        #[test]
        fn words_that_are_short_lengths_are_refused_or_applied(
            code in any_code(),
            words: Vec<(u8, Vec<u8>)>,
        ) {
            let mut buffer = BytesMut::new();
            let mut op = OpWriter::new(&mut buffer);
            for (kind, word) in &words {
                match kind % 3 {
                    0 => op.u8(*kind),
                    1 => op.optional_timestamp(Some(Timestamp(i64::from(*kind)))),
                    _ => op.bytes(word),
                }
            }
            apply_body(code, buffer.freeze());
        }
    }
}
