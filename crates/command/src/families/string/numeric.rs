//! Counters: INCR, DECR, INCRBY, DECRBY, INCRBYFLOAT. All keep the key's expire time.
//!
//! Body of the integer ops: `key bytes | increment i64`; of INCRBYFLOAT: `key bytes | increment text bytes`.

use kvorum_keyspace::{Event, Value};
use kvorum_protocol::{Args, Reply};
use kvorum_runtime::clock::Moment;

use crate::errors::WireError;
use crate::parse::{Float80, IntegerText, integer_argument, parse_integer};
use crate::spec::{Apply, DamagedBody, OpReader, OpWriter, commands, refuse};

commands! { [String]
    "incr"        2 [Write DenyOom Fast] key(1, Update) planned(INCR, plan_incr, apply_incrby) by_request(1, 1)
        plain(Always);
    "decr"        2 [Write DenyOom Fast] key(1, Update) planned(DECR, plan_decr, apply_incrby) by_request(1, 1)
        plain(Always);
    "incrby"      3 [Write DenyOom Fast] key(1, Update) planned(INCRBY, plan_incrby, apply_incrby) by_request(1, 1)
        plain(Always);
    "decrby"      3 [Write DenyOom Fast] key(1, Update) planned(DECRBY, plan_decrby, apply_incrby) by_request(1, 1)
        plain(Always);
    "incrbyfloat" 3 [Write DenyOom Fast] key(1, Update) planned(INCRBYFLOAT, plan_incrbyfloat, apply_incrbyfloat)
        by_request(1, 1);
}

fn plan_incr(args: &Args<'_>, _now: Moment, op: &mut OpWriter<'_>) -> Result<(), WireError> {
    write_increment(op, &args[1], 1);
    Ok(())
}

fn plan_decr(args: &Args<'_>, _now: Moment, op: &mut OpWriter<'_>) -> Result<(), WireError> {
    write_increment(op, &args[1], -1);
    Ok(())
}

fn plan_incrby(args: &Args<'_>, _now: Moment, op: &mut OpWriter<'_>) -> Result<(), WireError> {
    write_increment(op, &args[1], integer_argument(&args[2])?);
    Ok(())
}

fn plan_decrby(args: &Args<'_>, _now: Moment, op: &mut OpWriter<'_>) -> Result<(), WireError> {
    let decrement = integer_argument(&args[2])?;
    let increment = decrement.checked_neg().ok_or(WireError::DecrementOverflow)?;
    write_increment(op, &args[1], increment);
    Ok(())
}

fn write_increment(op: &mut OpWriter<'_>, key: &[u8], increment: i64) {
    op.bytes(key);
    op.i64(increment);
}

fn apply_incrby(op: &mut OpReader<'_>, apply: &mut Apply<'_>, reply: &mut Reply) -> Result<(), DamagedBody> {
    let key = op.bytes()?;
    let increment = op.i64()?;

    let Ok(entry) = apply.string(key) else { return refuse(WireError::WrongType, reply) };
    let (old, expire_at) = match entry {
        None => (Some(0), None),
        Some(entry) => (entry.value().as_slice().and_then(parse_integer), entry.expire_at()),
    };
    let Some(old) = old else {
        WireError::NotAnInteger.reply(reply);
        return Ok(());
    };
    let Some(new) = old.checked_add(increment) else {
        WireError::IncrementOverflow.reply(reply);
        return Ok(());
    };
    apply.bucket.insert(key, Value::Slice(IntegerText::new(new).as_bytes()), expire_at);
    apply.bucket.notify(Event::Incrby, key);
    reply.integer(new);
    Ok(())
}

fn plan_incrbyfloat(args: &Args<'_>, _now: Moment, op: &mut OpWriter<'_>) -> Result<(), WireError> {
    if Float80::parse(&args[2]).is_none() {
        return Err(WireError::NotAFloat);
    }
    op.bytes(&args[1]);
    op.bytes(&args[2]);
    Ok(())
}

fn apply_incrbyfloat(op: &mut OpReader<'_>, apply: &mut Apply<'_>, reply: &mut Reply) -> Result<(), DamagedBody> {
    let key = op.bytes()?;
    let increment = Float80::parse(op.bytes()?).ok_or(DamagedBody)?;

    let Ok(entry) = apply.string(key) else { return refuse(WireError::WrongType, reply) };
    let (old, expire_at) = match entry {
        None => (Float80::parse(b"0"), None),
        Some(entry) => (entry.value().as_slice().and_then(Float80::parse), entry.expire_at()),
    };
    let Some(old) = old else {
        WireError::NotAFloat.reply(reply);
        return Ok(());
    };
    let Some(new) = old.add(increment) else {
        WireError::IncrementNotFinite.reply(reply);
        return Ok(());
    };
    let text = new.format();
    apply.bucket.insert(key, Value::Slice(&text), expire_at);
    apply.bucket.notify(Event::Incrbyfloat, key);
    reply.bulk(&text);
    Ok(())
}
