//! The snapshot handle that openraft passes around: a file and the log entries to be sent after it, or, with
//! `--storage memory`, a snapshot in memory.

use std::io;
use std::path::PathBuf;
use std::sync::Arc;

use bytes::BytesMut;
use openraft::EntryPayload;

use crate::blocking::blocking;
use crate::log::{DiskFile, GroupLog};
use crate::snapshot::in_memory::InMemory;
use crate::snapshot::io::{put_block, put_end};
use crate::types::{Entry, LogId};

/// An upper bound on the bytes that an entry takes in a block, in addition to its ops.
const ENTRY_HEAD_BYTES_MAX: usize = 128;

/// The `SnapshotData` of both state machines.
///
/// On the sender, the transport reads the file in pieces. On the receiver, `path` is a temporary file that the state
/// machine renames when it installs the snapshot. If the file is still at `path` after `install_full_snapshot` has
/// returned, the transport deletes it.
#[derive(Debug, Clone)]
pub struct SnapshotFile {
    pub path: PathBuf,
    /// The file's length in bytes.
    pub len: u64,
    /// On the receiver, the file itself. Another program may delete its name before the install begins.
    pub received: Option<OpenFile>,
    /// The log entries to send after the file: see `GroupMachine::with_entries`.
    pub behind: Option<EntriesBehind>,
    /// Takes the place of all the other fields, with `--storage memory`.
    pub in_memory: Option<InMemory>,
}

#[derive(Clone)]
pub struct OpenFile(pub(super) Arc<dyn DiskFile>);

impl std::fmt::Debug for OpenFile {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.write_str("OpenFile")
    }
}

impl SnapshotFile {
    pub fn new(path: PathBuf, len: u64) -> Self {
        Self { path, len, received: None, behind: None, in_memory: None }
    }

    pub fn of_received(path: PathBuf, len: u64, file: Arc<dyn DiskFile>) -> Self {
        Self { received: Some(OpenFile(file)), ..Self::new(path, len) }
    }

    pub fn of_memory(content: InMemory) -> Self {
        Self { in_memory: Some(content), ..Self::new(PathBuf::new(), 0) }
    }
}

/// Entries of the sender's log, encoded as an additional part of the snapshot file.
#[derive(Debug, Clone)]
pub struct EntriesBehind {
    log: GroupLog,
    next: u64,
    last: u64,
    blocks: u32,
}

impl EntriesBehind {
    /// The entries from just after `after` through `last`. They must all be applied.
    pub fn new(log: GroupLog, after: Option<LogId>, last: LogId) -> Self {
        Self { log, next: after.map_or(0, |after| after.index + 1), last: last.index, blocks: 0 }
    }

    /// The index of the entry before the first unread one.
    pub(crate) fn after(&self) -> u64 {
        self.next.saturating_sub(1)
    }

    /// The approximate size of the unread entries.
    pub(crate) fn bytes(&self) -> u64 {
        self.log.bytes_from(self.next)
    }

    /// Returns the next bytes of the part, or `None` at its end. Fails if an entry has been purged.
    pub async fn read(&mut self) -> io::Result<Option<BytesMut>> {
        let mut out = BytesMut::new();
        if self.next > self.last {
            let blocks = std::mem::take(&mut self.blocks);
            put_end(&mut out, blocks);
            return Ok((blocks > 0).then_some(out));
        }
        let entries = self.log.entries(self.next, self.last + 1).await?;
        if entries.is_empty() {
            return Err(io::Error::other("an applied entry is missing from the log"));
        }
        // Allocate on this thread. Otherwise each blocking thread would retain megabytes of such buffers.
        out.reserve(entries.iter().map(encoded_bytes_max).sum());
        self.next += entries.len() as u64;
        self.blocks += 1;
        let log = self.log.clone();
        // Encode on a blocking thread: an entry may have 512 MB, and this thread has heartbeats to send.
        let encode = move || {
            put_block(&mut out, |out| log.encode(&entries, out));
            out
        };
        blocking(encode).await.map(Some)
    }
}

/// An upper bound on an entry's encoded size. A membership may exceed it, and the buffer then grows.
fn encoded_bytes_max(entry: &Entry) -> usize {
    match &entry.payload {
        EntryPayload::Normal(batch) => ENTRY_HEAD_BYTES_MAX + batch.0.len(),
        EntryPayload::Blank | EntryPayload::Membership(_) => ENTRY_HEAD_BYTES_MAX,
    }
}
