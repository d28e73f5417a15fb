//! The topology: slot -> group -> replicas -> nodes, as the meta group replicates it.
//!
//! The topology changes only through `Topology::apply` (in `meta.rs`), which is deterministic, so every node holds the
//! same topology. It says where replicas *should* be, and is used only for routing and placement. Which replica leads
//! is a hint (`hints.rs`), and which slots a group owns is that group's own state.

use std::collections::{BTreeMap, BTreeSet, VecDeque};
use std::fmt;
use std::net::IpAddr;
use std::sync::Arc;

use kvorum_protocol::slot::{SLOT_COUNT, Slot, Spread};
use kvorum_runtime::clock::Timestamp;
use kvorum_runtime::collections::CollectTree;
use serde::{Deserialize, Serialize};

use super::{
    Absence, ClusterConfig, ClusterId, CodecError, Draining, Epoch, Event, Followed, GroupId, KeyRollout, Libraries,
    Move, MoveId, NodeId, ReplicaId, Settings, StoredIndexes, StoredUsers, Zones,
};
use crate::group_count::GroupPolicy;
use crate::losses::Losses;
use crate::proxies::Proxies;

/// The most voters that the meta group has. More would slow its commits without a useful gain in fault tolerance.
pub const META_VOTER_COUNT_MAX: usize = 5;
/// The fewest voters that tolerate the loss of one voter.
pub const META_VOTER_COUNT_SAFE: usize = 3;
/// The most nodes in one cluster. Every node holds the whole topology and connects to every other node.
pub const NODE_COUNT_MAX: usize = 1024;

/// A client address as given to `--initial-cluster` and printed in MOVED.
#[derive(Debug, Clone, PartialEq, Eq, Hash, PartialOrd, Ord, Serialize, Deserialize)]
pub struct Address {
    /// A host name, an IPv4 or a bare IPv6 address.
    pub host: String,
    pub port: u16,
}

/// Where a node can be reached.
#[derive(Debug, Clone, PartialEq, Eq, Hash, Serialize, Deserialize)]
pub struct NodeInfo {
    pub host: String,
    /// Where clients connect.
    pub port: u16,
    /// Where peers connect; printed as the cluster bus port.
    pub peer_port: u16,
    /// Serves metrics and health checks; 0 if HTTP is off.
    pub http_port: u16,
}

/// One data group.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct GroupInfo {
    /// The replica that initializes the group, with `founding` as its members. The role passes to another founding
    /// replica if this replica's node is absent or replaced. That is safe at any time: if two replicas write a first
    /// entry with the same members, one entry wins. See `begin` in `group/replica/start.rs`.
    pub initializer: ReplicaId,
    /// The group's first members. Never changes.
    pub founding: BTreeMap<ReplicaId, NodeId>,
    /// The voters that the group should have.
    pub replicas: BTreeMap<ReplicaId, NodeId>,
    /// Replicas that are being removed. They run until the group's leader has committed a membership without them.
    pub departing: BTreeMap<ReplicaId, NodeId>,
    /// The replica that should lead when the cluster is healthy, chosen so that leaders are spread evenly. It is one of
    /// `replicas`.
    pub preferred: ReplicaId,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq, Hash, PartialOrd, Ord, Serialize, Deserialize)]
pub enum MetaRole {
    Voter,
    Learner,
}

/// The feature level of release 0.1, the lowest.
pub const FIRST_LEVEL: u16 = 1;
/// The feature level of this release. `raft/level.rs` has the rules.
pub const LATEST_LEVEL: u16 = 9;

/// The cluster's replicated map of slots, groups, replicas and nodes. A `Topology` always belongs to a founded cluster;
/// a node that is not in a cluster yet holds `None`.
#[derive(Clone, PartialEq, Eq, Serialize, Deserialize)]
#[serde(remote = "Self")]
pub struct Topology {
    pub(super) cluster_id: ClusterId,
    pub(super) epoch: Epoch,
    pub(super) settings: Settings,
    /// Seeds the hash of keys inside buckets, so that an outsider cannot choose keys that all land in one sub-table.
    pub(super) hash_secret: [u64; 4],
    pub(super) nodes: BTreeMap<NodeId, NodeInfo>,
    pub(super) groups: BTreeMap<GroupId, GroupInfo>,
    /// The group of each of the 1024 slots, in order.
    pub(super) slots: Vec<GroupId>,
    /// One meta replica per node.
    pub(super) meta: BTreeMap<ReplicaId, NodeId>,
    pub(super) next_replica_id: ReplicaId,
    /// Nodes that were replaced or forgotten. A late duplicate of such a node's Join must not evict its successor.
    pub(super) forgotten: BTreeSet<NodeId>,
    /// Nodes that the meta leader has no connection to.
    pub(super) absent: BTreeMap<NodeId, Absence>,
    /// Nodes that are leaving the cluster.
    pub(super) draining: BTreeMap<NodeId, Draining>,
    /// While this is set, the scheduler starts nothing new.
    pub(super) paused: bool,
    /// Oldest first.
    pub(super) events: VecDeque<Event>,
    /// Slot moves that are undecided, or that one of the two groups has yet to clean up.
    pub(super) moves: BTreeMap<MoveId, Move>,
    pub(super) next_move: MoveId,
    pub(super) next_group: GroupId,
    /// Groups that an operator has moved slots to or from, each with the slots that the operator placed in it. Those
    /// slots stay there until the operator asks for a rebalance.
    pub(super) placed_by_hand: BTreeMap<GroupId, BTreeSet<Slot>>,
    /// How many times an operator has asked for a rebalance.
    pub(super) evening_asked: u64,
    /// The feature level; see `MetaOp::RaiseLevel`.
    pub(super) level: u16,
    /// Follows the fields above, if it is in use; see `spread.rs`.
    #[serde(skip)]
    pub(super) spread: Spread,
    /// Encoded separately from the fields above; see `encode_trailer`.
    #[serde(skip)]
    pub(super) config: ClusterConfig,
    /// Encoded after `config`.
    #[serde(skip)]
    pub(super) libraries: Arc<Libraries>,
    /// Encoded after `libraries`.
    #[serde(skip)]
    pub(super) group_policy: GroupPolicy,
    /// Encoded after `group_policy`.
    #[serde(skip)]
    pub(super) key_rollout: Option<KeyRollout>,
    /// Encoded after `key_rollout`.
    #[serde(skip)]
    pub(super) users: Arc<StoredUsers>,
    /// Encoded after `users`.
    #[serde(skip)]
    pub(super) losses: Losses,
    /// Encoded after `losses`, once this field or a later one is in use.
    #[serde(skip)]
    pub(super) proxies: Proxies,
    /// Encoded after `proxies`.
    #[serde(skip)]
    pub(super) last_backup: Option<Timestamp>,
    /// Encoded after `last_backup`.
    #[serde(skip)]
    pub(super) zones: Zones,
    /// Encoded after `zones`, once it is in use.
    #[serde(skip)]
    pub(super) indexes: Arc<StoredIndexes>,
    /// Encoded after `indexes`, once it is in use.
    #[serde(skip)]
    pub(super) followed: Arc<Followed>,
    /// Encoded together with `followed`.
    #[serde(skip)]
    pub(super) pairing: Arc<super::Pairing>,
    /// Encoded after `pairing`, once it is in use.
    #[serde(skip)]
    pub(super) source_settings: Arc<super::ConfigValues>,
    /// Encoded after `source_settings`, while there are any.
    #[serde(skip)]
    pub(super) old_sources: Arc<Vec<super::OldSource>>,
}

/// Why bytes from the disk or a peer are not a topology.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
pub enum TopologyError {
    #[error("topology cannot be decoded: {0}")]
    Codec(#[from] CodecError),
    #[error("topology maps {0} slots instead of {SLOT_COUNT}")]
    SlotCount(usize),
    #[error("topology has {0} nodes, at most {NODE_COUNT_MAX} are possible")]
    NodeCount(usize),
    #[error("slot {0} belongs to group {1}, which does not exist")]
    SlotWithoutGroup(u16, GroupId),
    #[error("replica {1} of group {0} is on node {2}, which does not exist")]
    ReplicaWithoutNode(GroupId, ReplicaId, NodeId),
    #[error("replica id {0} is used twice or was not handed out yet")]
    ReplicaId(ReplicaId),
    #[error("group {0} has no replica, two on one node, or names one that it does not have")]
    Group(GroupId),
    #[error("node {0} is away or leaves, and is no member")]
    NotAMember(NodeId),
    #[error("{0} nodes have {1} different addresses and {2} meta replicas")]
    NodesDiffer(usize, usize, usize),
    #[error("there are {0} groups; 1 to {SLOT_COUNT} are possible")]
    GroupCount(usize),
    #[error("move {0} does not fit the slots and groups")]
    Move(MoveId),
    #[error("slots are held in group {0}, which does not have them")]
    Held(GroupId),
}

impl Topology {
    pub fn cluster_id(&self) -> ClusterId {
        self.cluster_id
    }

    pub fn epoch(&self) -> Epoch {
        self.epoch
    }

    pub fn settings(&self) -> Settings {
        self.settings
    }

    pub fn hash_secret(&self) -> [u64; 4] {
        self.hash_secret
    }

    pub fn nodes(&self) -> &BTreeMap<NodeId, NodeInfo> {
        &self.nodes
    }

    pub fn node(&self, node: NodeId) -> Option<&NodeInfo> {
        self.nodes.get(&node)
    }

    /// A copy of the topology for a client that reaches `node` at another host.
    pub fn with_host(&self, node: NodeId, host: String) -> Self {
        let mut topology = self.clone();
        topology.nodes.entry(node).and_modify(|info| info.host = host);
        topology
    }

    /// The node registered under this client address.
    pub fn node_at(&self, address: &Address) -> Option<NodeId> {
        self.nodes.iter().find(|(_, info)| info.address() == *address).map(|(node, _)| *node)
    }

    pub fn was_forgotten(&self, node: NodeId) -> bool {
        self.forgotten.contains(&node)
    }

    pub fn groups(&self) -> &BTreeMap<GroupId, GroupInfo> {
        &self.groups
    }

    pub fn group(&self, group: GroupId) -> Option<&GroupInfo> {
        self.groups.get(&group)
    }

    pub fn group_of(&self, slot: Slot) -> GroupId {
        self.slots[slot.index()]
    }

    /// The group of each of the 1024 slots, in order.
    pub fn slots(&self) -> &[GroupId] {
        &self.slots
    }

    /// The group's slots, in ascending order.
    pub fn slots_of(&self, group: GroupId) -> impl Iterator<Item = Slot> + '_ {
        Slot::all().filter(move |slot| self.group_of(*slot) == group)
    }

    /// The data replicas that this node hosts, including departing replicas.
    pub fn replicas_on(&self, node: NodeId) -> impl Iterator<Item = (GroupId, ReplicaId)> + '_ {
        self.groups.iter().flat_map(move |(group, info)| {
            let all = info.replicas.iter().chain(&info.departing);
            all.filter(move |(_, home)| **home == node).map(move |(replica, _)| (*group, *replica))
        })
    }

    /// The meta group's members, one replica per node, each with the role that it should have.
    ///
    /// Voters are chosen first from healthy nodes, then from draining nodes that still hold replicas, then from nodes
    /// that are given up, and last from the other draining nodes. Among nodes of equal rank, the spread over zones
    /// decides, and then the smallest replica id. Ids only grow, so founding nodes come first, and a node that replaces
    /// a voter takes part again once it has caught up.
    pub fn meta_members(&self) -> BTreeMap<ReplicaId, (NodeId, MetaRole)> {
        let rank = |node: NodeId| match (self.draining.contains_key(&node), self.is_given_up(node)) {
            (false, false) => 0,
            // § A draining node whose replicas are waiting for a lost node keeps its vote too. If the vote went to the
            // lost node, the next failure would stop the meta group.
            (true, false) if self.holds_replicas(node) => 1,
            (false, true) => 2,
            (true, false) => 3,
            (true, true) => 4,
        };
        let mut order: Vec<_> = self.meta.iter().map(|(replica, node)| (rank(*node), *replica, *node)).collect();
        order.sort_unstable();
        // § Lost nodes are made voters only to reach three voters. A lost node cannot be promoted and would block every
        // other promotion in the same change, so dead nodes would keep their votes while live nodes stay learners.
        let living = self.staying().filter(|node| !self.is_given_up(*node)).count();
        let count = meta_voter_count(self.staying().count().min(living.max(META_VOTER_COUNT_SAFE)));
        let mut voters = Vec::new();
        for equals in order.chunk_by(|one, other| one.0 == other.0) {
            self.zones.fill(&mut voters, equals.iter().map(|(_, _, node)| *node), count);
        }
        // § Use three voters if they survive the loss of a zone and five would not, as with zones of 1, 1 and 3 nodes.
        let fewer = count.min(META_VOTER_COUNT_SAFE);
        if self.zones.depend_on_one(&voters) && !self.zones.depend_on_one(&voters[..fewer]) {
            voters.truncate(fewer);
        }
        let role = |node| if voters.contains(node) { MetaRole::Voter } else { MetaRole::Learner };
        self.meta.iter().map(|(replica, node)| (*replica, (*node, role(node)))).collect_tree()
    }

    /// The recent cluster events, oldest first.
    pub fn events(&self) -> &VecDeque<Event> {
        &self.events
    }

    pub fn meta_replica_on(&self, node: NodeId) -> Option<ReplicaId> {
        self.meta.iter().find(|(_, home)| **home == node).map(|(replica, _)| *replica)
    }

    /// The node to name as a group's leader before any leader is known: the initializer's node or, if that replica is
    /// gone, the preferred leader's node. `None` only for a group that does not exist.
    pub fn presumed_leader(&self, group: GroupId) -> Option<NodeId> {
        let info = self.groups.get(&group)?;
        info.replicas.get(&info.initializer).or_else(|| info.replicas.get(&info.preferred)).copied()
    }

    pub fn encode(&self) -> Vec<u8> {
        let bytes = postcard::to_vec(self).expect("a topology holds nothing that postcard cannot encode");
        [bytes, self.encode_trailer()].concat()
    }

    /// Fails unless the bytes hold a consistent topology. Never panics on damaged bytes.
    pub fn decode(bytes: &[u8]) -> Result<Self, TopologyError> {
        let (mut topology, trailer): (Self, _) = postcard::take_from_bytes(bytes)?;
        topology.decode_trailer(trailer)?;
        topology.validate()?;
        Ok(topology)
    }

    /// Checks every relation between the fields that the rest of the program relies on.
    pub fn validate(&self) -> Result<(), TopologyError> {
        if self.slots.len() != SLOT_COUNT {
            return Err(TopologyError::SlotCount(self.slots.len()));
        }
        if self.nodes.is_empty() || self.nodes.len() > NODE_COUNT_MAX {
            return Err(TopologyError::NodeCount(self.nodes.len()));
        }
        for (slot, group) in (0..).zip(&self.slots) {
            if !self.groups.contains_key(group) {
                return Err(TopologyError::SlotWithoutGroup(slot, *group));
            }
        }
        let addresses: BTreeSet<Address> = self.nodes.values().map(NodeInfo::address).collect_tree();
        let meta_homes: BTreeSet<NodeId> = self.meta.values().copied().collect_tree();
        let counts = (self.nodes.len(), addresses.len(), self.meta.len());
        if counts.0 != counts.1 || counts.0 != counts.2 || !meta_homes.iter().eq(self.nodes.keys()) {
            return Err(TopologyError::NodesDiffer(counts.0, counts.1, counts.2));
        }
        let mut named = self.absent.keys().chain(self.draining.keys());
        if let Some(stranger) = named.find(|node| !self.nodes.contains_key(node)) {
            return Err(TopologyError::NotAMember(*stranger));
        }
        if !(1..=SLOT_COUNT).contains(&self.groups.len()) {
            return Err(TopologyError::GroupCount(self.groups.len()));
        }
        self.groups.iter().try_for_each(|(group, info)| self.validate_group(*group, info))?;
        self.validate_moves()?;
        self.validate_held()?;
        self.validate_replica_ids()
    }

    fn validate_group(&self, group: GroupId, info: &GroupInfo) -> Result<(), TopologyError> {
        let homes: BTreeSet<NodeId> = info.homes().collect_tree();
        let named = info.replicas.contains_key(&info.preferred) && info.founding.contains_key(&info.initializer);
        if group == GroupId::META
            || group >= self.next_group
            || !named
            || homes.len() != info.replicas.len() + info.departing.len()
        {
            return Err(TopologyError::Group(group));
        }
        match info.replicas.iter().chain(&info.departing).find(|(_, node)| !self.nodes.contains_key(node)) {
            Some((replica, node)) => Err(TopologyError::ReplicaWithoutNode(group, *replica, *node)),
            None => Ok(()),
        }
    }

    /// A replica id belongs to one replica of one group for ever, because openraft would treat two replicas with the
    /// same id as one voter.
    fn validate_replica_ids(&self) -> Result<(), TopologyError> {
        let mut seen = BTreeSet::new();
        let of_groups = self.groups.values().flat_map(|info| {
            let now = info.replicas.keys().chain(info.departing.keys());
            let ids: BTreeSet<ReplicaId> = info.founding.keys().chain(now).copied().collect_tree();
            ids
        });
        for replica in self.meta.keys().copied().chain(of_groups) {
            if replica >= self.next_replica_id || !seen.insert(replica) {
                return Err(TopologyError::ReplicaId(replica));
            }
        }
        Ok(())
    }

    /// Adds a group without slots, whose preferred leader is on the first of `homes`. § The group's id has never been
    /// used before, so that late messages for a dissolved group cannot reach the new group.
    pub(super) fn make_group(&mut self, homes: impl Iterator<Item = NodeId>) -> GroupId {
        let group = self.next_group;
        self.next_group = GroupId(group.0 + 1);
        let preferred = self.next_replica_id;
        let founding: BTreeMap<ReplicaId, NodeId> = homes.map(|node| (self.draw_replica_id(), node)).collect_tree();
        let replicas = founding.clone();
        let departing = BTreeMap::new();
        self.groups.insert(group, GroupInfo { initializer: preferred, founding, replicas, departing, preferred });
        group
    }

    /// No replica has had this id or a greater one yet.
    pub fn next_replica_id(&self) -> ReplicaId {
        self.next_replica_id
    }

    pub(super) fn draw_replica_id(&mut self) -> ReplicaId {
        let id = self.next_replica_id;
        self.next_replica_id = ReplicaId(id.0 + 1);
        id
    }
}

/// The number of meta voters for this many nodes. It is odd, because an even number tolerates no more failures than the
/// odd number below it. Two nodes are the exception: both vote, so that the data survives the loss of one disk.
fn meta_voter_count(nodes: usize) -> usize {
    match nodes.min(META_VOTER_COUNT_MAX) {
        few @ 0..=2 => few,
        count => count - usize::from(count.is_multiple_of(2)),
    }
}

impl NodeInfo {
    /// A placeholder for a node that has left its registered address and whose new address is unknown. § No other node
    /// may have this address, and none can, because `.invalid` is a reserved domain (RFC 2606).
    pub(super) fn unknown(node: NodeId, before: &Self) -> Self {
        Self { host: format!("{node}.invalid"), peer_port: 0, ..before.clone() }
    }

    pub fn is_known(&self) -> bool {
        self.peer_port != 0
    }

    pub fn address(&self) -> Address {
        Address { host: self.host.clone(), port: self.port }
    }

    pub fn peer_address(&self) -> Address {
        Address { host: self.host.clone(), port: self.peer_port }
    }
}

impl Address {
    /// Replaces a loopback host, which a client on another machine cannot use, by the address that the client reached.
    pub fn replace_loopback(&mut self, reached: IpAddr) {
        if !reached.is_loopback() && self.host.parse::<IpAddr>().is_ok_and(|host| host.is_loopback()) {
            self.host = reached.to_string();
        }
    }

    /// Parses `host:port`. It splits at the last colon, so a bare IPv6 address works. `None` if the host is missing or
    /// the port is not above 0.
    pub fn parse(text: &str) -> Option<Self> {
        let (host, port) = text.trim().rsplit_once(':')?;
        let port = port.parse().ok().filter(|port| *port != 0)?;
        let host = host.strip_prefix('[').and_then(|host| host.strip_suffix(']')).unwrap_or(host);
        // Whitespace would split the fields of CLUSTER NODES and the three words of MOVED. In CLUSTER NODES, a comma
        // introduces a host name.
        let sound =
            !host.is_empty() && !host.contains(|c: char| c.is_whitespace() || matches!(c, ',' | '@' | '[' | ']'));
        sound.then(|| Self { host: host.to_owned(), port })
    }
}

/// Omits the 1024 slots, which would swamp the output.
impl fmt::Debug for Topology {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Topology")
            .field("cluster_id", &self.cluster_id)
            .field("epoch", &self.epoch)
            .field("settings", &self.settings)
            .field("nodes", &self.nodes)
            .field("groups", &self.groups)
            .field("meta", &self.meta)
            .field("next_replica_id", &self.next_replica_id)
            .field("absent", &self.absent)
            .field("draining", &self.draining)
            .finish_non_exhaustive()
    }
}

impl fmt::Display for Address {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{}:{}", self.host, self.port)
    }
}
