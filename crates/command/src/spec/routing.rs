//! Finds the keys of a request by its row, and their key slots. Hot path.

use kvorum_protocol::Args;
use kvorum_protocol::slot::KeySlot;

use crate::errors::WireError;
use crate::parse::Argv;
use crate::spec::codec::KEY_BYTES_MAX;
use crate::spec::row::Row;

/// The indexes of the keys with fixed positions, ascending. [`keys_of`] also finds keys behind a count or a keyword.
pub fn key_positions(row: &Row, word_count: usize) -> impl Iterator<Item = usize> + use<> {
    row.keys.positions(word_count)
}

/// All keys of a request that [`key_slot_of`] has accepted.
pub fn keys_of<'a>(row: &Row, args: &Args<'a>) -> impl Iterator<Item = &'a [u8]> + use<'a> {
    let specs = row.key_specs;
    let args = *args;
    specs.iter().filter_map(move |spec| spec.positions(&args)).flatten().filter_map(move |position| args.get(position))
}

/// The key slot of all keys of a request that `table::resolve` has accepted; `None` if it has no keys.
///
/// Errors: `CrossSlot`, `KeyTooLong`, or the command's own error for a malformed count of keys.
pub fn key_slot_of(row: &Row, args: &Args<'_>) -> Result<Option<KeySlot>, WireError> {
    match row.check_keys {
        None => shared_key_slot(key_positions(row, args.len()).filter_map(|position| args.get(position))),
        Some(check_keys) => {
            check_keys(&mut Argv::of_request(*args).behind_subcommand(row.name))?;
            shared_key_slot(keys_of(row, args))
        }
    }
}

/// The key slots of a request that needs several, ascending and distinct. One that reaches keys which it does not name
/// needs all.
pub fn key_slots_of(row: &Row, args: &Args<'_>) -> Result<Vec<KeySlot>, WireError> {
    if keys_of(row, args).any(|key| key.len() > KEY_BYTES_MAX) {
        return Err(WireError::KeyTooLong);
    }
    if check_reach(row, args).is_err() {
        return Ok(KeySlot::all().collect());
    }
    let mut key_slots: Vec<KeySlot> = keys_of(row, args).map(KeySlot::of_key).collect();
    key_slots.sort_unstable();
    key_slots.dedup();
    Ok(key_slots)
}

/// See [`Row::check_reach`].
#[inline]
pub fn check_reach(row: &Row, args: &Args<'_>) -> Result<(), WireError> {
    row.check_reach.map_or(Ok(()), |check| check(&mut Argv::of_request(*args).behind_subcommand(row.name)))
}

fn shared_key_slot<'a>(keys: impl Iterator<Item = &'a [u8]>) -> Result<Option<KeySlot>, WireError> {
    let mut key_slot = None;
    for key in keys {
        if key.len() > KEY_BYTES_MAX {
            return Err(WireError::KeyTooLong);
        }
        let this = KeySlot::of_key(key);
        if key_slot.is_some_and(|other| other != this) {
            return Err(WireError::CrossSlot);
        }
        key_slot = Some(this);
    }
    Ok(key_slot)
}
