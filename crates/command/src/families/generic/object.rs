//! How a key is stored: OBJECT's subcommands and MEMORY USAGE. None of them marks the key as used.

use kvorum_keyspace::{Encoding, Entry, SPILLED_BYTES_MIN};
use kvorum_protocol::Reply;

use crate::errors::WireError;
use crate::parse::Argv;
use crate::spec::{Db, commands};

commands! { []
    "object"          -2 [];
    "object|encoding"  3 [Readonly]      acl(Keyspace) key(2, Peek) tips(Varies) read(encoding);
    "object|refcount"  3 [Readonly]      acl(Keyspace) key(2, Peek) tips(Varies) read(refcount);
    "object|idletime"  3 [Readonly]      acl(Keyspace) key(2, Peek) tips(Varies) read(idletime);
    "object|freq"      3 [Readonly]      acl(Keyspace) key(2, Peek) tips(Varies) read(freq);
    "object|help"      2 [Loading Stale] acl(Keyspace) node(Help);
    "memory|usage"    -3 [Readonly]      key(2, Peek) read(memory_usage);
}

/// What Redis shows for an integer that it shares between keys. Kvorum shares none, but tools look for this number.
const SHARED_REFCOUNT: i64 = 2_147_483_647;
/// Redis shares the non-negative integers of at most this many digits.
const SHARED_DIGITS_MAX: usize = 4;

fn encoding(mut args: Argv<'_>, db: &mut Db<'_>, reply: &mut Reply) -> Result<(), WireError> {
    match entry_with_digits(args.word()?, db).map(|entry| entry.encoding()) {
        None => reply.null(),
        Some(encoding) => reply.bulk(encoding.text().as_bytes()),
    }
    Ok(())
}

fn refcount(mut args: Argv<'_>, db: &mut Db<'_>, reply: &mut Reply) -> Result<(), WireError> {
    reply_figure(entry_with_digits(args.word()?, db), reply, |entry| {
        let is_small = entry.value_len() <= SHARED_DIGITS_MAX
            && entry.value().as_slice().is_some_and(|text| text.iter().all(u8::is_ascii_digit));
        Ok(if is_small && entry.encoding() == Encoding::Int { SHARED_REFCOUNT } else { 1 })
    })
}

fn idletime(mut args: Argv<'_>, db: &mut Db<'_>, reply: &mut Reply) -> Result<(), WireError> {
    let time = db.time();
    reply_figure(db.entry(args.word()?), reply, |entry| {
        if time.marking.by_frequency { Err(WireError::LfuPolicy) } else { Ok(entry.idle_seconds(time.clock).into()) }
    })
}

fn freq(mut args: Argv<'_>, db: &mut Db<'_>, reply: &mut Reply) -> Result<(), WireError> {
    let time = db.time();
    reply_figure(db.entry(args.word()?), reply, |entry| {
        if time.marking.by_frequency { Ok(entry.frequency_at(time.clock).into()) } else { Err(WireError::NoLfuPolicy) }
    })
}

/// The size is exact, so SAMPLES is checked and has no effect. As in Redis this counts as neither a hit nor a miss.
fn memory_usage(mut args: Argv<'_>, db: &mut Db<'_>, reply: &mut Reply) -> Result<(), WireError> {
    let key = args.word()?;
    while let Some(keyword) = args.keyword() {
        if keyword.as_bytes() != b"samples" || args.integer()? < 0 {
            return Err(WireError::Syntax);
        }
    }
    reply_figure(db.peek(key), reply, |entry| Ok(i64::try_from(entry.memory_bytes()).unwrap_or(i64::MAX)))
}

/// The bytes of a string matter only if it may be a number.
fn entry_with_digits<'a>(key: &[u8], db: &mut Db<'a>) -> Option<Entry<'a>> {
    db.entry(key).and_then(|entry| if entry.value_len() < SPILLED_BYTES_MIN { db.if_hot(entry) } else { Some(entry) })
}

/// Null without an entry, else the entry's figure.
fn reply_figure(
    entry: Option<Entry<'_>>,
    reply: &mut Reply,
    figure: impl FnOnce(Entry<'_>) -> Result<i64, WireError>,
) -> Result<(), WireError> {
    match entry {
        Some(entry) => reply.integer(figure(entry)?),
        None => reply.null(),
    }
    Ok(())
}
