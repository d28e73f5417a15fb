//! The local replicas that can receive frames, and how a frame reaches its replica.
//!
//! § Each frame names its target replica, and replica ids are never reused. A frame meant for an earlier replica of the
//! same group on this node is therefore refused here, before it can reach a Raft core.

use std::path::PathBuf;
use std::sync::{Arc, OnceLock};

use futures_util::StreamExt;
use kvorum_config::Storage;
use kvorum_runtime::collections::SortedMap;
use kvorum_topology::{GroupId, ReplicaId};
use openraft::alias::InstantOf;
use openraft::async_runtime::watch::WatchReceiver;
use openraft::base::{BoxFuture, BoxStream};
use openraft::errors::Fatal;
use openraft::raft::{SnapshotResponse, TransferLeaderRequest, TransferLeaderResponse, VoteRequest, VoteResponse};
use openraft::storage::RaftStateMachine;
use openraft::{Raft, Snapshot};
use parking_lot::{Mutex, RwLock};
use tokio::runtime::Handle;
use tokio::sync::{mpsc, watch};

use super::backlog::Backlog;
use super::codec::{AppendRequest, AppendResult};
use super::receive_live::LoadTurn;
use crate::lease::Progress;
use crate::log::{Disk, Floor, Space};
use crate::snapshot::{LiveReplica, SnapshotFile};
use crate::types::{LogId, SnapshotMeta, TypeConfig, Vote};

/// The operations that the transport needs from a Raft instance, independent of its state machine's type.
pub trait RaftPort: Send + Sync + 'static {
    fn stream_append(
        &self,
        input: BoxStream<'static, AppendRequest>,
    ) -> BoxStream<'static, Result<AppendResult, Fatal<TypeConfig>>>;
    fn vote(&self, request: VoteRequest<TypeConfig>) -> BoxFuture<'static, Option<VoteResponse<TypeConfig>>>;
    fn pre_vote(&self, request: VoteRequest<TypeConfig>) -> BoxFuture<'static, Option<VoteResponse<TypeConfig>>>;
    fn transfer_leader(
        &self,
        request: TransferLeaderRequest<TypeConfig>,
    ) -> BoxFuture<'static, Option<TransferLeaderResponse<TypeConfig>>>;
    fn install_snapshot(
        &self,
        vote: Vote,
        meta: SnapshotMeta,
        file: SnapshotFile,
    ) -> BoxFuture<'static, Option<SnapshotResponse<TypeConfig>>>;
    /// Requests a new snapshot, even if nothing was applied since the last one.
    fn build_snapshot(&self) -> BoxFuture<'static, ()>;
    fn last_log_id(&self) -> Option<LogId>;
    /// The last entry applied here. `None` if there is none, or if `vote` belongs to a deposed leader.
    fn applied(&self, vote: &Vote) -> Option<LogId>;
    /// Whether the replica follows the leader of `vote`, and has renewed its promise not to vote at or after `since`.
    fn has_renewed(&self, _vote: Vote, _since: InstantOf<TypeConfig>) -> BoxFuture<'static, bool> {
        Box::pin(std::future::ready(false))
    }
    /// The vote that the replica has stored last.
    fn stored_vote(&self) -> Option<Vote> {
        None
    }
}

/// Answers are `None` when the core has stopped.
impl<SM> RaftPort for Raft<TypeConfig, SM>
where
    SM: RaftStateMachine<TypeConfig, SnapshotData = SnapshotFile>,
{
    fn stream_append(
        &self,
        input: BoxStream<'static, AppendRequest>,
    ) -> BoxStream<'static, Result<AppendResult, Fatal<TypeConfig>>> {
        Raft::stream_append(self, input).map(|answer| Ok(answer?.map_err(Into::into))).boxed()
    }

    fn vote(&self, request: VoteRequest<TypeConfig>) -> BoxFuture<'static, Option<VoteResponse<TypeConfig>>> {
        let raft = self.clone();
        Box::pin(async move { raft.vote(request).await.ok() })
    }

    fn pre_vote(&self, request: VoteRequest<TypeConfig>) -> BoxFuture<'static, Option<VoteResponse<TypeConfig>>> {
        let raft = self.clone();
        Box::pin(async move { raft.pre_vote(request).await.ok() })
    }

    fn transfer_leader(
        &self,
        request: TransferLeaderRequest<TypeConfig>,
    ) -> BoxFuture<'static, Option<TransferLeaderResponse<TypeConfig>>> {
        let raft = self.clone();
        Box::pin(async move { raft.handle_transfer_leader(request).await.ok() })
    }

    fn install_snapshot(
        &self,
        vote: Vote,
        meta: SnapshotMeta,
        file: SnapshotFile,
    ) -> BoxFuture<'static, Option<SnapshotResponse<TypeConfig>>> {
        let raft = self.clone();
        Box::pin(async move { raft.install_full_snapshot(vote, Snapshot { meta, snapshot: file }).await.ok() })
    }

    fn build_snapshot(&self) -> BoxFuture<'static, ()> {
        let raft = self.clone();
        Box::pin(async move {
            // A core that has stopped is reported elsewhere.
            let _ = raft.trigger().snapshot().await;
        })
    }

    fn last_log_id(&self) -> Option<LogId> {
        self.data_metrics().borrow_watched().last_log
    }

    fn applied(&self, vote: &Vote) -> Option<LogId> {
        let metrics = self.metrics();
        let metrics = metrics.borrow_watched();
        metrics.last_applied.filter(|_| *vote >= metrics.vote)
    }

    fn has_renewed(&self, vote: Vote, since: InstantOf<TypeConfig>) -> BoxFuture<'static, bool> {
        let raft = self.clone();
        Box::pin(async move {
            let own = raft.with_raft_state(|state| (*state.vote_ref(), state.vote_last_modified())).await;
            own.is_ok_and(|(own, renewed)| own == vote && vote.committed && renewed >= Some(since))
        })
    }

    fn stored_vote(&self) -> Option<Vote> {
        Some(self.server_metrics().borrow_watched().vote)
    }
}

/// The node's resources that the transport needs in order to serve a replica.
pub struct ReplicaPlace {
    pub storage: Storage,
    /// With `Storage::Memory`, snapshots are read from this replica and loaded into it.
    pub live: Option<Arc<dyn LiveReplica>>,
    pub disk: Arc<dyn Disk>,
    /// Received snapshots are written here until they are installed.
    pub directory: PathBuf,
    /// Records the snapshots that do not fit on the disk.
    pub space: Arc<Space>,
    /// The directory with the node's data from before it rejoined as a new member. Usually it does not exist.
    pub set_aside: PathBuf,
    /// The last entry that a leader has reported as committed, whether or not this replica has it.
    pub heard_commit: Arc<Mutex<Option<LogId>>>,
    pub floor: Floor,
    /// Receives the reason when the node must stop.
    pub failed: mpsc::Sender<String>,
}

/// A replica that can receive frames.
pub struct Registered {
    pub group: GroupId,
    pub replica: ReplicaId,
    pub port: Arc<dyn RaftPort>,
    pub place: ReplicaPlace,
    /// The runtime the replica lives on; its requests are served there.
    pub runtime: Handle,
    pub(super) backlog: Arc<Backlog>,
    /// Set for a data group's replica.
    pub(super) progress: OnceLock<Arc<Progress>>,
    pub(super) load_turn: LoadTurn,
    /// Closed when the replica is deregistered.
    gone: watch::Sender<()>,
}

impl Registered {
    pub(super) fn lacks_keys(&self) -> bool {
        self.place.live.as_ref().is_some_and(|live| live.lacks_keys())
    }

    pub(super) fn stalled_load_bytes(&self) -> Option<u64> {
        self.progress.get()?.stalled_load_bytes()
    }

    /// Resolves when the replica is deregistered.
    pub async fn gone(&self) {
        self.gone.closed().await;
    }
}

struct Place {
    registered: Arc<Registered>,
    /// Dropping this receiver resolves `Registered::gone`.
    _here: watch::Receiver<()>,
}

#[derive(Default)]
pub struct Registry {
    replicas: RwLock<SortedMap<(GroupId, ReplicaId), Place>>,
}

impl Registry {
    /// Must be called on the runtime the replica lives on. Replaces an earlier registration of the same id.
    pub fn register(&self, group: GroupId, replica: ReplicaId, port: Arc<dyn RaftPort>, place: ReplicaPlace) {
        let (gone, here) = watch::channel(());
        let (backlog, progress, load_turn) = Default::default();
        let registered =
            Registered { group, replica, port, place, runtime: Handle::current(), backlog, progress, load_turn, gone };
        self.replicas.write().insert((group, replica), Place { registered: Arc::new(registered), _here: here });
    }

    pub fn deregister(&self, group: GroupId, replica: ReplicaId) {
        self.replicas.write().remove(&(group, replica));
    }

    pub fn find(&self, group: GroupId, replica: ReplicaId) -> Option<Arc<Registered>> {
        self.replicas.read().get(&(group, replica)).map(|place| Arc::clone(&place.registered))
    }
}
