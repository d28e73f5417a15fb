//! Hot path. openraft's side of the transport: a client per replica and purpose.

use std::future::Future;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::task::Context;
use std::time::Duration;

use bytes::Bytes;
use futures_util::{Stream, StreamExt, stream};
use kvorum_runtime::clock::Boottime;
use kvorum_runtime::ledger::Ledger;
use kvorum_runtime::planted::{self, Bug};
use kvorum_topology::{GroupId, NodeId, ReplicaId};
use openraft::OptionalSend;
use openraft::alias::SnapshotOf;
use openraft::base::{BoxFuture, BoxStream};
use openraft::errors::{RPCError, ReplicationClosed, StreamingError, Unreachable};
use openraft::network::{Backoff, RPCOption, RaftNetworkFactory, RaftNetworkV2};
use openraft::raft::{
    SnapshotResponse, StreamAppendError, TransferLeaderRequest, TransferLeaderResponse, VoteRequest, VoteResponse,
};
use serde::Serialize;
use serde::de::DeserializeOwned;
use tokio::sync::{Semaphore, watch};

use super::codec::{self, AppendRequest, AppendResult, VoteCall};
use super::endpoint::Shared;
use super::errors::{CallError, Refusal};
use super::frame::{Header, Kind};
use super::lanes::Body;
use super::link::Link;
use super::registry::Registered;
use super::source::Source;
use super::{pace, send_snapshot, side_links};
use crate::lease::{Acks, Hold, Progress};
use crate::log::Disk;
use crate::snapshot::SnapshotFile;
use crate::types::{Member, TypeConfig, Vote};

/// Limit on the appends in flight to one replica. openraft's receiving side pipelines the same number.
const APPENDS_IN_FLIGHT_MAX: usize = 64;
/// Limit on the KiB in flight to one replica, so that a slow peer does not pull the whole log into its queue. A larger
/// append is sent alone. The replication task waits for this window; the Raft core does not.
const WINDOW_KIB: u32 = 8 * 1024;
const BACKOFF_MS: [u64; 5] = [20, 50, 100, 200, 500];

/// An append's outcome as openraft takes it.
type Answer = Result<openraft::raft::AppendResult<TypeConfig>, RPCError<TypeConfig>>;

/// Makes the clients of one group.
#[derive(Clone)]
pub struct GroupNetwork {
    pub(super) shared: Arc<Shared>,
    pub(super) group: GroupId,
    pub(super) floor: watch::Receiver<u64>,
    pub(super) acks: Arc<Acks>,
    pub(super) progress: Option<Arc<Progress>>,
}

impl RaftNetworkFactory<TypeConfig> for GroupNetwork {
    type Network = PeerNetwork;

    async fn new_client(&mut self, target: u64, node: &Member) -> PeerNetwork {
        self.client(target, node, Kind::Append)
    }

    /// § Heartbeats use the control lane. Behind a large batch or a snapshot they would arrive too late, and the
    /// followers would elect another leader.
    async fn new_heartbeat_client(&mut self, target: u64, node: &Member) -> PeerNetwork {
        self.client(target, node, Kind::Heartbeat)
    }
}

impl GroupNetwork {
    /// § For a group whose followers answer reads: they are told no commit index beyond what `progress` has applied.
    pub fn behind(self, progress: Arc<Progress>) -> Self {
        Self { progress: Some(progress), ..self }
    }

    fn client(&self, target: u64, node: &Member, append_kind: Kind) -> PeerNetwork {
        PeerNetwork {
            shared: Arc::clone(&self.shared),
            node: node.node,
            group: self.group,
            acks: Arc::clone(&self.acks),
            progress: self.progress.clone(),
            target: ReplicaId(target),
            append_kind,
            window: Arc::new(Semaphore::new(WINDOW_KIB as usize)),
            floor: self.floor.clone(),
            uses_side_link: Arc::default(),
        }
    }
}

/// The client for one replica. It looks up the connection to the replica's node for each request.
#[derive(Clone)]
pub struct PeerNetwork {
    shared: Arc<Shared>,
    node: NodeId,
    group: GroupId,
    acks: Arc<Acks>,
    progress: Option<Arc<Progress>>,
    target: ReplicaId,
    append_kind: Kind,
    window: Arc<Semaphore>,
    /// Entries before this index must be purged because the log has grown too long. openraft does not purge entries
    /// that it is sending to a replica, however slow or stuck that replica is. So appends below the floor are made to
    /// fail, and openraft then purges and sends the snapshot instead.
    floor: watch::Receiver<u64>,
    uses_side_link: Arc<AtomicBool>,
}

impl PeerNetwork {
    pub fn disk(&self) -> &Arc<dyn Disk> {
        &self.shared.disk
    }

    pub(super) fn ledger(&self) -> &Arc<Ledger> {
        self.shared.ledger()
    }

    pub(super) fn is_connected(&self) -> bool {
        self.shared.link(self.node).is_some()
    }

    /// Keeps the entries after `index`, which the follower needs once it has installed the snapshot being sent.
    pub fn hold_entries_behind(&self, index: u64) -> Hold {
        self.acks.hold(self.target, index)
    }

    /// The local replica that `vote` names as the group's leader, if it is registered.
    pub(super) fn leader(&self, vote: &Vote) -> Option<Arc<Registered>> {
        self.shared.registry.find(self.group, ReplicaId(vote.leader_id.node_id))
    }

    pub(super) fn note_smaller_demanded(&self) {
        self.progress.iter().for_each(|own| own.is_smaller_demanded.store(true, Ordering::Relaxed));
    }

    /// How long the answer to a heartbeat or a request for a vote is awaited: the shorter of the two nodes' election
    /// timeouts. openraft suggests less, such as one heartbeat interval, in which a distant peer could never answer.
    fn answer_wait_max(&self) -> Duration {
        let own = self.shared.hello.election_timeout;
        let theirs = self.shared.peer(self.node).and_then(|peer| *peer.election_timeout.lock());
        Duration::from_millis(own.min(theirs.unwrap_or(own)).into())
    }

    fn header(&self, kind: Kind) -> Header {
        Header { kind, group: self.group, target: self.target, request: 0 }
    }

    /// Queues a request. The returned future yields the answer.
    pub fn request(
        &self,
        kind: Kind,
        body: Body,
    ) -> Result<impl Future<Output = Result<Bytes, CallError>> + Send + use<>, CallError> {
        self.shared.link(self.node).ok_or(CallError::NotConnected)?.request(self.header(kind), body)
    }

    /// Sends the requests, pipelined, and yields their answers in order.
    fn send_all<S>(&self, requests: S) -> impl Stream<Item = Answer> + Send + use<S>
    where
        S: Stream<Item = AppendRequest> + Send,
    {
        let network = self.clone();
        requests.then(move |request| network.clone().enqueue_append(request)).buffered(APPENDS_IN_FLIGHT_MAX)
    }

    /// Waits until the window has capacity, and queues an append. The inner future yields the answer. Appends are
    /// queued one after another, so they reach the wire in log order.
    async fn enqueue_append(self, mut request: AppendRequest) -> impl Future<Output = Answer> + Send + use<> {
        if let Some(progress) = &self.progress {
            request.leader_commit = progress.commit_to_tell(request.leader_commit);
        }
        let body = codec::encode_append(&request);
        // Entries always use the bulk lane, even from the heartbeat client, because control frames cannot be
        // fragmented.
        let kind = if request.entries.is_empty() { self.append_kind } else { Kind::Append };
        let size_kib = u32::try_from(body.len() / 1024 + 1).unwrap_or(u32::MAX).min(WINDOW_KIB);
        let begins = request.entries.first().map_or(u64::MAX, |entry| entry.log_id.index);
        let place = tokio::select! {
            biased;
            () = is_below(self.floor.clone(), begins) => Err(CallError::Behind),
            place = Arc::clone(&self.window).acquire_many_owned(size_kib) => Ok(place),
        };
        let leader = request.vote.leader_id;
        let sent = Boottime::now();
        // § Read before the request is queued: a later acknowledgement proves nothing about the answer to this request.
        let durable = self.acks.last_durable(self.target).and_then(|(to, index)| (to == leader).then_some(index));
        let last = request.entries.last().map(|entry| entry.log_id);
        let queued = place.and_then(|place| match self.shared.link_for(self.node, &request.entries) {
            Some(main) => Ok((place, self.choose_link(main, size_kib).request_append(self.header(kind), body)?)),
            None => Err(CallError::NotConnected),
        });
        async move {
            let (_place, reply) = queued.map_err(unreachable)?;
            if planted::is(Bug::AcknowledgeBeforeQuorum) && last.is_some() && durable.is_some() {
                // Not before a real acknowledgement, or openraft would stop at once over a log that has gone backwards.
                return Ok(Ok(last));
            }
            let answer = tokio::select! {
                biased;
                answer = reply => answer,
                () = is_below(self.floor.clone(), begins) => return Err(unreachable(CallError::Behind)),
            };
            let is_promise = kind == Kind::Heartbeat && matches!(answer, Err(CallError::Refused(Refusal::Syncing)));
            if is_promise && self.acks.record_promise(self.target, leader, sent) {
                // § This acknowledges no entry. openraft uses a heartbeat's answer only for its timing.
                return Ok(Ok(None));
            }
            if answer.as_ref().is_err_and(|error| self.note_refusal(error, begins)) {
                self.meet_demand(Vote { leader_id: leader, committed: true }, sent, begins);
            }
            let result: AppendResult = answer.map_err(unreachable)?;
            if matches!(&result, Err(StreamAppendError::Conflict(missing)) if Some(missing.index) <= durable) {
                return Err(self.refuse_rollback());
            }
            if let Ok(acked) = &result {
                self.acks.record(self.target, leader, sent, last.and(*acked).map(|acked| acked.index));
            }
            Ok(result.map_err(Into::into))
        }
    }

    /// Returns whether a replica that has refused the entries from `index` on needs a snapshot in their place.
    #[cold]
    fn note_refusal(&self, error: &CallError, index: u64) -> bool {
        let CallError::Stalled { data_bytes_max } = *error else {
            return *error == CallError::Refused(Refusal::NoTransfer);
        };
        let would_help = self.progress.as_ref().is_some_and(|own| own.can_replace(index, data_bytes_max));
        if would_help {
            // The present snapshot file may date from before the data shrank.
            self.note_smaller_demanded();
        }
        would_help
    }

    /// Sends a snapshot to a replica that has demanded one in answer to the append of time `sent`.
    ///
    /// § openraft sends a snapshot only in place of entries that are purged. A new leader may still have them, and may
    /// be unable to commit, and so to purge, without this replica. If the transfer fails, the next append repeats it.
    /// A leader on disk purges the refused entry `index` instead, since a stalled replica is of no use to its quorum.
    #[cold]
    fn meet_demand(&self, vote: Vote, sent: Boottime, index: u64) {
        if self.leader(&vote).is_some_and(|leader| leader.place.live.is_none()) {
            return self.progress.iter().for_each(|own| own.demanded_index.store(index, Ordering::Relaxed));
        }
        let Some(leader) = self.leader(&vote).filter(|_| !self.acks.has_sent_snapshot_since(self.target, sent)) else {
            return;
        };
        let applied = self.progress.as_ref().and_then(|progress| progress.applied());
        let network = self.clone();
        let hold = self.hold_entries_behind(applied.map_or(0, |applied| applied.index));
        self.shared.tasks.spawn_on(&leader.runtime, async move {
            if let Err(error) = send_snapshot::send_live(&network, vote, hold).await {
                tracing::debug!(group = %network.group, %error, "a demanded snapshot was not sent");
            }
        });
    }

    /// The link for an append that has taken `size_kib` of the window.
    ///
    /// § A replica's appends stay on one link, or they would overtake each other. They move to a side link only when no
    /// other append is in flight, and back only when that link has ended, which fails the appends on it.
    fn choose_link(&self, main: Arc<Link>, size_kib: u32) -> Arc<Link> {
        if self.append_kind == Kind::Heartbeat {
            return main;
        }
        let may_move = || self.window.available_permits() == (WINDOW_KIB - size_kib) as usize;
        let side = side_links::of_this_worker(&self.shared, self.node, &main)
            .filter(|_| self.uses_side_link.load(Ordering::Relaxed) || may_move());
        self.uses_side_link.store(side.is_some(), Ordering::Relaxed);
        side.unwrap_or(main)
    }

    /// § The replica has lost entries that it acknowledged (`plane/members/rollback.rs`). Reporting the conflict
    /// would break openraft's invariants, so the replica is reported as unreachable until it is replaced.
    #[cold]
    fn refuse_rollback(&self) -> RPCError<TypeConfig> {
        if self.acks.record_rollback(self.target) {
            tracing::error!(
                group = %self.group, replica = %self.target, node = %self.node,
                "a replica has lost entries that it acknowledged, as when its directory is restored from an older copy; \
                 it gets no more entries and has to be rebuilt"
            );
        }
        Unreachable::new(&std::io::Error::other("the replica has lost acknowledged entries")).into()
    }

    /// § Every kind of election passes here: after a timeout, on a trigger, and in a leadership transfer. openraft's
    /// own switch stops only the first kind.
    fn check_may_stand(&self) -> Result<(), Unreachable<TypeConfig>> {
        if self.progress.as_ref().is_none_or(|progress| progress.may_stand()) {
            return Ok(());
        }
        Err(Unreachable::new(&std::io::Error::other("this replica asks for no votes while it cannot serve")))
    }

    async fn call<Q: Serialize, A: DeserializeOwned>(
        &self,
        kind: Kind,
        question: &Q,
        wait_max: Duration,
    ) -> Result<A, RPCError<TypeConfig>> {
        let reply = self.request(kind, codec::encode_rare(question).into()).map_err(unreachable)?;
        let answer = tokio::time::timeout(wait_max, reply).await.unwrap_or(Err(CallError::TimedOut));
        codec::decode_rare(&answer.map_err(unreachable)?).map_err(|error| Unreachable::new(&error).into())
    }
}

/// Resolves when the floor has risen above `index`.
async fn is_below(mut floor: watch::Receiver<u64>, index: u64) {
    if floor.wait_for(|floor| index < *floor).await.is_err() {
        // The floor will never rise: the group has none, or the group and its openraft instance are stopping.
        std::future::pending::<()>().await;
    }
}

fn unreachable(error: CallError) -> RPCError<TypeConfig> {
    Unreachable::new(&error).into()
}

impl RaftNetworkV2<TypeConfig> for PeerNetwork {
    type SnapshotData = SnapshotFile;

    async fn append_entries(&mut self, request: AppendRequest, option: RPCOption) -> Answer {
        let exchange = async { self.clone().enqueue_append(request).await.await };
        let answer = tokio::time::timeout(option.soft_ttl(), exchange).await;
        answer.unwrap_or(Err(unreachable(CallError::TimedOut)))
    }

    /// § A heartbeat's stream ends after `answer_wait_max`. openraft sends a follower no further heartbeat until then,
    /// and the follower stands for election only after a random delay on top of that time, so one slow answer causes no
    /// election. § However late an answer comes, the lease counts from its request's sending (`enqueue_append`).
    ///
    /// Other streams have no timeout, since entries may take long to reach the follower's disk. The link detects a dead
    /// peer (see `link.rs`).
    fn stream_append<'s, S>(
        &'s mut self,
        input: S,
        _option: RPCOption,
    ) -> BoxFuture<'s, Result<BoxStream<'s, Answer>, RPCError<TypeConfig>>>
    where
        S: Stream<Item = AppendRequest> + OptionalSend + Unpin + 'static,
    {
        let answers = if self.append_kind == Kind::Heartbeat {
            // The stream has one request. `timeout` looks for its answer first, so a busy leader loses none that has
            // come.
            let mut answers = Box::pin(self.send_all(input));
            let wait_max = self.answer_wait_max();
            let answer = async move { tokio::time::timeout(wait_max, answers.next()).await.ok().flatten() };
            stream::once(answer).filter_map(std::future::ready).boxed()
        } else if self.group == GroupId::META {
            // The meta group is not paced: clients of a frozen slot wait until its followers learn of a commit.
            self.send_all(input).boxed()
        } else {
            let source = Source::new(input);
            let paced = pace::paced(source.requests(), Arc::clone(&self.acks), self.progress.clone(), self.target);
            let mut answers = Box::pin(self.send_all(paced));
            let poll = move |context: &mut Context<'_>| {
                let answer = answers.poll_next_unpin(context);
                source.resume(context);
                answer
            };
            stream::poll_fn(poll).boxed()
        };
        Box::pin(async move { Ok(answers) })
    }

    async fn vote(
        &mut self,
        request: VoteRequest<TypeConfig>,
        option: RPCOption,
    ) -> Result<VoteResponse<TypeConfig>, RPCError<TypeConfig>> {
        self.check_may_stand()?;
        self.call(Kind::Vote, &VoteCall::from(request), self.answer_wait_max().max(option.soft_ttl())).await
    }

    /// § Sends a real request. openraft's default grants without asking, so every isolated node would raise its term.
    async fn pre_vote(
        &mut self,
        request: VoteRequest<TypeConfig>,
        option: RPCOption,
    ) -> Result<VoteResponse<TypeConfig>, RPCError<TypeConfig>> {
        self.check_may_stand()?;
        self.call(Kind::PreVote, &VoteCall::from(request), self.answer_wait_max().max(option.soft_ttl())).await
    }

    async fn full_snapshot(
        &mut self,
        vote: Vote,
        snapshot: SnapshotOf<TypeConfig, SnapshotFile>,
        cancel: impl Future<Output = ReplicationClosed> + OptionalSend + 'static,
        _option: RPCOption,
    ) -> Result<SnapshotResponse<TypeConfig>, StreamingError<TypeConfig>> {
        send_snapshot::send(self, vote, snapshot, cancel).await
    }

    async fn transfer_leader(
        &mut self,
        request: TransferLeaderRequest<TypeConfig>,
        option: RPCOption,
    ) -> Result<TransferLeaderResponse<TypeConfig>, RPCError<TypeConfig>> {
        self.call(Kind::TransferLeader, &request, option.soft_ttl()).await
    }

    fn backoff(&self) -> Option<Backoff> {
        let last = BACKOFF_MS[BACKOFF_MS.len() - 1];
        let delays = BACKOFF_MS.into_iter().chain(std::iter::repeat(last));
        Some(Backoff::new(delays.map(Duration::from_millis)))
    }
}
