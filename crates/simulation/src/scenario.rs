//! What a run is of: the cluster, and what happens to it.

use kvorum_config::{EvictionPolicy, ReadMode, Storage};
use kvorum_raft::Fsync;

use crate::bank::ClientKind;
use crate::faults;
use crate::world::World;

#[derive(Clone, Copy)]
pub struct Scenario {
    /// By which a failing seed of it is run again.
    pub name: &'static str,
    pub nodes: usize,
    /// Machines beside those, whose nodes join when they are told to.
    pub spares: usize,
    /// One for each node if none.
    pub groups: Option<u32>,
    pub replicas: u32,
    pub clients: ClientKind,
    /// The prefix of `--spread`.
    pub spread: Option<&'static str>,
    pub election_ms_max: u64,
    /// 0 for the default.
    pub park_ms_max: u64,
    pub storage: Storage,
    pub fsync: Fsync,
    pub read_mode: ReadMode,
    pub replica_staleness_ms: u64,
    /// Seconds after which a node that is away is given up.
    pub node_down_after: u32,
    /// That the first node's clocks lose in each thousand.
    pub slow_ms: i64,
    /// `maxmemory` and its policy.
    pub eviction: Option<(u64, EvictionPolicy)>,
    pub has_early_fills: bool,
    /// `memory-limit`; 0 for none.
    pub memory_limit: u64,
    /// Each node draws its `memory-limit` instead, and shortages are among the faults; see `limit_scripts.rs`.
    pub draws_memory: bool,
    /// Starts on older copies of a disk are among the faults; see `restore_scripts.rs`.
    pub restores_disks: bool,
    /// See `cold_scripts.rs`.
    pub spills: bool,
    /// Keyspace notifications are on; see `event_scripts.rs`. Only then do nodes keep feeds at each other.
    pub has_subscribers: bool,
    /// `standby-log-bytes`, for a cluster of a pair. Only then do nodes run the standby's task.
    pub standby_log_bytes: Option<u64>,
    /// From the nodes' first start until all is well.
    pub found: fn(&mut World) -> Result<(), String>,
    /// After it everything works again, and what clients were told is checked.
    pub disturb: fn(&mut World) -> Result<(), String>,
}

/// Of what seeds draw, when no script is named.
pub const DRAWN: &str = "drawn";

/// An amount that depends on the length of the run: `cargo test` is short, and `tests/simulate` is long.
pub struct ByLength {
    pub short: u64,
    pub long: u64,
}

impl ByLength {
    pub fn get(&self) -> u64 {
        if is_long() { self.long } else { self.short }
    }
}

pub fn is_long() -> bool {
    std::env::var_os("KVORUM_SIMULATION_LONG").is_some_and(|value| value == "1")
}

impl Scenario {
    /// Three nodes and any faults.
    pub const fn drawn() -> Self {
        Self {
            name: DRAWN,
            nodes: 3,
            spares: 0,
            groups: None,
            replicas: 3,
            clients: ClientKind::Cluster,
            spread: None,
            election_ms_max: 400,
            park_ms_max: 0,
            storage: Storage::Disk,
            fsync: Fsync::Always,
            read_mode: ReadMode::Lease,
            replica_staleness_ms: 0,
            node_down_after: 300,
            slow_ms: 4,
            eviction: None,
            has_early_fills: false,
            memory_limit: 0,
            draws_memory: false,
            restores_disks: false,
            spills: false,
            has_subscribers: false,
            standby_log_bytes: None,
            found: World::until_well,
            disturb: faults::drawn,
        }
    }

    /// Three nodes with three groups that forward the requests of plain clients, and any faults.
    pub const fn plain() -> Self {
        Self { clients: ClientKind::Plain, groups: Some(3), ..Self::drawn() }
    }

    /// The scenario for an exploratory seed. In every fifth seed the log is not synced before each acknowledgement, so
    /// a node that loses power may lose entries that only it has, and must join anew. Every tenth seed has no leases:
    /// the invariants about leases then hold trivially, and reads are judged only by the clients' replies. Three seeds
    /// in ten have plain clients, one of them with a single group. In every third exploratory seed, strings spill.
    /// Three exploratory seeds in seven draw memory limits. Every fourth restores disks, if its log is synced.
    pub const fn of_seed(seed: u64) -> Self {
        let fsync = match seed % 10 {
            4 => Fsync::No,
            9 => Fsync::EverySec,
            _ => Fsync::Always,
        };
        let read_mode = if seed % 10 == 6 { ReadMode::ReadIndex } else { ReadMode::Lease };
        let cluster = match seed % 10 {
            3 | 5 => Self::plain(),
            8 => Self { groups: Some(1), ..Self::plain() },
            _ => Self::drawn(),
        };
        let spills = seed > 10 && seed.is_multiple_of(3);
        let draws_memory = seed > 10 && seed % 7 < 3;
        let restores_disks = seed > 10 && seed % 4 == 1 && matches!(fsync, Fsync::Always);
        Self { fsync, read_mode, draws_memory, restores_disks, spills, ..cluster }
    }
}
