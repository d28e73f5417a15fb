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

use bytes::BytesMut;
use kvorum_raft::batch::{self, BATCH_BYTES_MAX, BatchHeader, BatchKind};
use kvorum_raft::{Batch, LogId};
use tokio::time::{Instant, Sleep};

use crate::proposer::collect::BATCH_OPS_MAX;
use crate::state_machine::EntryPlace;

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
pub struct Opening {
    entry: Option<OpenEntry>,
    /// Kept across entries, because setting a timer may cost a system call.
    timer: Option<Pin<Box<Sleep>>>,
}

impl Opening {
    /// Whether a batch with these ops may share an entry with others.
    pub fn may_share(header: &BatchHeader, batch: &Batch, ops: &[u8]) -> bool {
        let has_trailer = batch.0.len() > batch::HEADER_BYTES + ops.len() + batch::bytes_behind_ops(header, &[]);
        // § A former source follows from the entry behind a promotion, which is durable.
        header.kind == BatchKind::Ops && !header.durable && !has_trailer && ops.len() <= SHARED_BYTES_MAX
    }

    /// Whether an entry is open, and has space for these ops.
    pub fn takes(&self, header: &BatchHeader, ops: &[u8]) -> bool {
        self.entry.as_ref().is_some_and(|open| {
            (header.stamp, header.level) == (open.header.stamp, open.header.level)
                && header.calibration == open.header.calibration
                && open.header.count + header.count <= BATCH_OPS_MAX
                && open.ops.len() + ops.len() <= BATCH_BYTES_MAX
        })
    }

    /// Where the next ops go: into the open entry, or else into the entry `next`, which has this header.
    pub fn place(&self, next: LogId, header: &BatchHeader) -> EntryPlace {
        match &self.entry {
            Some(open) => EntryPlace { log_id: open.log_id, seq: open.header.seq, first_op: open.header.count },
            None => EntryPlace { log_id: next, seq: header.seq, first_op: 0 },
        }
    }

    pub fn close(&mut self) -> Option<(LogId, Batch)> {
        self.entry.take().map(|open| (open.log_id, batch::encode(&open.header, [&open.ops].iter())))
    }

    pub fn add(&mut self, log_id: LogId, header: &BatchHeader, ops: &[u8]) {
        let empty = || OpenEntry { log_id, header: BatchHeader { count: 0, ..*header }, ops: BytesMut::new() };
        let entry = self.entry.get_or_insert_with(empty);
        debug_assert_eq!(entry.log_id, log_id, "the ops were applied in another entry");
        debug_assert_eq!(entry.header.stamp, header.stamp, "a replay would give the ops another stamp");
        debug_assert_eq!(entry.header.level, header.level, "a replay would give the ops another level");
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
