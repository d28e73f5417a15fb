//! Reading entries by id, and the form of entries in every reply. Hot path.

use kvorum_keyspace::types::stream::{Stream, StreamEntry};
use kvorum_protocol::Reply;

use crate::errors::WireError;
use crate::families::stream::ids::{parse_end, parse_start, reply_id};
use crate::parse::Argv;
use crate::spec::{Db, check_reply_size, commands};

commands! { [Stream]
    "xlen"       2 [Readonly Fast] key(1, Peek) read(xlen);
    "xrange"    -4 [Readonly]      key(1, Read) long_read(xrange);
    "xrevrange" -4 [Readonly]      key(1, Read) long_read(xrevrange);
}

/// Putting an entry, a group or a consumer into a reply takes about as long as copying this many bytes, beside its own.
pub const ITEM_WORK_BYTES: usize = 128;
/// The same for finding and changing a pending entry or a receipt.
pub const LOOKUP_WORK_BYTES: usize = 1024;

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum Direction {
    Forward,
    Backward,
}

fn xlen(mut args: Argv<'_>, db: &mut Db<'_>, reply: &mut Reply) -> Result<(), WireError> {
    reply.integer(db.get::<Stream>(args.word()?)?.map_or(0, |stream| stream.len() as i64));
    Ok(())
}

fn xrange(args: Argv<'_>, db: &mut Db<'_>, reply: &mut Reply) -> Result<(), WireError> {
    range(args, Direction::Forward, db, reply)
}

fn xrevrange(args: Argv<'_>, db: &mut Db<'_>, reply: &mut Reply) -> Result<(), WireError> {
    range(args, Direction::Backward, db, reply)
}

fn range(mut args: Argv<'_>, direction: Direction, db: &mut Db<'_>, reply: &mut Reply) -> Result<(), WireError> {
    let key = args.word()?;
    let first = args.word()?;
    let second = args.word()?;
    let (start, end) = if direction == Direction::Forward { (first, second) } else { (second, first) };
    let ids = parse_start(start)?..=parse_end(end)?;
    let mut count = usize::MAX;
    while let Some(keyword) = args.keyword() {
        if keyword.as_bytes() != b"count" {
            return Err(WireError::Syntax);
        }
        count = usize::try_from(args.integer()?).unwrap_or(0);
    }
    match db.get::<Stream>(key)? {
        None => reply.array(0),
        Some(_) if count == 0 => reply.null_array(),
        Some(stream) => {
            let entries = stream.entries(stream.ranks_within(ids));
            match direction {
                Direction::Forward => read_entries(entries.take(count), db, reply)?,
                Direction::Backward => read_entries(entries.rev().take(count), db, reply)?,
            }
        }
    }
    Ok(())
}

/// Replies with an array of entries, for a read.
pub fn read_entries<'a>(
    entries: impl ExactSizeIterator<Item = StreamEntry<'a>>,
    db: &mut Db<'_>,
    reply: &mut Reply,
) -> Result<(), WireError> {
    db.work(entries.len() * ITEM_WORK_BYTES)?;
    reply.array(entries.len());
    for entry in entries {
        db.work(entry.bytes())?;
        reply_entry(&entry, reply)?;
    }
    Ok(())
}

/// Announces a read's next item, which has about `bytes` bytes.
pub fn announce_item(bytes: usize, db: &mut Db<'_>, reply: &Reply) -> Result<(), WireError> {
    db.work(ITEM_WORK_BYTES + bytes)?;
    check_reply_size(reply, bytes)
}

/// Fails if the reply would grow too large. § A write must make its changes all the same.
pub fn reply_entry(entry: &StreamEntry<'_>, reply: &mut Reply) -> Result<(), WireError> {
    reply_entry_with(entry, &[], reply)
}

/// Like [`reply_entry`], with `numbers` behind the fields.
pub fn reply_entry_with(entry: &StreamEntry<'_>, numbers: &[i64], reply: &mut Reply) -> Result<(), WireError> {
    check_reply_size(reply, entry.bytes())?;
    reply.array(2 + numbers.len());
    reply_id(entry.id, reply);
    reply.array(2 * entry.fields().count());
    for (name, value) in entry.fields() {
        reply.bulk(name);
        reply.bulk(value);
    }
    numbers.iter().for_each(|number| reply.integer(*number));
    Ok(())
}
