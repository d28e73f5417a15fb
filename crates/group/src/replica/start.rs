//! Starting one replica of a group: its log, its snapshot, its Raft task and the tasks around it.

use std::collections::BTreeMap;
use std::io;
use std::path::PathBuf;
use std::pin::pin;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, AtomicU16, Ordering};
use std::time::Duration;

use arc_swap::ArcSwap;
use kvorum_config::Storage;
use kvorum_keyspace::{HashSecret, Keyspace};
use kvorum_raft::election::{LeaderSighting, RoleChanges, won};
use kvorum_raft::log::{Disk, Floor, GroupLog, NodeLog, Space};
use kvorum_raft::snapshot::{SnapshotFiles, SnapshotTurns};
use kvorum_raft::{
    Acks, Entry, LeaderId, LogId, Member, OfferedSnapshot, ReplicaPlace, SET_ASIDE, Transport, Walls,
    blocking_on_new_thread, restart_vote_delay, stand_in,
};
use kvorum_runtime::collections::CollectTree;
use kvorum_runtime::planted::{self, Bug};
use kvorum_runtime::task::{self, Spawn};
use kvorum_topology::{GroupId, NodeId, ReplicaId, Topology};
use openraft::Membership;
use openraft::async_runtime::watch::WatchReceiver;
use openraft::entry::RaftEntry;
use openraft::storage::{IOFlushed, RaftLogStorage};
use openraft::vote::RaftLeaderId;
use parking_lot::Mutex;
use tokio::runtime::Handle;
use tokio::sync::{mpsc, watch};
use tokio::task::JoinSet;

use crate::memory::{Evictor, MemoryAccounts};
use crate::outcomes::OutcomeTable;
use crate::proposal::{Cycle, Submission, submissions};
use crate::proposer::{Intake, Proposer, ProposerParts};
use crate::replica::graph_keeper::keep_vector_graphs;
use crate::replica::handle::Group;
use crate::replica::index_memory::IndexMemory;
use crate::replica::indexer::keep_indexes;
use crate::replica::leader_transfer::{Late, Leaderships};
use crate::replica::leadership::LeadershipTask;
use crate::replica::maintenance::{FoundingSlots, Upkeep, keep_account, keep_cache_counted};
use crate::replica::meta::{MetaMachine, MetaRaft, MetaState};
use crate::replica::meta_group::MetaGroup;
use crate::replica::read_rounds::ReadRounds;
use crate::replica::replica_reads::run_read_rounds;
use crate::replica::retention::replica_directory;
use crate::replica::settings::{Reads, Timers};
use crate::replica::standby_cursors::StandbyCursors;
use crate::replica::trimming::Trimmer;
use crate::state_machine::{
    ApplyMemory, GroupMachine, GroupRaft, GroupState, GrowthGate, MemoryReplica, ObserverCell, Reporter, SnapshotStore,
    WaitsEnd,
};

const TRANSFERS_MAX: usize = 8;

/// What every replica of a node is started with.
#[derive(Clone)]
pub struct ReplicaSeed {
    pub duties: Arc<crate::state_machine::PairDuties>,
    pub data_directory: PathBuf,
    pub log: NodeLog,
    /// The storage of the data groups. The meta group is always on disk.
    pub storage: Storage,
    /// The disk that holds the snapshots.
    pub disk: Arc<dyn Disk>,
    pub transport: Transport,
    pub raft_config: Arc<openraft::Config>,
    pub timers: Timers,
    /// The election timeout on which other leaders' leases may still rely; see `raft/lease/restart_vote_delay.rs`.
    pub promised: Duration,
    /// Random, drawn at process start.
    pub nonce: u64,
    pub started: tokio::time::Instant,
    pub log_bytes_max: u64,
    pub snapshot_turns: SnapshotTurns,
    pub space: Arc<Space>,
    pub cycle: Arc<Cycle>,
    pub memory: Arc<MemoryAccounts>,
    pub walls: Arc<Walls>,
    pub leaderships: Arc<ArcSwap<Leaderships>>,
    pub late: Arc<ArcSwap<Late>>,
    /// The feature level that entries are written with.
    pub level: Arc<AtomicU16>,
    pub observer: ObserverCell,
    pub reads: Reads,
    pub sightings: mpsc::Sender<LeaderSighting>,
    /// Incremented when the slots that this node serves change.
    pub changes: watch::Sender<u64>,
    pub founding_slots: FoundingSlots,
    /// Receives a replica's fatal error, after which the node must stop.
    pub failed: mpsc::Sender<String>,
}

/// The replica that founds a group, and the group's first members.
#[derive(Debug, Clone)]
pub struct Founding {
    pub initializer: ReplicaId,
    pub members: BTreeMap<ReplicaId, NodeId>,
}

impl ReplicaSeed {
    fn directory(&self, group: GroupId, replica: ReplicaId) -> PathBuf {
        replica_directory(&self.data_directory, group, replica)
    }

    fn place(&self, storage: Storage, log: &GroupLog, heard_commit: Arc<Mutex<Option<LogId>>>) -> ReplicaPlace {
        let (group, replica) = log.key();
        ReplicaPlace {
            storage,
            live: None,
            disk: self.disk.clone(),
            directory: self.directory(group, replica),
            space: self.space.clone(),
            set_aside: self.data_directory.join(SET_ASIDE),
            heard_commit,
            floor: log.floor(),
            failed: self.failed.clone(),
        }
    }

    /// § A replica with a floor starts without openraft's own elections (`raft/log/floors.rs`). A sole voter would win
    /// them without asking anybody.
    fn raft_config_for(&self, log: &GroupLog) -> Arc<openraft::Config> {
        if log.floor().lets_stand() {
            return self.raft_config.clone();
        }
        let usual = openraft::Config::clone(&self.raft_config);
        Arc::new(openraft::Config { enable_elect: false, enable_leader_restore: Some(false), ..usual })
    }

    /// Loads the replica's snapshot, if it has one on disk.
    async fn open_machine(&self, state: Arc<GroupState>, log: GroupLog) -> io::Result<GroupMachine> {
        let directory = self.directory(state.id, state.replica);
        let gate = self.memory.catch_up.join(&state);
        self.memory.sweep.get().into_iter().for_each(|sweep| sweep.join(&state));
        if self.storage == Storage::Memory {
            log.check_covered(None, &directory)?;
            // Use a gate that never waits: entries in a log in memory take as much memory waiting as they do applied.
            return Ok(GroupMachine { state, log, snapshots: None, gate: GrowthGate::default() });
        }
        let mut files = None;
        loop {
            let loading = state.clone();
            let opening = log.clone();
            let directory = directory.clone();
            let disk = self.disk.clone();
            let turns = self.snapshot_turns.clone();
            let open = async move { SnapshotStore::open(disk, directory, turns, &loading, &opening).await };
            let mut open = pin!(blocking_on_new_thread(open));
            let (opened, offer) = tokio::select! {
                biased;
                opened = &mut open => (opened, None),
                offer = self.await_offer(&state, &log, &mut files) => (open.await, offer),
            };
            self.transport.deregister(state.id, state.replica);
            state.progress.set_stalled_load(0);
            match offer.zip(files.as_ref()) {
                Some((offer, files)) => state.store_offer(offer, files, log.clone()).await?,
                None => return Ok(GroupMachine { state, log, snapshots: Some(opened??), gate }),
            }
        }
    }

    /// Returns a received snapshot to which the replica's stalled load gives way; see `state_machine/stall.rs`.
    /// `files` outlasts the attempts, so that each stored snapshot removes the one before it.
    async fn await_offer(
        &self,
        state: &GroupState,
        log: &GroupLog,
        files: &mut Option<SnapshotFiles>,
    ) -> Option<OfferedSnapshot> {
        state.progress.load_stalled(u64::MAX).await;
        let directory = self.directory(state.id, state.replica);
        let (port, mut offers) = stand_in();
        if files.is_none() {
            *files = Some(SnapshotFiles::open(self.disk.clone(), directory).ok()?);
        }
        let place = self.place(Storage::Disk, log, Arc::default());
        self.transport.register_port(state.id, state.replica, port, place);
        self.transport.attach_progress(state.id, state.replica, state.progress.clone());
        loop {
            let offer = offers.recv().await?;
            if state.give_way_to(&offer, log) {
                return Some(offer);
            }
        }
    }

    /// § Delays the start of a replica that has ever voted, so that it casts no vote while a lease may still rest on
    /// one of its answers from before the restart.
    async fn wait_out_lost_leases(&self, replica: ReplicaId, log: &GroupLog) {
        let timeouts = restart_vote_delay::Timeouts { promised: self.promised, current: self.timers.election_max };
        let delay = restart_vote_delay::start_delay(replica, log.vote(), timeouts);
        if !delay.is_zero() && !planted::is(Bug::NoWaitAfterRestart) {
            tokio::time::sleep_until(self.started + delay).await;
        }
    }
}

/// A running replica of a data group and the tasks that serve it.
#[derive(Debug)]
pub struct Replica {
    pub group: Arc<Group>,
    /// The end of the replica's log at the previous check, or `None` before the first check; see
    /// `Coordinator::look_for_late`.
    pub held: Option<LogId>,
    acks: Arc<Acks>,
    /// Set when the replica is being stopped, so that the end of openraft's core is not reported as a failure.
    stopping: Arc<AtomicBool>,
    waits_end: WaitsEnd,
    tasks: JoinSet<()>,
}

impl Replica {
    /// Starts the replica. This takes up to 1.2 election timeouts, or as long as its snapshot takes to load.
    pub async fn start(
        seed: &ReplicaSeed,
        runtime: &Handle,
        group: GroupId,
        replica: ReplicaId,
        secret: HashSecret,
        founding: Founding,
    ) -> io::Result<Self> {
        let log = match seed.storage {
            Storage::Disk => seed.log.group(group, replica),
            Storage::Memory => seed.log.group_in_memory(group, replica),
        };
        let keyspace = Keyspace::new(secret);
        let mut state = GroupState::new(group, replica, seed.nonce, keyspace, log.last_log_id());
        state.lease = log.lease.clone();
        state.changes = seed.changes.clone();
        state.outcomes = OutcomeTable::new(seed.memory.ledger.clone());
        state.found_term = term_of(&log);
        state.level = seed.level.clone();
        state.duties = seed.duties.clone();
        state.reporter = Reporter::new(seed.observer.clone(), group, Some(seed.memory.ledger.clone()));
        let marks = seed.log.apply_marks().filter(|_| seed.storage == Storage::Disk);
        state.marks = marks.map(|marks| marks.of_replica((group, replica), log.last_log_id().map(|last| last.index)));
        state.direct.is_possible = seed.storage == Storage::Memory;
        state.apply_memory = ApplyMemory::new(seed.memory.ledger.clone(), log.clone());
        let state = Arc::new(state);
        let waits_end = WaitsEnd(state.clone());
        let machine = seed.open_machine(state.clone(), log.clone()).await?;
        let files = machine.snapshots.as_ref().map(SnapshotStore::files);
        seed.memory.catch_up.note_sized(group);
        let _claim = state.await_memory_to_run().await?;
        seed.wait_out_lost_leases(replica, &log).await;
        begin(&log, replica, &founding).await?;
        let mut place = seed.place(seed.storage, &log, state.heard_commit.clone());
        if seed.storage == Storage::Memory {
            place.live = Some(Arc::new(MemoryReplica { state: state.clone(), log: log.clone() }));
        }
        let acks = Arc::new(Acks::new(&seed.raft_config));
        let (floor, floor_seen) = watch::channel(0);
        let network = seed.transport.network(group, acks.clone(), floor_seen).behind(state.progress.clone());
        let config = seed.raft_config_for(&log);
        let store = log.for_raft();
        let start = async move { openraft::Raft::new(replica.0, config, network, store, machine).await };
        let raft = task::spawn_on(runtime, start).await.map_err(io::Error::other)?.map_err(io::Error::other)?;
        {
            // Register inside the replica's runtime, so that its requests are served there.
            let _on_runtime = runtime.enter();
            seed.transport.register(group, replica, raft.clone(), place);
            seed.transport.attach_progress(group, replica, state.progress.clone());
        }
        let mut running = Self::run(seed, runtime, waits_end, raft, log, acks, floor);
        if let Some(files) = files {
            running.tasks.start_on(files.keep(seed.space.room()), runtime);
        }
        Ok(running)
    }

    /// Starts the tasks beside openraft's own.
    fn run(
        seed: &ReplicaSeed,
        runtime: &Handle,
        waits_end: WaitsEnd,
        raft: GroupRaft,
        log: GroupLog,
        acks: Arc<Acks>,
        floor: watch::Sender<u64>,
    ) -> Self {
        let state = waits_end.0.clone();
        let (queue, queued) = submissions::channel();
        let (transfers, transfer_requests) = mpsc::channel(TRANSFERS_MAX);
        let (intake, intake_seen) = watch::channel(Intake::Closed);
        let (leads, leads_seen) = watch::channel(false);
        state.apply_memory.note_started();
        let account = seed.memory.open_account(state.clone(), leads_seen.clone());
        let (read_rounds, rounds_ended) = ReadRounds::new();
        let handle = Arc::new(Group {
            state: state.clone(),
            raft: raft.clone(),
            log,
            queue,
            transfers,
            leads: leads_seen,
            acks: acks.clone(),
            liveness: Arc::default(),
            memory: seed.memory.clone(),
            account,
            indexing: Arc::default(),
            read_index_wait: seed.timers.election_max,
            read_rounds,
            standby_cursors: StandbyCursors::default(),
            caught_up: AtomicBool::new(false),
            snapshot_wanted: 0.into(),
            runtime: runtime.clone(),
        });
        let mut tasks = JoinSet::new();
        tasks.start_on(proposer_of(seed, &handle, queued, intake_seen).run(), runtime);
        let leadership = LeadershipTask {
            state,
            raft: raft.clone(),
            intake,
            leads,
            transfers: transfer_requests,
            sightings: seed.sightings.clone(),
            election_timeout_max: seed.timers.election_max,
            reads: seed.reads,
            liveness: handle.liveness.clone(),
            acks: acks.clone(),
            space: seed.space.clone(),
            walls: seed.walls.clone(),
            leaderships: seed.leaderships.clone(),
            late: seed.late.clone(),
            current: None,
            last_sighting: None,
            clock_warned: None,
            waits_for_walls: None,
            lapsed_ack: None,
        };
        tasks.start_on(leadership.run(), runtime);
        tasks.start_on(elect_above_floor(raft, handle.log.floor()), runtime);
        start_maintenance(seed, &handle, floor, &mut tasks);
        tasks.start_on(run_read_rounds(handle.clone(), seed.transport.clone(), rounds_ended), runtime);
        let stopping = Arc::new(AtomicBool::new(false));
        tasks.start_on(end_with_failure(handle.clone(), stopping.clone(), seed.failed.clone()), runtime);
        Self { group: handle, held: None, acks, stopping, waits_end, tasks }
    }

    /// Whether this replica leads and a quorum has answered it within this time.
    pub fn hears_quorum(&self, within: Duration) -> bool {
        let state = self.group.state();
        let leader = won(self.group.raft(), state.found_term);
        leader.is_some_and(|leader| self.acks.hears_quorum(leader, state.replica, &state.applied().membership, within))
    }

    /// Stops the Raft task; clients still waiting get "unknown".
    pub async fn stop(mut self) {
        self.stopping.store(true, Ordering::Release);
        drop(self.waits_end);
        self.group.state().report_if_pending();
        // An error means that openraft's core has failed, and so has stopped already.
        let _ = self.group.raft().shutdown().await;
        self.group.state().pending.unknown_all();
        self.tasks.shutdown().await;
        self.group.liveness.end();
        // § Whoever still holds the handle must not read under a lease, and clients must drop what they have cached.
        self.group.state().lease.clear();
        if self.group.leads() {
            self.group.state().reporter.report_interruption();
        }
        self.group.state().report_stop();
        self.group.memory.close_account(self.group.id());
        self.group.state().metrics.end();
    }
}

fn proposer_of(
    seed: &ReplicaSeed,
    group: &Group,
    queue: mpsc::Receiver<Submission>,
    intake: watch::Receiver<Intake>,
) -> Proposer {
    Proposer::new(ProposerParts {
        state: group.state.clone(),
        raft: group.raft.clone(),
        log: group.log.clone(),
        indexing: group.indexing.clone(),
        queue,
        intake,
        space: seed.space.clone(),
        cycle: seed.cycle.clone(),
        evictor: Evictor::new(seed.memory.clone(), group.account.clone()),
    })
}

fn start_maintenance(seed: &ReplicaSeed, group: &Arc<Group>, floor: watch::Sender<u64>, tasks: &mut JoinSet<()>) {
    let runtime = &group.runtime;
    let log_bytes_max = seed.log_bytes_max;
    if seed.storage == Storage::Memory {
        let trimmer = Trimmer { group: group.clone(), node_log: seed.log.clone(), log_bytes_max, floor: floor.clone() };
        tasks.start_on(trimmer.run(), runtime);
    }
    let upkeep = Upkeep {
        walls: seed.walls.clone(),
        group: group.clone(),
        log: group.log.clone(),
        founding_slots: seed.founding_slots.clone(),
        log_bytes_max,
        space: seed.space.clone(),
        floor,
        storage: seed.storage,
    };
    tasks.start_on(upkeep.run(), runtime);
    tasks.start_on(keep_account(group.clone()), runtime);
    tasks.start_on(keep_cache_counted(group.clone()), runtime);
    let directory =
        (seed.storage == Storage::Disk).then(|| (seed.disk.clone(), seed.directory(group.id(), group.replica())));
    tasks.start_on(keep_indexes(group.clone(), IndexMemory::new(group.clone(), directory)), runtime);
    tasks.start_on(keep_vector_graphs(group.clone()), runtime);
}

/// The term of the stored vote, or 0 if there is none.
fn term_of(log: &GroupLog) -> u64 {
    log.vote().map_or(0, |vote| vote.leader_id.term)
}

/// Writes a new group's first entry, if this replica is the group's initializer.
///
/// § Only the replica that the meta group names begins a group, and always with the group's first members. If its node
/// is away, another replica is named. If both begin the group, their entries have the same content, and Raft picks one
/// as with any conflict. A wiped node has new replica ids, so it never begins an existing group.
///
/// The entry is written before openraft starts, because openraft's `initialize` refuses a replica that has voted. This
/// replica may have voted for an initializer that was lost before it sent its entry.
async fn begin(log: &GroupLog, replica: ReplicaId, founding: &Founding) -> io::Result<()> {
    let refuses = planted::is(Bug::VoterDoesNotBegin) && log.vote().is_some();
    if founding.initializer != replica || log.last_log_id().is_some() || refuses {
        return Ok(());
    }
    let members: BTreeMap<u64, Member> =
        founding.members.iter().map(|(replica, node)| (replica.0, Member { node: *node })).collect_tree();
    let first = LogId::new(LeaderId::new(0, replica.0).to_committed(), 0);
    let entry = Entry::new_membership(first, Membership::from(members));
    log.clone().append([entry], IOFlushed::noop()).await?;
    log.flush().await
}

async fn end_with_failure(group: Arc<Group>, stopping: Arc<AtomicBool>, failed: mpsc::Sender<String>) {
    supervise(group.raft().clone(), group.id(), stopping, failed).await;
    // Rule (e) of `pending.rs`: after a fatal error, waiting clients get an unknown outcome before the node stops.
    group.state().pending.unknown_all();
}

/// Turns openraft's own elections on as soon as the replica has no floor.
async fn elect_above_floor<SM: openraft::storage::RaftStateMachine<kvorum_raft::TypeConfig>>(
    raft: openraft::Raft<kvorum_raft::TypeConfig, SM>,
    floor: Floor,
) {
    floor.lifted().await;
    raft.runtime_config().elect(true);
}

/// Watches openraft's core until it ends. If the core stopped by itself, as after a log failure, this stops the node.
async fn supervise<SM: openraft::storage::RaftStateMachine<kvorum_raft::TypeConfig>>(
    raft: openraft::Raft<kvorum_raft::TypeConfig, SM>,
    group: GroupId,
    stopping: Arc<AtomicBool>,
    failed: mpsc::Sender<String>,
) {
    let mut changes = RoleChanges::new(&raft);
    loop {
        // A leader that is the only member sends no heartbeats and faces no election, so it needs no timer.
        let is_alone = {
            let metrics = changes.seen();
            metrics.state.is_leader() && metrics.membership_config.nodes().map(|(id, _)| *id).eq([metrics.id])
        };
        raft.runtime_config().tick(!is_alone);
        if !changes.next().await {
            break;
        }
    }
    let running = raft.metrics().borrow_watched().running_state.clone();
    if let Err(error) = running
        && !stopping.load(Ordering::Acquire)
    {
        let _ = failed.send(format!("group {group}: {error}")).await;
    }
}

/// Reports each change of the meta group's leader. Nothing is served under a lease of that group, so no more is needed.
async fn report_meta_leader(raft: MetaRaft, state: Arc<MetaState>, sightings: mpsc::Sender<LeaderSighting>) {
    let mut changes = RoleChanges::new(&raft);
    loop {
        let (term, leader) = state.leader(&raft);
        let replica = state.replica;
        let leads_here = leader == Some(replica);
        let led_before = state.led_before(&raft);
        let sighting = LeaderSighting { group: GroupId::META, replica, term, leader, led_before, leads_here };
        if sightings.send(sighting).await.is_err() || !changes.next().await {
            return;
        }
    }
}

/// The node's replica of the meta group.
#[derive(Debug)]
pub struct MetaReplica {
    pub group: MetaGroup,
    tasks: JoinSet<()>,
}

impl MetaReplica {
    pub async fn start(
        seed: &ReplicaSeed,
        runtime: &Handle,
        replica: ReplicaId,
        known: Arc<Topology>,
        founding: Option<Founding>,
    ) -> io::Result<Self> {
        let group = GroupId::META;
        let log = seed.log.group(group, replica);
        let state = Arc::new(MetaState::new(replica, seed.nonce, term_of(&log), seed.level.clone(), Some(known)));
        let machine = MetaMachine::open(seed.disk.clone(), state.clone(), log.clone(), seed.directory(group, replica))?;
        let files = machine.files.clone();
        seed.wait_out_lost_leases(replica, &log).await;
        if let Some(founding) = founding {
            begin(&log, replica, &founding).await?;
        }
        // Nothing is read under a lease of the meta group, and its log stays small.
        let acks = Arc::new(Acks::new(&seed.raft_config));
        let network = seed.transport.network(group, acks.clone(), watch::channel(0).1);
        let config = seed.raft_config_for(&log);
        let store = log.for_raft();
        let start = async move { openraft::Raft::new(replica.0, config, network, store, machine).await };
        let raft = task::spawn_on(runtime, start).await.map_err(io::Error::other)?.map_err(io::Error::other)?;
        {
            // Register inside the replica's runtime, so that its requests are served there.
            let _on_runtime = runtime.enter();
            seed.transport.register(group, replica, raft.clone(), seed.place(Storage::Disk, &log, Arc::default()));
        }
        let mut tasks = JoinSet::new();
        tasks.start_on(supervise(raft.clone(), group, Arc::default(), seed.failed.clone()), runtime);
        tasks.start_on(elect_above_floor(raft.clone(), log.floor()), runtime);
        tasks.start_on(files.keep(seed.space.room()), runtime);
        tasks.start_on(report_meta_leader(raft.clone(), state.clone(), seed.sightings.clone()), runtime);
        Ok(Self { group: MetaGroup { raft, acks, state }, tasks })
    }

    pub async fn stop(mut self) {
        let _ = self.group.raft.shutdown().await;
        self.tasks.shutdown().await;
    }
}
