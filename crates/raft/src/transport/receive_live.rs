//! Receives a snapshot straight into a replica in memory, which never holds two copies of its keys.
//!
//! § The replica drops its keys only for a leader whose vote it accepts, and only for a snapshot that is beyond its
//! log. It keeps its vote and its log, so it can still elect another replica. Until its new copy is whole it answers
//! entries with a demand for a snapshot.

use std::pin::pin;
use std::sync::Arc;

use bytes::Bytes;
use futures_util::{StreamExt, stream};
use kvorum_runtime::ledger::{Part, Reservation};
use openraft::raft::{SnapshotResponse, StreamAppendError};
use tokio::sync::{Notify, Semaphore, mpsc};

use super::codec::{self, AppendRequest};
use super::errors::Refusal;
use super::receive_snapshot::{Arrival, Incoming};
use crate::snapshot::{InMemory, LiveReplica, SnapshotFile};
use crate::types::TypeConfig;

/// Lets one transfer at a time load into a replica. Transfers from two leaders come over different links.
pub(super) struct LoadTurn {
    permit: Semaphore,
    /// Tells earlier transfers to give way.
    wanted: Notify,
}

impl Default for LoadTurn {
    fn default() -> Self {
        Self { permit: Semaphore::new(1), wanted: Notify::new() }
    }
}

impl Incoming {
    pub(super) async fn run_live(mut self, request: u64, replica: Arc<dyn LiveReplica>) {
        // A deposed leader must not end its successor's transfer.
        if self.has_last_entry().await.is_none() {
            return self.link.refuse(request, Refusal::Stopped);
        }
        let registered = self.registered.clone();
        registered.load_turn.wanted.notify_waiters();
        let mut replaced = pin!(registered.load_turn.wanted.notified());
        let _turn = tokio::select! {
            biased;
            () = &mut replaced => return self.link.refuse(request, Refusal::Busy),
            turn = registered.load_turn.permit.acquire() => turn,
        };
        self.link.answer(request, codec::encode_answer(&codec::encode_rare(&replica.handed_over())));
        let response = self.refill(&*replica, replaced).await;
        match self.end_request.zip(response) {
            Some((request, response)) => {
                self.link.answer(request, codec::encode_answer(&codec::encode_rare(&response)))
            }
            None => self.refuse_the_rest(),
        }
    }

    async fn refill(
        &mut self,
        replica: &dyn LiveReplica,
        mut replaced: impl Future<Output = ()> + Unpin,
    ) -> Option<SnapshotResponse<TypeConfig>> {
        let vote = self.begin.vote;
        let last = self.begin.meta.last_log_id?;
        let mut reservation = Reservation::new(&self.ledger, Part::Transfers);
        let first = tokio::select! {
            biased;
            () = &mut replaced => return None,
            first = self.first_chunk(&mut reservation) => first?,
        };
        let is_needed = !self.has_last_entry().await? || replica.lacks_keys();
        let (sender, chunks) = mpsc::channel(1);
        let passing = async {
            tokio::select! {
                biased;
                () = &mut replaced => None,
                passed = self.pass_on(first, reservation, is_needed.then_some(sender)) => passed,
            }
        };
        if !is_needed {
            return passing.await.map(|()| SnapshotResponse::new(vote));
        }
        let (loaded, passed) = tokio::join!(replica.load(last, chunks), passing);
        let group = self.registered.group;
        let meta = loaded.inspect_err(|error| tracing::warn!(%group, %error, "a snapshot was not loaded")).ok();
        let file = SnapshotFile::of_memory(InMemory);
        let response = self.registered.port.install_snapshot(vote, passed.and(meta)?, file).await?;
        (response.vote != vote || replica.resume()).then_some(response)
    }

    /// Whether the log has the snapshot's last entry. `None` if the core refuses the sender's vote.
    async fn has_last_entry(&self) -> Option<bool> {
        self.registered.backlog.cleared().await;
        let vote = self.begin.vote;
        let prev_log_id = self.begin.meta.last_log_id;
        let probe = AppendRequest { vote, prev_log_id, entries: Vec::new(), leader_commit: None };
        match self.registered.port.stream_append(stream::iter([probe]).boxed()).next().await?.ok()? {
            Ok(_) => Some(true),
            Err(StreamAppendError::Conflict(_)) => Some(false),
            Err(StreamAppendError::HigherVote(_)) => None,
        }
    }

    /// Awaits the first chunk before the keys are dropped. The inner `None` is a snapshot without chunks.
    async fn first_chunk(&mut self, reservation: &mut Reservation) -> Option<Option<Bytes>> {
        let Arrival::Chunk(request, bytes) = self.next().await? else { return Some(None) };
        reservation.record(bytes.len() as u64);
        self.link.answer(request, codec::encode_answer(&[]));
        Some(Some(bytes))
    }

    /// Hands all chunks to the loader, or discards them if there is none.
    async fn pass_on(
        &mut self,
        first: Option<Bytes>,
        mut reservation: Reservation,
        loader: Option<mpsc::Sender<Bytes>>,
    ) -> Option<()> {
        reservation.record(0);
        if let Some((loader, bytes)) = loader.as_ref().zip(first) {
            loader.send(bytes).await.ok()?;
        }
        while let Arrival::Chunk(request, bytes) = self.next().await? {
            self.link.answer(request, codec::encode_answer(&[]));
            if let Some(loader) = &loader {
                loader.send(bytes).await.ok()?;
            }
        }
        Some(())
    }
}
