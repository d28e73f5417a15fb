//! Sends a snapshot in chunks of one frame each, with a few chunks in flight. The snapshot is either a file followed by
//! later log entries, or the live state of an in-memory replica.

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
use kvorum_runtime::ledger::{Ledger, Part, Patience, Reservation};
use kvorum_runtime::random;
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
use crate::blocking::blocking;
use crate::disk::is_crowded;
use crate::lease::Hold;
use crate::log::DiskFile;
use crate::snapshot::{EntriesBehind, LiveOutput, SnapshotFile, verify};
use crate::types::{SnapshotMeta, TypeConfig, Vote};

/// 2 MiB in total. That is enough for a fast link, and bounds how long the same group's entries wait behind chunks.
pub const CHUNKS_IN_FLIGHT_MAX: usize = 8;
const CHUNK_BYTES: usize = FRAGMENT_BYTES_MAX - SnapshotChunk::HEAD_BYTES;
/// If a chunk is not acknowledged within this time, the receiver's disk or task is stuck.
const CHUNK_WAIT_MAX: Duration = Duration::from_secs(20);
/// Long, because the receiver reads the whole snapshot into memory to install it.
const INSTALL_WAIT_MAX: Duration = Duration::from_secs(600);
const QUEUE_RETRY_WAIT: Duration = Duration::from_millis(10);
/// The shortest interval between checks of whether a damaged snapshot has been replaced.
const REPLACED_POLL: Duration = Duration::from_secs(1);
/// The pause before resending a snapshot that arrived damaged.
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
    let SnapshotFile { path, len, behind, in_memory, received: _ } = snapshot.snapshot;
    if in_memory.is_some() {
        // Check first, because starting a capture takes milliseconds and openraft retries for ever.
        if !network.is_connected() {
            return Err(unreachable(CallError::NotConnected));
        }
        return send_live(network, vote, network.hold_entries_behind(last)).await;
    }
    let behind_bytes = behind.as_ref().map_or(0, EntriesBehind::bytes);
    let covered = behind.as_ref().map_or(last, EntriesBehind::after);
    // If the file is gone, a newer snapshot has replaced it. openraft then retries with the current one.
    let disk = network.disk().clone();
    let opening = path.clone();
    let opened = blocking(move || disk.open(&opening)).await.flatten();
    let file = opened.map_err(|error| NetworkError::new(&error))?;
    let (mut transfer, _) = Transfer::begin(network, len + behind_bytes, vote, snapshot.meta).await?;
    // Hold entries only once the transfer has begun: openraft retries for ever if the follower is down or lacks disk
    // space.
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
                    // The later entries were purged or cannot be read. A newer snapshot does not need them.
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
/// The snapshot may extend past the entry that openraft believes to be its last. The follower then skips the entries in
/// between when it receives them.
pub(super) async fn send_live(
    network: &PeerNetwork,
    vote: Vote,
    hold: Hold,
) -> Result<SnapshotResponse<TypeConfig>, SendError> {
    let mut hold = hold.only_if_delivered();
    let leader = network.leader(&vote).and_then(|leader| Some((leader.group, leader.place.live.clone()?)));
    let (group, replica) = leader.ok_or_else(|| unreachable(CallError::NotConnected))?;
    let ledger = network.ledger();
    let abandon = || {
        tracing::warn!(%group, "a snapshot's transfer has stalled, and is abandoned because writes need its memory");
        unreachable(CallError::TimedOut)
    };
    let (meta, begun) = oneshot::channel();
    let (tell_needed, needed) = oneshot::channel();
    let (pieces, mut written) = mpsc::channel(1);
    let writing =
        replica.write(LiveOutput { meta, needed, pieces }).map_err(|error| SendError::from(Unreachable::new(&error)));
    let sending = async move {
        let meta = begun.await.map_err(|error| Unreachable::new(&error))?;
        let begin = ledger.unless_stalled(Patience::Step, Transfer::begin(network, 0, vote, meta));
        let (mut transfer, answer) = begin.await.ok_or_else(abandon)??;
        // A writer that has gone reports its own error.
        let _ = tell_needed.send(codec::decode_rare(&answer).unwrap_or(None));
        while let Some(piece) = written.recv().await {
            ledger.unless_stalled(Patience::Step, transfer.send(piece)).await.ok_or_else(abandon)??;
        }
        Ok(transfer)
    };
    // § End the transfer only after the writer has reported success.
    let ((), transfer) = try_join(writing, sending).await?;
    let response = decode_answer(ledger.unless_stalled(Patience::Step, transfer.end()).await.ok_or_else(abandon)?)?;
    hold.note_delivered();
    Ok(response)
}

/// The memory of the chunks in flight, at either end. They count as log, like the entries that they stand for.
pub(super) fn window_reservation(ledger: &Arc<Ledger>) -> Reservation {
    let mut reservation = Reservation::new(ledger, Part::Log);
    reservation.record((CHUNKS_IN_FLIGHT_MAX * CHUNK_BYTES) as u64);
    reservation
}

/// The sender's end of one transfer.
struct Transfer<'a> {
    network: &'a PeerNetwork,
    id: u64,
    offset: u64,
    crc32: crc32fast::Hasher,
    unacknowledged: FuturesOrdered<BoxFuture<'static, Result<Bytes, CallError>>>,
    _window: Reservation,
}

impl<'a> Transfer<'a> {
    /// `len` is the disk space that the receiver needs. Also returns the receiver's answer.
    async fn begin(
        network: &'a PeerNetwork,
        len: u64,
        vote: Vote,
        meta: SnapshotMeta,
    ) -> Result<(Self, Bytes), SendError> {
        let id = random::draw_u64();
        let begin = SnapshotBegin { transfer: id, len, vote, meta };
        let answer = call(network, Kind::SnapshotBegin, begin.encode().into(), CHUNK_WAIT_MAX).await;
        if answer == Err(CallError::Refused(Refusal::NoTransfer)) {
            network.note_smaller_demanded();
        }
        let answer = answer.map_err(unreachable)?;
        let crc32 = crc32fast::Hasher::new();
        let _window = window_reservation(network.ledger());
        Ok((Self { network, id, offset: 0, crc32, unacknowledged: FuturesOrdered::new(), _window }, answer))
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

/// Reads a snapshot file and then the log entries that follow it, piece by piece.
struct Source {
    file: Arc<dyn DiskFile>,
    /// How many of the file's `len` bytes have been read.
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

/// Called when a snapshot could not be read or was refused as damaged. Returns when it is worth sending again. If the
/// local file is damaged, a new snapshot is first built from the intact state in memory.
async fn replace_damaged(network: &PeerNetwork, vote: &Vote, path: &Path) {
    let mut is_told = false;
    loop {
        let disk = network.disk().clone();
        let looked = path.to_owned();
        let began = Instant::now();
        let verified = blocking(move || verify(&*disk, &looked)).await.flatten();
        // A missing file has been replaced. An unreadable sector counts as damage.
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
            // openraft ignores the request while it is building a snapshot, so repeat it on every round.
            leader.port.build_snapshot().await;
        }
        // Wait longer for a large file, which is slow to verify and slower to rewrite.
        tokio::time::sleep(REPLACED_POLL.max(began.elapsed() * 10)).await;
    }
    if is_told {
        tracing::info!(path = %path.display(), "the damaged snapshot was replaced");
    } else {
        // The local file is intact, so the damage happened in transit or on the receiver.
        tokio::time::sleep(DAMAGED_PAUSE).await;
    }
}

fn unreachable(error: CallError) -> SendError {
    Unreachable::new(&error).into()
}

fn read(file: Arc<dyn DiskFile>, offset: u64, size: usize) -> impl FnOnce() -> io::Result<BytesMut> {
    // Allocate on the caller's thread. Otherwise each blocking thread would retain megabytes of such buffers.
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

/// Queues a frame, waiting while the queue is full. The returned future yields the answer.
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
