//! One simulated machine: what it keeps over its lives, and the process that runs on it.

use std::collections::BTreeSet;
use std::future::Future;
use std::path::PathBuf;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;

use kvorum::node::{self, Ground};
use kvorum_config::{Appendfsync, ByteSize, Config, ConfigTable, EvictionPolicy, HostPort, Storage, YesNo};
use kvorum_control::bootstrap::{LogWitness, ReplicaStorage, power_loss};
use kvorum_control::rebalance;
use kvorum_control::standby::{Dial, Site};
use kvorum_raft::{
    Disk, Fsync, LogOptions, Membership, NodeFile, NodeLog, NodeRecord, SimulatedLog, SimulatedWriter, Wire,
};
use kvorum_runtime::clock::{self, Boottime, Timestamp};
use kvorum_runtime::random;
use kvorum_runtime::random::simulated::Chance;
use kvorum_runtime::task::{self, Spawn};
use kvorum_server::Shared;
use kvorum_topology::{Address, NodeId};
use parking_lot::Mutex;
use tempfile::TempDir;
use tokio::runtime::{Builder, Runtime};
use tokio::sync::{mpsc, watch};
use tokio::task::JoinSet;
use tokio::time::Instant;

use crate::bank::ClientKind;
use crate::doubt::Doubt;
use crate::forming::Forming;
use crate::invariants::{EventReports, RecordingObserver};
use crate::limit_scripts::SCRIPT_BYTES_MAX;
use crate::network::{Network, SimulatedWire, host_of};
use crate::pair::Gateway;
use crate::scenario::Scenario;

/// Why a node ends that the others have let go of.
pub const REMOVED: &str = "it was removed";
/// Why a node ends that has to start again and ask the other voters.
pub const OUTDATED: &str = "a peer remembers an unknown start";

const STEP: Duration = Duration::from_millis(1);
/// The simulation begins at this wall clock.
const WALL_START_MS: i64 = 1_700_000_000_000;
const PORT: u16 = 7000;
/// Small, so that snapshots, purges and installs are frequent, and segments begun and deleted.
const LOG_BYTES_MAX: u64 = 30 << 10;
const SEGMENT_BYTES: u64 = 32 << 10;

pub struct Machine {
    pub index: usize,
    pub process: Option<Process>,
    pub forming: Option<Forming>,
    /// Its clocks gain so many milliseconds on each thousand.
    pub drift: i64,
    pub wall_offset_ms: i64,
    /// The operator's word for the next start: go on with what there is.
    pub accept_loss: bool,
    /// An operation of its disk was made to fail, so the node may stop by itself.
    pub disk_fails: bool,
    /// Its node is no member of the cluster: not yet, or not any more.
    pub outside: bool,
    /// A standby is founded with its source's secret.
    pub hash_secret: Option<[u64; 4]>,
    pub gateway: Arc<Gateway>,
    pub event_reports: EventReports,
    /// It was given an older copy of its disk, and may still lack entries that it has acknowledged.
    pub is_restored: bool,
    /// A process has run as the member that the directory holds.
    has_run: bool,
    is_disk_stalled: Arc<AtomicBool>,
    directory: TempDir,
    log: SimulatedLog,
    scenario: Scenario,
    network: Network,
}

/// What a machine's disk held at one moment.
pub struct DiskCopy {
    record: NodeRecord,
    log: SimulatedLog,
}

/// How a disk is put back.
#[derive(Clone, Copy, PartialEq, Eq)]
pub enum Restore {
    /// The files are copied.
    Files,
    /// The volume is rolled back, so the files are the ones that the node has written.
    Volume,
}

pub struct Process {
    runtime: Runtime,
    log: NodeLog,
    shared: Arc<Mutex<Option<Arc<Shared>>>>,
    /// Why it cannot go on.
    failure: Arc<Mutex<Option<String>>>,
    doubt: Option<Arc<Doubt>>,
    /// Steps that it did not take while it was paused.
    missed: u64,
    pub paused: bool,
}

impl Machine {
    pub fn new(index: usize, scenario: Scenario, network: Network, drift: i64) -> Self {
        Self {
            index,
            process: None,
            forming: None,
            drift,
            wall_offset_ms: 0,
            accept_loss: false,
            disk_fails: false,
            outside: index >= scenario.nodes,
            hash_secret: None,
            gateway: Arc::default(),
            event_reports: Arc::default(),
            is_restored: false,
            has_run: false,
            is_disk_stalled: Arc::default(),
            directory: tempfile::tempdir().expect("a directory"),
            log: SimulatedLog::default(),
            scenario,
            network,
        }
    }

    /// The log writes nothing more until the process is restarted.
    pub fn stall_disk(&self) {
        self.is_disk_stalled.store(true, Ordering::Relaxed);
    }

    pub fn config(&self) -> Config {
        let Scenario { nodes, groups, replicas, election_ms_max, read_mode, node_down_after, .. } = self.scenario;
        let founders = || (0..nodes).map(address_of).map(|Address { host, port }| HostPort { host, port });
        let (maxmemory, maxmemory_policy) = self.scenario.eviction.unwrap_or((0, EvictionPolicy::Noeviction));
        let events = if self.scenario.has_subscribers { "EAn" } else { "" };
        let default = Config::default();
        Config {
            maxmemory: maxmemory.to_string().parse().expect("a number of bytes"),
            maxmemory_policy,
            early_fills: if self.scenario.has_early_fills { YesNo::Yes } else { YesNo::No },
            memory_limit: ByteSize(self.scenario.memory_limit),
            script_memory_limit: if self.scenario.draws_memory {
                ByteSize(SCRIPT_BYTES_MAX)
            } else {
                default.script_memory_limit
            },
            spill_max: ByteSize(u64::from(self.scenario.spills) << 30),
            join: if self.index < nodes { Vec::new() } else { founders().collect() },
            cluster_enabled: self.scenario.clients == ClientKind::Cluster,
            node_down_after,
            read_mode,
            replica_read_staleness_max: self.scenario.replica_staleness_ms,
            appendfsync: match self.scenario.fsync {
                Fsync::Always => Appendfsync::Always,
                Fsync::EverySec => Appendfsync::Everysec,
                Fsync::No => Appendfsync::No,
            },
            announce_host: Some(host_of(self.index)),
            port: PORT + self.index as u16,
            data_dir: PathBuf::from(self.directory.path()),
            storage: Some(self.scenario.storage),
            threads: 1,
            groups,
            replicas: Some(replicas),
            spread: self.scenario.spread.into_iter().map(str::to_owned).collect(),
            election_timeout_max_ms: election_ms_max,
            election_timeout_min_ms: election_ms_max / 2,
            park_ms_max: self.scenario.park_ms_max,
            log_bytes_max: ByteSize(LOG_BYTES_MAX),
            standby_log_bytes: ByteSize(self.scenario.standby_log_bytes.unwrap_or(0)),
            notify_keyspace_events: events.parse().expect("these are Redis's letters"),
            ..default
        }
    }

    pub fn address(&self) -> Address {
        address_of(self.index)
    }

    pub fn cluster_addresses(&self) -> BTreeSet<Address> {
        (0..self.scenario.nodes).map(address_of).collect()
    }

    /// What this machine's clocks say at a moment of the simulation.
    pub fn set_clocks(&self, now_ms: u64) {
        let elapsed_ms = now_ms as i64 + now_ms as i64 * self.drift / 1000;
        clock::simulated::set(Some(clock::simulated::Clocks {
            boot: Boottime(3_600_000_000_000 + elapsed_ms as u64 * 1_000_000),
            wall: Timestamp(WALL_START_MS + elapsed_ms + self.wall_offset_ms),
        }));
    }

    /// Err if its disk fails at once.
    pub fn start(&mut self, now_ms: u64) -> Result<(), String> {
        self.set_clocks(now_ms);
        let file = NodeFile::open(self.directory.path()).expect("the node's file");
        if !file.record.is_member() {
            self.forming = Some(Forming::new(self, file, BTreeSet::new()));
            return Ok(());
        }
        let options = LogOptions {
            fsync: self.scenario.fsync,
            segment_bytes: SEGMENT_BYTES,
            accept_loss: self.accept_loss,
            // So little that a follower that was away is fed from the disk.
            memory_bytes: 16 << 10,
        };
        let (log, recovered, writer) = self.log.open(options).map_err(|error| error.to_string())?;
        log.reuse_segments(8 * SEGMENT_BYTES);
        self.accept_loss = false;
        if recovered.power_loss_suspected {
            self.forming = Some(Forming::new(self, file, power_loss::held(&recovered)));
            return Ok(());
        }
        let doubt = recovered.needs_inquiry().then(|| Doubt::new(self.witness(&file, &log), recovered));
        self.run(file, log, writer, doubt);
        Ok(())
    }

    fn witness(&self, file: &NodeFile, log: &NodeLog) -> LogWitness {
        let Membership::Member { topology, .. } = file.record.membership.clone() else { unreachable!("formed before") };
        let storage = ReplicaStorage::new(log.clone(), self.log.disk(), self.directory.path());
        LogWitness::new(file.record.node, topology.into(), &storage)
    }

    /// `Some` while its process waits for the other replicas' answers.
    pub fn doubt(&self) -> Option<Arc<Doubt>> {
        self.process.as_ref()?.doubt.clone().filter(|doubt| !doubt.has_ended())
    }

    /// The member that runs on this machine, or will run there again.
    pub fn member(&self) -> Option<NodeId> {
        let record = NodeFile::read(self.directory.path()).expect("the node's file")?;
        (record.is_member() && !self.outside && self.forming.is_none()).then_some(record.node)
    }

    pub fn last_lsn(&self) -> u64 {
        self.log.last_lsn()
    }

    /// See [`SimulatedLog::damage_after`].
    pub fn damage_after(&mut self, lsn: u64, chance: &mut Chance) -> bool {
        self.log.damage_after(lsn, chance)
    }

    /// `None` unless the machine holds a member.
    pub fn copy_disk(&self) -> Option<DiskCopy> {
        self.member()?;
        let record = NodeFile::read(self.directory.path()).expect("the node's file")?;
        Some(DiskCopy { record, log: self.log.snapshot() })
    }

    /// Whether the copy is of the member that this machine holds now.
    pub fn is_original_of(&self, copy: &DiskCopy) -> bool {
        self.member() == Some(copy.record.node)
    }

    /// Whether this machine's disk remembers a start of another node that came after the copy of that node's disk.
    pub fn remembers_start_after(&self, copy: &DiskCopy) -> bool {
        self.log.remembers_start_beyond(copy.record.node, &copy.log)
    }

    pub fn restore_disk(&mut self, copy: DiskCopy, way: Restore) {
        assert!(self.process.is_none(), "a node runs on the disk");
        NodeFile::open(self.directory.path()).and_then(|mut file| file.replace(copy.record)).expect("writes");
        self.log = match way {
            Restore::Files => copy.log.copied(),
            Restore::Volume => copy.log,
        };
        self.is_restored = true;
    }

    /// What a machine that is formed goes on with; see `Forming`.
    pub fn join_anew(&mut self) {
        self.log = SimulatedLog::default();
        self.disk_fails = false;
        self.has_run = false;
    }

    fn run(&mut self, file: NodeFile, log: NodeLog, writer: SimulatedWriter, doubt: Option<Arc<Doubt>>) {
        let mut builder = Builder::new_current_thread();
        builder.max_blocking_threads(1).enable_all().start_paused(true);
        // tokio wakes those who watch a channel in an order that it draws.
        #[cfg(tokio_unstable)]
        builder.rng_seed(tokio::runtime::RngSeed::from_bytes(&random::draw_u64().to_le_bytes()));
        let runtime = builder.build().expect("a runtime");
        let shared = Arc::new(Mutex::new(None));
        let failure = Arc::new(Mutex::new(None));
        let wire = Arc::new(SimulatedWire { network: self.network.clone(), node: self.index });
        self.network.start(self.index);
        let is_restart = std::mem::replace(&mut self.has_run, true);
        let dial = self.scenario.standby_log_bytes.map(|_| self.gateway.clone().dial());
        let event_reports = self.scenario.has_subscribers.then(|| self.event_reports.clone());
        let disk = self.log.disk();
        let place = Place {
            file,
            is_restart,
            log: log.clone(),
            doubt: doubt.clone(),
            wire,
            dial,
            event_reports,
            disk,
            runtime: runtime.handle().clone(),
        };
        let life = live(self.config(), place, shared.clone());
        let reason = failure.clone();
        task::spawn_on(runtime.handle(), async move { *reason.lock() = Some(life.await) });
        self.is_disk_stalled = Arc::default();
        task::spawn_on(runtime.handle(), write_log(writer, self.is_disk_stalled.clone(), Chance(random::draw_u64())));
        self.process = Some(Process { runtime, log, shared, failure, doubt, missed: 0, paused: false });
    }

    pub fn kill(&mut self) {
        self.network.stop(self.index, true);
        self.end();
        self.log.kill();
    }

    pub fn lose_power(&mut self, chance: &mut Chance) {
        self.end();
        self.network.stop(self.index, false);
        self.log.lose_power(chance);
    }

    fn end(&mut self) {
        self.process = None;
        self.forming = None;
        self.disk_fails = false;
    }

    /// All that it had is gone, as from a machine that was replaced.
    pub fn wipe(&mut self) {
        self.kill();
        self.directory = tempfile::tempdir().expect("a directory");
        self.log = SimulatedLog::default();
        self.has_run = false;
    }

    /// One of its next disk operations fails.
    pub fn fail_disk(&mut self, chance: &mut Chance) {
        self.log.fail_soon(chance);
        self.disk_fails = true;
    }

    /// § Unlike one that fails, a full disk stops no node.
    pub fn fill_disk(&self, chance: &mut Chance) {
        self.log.fill(chance);
    }

    pub fn empty_disk(&self) {
        self.log.empty();
    }

    pub fn failure(&self) -> Option<String> {
        self.process.as_ref()?.failure.lock().clone()
    }

    pub fn step(&mut self, now_ms: u64) {
        self.set_clocks(now_ms);
        let Some(process) = &mut self.process else { return };
        if process.paused {
            process.missed += 1;
            return;
        }
        if self.is_restored && process.doubt.as_ref().is_some_and(|doubt| doubt.has_ended()) {
            self.is_restored = !process.log.floors().is_empty();
        }
        let missed = std::mem::take(&mut process.missed);
        process.runtime.block_on(async {
            if missed > 0 {
                tokio::time::advance(STEP * missed as u32).await;
            }
            tokio::time::sleep(STEP).await;
        });
    }

    pub fn shared(&self) -> Option<Arc<Shared>> {
        self.process.as_ref()?.shared.lock().clone()
    }

    /// Err says why it does not serve.
    pub fn readiness(&self) -> Result<(), String> {
        let Some(shared) = self.shared() else {
            return Err(if self.forming.is_some() { "it is forming" } else { "it is starting" }.to_owned());
        };
        match shared.local.control.routes.is_formed() {
            true => shared.local.control.readiness.cluster_readiness().map_err(|reason| reason.to_string()),
            false => Err("the cluster is not formed".to_owned()),
        }
    }

    pub fn is_paused(&self) -> bool {
        self.process.as_ref().is_some_and(|process| process.paused)
    }

    pub fn spawn(&self, task: impl Future<Output = ()> + Send + 'static) {
        if let Some(process) = &self.process {
            task::spawn_on(process.runtime.handle(), task);
        }
    }
}

fn address_of(index: usize) -> Address {
    Address { host: host_of(index), port: PORT + index as u16 }
}

struct Place {
    file: NodeFile,
    is_restart: bool,
    log: NodeLog,
    doubt: Option<Arc<Doubt>>,
    wire: Arc<dyn Wire>,
    dial: Option<Dial>,
    event_reports: Option<EventReports>,
    disk: Arc<dyn Disk>,
    runtime: tokio::runtime::Handle,
}

/// Returns why the node cannot go on.
async fn live(config: Config, mut place: Place, slot: Arc<Mutex<Option<Arc<Shared>>>>) -> String {
    if let Some(doubt) = &place.doubt
        && let Err(error) = doubt.resolve(&place.log, &mut place.file).await
    {
        return error.to_string();
    }
    serve(config, place, slot).await
}

async fn serve(config: Config, place: Place, slot: Arc<Mutex<Option<Arc<Shared>>>>) -> String {
    let Place { file, is_restart, log, doubt: _, wire, dial, event_reports, disk, runtime } = place;
    let Membership::Member { topology, .. } = file.record.membership.clone() else { unreachable!("formed before") };
    let (failed, mut failures) = mpsc::channel(64);
    let parameters = Arc::new(ConfigTable::new(&config));
    let ground = Ground {
        file,
        is_restart,
        parameters: parameters.clone(),
        topology: *topology,
        log: log.clone(),
        failed,
        started: Instant::now(),
        runtimes: vec![runtime],
        tls: Default::default(),
        wire,
        disk,
    };
    let (coordinator, control, _transport, mut tasks) = match node::start_replication(&config, ground).await {
        Ok(running) => running,
        Err(error) => return error.to_string(),
    };
    let (_stop, stopped) = watch::channel(false);
    tasks.start(rebalance::drive(control.clone()));
    tasks.start(rebalance::schedule(control.clone(), config.node_down_after()));
    if config.storage == Some(Storage::Memory) {
        tasks.start(rebalance::reset_lost_groups(control.clone(), config.election_timeout_max()));
    }
    if let Some(dial) = dial {
        tasks.start(Site::new(control.clone(), &config, dial).supervise());
    }
    let removed = control.clone();
    tasks.start(rebalance::drive_moves(control.clone(), config.move_rate_max.0, config.park_time_max()));
    let shared = Arc::new(Shared::new(control, config, None, parameters));
    let recorder = event_reports.map(|reports| Arc::new(RecordingObserver { shared: shared.clone(), reports }));
    if let Some(recorder) = &recorder {
        shared.local.control.replicas.set_observer(Arc::<RecordingObserver>::downgrade(recorder));
        tasks.start(kvorum_server::relay_messages(shared.clone()));
    } else {
        shared.observe_groups();
    }
    tasks.start(kvorum_server::serve_peers(
        shared.clone(),
        vec![tokio::runtime::Handle::current()],
        std::future::pending(),
    ));
    tasks.start(kvorum_server::answer_peers(shared.clone()));
    *slot.lock() = Some(shared);
    let mut running = JoinSet::new();
    running.start(coordinator.run(stopped));
    tokio::select! {
        biased;
        () = removed.members.removed() => REMOVED.to_owned(),
        () = log.starts().outdated() => {
            // A node whose disk cannot store this finds it out again after its next start.
            log.starts().store().await.ok();
            OUTDATED.to_owned()
        }
        reason = failures.recv() => reason.unwrap_or_default(),
        reason = log.failure() => reason.to_string(),
    }
}

/// The log's thread: a batch, then the time a disk takes to sync it.
async fn write_log(mut writer: SimulatedWriter, is_stalled: Arc<AtomicBool>, mut chance: Chance) {
    while is_stalled.load(Ordering::Relaxed) || writer.step() {
        let slow = chance.below(200) == 0;
        let ms = if slow { 20 + chance.below(200) } else { chance.below(3) };
        tokio::time::sleep(Duration::from_micros(200) + Duration::from_millis(ms)).await;
    }
}
