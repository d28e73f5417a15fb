//! Copying a filter in chunks, which Redis can read and write too.
//!
//! The first chunk is the filter's header, and comes with the cursor 1. Every other chunk is a part of one layer's
//! bitmap. Its cursor is 1 plus the offset of its end, counted through the bitmaps of all layers.

use std::ops::Range;

use kvorum_keyspace::Event;
use kvorum_keyspace::types::bloom::BloomFilter;
use kvorum_keyspace::types::pages::{PAGE_BYTES, STORED_PAGE_BYTES, rest_of_array};
use kvorum_protocol::Reply;

use crate::errors::{BloomError, WireError};
use crate::parse::{Argv, parse_integer};
use crate::spec::{Db, DbMut, Size, Sizing, WorstCase, commands};

commands! { [Bloom]
    "bf.scandump"  3 [Readonly]      key(1, Read) long_read(bf_scandump);
    "bf.loadchunk" 4 [Write DenyOom] key(1, Edit) write(344, bf_loadchunk) by_keys(loadchunk_worst_case)
        pads(loadchunk_padding);
}

/// Loading a chunk of this size hardly delays its group's other writes.
pub(in crate::families) const CHUNK_BYTES_MAX: usize = 1 << 20;

fn bf_scandump(mut args: Argv<'_>, db: &mut Db<'_>, reply: &mut Reply) -> Result<(), WireError> {
    let filter: BloomFilter = db.get(args.word()?)?.ok_or(BloomError::NotFound)?;
    let cursor = parse_integer(args.word()?).ok_or(BloomError::Cursor)?;
    let (next, chunk) = match rest_of_layer(&filter, cursor) {
        None if cursor == 0 => (1, filter.header()),
        None => (0, Vec::new()),
        Some((index, rest)) => {
            let len = rest.len().min(CHUNK_BYTES_MAX);
            db.work(len)?;
            (cursor + len as i64, filter.read_bitmap(index, rest.start..rest.start + len).collect::<Vec<_>>().concat())
        }
    };
    reply.array(2);
    reply.integer(next);
    reply.bulk(&chunk);
    Ok(())
}

/// The first chunk creates the filter.
fn loadchunk_padding(mut args: Argv<'_>) -> Option<usize> {
    if args.integer().ok()? == 1 { BloomFilter::announced_bytes(args.next()?) } else { None }
}

fn bf_loadchunk(mut args: Argv<'_>, db: &mut DbMut<'_, '_>, reply: &mut Reply) -> Result<(), WireError> {
    let key = args.word()?;
    let cursor = parse_integer(args.word()?).ok_or(BloomError::Cursor)?;
    let chunk = args.word()?;
    db.update(key, |filter: &mut BloomFilter| {
        match (filter.exists(), cursor) {
            (false, 1) => *filter = filter.clone().with_header(chunk).ok_or(BloomError::BadChunk)?,
            (false, _) => return Err(BloomError::NotFound.into()),
            (true, _) if cursor < chunk.len() as i64 => return Err(BloomError::BadChunk.into()),
            (true, _) => match rest_of_layer(filter, cursor - chunk.len() as i64).ok_or(BloomError::ChunkOffset)? {
                (_, rest) if chunk.len() > rest.len() => return Err(BloomError::ChunkSize.into()),
                (index, rest) => filter.write_bitmap(index, rest.start, chunk),
            },
        }
        Ok(())
    })?;
    db.notify(Event::Silent, key);
    reply.ok();
    Ok(())
}

pub(in crate::families) fn loadchunk_worst_case(mut args: Argv<'_>, sizing: &mut Sizing<'_>) -> Option<WorstCase> {
    let key = args.next()?;
    let chunk = args.nth(1)?;
    let bytes = (chunk.len() / PAGE_BYTES + 2) as u64 * STORED_PAGE_BYTES;
    sizing.replace(key, Size { bytes, len: 0 });
    Some(WorstCase::keeping(bytes))
}

/// The layer that the cursor points into, and the bytes of its bitmap from there on.
fn rest_of_layer(filter: &BloomFilter, cursor: i64) -> Option<(usize, Range<usize>)> {
    let sizes = filter.layers().map(|(_, layer)| layer.bitmap_bytes());
    rest_of_array(sizes, usize::try_from(cursor).ok()?.checked_sub(1)?)
}
