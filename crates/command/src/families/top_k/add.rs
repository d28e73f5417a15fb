//! Creating sketches and counting items. Hot path.

use kvorum_keyspace::Event;
use kvorum_keyspace::types::top_k::{Dimensions, TopK};
use kvorum_protocol::Reply;

use super::read::work_bytes;
use crate::errors::{TopKError, WireError};
use crate::parse::{Argv, parse_double, parse_integer};
use crate::spec::{DbMut, Size, Sizing, WorstCase, commands};

commands! { [TopK]
    "topk.reserve" -3 [Write DenyOom Fast] key(1, Grow) long_write(540, topk_reserve) by_keys(reserve_worst_case)
        pads(top_k_bytes);
    "topk.add"     -3 [Write DenyOom]      key(1, Update) write(541, topk_add) by_request(1, 1);
    "topk.incrby"  -4 [Write DenyOom]      key(1, Update) write(542, topk_incrby) by_request(1, 1);
}

/// Redis's defaults.
const DEFAULTS: Dimensions = Dimensions { k: 1, width: 8, depth: 7, decay: 0.9 };
const INCREMENT_MAX: u32 = 100_000;
/// A new sketch takes `1 / OVERHEAD_PART` more than its cells and heap, for the numbers of its pages and for its tree.
/// This is a margin, which `allocation_tests` checks.
const OVERHEAD_PART: u64 = 8;

/// The size of the sketch that TOPK.RESERVE would create. `args` follow the key.
fn top_k_bytes(args: Argv<'_>) -> Option<usize> {
    parse_dimensions(args).ok().map(|dimensions| dimensions.cells_bytes() + dimensions.heap_bytes())
}

fn topk_reserve(mut args: Argv<'_>, db: &mut DbMut<'_, '_>, reply: &mut Reply) -> Result<(), WireError> {
    let key = args.word()?;
    if !matches!(args.len(), 1 | 4) {
        return Err(WireError::WrongArity("topk.reserve"));
    }
    if db.entry(key).is_some() {
        return Err(TopKError::Exists.into());
    }
    let dimensions = parse_dimensions(args)?;
    let mut sketch = db.empty::<TopK>();
    db.compute(dimensions.cells_bytes() + dimensions.heap_bytes(), || sketch.create(dimensions, &[]));
    db.store(key, sketch, Event::Silent);
    reply.ok();
    Ok(())
}

fn topk_add(mut args: Argv<'_>, db: &mut DbMut<'_, '_>, reply: &mut Reply) -> Result<(), WireError> {
    add_all(args.word()?, args.len(), args.map(|item| (item, 1)), db, reply)
}

/// As in Redis, the reply ends with an error at the first bad increment, and the items before it are counted.
fn topk_incrby(mut args: Argv<'_>, db: &mut DbMut<'_, '_>, reply: &mut Reply) -> Result<(), WireError> {
    let key = args.word()?;
    let pair_count = args.len() / 2;
    if !args.len().is_multiple_of(2) {
        return Err(WireError::WrongArity("topk.incrby"));
    }
    let pairs = std::iter::from_fn(move || {
        let item = args.next()?;
        let increment = u32::try_from(parse_integer(args.next()?)?).ok()?;
        (increment <= INCREMENT_MAX).then_some((item, increment))
    });
    let good_count = pairs.clone().count();
    add_all(key, pair_count.min(good_count + 1), pairs, db, reply)?;
    if good_count < pair_count {
        WireError::from(TopKError::Increment).reply(reply);
    }
    Ok(())
}

/// Begins an array of `reply_len` elements, and answers for each item.
fn add_all<'a>(
    key: &[u8],
    reply_len: usize,
    items: impl Iterator<Item = (&'a [u8], u32)> + Clone,
    db: &mut DbMut<'_, '_>,
    reply: &mut Reply,
) -> Result<(), WireError> {
    let mut dice = db.dice();
    let mut has_changed = false;
    let check = |sketch: &TopK| {
        let dimensions = sketch.exists().then(|| sketch.dimensions()).ok_or(TopKError::NotFound)?;
        if items.clone().any(|(item, _)| item.len() > dimensions.item_bytes_max()) {
            return Err(TopKError::ItemTooLong(dimensions.item_bytes_max()));
        }
        work_bytes(dimensions, items.clone())
    };
    let add = |sketch: &mut TopK| {
        check(sketch)?;
        reply.array(reply_len);
        for (item, increment) in items.clone() {
            sketch.add(item, increment, &mut dice, |expelled| match expelled {
                Some(expelled) => reply.bulk(expelled),
                None => reply.null(),
            });
            has_changed = true;
        }
        Ok(())
    };
    db.update_long(key, |sketch| check(sketch).unwrap_or(0), add)?;
    db.notify_if(has_changed, Event::Silent, key);
    Ok(())
}

/// Pages are appended, so their leaves are full.
fn reserve_worst_case(mut args: Argv<'_>, sizing: &mut Sizing<'_>) -> Option<WorstCase> {
    let key = args.next()?;
    let bytes = top_k_bytes(args)? as u64 * (OVERHEAD_PART + 1) / OVERHEAD_PART;
    sizing.replace(key, Size { bytes, len: 0 });
    Some(WorstCase::keeping(bytes))
}

fn parse_dimensions(mut args: Argv<'_>) -> Result<Dimensions, TopKError> {
    let has_all = args.len() > 1;
    let mut positive = |name| {
        let number = args.next().and_then(parse_integer).and_then(|number| u32::try_from(number).ok());
        number.filter(|number| *number > 0).ok_or(TopKError::Dimension(name))
    };
    let mut dimensions = Dimensions { k: positive("k")?, ..DEFAULTS };
    if has_all {
        (dimensions.width, dimensions.depth) = (positive("width")?, positive("depth")?);
        let decay = args.next().and_then(parse_double).filter(|decay| *decay > 0.0 && *decay <= 1.0);
        dimensions.decay = decay.ok_or(TopKError::Decay)?;
    }
    if dimensions.is_sound() { Ok(dimensions) } else { Err(TopKError::TooLarge) }
}
