//! Finds the keys of a request by its row, and their key slots. Hot path.

use kvorum_protocol::Args;
use kvorum_protocol::slot::KeySlot;

use crate::errors::WireError;
use crate::parse::Argv;
use crate::spec::codec::KEY_BYTES_MAX;
use crate::spec::row::{CheckFn, Row};

/// The indexes of the keys with fixed positions, ascending. [`keys_of`] also finds keys behind a count or a keyword.
#[inline]
pub fn key_positions(row: &Row, word_count: usize) -> impl ExactSizeIterator<Item = usize> + use<> {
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
#[inline]
pub fn key_slot_of(row: &Row, args: &Args<'_>) -> Result<Option<KeySlot>, WireError> {
    match row.check_keys {
        None => shared_key_slot(key_positions(row, args.len()).filter_map(|position| args.get(position))),
        Some(check_keys) => checked_key_slot(row, args, check_keys),
    }
}

#[inline(never)]
fn checked_key_slot(row: &Row, args: &Args<'_>, check_keys: CheckFn) -> Result<Option<KeySlot>, WireError> {
    check_keys(&mut Argv::of_request(*args).behind_subcommand(row.name))?;
    shared_key_slot(keys_of(row, args))
}

/// The key slot by which a request is routed that needs several. A redirect names the slot of the first key, which is
/// the one that the client routed by.
pub fn first_key_slot(row: &Row, args: &Args<'_>) -> Result<KeySlot, WireError> {
    check_key_lengths(row, args)?;
    Ok(keys_of(row, args).next().map_or(KeySlot::HOME, KeySlot::of_key))
}

fn check_key_lengths(row: &Row, args: &Args<'_>) -> Result<(), WireError> {
    let is_too_long = args.span() > KEY_BYTES_MAX && keys_of(row, args).any(|key| key.len() > KEY_BYTES_MAX);
    if is_too_long { Err(WireError::KeyTooLong) } else { Ok(()) }
}

/// The key slots of a request that needs several, ascending and distinct. One that reaches keys which it does not name
/// needs all.
pub fn key_slots_of(row: &Row, args: &Args<'_>) -> Result<Vec<KeySlot>, WireError> {
    check_key_lengths(row, args)?;
    if check_reach(row, args).is_err() {
        return Ok(KeySlot::all().collect());
    }
    let mut key_slots = Vec::with_capacity(key_positions(row, args.len()).len());
    keys_of(row, args).for_each(|key| key_slots.push(KeySlot::of_key(key)));
    key_slots.sort_unstable();
    key_slots.dedup();
    Ok(key_slots)
}

/// See [`Row::check_reach`].
#[inline]
pub fn check_reach(row: &Row, args: &Args<'_>) -> Result<(), WireError> {
    row.check_reach.map_or(Ok(()), |check| check(&mut Argv::of_request(*args).behind_subcommand(row.name)))
}

#[inline]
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
