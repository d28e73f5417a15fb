//! What a seed draws. Each draw has a name, and the variable of that name forces it.
//!
//! A draw depends only on the seed and on its name, so forcing or adding one draw changes no other. A feature stays off
//! if it needs another feature that is off.

use std::fmt::Display;
use std::str::FromStr;
use std::time::Duration;

use super::protection::CacheList;
use crate::harness::KVORUM;
use crate::harness::random::Random;

/// The prefix of spread keys.
pub const SPREAD_PREFIX: &str = "cache:";
/// The oracle that is a lone node without any feature. No Redis that can be installed has the modules' commands.
pub const LONE_NODE: &str = "kvorum";
const VALKEY: &str = "valkey-server";
/// Without a fault, the longest that a client may wait for its next reply.
const REPLY_WAIT_MAX: Duration = Duration::from_secs(10);
/// The same where a node evicts or spills, for which it may let a request wait longer.
const REPLY_WAIT_WITH_RELIEF_MAX: Duration = Duration::from_secs(65);
const VALUE_BYTES: [usize; 8] = [20, 600, 10_000, 70_000, 200_000, 600_000, 1_200_000, 3_000_000];

pub struct Plan {
    pub seed: u64,
    /// The draws, as the variables that force them.
    pub text: String,
    pub binary: String,
    pub time: Duration,
    pub cluster: ClusterPlan,
    pub memory: MemoryPlan,
    pub has_proxy: bool,
    /// Subscribers at the proxy and at the servers in plain mode listen to all keyspace events.
    pub has_notifications: bool,
    pub standby: Option<StandbyPlan>,
    /// The cluster follows the oracle for the first part of the run, and is then cut over.
    pub follows: bool,
    /// The oracle's program, or [`LONE_NODE`].
    pub oracle: String,
    pub load: LoadPlan,
    pub events: Vec<Event>,
    pub slow_disk: Option<SlowDiskPlan>,
    /// How much higher than `limit_mib` the limits of all servers but the last are.
    pub further_mib: usize,
    pub has_deaf_subscribers: bool,
    /// Hundreds of subscribers read bursts of messages.
    pub has_audience: bool,
    /// Clients at the proxy and at each server in plain mode write values of several megabytes.
    pub has_large_writers: bool,
}

pub struct ClusterPlan {
    pub nodes: usize,
    pub groups: usize,
    pub threads: usize,
    pub is_plain: bool,
    pub is_spread: bool,
    pub is_on_disk: bool,
    pub syncs: bool,
    /// Small log files, so that snapshots are frequent.
    pub has_short_log: bool,
    pub has_index: bool,
}

pub struct MemoryPlan {
    /// The limit of each node's cgroup, which the data fills.
    pub limit_mib: Option<usize>,
    /// A `maxmemory` that the data fills, on nodes that have memory to spare.
    pub maxmemory_mib: Option<usize>,
    /// The eviction policy of a cache.
    pub policy: Option<String>,
    /// With `evict-only`, the policy applies only to the keys that this list names.
    pub cache_list: Option<CacheList>,
    /// A fault excuses lost keys where it excuses unheard evictions. Without one, the replies must equal the oracle's.
    pub has_early_fills: bool,
    pub spills: bool,
    /// Every string spills at once. Only a build with debug assertions can do that.
    pub is_cold: bool,
    /// The type of the keys that fill the limit, and the size of their elements.
    pub hoard: (String, usize),
}

pub struct StandbyPlan {
    pub groups: usize,
    /// The standby makes its copy under load.
    pub is_late: bool,
}

/// One node's syncs are slow while the clients run. That is no fault, so it excuses nothing.
pub struct SlowDiskPlan {
    pub node: usize,
    pub sync_time: Duration,
}

pub struct LoadPlan {
    pub clients: usize,
    /// Names with commas between them, `few`, or `all`, which takes a few commands of every family.
    pub families: String,
    /// Which commands of those families are sent: names with commas between them, `half` or `all`.
    pub commands: String,
    pub value_bytes: Vec<usize>,
    pub pipeline_len_max: usize,
    /// The size of a pipeline's requests and expected replies.
    pub pipeline_bytes_max: usize,
    pub has_transactions: bool,
    pub has_scripts: bool,
    /// Some keys have no hash tag.
    pub has_untagged_keys: bool,
    pub habits: Vec<Habit>,
}

/// What some of a seed's clients do.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Habit {
    ReadsSlowly,
    Leaves,
    Blocks,
    Subscribes,
    Tracks,
    ReadsAtReplicas,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Event {
    Backup,
    SlotMove,
    HandOver,
    Pause,
    Kill,
    /// A kill that leaves half a batch at the end of the log.
    TornWrite,
    SetGroups,
    /// A further node joins, and is removed again.
    Visitor,
    Setting,
    Crowd,
    /// An operator asks for the figures by prefix, the slow log and the statistics.
    Diagnosis,
    /// An operator sends CLIENT PAUSE.
    ClientPause,
}

struct Draws {
    seed: u64,
    drawn: Vec<String>,
}

impl Plan {
    pub fn draw(seed: u64) -> Self {
        let mut draws = Draws { seed, drawn: Vec::new() };
        let binary = variable("BINARY").unwrap_or_else(|| KVORUM.to_owned());
        let cluster = draws.cluster();
        let memory = draws.memory();
        let has_proxy = draws.flag("PROXY", 40);
        let has_notifications = (has_proxy || cluster.is_plain) && draws.flag("NOTIFICATIONS", 40);
        let standby = draws.flag("STANDBY", 35).then(|| StandbyPlan {
            groups: match cluster.has_key_slot_rules() {
                true if draws.flag("MANY_STANDBY_GROUPS", 15) => 16,
                true => draws.choice("STANDBY_GROUPS", &[1, 2, 2, 3, 4]),
                false => 1,
            },
            is_late: draws.flag("STANDBY_LATE", 50),
        });
        // A link waits for as long as the cluster is full.
        let follows = memory.limit_mib.is_none() && draws.flag("FOLLOW", 20);
        let oracles = [VALKEY, VALKEY, VALKEY, "redis-server-8.8", "redis-server-7.4", LONE_NODE, LONE_NODE, LONE_NODE];
        let oracle = draws.word("ORACLE", if follows { &oracles[..5] } else { &oracles });
        let load = draws.load();
        let events = [draws.events(&cluster), draws.operations(&cluster)].concat();
        let slow_disk = (cluster.nodes > 1 && draws.flag("SLOW_DISK", 20)).then(|| SlowDiskPlan {
            node: draws.choice("SLOW_NODE", &[0, 1, 2]),
            sync_time: Duration::from_millis(draws.choice("SLOW_SYNC_MS", &[100, 1000, 6000]) as u64),
        });
        // Only a cache that may evict any key can make room for a node that it has outgrown.
        let can_shrink = memory.evicts_any_key();
        let has_outages = events.iter().any(|event| matches!(event, Event::Pause | Event::Kill | Event::TornWrite));
        let may_be_unequal = cluster.nodes > 1 && memory.limit_mib.is_some() && (can_shrink || !has_outages);
        let further_mib = if may_be_unequal && draws.flag("UNEQUAL", 40) { 64 } else { 0 };
        let has_deaf_subscribers = draws.flag("DEAF_SUBSCRIBERS", 20);
        let has_audience = draws.flag("AUDIENCE", 20);
        let has_large_writers = (has_proxy || cluster.is_plain) && draws.flag("LARGE_WRITERS", 20);
        let text = draws.drawn.join(" ");
        let time = Duration::from_secs(variable("SECONDS").unwrap_or(24));
        Self {
            seed,
            text,
            binary,
            time,
            cluster,
            memory,
            has_proxy,
            has_notifications,
            standby,
            follows,
            oracle,
            load,
            events,
            slow_disk,
            further_mib,
            has_deaf_subscribers,
            has_audience,
            has_large_writers,
        }
    }

    pub fn reply_wait_max(&self) -> Duration {
        if self.memory.policy.is_some() || self.memory.spills { REPLY_WAIT_WITH_RELIEF_MAX } else { REPLY_WAIT_MAX }
    }

    /// Whether the standby has less memory than the manual asks for: its source's limit, and more groups.
    pub fn is_standby_below_margin(&self) -> bool {
        self.memory.limit_mib.is_some() && self.standby.as_ref().is_some_and(|own| own.groups > self.cluster.groups)
    }

    /// The random numbers of one part of the run.
    pub fn random(&self, name: &str) -> Random {
        random_of(self.seed, name)
    }
}

impl ClusterPlan {
    /// Whether requests over several key slots are split or refused.
    pub fn has_key_slot_rules(&self) -> bool {
        self.groups > 1 || self.is_spread
    }
}

impl MemoryPlan {
    pub fn evicts_any_key(&self) -> bool {
        self.cache_list.is_none() && self.policy.as_ref().is_some_and(|name| name.starts_with("allkeys"))
    }

    /// The size that the data fills.
    pub fn filled_bytes(&self) -> Option<usize> {
        let spilled_mib = self.limit_mib.filter(|_| self.spills).unwrap_or(0) / 2;
        self.maxmemory_mib.or(self.limit_mib.map(|mib| mib + spilled_mib)).map(|mib| mib << 20)
    }
}

impl Draws {
    fn cluster(&mut self) -> ClusterPlan {
        let nodes = self.choice("NODES", &[1, 3, 3]);
        let is_plain = self.flag("PLAIN", 65);
        let is_on_disk = self.flag("DISK", 60);
        ClusterPlan {
            nodes,
            groups: self.choice("GROUPS", &[1, 1, 2, 3, 3, 4]),
            threads: self.choice("THREADS", &[1, 4]),
            is_plain,
            is_spread: is_plain && self.flag("SPREAD", 45),
            is_on_disk,
            syncs: is_on_disk && self.flag("SYNC", 50),
            has_short_log: self.flag("SHORT_LOG", 30),
            has_index: self.flag("INDEX", 15),
        }
    }

    fn memory(&mut self) -> MemoryPlan {
        let limit_mib = self.flag("FULL", 35).then(|| self.choice("LIMIT_MIB", &[128, 128, 192]));
        let maxmemory_mib = (limit_mib.is_none() && self.flag("MAXMEMORY", 25)).then_some(32);
        let is_limited = limit_mib.or(maxmemory_mib).is_some();
        let policies = ["allkeys-lru", "allkeys-lfu", "allkeys-weighted", "volatile-ttl", "volatile-weighted"];
        let policy = (is_limited && self.flag("CACHE", 50)).then(|| self.word("POLICY", &policies));
        let cache_list = (policy.is_some() && self.flag("EVICT_ONLY", 50))
            .then(|| if self.flag("EVICT_BY_DATABASE", 40) { CacheList::ByDatabase } else { CacheList::ByPrefix });
        let has_early_fills = policy.is_some() && self.flag("EARLY_FILLS", 60);
        let spills = self.flag("SPILL", 20);
        let is_cold = spills && (limit_mib.is_none() || self.flag("COLD", 30));
        let mut hoard = (String::new(), 0);
        if is_limited {
            hoard.0 = self.word("HOARD", &["string", "string", "zset", "list", "hash", "set", "stream"]);
            hoard.1 = self.choice("HOARD_BYTES", &[100, 100, 1000, 20_000]);
        }
        MemoryPlan { limit_mib, maxmemory_mib, policy, cache_list, has_early_fills, spills, is_cold, hoard }
    }

    fn load(&mut self) -> LoadPlan {
        let habits = [
            ("SLOW_READERS", Habit::ReadsSlowly),
            ("LEAVERS", Habit::Leaves),
            ("BLOCKERS", Habit::Blocks),
            ("SUBSCRIBERS", Habit::Subscribes),
            ("TRACKERS", Habit::Tracks),
            ("REPLICA_READERS", Habit::ReadsAtReplicas),
        ];
        LoadPlan {
            clients: self.choice("CLIENTS", &[2, 3, 4, 5, 6, 8]),
            families: self.word("FAMILIES", &["few", "few", "all"]),
            commands: self.word("COMMANDS", &["half", "all"]),
            value_bytes: ["VALUE_1", "VALUE_2", "VALUE_3"].map(|name| self.choice(name, &VALUE_BYTES)).into(),
            pipeline_len_max: self.choice("PIPELINE", &[1, 12, 40, 300, 1100, 5000, 5000]),
            pipeline_bytes_max: self.choice("PIPELINE_MIB", &[2, 8, 32]) << 20,
            has_transactions: self.flag("TRANSACTIONS", 50),
            has_scripts: self.flag("SCRIPTS", 50),
            has_untagged_keys: self.flag("UNTAGGED", 70),
            habits: habits.into_iter().filter(|(name, _)| self.flag(name, 35)).map(|(_, habit)| habit).collect(),
        }
    }

    fn events(&mut self, cluster: &ClusterPlan) -> Vec<Event> {
        let events = [
            ("BACKUPS", Event::Backup, true),
            ("MOVES", Event::SlotMove, cluster.groups > 1),
            ("HAND_OVERS", Event::HandOver, cluster.nodes > 1),
            ("PAUSES", Event::Pause, true),
            // A lone node in memory would lose its keys, as documented.
            ("KILLS", Event::Kill, cluster.is_on_disk || cluster.nodes > 1),
            ("TORN_WRITES", Event::TornWrite, cluster.is_on_disk || cluster.nodes > 1),
        ];
        if !self.flag("EVENTS", 50) {
            return Vec::new();
        }
        self.some_of(&events)
    }

    fn operations(&mut self, cluster: &ClusterPlan) -> Vec<Event> {
        let events = [
            ("SET_GROUPS", Event::SetGroups, cluster.groups > 1),
            ("VISITORS", Event::Visitor, cluster.nodes > 1),
            ("SETTINGS", Event::Setting, true),
            ("CROWDS", Event::Crowd, true),
            ("DIAGNOSES", Event::Diagnosis, true),
            ("CLIENT_PAUSES", Event::ClientPause, true),
        ];
        if !self.flag("OPERATIONS", 25) {
            return Vec::new();
        }
        self.some_of(&events)
    }

    /// Each event comes with the name of its draw, and with whether it is possible.
    fn some_of(&mut self, events: &[(&str, Event, bool)]) -> Vec<Event> {
        let drawn = events.iter().filter(|(name, _, is_possible)| *is_possible && self.flag(name, 55));
        drawn.map(|(_, event, _)| *event).collect()
    }

    fn flag(&mut self, name: &str, percent: usize) -> bool {
        self.note(name, random_of(self.seed, name).below(100) < percent)
    }

    fn choice(&mut self, name: &str, choices: &[usize]) -> usize {
        self.note(name, choices[random_of(self.seed, name).below(choices.len())])
    }

    fn word(&mut self, name: &str, choices: &[&str]) -> String {
        self.note(name, choices[random_of(self.seed, name).below(choices.len())].to_owned())
    }

    fn note<T: FromStr + Display>(&mut self, name: &str, drawn: T) -> T {
        let value = variable(name).unwrap_or(drawn);
        self.drawn.push(format!("{name}={value}"));
        value
    }
}

fn random_of(seed: u64, name: &str) -> Random {
    Random::new(Random::new(seed).next() ^ u64::from(crc32fast::hash(name.as_bytes())))
}

/// The value of `KVORUM_SWARM_` and this name.
pub fn variable<T: FromStr>(name: &str) -> Option<T> {
    let parse = |text: String| text.parse().unwrap_or_else(|_| panic!("KVORUM_SWARM_{name} cannot be {text}"));
    std::env::var(format!("KVORUM_SWARM_{name}")).ok().map(parse)
}
