//! HGETDEL, HGETEX and HSETEX, which read or write fields and decide their lifetime in one step, as in Redis 8.

use std::iter::Take;

use kvorum_keyspace::Event;
use kvorum_keyspace::types::hash::{Field, Hash};
use kvorum_protocol::{REPLY_BYTES_MAX, Reply};
use kvorum_runtime::clock::Moment;
use kvorum_runtime::feature::Formerly;

use crate::errors::{HashError, WireError};
use crate::families::hash::expiry::{expire_time, take_field_count, update_fields};
use crate::families::hash::write::fields_of;
use crate::parse::{Argv, ExpireUnit, Keyword, integer_argument, parse_integer};
use crate::spec::{DbMut, Expiry, commands};

commands! { [Hash]
    "hgetdel" -5 [Write Fast]         key(1, Take)   counted_write(111, hgetdel, 12) by_request(0, 1)
        pops(PerWord, Left);
    "hgetex"  -5 [Write Fast]         key(1, Update) counted_write(112, hgetex, 12) by_element() lists(PerWord);
    "hsetex"  -6 [Write DenyOom Fast] key(1, Edit)   write(113, hsetex) by_request(1, 2) indexed(Fields);
}

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum Command {
    Get,
    Set,
}

#[derive(Debug)]
struct Options<'a> {
    /// The names, or for HSETEX the names and values.
    words: Take<Argv<'a>>,
    expiry: Option<Expiry>,
    /// Whether all fields must exist (FXX), or none may (FNX).
    must_exist: Option<bool>,
    /// Whether the key must exist (XX), or must not (NX).
    key_must_exist: Option<bool>,
}

fn hgetdel(args: Argv<'_>, db: &mut DbMut<'_, '_>, reply: &mut Reply) -> Result<(), WireError> {
    update_fields(args, db, |hash, mut args| {
        let count = take_field_count(&mut args)?;
        reply_values(hash, args.take(count), reply, |hash, name| hash.remove(name).then_some(Event::Hdel))
    })
}

fn hgetex(args: Argv<'_>, db: &mut DbMut<'_, '_>, reply: &mut Reply) -> Result<(), WireError> {
    let now = db.moment();
    let due_at = db.due_at();
    update_fields(args, db, |hash, args| {
        let Options { words, expiry, .. } = Options::parse(args, Command::Get, now)?;
        let event = reply_values(hash, words, reply, |hash, name| {
            let old = hash.get(name)?.expire_at;
            match expiry? {
                Expiry::Keep => None,
                Expiry::Never => {
                    hash.set_expiry(name, None);
                    old.map(|_| Event::Hpersist)
                }
                Expiry::At(at) if at <= due_at => hash.remove(name).then_some(Event::Hdel),
                Expiry::At(at) => {
                    hash.set_expiry(name, Some(at));
                    Some(Event::Hexpire)
                }
            }
        })?;
        if expiry.is_some() {
            hash.allow_expiry();
        }
        Ok(event)
    })
}

/// Answers with the value of each field, and then lets `change` act on that field. Returns the event of the changes.
fn reply_values(
    hash: &mut Hash,
    names: Take<Argv<'_>>,
    reply: &mut Reply,
    change: impl Fn(&mut Hash, &[u8]) -> Option<Event>,
) -> Result<Option<Event>, WireError> {
    // § The size is taken from the data and not from the reply, so that all replicas refuse alike.
    let lengths = names.clone().filter_map(|name| hash.get(name)).map(|field| field.value.len());
    if lengths.fold(0, usize::saturating_add) > REPLY_BYTES_MAX {
        return Err(WireError::ReplyTooLarge);
    }
    reply.array(names.len());
    let mut event = None;
    for name in names {
        match hash.get(name) {
            Some(field) => reply.bulk(field.value),
            None => reply.null(),
        }
        event = change(hash, name).or(event);
    }
    Ok(event)
}

fn hsetex(mut args: Argv<'_>, db: &mut DbMut<'_, '_>, reply: &mut Reply) -> Result<(), WireError> {
    let key = args.word()?;
    let now = db.moment();
    let due_at = db.due_at();
    let Options { words, expiry, must_exist, key_must_exist } = Options::parse(args, Command::Set, now)?;
    if key_must_exist.is_some() {
        db.refuse_formerly(Formerly::NoRedis8Options)?;
    }
    let mut has_removed = false;
    let is_set = db.update(key, |hash: &mut Hash| {
        if key_must_exist == Some(hash.is_empty()) {
            return Ok(false);
        }
        let mut exists = words.clone().step_by(2).map(|name| hash.get(name).is_some());
        if must_exist.is_some_and(|must_exist| exists.any(|exists| exists != must_exist)) {
            return Ok(false);
        }
        hash.reserve(words.len() / 2);
        for field in fields_of(words) {
            match expiry {
                None | Some(Expiry::Never) => hash.insert(field),
                Some(Expiry::Keep) => {
                    hash.insert(Field { expire_at: hash.get(field.name).and_then(|old| old.expire_at), ..field })
                }
                Some(Expiry::At(at)) if at <= due_at => {
                    hash.allow_expiry();
                    has_removed |= hash.remove(field.name);
                    continue;
                }
                Some(Expiry::At(at)) => hash.insert(Field { expire_at: Some(at), ..field }),
            };
        }
        Ok(true)
    })?;
    match expiry {
        Some(Expiry::At(at)) if at <= due_at => db.notify_if(has_removed, Event::Hdel, key),
        Some(Expiry::At(_)) => {
            [Event::Hset, Event::Hexpire].into_iter().for_each(|event| db.notify_if(is_set, event, key))
        }
        None | Some(Expiry::Never | Expiry::Keep) => db.notify_if(is_set, Event::Hset, key),
    }
    reply.integer(is_set.into());
    Ok(())
}

impl<'a> Options<'a> {
    /// Parses what follows the key. The options and the list of fields may come in any order.
    fn parse(mut args: Argv<'a>, command: Command, now: Moment) -> Result<Self, WireError> {
        let (name, words_per_field, timeless_option, timeless_expiry) = match command {
            Command::Get => ("hgetex", 1, "PERSIST", Expiry::Never),
            Command::Set => ("hsetex", 2, "KEEPTTL", Expiry::Keep),
        };
        let mut words = None;
        let mut expiry = None;
        let mut must_exist = None;
        let mut key_must_exist = None;
        while let Some(word) = args.next() {
            let keyword = Keyword::new(word);
            let unit = ExpireUnit::of_option(keyword.as_bytes());
            match keyword.as_bytes() {
                b"fields" if words.is_some() => return Err(HashError::FieldsRepeated.into()),
                b"fields" if args.is_empty() => return Err(WireError::WrongArity(name)),
                b"fields" => words = Some(take_fields(&mut args, words_per_field)?),
                option @ (b"fnx" | b"fxx") if command == Command::Set => {
                    if must_exist.replace(option == b"fxx").is_some() {
                        return Err(HashError::SeveralConditions.into());
                    }
                }
                option @ (b"nx" | b"xx") if command == Command::Set => {
                    if *key_must_exist.get_or_insert(option == b"xx") != (option == b"xx") {
                        return Err(WireError::Syntax);
                    }
                }
                _ if unit.is_none() && !word.eq_ignore_ascii_case(timeless_option.as_bytes()) => {
                    return Err(HashError::UnknownArgument(WireError::echo(word)).into());
                }
                _ if expiry.is_some() => return Err(HashError::SeveralExpiries(timeless_option).into()),
                _ => {
                    expiry = Some(match unit {
                        Some(unit) => {
                            let amount = integer_argument(args.next().ok_or(HashError::NoExpireTime)?)?;
                            Expiry::At(expire_time(amount, unit, now, name)?)
                        }
                        None => timeless_expiry,
                    });
                }
            }
        }
        Ok(Self { words: words.ok_or(HashError::NoFields)?, expiry, must_exist, key_must_exist })
    }
}

/// Takes a count and the words of so many fields.
fn take_fields<'a>(args: &mut Argv<'a>, words_per_field: usize) -> Result<Take<Argv<'a>>, WireError> {
    let count = parse_integer(args.word()?).and_then(|count| i32::try_from(count).ok()).filter(|count| *count > 0);
    let word_count = count.ok_or(HashError::InvalidFieldCount)? as usize * words_per_field;
    let words = args.clone().take(word_count);
    args.nth(word_count - 1).ok_or(HashError::TooFewFields)?;
    Ok(words)
}
