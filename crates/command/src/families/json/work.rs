//! Limits the work of a command, and keeps long work away from locks and heartbeats. Hot path.
//!
//! What a path costs is known only by following it. So a command first runs under its bucket's lock with a small
//! allowance. If that runs out, the command starts again without the lock, and with the full allowance.
//!
//! § Whether a write fails for its work is replicated behaviour. Work is therefore counted by the document's content,
//! never by time or memory, and the charges cannot change within a feature level.

use std::sync::Arc;

use kvorum_keyspace::types::json::{DOCUMENT_BYTES_MAX, Document, Node};
use kvorum_protocol::{Reply, ReplyMeter};

use super::patterns::Patterns;
use crate::errors::{JsonError, WireError};
use crate::spec::{Db, DbMut, LOCKED_BYTES_MAX};

const WORK_BYTES_MAX: usize = 2 * DOCUMENT_BYTES_MAX;
/// What looking at a value costs beside its bytes.
pub const VISIT_BYTES: usize = 32;
/// Ordinary indentation makes a reply, with its compact form, at most this many times as large as its document.
const ORDINARY_REPLY_PER_BYTE: usize = 8;

/// Counts in bytes that are scanned or written.
#[derive(Debug)]
pub struct Work {
    spent_bytes: usize,
    bytes_max: usize,
    /// The part of the work that has put matches into lists, and the limit on it.
    listed_bytes: usize,
    listed_bytes_max: usize,
    /// Kept from one search to the next, so that a command with many keys pays for each pattern once.
    pub(super) patterns: Patterns,
    /// Set for a read that runs without its lock.
    reply_memory: Option<ReplyMemory>,
}

/// How the text of a large reply is counted before it is built.
#[derive(Debug)]
struct ReplyMemory {
    meter: Option<Arc<dyn ReplyMeter>>,
    built_bytes: usize,
    /// The memory of the documents that are read.
    source_bytes: usize,
}

/// How much of a document a write may touch, judged by its words alone.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Extent {
    /// About as much as the request holds.
    Request,
    /// One stored value per path, which may be large.
    Value,
    /// Any number of values, so the write may also add far more than the request holds.
    Search,
}

impl Work {
    pub fn new(bytes_max: usize) -> Self {
        Self {
            spent_bytes: 0,
            bytes_max,
            listed_bytes: 0,
            listed_bytes_max: usize::MAX,
            patterns: Patterns::default(),
            reply_memory: None,
        }
    }

    /// The full allowance, of which the lists of matches may take only a part.
    pub(super) fn listing_at_most(bytes: u64) -> Self {
        Self { listed_bytes_max: usize::try_from(bytes).unwrap_or(usize::MAX), ..Self::new(WORK_BYTES_MAX) }
    }

    pub(super) fn with_bytes_max(self, bytes_max: usize) -> Self {
        Self { bytes_max, ..self }
    }

    pub(super) fn spent_bytes(&self) -> usize {
        self.spent_bytes
    }

    pub(super) fn listed_bytes(&self) -> usize {
        self.listed_bytes
    }

    /// A buffer for a text of `bytes`. It can fail where the address space is limited.
    pub(super) fn buffer(bytes: usize) -> Result<Vec<u8>, JsonError> {
        let mut buffer = Vec::new();
        buffer.try_reserve_exact(bytes).map(|()| buffer).map_err(|_| JsonError::NoMemory)
    }

    /// Pays for putting a match into a list.
    pub(super) fn list(&mut self, bytes: usize) -> Result<(), JsonError> {
        self.listed_bytes += bytes;
        if self.listed_bytes <= self.listed_bytes_max { self.spend(bytes) } else { Err(JsonError::TooMuchWork) }
    }

    /// Before a list of matches doubles: an error if a long read has no memory for that.
    pub(super) fn check_scratch(&self, bytes: usize) -> Result<(), JsonError> {
        let meter = self.reply_memory.as_ref().and_then(|available| available.meter.as_ref());
        if bytes <= LOCKED_BYTES_MAX || meter.is_none_or(|meter| meter.add(bytes)) {
            Ok(())
        } else {
            Err(JsonError::NoMemory)
        }
    }

    /// Before a long read builds a text: counts it under `maxmemory-clients`, and returns its length. `measure` gets
    /// the work that is left, and fails if the text is longer. A short read builds without measuring.
    ///
    /// § A reply that the node has memory for gets through, unless it is above the clients' limit only because it
    /// repeats or pads its source.
    pub(super) fn admit_text(
        &mut self,
        measure: impl FnOnce(&mut Self, usize) -> Result<usize, JsonError>,
    ) -> Result<usize, JsonError> {
        let left_bytes = self.bytes_max.saturating_sub(self.spent_bytes);
        let bytes = if self.reply_memory.is_some() { measure(self, left_bytes)? } else { 0 };
        let Some(ReplyMemory { meter, built_bytes, source_bytes }) = &mut self.reply_memory else { return Ok(0) };
        *built_bytes += bytes;
        let Some(meter) = meter else { return Ok(bytes) };
        if *built_bytes > meter.bytes_max().max(*source_bytes * ORDINARY_REPLY_PER_BYTE) {
            return Err(JsonError::ReplyTooLarge);
        }
        if meter.add(bytes) { Ok(bytes) } else { Err(JsonError::NoMemory) }
    }

    pub fn spend(&mut self, bytes: usize) -> Result<(), JsonError> {
        self.spent_bytes = self.spent_bytes.saturating_add(bytes);
        if self.spent_bytes <= self.bytes_max { Ok(()) } else { Err(JsonError::TooMuchWork) }
    }

    pub(super) fn refund(&mut self, bytes: usize) {
        self.spent_bytes = self.spent_bytes.saturating_sub(bytes);
    }

    /// Pays for reading a scalar, or for finding a child of a container.
    pub fn visit(&mut self, node: Node<'_>) -> Result<(), JsonError> {
        self.spend(VISIT_BYTES + node.scanned_bytes())
    }

    /// Pays for a walk over the whole value, and returns the length of its text.
    pub fn measure(&mut self, node: Node<'_>) -> Result<usize, JsonError> {
        let before = self.spent_bytes;
        node.write(&mut |piece| self.spend(piece.len())).map(|()| self.spent_bytes - before)
    }

    pub fn append(&mut self, piece: &[u8], out: &mut Vec<u8>) -> Result<(), JsonError> {
        self.spend(piece.len()).map(|()| out.extend_from_slice(piece))
    }
}

impl Extent {
    /// `words` are the command's arguments. A name with odd characters may pass for a search, which costs only speed.
    pub fn of<'a>(command: &str, mut words: impl Iterator<Item = &'a [u8]>) -> Self {
        match (command, words.nth(1).unwrap_or(b"$")) {
            (_, path) if may_search(path) => Self::Search,
            ("json.mset", _) if words.by_ref().skip(2).step_by(3).any(may_search) => Self::Search,
            ("json.arrpop", _) if words.any(may_search) => Self::Search,
            ("json.set" | "json.del" | "json.forget", b"$" | b".")
            | ("json.numincrby" | "json.nummultby" | "json.numpowby" | "json.toggle", _)
            | ("json.arrappend" | "json.arrinsert", _) => Self::Request,
            (_, _) => Self::Value,
        }
    }
}

/// Whether the path may match more than one value.
pub(super) fn may_search(path: &[u8]) -> bool {
    let path = &path[..path.len().min(super::PATH_BYTES_MAX)];
    path.iter().any(|byte| matches!(byte, b'*' | b'?' | b':' | b',')) || path.windows(2).any(|two| two == b"..")
}

pub fn document(db: &mut Db<'_>, key: &[u8]) -> Result<Option<Document>, JsonError> {
    db.get_with_due(key).map_err(|_| JsonError::KeyType)
}

/// Lets `answer` write the reply of a read. Its documents must have been fetched.
pub fn read(
    db: &mut Db<'_>,
    reply: &mut Reply,
    answer: impl Fn(&mut Work, &mut Reply) -> Result<(), JsonError>,
) -> Result<(), WireError> {
    let mark = reply.len();
    match answer(&mut Work::new(LOCKED_BYTES_MAX), reply) {
        Err(JsonError::TooMuchWork) => {
            reply.truncate(mark);
            db.work(WORK_BYTES_MAX)?;
            // In a transaction, the replies of the commands ahead are held too.
            let available =
                ReplyMemory { meter: reply.meter(), built_bytes: reply.total_len(), source_bytes: db.found_bytes() };
            Ok(answer(&mut Work { reply_memory: Some(available), ..Work::new(WORK_BYTES_MAX) }, reply)?)
        }
        result => Ok(result?),
    }
}

/// Runs the part of a write that changes nothing yet. Returns its result and its work.
pub fn prepare<T>(
    db: &mut DbMut<'_, '_>,
    attempt: impl Fn(&mut Work) -> Result<T, JsonError>,
) -> Result<(T, usize), JsonError> {
    let run = |mut work| attempt(&mut work).map(|result| (result, work.spent_bytes));
    match run(Work::new(LOCKED_BYTES_MAX)) {
        Err(JsonError::TooMuchWork) => db.compute(2 * LOCKED_BYTES_MAX, || run(Work::new(WORK_BYTES_MAX))),
        result => result,
    }
}
