//! Receives a snapshot straight into a replica in memory, which never holds two copies of its keys.
//!
//! § The replica drops its keys only for a leader whose vote it accepts, and only for a snapshot that is beyond its
//! log. It keeps its vote and its log, so it can still elect another replica. Until its new copy is whole it answers
//! entries with a demand for a snapshot.

use std::pin::pin;
use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use futures_util::{StreamExt, stream};
use kvorum_runtime::feature::Feature;
use kvorum_runtime::ledger::{Part, Reservation};
use openraft::raft::{SnapshotResponse, StreamAppendError};
use tokio::sync::{Notify, Semaphore, mpsc};

use super::codec::{self, AppendRequest};
use super::errors::Refusal;
use super::link::Link;
use super::receive_snapshot::{Arrival, Incoming};
use crate::snapshot::{InMemory, LiveReplica, SnapshotFile};
use crate::types::{SnapshotMeta, TypeConfig};

/// How often a whole copy from a deposed leader looks for the next leader.
const SUCCESSOR_POLL: Duration = Duration::from_millis(50);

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

/// Refuses the entries of `append` in a way that makes their leader send a snapshot (`network.rs`).
///
/// § Release 0.4 only retries after `NoTransfer`. So it is told that each position conflicts, until its search for a
/// common entry reaches the purged part of its log.
pub(super) fn demand_snapshot(link: &Link, request: u64, append: &AppendRequest) {
    match append.prev_log_id.filter(|_| !link.carries(Feature::SnapshotDemands.level())) {
        Some(previous) => {
            link.answer(request, codec::encode_append_answer(&Err(StreamAppendError::Conflict(previous))))
        }
        None => link.refuse(request, Refusal::NoTransfer),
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
        let (vote, last) = (self.begin.vote, self.begin.meta.last_log_id?);
        let mut reservation = Reservation::new(&self.ledger, Part::Transfers);
        let first = tokio::select! {
            biased;
            () = &mut replaced => return None,
            first = self.first_chunks(replica, &mut reservation) => first?,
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
        self.install_copy(replica, passed.and(meta)?, replaced).await
    }

    /// Tells openraft of a copy that has been loaded.
    ///
    /// § If the sender was deposed meanwhile, a successor of release 0.4 may never send a snapshot. The copy is then
    /// installed under the successor's vote. That is safe, since every later leader has the copy's committed entries.
    async fn install_copy(
        &self,
        replica: &dyn LiveReplica,
        meta: SnapshotMeta,
        mut replaced: impl Future<Output = ()> + Unpin,
    ) -> Option<SnapshotResponse<TypeConfig>> {
        let (port, mut vote) = (&self.registered.port, self.begin.vote);
        loop {
            let response = port.install_snapshot(vote, meta.clone(), SnapshotFile::of_memory(InMemory)).await?;
            if response.vote == vote {
                return replica.resume().then_some(response);
            }
            if self.level >= Feature::SnapshotDemands.level()
                || tokio::time::timeout(SUCCESSOR_POLL, &mut replaced).await.is_ok()
            {
                return Some(response);
            }
            if response.vote.committed && response.vote.leader_id.node_id != self.registered.replica.0 {
                vote = response.vote;
            }
        }
    }

    /// Whether the log has the snapshot's last entry. `None` if the core refuses the sender's vote.
    async fn has_last_entry(&self) -> Option<bool> {
        self.registered.backlog.cleared().await;
        let (vote, prev_log_id) = (self.begin.vote, self.begin.meta.last_log_id);
        let probe = AppendRequest { vote, prev_log_id, entries: Vec::new(), leader_commit: None };
        match self.registered.port.stream_append(stream::iter([probe]).boxed()).next().await?.ok()? {
            Ok(_) => Some(true),
            Err(StreamAppendError::Conflict(_)) => Some(false),
            Err(StreamAppendError::HigherVote(_)) => None,
        }
    }

    /// The chunks that arrive before the keys are dropped: usually one. § A leader of release 0.4 that has purged
    /// nothing meets no demand. While that release may lead, the keys are kept until the buffered chunks make memory
    /// low.
    async fn first_chunks(&mut self, replica: &dyn LiveReplica, reservation: &mut Reservation) -> Option<Vec<Bytes>> {
        let mut chunks = Vec::new();
        while let Arrival::Chunk(request, bytes) = self.next().await? {
            reservation.record(reservation.bytes() + bytes.len() as u64);
            chunks.push(bytes);
            self.link.answer(request, codec::encode_answer(&[]));
            if self.level >= Feature::SnapshotDemands.level() || replica.lacks_keys() || self.ledger.balance().is_low()
            {
                break;
            }
        }
        Some(chunks)
    }

    /// Hands all chunks to the loader, or discards them if there is none.
    async fn pass_on(
        &mut self,
        first: Vec<Bytes>,
        mut reservation: Reservation,
        loader: Option<mpsc::Sender<Bytes>>,
    ) -> Option<()> {
        for bytes in first {
            reservation.record(reservation.bytes() - bytes.len() as u64);
            if let Some(loader) = &loader {
                loader.send(bytes).await.ok()?;
            }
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
