//! Snapshots that never touch a disk, for `--storage memory`. They have the bytes of a snapshot file (`io.rs`).

use std::collections::VecDeque;
use std::fmt;
use std::io::{self, Read};
use std::sync::Arc;

use bytes::{Buf, Bytes, BytesMut};
use futures_util::future::BoxFuture;
use parking_lot::Mutex;
use tokio::sync::{mpsc, oneshot};

use crate::raft::types::SnapshotMeta;

/// Where the bytes of a snapshot without a file are.
#[derive(Clone)]
pub enum InMemory {
    /// The bytes are encoded from a replica's state while they are sent.
    Live(Arc<dyn Fn(LiveOutput) -> BoxFuture<'static, io::Result<()>> + Send + Sync>),
    Received(Received),
}

/// Where a live snapshot is written to. It is complete only if its writer returns `Ok`.
pub struct LiveOutput {
    /// Receives the snapshot's last entry, which is fixed when writing begins.
    pub meta: oneshot::Sender<SnapshotMeta>,
    pub pieces: mpsc::Sender<BytesMut>,
}

/// The chunks of a snapshot that has arrived. Reading frees them, so loading needs little more memory than the data.
#[derive(Clone, Default)]
pub struct Received(Arc<Mutex<VecDeque<Bytes>>>);

impl Received {
    pub fn push(&self, chunk: Bytes) {
        if !chunk.is_empty() {
            self.0.lock().push_back(chunk);
        }
    }
}

impl Read for Received {
    fn read(&mut self, out: &mut [u8]) -> io::Result<usize> {
        let mut chunks = self.0.lock();
        let Some(first) = chunks.front_mut() else { return Ok(0) };
        let count = first.len().min(out.len());
        first.copy_to_slice(&mut out[..count]);
        chunks.pop_front_if(|first| first.is_empty());
        Ok(count)
    }
}

impl fmt::Debug for InMemory {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(match self {
            Self::Live(_) => "Live",
            Self::Received(_) => "Received",
        })
    }
}
