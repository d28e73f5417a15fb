//! What all connections of a node share.

use std::path::PathBuf;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, AtomicU64, AtomicUsize, Ordering};

use bytes::Bytes;
use kvorum_config::{Config, ConfigTable};
use kvorum_control::bootstrap::Newcomer;
use kvorum_control::plane::{ControlPlane, sample_metrics};
use kvorum_keyspace::KeySampler;
use kvorum_runtime::clock::{Boottime, Timestamp};
use kvorum_runtime::metrics::{StageTimes, WriteStage};
use kvorum_script::{Program, Scripts};
use kvorum_topology::Address;
use parking_lot::Mutex;
use tokio::sync::{Semaphore, broadcast, watch};

use crate::access::{AclLog, Users};
use crate::backup::Saves;
use crate::clients::{Budget, ClientIds, Clients, LargeRequests, Pause};
use crate::forward::{Departures, Parking, Tickets};
use crate::local_node::LocalNode;
use crate::per_group::ScanMarks;
use crate::pubsub::{KeyEvents, Monitors, Relay, RemoteListeners, SeenMessages, SentNumbers, Subscriptions, Tracker};
use crate::resharding::{Migrations, SlotIntents};
use crate::scripts::{Functions, RunningScripts, ScriptFlushes};
use crate::search::{SearchFigures, Searches};
use crate::stats::{ClusterActivity, HotKeys, Latency, LatencyEvent, Rates, SlowLog, Stats, Totals, UsageFigures};

/// How many long computations run at a time on a node, for all clients together. Each may take half a gigabyte.
const COMPUTING_MAX: usize = 2;
const SCRIPTS_WITHOUT_KEYS_MAX: usize = 4;
/// Slot notifications kept for clients that read slowly. Beyond this many, such a client misses the oldest.
const NOTIFICATIONS_KEPT: usize = 64;

#[derive(Debug)]
pub struct Shared {
    pub local: Arc<LocalNode>,
    /// The configuration as it was resolved at start.
    pub config: Config,
    /// The current settings, including the changes made by CONFIG SET.
    pub parameters: Arc<ConfigTable>,
    /// The file that the node was started with, if any.
    pub config_file: Option<PathBuf>,
    /// Held while the configuration file is being rewritten.
    pub rewriting: Mutex<()>,
    pub clients: Clients,
    pub users: Users,
    pub acl_log: AclLog,
    pub tracker: Tracker,
    pub pubsub: Subscriptions,
    pub monitors: Monitors,
    /// This node's end of the feeds that it opens at its peers in plain mode; see `server/pubsub/feeds/`.
    pub relay: Arc<Relay>,
    /// This node's end of the feeds that its peers open here.
    pub remote_listeners: Arc<RemoteListeners>,
    pub stats: Stats,
    pub rates: Rates,
    pub slowlog: SlowLog,
    pub latency: Latency,
    pub(crate) hot_keys: Arc<HotKeys>,
    /// One permit, for the search for the largest keys.
    pub(crate) scanning_sizes: Arc<Semaphore>,
    pub(crate) key_sampler: Arc<KeySampler>,
    /// One permit, for the use of `key_sampler`.
    pub(crate) sampling_keys: Arc<Semaphore>,
    /// Only a proxy uses this.
    pub(crate) cluster_activity: Mutex<ClusterActivity>,
    /// One permit, for updating `cluster_activity`.
    pub(crate) asking_activity: Semaphore,
    pub pause: Pause,
    /// One permit, for updating the copy of the cluster's pause.
    pub(crate) copying_pause: Semaphore,
    /// Holds back other nodes' calls while this node may be a stranger. `CLIENT PAUSE` does not touch them.
    pub node_pause: Pause,
    pub parking: Parking,
    pub(crate) tickets: Arc<Tickets>,
    pub(crate) departures: Arc<Departures>,
    pub(crate) seen_messages: SeenMessages,
    pub(crate) sent_numbers: SentNumbers,
    pub(crate) key_events: KeyEvents,
    pub(crate) searches: Arc<Searches>,
    pub saves: Saves,
    pub scan_marks: ScanMarks,
    pub large_requests: LargeRequests,
    pub scripts: Scripts,
    pub script_flushes: ScriptFlushes,
    pub functions: Functions,
    pub running_scripts: RunningScripts,
    /// Set by MEMORY PURGE, cleared by `node/resident.rs`.
    pub purge_requested: AtomicBool,
    /// Permits for long computations.
    pub computing: Arc<Semaphore>,
    /// Permits for scripts without keys. Scripts with keys run one at a time in each group.
    pub scripting: Arc<Semaphore>,
    /// Pushes for the clients that asked for them; see `server/resharding/notifications.rs`.
    pub notifications: broadcast::Sender<Bytes>,
    pub slot_intents: SlotIntents,
    pub migrations: Migrations,
    /// Reply bytes that wait for clients to read them.
    pub output_bytes: AtomicUsize,
    /// Set by SHUTDOWN; the node's main task watches it.
    pub stop_requested: watch::Sender<bool>,
    /// Set by CLUSTER MEET: this node, alone and empty, is to join the cluster at the given address.
    pub meeting: watch::Sender<Option<Meeting>>,
    pub started: (Boottime, Timestamp),
    /// Memory in use before the first client came.
    pub startup_bytes: u64,
    /// The highest `used_memory` seen by INFO or by the sample that is taken every second.
    pub used_bytes_max: AtomicU64,
    /// 40 random hex digits, new at every start: INFO's run_id.
    pub run_id: String,
}

/// This node is to join another cluster: see `node/meeting.rs`.
#[derive(Debug)]
pub struct Meeting {
    pub address: Address,
    pub newcomer: Newcomer,
    /// The connection of the client that sent CLUSTER MEET, if it still waits for the reply.
    pub asker: Option<std::net::TcpStream>,
}

impl Shared {
    pub fn new(
        control: Arc<ControlPlane>,
        config: Config,
        config_file: Option<PathBuf>,
        parameters: Arc<ConfigTable>,
    ) -> Self {
        let tag = control.replicas.topology().client_tag(control.replicas.node()).filter(|_| !config.cluster_enabled);
        let ids = tag.map(|tag| ClientIds::unique(tag, Timestamp::wall_now())).unwrap_or_default();
        let relay = Arc::<Relay>::default();
        let remote_listeners = Arc::new(RemoteListeners::new(control.clone()));
        let plain_relay = (!config.cluster_enabled).then(|| relay.clone());
        let ledger = control.replicas.ledger().clone();
        let slowlog = SlowLog::new(ledger.limit_bytes());
        let clients = Clients::new(ids, Budget::new(parameters.clone(), control.replicas.memory_accounts().clone()));
        let local = Arc::new(LocalNode::new(control.clone(), config.clone(), parameters.clone()));
        Self {
            parking: Parking::new(config.park_bytes_max.as_usize()),
            computing: Arc::new(Semaphore::new(COMPUTING_MAX)),
            pubsub: Subscriptions::new(parameters.clone(), plain_relay, remote_listeners.clone()),
            monitors: Monitors::new(parameters.clone(), remote_listeners.clone()),
            scripting: Arc::new(Semaphore::new(SCRIPTS_WITHOUT_KEYS_MAX)),
            tracker: Tracker::new(parameters.clone(), relay.clone(), ledger.clone()),
            searches: Arc::new(Searches::new(clients.budget.clone(), ledger.clone())),
            scripts: Scripts::new(ledger.clone(), {
                let parameters = parameters.clone();
                move || parameters.tunables().redis_version.0
            }),
            clients,
            relay,
            remote_listeners,
            config,
            parameters,
            config_file,
            rewriting: Mutex::default(),
            users: Users::default(),
            acl_log: AclLog::default(),
            stats: Stats::default(),
            rates: Rates::default(),
            slowlog,
            latency: Latency::default(),
            hot_keys: Arc::default(),
            scanning_sizes: Arc::new(Semaphore::new(1)),
            key_sampler: Arc::default(),
            sampling_keys: Arc::new(Semaphore::new(1)),
            cluster_activity: Mutex::default(),
            asking_activity: Semaphore::new(1),
            pause: Pause::default(),
            copying_pause: Semaphore::new(1),
            node_pause: Pause::default(),
            tickets: Arc::default(),
            departures: Arc::default(),
            seen_messages: SeenMessages::default(),
            sent_numbers: SentNumbers::default(),
            key_events: KeyEvents::new(ledger.clone()),
            saves: Saves::default(),
            scan_marks: ScanMarks::default(),
            large_requests: LargeRequests::default(),
            script_flushes: ScriptFlushes::new(Timestamp::wall_now()),
            functions: Functions::default(),
            running_scripts: RunningScripts::default(),
            purge_requested: AtomicBool::new(false),
            notifications: broadcast::Sender::new(NOTIFICATIONS_KEPT),
            slot_intents: SlotIntents::default(),
            migrations: Migrations::default(),
            output_bytes: AtomicUsize::new(0),
            stop_requested: watch::Sender::new(false),
            meeting: watch::Sender::new(None),
            startup_bytes: UsageFigures::read().allocated_bytes,
            used_bytes_max: AtomicU64::new(0),
            started: local.started,
            run_id: local.run_id.clone(),
            local,
        }
    }

    /// The function that FCALL means by this name. Blocks while a change of the libraries is on its way to this node.
    pub fn function(&self, name: &[u8]) -> Option<Program> {
        self.functions.find(&self.local.control.settings.libraries_blocking(), name)
    }

    /// Records how long a sampled write took in each of its stages.
    #[cold]
    pub(crate) fn note_write_stages(&self, times: StageTimes) {
        self.stats.write_stages.record(times);
        for (stage, time) in WriteStage::ALL.into_iter().zip(times) {
            self.note_latency(LatencyEvent::Write(stage), u64::try_from(time.as_millis()).unwrap_or(u64::MAX));
        }
    }

    /// Adds a sample for LATENCY, if it took as long as `latency-monitor-threshold` asks for.
    pub(crate) fn note_latency(&self, event: LatencyEvent, ms: u64) {
        self.latency.note(event, ms, &self.parameters);
    }

    /// Called every second: takes the sample from which INFO's rates are computed.
    pub fn sample_rates(&self) {
        let load = |counter: &AtomicU64| counter.load(Ordering::Relaxed);
        let (peer_read_bytes, peer_written_bytes) = self.local.peer_bytes();
        let totals = Totals {
            commands: self.stats.request_count(),
            read_bytes: load(&self.stats.read_bytes),
            written_bytes: load(&self.stats.written_bytes),
            peer_read_bytes,
            peer_written_bytes,
        };
        self.rates.sample(Boottime::now(), totals);
    }

    pub fn search_figures(&self) -> SearchFigures {
        self.searches.figures(&self.local.control)
    }

    /// Sets the gauges that are sampled from the node's state rather than updated by events.
    pub fn sample_metrics(&self) {
        self.stats.sample();
        let node = &self.stats.node;
        let control = &self.local.control;
        let process = UsageFigures::read();
        node.cpu_seconds.set(process.cpu_user_seconds + process.cpu_system_seconds);
        node.worker_stretch_seconds.set(kvorum_runtime::task::recent_stretch_time().as_secs_f64());
        node.memory_resident_bytes.set(process.resident_bytes as f64);
        node.uptime_seconds.set(Boottime::now().saturating_since(self.started.0).as_secs_f64());
        node.topology_epoch.set(control.replicas.topology().epoch().0 as f64);
        sample_metrics(control, node);
        let groups = control.replicas.groups();
        let hints = control.routes.hints();
        let memory = control.replicas.memory();
        self.used_bytes_max.fetch_max(memory.used_bytes, Ordering::Relaxed);
        node.memory_keyspace_bytes.set(memory.used_bytes as f64);
        node.memory_max_bytes.set(memory.max_bytes as f64);
        self.local.memory_figures().set_gauges(node);
        self.local.spill_figures().publish();
        node.memory_log_bytes.set(control.replicas.log_memory_bytes() as f64);
        node.memory_clients_bytes.set(self.client_bytes() as f64);
        node.client_buffers_bytes.set(self.clients.budget.bytes() as f64);
        self.pubsub.metrics.clients.set(self.pubsub.figures().clients as f64);
        self.pubsub.metrics.mailbox_bytes.set(self.clients.mailbox_bytes() as f64);
        let search = self.search_figures();
        node.search_indexes.set(search.indexes as f64);
        node.search_documents.set(search.documents as f64);
        node.search_bytes.set(search.bytes as f64);
        node.search_backlog_keys.set(search.backlog_keys as f64);
        node.search_backlog_key_slots.set(search.backlog_key_slots as f64);
        node.search_cursors.set(search.cursors as f64);
        for group in groups {
            let term = hints.leader(group.id()).map_or(0, |leader| leader.term);
            group.sample_metrics(term, control.routes.is_led(group.id()));
        }
    }

    /// The memory that all client connections and remote sessions hold.
    pub fn client_bytes(&self) -> u64 {
        let held: usize = self.clients.with_stand_ins().iter().map(|client| client.total_bytes()).sum();
        (held + self.pubsub.figures().bytes) as u64
    }
}
