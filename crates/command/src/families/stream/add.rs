//! Adding entries, and setting a stream's figures. Hot path.

use kvorum_keyspace::Event;
use kvorum_keyspace::types::stream::{Figures, Receipt, Stream, StreamId};
use kvorum_protocol::Reply;
use kvorum_runtime::clock::Timestamp;
use kvorum_runtime::feature::Formerly;

use crate::errors::{StreamError, WireError};
use crate::families::stream::idempotence::{Producer, note_repeat, record};
use crate::families::stream::ids::{NewId, parse_id, reply_id};
use crate::families::stream::trim::Trim;
use crate::parse::{Argv, Keyword};
use crate::spec::{DbMut, commands};

commands! { [Stream]
    "xadd"   -5 [Write DenyOom Fast] key(1, Edit) tips(Varies) trim_write(230, xadd) by_request(3, 2) plain(Always)
        touches(StreamEnds) pushes(Stream, usize::MAX) is(TrimsStream);
    "xsetid" -3 [Write DenyOom Fast] key(1, Edit) write(232, xsetid) by_request(1, 1);
}

/// XADD's words between the key and the fields.
#[derive(Debug)]
struct Options<'a> {
    trim: Trim,
    may_create: bool,
    producer: Option<Producer<'a>>,
    new_id: NewId,
}

#[derive(Debug, Clone, Copy)]
enum Outcome {
    Added {
        id: StreamId,
        trimmed_count: usize,
    },
    /// The producer has sent this entry before.
    Repeated(StreamId),
    NoStream,
}

fn xadd(mut args: Argv<'_>, db: &mut DbMut<'_, '_>, reply: &mut Reply) -> Result<(), WireError> {
    let key = args.word()?;
    let now = db.now();
    let is_from_redis = db.is_from_redis();
    let Options { trim, may_create, producer, new_id } = Options::parse(&mut args, db)?;
    let request = producer.map(|producer| (producer.name, producer.request_name(args.clone(), db)));
    let add = |stream: &mut Stream| {
        if !may_create && !stream.exists() {
            return Ok(Outcome::NoStream);
        }
        // § Redis has decided already: it passes a new entry on with its id, and a repeated one with `*`.
        if let Some((producer, request)) = request.as_ref().filter(|_| new_id == NewId::Automatic)
            && let Some(id) = note_repeat(stream, producer, request, now).or(is_from_redis.then_some(StreamId::ZERO))
        {
            return Ok(Outcome::Repeated(id));
        }
        let figures = stream.figures();
        let id = choose_id(new_id, figures.last_id, now)?;
        stream.push(id, args);
        stream.set_figures(Figures { last_id: id, entries_added: figures.entries_added.wrapping_add(1), ..figures });
        stream.expire_receipts(now);
        if let Some((producer, request)) = &request {
            record(stream, Receipt { producer, request, id });
        }
        Ok(Outcome::Added { id, trimmed_count: trim.apply(stream) })
    };
    match db.update_long(key, |stream| trim.work_bytes(stream), add)? {
        Outcome::Added { id, trimmed_count } => {
            db.notify(Event::Xadd, key);
            db.notify_if(trimmed_count > 0, Event::Xtrim, key);
            reply_id(id, reply);
        }
        Outcome::Repeated(id) => {
            db.notify(Event::Silent, key);
            reply_id(id, reply);
        }
        Outcome::NoStream => reply.null(),
    }
    Ok(())
}

impl<'a> Options<'a> {
    /// Leaves the fields in `args`.
    #[inline]
    fn parse(args: &mut Argv<'a>, db: &DbMut<'_, '_>) -> Result<Self, WireError> {
        let mut options = Self { trim: Trim::default(), may_create: true, producer: None, new_id: NewId::Automatic };
        while let Some(word) = args.next() {
            let keyword = Keyword::new(word);
            match (keyword.as_bytes(), args.len()) {
                (b"nomkstream", _) => options.may_create = false,
                (b"idmp", 2..) | (b"idmpauto", 1..) => {
                    db.refuse_formerly(Formerly::PlainStreams)?;
                    if options.producer.is_some() {
                        return Err(StreamError::ProducerRepeated.into());
                    }
                    options.producer = Some(Producer::parse(keyword, args)?);
                }
                _ if options.trim.parse_option(keyword, args, db)? => (),
                _ => {
                    options.new_id = NewId::parse(word)?;
                    break;
                }
            }
        }
        if options.producer.is_some() && options.new_id != NewId::Automatic && !db.is_from_redis() {
            return Err(StreamError::ProducerWithExplicitId.into());
        }
        options.trim.check()?;
        if Argv::is_empty(args) || !args.len().is_multiple_of(2) {
            return Err(WireError::WrongArity("xadd"));
        }
        if options.new_id == NewId::Exact(StreamId::ZERO) {
            return Err(StreamError::IdZero.into());
        }
        Ok(options)
    }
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

fn xsetid(mut args: Argv<'_>, db: &mut DbMut<'_, '_>, reply: &mut Reply) -> Result<(), WireError> {
    let key = args.word()?;
    let last_id = parse_id(args.word()?)?;
    let mut entries_added = None;
    let mut max_deleted_id = StreamId::ZERO;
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
