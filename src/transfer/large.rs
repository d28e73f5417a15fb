//! Loads a large value with many small commands.
//!
//! § Clients never see a part of the value. It is built under a temporary key in the same key slot, measured, and then
//! renamed. Commands such as RPUSH must not run twice, so after a lost reply the work starts again under a new
//! temporary key. That key expires by itself if the import is killed.

use super::check::Existing;
use super::error::TransferError;
use super::pieces::{PIECE_BYTES_MAX, PIECE_WORDS_MAX, send_document, send_filter};
use super::target::{Batch, Outcome, Target};
use crate::keyspace::types::hash::Hash;
use crate::keyspace::types::json::Document;
use crate::keyspace::types::list::List;
use crate::keyspace::types::set::Set;
use crate::keyspace::types::stream::{Figures, Stream, StreamId};
use crate::keyspace::types::zset::SortedSet;
use crate::keyspace::{AnyValue, Collection, ValueType};
use crate::protocol::Frame;
use crate::random;
use crate::rdb::file::{StoredKey, payload_of};
use crate::slot::KeySlot;

const ATTEMPTS_MAX: usize = 8;
const TEMPORARY_KEY_SECONDS: &[u8] = b"600";

pub enum Loaded {
    Written,
    Kept,
}

/// One attempt to build the value.
struct Draft<'a> {
    key: &'a StoredKey,
    temporary_key: String,
    target: &'a mut Target,
    batch: Batch,
}

enum Setback {
    /// Another attempt may succeed.
    Interrupted,
    Failed(TransferError),
}

pub fn load_large(
    key: &StoredKey,
    mut value: AnyValue,
    existing: Existing,
    target: &mut Target,
) -> Result<Loaded, TransferError> {
    let key_slot = KeySlot::of_key(&key.name);
    let tag = (0..u32::MAX).map(|number| number.to_string()).find(|tag| KeySlot::of_key(tag.as_bytes()) == key_slot);
    let tag = tag.expect("every key slot has a number that hashes to it");
    let mut setback = TransferError::LargeKey(key.name.clone());
    for attempt in 0..ATTEMPTS_MAX {
        if existing != Existing::Replace
            && target.call(key.database, &[b"EXISTS", &key.name])?.reply == Ok(Frame::Integer(1))
        {
            return Ok(if attempt == 0 { Loaded::Kept } else { Loaded::Written });
        }
        let now = target.time()?;
        let mut has_expired = key.expire_at.is_some_and(|at| at <= now);
        if let AnyValue::Collection(collection) = &mut value {
            collection.remove_due(now);
            has_expired |= collection.is_empty();
        }
        if has_expired {
            // As RESTORE does with a value that has expired on its way.
            if existing == Existing::Replace {
                target.call(key.database, &[b"UNLINK", &key.name])?;
            }
            return Ok(Loaded::Written);
        }
        let temporary_key = format!("kvorum-import:{{{tag}}}:{:016x}", random::draw_u64());
        let mut draft = Draft { key, temporary_key, target, batch: Batch::default() };
        let result = draft.build(value.clone()).and_then(|()| draft.publish(existing));
        if !matches!(result, Ok(Loaded::Written) | Err(Setback::Failed(TransferError::Unavailable(_)))) {
            draft.target.call(key.database, &[b"UNLINK", draft.temporary_key.as_bytes()])?;
        }
        match result {
            Ok(loaded) => return Ok(loaded),
            Err(Setback::Interrupted) => (),
            // An eviction, or commands that a redirection has reordered, can cause such an error once.
            Err(Setback::Failed(TransferError::KeyRefused { key, message })) if message.starts_with("ERR ") => {
                setback = TransferError::KeyRefused { key, message };
            }
            Err(Setback::Failed(error)) => return Err(error),
        }
    }
    Err(setback)
}

impl Draft<'_> {
    fn build(&mut self, value: AnyValue) -> Result<(), Setback> {
        match value {
            AnyValue::Collection(collection) => self.build_collection(collection),
            AnyValue::String(string) => {
                for piece in string.to_bytes().chunks(PIECE_BYTES_MAX) {
                    self.queue(b"APPEND", &[piece])?;
                    self.flush()?;
                }
                self.measure(b"STRLEN", string.len())
            }
        }
    }

    fn build_collection(&mut self, collection: Collection) -> Result<(), Setback> {
        match collection.value_type() {
            ValueType::String => unreachable!("a string is no collection"),
            ValueType::List => self.fill(b"RPUSH", List::from(collection).iter().map(|item| [item.to_vec()]), b"LLEN"),
            ValueType::Set => self.fill(b"SADD", Set::from(collection).iter().map(|item| [item.to_vec()]), b"SCARD"),
            ValueType::SortedSet => {
                let zset = SortedSet::from(collection);
                let members = zset.iter().map(|(member, score)| [format!("{score:e}").into_bytes(), member.to_vec()]);
                self.fill(b"ZADD", members, b"ZCARD")
            }
            ValueType::Hash => {
                let hash = Hash::from(collection);
                self.fill(b"HSET", hash.iter().map(|field| [field.name.to_vec(), field.value.to_vec()]), b"HLEN")?;
                for (name, at) in hash.iter().filter_map(|field| Some((field.name, field.expire_at?))) {
                    self.queue(b"HPEXPIREAT", &[at.as_ms().to_string().as_bytes(), b"FIELDS", b"1", name])?;
                }
                self.flush()
            }
            ValueType::Stream => self.build_stream(collection),
            ValueType::Json => {
                let (key, document) = (self.temporary_key.clone(), Document::from(collection));
                send_document(key.as_bytes(), document.root(), &mut |command, words| self.send(command, words))
            }
            ValueType::Bloom => send_filter(&collection.into(), &mut |command, words| self.send(command, words)),
        }
    }

    /// Restores the consumer groups in an empty stream first, since no other command sets all that they hold.
    fn build_stream(&mut self, collection: Collection) -> Result<(), Setback> {
        let (stream, mut groups) = (Stream::from(collection.clone()), Stream::from(collection));
        groups.remove_first(stream.len());
        groups.set_figures(Figures { last_id: StreamId::ZERO, max_deleted_id: StreamId::ZERO, entries_added: 0 });
        self.queue(b"RESTORE", &[b"0", &payload_of(AnyValue::Collection(groups.into()))])?;
        self.flush()?;
        for entry in stream.entries(0..stream.len()) {
            let id = entry.id.to_string();
            let fields = entry.fields().flat_map(<[_; 2]>::from);
            self.queue(b"XADD", &[b"NOMKSTREAM", id.as_bytes()].into_iter().chain(fields).collect::<Vec<_>>())?;
        }
        self.flush()?;
        let Figures { last_id, max_deleted_id, entries_added } = stream.figures();
        let figures = format!("{last_id} ENTRIESADDED {entries_added} MAXDELETEDID {max_deleted_id}");
        self.call(b"XSETID", &figures.split(' ').map(str::as_bytes).collect::<Vec<_>>())?;
        self.measure(b"XLEN", stream.len())
    }

    /// Adds the elements with one command at a time, which keeps them in order.
    fn fill<const N: usize>(
        &mut self,
        add_command: &[u8],
        elements: impl Iterator<Item = [Vec<u8>; N]>,
        length_command: &[u8],
    ) -> Result<(), Setback> {
        let (mut elements, mut count) = (elements.peekable(), 0);
        while elements.peek().is_some() {
            let (mut words, mut bytes) = (Vec::new(), 0);
            while let Some(element) = elements.next_if(|_| bytes < PIECE_BYTES_MAX && words.len() < PIECE_WORDS_MAX) {
                bytes += element.iter().map(Vec::len).sum::<usize>();
                words.extend(element);
                count += 1;
            }
            self.send(add_command, &words)?;
        }
        self.measure(length_command, count)
    }

    /// § The temporary key may have been evicted and created again, without its first elements.
    fn measure(&mut self, command: &[u8], expected: usize) -> Result<(), Setback> {
        if self.call(command, &[])? == Frame::Integer(expected as i64) { Ok(()) } else { Err(Setback::Interrupted) }
    }

    fn publish(&mut self, existing: Existing) -> Result<Loaded, Setback> {
        let key = self.key;
        match key.expire_at {
            Some(at) => self.call(b"PEXPIREAT", &[at.as_ms().to_string().as_bytes()])?,
            None => self.call(b"PERSIST", &[])?,
        };
        let reply = self.call(if existing == Existing::Replace { b"RENAME" } else { b"RENAMENX" }, &[&key.name])?;
        Ok(if reply == Frame::Integer(0) { Loaded::Kept } else { Loaded::Written })
    }

    fn send(&mut self, command: &[u8], arguments: &[Vec<u8>]) -> Result<(), Setback> {
        self.queue(command, &arguments.iter().map(Vec::as_slice).collect::<Vec<_>>())?;
        self.flush()
    }

    fn queue(&mut self, command: &[u8], arguments: &[&[u8]]) -> Result<(), Setback> {
        self.batch.push(self.key.database, &[&[command, self.temporary_key.as_bytes()], arguments].concat());
        if self.batch.is_full() { self.flush() } else { Ok(()) }
    }

    fn flush(&mut self) -> Result<(), Setback> {
        self.batch.push(self.key.database, &[b"EXPIRE", self.temporary_key.as_bytes(), TEMPORARY_KEY_SECONDS]);
        let outcomes = self.target.run(&mut self.batch).map_err(Setback::Failed)?;
        outcomes.into_iter().try_for_each(|outcome| self.accept(outcome).map(drop))
    }

    fn call(&mut self, command: &[u8], arguments: &[&[u8]]) -> Result<Frame, Setback> {
        let words = [&[command, self.temporary_key.as_bytes()], arguments].concat();
        let outcome = self.target.call(self.key.database, &words).map_err(Setback::Failed)?;
        self.accept(outcome)
    }

    fn accept(&self, outcome: Outcome) -> Result<Frame, Setback> {
        if outcome.is_repeat {
            return Err(Setback::Interrupted);
        }
        outcome
            .reply
            .map_err(|message| Setback::Failed(TransferError::KeyRefused { key: self.key.name.clone(), message }))
    }
}
