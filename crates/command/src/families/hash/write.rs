//! Setting, incrementing and deleting the fields of a hash. Hot path.
//!
//! Setting a field removes its expiry, and incrementing it does not.

use kvorum_keyspace::Event;
use kvorum_keyspace::types::hash::{Field, Hash};
use kvorum_protocol::Reply;

use crate::errors::{HashError, WireError};
use crate::parse::{Argv, Float80, IntegerText, parse_integer};
use crate::spec::{DbMut, commands};

commands! { [Hash]
    "hset"        -4 [Write DenyOom Fast] key(1, Edit)   write(100, hset) by_request(1, 2) runs(2, hset_run)
        plain(Always) indexed(Fields);
    "hmset"       -4 [Write DenyOom Fast] key(1, Edit)   write(101, hmset) by_request(1, 2) plain(Always)
        indexed(Fields);
    "hsetnx"       4 [Write DenyOom Fast] key(1, Grow)   write(102, hsetnx) by_request(1, 2) plain(Always)
        indexed(Fields);
    "hdel"        -3 [Write Fast]         key(1, Shrink) write(103, hdel) by_request(0, 1) plain(Always);
    "hincrby"      4 [Write DenyOom Fast] key(1, Update) write(104, hincrby) by_request(1, 2) plain(Always);
    "hincrbyfloat" 4 [Write DenyOom Fast] key(1, Update) write(105, hincrbyfloat) by_request(1, 2);
}

/// The fields in a list of alternating names and values.
pub fn fields_of<'a>(mut words: impl Iterator<Item = &'a [u8]>) -> impl Iterator<Item = Field<'a>> {
    std::iter::from_fn(move || Some(Field::new(words.next()?, words.next()?)))
}

fn hset(args: Argv<'_>, db: &mut DbMut<'_, '_>, reply: &mut Reply) -> Result<(), WireError> {
    reply.integer(set_fields(args, db, "hset")?);
    Ok(())
}

fn hset_run(key: &[u8], words: &[&[u8]], db: &mut DbMut<'_, '_>, replies: &mut [i64]) -> Result<(), WireError> {
    let are_new = db.update(key, |hash: &mut Hash| Ok(hash.insert_all(words.as_chunks().0)))?;
    for (reply, is_new) in replies.iter_mut().zip(are_new) {
        *reply = is_new.into();
        db.notify(Event::Hset, key);
    }
    Ok(())
}

fn hmset(args: Argv<'_>, db: &mut DbMut<'_, '_>, reply: &mut Reply) -> Result<(), WireError> {
    set_fields(args, db, "hmset")?;
    reply.ok();
    Ok(())
}

/// Returns the number of new fields.
fn set_fields(mut args: Argv<'_>, db: &mut DbMut<'_, '_>, command: &'static str) -> Result<i64, WireError> {
    let key = args.word()?;
    if !args.len().is_multiple_of(2) {
        return Err(WireError::WrongArity(command));
    }
    let added = db.update(key, |hash: &mut Hash| {
        hash.reserve(args.len() / 2);
        Ok(fields_of(args).map(|field| i64::from(hash.insert(field))).sum())
    })?;
    db.notify(Event::Hset, key);
    Ok(added)
}

fn hsetnx(mut args: Argv<'_>, db: &mut DbMut<'_, '_>, reply: &mut Reply) -> Result<(), WireError> {
    let key = args.word()?;
    let field = Field::new(args.word()?, args.word()?);
    let is_set = db.update(key, |hash: &mut Hash| Ok(hash.get(field.name).is_none() && hash.insert(field)))?;
    db.notify_if(is_set, Event::Hset, key);
    reply.integer(is_set.into());
    Ok(())
}

fn hdel(mut args: Argv<'_>, db: &mut DbMut<'_, '_>, reply: &mut Reply) -> Result<(), WireError> {
    let key = args.word()?;
    let removed = db.update(key, |hash: &mut Hash| Ok(args.map(|name| i64::from(hash.remove(name))).sum()))?;
    db.notify_if(removed > 0, Event::Hdel, key);
    reply.integer(removed);
    Ok(())
}

fn hincrby(mut args: Argv<'_>, db: &mut DbMut<'_, '_>, reply: &mut Reply) -> Result<(), WireError> {
    let key = args.word()?;
    let name = args.word()?;
    let increment = args.integer()?;
    db.update(key, |hash: &mut Hash| {
        let old = hash.get(name).unwrap_or(Field::new(name, b"0"));
        let number = parse_integer(old.value).ok_or(HashError::NotAnInteger)?;
        let sum = number.checked_add(increment).ok_or(WireError::IncrementOverflow)?;
        hash.insert(Field { name, value: IntegerText::new(sum).as_bytes(), expire_at: old.expire_at });
        reply.integer(sum);
        Ok(())
    })?;
    db.notify(Event::Hincrby, key);
    Ok(())
}

fn hincrbyfloat(mut args: Argv<'_>, db: &mut DbMut<'_, '_>, reply: &mut Reply) -> Result<(), WireError> {
    let key = args.word()?;
    let name = args.word()?;
    let increment = Float80::parse(args.word()?).ok_or(WireError::NotAFloat)?;
    if !matches!(increment, Float80::Finite { .. }) {
        return Err(HashError::IncrementNotFinite.into());
    }
    db.update(key, |hash: &mut Hash| {
        let old = hash.get(name).unwrap_or(Field::new(name, b"0"));
        let number = Float80::parse(old.value).ok_or(HashError::NotAFloat)?;
        let sum = number.add(increment).ok_or(WireError::IncrementNotFinite)?.format();
        hash.insert(Field { name, value: &sum, expire_at: old.expire_at });
        reply.bulk(&sum);
        Ok(())
    })?;
    db.notify(Event::Hincrbyfloat, key);
    Ok(())
}
