//! Stands in for a replica whose start has stalled, so that the replica can receive a snapshot before openraft runs.
//! The stand-in never votes and takes no entries. `group/state_machine/stall.rs` has the whole procedure.

use std::future::ready;
use std::sync::Arc;

use openraft::base::{BoxFuture, BoxStream};
use openraft::errors::Fatal;
use openraft::raft::{SnapshotResponse, TransferLeaderRequest, TransferLeaderResponse, VoteRequest, VoteResponse};
use tokio::sync::{mpsc, oneshot};

use super::codec::{AppendRequest, AppendResult};
use super::registry::RaftPort;
use crate::snapshot::SnapshotFile;
use crate::types::{LogId, SnapshotMeta, TypeConfig, Vote};

/// A received and verified snapshot. Dropping it refuses the snapshot and removes its file.
pub struct OfferedSnapshot {
    pub vote: Vote,
    pub meta: SnapshotMeta,
    pub file: SnapshotFile,
    /// Acknowledges the snapshot to its sender.
    pub stored: oneshot::Sender<()>,
}

struct StandIn(mpsc::Sender<OfferedSnapshot>);

/// A port to register, and the snapshots that arrive at it.
pub fn stand_in() -> (Arc<dyn RaftPort>, mpsc::Receiver<OfferedSnapshot>) {
    let (sender, offers) = mpsc::channel(1);
    (Arc::new(StandIn(sender)), offers)
}

impl RaftPort for StandIn {
    fn install_snapshot(
        &self,
        vote: Vote,
        meta: SnapshotMeta,
        file: SnapshotFile,
    ) -> BoxFuture<'static, Option<SnapshotResponse<TypeConfig>>> {
        let (stored, outcome) = oneshot::channel();
        drop(self.0.try_send(OfferedSnapshot { vote, meta, file, stored }));
        Box::pin(async move { outcome.await.ok().map(|()| SnapshotResponse::new(vote)) })
    }

    fn stream_append(
        &self,
        _: BoxStream<'static, AppendRequest>,
    ) -> BoxStream<'static, Result<AppendResult, Fatal<TypeConfig>>> {
        Box::pin(futures_util::stream::empty())
    }

    fn vote(&self, _: VoteRequest<TypeConfig>) -> BoxFuture<'static, Option<VoteResponse<TypeConfig>>> {
        Box::pin(ready(None))
    }

    fn pre_vote(&self, _: VoteRequest<TypeConfig>) -> BoxFuture<'static, Option<VoteResponse<TypeConfig>>> {
        Box::pin(ready(None))
    }

    fn transfer_leader(
        &self,
        _: TransferLeaderRequest<TypeConfig>,
    ) -> BoxFuture<'static, Option<TransferLeaderResponse<TypeConfig>>> {
        Box::pin(ready(None))
    }

    fn build_snapshot(&self) -> BoxFuture<'static, ()> {
        Box::pin(ready(()))
    }

    fn last_log_id(&self) -> Option<LogId> {
        None
    }

    fn applied(&self, _: &Vote) -> Option<LogId> {
        None
    }
}
