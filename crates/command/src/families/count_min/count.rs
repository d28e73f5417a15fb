//! Counting items, and estimating their counts. Hot path.

use kvorum_keyspace::Event;
use kvorum_keyspace::types::count_min::{CountMinSketch, DEPTH_MAX, SKETCH_BYTES_MAX};
use kvorum_keyspace::types::pages::{PAGE_BYTES, STORED_PAGE_BYTES};
use kvorum_protocol::Reply;
use smallvec::SmallVec;

use crate::errors::{CountMinError, WireError};
use crate::parse::{Argv, parse_integer};
use crate::spec::{Db, DbMut, Size, Sizing, WorstCase, commands};

commands! { [CountMin]
    "cms.incrby" -4 [Write DenyOom] key(1, Update) counted_write(532, cms_incrby, 65) by_keys(incrby_worst_case);
    "cms.query"  -3 [Readonly]      key(1, Read) long_read(cms_query);
}

/// The most work of one command, in bytes that could be copied meanwhile. It takes a few seconds.
pub(super) const WORK_BYTES_MAX: usize = 1 << 33;
/// Finding one counter takes about as long as copying this many bytes.
const PROBE_WORK_BYTES: usize = 64;

/// As in Redis, an estimate that has reached the counters' maximum is answered with an error, and still counts.
fn cms_incrby(mut args: Argv<'_>, db: &mut DbMut<'_, '_>, reply: &mut Reply) -> Result<(), WireError> {
    let key = args.word()?;
    if !args.len().is_multiple_of(2) {
        return Err(WireError::WrongArity("cms.incrby"));
    }
    let items = args.clone().step_by(2);
    let row_bytes = row_work_bytes(args.clone().step_by(2));
    let increments: Result<SmallVec<u64, 8>, _> = args.skip(1).step_by(2).map(parse_increment).collect();
    let has_changes = increments.iter().flatten().any(|increment| *increment > 0);
    let bytes = |sketch: &CountMinSketch| if sketch.exists() { work_bytes(sketch, row_bytes).unwrap_or(0) } else { 0 };
    let estimates: SmallVec<u32, 8> = db.update_long(key, bytes, |sketch| {
        if !sketch.exists() {
            return Err(CountMinError::NotFound.into());
        }
        let increments = increments?;
        work_bytes(sketch, row_bytes)?;
        Ok(items.zip(increments).map(|(item, increment)| sketch.increase(item, increment)).collect())
    })?;
    db.notify_if(has_changes, Event::Silent, key);
    reply.array(estimates.len());
    for estimate in estimates {
        match estimate {
            u32::MAX => WireError::from(CountMinError::CounterOverflow).reply(reply),
            _ => reply.integer(estimate.into()),
        }
    }
    Ok(())
}

fn cms_query(mut args: Argv<'_>, db: &mut Db<'_>, reply: &mut Reply) -> Result<(), WireError> {
    let sketch: CountMinSketch = db.get(args.word()?)?.ok_or(CountMinError::NotFound)?;
    db.work(work_bytes(&sketch, row_work_bytes(args.clone()))?)?;
    reply.array(args.len());
    args.for_each(|item| reply.integer(sketch.estimate(item).into()));
    Ok(())
}

fn parse_increment(word: &[u8]) -> Result<u64, CountMinError> {
    parse_integer(word).ok_or(CountMinError::NotANumber)?.try_into().or(Err(CountMinError::Negative))
}

/// The work of hashing the items and finding their counters in one row.
fn row_work_bytes<'a>(items: impl Iterator<Item = &'a [u8]>) -> usize {
    items.map(|item| item.len() + PROBE_WORK_BYTES).sum()
}

fn work_bytes(sketch: &CountMinSketch, row_bytes: usize) -> Result<usize, CountMinError> {
    let bytes = row_bytes * sketch.dimensions().depth() as usize;
    if bytes <= WORK_BYTES_MAX { Ok(bytes) } else { Err(CountMinError::TooMany("items")) }
}

/// Each counter of each item may be the first in its page.
fn incrby_worst_case(mut args: Argv<'_>, sizing: &mut Sizing<'_>) -> Option<WorstCase> {
    let key = args.next()?;
    let item_count = args.len() / 2;
    let (depth, missing_count) = if sizing.noted(key).is_replaced {
        (DEPTH_MAX, SKETCH_BYTES_MAX.div_ceil(PAGE_BYTES))
    } else {
        let sketch: CountMinSketch = sizing.collection(key)?;
        (sketch.dimensions().depth(), sketch.missing_page_count())
    };
    let bytes = missing_count.min(item_count * depth as usize) as u64 * STORED_PAGE_BYTES;
    if bytes > 0 {
        sizing.grow(key, Size { bytes, len: 0 });
    }
    Some(WorstCase::keeping(bytes))
}
