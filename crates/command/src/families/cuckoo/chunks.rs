//! Copying a filter in chunks, which Redis can read and write too.
//!
//! The first chunk is the filter's header, and comes with the cursor 1. Every other chunk is a part of one layer. Its
//! cursor is 1 plus the offset of its end, counted through all layers.

use std::ops::Range;

use kvorum_keyspace::Event;
use kvorum_keyspace::types::cuckoo::{CuckooFilter, Header};
use kvorum_keyspace::types::pages::rest_of_array;
use kvorum_protocol::Reply;

use super::options::full_bytes;
use crate::errors::{CuckooError, WireError};
use crate::families::bloom::{CHUNK_BYTES_MAX, loadchunk_worst_case};
use crate::parse::{Argv, parse_integer};
use crate::spec::{Db, DbMut, commands};

commands! { [Cuckoo]
    "cf.scandump"  3 [Readonly Fast] key(1, Read) long_read(cf_scandump);
    "cf.loadchunk" 4 [Write DenyOom] key(1, Edit) write(527, cf_loadchunk) by_keys(loadchunk_worst_case)
        pads(loadchunk_padding);
}

/// As in Redis, a filter without items has no chunks, not even its header.
fn cf_scandump(mut args: Argv<'_>, db: &mut Db<'_>, reply: &mut Reply) -> Result<(), WireError> {
    let key = args.word()?;
    let cursor = parse_integer(args.word()?).filter(|cursor| *cursor >= 0).ok_or(CuckooError::Cursor)?;
    let filter: CuckooFilter = db.get(key)?.ok_or(CuckooError::NotFound)?;
    let header = filter.header();
    reply.array(2);
    match rest_of_layer(&header, cursor) {
        None if cursor == 0 && header.item_count > 0 => {
            reply.integer(1);
            reply.bulk(&header.encode());
        }
        Some((index, rest)) if header.item_count > 0 => {
            let len = rest.len().min(CHUNK_BYTES_MAX);
            db.work(len)?;
            let chunk = filter.read_layer(index, rest.start..rest.start + len).collect::<Vec<_>>().concat();
            reply.integer(cursor + len as i64);
            reply.bulk(&chunk);
        }
        Some(_) | None => {
            reply.integer(0);
            reply.null();
        }
    }
    Ok(())
}

/// The first chunk creates the filter.
fn loadchunk_padding(mut args: Argv<'_>) -> Option<usize> {
    if args.integer().ok()? == 1 { full_bytes(&Header::decode(args.next()?)?) } else { None }
}

fn cf_loadchunk(mut args: Argv<'_>, db: &mut DbMut<'_, '_>, reply: &mut Reply) -> Result<(), WireError> {
    let key = args.word()?;
    let cursor = parse_integer(args.word()?).filter(|cursor| *cursor != 0).ok_or(CuckooError::Cursor)?;
    let chunk = args.word()?;
    db.update(key, |filter: &mut CuckooFilter| {
        match (filter.exists(), cursor) {
            (false, 1) => {
                let header = Header::decode(chunk).ok_or(CuckooError::HeaderSize)?;
                filter.create(header).ok_or(CuckooError::HeaderFigures)?;
            }
            (false, _) => return Err(CuckooError::NotFound.into()),
            (true, 1) => return Err(CuckooError::Exists.into()),
            (true, _) => match rest_of_layer(&filter.header(), cursor.saturating_sub(chunk.len() as i64)) {
                Some((index, rest)) if (1..=rest.len()).contains(&chunk.len()) => {
                    filter.write_layer(index, rest.start, chunk);
                }
                Some(_) | None => return Err(CuckooError::Chunk.into()),
            },
        }
        Ok(())
    })?;
    db.notify(Event::Silent, key);
    reply.ok();
    Ok(())
}

/// The layer that the cursor points into, and its bytes from there on.
fn rest_of_layer(header: &Header, cursor: i64) -> Option<(usize, Range<usize>)> {
    let sizes = (0..header.layer_count).map(|index| header.layer_bytes(index));
    rest_of_array(sizes, usize::try_from(cursor).ok()?.checked_sub(1)?)
}
