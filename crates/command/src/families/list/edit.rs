//! Writes to one list that return no elements: the pushes, LSET, LINSERT, LREM and LTRIM. Hot path.

use kvorum_keyspace::Event;
use kvorum_keyspace::types::list::{End, List};
use kvorum_protocol::Reply;

use crate::errors::{ListError, WireError};
use crate::families::list::ends::{parse_signed_count, push_event};
use crate::parse::{Argv, Keyword, Ranks, rank_of};
use crate::spec::{DbMut, commands};

commands! { [List]
    "lpush" -3 [Write DenyOom Fast] key(1, Grow) write(140, lpush) by_request(1, 1) runs(1, lpush_run) plain(Always)
        pushes(List, 1);
    "rpush" -3 [Write DenyOom Fast] key(1, Grow) write(141, rpush) by_request(1, 1) runs(1, rpush_run) plain(Always)
        pushes(List, 1);
    "lpushx" -3 [Write DenyOom Fast] key(1, Grow) write(142, lpushx) by_request(1, 1);
    "rpushx" -3 [Write DenyOom Fast] key(1, Grow) write(143, rpushx) by_request(1, 1);
    "lset" 4 [Write DenyOom] key(1, Edit) write(144, lset) by_request(1, 1) touches(Places(2));
    "linsert" 5 [Write DenyOom] key(1, Grow) long_write(145, linsert) by_request(1, 1) touches(Places(2));
    "lrem" 4 [Write] key(1, Shrink) long_write(146, lrem) by_request(0, 1) plain(Walking) touches(EqualItems);
    "ltrim" 4 [Write] key(1, Shrink) write(147, ltrim) by_request(0, 1) plain(Always);
}

/// What a push does if there is no list.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum IfMissing {
    Create,
    Skip,
}

fn lpush(args: Argv<'_>, db: &mut DbMut<'_, '_>, reply: &mut Reply) -> Result<(), WireError> {
    push(End::Left, IfMissing::Create, args, db, reply)
}

fn rpush(args: Argv<'_>, db: &mut DbMut<'_, '_>, reply: &mut Reply) -> Result<(), WireError> {
    push(End::Right, IfMissing::Create, args, db, reply)
}

fn lpushx(args: Argv<'_>, db: &mut DbMut<'_, '_>, reply: &mut Reply) -> Result<(), WireError> {
    push(End::Left, IfMissing::Skip, args, db, reply)
}

fn rpushx(args: Argv<'_>, db: &mut DbMut<'_, '_>, reply: &mut Reply) -> Result<(), WireError> {
    push(End::Right, IfMissing::Skip, args, db, reply)
}

fn push(
    end: End,
    if_missing: IfMissing,
    mut args: Argv<'_>,
    db: &mut DbMut<'_, '_>,
    reply: &mut Reply,
) -> Result<(), WireError> {
    let key = args.word()?;
    let len = db.update(key, |list: &mut List| {
        if if_missing == IfMissing::Create || !list.is_empty() {
            list.extend(end, args);
        }
        Ok(list.len())
    })?;
    db.notify_if(len > 0, push_event(end), key);
    reply.integer(len as i64);
    Ok(())
}

fn lpush_run(key: &[u8], elements: &[&[u8]], db: &mut DbMut<'_, '_>, replies: &mut [i64]) -> Result<(), WireError> {
    push_run(End::Left, key, elements, db, replies)
}

fn rpush_run(key: &[u8], elements: &[&[u8]], db: &mut DbMut<'_, '_>, replies: &mut [i64]) -> Result<(), WireError> {
    push_run(End::Right, key, elements, db, replies)
}

fn push_run(
    end: End,
    key: &[u8],
    elements: &[&[u8]],
    db: &mut DbMut<'_, '_>,
    replies: &mut [i64],
) -> Result<(), WireError> {
    let len = db.update(key, |list: &mut List| {
        list.push_all(end, elements);
        Ok(list.len())
    })?;
    for (reply, len) in replies.iter_mut().zip(len + 1 - elements.len()..) {
        *reply = len as i64;
        db.notify(push_event(end), key);
    }
    Ok(())
}

fn lset(mut args: Argv<'_>, db: &mut DbMut<'_, '_>, reply: &mut Reply) -> Result<(), WireError> {
    let key = args.word()?;
    db.update(key, |list: &mut List| {
        if list.is_empty() {
            return Err(WireError::NoSuchKey);
        }
        let rank = rank_of(args.integer()?, list.len()).filter(|rank| *rank < list.len());
        list.replace(rank.ok_or(ListError::IndexOutOfRange)?, args.word()?);
        reply.ok();
        Ok(())
    })?;
    db.notify(Event::Lset, key);
    Ok(())
}

fn linsert(mut args: Argv<'_>, db: &mut DbMut<'_, '_>, reply: &mut Reply) -> Result<(), WireError> {
    let key = args.word()?;
    let offset = match Keyword::new(args.word()?).as_bytes() {
        b"before" => 0,
        b"after" => 1,
        _ => return Err(WireError::Syntax),
    };
    let pivot = args.word()?;
    let element = args.word()?;
    let is_inserted = db.update_long(
        key,
        |list| search_bytes(list, pivot, End::Left, 1),
        |list| {
            let found = list.find(pivot, 0..list.len()).next();
            if let Some(rank) = found {
                list.insert(rank + offset, element);
            }
            reply.integer(if found.is_some() || list.is_empty() { list.len() as i64 } else { -1 });
            Ok(found.is_some())
        },
    )?;
    db.notify_if(is_inserted, Event::Linsert, key);
    Ok(())
}

fn lrem(mut args: Argv<'_>, db: &mut DbMut<'_, '_>, reply: &mut Reply) -> Result<(), WireError> {
    let key = args.word()?;
    let (end, count) = parse_signed_count(&mut args)?;
    let element = args.word()?;
    let limit = if count == 0 { usize::MAX } else { count };
    let bytes = |list: &List| search_bytes(list, element, end, limit);
    let removed = db.update_long(key, bytes, |list| Ok(list.remove_equal(element, end, limit)))?;
    db.notify_if(removed > 0, Event::Lrem, key);
    reply.integer(removed as i64);
    Ok(())
}

/// Cutting takes O(log n), and only freeing takes longer. A large cut is made in a clone, and the replaced list is then
/// freed in steps, so LTRIM is never a long write.
fn ltrim(mut args: Argv<'_>, db: &mut DbMut<'_, '_>, reply: &mut Reply) -> Result<(), WireError> {
    let key = args.word()?;
    let ranks = Ranks::parse(&mut args)?;
    let cut_bytes = |list: &List| list.work_bytes(list.len() - ranks.within(list.len()).len());
    let exists = db.update_long(key, cut_bytes, |list| {
        let kept = ranks.within(list.len());
        let exists = !list.is_empty();
        list.remove(kept.end..list.len());
        list.remove(0..kept.start);
        Ok(exists)
    })?;
    // As in Redis, also if nothing was cut.
    db.notify_if(exists, Event::Ltrim, key);
    reply.ok();
    Ok(())
}

/// The work of finding `count` copies of `element` from `end`. Queues remove what they have just pushed, and counting
/// the whole list for that would make a snapshot due every few commands.
fn search_bytes(list: &List, element: &[u8], end: End, count: usize) -> usize {
    const NEAR: usize = 256;
    let len = list.len();
    let near = || if end == End::Left { 0..NEAR } else { len - NEAR..len };
    let is_near = len > NEAR && count <= NEAR && list.find(element, near()).nth(count - 1).is_some();
    list.work_bytes(if is_near { NEAR } else { len })
}
