//! Snapshots that never touch a disk, for `--storage memory`. They have the bytes of a snapshot file (`io.rs`), which
//! are encoded while they are sent and loaded as they arrive.

use std::io;

use bytes::{Bytes, BytesMut};
use futures_util::future::BoxFuture;
use tokio::sync::{mpsc, oneshot};

use crate::types::{LogId, SnapshotMeta};

/// Marks a snapshot that has no bytes of its own, because it is the state of a [`LiveReplica`].
#[derive(Debug, Clone, Copy)]
pub struct InMemory;

/// A replica in memory, as the transport sees it. Implemented by `group/`, which this layer cannot name.
pub trait LiveReplica: Send + Sync {
    fn write(&self, output: LiveOutput) -> BoxFuture<'_, io::Result<()>>;

    /// True from the start of a `load` until a `resume` succeeds.
    fn lacks_keys(&self) -> bool;

    /// The last entry that openraft has handed over. It never hands an entry over again, so a new copy must include it.
    fn handed_over(&self) -> Option<LogId>;

    /// Drops the keys, and loads the snapshot that ends with `last` until `chunks` closes. Returns what was loaded.
    /// § The future must run to its end before the next call.
    fn load(&self, last: LogId, chunks: mpsc::Receiver<Bytes>) -> BoxFuture<'_, io::Result<SnapshotMeta>>;

    /// Puts the loaded copy to use, once openraft has accepted it. False if the copy lacks `handed_over`.
    fn resume(&self) -> bool;
}

/// Where a live snapshot is written to. It is complete only if its writer returns `Ok`.
pub struct LiveOutput {
    /// Receives the snapshot's last entry, which is fixed when writing begins.
    pub meta: oneshot::Sender<SnapshotMeta>,
    /// Yields the receiver's `handed_over`.
    pub needed: oneshot::Receiver<Option<LogId>>,
    pub pieces: mpsc::Sender<BytesMut>,
}
