//! Snapshots of a group with `--storage memory`.
//!
//! Such a group keeps no snapshot. Building one only tells the log how far it may be purged. A follower that needs a
//! snapshot is sent the state itself, as of the entry that was applied when sending began; writers meanwhile save the
//! records that they replace (`keyspace/transfer/capture.rs`).

use std::collections::VecDeque;
use std::io;
use std::path::Path;
use std::sync::Arc;
use std::sync::atomic::Ordering;

use bytes::BytesMut;
use futures_util::FutureExt;

use crate::keyspace::BucketExport;
use crate::raft::blocking::blocking;
use crate::raft::snapshot::{
    GroupSnapshot, InMemory, LiveOutput, Received, SnapshotFile, SnapshotReader, put_block, put_end, put_magic,
};
use crate::raft::state_machine::group_state::GroupState;
use crate::raft::state_machine::snapshot::{Head, replace_state};
use crate::raft::types::SnapshotMeta;

/// Encoding pauses at this size until the receiver has taken the piece.
const PIECE_BYTES: usize = 256 << 10;
/// Most buckets are small or empty, so several go to the encoding thread together.
const EXPORTS_AT_ONCE: usize = 64;

/// The state as it is now. To be called between two entries.
pub fn current(state: &Arc<GroupState>) -> GroupSnapshot {
    let applied = state.applied();
    let meta = SnapshotMeta { last_log_id: applied.log_id, last_membership: applied.membership };
    let state = state.clone();
    let live = InMemory::Live(Arc::new(move |output| write(state.clone(), output).boxed()));
    GroupSnapshot { meta, snapshot: SnapshotFile::of_memory(live) }
}

pub async fn install(state: &Arc<GroupState>, received: Received) -> io::Result<()> {
    replace_state(state, || SnapshotReader::new(Box::new(received), Path::new("from the leader"))).await?;
    tracing::info!(group = %state.id, keys = state.keyspace.counters().keys, "installed a snapshot");
    Ok(())
}

async fn write(state: Arc<GroupState>, output: LiveOutput) -> io::Result<()> {
    let installs = state.progress.installs();
    let (head, mut capture) = {
        // § Capture between two entries, so that no bucket is ahead of the snapshot's last entry.
        let _turn = state.apply_turn.acquire().await.map_err(io::Error::other)?;
        (Head::capture(&state), state.keyspace.begin_snapshot_of_now())
    };
    let closed = || io::Error::from(io::ErrorKind::BrokenPipe);
    output.meta.send(head.meta()).map_err(|_| closed())?;
    let mut encoder = Encoder::default();
    let level = state.level.load(Ordering::Relaxed);
    put_magic(&mut encoder.out, level);
    encoder.put(&head.encode()?);
    loop {
        let exports = capture.by_ref().take(EXPORTS_AT_ONCE - encoder.exports.len());
        encoder.exports.extend(exports.map(|export| export.at_level(level)));
        if encoder.exports.is_empty() {
            break;
        }
        // Encode on another thread: one value may have 512 MB, and this thread has heartbeats to send.
        encoder = blocking(move || encoder.encode()).await?;
        if encoder.out.len() >= PIECE_BYTES {
            output.pieces.send(encoder.out.split()).await.map_err(|_| closed())?;
        }
    }
    // § A deposed leader may itself have been sent a snapshot, which has replaced the data under the capture.
    if !installs.is_multiple_of(2) || state.progress.installs() != installs {
        return Err(io::Error::other("the replica has installed a snapshot meanwhile"));
    }
    put_end(&mut encoder.out, encoder.block_count);
    output.pieces.send(encoder.out).await.map_err(|_| closed())
}

#[derive(Default)]
struct Encoder {
    exports: VecDeque<BucketExport>,
    out: BytesMut,
    block_count: u32,
}

impl Encoder {
    /// Encodes exports until there are none left or a piece is full.
    fn encode(mut self) -> Self {
        let mut block = Vec::new();
        while let Some(export) = self.exports.front_mut().filter(|_| self.out.len() < PIECE_BYTES) {
            if export.encode_into(&mut block) {
                self.put(&block);
                block.clear();
            } else {
                self.exports.pop_front();
            }
        }
        self
    }

    /// An empty block would read as the end mark.
    fn put(&mut self, block: &[u8]) {
        if !block.is_empty() {
            put_block(&mut self.out, |out| out.extend_from_slice(block));
            self.block_count += 1;
        }
    }
}
