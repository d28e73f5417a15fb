//! Commands on keys whatever they hold: DEL, UNLINK, EXISTS, TOUCH, TYPE, RENAME, RENAMENX, COPY.

use crate::clock::Timestamp;
use crate::command::errors::WireError;
use crate::command::parse::{Argv, integer_argument};
use crate::command::spec::{Apply, DamagedBody, Db, OpReader, OpWriter, commands};
use crate::keyspace::{AnyValue, Entry};
use crate::protocol::{Args, Reply};

commands! { [Keyspace]
    "del"      -2 [Write]         keys(1, -1, 1, Delete) tips(Split Sum) planned(DEL, plan_del, apply_del);
    "unlink"   -2 [Write Fast]    keys(1, -1, 1, Delete) tips(Split Sum) planned(UNLINK, plan_del, apply_del);
    "exists"   -2 [Readonly Fast] keys(1, -1, 1, Peek) tips(Split Sum) read(exists);
    "touch"    -2 [Readonly Fast] keys(1, -1, 1, Peek) tips(Split Sum) read(touch);
    "type"      2 [Readonly Fast] key(1, Peek) read(type_of);
    "rename"    3 [Write]         key(1, Take) key(2, Replace) planned(RENAME, plan_rename, apply_rename);
    "renamenx"  3 [Write Fast]    key(1, Take) key(2, Create) planned(RENAMENX, plan_rename, apply_renamenx);
    "copy"     -3 [Write DenyOom] key(1, Read) key(2, Replace) planned(COPY, plan_copy, apply_copy);
}

/// How many databases COPY's `DB` knows by number, as in Redis's default configuration; all but 0 are refused.
const DB_COUNT: i64 = 16;

/// Body of DEL and UNLINK, which are the same here: a run of `key bytes`.
fn plan_del(args: &Args<'_>, _now: Timestamp, op: &mut OpWriter<'_>) -> Result<(), WireError> {
    for key in args.iter().skip(1) {
        op.bytes(key);
    }
    Ok(())
}

fn apply_del(op: &mut OpReader<'_>, apply: &mut Apply<'_>, reply: &mut Reply) -> Result<(), DamagedBody> {
    let mut count = 0;
    while !op.is_empty() {
        let key = op.bytes()?;
        count += i64::from(apply.bucket.remove(key, apply.stamp));
    }
    reply.integer(count);
    Ok(())
}

/// Counts a key as often as it is named.
fn exists(keys: Argv<'_>, db: &mut Db<'_>, reply: &mut Reply) -> Result<(), WireError> {
    reply.integer(keys.filter_map(|key| db.entry(key)).count() as i64);
    Ok(())
}

fn touch(keys: Argv<'_>, db: &mut Db<'_>, reply: &mut Reply) -> Result<(), WireError> {
    let now = db.time().clock;
    reply.integer(keys.filter_map(|key| db.entry(key)).inspect(|entry| entry.touch(now)).count() as i64);
    Ok(())
}

fn type_of(mut args: Argv<'_>, db: &mut Db<'_>, reply: &mut Reply) -> Result<(), WireError> {
    reply.simple(db.entry(args.word()?).map_or("none", |entry| entry.value_type().text()));
    Ok(())
}

/// Body of RENAME and RENAMENX: `source bytes | destination bytes`.
fn plan_rename(args: &Args<'_>, _now: Timestamp, op: &mut OpWriter<'_>) -> Result<(), WireError> {
    op.bytes(&args[1]);
    op.bytes(&args[2]);
    Ok(())
}

fn apply_rename(op: &mut OpReader<'_>, apply: &mut Apply<'_>, reply: &mut Reply) -> Result<(), DamagedBody> {
    let source = op.bytes()?;
    let destination = op.bytes()?;
    let Some(moved) = apply.bucket.live(source, apply.stamp).map(Moved::of) else {
        WireError::NoSuchKey.reply(reply);
        return Ok(());
    };
    if source != destination {
        apply.bucket.remove(source, apply.stamp);
        moved.insert(destination, apply);
    }
    reply.ok();
    Ok(())
}

fn apply_renamenx(op: &mut OpReader<'_>, apply: &mut Apply<'_>, reply: &mut Reply) -> Result<(), DamagedBody> {
    let source = op.bytes()?;
    let destination = op.bytes()?;
    if apply.bucket.live(source, apply.stamp).is_none() {
        WireError::NoSuchKey.reply(reply);
        return Ok(());
    }
    // Also when both are one key.
    if apply.bucket.live(destination, apply.stamp).is_some() {
        reply.integer(0);
        return Ok(());
    }
    let moved = apply.bucket.live(source, apply.stamp).map(Moved::of).expect("the source was live at this stamp");
    apply.bucket.remove(source, apply.stamp);
    moved.insert(destination, apply);
    reply.integer(1);
    Ok(())
}

/// Body: `source bytes | destination bytes | replace u8`.
fn plan_copy(args: &Args<'_>, _now: Timestamp, op: &mut OpWriter<'_>) -> Result<(), WireError> {
    let mut replace = false;
    let mut db = 0;
    let mut words = args.iter().skip(3);
    while let Some(word) = words.next() {
        if word.eq_ignore_ascii_case(b"replace") {
            replace = true;
        } else if word.eq_ignore_ascii_case(b"db") {
            db = integer_argument(words.next().ok_or(WireError::Syntax)?)?;
            if i32::try_from(db).is_err() {
                return Err(WireError::OutOfRange { min: i64::from(i32::MIN), max: i64::from(i32::MAX) });
            }
            if !(0..DB_COUNT).contains(&db) {
                return Err(WireError::DbOutOfRange);
            }
        } else {
            return Err(WireError::Syntax);
        }
    }
    if db != 0 {
        return Err(WireError::CopyAcrossDbs);
    }
    if args[1] == args[2] {
        return Err(WireError::SameObject);
    }
    op.bytes(&args[1]);
    op.bytes(&args[2]);
    op.u8(u8::from(replace));
    Ok(())
}

fn apply_copy(op: &mut OpReader<'_>, apply: &mut Apply<'_>, reply: &mut Reply) -> Result<(), DamagedBody> {
    let source = op.bytes()?;
    let destination = op.bytes()?;
    let replace = op.u8()? != 0;
    let Some(copied) = apply.read(source, reply).map(Moved::of) else {
        reply.integer(0);
        return Ok(());
    };
    if !replace && apply.bucket.live(destination, apply.stamp).is_some() {
        reply.integer(0);
        return Ok(());
    }
    copied.insert(destination, apply);
    reply.integer(1);
    Ok(())
}

/// A value and its expire time on the way to another key. § A large value moves by reference count, not by copying it
/// under the bucket's lock.
struct Moved {
    value: AnyValue,
    expire_at: Option<Timestamp>,
}

impl Moved {
    fn of(entry: Entry<'_>) -> Self {
        Self { value: entry.any_value(), expire_at: entry.expire_at() }
    }

    fn insert(self, key: &[u8], apply: &mut Apply<'_>) {
        apply.bucket.insert_any(key, self.value, self.expire_at);
    }
}
