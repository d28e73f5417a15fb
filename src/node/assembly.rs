//! What a node's configuration means to the layers below, and starting them on it.

use std::collections::BTreeSet;
use std::net::{IpAddr, Ipv4Addr, Ipv6Addr, UdpSocket};
use std::path::PathBuf;
use std::sync::atomic::AtomicU16;
use std::sync::{Arc, OnceLock, Weak};
use std::time::Duration;

use kvorum_config::tls::Tls;
use kvorum_config::{Appendfsync, Config, ConfigTable, HostPort, ReadMode, Storage};
use kvorum_control::bootstrap::{FormationConfig, damaged_tail};
use kvorum_control::plane::{ControlPlane, Coordinator, PeerInbox, Question, Start, answer_questions};
use kvorum_group::{MemoryAccounts, Reads, ReplicaSeed, Timers};
use kvorum_keyspace::HashSecret;
use kvorum_protocol::slot::{Slot, Spread};
use kvorum_raft::{
    Disk, Fsync, NodeFile, NodeLog, Room, SnapshotTurns, Space, Starts, Transport, TransportConfig, Wire,
    restart_vote_delay,
};
use kvorum_runtime::collections::CollectTree;
use kvorum_runtime::random;
use kvorum_runtime::task::Spawn;
use kvorum_topology::{
    Address, GroupId, Intent, KeyState, NodeId, NodeInfo, Purpose, Settings, Topology, WantedSettings, WantedSpread,
};
use tokio::runtime::Handle;
use tokio::sync::{mpsc, watch};
use tokio::task::JoinSet;
use tokio::time::Instant;

use crate::node::spilling::start_sweep;
use crate::node::{NodeError, files_in_memory};

/// Hints and questions of peers that wait for the coordinator.
pub(super) const INBOX_MAX: usize = 1024;
/// A peer connection silent for so long is dropped and made anew.
const PEER_SILENT_MAX: Duration = Duration::from_secs(2);

/// `registered`: what the others know of this node, if it is a member. The caller sets `tls`.
pub fn formation_config(config: &Config, registered: Option<&NodeInfo>) -> FormationConfig {
    let known = registered.filter(|info| info.is_known());
    let mut announced = known.map_or_else(|| config.announce(), |info| config.announce_again(&info.host));
    if let (None, Some(other)) = (known, config.join.first()) {
        announced.host = host_towards(config, &other.host, other.port).unwrap_or(announced.host);
    }
    let info = NodeInfo {
        host: announced.host.clone(),
        port: announced.port,
        peer_port: config.announced_peer_port(),
        http_port: config.http_port().unwrap_or(0),
    };
    let addresses_of = |listed: &[HostPort]| -> BTreeSet<Address> {
        listed.iter().map(|listed| Address { host: listed.host.clone(), port: listed.port }).collect_tree()
    };
    let (purpose, mut addresses, replicas) = match config.join.is_empty() {
        true => (Purpose::FoundOrJoin, addresses_of(&config.initial_cluster), Some(config.replica_count())),
        false => (Purpose::Join, addresses_of(&config.join), config.replicas),
    };
    if addresses.is_empty() {
        addresses.insert(info.address());
    }
    // Clients that know nothing of clusters use keys of several slots in one command, which takes a single group.
    let groups = config.groups.or((!config.cluster_enabled && config.spread.is_empty()).then_some(1));
    let spread = Spread::new(&config.spread);
    let hash_check = Settings::hash_check_with(config.founding_storage(), &spread);
    let settings = WantedSettings { groups, replicas, hash_check };
    let password = Some(config.requirepass.clone()).filter(|password| !password.0.is_empty());
    let waits = watch::Sender::new("asking the other nodes".to_owned());
    let election_timeout = config.election_timeout_max();
    let intent = Intent { addresses, settings };
    FormationConfig {
        info,
        intent,
        groups: config.fixed_groups(),
        storage: config.storage,
        zone: config.availability_zone.clone(),
        purpose,
        is_protected: config.protected_mode.is_yes() && password.is_none(),
        password,
        election_timeout,
        waits,
        tls: Tls::default(),
        spread: WantedSpread { spread, cluster_enabled: config.chosen_mode(), expects_cache: config.expects_cache() },
        inherited: None,
        founding_refusal: super::password_files::founding_refusal(config),
    }
}

/// The address of this machine that another sees, for a node that listens on all of them and was not told.
pub(super) fn host_towards(config: &Config, host: &str, port: u16) -> Option<String> {
    if !config.has_no_address() {
        return None;
    }
    [IpAddr::from(Ipv4Addr::UNSPECIFIED), Ipv6Addr::UNSPECIFIED.into()].into_iter().find_map(|any| {
        // Nothing is sent: it only looks for the way.
        let socket = UdpSocket::bind((any, 0)).ok()?;
        socket.connect((host, port)).ok()?;
        Some(socket.local_addr().ok()?.ip().to_canonical().to_string())
    })
}

/// Warns once if this node has peers, accepts clients from other machines, and is registered under a loopback address.
/// Those clients would be redirected to their own machine. An operator who sets --announce-host is taken at their word.
pub(super) async fn warn_of_loopback(config: Config, control: Arc<ControlPlane>) {
    if config.announce_host.is_some() || config.bind.iter().all(IpAddr::is_loopback) {
        return;
    }
    let has_peers = |topology: &Option<Arc<Topology>>| topology.as_ref().is_some_and(|known| known.nodes().len() > 1);
    if control.replicas.newest_topologies().wait_for(has_peers).await.is_err() {
        return;
    }
    let host = formation_config(&config, control.replicas.newest_topology().node(control.replicas.node())).info.host;
    if host.eq_ignore_ascii_case("localhost") || host.parse().is_ok_and(|ip: IpAddr| ip.is_loopback()) {
        tracing::warn!(
            "this node accepts connections from other machines but announces {host}, so their clients cannot follow \
             redirections to it: set --announce-host on every node"
        );
    }
}

pub type Running = (Coordinator, Arc<ControlPlane>, Transport, JoinSet<()>);

/// What replication stands on.
pub struct Ground {
    pub file: NodeFile,
    /// An earlier process has run as this member.
    pub is_restart: bool,
    pub parameters: Arc<ConfigTable>,
    pub topology: Topology,
    pub log: NodeLog,
    pub failed: mpsc::Sender<String>,
    pub started: Instant,
    pub runtimes: Vec<Handle>,
    pub wire: Arc<dyn Wire>,
    pub tls: Tls,
    /// Where snapshots are.
    pub disk: Arc<dyn Disk>,
}

pub async fn start_replication(config: &Config, ground: Ground) -> Result<Running, NodeError> {
    let log = ground.log.clone();
    let (coordinator, control, transport, mut tasks) = start_control_plane(config, ground).await?;
    start_sweep(control.replicas.accounts(), config, control.replicas.topology().storage())?;
    tasks.start(damaged_tail::keep_floors(log, config.data_dir.clone()));
    tasks.start(control.members.clone().replace_lost_replicas());
    tasks.start(control.reports.clone().report_memory());
    tasks.start(control.supply.clone().drop_idle_downloads());
    Ok((coordinator, control, transport, tasks))
}

/// The part of [`start_replication`] that the meta group needs.
pub(super) async fn start_control_plane(config: &Config, ground: Ground) -> Result<Running, NodeError> {
    let Ground { file, is_restart, parameters, topology, log, failed, started, runtimes, wire, tls, disk } = ground;
    let (hints, hints_received) = mpsc::channel(INBOX_MAX);
    let (questions, questions_received) = mpsc::channel(INBOX_MAX);
    let (connections, connections_received) = mpsc::channel(INBOX_MAX);
    let (sightings, sightings_received) = mpsc::channel(INBOX_MAX);
    let known = Arc::new(OnceLock::<Weak<ControlPlane>>::new());
    let storage = topology.storage();
    let slots_known = known.clone();
    let is_known = Arc::new(membership_test(known.clone(), topology.clone()));
    // Groups in memory take no notice of a full disk.
    let disk_state = if storage == Storage::Disk { log.room() } else { Arc::default() };
    let identity = (file.record.node, file.record.key_state());
    let timers = timers(config);
    let peers = transport_config(config, parameters.clone(), disk_state.clone(), identity, &topology, disk.clone());
    let level = peers.level.clone();
    let nonce = random::draw_u64();
    let starts = log.starts().clone();
    starts.begin(nonce as u32, &topology).await;
    let peers = TransportConfig { workers: runtimes.clone(), starts: starts.clone(), ..peers };
    let memory = Arc::new(MemoryAccounts::new(parameters.clone()));
    let transport = {
        // Beside the groups of the first worker: with one worker a commit then crosses no thread but the log's.
        let _on_worker = runtimes[0].enter();
        let inbox = Arc::new(PeerInbox { hints, questions, connections, known: is_known });
        Transport::start_within(Some(memory.ledger.clone()), wire, peers, inbox)?
    };
    let promised = restart_vote_delay::renew(&config.data_dir, timers.election_max)?;
    let log_bytes_max = files_in_memory::keep_memory_free(config, storage, &parameters, &memory.ledger);
    let seed = ReplicaSeed {
        duties: Arc::new(kvorum_group::PairDuties::new(config.standby_log_bytes.0)),
        data_directory: config.data_dir.clone(),
        observer: Arc::default(),
        cycle: Arc::default(),
        space: Arc::new(Space::new(disk_state)),
        memory,
        log,
        storage,
        disk,
        transport: transport.clone(),
        raft_config: Arc::new(timers.raft_config(fsync_of(config, storage) != Fsync::Always)?),
        timers,
        promised,
        nonce,
        started,
        log_bytes_max,
        snapshot_turns: SnapshotTurns::new(log_bytes_max),
        walls: Arc::default(),
        leaderships: Arc::default(),
        late: Arc::default(),
        level,
        reads: reads(config),
        sightings,
        changes: watch::Sender::new(0),
        founding_slots: Arc::new(move |group| slots_of(&slots_known, group).unwrap_or_default()),
        failed,
    };
    let start = Start {
        announced: formation_config(config, topology.node(file.record.node)).info,
        file,
        is_restart,
        topology,
        seed,
        transport: transport.clone(),
        tls,
        parameters,
        runtimes,
        sightings: sightings_received,
        hints: hints_received,
        connections: connections_received,
    };
    let coordinator = Coordinator::start(start).await?;
    let control = coordinator.replication();
    known.get_or_init(|| Arc::downgrade(&control));
    let mut tasks = start_peer_tasks(config, &control, questions_received);
    tasks.start(starts.keep_stored());
    tasks.start(keep_promise(config.data_dir.clone(), promised, timers.election_max, started));
    Ok((coordinator, control, transport, tasks))
}

/// The tasks by which the peers find this node, and get its answers.
fn start_peer_tasks(config: &Config, control: &Arc<ControlPlane>, questions: mpsc::Receiver<Question>) -> JoinSet<()> {
    let mut tasks = JoinSet::new();
    tasks.start(control.peers.clone().keep_peer_ips(config.data_dir.clone()));
    if !config.is_socket_only() {
        tasks.start(control.members.clone().announce_address());
    }
    tasks.start(answer_questions(control.clone(), questions));
    tasks
}

/// Whether a node is a member or a listed proxy: by the newest topology once the replication layer exists, and until
/// then by `formed`.
fn membership_test(known: Arc<OnceLock<Weak<ControlPlane>>>, formed: Topology) -> impl Fn(NodeId) -> bool {
    move |node| match known.get().and_then(Weak::upgrade) {
        Some(control) if node.is_proxy() => control.replicas.newest_topology().proxies().contains_key(&node),
        Some(control) => control.replicas.newest_topology().node(node).is_some(),
        None => formed.node(node).is_some(),
    }
}

/// The slots that a group is founded with. It has none unless it is one of the first groups, or replaces a lost one.
fn slots_of(known: &OnceLock<Weak<ControlPlane>>, group: GroupId) -> Option<Vec<Slot>> {
    let topology = known.get().and_then(Weak::upgrade)?.replicas.topology();
    Some(topology.slots_of(group).collect())
}

/// When the node's log is synced. With `--storage memory` it holds the meta group alone, which is always synced.
pub(super) fn fsync_of(config: &Config, storage: Storage) -> Fsync {
    match (storage, config.appendfsync) {
        (Storage::Memory, _) | (Storage::Disk, Appendfsync::Always) => Fsync::Always,
        (Storage::Disk, Appendfsync::Everysec) => Fsync::EverySec,
        (Storage::Disk, Appendfsync::No) => Fsync::No,
    }
}

/// What was promised under a longer election timeout is over some time after the start.
async fn keep_promise(directory: PathBuf, promised: Duration, timeout: Duration, started: Instant) {
    if promised == timeout {
        return;
    }
    tokio::time::sleep_until(started + restart_vote_delay::wait_after_restart(promised)).await;
    if let Err(error) = kvorum_raft::blocking(move || restart_vote_delay::keep(&directory, timeout)).await.flatten() {
        tracing::warn!(%error, "the next start will wait as long as this one did before it votes");
    }
}

fn reads(config: &Config) -> Reads {
    match config.read_mode {
        ReadMode::Lease => Reads::ByLease,
        ReadMode::ReadIndex => Reads::ByReadIndex,
    }
}

pub(super) fn timers(config: &Config) -> Timers {
    Timers {
        heartbeat: config.heartbeat(),
        election_min: Duration::from_millis(config.election_timeout_min_ms),
        election_max: config.election_timeout_max(),
    }
}

pub(super) fn transport_config(
    config: &Config,
    parameters: Arc<ConfigTable>,
    disk_state: Arc<Room>,
    (node, key): (NodeId, KeyState),
    topology: &Topology,
    disk: Arc<dyn Disk>,
) -> TransportConfig {
    let Settings { groups, replicas, hash_check: _ } = topology.settings();
    TransportConfig {
        listen: config.listen_addresses(config.peer_port()),
        node,
        cluster: topology.cluster_id(),
        key,
        hash_secret: HashSecret(topology.hash_secret()),
        level: Arc::new(AtomicU16::new(topology.level())),
        parameters,
        room: disk_state,
        starts: Starts::default(),
        settings_fingerprint: (groups.unwrap_or(0) << 16 | replicas) ^ topology.spread().checksum(),
        election_timeout: config.election_timeout_max(),
        silent_max: PEER_SILENT_MAX,
        disk,
        workers: Vec::new(),
        side_links_max: super::open_files::side_links_max(config),
    }
}
