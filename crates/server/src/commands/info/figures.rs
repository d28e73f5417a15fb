//! What INFO and MEMORY print, as plain values gathered from the node at one moment.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::atomic::{AtomicU64, Ordering};

use kvorum_config::Storage;
use kvorum_group::CacheUse;
use kvorum_keyspace::{DATABASE_COUNT, KeyCounts};
use kvorum_runtime::clock::{Boottime, Timestamp};
use kvorum_runtime::metrics::{CommandCounts, Role, SpillFigures};
use kvorum_runtime::task::{self, Stretch};
use kvorum_topology::{FollowStatus, GroupId, NodeMemory};

use crate::backup::SaveFigures;
use crate::clients::{ClientFilter, WatchedKeys};
use crate::local_node::LocalNode;
use crate::pubsub::{SubscriptionFigures, TrackingFigures};
use crate::search::SearchFigures;
use crate::shared::Shared;
use crate::stats::{MemoryFigures, PerSecond, UsageFigures};

/// In the order in which they are printed.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub enum Section {
    Server,
    Clients,
    Memory,
    Persistence,
    Stats,
    Replication,
    Cpu,
    Modules,
    Search,
    Commandstats,
    Errorstats,
    Latencystats,
    Cluster,
    Keyspace,
    /// Our own: this node's groups.
    Kvorum,
}

impl Section {
    pub const ALL: [Self; 15] = [
        Self::Server,
        Self::Clients,
        Self::Memory,
        Self::Persistence,
        Self::Stats,
        Self::Replication,
        Self::Cpu,
        Self::Modules,
        Self::Search,
        Self::Commandstats,
        Self::Errorstats,
        Self::Latencystats,
        Self::Cluster,
        Self::Keyspace,
        Self::Kvorum,
    ];

    pub fn title(self) -> &'static str {
        match self {
            Self::Server => "Server",
            Self::Clients => "Clients",
            Self::Memory => "Memory",
            Self::Persistence => "Persistence",
            Self::Stats => "Stats",
            Self::Replication => "Replication",
            Self::Cpu => "CPU",
            Self::Modules => "Modules",
            Self::Search => "Search",
            Self::Commandstats => "Commandstats",
            Self::Errorstats => "Errorstats",
            Self::Latencystats => "Latencystats",
            Self::Cluster => "Cluster",
            Self::Keyspace => "Keyspace",
            Self::Kvorum => "Kvorum",
        }
    }

    /// Printed by a plain INFO. The rest is long: a line for each command.
    pub fn is_default(self) -> bool {
        match self {
            Self::Commandstats | Self::Latencystats => false,
            Self::Server
            | Self::Clients
            | Self::Memory
            | Self::Persistence
            | Self::Stats
            | Self::Replication
            | Self::Cpu
            | Self::Modules
            | Self::Search
            | Self::Errorstats
            | Self::Cluster
            | Self::Keyspace
            | Self::Kvorum => true,
        }
    }
}

#[derive(Debug, Default)]
pub struct Figures {
    /// The node runs with `--cluster-enabled no`.
    pub is_plain: bool,
    pub is_loading: bool,
    pub following: Option<FollowStatus>,
    pub(crate) standby_lag_ms: Option<u64>,
    pub server: ServerFigures,
    pub clients: ClientFigures,
    pub pubsub: SubscriptionFigures,
    pub tracking: TrackingFigures,
    pub process: UsageFigures,
    pub memory: MemoryFigures,
    pub(crate) spill: SpillFigures,
    pub(crate) stretch: Stretch,
    pub startup_bytes: u64,
    /// The highest `used_bytes` so far.
    pub used_bytes_max: u64,
    /// The memory of the replicas' logs.
    pub log_memory_bytes: u64,
    pub maxmemory_bytes: u64,
    pub maxmemory_policy: String,
    /// The list `evict-only`, unless it is empty.
    pub(crate) evict_only: Option<String>,
    pub(crate) evict_only_policy: String,
    /// On a proxy, that of the fullest server.
    pub(crate) cache: CacheUse,
    /// On a proxy, the server whose data is closest to its bound.
    pub fullest_server: Option<NodeMemory>,
    pub stats: StatFigures,
    pub cluster_id: String,
    pub node: String,
    pub epoch: u64,
    pub leads_meta: bool,
    pub disk_full: bool,
    pub storage: Storage,
    pub saves: SaveFigures,
    pub search: SearchFigures,
    /// This node's replicas, in the order of their groups.
    pub groups: Vec<GroupFigures>,
    /// The keys of the whole cluster, with `--cluster-enabled no`.
    pub cluster_keys: Option<[KeyCounts; DATABASE_COUNT]>,
    /// Empty unless a section wants them: adding the threads' counters up takes a while.
    pub commands: Vec<(&'static str, CommandCounts)>,
    pub errors: BTreeMap<String, u64>,
    pub latency_percentiles: Vec<f64>,
    pub parked: ParkedFigures,
    pub scripts: ScriptFigures,
}

#[derive(Debug, Default)]
pub struct ScriptFigures {
    pub script_count: usize,
    pub script_bytes: u64,
    pub evicted_count: u64,
    pub library_count: usize,
    pub function_count: usize,
    pub library_bytes: u64,
    /// The heaps of the idle interpreters, which scripts and functions share.
    pub lua_bytes: u64,
}

#[derive(Debug, Default)]
pub struct ServerFigures {
    pub redis_version: String,
    pub os: String,
    pub run_id: String,
    pub certificate_expiries: Vec<kvorum_config::tls::Expiry>,
    pub port: u16,
    pub binds: Vec<String>,
    pub now: Timestamp,
    pub started: Timestamp,
    pub uptime_seconds: u64,
    pub hz: String,
    pub executable: String,
    pub config_file: String,
    pub availability_zone: String,
}

#[derive(Debug, Default)]
pub struct ClientFigures {
    pub connected: usize,
    pub blocked: usize,
    pub watching: usize,
    pub watched_keys: usize,
    /// Keys that clients wait for, and those among them whose deletion ends a wait.
    pub awaited_keys: usize,
    pub needed_keys: usize,
    pub peer_connections: usize,
    pub maxclients: usize,
    pub query_bytes_max: usize,
    pub output_bytes_max: usize,
    /// What all connections hold.
    pub bytes: u64,
}

#[derive(Debug, Default)]
pub struct StatFigures {
    pub connections_received: u64,
    pub connections_rejected: u64,
    pub commands: u64,
    pub read_bytes: u64,
    pub written_bytes: u64,
    /// From clients' sockets, and to them.
    pub reads: u64,
    pub writes: u64,
    pub per_second: PerSecond,
    pub expired_keys: u64,
    pub expired_fields: u64,
    pub evicted_keys: u64,
    pub unfreed_objects: u64,
    pub freed_objects: u64,
    pub keyspace_hits: u64,
    pub keyspace_misses: u64,
    pub replica_reads: u64,
    pub replica_reads_declined: u64,
    pub error_replies: u64,
    pub slowlog_entries: usize,
    pub peer_read_bytes: u64,
    pub peer_written_bytes: u64,
    /// AUTH and HELLO with a wrong user or password.
    pub denied_auths: u64,
    pub denied_requests: [u64; 3],
    pub(crate) denied_databases: u64,
    pub query_overflows: u64,
    pub mailbox_overflows: u64,
    pub evicted_clients: u64,
}

#[derive(Debug, Default, Clone)]
pub struct GroupFigures {
    pub id: u32,
    pub replica: u64,
    pub leads: bool,
    pub term: u64,
    pub applied_index: u64,
    pub keys: u64,
    pub databases: [KeyCounts; DATABASE_COUNT],
    pub keyspace_bytes: u64,
    pub expired: u64,
    pub expired_fields: u64,
    pub evicted: u64,
    pub unfreed_objects: u64,
    pub freed_objects: u64,
    pub log_bytes: u64,
    /// Those that a snapshot covers.
    pub covered_log_bytes: u64,
    /// BGREWRITEAOF has asked for a snapshot that is not complete yet.
    pub owes_snapshot: bool,
}

/// Requests that wait for a group's leader.
#[derive(Debug, Default)]
pub struct ParkedFigures {
    pub requests: usize,
    pub bytes: usize,
    pub wait_ms_max: u64,
}

impl Figures {
    pub fn gather(sections: &BTreeSet<Section>, shared: &Shared) -> Self {
        let wants_commands = sections.contains(&Section::Commandstats) || sections.contains(&Section::Latencystats);
        let groups = groups(&shared.local);
        let used_bytes = groups.iter().map(|group| group.keyspace_bytes).sum();
        let topology = shared.local.control.replicas.topology();
        let tunables = shared.parameters.tunables();
        let (requests, bytes, wait_ms_max) = shared.parking.figures();
        let parameter = |name| shared.parameters.get(name).into_iter().map(|(_, value)| value).next();
        Self {
            following: shared.local.control.settings.follow_status_here(),
            standby_lag_ms: None,
            is_loading: shared.local.is_loading.load(Ordering::Acquire),
            search: shared.search_figures(),
            is_plain: !shared.config.cluster_enabled,
            server: server(shared, parameter("hz").unwrap_or_default()),
            clients: clients(shared),
            pubsub: shared.pubsub.figures(),
            tracking: shared.tracker.figures(),
            process: UsageFigures::recent(),
            memory: shared.local.memory_figures(),
            spill: shared.local.spill_figures(),
            stretch: task::longest_stretch(),
            startup_bytes: shared.startup_bytes,
            used_bytes_max: shared.used_bytes_max.fetch_max(used_bytes, Ordering::Relaxed).max(used_bytes),
            log_memory_bytes: shared.local.control.replicas.log_memory_bytes(),
            maxmemory_bytes: tunables.maxmemory_bytes,
            maxmemory_policy: tunables.eviction_policy.to_string(),
            evict_only: (!tunables.evict_only.is_empty()).then(|| tunables.evict_only.to_string()),
            evict_only_policy: tunables.evict_only_policy.to_string(),
            cache: shared.local.control.replicas.accounts().cache_use(),
            fullest_server: None,
            stats: stats(shared, &groups),
            cluster_id: topology.cluster_id().to_string(),
            node: shared.local.control.replicas.node().to_string(),
            epoch: topology.epoch().0,
            leads_meta: shared.local.control.meta.leads() && shared.local.control.routes.is_led(GroupId::META),
            storage: topology.storage(),
            saves: shared.backups().figures(),
            disk_full: shared.local.control.replicas.space().is_short(),
            groups,
            cluster_keys: None,
            commands: if wants_commands { shared.stats.commands.used(&Role::ALL).collect() } else { Vec::new() },
            errors: shared.stats.errors.counts(),
            latency_percentiles: tunables.latency_percentiles.clone(),
            parked: ParkedFigures { requests, bytes, wait_ms_max },
            scripts: scripts(shared),
        }
    }

    /// Replicas of groups that this node leads: their keys are those that clients reach here.
    pub fn led(&self) -> impl Iterator<Item = &GroupFigures> {
        self.groups.iter().filter(|group| group.leads)
    }

    /// The memory that the data of all replicas here takes, led or not. `maxmemory` bounds this.
    pub fn used_bytes(&self) -> u64 {
        self.groups.iter().map(|group| group.keyspace_bytes).sum()
    }

    /// `used_memory` and `maxmemory`. § Tools divide one by the other, so a node that refuses writes must not look
    /// unlimited or empty.
    pub fn fullness(&self) -> NodeMemory {
        let max_bytes = if self.maxmemory_bytes > 0 { self.maxmemory_bytes } else { self.memory.capacity_bytes };
        self.fullest_server.unwrap_or(NodeMemory { used_bytes: self.used_bytes(), max_bytes })
    }

    /// All allocated memory that is not data.
    pub fn overhead_bytes(&self) -> u64 {
        self.process.allocated_bytes.saturating_sub(self.used_bytes())
    }

    /// What has been allocated since the start, and at least the data.
    pub fn grown_bytes(&self) -> u64 {
        self.process.allocated_bytes.saturating_sub(self.startup_bytes).max(self.used_bytes())
    }

    /// The memory whose use is known. Redis's `used_memory` covers these parts, so fragmentation is measured against
    /// it.
    pub fn accounted_bytes(&self) -> u64 {
        self.used_bytes() + self.log_memory_bytes + self.clients.bytes + self.startup_bytes
    }

    /// The share of reads that found their key; 0 before the first read.
    pub fn hit_ratio(&self) -> f64 {
        ratio(self.stats.keyspace_hits, self.stats.keyspace_hits + self.stats.keyspace_misses)
    }

    /// Grows with every write applied here, and with no other node's help: what clients compare replicas by.
    pub fn replication_offset(&self) -> u64 {
        self.groups.iter().map(|group| group.applied_index).sum()
    }
}

/// 0 if `whole` is.
pub fn ratio(part: u64, whole: u64) -> f64 {
    if whole == 0 { 0.0 } else { part as f64 / whole as f64 }
}

fn server(shared: &Shared, hz: String) -> ServerFigures {
    let (started_boottime, started) = shared.started;
    let uname = rustix::system::uname();
    let word = |part: &std::ffi::CStr| part.to_string_lossy().into_owned();
    // A line break in a path would start a new field.
    let path = |path: &std::path::Path| path.display().to_string().replace(char::is_control, "_");
    ServerFigures {
        redis_version: shared.local.redis_version(),
        os: [uname.sysname(), uname.release(), uname.machine()].map(word).join(" "),
        run_id: shared.run_id.clone(),
        certificate_expiries: shared.local.tls().expiries(),
        port: shared.config.port,
        binds: shared.config.bind.iter().map(ToString::to_string).collect(),
        now: Timestamp::wall_now(),
        started,
        uptime_seconds: Boottime::now().saturating_since(started_boottime).as_secs(),
        hz,
        executable: kvorum_runtime::platform::program_path().map(|file| path(&file)).unwrap_or_default(),
        availability_zone: shared.parameters.tunables().availability_zone.clone(),
        config_file: shared.config_file.as_deref().map(path).unwrap_or_default(),
    }
}

fn scripts(shared: &Shared) -> ScriptFigures {
    let cache = shared.scripts.figures();
    let topology = shared.local.control.replicas.newest_topology();
    let libraries = topology.libraries();
    ScriptFigures {
        script_count: cache.script_count,
        script_bytes: cache.script_bytes as u64,
        evicted_count: cache.evicted_count,
        library_count: libraries.iter().len(),
        function_count: libraries.function_count(),
        library_bytes: libraries.bytes() as u64,
        lua_bytes: cache.lua_bytes as u64,
    }
}

fn clients(shared: &Shared) -> ClientFigures {
    let all = shared.clients.select(&ClientFilter::default());
    let (query_bytes_max, output_bytes_max) = shared.clients.largest_buffers();
    let awaited: Vec<_> = shared.local.control.replicas.groups().iter().map(|group| group.awaited_keys()).collect();
    ClientFigures {
        awaited_keys: awaited.iter().map(|keys| keys.all).sum(),
        needed_keys: awaited.iter().map(|keys| keys.needed).sum(),
        connected: all.len(),
        blocked: all.iter().filter(|client| client.is_blocked()).count(),
        watching: all.iter().filter(|client| client.watched_keys.count() > 0).count(),
        watched_keys: WatchedKeys::count_distinct(all.iter().map(|client| &client.watched_keys)),
        peer_connections: shared
            .local
            .control
            .peers
            .states()
            .iter()
            .filter(|peer| peer.connected_for.is_some())
            .count(),
        maxclients: shared.parameters.tunables().maxclients,
        query_bytes_max,
        output_bytes_max,
        bytes: shared.client_bytes(),
    }
}

fn stats(shared: &Shared, groups: &[GroupFigures]) -> StatFigures {
    let sum = |count: fn(&GroupFigures) -> u64| groups.iter().map(count).sum::<u64>();
    let load = |counter: &AtomicU64| counter.load(Ordering::Relaxed);
    let baseline = shared.rates.baseline();
    let (peer_read_bytes, peer_written_bytes) = shared.local.peer_bytes();
    let (hits, misses) = lookups(&shared.local);
    StatFigures {
        connections_received: load(&shared.clients.accepted).saturating_sub(baseline.accepted),
        connections_rejected: load(&shared.clients.rejected).saturating_sub(baseline.rejected),
        commands: shared.stats.request_count(),
        read_bytes: load(&shared.stats.read_bytes),
        written_bytes: load(&shared.stats.written_bytes),
        reads: load(&shared.stats.reads),
        writes: load(&shared.stats.writes),
        per_second: shared.rates.now(),
        expired_keys: sum(|group| group.expired).saturating_sub(baseline.expired),
        evicted_keys: sum(|group| group.evicted).saturating_sub(baseline.evicted),
        expired_fields: sum(|group| group.expired_fields).saturating_sub(baseline.expired_fields),
        unfreed_objects: sum(|group| group.unfreed_objects),
        freed_objects: sum(|group| group.freed_objects).saturating_sub(baseline.freed_objects),
        keyspace_hits: hits.saturating_sub(baseline.hits),
        keyspace_misses: misses.saturating_sub(baseline.misses),
        replica_reads: shared.stats.replica_reads.answered(),
        replica_reads_declined: shared.stats.replica_reads.declined(),
        error_replies: shared.stats.errors.total(),
        slowlog_entries: shared.slowlog.len(),
        peer_read_bytes: peer_read_bytes.saturating_sub(baseline.peer_read_bytes),
        peer_written_bytes: peer_written_bytes.saturating_sub(baseline.peer_written_bytes),
        denied_auths: load(&shared.stats.denied_auths),
        denied_requests: shared.stats.denied_requests.each_ref().map(load),
        denied_databases: load(&shared.stats.denied_databases),
        query_overflows: load(&shared.stats.query_overflows),
        mailbox_overflows: load(&shared.stats.mailbox_overflows),
        evicted_clients: load(&shared.stats.evicted_clients),
    }
}

/// Reads that found their key and reads that did not, of all groups here.
pub fn lookups(local: &LocalNode) -> (u64, u64) {
    let all = local.control.replicas.groups().into_iter().map(|group| group.keyspace().lookups());
    all.fold((0, 0), |sum, (hits, misses)| (sum.0 + hits, sum.1 + misses))
}

fn groups(local: &LocalNode) -> Vec<GroupFigures> {
    let figures = local.control.replicas.groups().into_iter().map(|group| {
        let counters = group.keyspace().counters();
        GroupFigures {
            id: group.id().0,
            replica: group.replica().0,
            // One that hears from no quorum does not know whether it still leads: as in /metrics and /readyz.
            leads: group.leads() && local.control.routes.is_led(group.id()),
            term: group.term(),
            applied_index: group.applied_index(),
            keys: counters.keys,
            databases: std::array::from_fn(|database| group.keyspace().key_counts(database as u8)),
            keyspace_bytes: group.used_bytes(),
            expired: counters.expired,
            expired_fields: group.keyspace().expired_field_count(),
            evicted: counters.evicted,
            unfreed_objects: group.keyspace().unfreed_count(),
            freed_objects: group.keyspace().freed_count(),
            log_bytes: group.log_bytes(),
            covered_log_bytes: group.covered_log_bytes(),
            owes_snapshot: group.owes_snapshot(),
        }
    });
    figures.collect()
}
