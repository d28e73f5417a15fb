//! Reading strings: GET, MGET, STRLEN and GETRANGE; and GETDEL.

use kvorum_keyspace::{Bucket, Entry, Lookup, Time};
use kvorum_protocol::{Args, REPLY_BYTES_MAX, Reply};
use kvorum_runtime::clock::Moment;

use crate::errors::WireError;
use crate::parse::Argv;
use crate::spec::{
    Apply, ColdRead, DamagedBody, Db, OpReader, OpWriter, ReadOutcome, commands, refuse, reply_range, reply_value,
};

commands! { [String]
    "get"       2 [Readonly Fast] key(1, Read) raw_read(read_get);
    "mget"     -2 [Readonly Fast] keys(1, -1, 1, Read) tips(Split) read(mget) split(Array);
    "strlen"    2 [Readonly Fast] key(1, Peek) read(strlen);
    "getrange"  4 [Readonly]      key(1, Read) read(getrange);
    "substr"    4 [Readonly]      key(1, Read) read(getrange);
    "getdel"    2 [Write Fast]    key(1, Take) planned(GETDEL, plan_getdel, apply_getdel) by_request(0, 1);
}

/// What one MGET may copy under the bucket's lock. Only small values are copied; large ones are shared.
const COPIED_BYTES_MAX: usize = 128 << 20;

/// Hot path: GET goes to the bucket directly, without the view.
fn read_get(args: &Args<'_>, bucket: &Bucket, time: Time, reply: &mut Reply) -> ReadOutcome {
    match bucket.get(&args[1], time) {
        Lookup::Due => return ReadOutcome::Due,
        Lookup::Miss => reply.null(),
        Lookup::Hit(entry) if !entry.is_string() => WireError::WrongType.reply(reply),
        Lookup::Hit(entry) => {
            entry.note_read(time);
            if entry.place().is_some() {
                return get_later(args, entry, time);
            }
            reply_value(Some(&entry.value()), reply);
        }
    }
    ReadOutcome::Done
}

#[cold]
fn get_later(args: &Args<'_>, entry: Entry<'_>, time: Time) -> ReadOutcome {
    let get = |mut args: Argv<'_>, db: &mut Db<'_>, reply: &mut Reply| {
        db.string(args.word()?).map(|value| reply_value(value.as_ref(), reply))
    };
    ReadOutcome::Compute(Box::new(ColdRead::job(get, &Argv::of_request(*args), vec![(0, entry)], time)))
}

fn mget(keys: Argv<'_>, db: &mut Db<'_>, reply: &mut Reply) -> Result<(), WireError> {
    let copied_before = reply.len();
    let total_before = reply.total_len();
    reply.array(keys.len());
    for key in keys {
        // A key of another type is null here, not an error.
        let value = db.string(key).unwrap_or(None);
        // The other keys are still looked up, because only the first run counts hits and marks keys as used.
        if db.needs_fetch() {
            continue;
        }
        reply_value(value.as_ref(), reply);
        if reply.len() - copied_before > COPIED_BYTES_MAX {
            return Err(WireError::TooManySmallValues);
        }
        if reply.total_len() - total_before > REPLY_BYTES_MAX {
            return Err(WireError::ReplyTooLarge);
        }
    }
    Ok(())
}

fn strlen(mut args: Argv<'_>, db: &mut Db<'_>, reply: &mut Reply) -> Result<(), WireError> {
    reply.integer(db.string_entry(args.word()?)?.map_or(0, |entry| entry.value_len() as i64));
    Ok(())
}

fn getrange(mut args: Argv<'_>, db: &mut Db<'_>, reply: &mut Reply) -> Result<(), WireError> {
    let key = args.word()?;
    let start = args.integer()?;
    let end = args.integer()?;
    match db.string(key)? {
        Some(value) => reply_range(&value, clamp_range(start, end, value.len()), reply),
        None => reply.bulk(b""),
    }
    Ok(())
}

/// Redis's inclusive, possibly negative bounds as a range within `length`.
fn clamp_range(start: i64, end: i64, length: usize) -> std::ops::Range<usize> {
    let length = length as i64;
    if length == 0 || (start < 0 && end < 0 && start > end) {
        return 0..0;
    }
    let from_end = |bound: i64| if bound < 0 { length.saturating_add(bound).max(0) } else { bound };
    let start = from_end(start);
    let end = from_end(end).min(length - 1);
    if start > end { 0..0 } else { start as usize..end as usize + 1 }
}

/// Body: `key bytes`.
fn plan_getdel(args: &Args<'_>, _now: Moment, op: &mut OpWriter<'_>) -> Result<(), WireError> {
    op.bytes(&args[1]);
    Ok(())
}

fn apply_getdel(op: &mut OpReader<'_>, apply: &mut Apply<'_>, reply: &mut Reply) -> Result<(), DamagedBody> {
    let key = op.bytes()?;
    match apply.read_string(key, reply) {
        Err(error) => return refuse(error, reply),
        Ok(None) => reply.null(),
        Ok(Some(entry)) => {
            reply_value(Some(&entry.value()), reply);
            apply.delete(key);
        }
    }
    Ok(())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn ranges_are_clamped_as_in_redis() {
        for (start, end, expected) in [
            (0, 3, 0..4),
            (-3, -1, 7..10),
            (0, -1, 0..10),
            (5, 100, 5..10),
            (10, 20, 0..0),
            (-1, -5, 0..0),
            (-100, -50, 0..1),
            (-100, 2, 0..3),
            (i64::MIN, i64::MAX, 0..10),
        ] {
            assert_eq!(clamp_range(start, end, 10), expected, "{start} {end}");
        }
        assert_eq!(clamp_range(0, 0, 0), 0..0);
    }
}
