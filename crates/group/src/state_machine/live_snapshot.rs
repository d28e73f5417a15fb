//! Snapshots of a group with `--storage memory`.
//!
//! Such a group keeps no snapshot. Building one only tells the log how far it may be purged. A follower that needs a
//! snapshot is sent the state itself, as of the entry that was applied when sending began; writers meanwhile save the
//! records that they replace (`keyspace/transfer/capture.rs`). `refill.rs` is the follower's side.

use std::collections::VecDeque;
use std::io;

use bytes::BytesMut;
use kvorum_keyspace::{BucketExport, ReadAhead};
use kvorum_raft::log::GroupLog;
use kvorum_raft::snapshot::{
    EntriesBehind, GroupSnapshot, InMemory, LiveOutput, SnapshotFile, put_block, put_end, put_magic,
};
use kvorum_raft::{SnapshotMeta, blocking};
use kvorum_runtime::ledger::TransferReservation;

use crate::state_machine::group_state::GroupState;
use crate::state_machine::snapshot::Head;

/// Encoding pauses at this size until the receiver has taken the piece.
const PIECE_BYTES: usize = 256 << 10;
/// The block that fills a piece is usually no larger than a piece.
const OUT_BYTES: usize = 2 * PIECE_BYTES;
/// Most buckets are small or empty, so several go to the encoding thread together.
const EXPORTS_AT_ONCE: usize = 64;

/// The state as it is now. To be called between two entries.
pub fn current(state: &GroupState) -> GroupSnapshot {
    let applied = state.applied();
    let meta = SnapshotMeta { last_log_id: applied.log_id, last_membership: applied.membership };
    GroupSnapshot { meta, snapshot: SnapshotFile::of_memory(InMemory) }
}

pub(super) async fn write(state: &GroupState, log: &GroupLog, output: LiveOutput) -> io::Result<()> {
    let installs = state.progress.installs();
    // § A deposed leader may itself be sent a snapshot, which replaces the data under the capture.
    let check = || match installs.is_multiple_of(2) && state.progress.installs() == installs {
        true => Ok(()),
        false => Err(io::Error::other("the replica has dropped its keys meanwhile")),
    };
    let (head, mut capture) = {
        // § Capture between two entries, so that no bucket is ahead of the snapshot's last entry.
        let _turn = state.apply_turn.acquire().await.map_err(io::Error::other)?;
        (Head::capture(state), state.keyspace.begin_snapshot_of_now())
    };
    let mut reservation =
        TransferReservation::new(&state.apply_memory.ledger, state.keyspace.counters().keys, state.used_bytes());
    let closed = || io::Error::from(io::ErrorKind::BrokenPipe);
    output.meta.send(head.meta()).map_err(|_| closed())?;
    let needed = output.needed.await.map_err(|_| closed())?;
    let mut encoder = Encoder::default();
    put_magic(&mut encoder.out, state.present_level());
    encoder.put(&head.encode()?);
    loop {
        let exports = capture.by_ref().take(EXPORTS_AT_ONCE - encoder.exports.len());
        let mut key_count = 0;
        encoder.exports.extend(exports.inspect(|export| key_count += export.key_count()));
        reservation.advance(key_count, capture.kept_bytes());
        check()?;
        if encoder.exports.is_empty() && encoder.ahead.is_empty() && encoder.begun.is_none() {
            break;
        }
        // Allocate on this thread. Otherwise each blocking thread would retain megabytes of such buffers.
        if encoder.out.capacity() < OUT_BYTES {
            encoder.out.reserve(OUT_BYTES - encoder.out.len());
        }
        encoder.block.reserve(PIECE_BYTES);
        // Encode on another thread: one value may have 512 MB, and this thread has heartbeats to send.
        encoder = blocking(move || encoder.encode()).await?;
        if encoder.out.len() >= PIECE_BYTES {
            output.pieces.send(std::mem::take(&mut encoder.out)).await.map_err(|_| closed())?;
        }
    }
    put_end(&mut encoder.out, encoder.block_count);
    output.pieces.send(encoder.out).await.map_err(|_| closed())?;
    // § A leader that has not committed yet may have applied less than the follower had. The entries in between are
    // committed, so this log has them.
    if let Some(needed) = needed.filter(|_| needed > head.last_log_id) {
        let mut behind = EntriesBehind::new(log.clone(), head.last_log_id, needed);
        while let Some(piece) = behind.read().await? {
            output.pieces.send(piece).await.map_err(|_| closed())?;
        }
    }
    Ok(())
}

#[derive(Default)]
struct Encoder {
    exports: VecDeque<BucketExport>,
    ahead: ReadAhead,
    begun: Option<BucketExport>,
    block: Vec<u8>,
    out: BytesMut,
    block_count: u32,
}

impl Encoder {
    /// Encodes exports until there are none left or a piece is full.
    fn encode(mut self) -> Self {
        let mut block = std::mem::take(&mut self.block);
        while self.out.len() < PIECE_BYTES {
            let next =
                || Some(self.ahead.next_of(&mut std::iter::from_fn(|| self.exports.pop_front()))?.with_string_parts());
            let Some(mut export) = self.begun.take().or_else(next) else { break };
            if export.encode_into(&mut block) {
                self.put(&block);
                block.clear();
                self.begun = Some(export);
            }
        }
        Self { block, ..self }
    }

    /// An empty block would read as the end mark.
    fn put(&mut self, block: &[u8]) {
        if !block.is_empty() {
            put_block(&mut self.out, |out| out.extend_from_slice(block));
            self.block_count += 1;
        }
    }
}
