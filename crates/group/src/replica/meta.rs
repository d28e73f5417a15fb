//! The meta group: its state machine (the topology) and proposals to it.
//!
//! Every node has a replica, voter or learner, so every node answers from committed ownership and membership.

use std::collections::{BTreeMap, VecDeque};
use std::io;
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::sync::atomic::{AtomicU16, AtomicU64, Ordering};
use std::time::Duration;

use futures_util::Stream;
use kvorum_raft::batch::{self, BatchHeader, BatchKind, Origin};
use kvorum_raft::election::{led_before, sighted, won};
use kvorum_raft::log::{Committed, Disk, GroupLog};
use kvorum_raft::snapshot::{
    PublishError, ReceivedFile, SnapshotFile, SnapshotFiles, SnapshotReader, SnapshotWriter, wait_for_more,
};
use kvorum_raft::{
    Batch, Completion, Entry, LeaderId, LogId, SnapshotMeta, StoredMembership, TypeConfig, blocking, is_full,
};
use kvorum_runtime::clock::Timestamp;
use kvorum_topology::{
    CodecError, Event, FIRST_LEVEL, MetaError, MetaOp, MetaOutcome, ReplicaId, Topology, apply_meta,
};
use openraft::EntryPayload;
use openraft::alias::SnapshotOf;
use openraft::errors::ClientWriteError;
use openraft::storage::{EntryResponder, RaftSnapshotBuilder, RaftStateMachine};
use parking_lot::Mutex;
use serde::{Deserialize, Serialize};
use tokio::sync::{oneshot, watch};

pub type MetaRaft = openraft::Raft<TypeConfig, MetaMachine>;

const PROPOSAL_WAIT_MAX: Duration = Duration::from_secs(5);

/// What the meta group's state machine holds.
#[derive(Debug, Clone, Default, Serialize, Deserialize)]
pub struct MetaContent {
    pub log_id: Option<LogId>,
    membership: StoredMembership,
    /// `None` until the founding plan has been applied.
    pub topology: Option<Topology>,
    /// Events older than those in the topology. A snapshot stores them after the other fields, where builds without an
    /// archive neither write nor read.
    #[serde(skip)]
    archive: VecDeque<Event>,
}

impl MetaContent {
    pub fn read(mut reader: SnapshotReader) -> io::Result<Self> {
        let mut block = Vec::new();
        let mut rest = Vec::new();
        if !reader.next(&mut block)? || reader.next(&mut rest)? {
            return Err(reader.damaged("a meta snapshot has exactly one block"));
        }
        Self::decode(&block).map_err(|_| reader.damaged("its content does not decode"))
    }

    pub(super) fn meta(&self) -> SnapshotMeta {
        SnapshotMeta { last_log_id: self.log_id, last_membership: self.membership.clone() }
    }

    /// Returns the header and the answer of the entry's op, if it has one.
    pub fn apply(&mut self, entry: &Entry) -> io::Result<Option<(BatchHeader, Answer)>> {
        let mut answered = None;
        match &entry.payload {
            EntryPayload::Blank => (),
            EntryPayload::Membership(membership) => {
                self.membership = StoredMembership::new(Some(entry.log_id), membership.clone());
            }
            EntryPayload::Normal(batch) => answered = Some(self.apply_batch(batch)?),
        }
        self.log_id = Some(entry.log_id);
        Ok(answered)
    }

    fn apply_batch(&mut self, batch: &Batch) -> io::Result<(BatchHeader, Answer)> {
        let (header, body) = batch::decode(batch).map_err(io::Error::other)?;
        if header.kind != BatchKind::Meta {
            return Err(io::Error::other("ops of a data group in the meta group's log"));
        }
        let op: MetaOp = postcard::from_bytes(&body).map_err(io::Error::other)?;
        let answer = apply_meta(&mut self.topology, &op, header.stamp);
        self.topology.iter_mut().for_each(|topology| topology.archive_events(&mut self.archive));
        Ok((header, answer))
    }

    fn encode(&self) -> Vec<u8> {
        let trailer = self.topology.as_ref().map(Topology::encode_trailer).unwrap_or_default();
        [postcard::to_vec(&(self, &self.archive)).expect("a topology encodes"), trailer].concat()
    }

    fn decode(bytes: &[u8]) -> Result<Self, CodecError> {
        let (mut content, mut rest): (Self, _) = postcard::take_from_bytes(bytes)?;
        if !rest.is_empty() {
            (content.archive, rest) = postcard::take_from_bytes(rest)?;
        }
        content.topology.iter_mut().try_for_each(|topology| topology.decode_trailer(rest))?;
        Ok(content)
    }
}

type Answer = Result<MetaOutcome, MetaError>;

#[derive(Debug)]
pub struct MetaState {
    pub replica: ReplicaId,
    pub origin: Origin,
    /// The term of the log's vote when this process started; see `election::won`.
    found_term: u64,
    /// The feature level that entries are written with.
    level: Arc<AtomicU16>,
    content: Mutex<MetaContent>,
    topology: watch::Sender<Option<Arc<Topology>>>,
    waiting: Mutex<BTreeMap<u64, oneshot::Sender<Answer>>>,
    seq: AtomicU64,
}

impl MetaState {
    /// `known` is the topology that the node last saved. It is used until the log has caught up with it.
    pub fn new(
        replica: ReplicaId,
        nonce: u64,
        found_term: u64,
        level: Arc<AtomicU16>,
        known: Option<Arc<Topology>>,
    ) -> Self {
        Self {
            replica,
            origin: Origin { replica: replica.0, nonce },
            found_term,
            level,
            content: Mutex::default(),
            topology: watch::Sender::new(known),
            waiting: Mutex::default(),
            seq: AtomicU64::new(0),
        }
    }

    /// This replica's own leadership, if it leads.
    pub(crate) fn leadership(&self, raft: &MetaRaft) -> Option<LeaderId> {
        won(raft, self.found_term)
    }

    /// The meta group's leader and its term, as this replica knows them.
    pub(crate) fn leader(&self, raft: &MetaRaft) -> (u64, Option<ReplicaId>) {
        sighted(raft, self.found_term)
    }

    pub(crate) fn led_before(&self, raft: &MetaRaft) -> bool {
        led_before(raft, self.replica, self.found_term)
    }

    /// The newest topology this node knows; `None` before the founding plan is applied.
    pub fn topology(&self) -> watch::Receiver<Option<Arc<Topology>>> {
        self.topology.subscribe()
    }

    /// The founding plan has been applied.
    pub fn is_founded(&self) -> bool {
        self.content.lock().topology.is_some()
    }

    /// The cluster's events, oldest first. The founding plan, which nodes know before it is applied, has no event of
    /// its own.
    pub fn events(&self) -> VecDeque<Event> {
        let known = self.topology.borrow().clone();
        let content = self.content.lock();
        let applied = content.topology.as_ref();
        let newest = applied.filter(|applied| known.as_ref().is_none_or(|known| known.epoch() <= applied.epoch()));
        let recent = newest.or(known.as_deref()).into_iter().flat_map(Topology::events);
        content.archive.iter().chain(recent).cloned().collect()
    }

    /// Makes `topology` the newest one, unless a later epoch is known.
    pub fn publish(&self, topology: Option<&Topology>) {
        let Some(topology) = topology else { return };
        self.topology.send_if_modified(|known| {
            // Replay after a restart passes through older topologies, which must not replace the topology that the node
            // saved.
            let newer = known.as_ref().is_none_or(|known| known.epoch() < topology.epoch());
            if newer {
                *known = Some(Arc::new(topology.clone()));
            }
            newer
        });
    }
}

/// Why a proposal has no answer.
#[derive(Debug, thiserror::Error)]
pub enum ProposeError {
    #[error("this node does not lead the meta group")]
    NotLeader,
    #[error("the meta group did not answer in time; whether the change happened is unknown")]
    Unknown,
    #[error(transparent)]
    Refused(#[from] MetaError),
}

/// Proposes `op` on the meta leader. All meta ops are idempotent, so an unknown outcome may be tried again.
pub async fn propose(
    raft: &MetaRaft,
    state: &MetaState,
    leader: LeaderId,
    op: &MetaOp,
) -> Result<MetaOutcome, ProposeError> {
    let seq = state.seq.fetch_add(1, Ordering::Relaxed);
    let body = postcard::to_vec(op).expect("a meta op encodes");
    let kind = BatchKind::Meta;
    let stamp = Timestamp::wall_now();
    let origin = state.origin;
    let level = state.level.load(Ordering::Relaxed);
    if op.level() > level {
        return Err(MetaError::Level { needed: op.level() }.into());
    }
    let header =
        BatchHeader { level, kind, count: 1, stamp, calibration: Default::default(), origin, seq, durable: true };
    let (answer, receiver) = oneshot::channel();
    state.waiting.lock().insert(seq, answer);
    let (refused, refusal) = oneshot::channel();
    let completion = Completion::new(move |result: openraft::raft::ClientWriteResult<_>| {
        // § A discarded entry may have been committed elsewhere, so its outcome is unknown. The caller is told at once,
        // because it may hold a frozen slot and has to ask the next leader.
        let error = match result {
            Ok(_) => return,
            Err(ClientWriteError::ForwardToLeader(_)) => ProposeError::NotLeader,
            Err(_) => ProposeError::Unknown,
        };
        let _ = refused.send(error);
    });
    let write = raft.write(batch::encode(&header, [body].iter())).with_leader(leader).responder(completion).await;
    let outcome = tokio::time::timeout(PROPOSAL_WAIT_MAX, async {
        write.map_err(|_| ProposeError::Unknown)?;
        tokio::select! {
            biased;
            answer = receiver => Ok(answer.map_err(|_| ProposeError::Unknown)??),
            Ok(error) = refusal => Err(error),
        }
    })
    .await
    .unwrap_or(Err(ProposeError::Unknown));
    state.waiting.lock().remove(&seq);
    outcome
}

#[derive(Debug)]
pub struct MetaMachine {
    pub state: Arc<MetaState>,
    pub log: GroupLog,
    pub files: SnapshotFiles,
}

impl MetaMachine {
    /// Loads the newest snapshot, if there is one.
    pub fn open(disk: Arc<dyn Disk>, state: Arc<MetaState>, log: GroupLog, directory: PathBuf) -> io::Result<Self> {
        let mut files = SnapshotFiles::open(disk, directory)?;
        if let Some(path) = files.newest() {
            let content = MetaContent::read(SnapshotReader::open(files.disk(), &path)?)?;
            files.adopt(content.meta(), path)?;
            state.publish(content.topology.as_ref());
            *state.content.lock() = content;
        }
        log.check_covered(state.content.lock().log_id, files.directory())?;
        Ok(Self { state, log, files })
    }

    fn apply_entry(&self, entry: &Entry) -> io::Result<()> {
        let mut content = self.state.content.lock();
        let Some((header, answer)) = content.apply(entry)? else { return Ok(()) };
        self.state.publish(content.topology.as_ref());
        if header.origin == self.state.origin
            && let Some(waiting) = self.state.waiting.lock().remove(&header.seq)
        {
            // The asker may have given up.
            let _ = waiting.send(answer);
        }
        Ok(())
    }
}

/// Holds a copy of the content as of its creation.
#[derive(Debug)]
pub struct MetaSnapshotBuilder {
    content: MetaContent,
    log: GroupLog,
    files: SnapshotFiles,
}

fn write(disk: &dyn Disk, path: &Path, content: &[u8], level: u16) -> io::Result<()> {
    let mut writer = SnapshotWriter::create(disk, path)?;
    writer.block(content)?;
    writer.finish(level).map(|_| ())
}

impl MetaSnapshotBuilder {
    /// Returns `None` if another program has deleted the file.
    async fn try_build(&self) -> io::Result<Option<SnapshotOf<TypeConfig, SnapshotFile>>> {
        let meta = self.content.meta();
        let path = self.files.temporary();
        let bytes: Arc<[u8]> = self.content.encode().into();
        let level = self.content.topology.as_ref().map_or(FIRST_LEVEL, Topology::level);
        let written = || {
            let files = self.files.clone();
            let path = path.clone();
            let bytes = bytes.clone();
            blocking(move || {
                files.prepare()?;
                write(files.disk(), &path, &bytes, level).map_err(|error| files.explain(error))
            })
        };
        while let Err(error) = written().await.flatten() {
            if !is_full(&error) {
                return Err(error);
            }
            wait_for_more(&self.files, &path, || self.files.newer_than(&meta).is_none()).await;
            if let Some(newer) = self.files.newer_than(&meta) {
                return Ok(Some(newer));
            }
        }
        self.log.flush().await?;
        match self.files.publish(meta, &path).await {
            Ok(snapshot) => {
                if let Some(log_id) = snapshot.meta.last_log_id {
                    self.log.snapshot_saved(log_id);
                }
                Ok(Some(snapshot))
            }
            Err(PublishError::Older(newer)) => Ok(Some(*newer)),
            Err(PublishError::Deleted) => Ok(None),
            Err(PublishError::Io(error)) => Err(error),
        }
    }
}

impl RaftSnapshotBuilder<TypeConfig> for MetaSnapshotBuilder {
    type SnapshotData = SnapshotFile;

    async fn build_snapshot(&mut self) -> io::Result<SnapshotOf<TypeConfig, SnapshotFile>> {
        loop {
            if let Some(snapshot) = self.try_build().await? {
                return Ok(snapshot);
            }
        }
    }
}

impl RaftStateMachine<TypeConfig> for MetaMachine {
    type SnapshotData = SnapshotFile;
    type SnapshotBuilder = MetaSnapshotBuilder;

    async fn applied_state(&mut self) -> io::Result<(Option<LogId>, StoredMembership)> {
        let content = self.state.content.lock();
        Ok((content.log_id, content.membership.clone()))
    }

    async fn apply<S>(&mut self, stubs: S) -> io::Result<()>
    where
        S: Stream<Item = io::Result<EntryResponder<TypeConfig>>> + Unpin + openraft::OptionalSend,
    {
        let mut entries = Committed::new(self.log.clone(), stubs);
        while let Some((entry, responder)) = entries.next().await? {
            self.apply_entry(&entry)?;
            if let Some(responder) = responder {
                responder.send(());
            }
        }
        Ok(())
    }

    async fn get_snapshot_builder(&mut self) -> MetaSnapshotBuilder {
        let content = self.state.content.lock().clone();
        MetaSnapshotBuilder { content, log: self.log.clone(), files: self.files.clone() }
    }

    async fn install_snapshot(&mut self, meta: &SnapshotMeta, snapshot: SnapshotFile) -> io::Result<()> {
        let mut received = ReceivedFile::new(&self.files, &snapshot)?;
        let mut content = MetaContent::read(received.reader()?)?;
        content.log_id = meta.last_log_id;
        content.membership = meta.last_membership.clone();
        // § Make the log's truncation durable before the snapshot is published, as in
        // `group/state_machine/snapshot.rs`.
        self.log.flush().await?;
        received.publish(meta).await?;
        if let Some(log_id) = meta.last_log_id {
            self.log.snapshot_saved(log_id);
        }
        self.state.publish(content.topology.as_ref());
        *self.state.content.lock() = content;
        Ok(())
    }

    async fn get_current_snapshot(&mut self) -> io::Result<Option<SnapshotOf<TypeConfig, SnapshotFile>>> {
        Ok(self.files.current())
    }
}

#[cfg(test)]
mod tests {

    use kvorum_topology::{ConfigChange, ConfigSource, fixture_topology};

    use super::*;

    #[test]
    fn snapshots_hold_the_archived_events_and_those_without_any_are_read() {
        let topology = fixture_topology(3, 3, 3);
        let event = Event { at: Timestamp(1), epoch: topology.epoch(), what: "it began".into(), why: String::new() };
        let content = MetaContent { topology: Some(topology), archive: [event].into(), ..MetaContent::default() };
        assert_eq!(MetaContent::decode(&content.encode()).unwrap().archive, content.archive);
        let older = MetaContent::decode(&postcard::to_vec(&content).unwrap()).unwrap();
        assert_eq!((older.topology, older.archive.len()), (content.topology, 0));
    }

    #[test]
    fn snapshots_hold_the_cluster_wide_parameters() {
        let mut topology = fixture_topology(3, 3, 3);
        topology.apply(&MetaOp::RaiseLevel { level: 2 }).unwrap();
        let values = [("maxmemory".to_owned(), "60%".to_owned())].into();
        let change = ConfigChange { source: ConfigSource::Upgrade, values, node: String::new() };
        topology.apply(&MetaOp::Configure(change)).unwrap();
        let content = MetaContent { topology: Some(topology), ..MetaContent::default() };
        let restored = MetaContent::decode(&content.encode()).unwrap().topology.unwrap();
        assert_eq!(restored.config().unwrap().values()["maxmemory"], "60%");
    }

    #[test]
    fn a_young_clusters_events_say_that_it_was_founded() {
        let plan = fixture_topology(3, 3, 3);
        let state = MetaState::new(ReplicaId(1), 7, 0, Arc::default(), Some(Arc::new(plan.clone())));
        assert!(state.events().is_empty(), "nothing is applied here yet");
        let mut older = Some(plan.clone());
        let pause = |topology: &mut Option<Topology>, op| drop(apply_meta(topology, &op, Timestamp(5)).unwrap());
        pause(&mut older, MetaOp::PauseRebalance);
        let newer = older.clone();
        state.content.lock().topology = newer.clone();
        assert_eq!(state.events().len(), 1, "with no word of it published");
        state.publish(newer.as_ref());
        state.content.lock().topology = Some(plan);
        assert_eq!(state.events().len(), 1, "older entries are applied anew after a restart");
    }
}
