//! Expire times: the EXPIRE and TTL families, PERSIST, and the leaders' op that deletes due keys.
//!
//! § Times are made absolute by `plan` with the group's clock and carried in the op, so no replica's own clock matters.
//! Body of an EXPIRE op: `key bytes | expire time i64 | condition u8`; of PERSIST: `key bytes`; of EXPIRE_DUE: a run of
//! `key bytes`.

use kvorum_protocol::{Args, Reply};
use kvorum_runtime::clock::{Moment, Timestamp};

use crate::errors::WireError;
use crate::parse::{Argv, ExpireUnit, integer_argument};
use crate::spec::{Apply, DamagedBody, Db, OpReader, OpWriter, commands};

commands! { [Keyspace]
    "expire"      -3 [Write Fast]    key(1, Edit) planned(EXPIRE, plan_expire, apply_expire) by_request(1, 1)
        plain(Always);
    "pexpire"     -3 [Write Fast]    key(1, Edit) planned(PEXPIRE, plan_pexpire, apply_expire) by_request(1, 1)
        plain(Always);
    "expireat"    -3 [Write Fast]    key(1, Edit) planned(EXPIREAT, plan_expireat, apply_expire) by_request(1, 1)
        plain(Always);
    "pexpireat"   -3 [Write Fast]    key(1, Edit) planned(PEXPIREAT, plan_pexpireat, apply_expire) by_request(1, 1)
        plain(Always);
    "persist"      2 [Write Fast]    key(1, Edit) planned(PERSIST, plan_persist, apply_persist) by_request(1, 1)
        plain(Always);
    "ttl"          2 [Readonly Fast] key(1, Read) tips(Varies) read(ttl);
    "pttl"         2 [Readonly Fast] key(1, Read) tips(Varies) read(pttl);
    "expiretime"   2 [Readonly Fast] key(1, Read) read(expiretime);
    "pexpiretime"  2 [Readonly Fast] key(1, Read) read(pexpiretime);
}

const IF_NONE: u8 = 1;
const IF_ANY: u8 = 2;
const IF_GREATER: u8 = 4;
const IF_LESS: u8 = 8;

fn plan_expire(args: &Args<'_>, now: Moment, op: &mut OpWriter<'_>) -> Result<(), WireError> {
    plan_expire_in(args, ExpireUnit::Seconds, now, "expire", op)
}

fn plan_pexpire(args: &Args<'_>, now: Moment, op: &mut OpWriter<'_>) -> Result<(), WireError> {
    plan_expire_in(args, ExpireUnit::Milliseconds, now, "pexpire", op)
}

fn plan_expireat(args: &Args<'_>, now: Moment, op: &mut OpWriter<'_>) -> Result<(), WireError> {
    plan_expire_in(args, ExpireUnit::UnixSeconds, now, "expireat", op)
}

fn plan_pexpireat(args: &Args<'_>, now: Moment, op: &mut OpWriter<'_>) -> Result<(), WireError> {
    plan_expire_in(args, ExpireUnit::UnixMilliseconds, now, "pexpireat", op)
}

fn plan_expire_in(
    args: &Args<'_>,
    unit: ExpireUnit,
    now: Moment,
    command: &'static str,
    op: &mut OpWriter<'_>,
) -> Result<(), WireError> {
    let mut conditions = 0;
    for word in args.iter().skip(3) {
        conditions |= match word.to_ascii_lowercase().as_slice() {
            b"nx" => IF_NONE,
            b"xx" => IF_ANY,
            b"gt" => IF_GREATER,
            b"lt" => IF_LESS,
            _ => return Err(WireError::unsupported_option(word)),
        };
    }
    if conditions & IF_NONE != 0 && conditions != IF_NONE {
        return Err(WireError::ExpireNxWithOthers);
    }
    if conditions & IF_GREATER != 0 && conditions & IF_LESS != 0 {
        return Err(WireError::ExpireGtWithLt);
    }
    let amount = integer_argument(&args[2])?;
    // Negative amounts are fine here: they delete the key.
    let expire_at = unit.absolute(amount, now).ok_or(WireError::InvalidExpire(command))?;
    op.bytes(&args[1]);
    op.i64(expire_at.as_ms());
    op.u8(conditions);
    Ok(())
}

fn apply_expire(op: &mut OpReader<'_>, apply: &mut Apply<'_>, reply: &mut Reply) -> Result<(), DamagedBody> {
    let key = op.bytes()?;
    let expire_at = Timestamp(op.i64()?);
    let conditions = op.u8()?;

    let Some(entry) = apply.bucket.live(key, apply.stamp) else {
        reply.integer(0);
        return Ok(());
    };
    let old = entry.expire_at();
    // No expire time counts as an infinite one.
    let refused = (conditions & IF_NONE != 0 && old.is_some())
        || (conditions & IF_ANY != 0 && old.is_none())
        || (conditions & IF_GREATER != 0 && old.is_none_or(|old| expire_at <= old))
        || (conditions & IF_LESS != 0 && old.is_some_and(|old| expire_at >= old));
    if refused {
        reply.integer(0);
        return Ok(());
    }
    apply.expire(key, expire_at);
    reply.integer(1);
    Ok(())
}

fn plan_persist(args: &Args<'_>, _now: Moment, op: &mut OpWriter<'_>) -> Result<(), WireError> {
    op.bytes(&args[1]);
    Ok(())
}

fn apply_persist(op: &mut OpReader<'_>, apply: &mut Apply<'_>, reply: &mut Reply) -> Result<(), DamagedBody> {
    let key = op.bytes()?;
    let had_one = apply.bucket.live(key, apply.stamp).is_some_and(|entry| entry.expire_at().is_some());
    if had_one {
        apply.persist(key);
    }
    reply.integer(i64::from(had_one));
    Ok(())
}

/// Writes the body of an EXPIRE_DUE op.
pub fn plan_expire_due<'a>(keys: impl IntoIterator<Item = &'a [u8]>, op: &mut OpWriter<'_>) {
    for key in keys {
        op.bytes(key);
    }
}

/// § Deletes by the entry's stamp alone: a key whose expire time was moved meanwhile stays. Looking a key up with
/// `live` is what deletes it when it is due.
pub fn apply_expire_due(op: &mut OpReader<'_>, apply: &mut Apply<'_>, _reply: &mut Reply) -> Result<(), DamagedBody> {
    while !op.is_empty() {
        let key = op.bytes()?;
        apply.bucket.live(key, apply.stamp);
    }
    Ok(())
}

/// Body: `key bytes`.
pub fn apply_expire_step(op: &mut OpReader<'_>, apply: &mut Apply<'_>, _reply: &mut Reply) -> Result<(), DamagedBody> {
    apply.bucket.expire_step(op.bytes()?, apply.stamp);
    Ok(())
}

fn ttl(args: Argv<'_>, db: &mut Db<'_>, reply: &mut Reply) -> Result<(), WireError> {
    reply_time(args, db, reply, |at, now| to_seconds(remaining_ms(at, now)))
}

fn pttl(args: Argv<'_>, db: &mut Db<'_>, reply: &mut Reply) -> Result<(), WireError> {
    reply_time(args, db, reply, remaining_ms)
}

fn expiretime(args: Argv<'_>, db: &mut Db<'_>, reply: &mut Reply) -> Result<(), WireError> {
    reply_time(args, db, reply, |at, now| to_seconds(unix_ms(at, now)))
}

fn pexpiretime(args: Argv<'_>, db: &mut Db<'_>, reply: &mut Reply) -> Result<(), WireError> {
    reply_time(args, db, reply, unix_ms)
}

/// -2 without the key, -1 without an expire time, else what `show` makes of that time and the present.
fn reply_time(
    mut args: Argv<'_>,
    db: &mut Db<'_>,
    reply: &mut Reply,
    show: fn(Timestamp, Moment) -> i64,
) -> Result<(), WireError> {
    let now = db.time().moment();
    reply.integer(db.entry(args.word()?).map_or(-2, |entry| entry.expire_at().map_or(-1, |at| show(at, now))));
    Ok(())
}

fn remaining_ms(at: Timestamp, now: Moment) -> i64 {
    at.as_ms().saturating_sub(now.clock.as_ms()).max(0)
}

fn unix_ms(at: Timestamp, now: Moment) -> i64 {
    now.offset.to_wall(at).as_ms()
}

/// Rounded as Redis does.
fn to_seconds(ms: i64) -> i64 {
    ms.saturating_add(500) / 1000
}
