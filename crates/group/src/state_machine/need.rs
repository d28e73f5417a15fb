//! How much memory a committed entry needs on a replica that did not propose it. `apply_memory.rs` waits for that much.

use kvorum_command::op::{self, EntryFacts};
use kvorum_command::{Forecast, OpCode, Outline, Precision, WorstCase, long_string_bytes, pinned_bytes};
use kvorum_keyspace::{Bucket, Keyspace, Position, Scratch};
use kvorum_protocol::Reply;
use kvorum_raft::{Batch, batch};

use crate::credit::{copying_bytes, is_nearly_whole_entry, load_keys, loading_bytes};

/// The most memory that one byte of a snapshot turns into, or one byte of an op whose work is proportional to its
/// encoded size. The factor is generous: too high a guess only costs a closer estimate, but too low a guess skips the
/// wait for memory.
const BYTES_PER_BYTE_MAX: u64 = 16;
/// The most that an op allocates for each unit of its extra work (`extra_ops_max`). Filling memory takes time, so the
/// work bounds the allocation. Like `BYTES_PER_BYTE_MAX`, the figure errs on the high side.
const BYTES_PER_EXTRA_OP_MAX: u64 = 16 << 10;
/// A step of a slot move whose body is longer than this is taken to carry keys. A lower limit would make the steps
/// without keys wait for memory too.
const MOVE_STEP_BYTES_MAX: u64 = 256;
/// The memory that must be free before an empty scratch keyspace is created. With less, the entry is not measured, so a
/// much higher figure would leave a full node only the entry's loose bound.
const SCRATCH_BYTES: u64 = 256 << 10;

/// A generous estimate of the memory for an entry or a block of `bytes`, made without decoding any op. Hot path.
pub(super) fn guessed_bytes(bytes: usize, extra_ops: usize) -> u64 {
    (extra_ops as u64).saturating_mul(BYTES_PER_EXTRA_OP_MAX).saturating_add(bytes as u64 * BYTES_PER_BYTE_MAX)
}

/// An upper bound on the memory for entry `index`, from the worst cases that the command table declares. It can be far
/// too high. 0 if the entry stores nothing.
pub(super) fn bounded_bytes(keyspace: &Keyspace, index: u64, batch: &Batch) -> u64 {
    let Ok((header, ops)) = batch::decode(batch) else { return 0 };
    let mut forecast = Forecast::of_committed_entry(header.level);
    let mut worst_case = WorstCase::default();
    for (op, number) in Outline::all(&ops).zip(0..) {
        if !is_restored(keyspace, op, Position { index, op: number }) {
            worst_case = worst_case.then(moved(op)).then(copied(op, ops.len())).then(forecast.add(op, keyspace));
        }
    }
    if worst_case.counted_bytes == 0 { 0 } else { worst_case.bytes() }
}

/// Measures the worst-case allocation of entry `index`; `None` if there is too little memory to measure it. Blocks.
/// `available` returns the free memory, after it has tried to make that at least its argument.
///
/// § The figure must not exceed what the leader has admitted, or a replica could wait for ever for an entry that fits.
/// An op's size may depend on the ops before it, so those run on a scratch copy, as a script's did on the leader.
pub(super) fn measured_bytes(
    keyspace: &Keyspace,
    index: u64,
    batch: &Batch,
    available: &dyn Fn(u64) -> u64,
) -> Option<u64> {
    let (header, mut ops) = batch::decode(batch).ok()?;
    let entry = EntryFacts {
        stamp: header.stamp,
        offset: header.calibration.offset,
        seq: header.seq,
        level: header.level,
        op_shift: 0,
    };
    let entry_bytes = ops.len();
    let measure = |op: Outline<'_>, keyspace: &Keyspace| {
        let precision = Precision::Exact { bytes_max: available(0) };
        Forecast::of_committed_entry(header.level).add_next(op, keyspace, precision).then(copied(op, entry_bytes))
    };
    if header.count == 1 {
        return Outline::all(&ops).next().map(|op| moved(op).then(measure(op, keyspace)).bytes());
    }
    let mut scratch = (available(SCRATCH_BYTES) >= SCRATCH_BYTES).then(|| Scratch::new(keyspace))?;
    scratch.link_like(keyspace);
    let mut moved_bytes = 0;
    let mut kept_bytes = 0_u64;
    let mut peak_bytes = 0;
    let mut all_pinned_bytes = 0;
    for number in 0..header.count {
        let (op, position) = (op::decode(&mut ops).ok()??, Position { index, op: number });
        let outline = Outline::of(&op);
        moved_bytes += moved(outline).kept_bytes;
        if op.code.is_group_wide() || is_restored(keyspace, outline, position) {
            continue;
        }
        let loaded_bytes = loading_bytes(&scratch, keyspace, outline);
        if available(loaded_bytes) < loaded_bytes {
            return None;
        } else if load_keys(&mut scratch, keyspace, outline).is_err() {
            continue;
        }
        let own = measure(outline, scratch.keyspace());
        peak_bytes = peak_bytes.max(kept_bytes + own.bytes());
        if number + 1 < header.count {
            all_pinned_bytes += pinned_bytes(outline);
            let bytes = own.bytes() + copying_bytes(&scratch, outline, header.stamp);
            if available(bytes) < bytes {
                return None;
            }
            let _ = op::apply_or_wait(&op, position, entry, scratch.keyspace(), &mut Reply::discard(), &mut None);
            scratch.keyspace().reclaim(usize::MAX);
            kept_bytes =
                (scratch.kept_bytes_max() + all_pinned_bytes).min(kept_bytes + own.kept_bytes + own.shared_bytes);
        }
    }
    Some(peak_bytes + moved_bytes)
}

/// The memory for the keys that the op brings, if it is a step of a slot move.
fn moved(op: Outline<'_>) -> WorstCase {
    let bytes = op.body.len() as u64;
    WorstCase::keeping(if op.header.code == OpCode::MOVE && bytes > MOVE_STEP_BYTES_MAX { bytes } else { 0 })
}

/// The memory for the op's long strings, if apply copies them out of an entry whose ops take `entry_bytes`.
fn copied(op: Outline<'_>, entry_bytes: usize) -> WorstCase {
    let kept_bytes = if is_nearly_whole_entry(op, entry_bytes as u64) { 0 } else { long_string_bytes(op) };
    WorstCase { kept_bytes, ..WorstCase::default() }
}

/// Whether apply will skip the op, because its bucket has come from a newer snapshot.
fn is_restored(keyspace: &Keyspace, op: Outline<'_>, position: Position) -> bool {
    !op.header.code.is_group_wide() && keyspace.read(op.header.key_slot, Bucket::position) >= position
}

#[cfg(test)]
mod tests {
    use kvorum_command::{Target, table};
    use kvorum_keyspace::{HashSecret, SlotState, Value};
    use kvorum_protocol::slot::KeySlot;
    use kvorum_protocol::{OwnedArgs, Protocol};
    use kvorum_raft::batch::{BatchHeader, BatchKind, Origin};
    use kvorum_runtime::clock::{Moment, Timestamp};

    use super::*;
    use crate::proposal::Chunk;

    #[test]
    #[ignore = "ci"]
    fn ci_each_op_of_an_entry_is_sized_behind_the_ops_ahead_of_it() {
        let keyspace = Keyspace::new(HashSecret([1; 4]));
        let key_slot = KeySlot::of_key(b"k");
        keyspace.set_state(key_slot.slot(), SlotState::Owned);
        let _ = keyspace.apply(key_slot, Position { index: 5, op: 0 }, |bucket| {
            bucket.insert(b"k", Value::Slice(&vec![1; 8 << 20]), None);
        });
        let need = |index, lines: &[&str]| {
            let level = kvorum_raft::known_level();
            let mut chunk = Chunk::at_level(Protocol::Resp2, level);
            for line in lines {
                let args = OwnedArgs::from_words(&line.split(' ').collect::<Vec<_>>());
                let target = Target { row: table::resolve(&args.args()).unwrap(), key_slot, is_joint: false };
                chunk.push_write(target, &args.args(), Moment::at_wall(Timestamp(1))).unwrap();
            }
            let stamp = Timestamp(1);
            let origin = Origin { replica: 1, nonce: 1 };
            let count = lines.len() as u32;
            let header = BatchHeader {
                level,
                kind: BatchKind::Ops,
                count,
                stamp,
                calibration: Default::default(),
                origin,
                seq: 1,
                durable: false,
            };
            let batch = batch::encode(&header, [&chunk.ops].into_iter());
            bounded_bytes(&keyspace, index, &batch).min(measured_bytes(&keyspace, index, &batch, &|_| 1 << 30).unwrap())
        };
        assert_eq!(need(6, &["DEL k", "UNLINK k", "LPOP {k}list"]), 0);
        assert!(need(6, &["BITOP NOT {k}copy k"]) >= 8 << 20);
        assert!((1..1 << 20).contains(&need(6, &["DEL k", "BITOP NOT {k}copy k"])));
        assert!(
            (24 << 20..48 << 20).contains(&need(6, &["BITOP NOT {k}1 k", "BITOP NOT {k}2 {k}1", "COPY {k}2 {k}3"]))
        );
        assert!(need(6, &["BITOP NOT {k}1 k"; 8]) < 48 << 20);
        assert_eq!(need(5, &["BITOP NOT {k}copy k"]), 0);
    }
}
