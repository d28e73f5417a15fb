//! SET and its forms SETNX, SETEX, PSETEX and GETSET; and GETEX, which shares SET's expiry options. Hot path.
//!
//! Body of a SET op: `key bytes | value bytes | expire time | flags u8`. Body of a GETEX op:
//! `key bytes | expire time | flags u8`. A SET that compares the old value is another op, in `conditional.rs`.

use std::time::Duration;

use kvorum_keyspace::{Bucket, Event};
use kvorum_protocol::{Args, Reply};
use kvorum_runtime::clock::{Moment, Timestamp};
use kvorum_runtime::planted::{self, Bug};
use kvorum_runtime::random;

use crate::errors::WireError;
use crate::families::string::conditional::{SET_IF, SET_IF_EQUAL};
use crate::families::string::options::{Comparison, Form, GET, KEEP_TTL, NX, Options, PERSIST, XX};
use crate::parse::{ExpireUnit, Keyword};
use crate::spec::{Access, Apply, DamagedBody, OpReader, OpWriter, commands, plan_arguments, refuse, reply_value};

commands! { [String]
    "set"    -3 [Write DenyOom]      key(1, Update) access_by(set_access) planned(SET, plan_set, apply_set)
        by_strings() plain_if(has_short_reply) is(Fills);
    "setnx"   3 [Write DenyOom Fast] key(1, Create) planned(SETNX, plan_setnx, apply_set) by_strings() plain(Always)
        is(IgnoresStrings);
    "setex"   4 [Write DenyOom]      key(1, Replace) planned(SETEX, plan_setex, apply_set) by_strings() plain(Always)
        is(IgnoresStrings) is(Fills);
    "psetex"  4 [Write DenyOom]      key(1, Replace) planned(PSETEX, plan_psetex, apply_set) by_strings() plain(Always)
        is(IgnoresStrings) is(Fills);
    "getset"  3 [Write DenyOom Fast] key(1, Update) planned(GETSET, plan_getset, apply_set) by_strings();
    "getex"  -2 [Write Fast]         key(1, Update) planned(GETEX, plan_getex, apply_getex) by_request(1, 1);
}

// Bits of the ops' flags, beside those of `options.rs`.
/// Answer 1 if the key was set, else 0.
const INTEGER_REPLY: u8 = 16;
/// GETEX's expire time is no integer, or is out of range. Redis reports that only if the key exists.
const NOT_INTEGER: u8 = 64;
const INVALID_EXPIRE: u8 = 128;

fn has_short_reply(args: &Args<'_>) -> bool {
    !args.iter().skip(3).any(|word| word.eq_ignore_ascii_case(b"get"))
}

/// GET reveals the old value, and a comparison lets a client test guesses of it.
fn set_access(args: &Args<'_>) -> Access {
    let reads = |word: &[u8]| {
        word.eq_ignore_ascii_case(b"get") || Comparison::of_option(Keyword::new(word).as_bytes()).is_some()
    };
    if args.iter().skip(3).any(reads) { Access::Update } else { Access::Replace }
}

fn plan_set(args: &Args<'_>, now: Moment, op: &mut OpWriter<'_>) -> Result<(), WireError> {
    let options = Options::parse(args.iter().skip(3), Form::Set)?;
    if let Some((comparison, _)) = options.condition {
        op.recode(if comparison == Comparison::Equal { SET_IF_EQUAL } else { SET_IF });
        return plan_arguments(args, now, op);
    }
    let expire_at = options.expire_at(now, "set")?;
    write_set(op, &args[1], &args[2], expire_at, options.flags);
    Ok(())
}

fn plan_setnx(args: &Args<'_>, _now: Moment, op: &mut OpWriter<'_>) -> Result<(), WireError> {
    write_set(op, &args[1], &args[2], None, NX | INTEGER_REPLY);
    Ok(())
}

fn plan_setex(args: &Args<'_>, now: Moment, op: &mut OpWriter<'_>) -> Result<(), WireError> {
    let expire_at = ExpireUnit::Seconds.parse_positive(&args[2], now, "setex")?;
    write_set(op, &args[1], &args[3], Some(expire_at), 0);
    Ok(())
}

fn plan_psetex(args: &Args<'_>, now: Moment, op: &mut OpWriter<'_>) -> Result<(), WireError> {
    let expire_at = ExpireUnit::Milliseconds.parse_positive(&args[2], now, "psetex")?;
    write_set(op, &args[1], &args[3], Some(expire_at), 0);
    Ok(())
}

fn plan_getset(args: &Args<'_>, _now: Moment, op: &mut OpWriter<'_>) -> Result<(), WireError> {
    write_set(op, &args[1], &args[2], None, GET);
    Ok(())
}

fn write_set(op: &mut OpWriter<'_>, key: &[u8], value: &[u8], expire_at: Option<Timestamp>, flags: u8) {
    op.bytes(key);
    op.bytes(value);
    op.optional_timestamp(expire_at);
    op.u8(flags);
}

pub(crate) fn set_returns_old_value(body: &[u8]) -> bool {
    body.last().is_some_and(|flags| flags & GET != 0)
}

/// Whether the op has no option but an expiry.
pub(crate) fn set_is_unconditional(body: &[u8]) -> bool {
    body.last() == Some(&0)
}

fn apply_set(op: &mut OpReader<'_>, apply: &mut Apply<'_>, reply: &mut Reply) -> Result<(), DamagedBody> {
    let key = op.bytes()?;
    let value = op.value()?;
    let new_expire_at = op.optional_timestamp()?;
    let flags = op.u8()?;

    let stamp = apply.stamp;
    // Most SETs do not depend on what was there.
    if flags == 0 && new_expire_at.is_none_or(|at| at > stamp) && !planted::is(Bug::EachReplicaChooses) {
        apply.bucket.replace(key, value, new_expire_at, stamp);
        notify_set(apply.bucket, key, new_expire_at);
        reply.ok();
        return Ok(());
    }
    let old = if flags & GET != 0 { apply.read_string(key, reply) } else { Ok(apply.bucket.live(key, stamp)) };
    let Ok(old) = old else { return refuse(WireError::WrongType, reply) };
    let exists = old.is_some();
    let old_expire_at = old.as_ref().and_then(|entry| entry.expire_at());
    if flags & GET != 0 {
        reply_value(old.map(|entry| entry.value()).as_ref(), reply);
    }
    let refused = (flags & NX != 0 && exists) || (flags & XX != 0 && !exists);
    if !refused {
        let mut expire_at = if flags & KEEP_TTL != 0 { old_expire_at } else { new_expire_at };
        if planted::is(Bug::EachReplicaChooses) {
            expire_at = expire_at.map(|at| at.saturating_add(Duration::from_millis(random::draw_u64() % 1000)));
        }
        // § Due at the stamp already (EXAT in the past): absent for every later op and read, so do not store it.
        if expire_at.is_some_and(|at| at <= apply.stamp) {
            apply.bucket.set_expired(key, stamp);
        } else {
            apply.bucket.insert(key, value, expire_at);
            notify_set(apply.bucket, key, new_expire_at);
        }
    }
    if flags & INTEGER_REPLY != 0 {
        reply.integer(i64::from(!refused));
    } else if flags & GET == 0 {
        if refused { reply.null() } else { reply.ok() }
    }
    Ok(())
}

#[inline]
fn notify_set(bucket: &Bucket, key: &[u8], new_expire_at: Option<Timestamp>) {
    if bucket.is_journal_on() {
        bucket.notify(Event::Set, key);
        if new_expire_at.is_some() {
            bucket.notify(Event::Expire, key);
        }
    }
}

fn plan_getex(args: &Args<'_>, now: Moment, op: &mut OpWriter<'_>) -> Result<(), WireError> {
    let options = Options::parse(args.iter().skip(2), Form::Getex)?;
    let (expire_at, refused) = match options.expire_at(now, "getex") {
        Ok(expire_at) => (expire_at, 0),
        Err(WireError::NotAnInteger) => (None, NOT_INTEGER),
        Err(_) => (None, INVALID_EXPIRE),
    };
    op.bytes(&args[1]);
    op.optional_timestamp(expire_at);
    op.u8(options.flags | refused);
    Ok(())
}

fn apply_getex(op: &mut OpReader<'_>, apply: &mut Apply<'_>, reply: &mut Reply) -> Result<(), DamagedBody> {
    let key = op.bytes()?;
    let expire_at = op.optional_timestamp()?;
    let flags = op.u8()?;

    let Ok(entry) = apply.read_string(key, reply) else { return refuse(WireError::WrongType, reply) };
    let Some(entry) = entry else {
        reply.null();
        return Ok(());
    };
    if flags & (NOT_INTEGER | INVALID_EXPIRE) != 0 {
        let error = if flags & NOT_INTEGER != 0 { WireError::NotAnInteger } else { WireError::InvalidExpire("getex") };
        error.reply(reply);
        return Ok(());
    }
    reply_value(Some(&entry.value()), reply);
    match expire_at {
        Some(at) => apply.expire(key, at),
        None if flags & PERSIST != 0 && entry.expire_at().is_some() => apply.persist(key),
        None => {}
    }
    Ok(())
}
