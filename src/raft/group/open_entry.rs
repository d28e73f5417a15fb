//! The direct path: how the proposer writes in a group that keeps its log in memory and has only ever had one member.
//! Hot path.
//!
//! In such a group an entry is committed as soon as it exists, so the proposer applies and answers the chunks at once.
//! Passing an entry through openraft takes several times as long as a small write, so successive writes share an *open
//! entry*, which goes to openraft when the stamp changes or it is full. The log is still needed: a node that joins may
//! be sent it.
//!
//! * § The ops get the index, number, stamp and sequence number that a replay of the closed entry gives them.
//! * § The open entry is closed before any other entry is proposed, and before a learner is added
//!   (`Group::add_learner`). A snapshot claims only what openraft has handed over.
//! * § The path is shut while an entry is in flight on the ordinary path. Long work takes the ordinary path.

use std::pin::Pin;
use std::time::Duration;

use bytes::{Bytes, BytesMut};
use tokio::time::{Instant, Sleep};

use crate::raft::batch::{self, BATCH_BYTES_MAX, BatchHeader, BatchKind};
use crate::raft::group::proposer::{BATCH_OPS_MAX, Proposer};
use crate::raft::state_machine::EntryPlace;
use crate::raft::types::{Batch, Completion, LogId};

/// A larger batch is an entry by itself, which saves copying it.
const SHARED_BYTES_MAX: usize = 16 << 10;
/// An entry that gets no further ops is closed after at most this long.
const OPEN_MAX: Duration = Duration::from_millis(5);

/// An entry whose ops so far are applied, and which openraft does not have yet.
struct OpenEntry {
    log_id: LogId,
    header: BatchHeader,
    ops: BytesMut,
}

/// The proposer's open entry, and the timer that closes it.
#[derive(Default)]
pub(super) struct Opening {
    entry: Option<OpenEntry>,
    /// Kept across entries, because setting a timer may cost a system call.
    timer: Option<Pin<Box<Sleep>>>,
}

impl OpenEntry {
    fn takes(&self, header: &BatchHeader, ops: &[u8]) -> bool {
        (header.stamp, header.level) == (self.header.stamp, self.header.level)
            && self.header.count + header.count <= BATCH_OPS_MAX
            && self.ops.len() + ops.len() <= BATCH_BYTES_MAX
    }

    fn close(self) -> (LogId, Batch) {
        (self.log_id, batch::encode(&self.header, [&self.ops].iter()))
    }
}

impl Opening {
    fn add(&mut self, log_id: LogId, header: &BatchHeader, ops: &[u8]) {
        let empty = || OpenEntry { log_id, header: BatchHeader { count: 0, ..*header }, ops: BytesMut::new() };
        let entry = self.entry.get_or_insert_with(empty);
        entry.header.count += header.count;
        entry.ops.extend_from_slice(ops);
        self.timer.get_or_insert_with(|| Box::pin(tokio::time::sleep_until(Instant::now() + OPEN_MAX)));
    }

    /// Returns when the open entry, if there is one, should be closed. Cancel-safe.
    pub async fn expires(&mut self) {
        match &mut self.timer {
            Some(timer) => timer.as_mut().await,
            None => std::future::pending().await,
        }
        self.timer = None;
    }
}

impl Proposer {
    /// Applies and answers the pending `batch`, whose ops are `ops`, in the open entry or else in the entry `next`.
    /// Returns false if it has to take the ordinary path after all.
    pub(super) async fn write_directly(
        &mut self,
        next: LogId,
        header: &BatchHeader,
        batch: Batch,
        ops: &Bytes,
    ) -> bool {
        let has_trailer = batch.0.len() > batch::HEADER_BYTES + ops.len();
        let may_share = header.kind == BatchKind::Ops && !has_trailer && ops.len() <= SHARED_BYTES_MAX;
        let closed = self.take_entry_if(|open| !may_share || !open.takes(header, ops));
        let place = match &self.opening.entry {
            Some(open) => EntryPlace { log_id: open.log_id, seq: open.header.seq, first_op: open.header.count },
            None => EntryPlace { log_id: next, seq: header.seq, first_op: 0 },
        };
        // Apply first, so that the clients' replies are sent before openraft works on the closed entry.
        let is_applied = self.state.apply_directly(place, &batch);
        if let Some((log_id, closed)) = closed {
            self.log_applied(log_id, closed).await;
        }
        if is_applied && may_share {
            self.opening.add(place.log_id, header, ops);
        } else if is_applied {
            #[cfg(test)]
            self.state.witness(next, Some(&batch));
            self.log_applied(next, batch).await;
        }
        is_applied
    }

    /// Gives the open entry, if there is one, to openraft.
    pub(super) async fn close_entry(&mut self) {
        if let Some((log_id, batch)) = self.take_entry_if(|_| true) {
            self.log_applied(log_id, batch).await;
        }
    }

    fn take_entry_if(&mut self, must_close: impl FnOnce(&mut OpenEntry) -> bool) -> Option<(LogId, Batch)> {
        let (log_id, batch) = self.opening.entry.take_if(must_close)?.close();
        #[cfg(test)]
        self.state.witness(log_id, Some(&batch));
        Some((log_id, batch))
    }

    async fn log_applied(&self, log_id: LogId, batch: Batch) {
        self.record_entry(&batch);
        // Nobody waits for the result. An error means that openraft's core has stopped, and the node stops with it.
        let _ = self.raft.write(batch).with_leader(log_id.leader_id).responder(Completion::new(drop)).await;
    }
}
