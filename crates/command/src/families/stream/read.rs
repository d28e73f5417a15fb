//! XREAD, and the request and reply that XREADGROUP shares with it.

use std::ops::Range;

use bytes::Bytes;
use kvorum_keyspace::ValueType;
use kvorum_keyspace::types::stream::{Stream, StreamId};
use kvorum_protocol::{Protocol, Reply};
use kvorum_runtime::clock::Timestamp;

use crate::errors::{StreamError, WireError};
use crate::families::stream::ids::parse_id;
use crate::families::stream::range::read_entries;
use crate::parse::Argv;
use crate::spec::{Db, KeyFind, Wait, commands};

commands! { [Stream]
    "xread" -4 [Readonly Blocking] keyword_keys("STREAMS", 1, FIRST_HALF, Read, check_keys) long_read(xread)
        timeout(BlockOption);
}

/// Behind STREAMS come the keys, and then as many ids.
pub const FIRST_HALF: KeyFind = KeyFind::Range { last: -1, step: 1, limit: 2 };

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Reader {
    Plain,
    Group,
}

#[derive(Debug)]
pub struct ReadRequest<'a> {
    /// The most entries of each stream.
    pub count: usize,
    pub timeout_ms: Option<u64>,
    /// The names of the group and of the consumer.
    pub group: Option<(&'a [u8], &'a [u8])>,
    pub needs_ack: bool,
    /// CLAIM: pending entries that have been idle for this long come ahead of new ones.
    pub claim_idle_ms: Option<i64>,
    keys_and_ids: Argv<'a>,
}

impl<'a> ReadRequest<'a> {
    pub fn parse(mut args: Argv<'a>, reader: Reader, now: Timestamp) -> Result<Self, WireError> {
        let mut count = usize::MAX;
        let mut timeout_ms = None;
        let mut group = None;
        let mut needs_ack = true;
        let mut claim_idle_ms = None;
        let only_in_group = |option| match reader {
            Reader::Plain => Err(StreamError::OnlyInReadGroup(option)),
            Reader::Group => Ok(()),
        };
        loop {
            match (args.keyword().ok_or(WireError::Syntax)?.as_bytes(), args.len()) {
                (b"streams", 1..) => break,
                (b"count", 1..) => count = count_or_all(args.integer()?),
                (b"block", 1..) => {
                    let ms = args.integer().map_err(|_| WireError::TimeoutNotAnInteger)?;
                    timeout_ms = Some(Wait::check_ms(ms, now)?);
                }
                (b"group", 2..) => {
                    only_in_group("GROUP")?;
                    group = Some((args.word()?, args.word()?));
                }
                (b"claim", 1..) => {
                    only_in_group("CLAIM")?;
                    match args.integer().map_err(|_| StreamError::IdleTimeNotAnInteger)? {
                        ..0 => return Err(StreamError::IdleTimeNegative.into()),
                        ms => claim_idle_ms = Some(ms),
                    }
                }
                (b"noack", _) => {
                    only_in_group("NOACK")?;
                    needs_ack = false;
                }
                _ => return Err(WireError::Syntax),
            }
        }
        if !args.len().is_multiple_of(2) {
            let (command, symbol) = if reader == Reader::Plain { ("xread", '$') } else { ("xreadgroup", '>') };
            return Err(StreamError::Unbalanced { command, symbol }.into());
        }
        Ok(Self { count, timeout_ms, group, needs_ack, claim_idle_ms, keys_and_ids: args })
    }

    /// Each key with the word that says where to read from.
    pub fn sources(&self) -> impl ExactSizeIterator<Item = (&'a [u8], &'a [u8])> + use<'a> {
        self.keys_and_ids.clone().zip(self.keys_and_ids.clone().skip(self.keys_and_ids.len() / 2))
    }

    /// What to wait for if there is nothing to read; `None` without BLOCK.
    pub fn wait(&self) -> Option<Wait> {
        Some(Wait::new(self.sources().map(|(key, _)| key), ValueType::Stream, self.timeout_ms?))
    }

    /// The ranks of the entries above `id`, as far as COUNT allows.
    pub fn ranks_after(&self, stream: &Stream, id: StreamId) -> Range<usize> {
        let ranks = stream.ranks_after(id);
        ranks.start..ranks.start + ranks.len().min(self.count)
    }
}

/// A COUNT that limits nothing unless it is positive.
pub fn count_or_all(count: i64) -> usize {
    usize::try_from(count).ok().filter(|count| *count > 0).unwrap_or(usize::MAX)
}

/// Begins a reply with entries of `count` streams. For each, [`reply_key`] and an array of entries follow.
pub fn reply_stream_count(count: usize, reply: &mut Reply) {
    match reply.protocol() {
        _ if count == 0 => reply.null_array(),
        Protocol::Resp2 => reply.array(count),
        Protocol::Resp3 => reply.map(count),
    }
}

pub fn reply_key(key: &[u8], reply: &mut Reply) {
    if reply.protocol() == Protocol::Resp2 {
        reply.array(2);
    }
    reply.bulk(key);
}

fn check_keys(args: &mut Argv<'_>) -> Result<(), WireError> {
    ReadRequest::parse(args.clone(), Reader::Plain, Timestamp::default()).map(drop)
}

fn xread(args: Argv<'_>, db: &mut Db<'_>, reply: &mut Reply) -> Result<(), WireError> {
    let request = ReadRequest::parse(args, Reader::Plain, db.time().moment().wall())?;
    let mut found = Vec::new();
    let mut newest_ids = Vec::new();
    let mut after_ids = Vec::new();
    for (index, (key, word)) in request.sources().enumerate() {
        let stream = db.get::<Stream>(key)?;
        let after = match (word, stream.as_ref().and_then(Stream::top_id)) {
            (b">", _) => return Err(StreamError::UndeliveredWithoutGroup.into()),
            (b"+", Some(top)) => top.previous().unwrap_or_default(),
            (b"$" | b"+", _) => {
                let last_id = stream.as_ref().map_or(StreamId::ZERO, |stream| stream.figures().last_id);
                newest_ids.push((request.sources().len() - 1 - index, last_id));
                last_id
            }
            _ => parse_id(word)?,
        };
        after_ids.extend(request.timeout_ms.map(|_| after));
        let readable = stream.map(|stream| (key, request.ranks_after(&stream, after), stream));
        found.extend(readable.filter(|(_, ranks, _)| !ranks.is_empty()));
    }
    if found.is_empty()
        && let Some(wait) = request.wait()
    {
        // § `$` means the last id of now. Looked up again after the wait, it would skip the entries that ended it.
        let replaced_words = newest_ids.into_iter().map(|(index, id)| (index, Bytes::from(id.to_string()))).collect();
        db.wait(Wait { replaced_words, after_ids, ..wait });
    }
    reply_stream_count(found.len(), reply);
    for (key, ranks, stream) in found {
        reply_key(key, reply);
        read_entries(stream.entries(ranks), db, reply)?;
    }
    Ok(())
}
