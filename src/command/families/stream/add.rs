//! Adding and deleting entries, and setting a stream's figures. Hot path.

use crate::clock::Timestamp;
use crate::command::errors::{StreamError, WireError};
use crate::command::families::stream::ids::{NewId, parse_id, reply_id};
use crate::command::families::stream::trim::Trim;
use crate::command::parse::{Argv, Keyword};
use crate::command::spec::{DbMut, commands};
use crate::keyspace::Event;
use crate::keyspace::types::stream::{Figures, Stream, StreamId};
use crate::protocol::Reply;

commands! { [Stream]
    "xadd"   -5 [Write DenyOom Fast] key(1, Edit) tips(Varies) write(230, xadd);
    "xdel"   -3 [Write Fast]         key(1, Shrink) write(231, xdel);
    "xsetid" -3 [Write DenyOom Fast] key(1, Edit) write(232, xsetid);
}

fn xadd(mut args: Argv<'_>, db: &mut DbMut<'_, '_>, reply: &mut Reply) -> Result<(), WireError> {
    let (key, now) = (args.word()?, db.now());
    let (mut trim, mut may_create, mut new_id) = (Trim::default(), true, NewId::Automatic);
    while let Some(word) = args.next() {
        let keyword = Keyword::new(word);
        if keyword.as_bytes() == b"nomkstream" {
            may_create = false;
        } else if !trim.parse_option(keyword, &mut args)? {
            new_id = NewId::parse(word)?;
            break;
        }
    }
    trim.check()?;
    if args.is_empty() || !args.len().is_multiple_of(2) {
        return Err(WireError::WrongArity("xadd"));
    }
    if new_id == NewId::Exact(StreamId::ZERO) {
        return Err(StreamError::IdZero.into());
    }
    let add = |stream: &mut Stream| {
        if !may_create && !stream.exists() {
            return Ok(None);
        }
        let figures = stream.figures();
        let id = choose_id(new_id, figures.last_id, now)?;
        stream.push(id, args);
        stream.set_figures(Figures { last_id: id, entries_added: figures.entries_added.wrapping_add(1), ..figures });
        let trimmed = trim.count(stream);
        stream.remove_first(trimmed);
        Ok(Some((id, trimmed)))
    };
    match db.update_long(key, |stream| trim.work_bytes(stream), add)? {
        Some((id, trimmed)) => {
            db.notify(Event::Xadd, key);
            db.notify_if(trimmed > 0, Event::Xtrim, key);
            reply_id(id, reply);
        }
        None => reply.null(),
    }
    Ok(())
}

/// § An automatic id comes from the entry's stamp, and never goes back when the stamp does.
fn choose_id(new_id: NewId, last_id: StreamId, now: Timestamp) -> Result<StreamId, StreamError> {
    let next = last_id.next().ok_or(StreamError::IdsExhausted)?;
    let first_from = |ms| next.max(StreamId { ms, sequence: 0 });
    let id = match new_id {
        NewId::Automatic => Some(first_from(u64::try_from(now.as_ms()).unwrap_or(0))),
        NewId::Within(ms) => Some(first_from(ms)).filter(|id| id.ms == ms),
        NewId::Exact(id) => Some(id).filter(|id| *id >= next),
    };
    id.ok_or(StreamError::IdNotAboveLast)
}

fn xdel(mut args: Argv<'_>, db: &mut DbMut<'_, '_>, reply: &mut Reply) -> Result<(), WireError> {
    let key = args.word()?;
    let deleted = db.update(key, |stream: &mut Stream| {
        if !stream.exists() {
            return Ok(0);
        }
        args.clone().try_for_each(|word| parse_id(word).map(drop))?;
        let (mut figures, mut deleted) = (stream.figures(), 0);
        for id in args.flat_map(parse_id) {
            if stream.remove(id) {
                figures.max_deleted_id = figures.max_deleted_id.max(id);
                deleted += 1;
            }
        }
        if deleted > 0 {
            stream.set_figures(figures);
        }
        Ok(deleted)
    })?;
    db.notify_if(deleted > 0, Event::Xdel, key);
    reply.integer(deleted);
    Ok(())
}

fn xsetid(mut args: Argv<'_>, db: &mut DbMut<'_, '_>, reply: &mut Reply) -> Result<(), WireError> {
    let (key, last_id) = (args.word()?, parse_id(args.word()?)?);
    let (mut entries_added, mut max_deleted_id) = (None, StreamId::ZERO);
    while let Some(keyword) = args.keyword() {
        match keyword.as_bytes() {
            b"entriesadded" => match args.integer()? {
                ..0 => return Err(StreamError::EntriesAddedNegative.into()),
                count => entries_added = Some(count),
            },
            b"maxdeletedid" => match parse_id(args.word()?)? {
                id if id > last_id => return Err(StreamError::BelowGivenMaxDeleted.into()),
                id => max_deleted_id = id,
            },
            _ => return Err(WireError::Syntax),
        }
    }
    db.update(key, |stream: &mut Stream| {
        let old = stream.figures();
        if !stream.exists() {
            return Err(WireError::NoSuchKey);
        } else if last_id < old.max_deleted_id {
            return Err(StreamError::BelowMaxDeleted.into());
        } else if stream.top_id().is_some_and(|top| last_id < top) {
            return Err(StreamError::BelowTop.into());
        } else if entries_added.is_some_and(|added| added < stream.len() as i64) {
            return Err(StreamError::EntriesAddedBelowLength.into());
        }
        stream.set_figures(Figures {
            last_id,
            max_deleted_id: if max_deleted_id == StreamId::ZERO { old.max_deleted_id } else { max_deleted_id },
            entries_added: entries_added.unwrap_or(old.entries_added),
        });
        Ok(())
    })?;
    db.notify(Event::Xsetid, key);
    reply.ok();
    Ok(())
}
