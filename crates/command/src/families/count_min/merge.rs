//! CMS.MERGE.

use kvorum_keyspace::types::count_min::{CountMinSketch, SKETCH_BYTES_MAX};
use kvorum_keyspace::types::pages::{PAGE_BYTES, STORED_PAGE_BYTES};
use kvorum_keyspace::{AnyValue, Event};
use kvorum_protocol::Reply;

use super::count::WORK_BYTES_MAX;
use crate::errors::{CountMinError, WireError};
use crate::parse::{Argv, parse_integer};
use crate::spec::{DbMut, Expiry, Size, Sizing, WorstCase, commands};

commands! { [CountMin]
    "cms.merge" -4 [Write DenyOom] key(1, Edit) counted_keys(2, 1, Read, merged_keys)
        long_write(533, cms_merge) by_keys(merge_worst_case);
}

/// Takes the destination and the number of sources from `args`. The sources remain, and behind them WEIGHTS with one
/// word for each, or nothing.
fn merged_keys<'a>(args: &mut Argv<'a>) -> Result<(&'a [u8], usize), WireError> {
    let destination = args.word()?;
    let count = parse_integer(args.word()?).ok_or(CountMinError::Invalid("numkeys"))?;
    let count = usize::try_from(count).ok().filter(|count| *count > 0).ok_or(CountMinError::NoSources)?;
    match args.clone().position(|word| word.eq_ignore_ascii_case(b"weights")) {
        None if args.len() != count => Err(CountMinError::SourceCount.into()),
        Some(position) if position != count || args.len() != 2 * count + 1 => Err(CountMinError::WeightCount.into()),
        Some(_) | None => Ok((destination, count)),
    }
}

/// The destination's old counts are lost unless it is also a source. It keeps its expiry.
fn cms_merge(mut args: Argv<'_>, db: &mut DbMut<'_, '_>, reply: &mut Reply) -> Result<(), WireError> {
    let (destination, count) = merged_keys(&mut args)?;
    let dimensions = db.get::<CountMinSketch>(destination)?.ok_or(CountMinError::NotFound)?.dimensions();
    let work_bytes = dimensions.counter_bytes().max(PAGE_BYTES).saturating_mul(count);
    if work_bytes > WORK_BYTES_MAX {
        return Err(CountMinError::TooMany("sources").into());
    }
    let mut weights = args.clone().skip(count + 1);
    let mut sources = Vec::with_capacity(count);
    for key in args.take(count) {
        let weight = weights.next().map_or(Some(1), parse_integer).ok_or(CountMinError::Invalid("weight value"))?;
        let source: CountMinSketch = db.get(key)?.ok_or(CountMinError::NotFound)?;
        if source.dimensions() != dimensions {
            return Err(CountMinError::OtherDimensions.into());
        }
        sources.push((source, weight));
    }
    let empty: CountMinSketch = db.empty();
    let sum = db.compute(work_bytes, || empty.with_sum(dimensions, &sources)).ok_or(CountMinError::MergeOverflow)?;
    db.set_any(destination, AnyValue::Collection(sum.into()), Expiry::Keep);
    db.notify(Event::Silent, destination);
    reply.ok();
    Ok(())
}

/// The sum is built beside the old value, and has only the pages that some source has.
fn merge_worst_case(mut args: Argv<'_>, sizing: &mut Sizing<'_>) -> Option<WorstCase> {
    let (destination, count) = merged_keys(&mut args).ok()?;
    let counter_bytes = match sizing.noted(destination).is_replaced {
        true => SKETCH_BYTES_MAX,
        false => sizing.collection::<CountMinSketch>(destination)?.dimensions().counter_bytes(),
    };
    let page_counts = args.take(count).map(|key| sizing.size(key).bytes.div_ceil(PAGE_BYTES as u64));
    let page_count = page_counts.fold(0, u64::saturating_add).min(counter_bytes.div_ceil(PAGE_BYTES) as u64);
    // The sum may lack pages that the stored value has, which a later CMS.INCRBY then stores again.
    sizing.replace(destination, Size { bytes: page_count * STORED_PAGE_BYTES, len: 0 });
    Some(
        WorstCase::keeping(page_count * STORED_PAGE_BYTES)
            .and_working((count * size_of::<(CountMinSketch, i64)>()) as u64),
    )
}
