//! Stand-ins for the other end of a connection: a replica that only records what reaches it, and a raw socket.

use futures_util::StreamExt;
use kvorum_runtime::feature::FLOOR_LEVEL;
use kvorum_topology::{GroupId, ReplicaId};
use openraft::EntryPayload;
use openraft::base::{BoxFuture, BoxStream};
use openraft::errors::Fatal;
use openraft::impls::leader_id_adv::LeaderId;
use openraft::network::{RPCOption, RaftNetworkFactory};
use openraft::raft::{SnapshotResponse, TransferLeaderRequest, TransferLeaderResponse, VoteRequest, VoteResponse};
use tokio::net::TcpStream;
use tokio::sync::{Semaphore, watch};

use super::nodes::*;
use crate::snapshot::SnapshotFile;
use crate::transport::codec::{AppendRequest, AppendResult};
use crate::transport::handshake::{self, Hello, PROTOCOL_VERSION};
use crate::transport::network::PeerNetwork;
use crate::transport::registry::RaftPort;
use crate::types::{Batch, Entry, LogId, Member, SnapshotMeta, TypeConfig, Vote};

pub(super) const GROUP: GroupId = GroupId(1);
pub(super) const REPLICA: ReplicaId = ReplicaId(11);

/// Records the calls that it receives. Each append is answered when `gate` has a permit.
#[derive(Clone)]
pub(super) struct FakeReplica {
    pub(super) calls: Arc<Mutex<Vec<&'static str>>>,
    pub(super) gate: Arc<Semaphore>,
    /// How many streams of appends were opened.
    pub(super) stream_count: Arc<Mutex<usize>>,
}

impl FakeReplica {
    pub(super) fn with_permits(count: usize) -> Self {
        Self { calls: Arc::default(), gate: Arc::new(Semaphore::new(count)), stream_count: Arc::default() }
    }

    pub(super) fn register(node: &Node) -> Self {
        let fake = Self::with_permits(Semaphore::MAX_PERMITS);
        node.transport.register_port(GROUP, REPLICA, Arc::new(fake.clone()), place(&std::env::temp_dir()));
        fake
    }

    pub(super) fn count(&self) -> usize {
        self.calls.lock().len()
    }
}

impl RaftPort for FakeReplica {
    fn stream_append(
        &self,
        input: BoxStream<'static, AppendRequest>,
    ) -> BoxStream<'static, Result<AppendResult, Fatal<TypeConfig>>> {
        *self.stream_count.lock() += 1;
        let fake = self.clone();
        input
            .map(move |request| {
                fake.calls.lock().push(if request.entries.is_empty() { "heartbeat" } else { "append" });
                let gate = Arc::clone(&fake.gate);
                async move {
                    gate.acquire().await.unwrap().forget();
                    Ok(Ok(request.entries.last().map(|entry| entry.log_id)))
                }
            })
            .buffered(64)
            .boxed()
    }

    fn vote(&self, request: VoteRequest<TypeConfig>) -> BoxFuture<'static, Option<VoteResponse<TypeConfig>>> {
        self.calls.lock().push("vote");
        Box::pin(async move { Some(VoteResponse::new(request.vote, None, true)) })
    }

    fn pre_vote(&self, request: VoteRequest<TypeConfig>) -> BoxFuture<'static, Option<VoteResponse<TypeConfig>>> {
        self.calls.lock().push("pre-vote");
        Box::pin(async move { Some(VoteResponse::new(request.vote, None, false)) })
    }

    fn transfer_leader(
        &self,
        _: TransferLeaderRequest<TypeConfig>,
    ) -> BoxFuture<'static, Option<TransferLeaderResponse<TypeConfig>>> {
        Box::pin(async { None })
    }

    fn install_snapshot(
        &self,
        _: Vote,
        _: SnapshotMeta,
        _: SnapshotFile,
    ) -> BoxFuture<'static, Option<SnapshotResponse<TypeConfig>>> {
        self.calls.lock().push("install");
        Box::pin(async { None })
    }

    fn build_snapshot(&self) -> BoxFuture<'static, ()> {
        self.calls.lock().push("build");
        Box::pin(async {})
    }

    fn last_log_id(&self) -> Option<LogId> {
        Some(append(1, 0).entries[0].log_id)
    }

    fn applied(&self, vote: &Vote) -> Option<LogId> {
        (vote.leader_id.term >= 4).then_some(append(5, 0).entries[0].log_id)
    }
}

pub(super) fn vote() -> Vote {
    Vote { leader_id: LeaderId { term: 4, node_id: 1 }, committed: true }
}

pub(super) fn append(index: u64, size: usize) -> AppendRequest {
    let log_id = LogId { leader_id: LeaderId { term: 4, node_id: 1 }, index };
    let entries = vec![Entry { log_id, payload: EntryPayload::Normal(Batch(vec![1; size].into())) }];
    AppendRequest { vote: vote(), prev_log_id: None, entries, leader_commit: None }
}

pub(super) fn option() -> RPCOption {
    RPCOption::new(DEADLINE)
}

pub(super) async fn client(from: &Node, to: &Node, target: u64) -> PeerNetwork {
    from.transport.network(GROUP, Arc::default(), watch::channel(0).1).new_client(target, &Member { node: to.id }).await
}

pub(super) fn hello(number: u8, version: u16) -> Hello {
    let config = config(number);
    Hello {
        version,
        oldest: handshake::protocol_of(FLOOR_LEVEL),
        cluster: config.cluster,
        node: config.node,
        settings_fingerprint: config.settings_fingerprint,
        election_timeout: 400,
        starts: Default::default(),
        password_digest: 0,
    }
}

/// A raw connection to `node` that has shaken hands as node 0.
pub(super) async fn raw(node: &Node) -> TcpStream {
    raw_of_version(node, PROTOCOL_VERSION).await.unwrap()
}

pub(super) async fn raw_of_version(node: &Node, version: u16) -> Result<TcpStream, String> {
    let mut stream = TcpStream::connect(node.transport.local_addresses()[0]).await.unwrap();
    handshake::dial(&mut stream, &hello(0, version), &Default::default(), node.id)
        .await
        .map_err(|error| error.to_string())?;
    Ok(stream)
}

pub(super) fn knowing_node_0() -> Seen {
    Seen { known: vec![node_id(0)], ..Seen::default() }
}
