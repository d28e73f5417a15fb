//! The committed entries on their way from the log to a state machine. Hot path.
//!
//! § openraft collects all entries of an apply in memory first. After a start that is the whole log, whose payloads may
//! be far larger than the node's memory. So openraft is given a *stub* for each entry with a batch: its log id and an
//! empty batch. The state machine reads the real entries through [`Committed`], a few at a time.

use std::io;

use futures_util::{Stream, StreamExt};
use openraft::EntryPayload;
use openraft::storage::EntryResponder;

use crate::log::place::Found;
use crate::log::store::{GroupLog, READ_BYTES_MAX, read};
use crate::types::{Batch, Entry, LogId, TypeConfig};

/// The entries of one apply, with each stub replaced by the entry in the log.
pub struct Committed<S> {
    log: GroupLog,
    stubs: S,
    /// The rest of the last read.
    read: std::vec::IntoIter<Entry>,
}

impl<S: Stream<Item = io::Result<EntryResponder<TypeConfig>>> + Unpin> Committed<S> {
    pub fn new(log: GroupLog, stubs: S) -> Self {
        Self { log, stubs, read: Vec::new().into_iter() }
    }

    pub async fn next(&mut self) -> io::Result<Option<EntryResponder<TypeConfig>>> {
        self.next_within_memory(|_, _| std::future::ready(Ok(Some(())))).await
    }

    /// Awaits `reserve` before a large entry is read from disk, and holds its result during the read. If that is
    /// `None`, the entry stays a stub.
    pub async fn next_within_memory<T, F: Future<Output = io::Result<Option<T>>>>(
        &mut self,
        reserve: impl FnOnce(LogId, u64) -> F,
    ) -> io::Result<Option<EntryResponder<TypeConfig>>> {
        let Some((entry, responder)) = self.stubs.next().await.transpose()? else { return Ok(None) };
        let is_stub = matches!(&entry.payload, EntryPayload::Normal(batch) if batch.0.is_empty());
        Ok(Some((if is_stub { self.load(entry.log_id, reserve).await? } else { entry }, responder)))
    }

    async fn load<T, F: Future<Output = io::Result<Option<T>>>>(
        &mut self,
        log_id: LogId,
        reserve: impl FnOnce(LogId, u64) -> F,
    ) -> io::Result<Entry> {
        if let Some(entry) = self.read.find(|entry| entry.log_id == log_id) {
            return Ok(entry);
        }
        // Read no further than this apply goes, because later entries may not be committed.
        let end = log_id.index + 1 + self.stubs.size_hint().0 as u64;
        let found = self.log.places(log_id.index, end)?;
        let _reserved = match found[..] {
            [Found::Away { length, .. }] if length as u64 > READ_BYTES_MAX => {
                match reserve(log_id, length as u64).await? {
                    None => return Ok(Entry { log_id, payload: EntryPayload::Normal(Batch::default()) }),
                    reserve => reserve,
                }
            }
            _ => None,
        };
        let entries = read(found).await?;
        self.log.tail.lock().applied_end = log_id.index + entries.len() as u64;
        self.read = entries.into_iter();
        let missing = || io::Error::other(format!("the committed entry {log_id} is not in the log"));
        self.read.next().filter(|entry| entry.log_id == log_id).ok_or_else(missing)
    }
}

/// The entry as openraft gets it. Blank entries and memberships pass as they are, unless they must be read
/// from disk.
pub(super) fn stub(found: Found) -> Entry {
    match found {
        Found::Here(entry) if !matches!(entry.payload, EntryPayload::Normal(_)) => entry,
        Found::Here(Entry { log_id, .. }) | Found::Away { log_id, .. } => {
            Entry { log_id, payload: EntryPayload::Normal(Batch::default()) }
        }
    }
}
