//! Asking a sketch for its list, for counts and for its dimensions.

use kvorum_keyspace::types::top_k::{Dimensions, TopK};
use kvorum_protocol::Reply;

use crate::errors::{TopKError, WireError};
use crate::parse::Argv;
use crate::spec::{Db, commands};

commands! { [TopK]
    "topk.query" -3 [Readonly]      key(1, Read) long_read(topk_query);
    "topk.count" -3 [Readonly]      key(1, Read) long_read(topk_count);
    "topk.list"  -2 [Readonly]      key(1, Read) long_read(topk_list);
    "topk.info"   2 [Readonly Fast] key(1, Peek) read(topk_info);
}

/// Finding or decaying one cell takes about as long as copying this many bytes.
const STEP_WORK_BYTES: usize = 64;
/// The most such steps that one command may need.
const STEP_COUNT_MAX: usize = 1 << 26;

/// The work on the cells of these items, each with its increment.
pub fn work_bytes<'a>(
    dimensions: Dimensions,
    items: impl Iterator<Item = (&'a [u8], u32)>,
) -> Result<usize, TopKError> {
    let step_count: usize = items.map(|(item, increment)| dimensions.step_count(item, increment)).sum();
    if step_count <= STEP_COUNT_MAX { Ok(step_count * STEP_WORK_BYTES) } else { Err(TopKError::TooManyItems) }
}

fn topk_query(mut args: Argv<'_>, db: &mut Db<'_>, reply: &mut Reply) -> Result<(), WireError> {
    let sketch: TopK = db.get(args.word()?)?.ok_or(TopKError::NotFound)?;
    db.work(args.clone().map(|item| STEP_WORK_BYTES + item.len()).sum())?;
    reply.array(args.len());
    args.for_each(|item| reply.boolean(sketch.is_leader(item)));
    Ok(())
}

fn topk_count(mut args: Argv<'_>, db: &mut Db<'_>, reply: &mut Reply) -> Result<(), WireError> {
    let sketch: TopK = db.get(args.word()?)?.ok_or(TopKError::NotFound)?;
    db.work(work_bytes(sketch.dimensions(), args.clone().map(|item| (item, 0)))?)?;
    reply.array(args.len());
    args.for_each(|item| reply.integer(sketch.count(item).into()));
    Ok(())
}

fn topk_list(mut args: Argv<'_>, db: &mut Db<'_>, reply: &mut Reply) -> Result<(), WireError> {
    let key = args.word()?;
    let option = args.keyword();
    if !Argv::is_empty(&args) {
        return Err(WireError::WrongArity("topk.list"));
    }
    if option.is_some_and(|option| option.as_bytes() != b"withcount") {
        return Err(TopKError::WithCount.into());
    }
    let sketch: TopK = db.get(key)?.ok_or(TopKError::NotFound)?;
    db.work(sketch.leaders_work_bytes())?;
    let leaders = sketch.leaders();
    reply.array(leaders.len() * (1 + usize::from(option.is_some())));
    for leader in leaders {
        reply.bulk(leader.item);
        if option.is_some() {
            reply.integer(leader.count.into());
        }
    }
    Ok(())
}

fn topk_info(mut args: Argv<'_>, db: &mut Db<'_>, reply: &mut Reply) -> Result<(), WireError> {
    let Dimensions { k, width, depth, decay } = db.get::<TopK>(args.word()?)?.ok_or(TopKError::NotFound)?.dimensions();
    reply.map(4);
    for (title, figure) in [("k", k), ("width", width), ("depth", depth)] {
        reply.simple(title);
        reply.integer(figure.into());
    }
    reply.simple("decay");
    reply.double(decay);
    Ok(())
}
