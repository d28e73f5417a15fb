//! Runs logged ops on a scratch keyspace, so that each op can be sized against the data that the earlier ops leave.

use kvorum_command::op::KEY_BYTES_MAX;
use kvorum_command::{Copies, Outline, Precision, table};
use kvorum_keyspace::{Keyspace, NotOwned, Scratch};
use kvorum_protocol::slot::KeySlot;
use kvorum_runtime::clock::Timestamp;

/// The most that loading one key allocates: the clone of a record that is stored inline in its sub-table, and the key's
/// entries in the scratch keyspace. Too low a figure would let a rehearsal allocate more than is free, and too high a
/// figure only ends it sooner.
const LOADED_KEY_BYTES_MAX: u64 = 384;
/// Up to this size, the bound on an op's copies is used as it is. Only a larger bound is worth lowering by a search for
/// the parts of the values that are really shared. A lower threshold costs more searches, and a higher one asks for
/// more memory that is not needed.
const SEARCHED_BYTES_MIN: u64 = 1 << 20;

/// The most that [`load_keys`] allocates.
pub(crate) fn loading_bytes(scratch: &Scratch, source: &Keyspace, op: Outline<'_>) -> u64 {
    let is_wide = op.concerns_all_keys() || reaches_other_keys(op);
    let sharing_bytes = if is_wide { scratch.sharing_bytes_max(source, None, &|_| false) } else { 0 };
    let key_count = op.possible_keys().count();
    let bucket_bytes = scratch.bucket_bytes_max(if op.concerns_all_keys() { usize::MAX } else { key_count });
    sharing_bytes + bucket_bytes + key_count as u64 * LOADED_KEY_BYTES_MAX
}

/// Loads the keys that the op may touch.
pub(crate) fn load_keys(scratch: &mut Scratch, source: &Keyspace, op: Outline<'_>) -> Result<(), NotOwned> {
    if op.concerns_all_keys() {
        return scratch.load_all(source);
    }
    if reaches_other_keys(op) {
        op.named_key_slots().chain([op.header.key_slot]).try_for_each(|slot| scratch.load_key_slot(source, slot))?;
    }
    let is_in_reach = |slot: KeySlot| slot == op.header.key_slot || (op.header.is_joint && source.owns(slot.slot()));
    op.words().filter(|word| word.len() <= KEY_BYTES_MAX && is_in_reach(KeySlot::of_key(word))).try_for_each(|key| {
        scratch.load(source, key)?;
        let Some(series) = scratch.keyspace().stored_series(key, op.header.database) else { return Ok(()) };
        let mut linked = series.linked_keys().filter(|other| source.owns(KeySlot::of_key(other).slot()));
        linked.try_for_each(|other| scratch.load(source, other))
    })
}

/// The most that the op copies of the data that the scratch keyspace shares with its source. Computing this may take as
/// long as running the op.
pub(crate) fn copying_bytes(scratch: &Scratch, op: Outline<'_>, stamp: Timestamp) -> u64 {
    let copies = Copies::of([op], scratch.keyspace(), stamp, Precision::Exact { bytes_max: 0 });
    let value_bytes =
        if copies.bytes() > SEARCHED_BYTES_MIN { copies.shared_bytes(scratch.keyspace()) } else { copies.bytes() };
    value_bytes + scratch.table_copy_bytes(op.possible_keys(), op.header.database)
}

fn reaches_other_keys(op: Outline<'_>) -> bool {
    table::row_of(op.header.code).is_some_and(|row| row.check_reach.is_some())
}
