//! Sends a snapshot in chunks of one frame each, a few of them unacknowledged at a time. It is either a file and the
//! entries behind it, or the live state of a replica in memory.

use std::future::Future;
use std::io;
use std::path::Path;
use std::pin::pin;
use std::sync::Arc;
use std::time::Duration;

use bytes::{Bytes, BytesMut};
use futures_util::future::{BoxFuture, try_join};
use futures_util::stream::FuturesOrdered;
use futures_util::{FutureExt, StreamExt, TryFutureExt};
use openraft::alias::SnapshotOf;
use openraft::errors::{NetworkError, ReplicationClosed, StreamingError, Unreachable};
use openraft::raft::SnapshotResponse;
use tokio::sync::{mpsc, oneshot};
use tokio::time::Instant;

use super::codec::{self, SnapshotBegin, SnapshotChunk, SnapshotEnd};
use super::errors::{CallError, Refusal};
use super::frame::{FRAGMENT_BYTES_MAX, Kind};
use super::lanes::Body;
use super::network::PeerNetwork;
use crate::raft::blocking::blocking;
use crate::raft::disk::is_crowded;
use crate::raft::log::DiskFile;
use crate::raft::snapshot::{EntriesBehind, InMemory, LiveOutput, SnapshotFile, verify};
use crate::raft::types::{SnapshotMeta, TypeConfig, Vote};
use crate::random;

/// Together 2 MiB: enough for a fast link, and what entries of the same group wait behind at most.
pub const CHUNKS_IN_FLIGHT_MAX: usize = 8;
const CHUNK_BYTES: usize = FRAGMENT_BYTES_MAX - SnapshotChunk::HEAD_BYTES;
/// A chunk not acknowledged for so long means that the receiver's disk or task is stuck.
const CHUNK_WAIT_MAX: Duration = Duration::from_secs(20);
/// Installing reads the whole snapshot into memory there.
const INSTALL_WAIT_MAX: Duration = Duration::from_secs(600);
const QUEUE_RETRY_WAIT: Duration = Duration::from_millis(10);
/// Between two looks whether a damaged snapshot was replaced, at least.
const REPLACED_POLL: Duration = Duration::from_secs(1);
/// Before a whole snapshot that arrived damaged is sent again.
const DAMAGED_PAUSE: Duration = Duration::from_secs(10);

type SendError = StreamingError<TypeConfig>;

pub async fn send(
    network: &PeerNetwork,
    vote: Vote,
    snapshot: SnapshotOf<TypeConfig, SnapshotFile>,
    cancel: impl Future<Output = ReplicationClosed>,
) -> Result<SnapshotResponse<TypeConfig>, SendError> {
    let mut cancel = pin!(cancel);
    tokio::select! {
        biased;
        closed = &mut cancel => Err(closed.into()),
        sent = send_all(network, vote, snapshot) => sent,
    }
}

async fn send_all(
    network: &PeerNetwork,
    vote: Vote,
    snapshot: SnapshotOf<TypeConfig, SnapshotFile>,
) -> Result<SnapshotResponse<TypeConfig>, SendError> {
    let last = snapshot.meta.last_log_id.map_or(0, |last| last.index);
    let SnapshotFile { path, len, behind, in_memory } = snapshot.snapshot;
    if let Some(InMemory::Live(write)) = in_memory {
        return send_live(network, vote, last, &*write).await;
    }
    let behind_bytes = behind.as_ref().map_or(0, EntriesBehind::bytes);
    let covered = behind.as_ref().map_or(last, EntriesBehind::after);
    // Not there: a newer snapshot replaced it, openraft asks for the current one and tries again.
    let (disk, opening) = (network.disk().clone(), path.clone());
    let opened = blocking(move || disk.open(&opening)).await.flatten();
    let file = opened.map_err(|error| NetworkError::new(&error))?;
    let mut transfer = Transfer::begin(network, len + behind_bytes, vote, snapshot.meta).await?;
    // Not for one that is away, or has no room: openraft tries for ever.
    let _hold = network.hold_entries_behind(covered);
    let mut source = Source { file, read: 0, len, behind };
    loop {
        match source.next().await {
            Ok(Some(piece)) => transfer.send(piece).await?,
            Ok(None) => break,
            Err(error) => {
                if source.is_in_file() {
                    replace_damaged(network, &vote, &path).await;
                } else if let Some(leader) = network.leader(&vote) {
                    // The log has let go of them, or cannot be read there: a newer snapshot needs them no more.
                    tracing::info!(%error, path = %path.display(), "the entries behind a snapshot cannot be sent: it is written anew");
                    leader.port.build_snapshot().await;
                }
                return Err(Unreachable::new(&error).into());
            }
        }
    }
    let answer = transfer.end().await;
    if answer == Err(CallError::Refused(Refusal::SnapshotDamaged)) {
        replace_damaged(network, &vote, &path).await;
    }
    decode_answer(answer)
}

/// Sends a replica's state while it is encoded.
///
/// The snapshot may end behind the entry `asked_at`, which openraft takes for its end. The follower then passes over the
/// entries in between when it is sent them.
async fn send_live(
    network: &PeerNetwork,
    vote: Vote,
    asked_at: u64,
    write: &(dyn Fn(LiveOutput) -> BoxFuture<'static, io::Result<()>> + Send + Sync),
) -> Result<SnapshotResponse<TypeConfig>, SendError> {
    // Beginning a capture takes milliseconds, and openraft tries for ever.
    if !network.is_connected() {
        return Err(unreachable(CallError::NotConnected));
    }
    let ((meta, begun), (pieces, mut written)) = (oneshot::channel(), mpsc::channel(1));
    let writing = write(LiveOutput { meta, pieces }).map_err(|error| SendError::from(Unreachable::new(&error)));
    let sending = async move {
        let meta = begun.await.map_err(|error| Unreachable::new(&error))?;
        let mut transfer = Transfer::begin(network, 0, vote, meta).await?;
        let hold = network.hold_entries_behind(asked_at);
        while let Some(piece) = written.recv().await {
            transfer.send(piece).await?;
        }
        Ok((transfer, hold))
    };
    // § The transfer is ended only after the writer has vouched for it.
    let ((), (transfer, _hold)) = try_join(writing, sending).await?;
    decode_answer(transfer.end().await)
}

/// The sender's end of one transfer.
struct Transfer<'a> {
    network: &'a PeerNetwork,
    id: u64,
    offset: u64,
    crc32: crc32fast::Hasher,
    unacknowledged: FuturesOrdered<BoxFuture<'static, Result<Bytes, CallError>>>,
}

impl<'a> Transfer<'a> {
    /// `len` is the disk space that the receiver needs.
    async fn begin(network: &'a PeerNetwork, len: u64, vote: Vote, meta: SnapshotMeta) -> Result<Self, SendError> {
        let id = random::draw_u64();
        let begin = SnapshotBegin { transfer: id, len, vote, meta };
        call(network, Kind::SnapshotBegin, begin.encode().into(), CHUNK_WAIT_MAX).await.map_err(unreachable)?;
        Ok(Self { network, id, offset: 0, crc32: crc32fast::Hasher::new(), unacknowledged: FuturesOrdered::new() })
    }

    async fn send(&mut self, mut piece: BytesMut) -> Result<(), SendError> {
        while !piece.is_empty() {
            if self.unacknowledged.len() == CHUNKS_IN_FLIGHT_MAX {
                self.unacknowledged.next().await.expect("it is not empty").map_err(unreachable)?;
            }
            let bytes = piece.split_to(piece.len().min(CHUNK_BYTES)).freeze();
            self.crc32.update(&bytes);
            let chunk = SnapshotChunk { transfer: self.id, offset: self.offset, bytes };
            self.offset += chunk.bytes.len() as u64;
            let sent = enqueue(self.network, Kind::SnapshotChunk, chunk.encode(), CHUNK_WAIT_MAX).await;
            self.unacknowledged.push_back(sent.map_err(unreachable)?.boxed());
        }
        Ok(())
    }

    /// Returns the receiver's answer, which comes when it has installed the snapshot.
    async fn end(mut self) -> Result<Bytes, CallError> {
        while let Some(acknowledged) = self.unacknowledged.next().await {
            acknowledged?;
        }
        let end = SnapshotEnd { transfer: self.id, crc32: self.crc32.finalize() };
        call(self.network, Kind::SnapshotEnd, end.encode().into(), INSTALL_WAIT_MAX).await
    }
}

fn decode_answer(answer: Result<Bytes, CallError>) -> Result<SnapshotResponse<TypeConfig>, SendError> {
    codec::decode_rare(&answer.map_err(unreachable)?).map_err(|error| Unreachable::new(&error).into())
}

/// A file and the entries behind it, piece by piece.
struct Source {
    file: Arc<dyn DiskFile>,
    /// Bytes read of the file's `len`.
    read: u64,
    len: u64,
    behind: Option<EntriesBehind>,
}

impl Source {
    fn is_in_file(&self) -> bool {
        self.read < self.len
    }

    async fn next(&mut self) -> io::Result<Option<BytesMut>> {
        if self.is_in_file() {
            let size = usize::try_from(self.len - self.read).map_or(CHUNK_BYTES, |left| left.min(CHUNK_BYTES));
            let bytes = blocking(read(self.file.clone(), self.read, size)).await.flatten()?;
            self.read += size as u64;
            return Ok(Some(bytes));
        }
        match &mut self.behind {
            Some(behind) => behind.read().await,
            None => Ok(None),
        }
    }
}

/// After a refusal: returns when it may help to send a snapshot again. One that is damaged here is made anew from memory, which is whole.
async fn replace_damaged(network: &PeerNetwork, vote: &Vote, path: &Path) {
    let mut is_told = false;
    loop {
        let (disk, looked, began) = (network.disk().clone(), path.to_owned(), Instant::now());
        let verified = blocking(move || verify(&*disk, &looked)).await.flatten();
        // One that is gone was replaced; a sector that cannot be read is damage as well.
        if !verified.is_err_and(|error| error.kind() != io::ErrorKind::NotFound && !is_crowded(&error)) {
            break;
        }
        if !is_told {
            is_told = true;
            tracing::error!(
                path = %path.display(),
                "this snapshot is damaged on the disk here, and no replica takes it: it is written anew. Check the disk; do not stop this node before \
                 the log says that the snapshot was replaced, since it could not start with this one"
            );
        }
        if let Some(leader) = network.leader(vote) {
            // openraft forgets the request while it builds one: asked for again at the next look.
            leader.port.build_snapshot().await;
        }
        // A large file takes long to read, and longer to write.
        tokio::time::sleep(REPLACED_POLL.max(began.elapsed() * 10)).await;
    }
    if is_told {
        tracing::info!(path = %path.display(), "the damaged snapshot was replaced");
    } else {
        // It was damaged on its way, or over there.
        tokio::time::sleep(DAMAGED_PAUSE).await;
    }
}

fn unreachable(error: CallError) -> SendError {
    Unreachable::new(&error).into()
}

fn read(file: Arc<dyn DiskFile>, offset: u64, size: usize) -> impl FnOnce() -> io::Result<BytesMut> {
    // Allocated by the caller's thread: each blocking thread would keep megabytes of such buffers for itself.
    let mut bytes = BytesMut::with_capacity(size);
    move || {
        bytes.resize(size, 0);
        match file.read_at(&mut bytes, offset)? == size {
            true => Ok(bytes),
            false => Err(io::ErrorKind::UnexpectedEof.into()),
        }
    }
}

async fn call(network: &PeerNetwork, kind: Kind, body: Body, wait_max: Duration) -> Result<Bytes, CallError> {
    enqueue(network, kind, body, wait_max).await?.await
}

/// Queues a frame, waiting for room if there is none; then its answer can be awaited.
async fn enqueue(
    network: &PeerNetwork,
    kind: Kind,
    body: Body,
    wait_max: Duration,
) -> Result<impl Future<Output = Result<Bytes, CallError>> + use<>, CallError> {
    let reply = loop {
        match network.request(kind, body.clone()) {
            Err(CallError::QueueFull) => tokio::time::sleep(QUEUE_RETRY_WAIT).await,
            Err(error) => return Err(error),
            Ok(reply) => break reply,
        }
    };
    Ok(async move { tokio::time::timeout(wait_max, reply).await.unwrap_or(Err(CallError::TimedOut)) })
}
