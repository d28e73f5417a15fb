//! What `CLUSTER KVORUM STATUS` answers, as one JSON bulk string: the state of the cluster as the asked node sees it.
//! `kvorum cluster status` prints it, the status page shows it. Fields are only ever added.

use kvorum_config::Storage;
use serde::{Deserialize, Serialize};

use super::GroupCount;

/// How an operator makes one cluster of nodes that are in several.
pub const SPLIT_ADVICE: &str = "Choose the cluster to keep. Stop all nodes of the others, move their data \
    directories away, and start them again. If initial-cluster or join is out of date instead, correct it and restart.";
/// How an operator makes the election timeouts fit a [`FarPeer`].
pub const FAR_PEER_ADVICE: &str = "On all nodes, raise election-timeout-min-ms to 10 times the round trip, and \
    election-timeout-max-ms to 20 times. Raise the latter by at most half at a time, or restart all nodes together.";

#[derive(Debug, Clone, PartialEq, Serialize, Deserialize)]
pub struct ClusterStatus {
    /// 32 hex digits; empty while the cluster forms.
    pub cluster_id: String,
    pub epoch: u64,
    /// The node that answered.
    pub asked: String,
    pub nodes: Vec<NodeStatus>,
    /// The meta group (0) first, then the data groups.
    pub groups: Vec<GroupStatus>,
    /// Oldest first.
    pub moves: Vec<MoveStatus>,
    /// Slots that stay where an operator has moved them.
    pub held_slots: usize,
    /// Groups that get no slots, since an operator has moved theirs away.
    pub held_empty: Vec<u32>,
    /// Rebalancing is paused by an operator.
    pub paused: bool,
    /// The number of replicas that each group should have, given enough nodes.
    pub replicas: u32,
    /// Pairs of addresses of nodes that are connected to the asked node but not to each other.
    pub cuts: Vec<[String; 2]>,
    pub feature_level: u16,
    pub group_count: GroupCountStatus,
    pub storage: Storage,
    pub proxies: Vec<ProxyStatus>,
    /// The Redis that the cluster follows.
    pub following: Option<super::FollowStatus>,
    /// Its shards, if it is followed in streams.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub streams: Vec<super::StreamStatus>,
    /// `None` unless the cluster has had a standby, or has been one.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub pair: Option<super::PairStatus>,
    /// From the asked node, and from each server that answers.
    pub conditions: Vec<NodeCondition>,
    /// `None` without `--spread`.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub spread: Option<SpreadStatus>,
    /// At most one from each server that answers.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub far_peers: Vec<FarPeer>,
    /// `None` without `evict-only`.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub evict_only: Option<EvictOnlyStatus>,
    /// From each server that answers and has such a trouble.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub file_troubles: Vec<FileTroubles>,
}

/// What is wrong with the files of one node.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct FileTroubles {
    /// The node's client address.
    pub node: String,
    /// Names a file that the node needs for its next start and cannot store again, and says why.
    pub lost: Option<String>,
    /// The path of a dump that SAVE may not replace, because Kvorum has not written it.
    pub foreign_dump: Option<String>,
}

/// For a node with [`FileTroubles::lost`].
pub const LOST_FILE_ADVICE: &str = "If the file or its folder cannot be put back, the node will not start again: save \
    the keys with `kvorum backup` before it stops, unless other nodes have them.";

#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct EvictOnlyStatus {
    pub entries: Vec<String>,
    /// The value of `evict-only-policy`.
    pub policy: String,
    /// From each server that answers.
    pub nodes: Vec<CacheSizes>,
    /// The entries that have matched no key on any node. Empty unless a node is half full.
    pub unmatched_entries: Vec<String>,
}

/// How the data of all replicas on one node divides. The bytes include the search indexes.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct CacheSizes {
    /// Node id.
    pub node: String,
    pub evictable_keys: u64,
    pub evictable_bytes: u64,
    pub protected_keys: u64,
    pub protected_bytes: u64,
    /// The keys that are not counted yet appear as protected.
    pub is_recounting: bool,
}

/// A peer whose answers take too long for a node's election timeouts.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct FarPeer {
    /// The client address of the node that has measured.
    pub node: String,
    /// The peer's client address.
    pub peer: String,
    pub round_trip_ms: u64,
    /// The longest round trip that the node's timeouts allow for.
    pub round_trip_ms_max: u64,
}

impl std::fmt::Display for FarPeer {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        let Self { node, peer, round_trip_ms, round_trip_ms_max } = self;
        write!(f, "a round trip from {node} to {peer} takes {round_trip_ms} ms")?;
        write!(f, ", and the election timeouts allow for {round_trip_ms_max} ms")
    }
}

/// The sizes are those of one copy in memory. Each is `None` unless all leaders that it depends on have answered.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct SpreadStatus {
    pub prefixes: Vec<String>,
    pub home_group: u32,
    pub home_keys: Option<u64>,
    pub home_bytes: Option<u64>,
    pub spread_keys: Option<u64>,
    pub spread_bytes: Option<u64>,
}

/// What only a node itself knows about its health. § The verdict and the alerts' gauges are both made from this, so
/// that they agree.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct NodeCondition {
    /// Node id.
    pub node: String,
    /// `None` if the node keeps no data on disk.
    pub disk_free_bytes: Option<u64>,
    pub fullness: Fullness,
    /// The memory limit that a waiting replica needs.
    pub needed_limit_bytes: Option<u64>,
    pub has_suspended_index: bool,
    /// A listed address where another cluster answers, if that makes this node unready.
    pub split_from: Option<String>,
}

/// How close the data that cannot be evicted is to its bound, the lower of `maxmemory` and the node's capacity.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum Fullness {
    #[default]
    Roomy,
    NearlyFull,
    Full,
}

impl Fullness {
    /// The capacity drifts, so a store that keeps refusing writes is at times a little below its bound.
    const MARGIN_BYTES_MAX: u64 = 1 << 20;

    /// `kept` counts only the data that cannot be evicted.
    pub fn of(kept: NodeMemory) -> Self {
        let available_bytes = kept.max_bytes.saturating_sub(kept.used_bytes);
        if kept.max_bytes == 0 || available_bytes > kept.max_bytes / 10 {
            Self::Roomy
        } else if available_bytes > Self::MARGIN_BYTES_MAX.min(kept.max_bytes / 50) {
            Self::NearlyFull
        } else {
            Self::Full
        }
    }
}

#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct ProxyStatus {
    /// 40 hex digits, of which the last 22 are new at each start.
    pub id: String,
    /// The IP address that the proxy joined from, with its client port if it has one.
    pub address: String,
    /// False while no server has a link to the proxy, which is then about to be forgotten.
    pub connected: bool,
}

/// How many data groups the cluster should have.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct GroupCountStatus {
    pub setting: GroupCount,
    /// How many groups there will be when the scheduler is done.
    pub target: usize,
    /// Groups that are being emptied, to be dissolved.
    pub leaving: Vec<u32>,
    /// Client addresses of the members that run with `--cluster-enabled no`.
    pub plain_nodes: Vec<String>,
}

/// A slot move that is undecided, or is not cleaned up yet.
#[derive(Debug, Clone, PartialEq, Serialize, Deserialize)]
pub struct MoveStatus {
    pub id: u64,
    pub slot: u16,
    pub from: u32,
    pub to: u32,
    pub state: MoveProgress,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "lowercase")]
pub enum MoveProgress {
    Waiting,
    /// The target group owns the slot, and only the clean-up remains.
    Done,
    /// The move was aborted and will be retried.
    Repeating,
    Cancelled,
}

#[derive(Debug, Clone, PartialEq, Serialize, Deserialize)]
pub struct NodeStatus {
    /// 40 hex digits.
    pub id: String,
    /// host:port for clients.
    pub address: String,
    /// host:port for other nodes.
    pub peer_address: String,
    pub state: NodeState,
    /// The node is being removed. Unlike `state`, this shows the removal even while the node is down.
    pub leaves: bool,
    /// `None` if the node does not answer.
    pub memory: Option<NodeMemory>,
    /// The availability zone, if the node names one.
    pub zone: Option<String>,
    /// How far back `--history` reaches; `None` if the node keeps none or does not answer.
    pub history_seconds: Option<u64>,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
pub struct NodeMemory {
    /// INFO's `used_memory`.
    pub used_bytes: u64,
    /// `maxmemory` on that node, or in a status the node's capacity if that is lower; 0 is no limit.
    pub max_bytes: u64,
}

/// A node's state as the asked node sees it.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "lowercase")]
pub enum NodeState {
    Up,
    /// There is no connection to the node.
    Down,
    /// The node is connected, but its disk is full or nearly full, or has no space for a replica that the node is to
    /// receive.
    Full,
    /// Known to the cluster but not yet a member of the meta group.
    Joining,
    /// The node is up and is being removed. Its replicas are moving to other nodes.
    Leaving,
    /// Down for so long that its replicas are rebuilt elsewhere.
    Lost,
    /// The node has reconnected after being lost, but not for long enough to be given replicas or leaderships.
    Returned,
}

#[derive(Debug, Clone, PartialEq, Serialize, Deserialize)]
pub struct GroupStatus {
    pub id: u32,
    /// Node id of the leader; `None` while there is none as far as the asked node can tell.
    pub leader: Option<String>,
    pub term: u64,
    pub replicas: Vec<ReplicaStatus>,
    pub slot_count: u32,
    /// The first and last slot of each range, in ascending order. These are slots, not key slots.
    pub slot_ranges: Vec<(u16, u16)>,
    /// The number of keys. `None` if the leader does not answer and the asked node either has no replica of the group
    /// or has yet to apply its log.
    pub keys: Option<u64>,
    /// The keys that the leader's process has sent to other groups since it started; `None` if the leader does not
    /// answer.
    pub moved_keys: Option<u64>,
    pub moved_bytes: Option<u64>,
    /// Why the last step of a move to another group failed, unless a move has completed since.
    pub move_trouble: Option<String>,
}

#[derive(Debug, Clone, PartialEq, Serialize, Deserialize)]
pub struct ReplicaStatus {
    pub id: u64,
    /// Node id.
    pub node: String,
    pub voter: bool,
    /// The replica will be removed once the group no longer needs it.
    pub leaving: bool,
    /// How many log entries the replica is behind the leader; `None` if the leader does not answer.
    pub lag_entries: Option<u64>,
    /// For how long the replica has been behind without storing an entry; `None` while it makes progress.
    pub stalled_seconds: Option<u32>,
    /// The replica has lost entries that it acknowledged, and has to be rebuilt.
    pub lost_entries: bool,
    /// The keys that the replica has evicted since it started; `None` if its node does not answer.
    pub evicted_keys: Option<u64>,
    /// The replica's node expects the group to evict more keys, even if nothing more is written.
    pub evicting: bool,
    /// The last log entry that the replica has applied; `None` if its node does not answer.
    pub applied_index: Option<u64>,
}
