//! Deleting entries by id: XDEL, XDELEX and XACKDEL.

use std::iter::Take;

use kvorum_keyspace::Event;
use kvorum_keyspace::types::stream::{Figures, Stream, StreamId};
use kvorum_protocol::Reply;

use crate::errors::{StreamError, WireError};
use crate::families::stream::ids::{parse_id, take_id_words};
use crate::families::stream::range::LOOKUP_WORK_BYTES;
use crate::parse::{Argv, Keyword};
use crate::spec::{DbMut, commands};

commands! { [Stream]
    "xdel"    -3 [Write Fast] key(1, Shrink) write(231, xdel) by_request(0, 1) plain(Always);
    "xdelex"  -5 [Write Fast] key(1, Shrink) counted_write(353, xdelex, 128) by_request(0, 1);
    "xackdel" -6 [Write Fast] key(1, Shrink) counted_write(354, xackdel, 128) by_request(0, 1);
}

/// How deleting and trimming treat an entry that consumer groups still refer to.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub enum References {
    /// KEEPREF: the entry goes, and its id stays pending.
    #[default]
    Keep,
    /// DELREF: the entry goes, and is no longer pending in any group.
    Delete,
    /// ACKED: the entry stays until every group has delivered it and seen it acknowledged.
    Await,
}

/// The answer for one id.
#[derive(Debug, Clone, Copy)]
enum Outcome {
    NotFound = -1,
    Deleted = 1,
    Awaited = 2,
}

impl References {
    pub fn of_option(keyword: Keyword) -> Option<Self> {
        match keyword.as_bytes() {
            b"keepref" => Some(Self::Keep),
            b"delref" => Some(Self::Delete),
            b"acked" => Some(Self::Await),
            _ => None,
        }
    }

    /// The work of treating `count` entries in this way.
    pub fn work_bytes(self, stream: &Stream, count: usize) -> usize {
        let group_count = if self == Self::Keep { 0 } else { stream.groups().len() };
        count.saturating_mul((1 + group_count) * LOOKUP_WORK_BYTES)
    }
}

fn xdel(mut args: Argv<'_>, db: &mut DbMut<'_, '_>, reply: &mut Reply) -> Result<(), WireError> {
    let key = args.word()?;
    let deleted = db.update(key, |stream: &mut Stream| {
        if !stream.exists() {
            return Ok(0);
        }
        args.clone().try_for_each(|word| parse_id(word).map(drop))?;
        Ok(args.flat_map(parse_id).filter(|id| delete_entry(stream, *id)).count() as i64)
    })?;
    db.notify_if(deleted > 0, Event::Xdel, key);
    reply.integer(deleted);
    Ok(())
}

fn xdelex(mut args: Argv<'_>, db: &mut DbMut<'_, '_>, reply: &mut Reply) -> Result<(), WireError> {
    delete(args.word()?, None, args, db, reply)
}

fn xackdel(mut args: Argv<'_>, db: &mut DbMut<'_, '_>, reply: &mut Reply) -> Result<(), WireError> {
    delete(args.word()?, Some(args.word()?), args, db, reply)
}

/// With a group, only the entries that are pending there are deleted, after they have been acknowledged.
fn delete(
    key: &[u8],
    group_name: Option<&[u8]>,
    args: Argv<'_>,
    db: &mut DbMut<'_, '_>,
    reply: &mut Reply,
) -> Result<(), WireError> {
    let found = db.get::<Stream>(key)?.map(|stream| group_name.and_then(|name| stream.group(name)));
    let (references, words) = parse_options(args)?;
    let Some(group) = found.filter(|group| group.is_some() || group_name.is_none()) else {
        reply.array(words.len());
        words.for_each(|_| reply.integer(Outcome::NotFound as i64));
        return Ok(());
    };
    let ids = words.map(parse_id).collect::<Result<Vec<_>, _>>()?;
    let mut has_acknowledged = false;
    let mut has_deleted = false;
    let change = |stream: &mut Stream| {
        let cleared_groups = match references {
            References::Delete => stream.groups().map(|(_, group)| group).collect(),
            References::Keep | References::Await => Vec::new(),
        };
        reply.array(ids.len());
        for &id in &ids {
            if group.is_some_and(|group| !stream.acknowledge(&group, id)) {
                reply.integer(Outcome::NotFound as i64);
                continue;
            }
            has_acknowledged |= group.is_some();
            cleared_groups.iter().for_each(|group| has_acknowledged |= stream.acknowledge(group, id));
            let outcome = if references == References::Await && stream.is_awaited(id) {
                Outcome::Awaited
            } else {
                let existed = delete_entry(stream, id);
                has_deleted |= existed;
                if existed || group.is_some() { Outcome::Deleted } else { Outcome::NotFound }
            };
            reply.integer(outcome as i64);
        }
        Ok(())
    };
    db.update_long(key, |stream| references.work_bytes(stream, ids.len()), change)?;
    db.notify_if(has_deleted || has_acknowledged, if has_deleted { Event::Xdel } else { Event::Silent }, key);
    Ok(())
}

fn parse_options(mut args: Argv<'_>) -> Result<(References, Take<Argv<'_>>), WireError> {
    let mut references = None;
    let mut words = None;
    while let Some(keyword) = args.keyword() {
        if keyword.as_bytes() == b"ids" {
            words = Some(take_id_words(&mut args, StreamError::IdCountNotPositive, StreamError::TooFewIds)?);
        } else if references.replace(References::of_option(keyword).ok_or(WireError::Syntax)?).is_some() {
            return Err(WireError::Syntax);
        }
    }
    Ok((references.unwrap_or_default(), words.ok_or(StreamError::NoIds)?))
}

/// Says whether the entry existed.
fn delete_entry(stream: &mut Stream, id: StreamId) -> bool {
    let existed = stream.remove(id);
    let figures = stream.figures();
    if existed && id > figures.max_deleted_id {
        stream.set_figures(Figures { max_deleted_id: id, ..figures });
    }
    existed
}
