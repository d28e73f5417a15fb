//! Setting several strings at once: MSET, MSETNX and MSETEX.

use kvorum_keyspace::Event;
use kvorum_protocol::{Args, Reply};
use kvorum_runtime::clock::Moment;

use crate::errors::WireError;
use crate::families::string::options::{Form, NX, Options, XX};
use crate::parse::Argv;
use crate::spec::{Apply, DamagedBody, DbMut, Expiry, OpReader, OpWriter, commands};

commands! { [String]
    "mset"   -3 [Write DenyOom] keys(1, -1, 2, Replace) tips(Split AllOk) planned(MSET, plan_mset, apply_mset) joint(48, mset)
        split(Same) divisible() by_strings() plain(Always) is(IgnoresStrings);
    "msetnx" -3 [Write DenyOom] keys(1, -1, 2, Create) planned(MSETNX, plan_msetnx, apply_msetnx) joint(49, msetnx)
        by_strings() is(IgnoresStrings);
    "msetex" -4 [Write DenyOom] counted_keys(1, 2, Replace, pair_count) tips(Split AllOk) write(36, msetex)
        split(Same) split_if(is_unconditional) divisible() by_strings() is(IgnoresStrings HasOptionsBehindPairs);
}

fn plan_mset(args: &Args<'_>, _now: Moment, op: &mut OpWriter<'_>) -> Result<(), WireError> {
    plan_pairs(args, "mset", op)
}

fn plan_msetnx(args: &Args<'_>, _now: Moment, op: &mut OpWriter<'_>) -> Result<(), WireError> {
    plan_pairs(args, "msetnx", op)
}

/// Body: a run of `key bytes | value bytes`.
fn plan_pairs(args: &Args<'_>, command: &'static str, op: &mut OpWriter<'_>) -> Result<(), WireError> {
    if args.len().is_multiple_of(2) {
        return Err(WireError::WrongArity(command));
    }
    for word in args.iter().skip(1) {
        op.bytes(word);
    }
    Ok(())
}

fn apply_mset(op: &mut OpReader<'_>, apply: &mut Apply<'_>, reply: &mut Reply) -> Result<(), DamagedBody> {
    insert_pairs(op, apply)?;
    reply.ok();
    Ok(())
}

fn apply_msetnx(op: &mut OpReader<'_>, apply: &mut Apply<'_>, reply: &mut Reply) -> Result<(), DamagedBody> {
    let mut keys = op.clone();
    while !keys.is_empty() {
        let key = keys.bytes()?;
        keys.bytes()?;
        if apply.bucket.live(key, apply.stamp).is_some() {
            reply.integer(0);
            return Ok(());
        }
    }
    insert_pairs(op, apply)?;
    reply.integer(1);
    Ok(())
}

fn insert_pairs(op: &mut OpReader<'_>, apply: &mut Apply<'_>) -> Result<(), DamagedBody> {
    while !op.is_empty() {
        let key = op.bytes()?;
        let value = op.value()?;
        apply.bucket.insert(key, value, None);
        apply.bucket.notify(Event::Set, key);
    }
    Ok(())
}

fn mset(args: Argv<'_>, db: &mut DbMut<'_, '_>, reply: &mut Reply) -> Result<(), WireError> {
    if !args.len().is_multiple_of(2) {
        return Err(WireError::WrongArity("mset"));
    }
    reply.ok();
    set_pairs(args, db)
}

fn msetnx(args: Argv<'_>, db: &mut DbMut<'_, '_>, reply: &mut Reply) -> Result<(), WireError> {
    if !args.len().is_multiple_of(2) {
        return Err(WireError::WrongArity("msetnx"));
    }
    let are_free = args.clone().step_by(2).all(|key| db.entry(key).is_none());
    reply.integer(i64::from(are_free));
    if are_free { set_pairs(args, db) } else { Ok(()) }
}

fn set_pairs(mut args: Argv<'_>, db: &mut DbMut<'_, '_>) -> Result<(), WireError> {
    while let Some(key) = args.next() {
        db.set(key, args.value()?, Expiry::Never);
    }
    Ok(())
}

/// Takes MSETEX's first argument, and checks that so many pairs follow.
fn pair_count(args: &mut Argv<'_>) -> Result<usize, WireError> {
    let count = args.integer().ok().filter(|count| (1..=i64::from(i32::MAX)).contains(count));
    let count = count.ok_or(WireError::InvalidNumkeys)? as usize;
    if count > args.len() / 2 { Err(WireError::TooFewPairs) } else { Ok(count) }
}

/// Whether MSETEX with these options sets each key whatever the others hold. § NX and XX make each key depend on all
/// the others. They stay in the logged op, and in what Redis and Valkey send to their replicas.
fn is_unconditional(options: &mut dyn Iterator<Item = &[u8]>) -> bool {
    // With a syntax error, every part fails alike.
    Options::parse(options, Form::Msetex).ok().is_none_or(|options| !options.has(NX | XX))
}

fn msetex(mut args: Argv<'_>, db: &mut DbMut<'_, '_>, reply: &mut Reply) -> Result<(), WireError> {
    let count = pair_count(&mut args)?;
    let options = Options::parse(args.clone().skip(2 * count), Form::Msetex)?;
    let expiry = options.expiry(db.moment(), "msetex")?;
    let mut keys = args.clone().step_by(2).take(count);
    let is_refused = options.has(NX | XX) && keys.any(|key| db.entry(key).is_some() == options.has(NX));
    if !is_refused {
        for _ in 0..count {
            db.set(args.word()?, args.value()?, expiry);
        }
    }
    reply.integer(i64::from(!is_refused));
    Ok(())
}
