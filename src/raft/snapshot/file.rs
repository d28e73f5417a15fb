//! A snapshot as openraft passes it about: a file, never bytes in memory, and the entries that are sent behind it.

use std::io;
use std::path::PathBuf;

use bytes::BytesMut;
use openraft::EntryPayload;

use crate::raft::blocking::blocking;
use crate::raft::log::GroupLog;
use crate::raft::snapshot::in_memory::InMemory;
use crate::raft::snapshot::io::{put_block, put_end};
use crate::raft::types::{Entry, LogId};

/// More than an entry takes in a block beside its ops.
const ENTRY_HEAD_BYTES_MAX: usize = 128;

/// The `SnapshotData` of both state machines.
///
/// Sent, it is read in pieces by the transport. Received, it names a temporary file that the state machine renames away
/// while it installs it; what is still at `path` after `install_full_snapshot` returned is deleted by the transport.
#[derive(Debug, Clone)]
pub struct SnapshotFile {
    pub path: PathBuf,
    /// Bytes.
    pub len: u64,
    /// Go with a file that is sent: see `GroupMachine::with_entries`.
    pub behind: Option<EntriesBehind>,
    /// Takes the place of all the other fields, with `--storage memory`.
    pub in_memory: Option<InMemory>,
}

impl SnapshotFile {
    pub fn new(path: PathBuf, len: u64) -> Self {
        Self { path, len, behind: None, in_memory: None }
    }

    pub(in crate::raft) fn of_memory(content: InMemory) -> Self {
        Self { in_memory: Some(content), ..Self::new(PathBuf::new(), 0) }
    }
}

/// Entries of the sender's log, as another part of the file.
#[derive(Debug, Clone)]
pub struct EntriesBehind {
    log: GroupLog,
    next: u64,
    last: u64,
    blocks: u32,
}

impl EntriesBehind {
    /// Those behind `after` up to `last`, which are applied.
    pub fn new(log: GroupLog, after: Option<LogId>, last: LogId) -> Self {
        Self { log, next: after.map_or(0, |after| after.index + 1), last: last.index, blocks: 0 }
    }

    /// Index of the entry before them.
    pub fn after(&self) -> u64 {
        self.next.saturating_sub(1)
    }

    /// About how many they are.
    pub fn bytes(&self) -> u64 {
        self.log.bytes_from(self.next)
    }

    /// The next bytes of that part; `None` at its end. An error if the log has let go of an entry.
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
        // Allocated by this thread: each blocking thread would keep megabytes of such buffers for itself.
        out.reserve(entries.iter().map(encoded_bytes_max).sum());
        self.next += entries.len() as u64;
        self.blocks += 1;
        let log = self.log.clone();
        // One may have 512 MB, and this thread has heartbeats to send.
        let encode = move || {
            put_block(&mut out, |out| log.encode(&entries, out));
            out
        };
        blocking(encode).await.map(Some)
    }
}

/// A membership may take more, for which the buffer grows.
fn encoded_bytes_max(entry: &Entry) -> usize {
    match &entry.payload {
        EntryPayload::Normal(batch) => ENTRY_HEAD_BYTES_MAX + batch.0.len(),
        EntryPayload::Blank | EntryPayload::Membership(_) => ENTRY_HEAD_BYTES_MAX,
    }
}
