//! Changing a string in place: APPEND and SETRANGE.

use kvorum_keyspace::{Event, Keyspace, PIECE_BYTES, Patch, Value};
use kvorum_protocol::{Args, Reply};
use kvorum_runtime::clock::{Moment, Timestamp};

use crate::errors::WireError;
use crate::parse::{Argv, integer_argument};
use crate::spec::{
    Apply, DamagedBody, Op, OpCode, OpReader, OpWriter, STRING_BYTES_MAX, Sizing, WorstCase, commands, refuse,
};

commands! { [String]
    "append"   3 [Write DenyOom Fast] key(1, Grow) planned(APPEND, plan_append, apply_append) by_keys(append_worst_case)
        touches(Pieces(1));
    "setrange" 4 [Write DenyOom]      key(1, Edit) planned(SETRANGE, plan_setrange, apply_setrange)
        by_keys(setrange_worst_case) touches(Pieces(2)) pads(setrange_padding);
}

/// Body: `key bytes | value bytes`.
fn plan_append(args: &Args<'_>, _now: Moment, op: &mut OpWriter<'_>) -> Result<(), WireError> {
    op.bytes(&args[1]);
    op.bytes(&args[2]);
    Ok(())
}

fn apply_append(op: &mut OpReader<'_>, apply: &mut Apply<'_>, reply: &mut Reply) -> Result<(), DamagedBody> {
    let key = op.bytes()?;
    let value = op.bytes()?;
    let Ok(old) = apply.string(key) else { return refuse(WireError::WrongType, reply) };
    let old_length = old.map_or(0, |entry| entry.value_len());
    let length = old_length as u64 + value.len() as u64;
    if length > STRING_BYTES_MAX {
        WireError::StringTooLong.reply(reply);
        return Ok(());
    }
    let patch = apply.patch(old_length, value);
    reply.integer(apply.bucket.write(key, apply.stamp, patch) as i64);
    apply.bucket.notify(Event::Append, key);
    Ok(())
}

/// Body: `key bytes | offset u32 | value bytes`.
fn plan_setrange(args: &Args<'_>, _now: Moment, op: &mut OpWriter<'_>) -> Result<(), WireError> {
    let offset = integer_argument(&args[2])?;
    let offset = u64::try_from(offset).map_err(|_| WireError::OffsetOutOfRange)?;
    let value = &args[3];
    // Writing nothing is allowed at any offset.
    let offset = if value.is_empty() { 0 } else { offset };
    if offset.saturating_add(value.len() as u64) > STRING_BYTES_MAX {
        return Err(WireError::StringTooLong);
    }
    op.bytes(&args[1]);
    op.u32(u32::try_from(offset).expect("offsets are at most 512 MB"));
    op.bytes(value);
    Ok(())
}

fn apply_setrange(op: &mut OpReader<'_>, apply: &mut Apply<'_>, reply: &mut Reply) -> Result<(), DamagedBody> {
    let key = op.bytes()?;
    let offset = op.u32()? as usize;
    let value = op.bytes()?;
    if (offset + value.len()) as u64 > STRING_BYTES_MAX {
        return Err(DamagedBody);
    }
    let Ok(old) = apply.string(key) else { return refuse(WireError::WrongType, reply) };
    let old_length = old.map(|entry| entry.value_len());
    // An empty value changes nothing and creates no key.
    let length = if value.is_empty() {
        old_length.unwrap_or(0)
    } else {
        // As in Redis a new key's value is an edited one, too, which OBJECT ENCODING shows.
        if old_length.is_none() {
            apply.bucket.insert(key, Value::Slice(b""), None);
        }
        let patch = apply.patch(offset, value);
        apply.bucket.notify(Event::Setrange, key);
        apply.bucket.write(key, apply.stamp, patch)
    };
    reply.integer(length as i64);
    Ok(())
}

/// What an APPEND or SETRANGE will write; `None` for other ops and for one that will be refused. Only apply changes
/// values, so an APPEND finds the same length under the lock as it does here.
pub fn large_patch<'a>(op: &'a Op, stamp: Timestamp, keyspace: &Keyspace) -> Option<Patch<'a>> {
    let mut body = OpReader::new(&op.body);
    let (offset, value) = match op.code {
        OpCode::APPEND => {
            let key = body.bytes().ok()?;
            (keyspace.read_owned(op.key_slot, op.database, |bucket| bucket.value_len(key, stamp))?, body.bytes().ok()?)
        }
        OpCode::SETRANGE => {
            body.bytes().ok()?;
            (body.u32().ok()? as usize, body.bytes().ok()?)
        }
        _ => return None,
    };
    let fits = (offset + value.len()) as u64 <= STRING_BYTES_MAX;
    fits.then(|| Patch::new(offset, value))
}

fn append_worst_case(mut args: Argv<'_>, sizing: &mut Sizing<'_>) -> Option<WorstCase> {
    let key = args.next()?;
    let bytes = args.next()?.len() as u64;
    let stored = sizing.stored(key, |entry| if entry.is_string() { entry.value_len() } else { 0 }).unwrap_or(0);
    let start = stored as u64 + sizing.noted(key).added.bytes;
    // The last piece has spare capacity, which may be as much again.
    let available_bytes = bytes.min(PIECE_BYTES as u64);
    let worst_case = sizing.edit_string(key, start + bytes, &[stored.saturating_sub(1)], bytes + available_bytes);
    Some(WorstCase { counted_bytes: bytes, ..worst_case })
}

fn setrange_padding(mut args: Argv<'_>) -> Option<usize> {
    let offset = usize::try_from(args.integer().ok()?).ok()?;
    args.next().filter(|value| !value.is_empty()).map(|_| offset)
}

fn setrange_worst_case(mut args: Argv<'_>, sizing: &mut Sizing<'_>) -> Option<WorstCase> {
    let key = args.next()?;
    // The offset follows the key, as a number instead of a word.
    let (offset, value) = sizing.body.get(4 + key.len()..)?.split_first_chunk()?;
    let start = u32::from_le_bytes(*offset) as usize;
    let bytes = value.len();
    Some(sizing.edit_string(key, (start + bytes) as u64, &[start, start + bytes], bytes as u64))
}
