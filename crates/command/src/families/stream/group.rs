//! XGROUP's subcommands.

use kvorum_keyspace::Event;
use kvorum_keyspace::types::stream::{ConsumerGroup, Stream, StreamId};
use kvorum_protocol::Reply;
use kvorum_runtime::feature::Formerly;

use crate::errors::{StreamError, WireError};
use crate::families::stream::ids::{parse_id, parse_id_or_extreme};
use crate::families::stream::range::ITEM_WORK_BYTES;
use crate::families::stream::worst_case::setid_worst_case;
use crate::parse::Argv;
use crate::spec::{DbMut, commands};

commands! { [Stream]
    "xgroup"               -2 [];
    "xgroup|create"        -5 [Write DenyOom] key(2, Grow) write(235, create) by_keys(setid_worst_case);
    "xgroup|setid"         -5 [Write]         key(2, Edit) write(236, setid) by_keys(setid_worst_case) is(WakesClients);
    "xgroup|destroy"        4 [Write]         key(2, Shrink) long_write(237, destroy) by_request(0, 1) touches(Pending)
        is(WakesClients);
    "xgroup|createconsumer" 5 [Write DenyOom] key(2, Grow) write(238, createconsumer) by_request(2, 2);
    "xgroup|delconsumer"    5 [Write]         key(2, Shrink) long_write(239, delconsumer) by_request(0, 1)
        touches(Pending) is(WakesClients);
    "xgroup|help"           2 [Loading Stale] node(Help);
}

/// MKSTREAM, and ENTRIESREAD with its value.
const CREATE_OPTION_WORDS_MAX: usize = 3;
const SETID_OPTION_WORDS_MAX: usize = 2;

fn create(mut args: Argv<'_>, db: &mut DbMut<'_, '_>, reply: &mut Reply) -> Result<(), WireError> {
    let key = args.word()?;
    let name = args.word()?;
    let id = args.word()?;
    let option_words = args.len();
    let malformed = || WireError::subcommand_or_arity("XGROUP", b"CREATE");
    let mut may_create = false;
    let mut entries_read = None;
    while let Some(keyword) = args.keyword() {
        match keyword.as_bytes() {
            b"mkstream" => may_create = true,
            b"entriesread" if !args.is_empty() => entries_read = parse_entries_read(&mut args)?,
            _ => return Err(malformed()),
        }
    }
    let entries_read = bounded(entries_read, db);
    db.update(key, |stream: &mut Stream| {
        if !may_create && !stream.exists() {
            return Err(StreamError::GroupWithoutKey.into());
        } else if option_words > CREATE_OPTION_WORDS_MAX {
            return Err(malformed());
        }
        let figures = stream.figures();
        let last_id = if id == b"$" { figures.last_id } else { parse_id(id)? };
        stream.create_group(name, last_id, entries_read(figures.entries_added)).ok_or(StreamError::GroupExists)?;
        stream.set_figures(figures);
        Ok(())
    })?;
    db.notify(Event::XgroupCreate, key);
    reply.ok();
    Ok(())
}

fn setid(mut args: Argv<'_>, db: &mut DbMut<'_, '_>, reply: &mut Reply) -> Result<(), WireError> {
    let key = args.word()?;
    let name = args.word()?;
    let id = args.word()?;
    let option_words = args.len();
    let malformed = || WireError::subcommand_or_arity("XGROUP", b"SETID");
    let mut entries_read = None;
    while let Some(keyword) = args.keyword() {
        if keyword.as_bytes() != b"entriesread" || args.is_empty() {
            return Err(malformed());
        }
        entries_read = parse_entries_read(&mut args)?;
    }
    let entries_read = bounded(entries_read, db);
    db.update(key, |stream: &mut Stream| {
        let mut group = existing_group(stream, key, name)?;
        let figures = stream.figures();
        if option_words > SETID_OPTION_WORDS_MAX {
            return Err(malformed());
        }
        group.last_id = if id == b"$" { figures.last_id } else { parse_id_or_extreme(id)? };
        group.entries_read = entries_read(figures.entries_added);
        stream.set_group(name, &group);
        Ok(())
    })?;
    db.notify(Event::XgroupSetid, key);
    reply.ok();
    Ok(())
}

fn destroy(mut args: Argv<'_>, db: &mut DbMut<'_, '_>, reply: &mut Reply) -> Result<(), WireError> {
    let key = args.word()?;
    let name = args.word()?;
    let destroy = |stream: &mut Stream| {
        if stream.exists() { Ok(stream.destroy_group(name)) } else { Err(StreamError::GroupWithoutKey.into()) }
    };
    let existed = db.update_long(key, |stream| work_on_group(stream, name), destroy)?;
    db.notify_if(existed, Event::XgroupDestroy, key);
    reply.integer(existed.into());
    Ok(())
}

fn createconsumer(mut args: Argv<'_>, db: &mut DbMut<'_, '_>, reply: &mut Reply) -> Result<(), WireError> {
    let key = args.word()?;
    let group = args.word()?;
    let name = args.word()?;
    let now = db.now();
    let is_new = db.update(key, |stream: &mut Stream| {
        let group = existing_group(stream, key, group)?;
        let is_new = stream.consumer(&group, name).is_none();
        if is_new {
            let consumer = stream.meet_consumer(&group, name, now);
            stream.set_consumer(&group, name, &consumer);
        }
        Ok(is_new)
    })?;
    db.notify_if(is_new, Event::XgroupCreateconsumer, key);
    reply.integer(is_new.into());
    Ok(())
}

fn delconsumer(mut args: Argv<'_>, db: &mut DbMut<'_, '_>, reply: &mut Reply) -> Result<(), WireError> {
    let key = args.word()?;
    let group = args.word()?;
    let name = args.word()?;
    let delete = |stream: &mut Stream| {
        let group = existing_group(stream, key, group)?;
        Ok(stream.consumer(&group, name).map(|_| stream.delete_consumer(&group, name)))
    };
    let pending_count = db.update_long(key, |stream| work_on_group(stream, group), delete)?;
    db.notify_if(pending_count.is_some(), Event::XgroupDelconsumer, key);
    reply.integer(pending_count.unwrap_or(0) as i64);
    Ok(())
}

pub fn existing_group(stream: &Stream, key: &[u8], name: &[u8]) -> Result<ConsumerGroup, StreamError> {
    if !stream.exists() {
        return Err(StreamError::GroupWithoutKey);
    }
    stream.group(name).ok_or_else(|| StreamError::NoGroup { key: WireError::echo(key), group: WireError::echo(name) })
}

fn parse_entries_read(args: &mut Argv<'_>) -> Result<Option<i64>, WireError> {
    match args.integer()? {
        ..-1 => Err(StreamError::EntriesRead.into()),
        -1 => Ok(None),
        count => Ok(Some(count)),
    }
}

/// Gives the count to store, from the number of entries that were ever added. A group cannot have read more than those.
fn bounded(entries_read: Option<i64>, db: &DbMut<'_, '_>) -> impl Fn(i64) -> Option<i64> + use<> {
    let is_bounded = !db.formerly(Formerly::UnboundedEntriesRead);
    move |entries_added| entries_read.map(|count| if is_bounded { count.min(entries_added) } else { count })
}

fn work_on_group(stream: &Stream, name: &[u8]) -> usize {
    let items = |group| stream.consumers(&group).len() + stream.pending_from(&group, StreamId::ZERO).len();
    stream.group(name).map_or(0, items) * ITEM_WORK_BYTES
}
