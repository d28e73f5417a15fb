//! The founding plan, in which one node fixes everything about a new cluster before anything is initialized, including
//! the layout of groups and replicas over the founding nodes. `founding.rs` says which node may write a plan and when
//! the plan takes effect.

use std::collections::{BTreeMap, BTreeSet, VecDeque};
use std::fmt;

use kvorum_config::GROUPS_AUTO;
use kvorum_protocol::slot::{SLOT_COUNT, Spread};
use kvorum_runtime::collections::CollectTree;
use kvorum_runtime::planted::{self, Bug};
use serde::{Deserialize, Serialize};

use super::{
    Address, ClusterConfig, ClusterId, Epoch, FIRST_LEVEL, GroupId, MoveId, NodeId, NodeInfo, ReplicaId, Settings,
    Topology, TopologyError, WantedSettings, Zones,
};
use crate::group_count::GroupPolicy;
use crate::losses::Losses;

/// The most replicas of one group. A Raft commit waits for a majority of them.
pub const REPLICA_COUNT_MAX: u32 = 7;

/// A node's configuration of the cluster that it should found. All listed nodes must have the same intent.
#[derive(Debug, Clone, PartialEq, Eq, Hash, Serialize, Deserialize)]
pub struct Intent {
    /// Client addresses of all founding nodes.
    pub addresses: BTreeSet<Address>,
    pub settings: WantedSettings,
}

/// The random values that a plan needs. The caller draws them, so that planning is deterministic.
#[derive(Clone, Copy)]
pub struct PlanSeed {
    pub cluster_id: ClusterId,
    pub hash_secret: [u64; 4],
}

/// A founding node, as it identified itself in its probe answer.
#[derive(Debug, Clone, PartialEq, Eq, Hash, Serialize, Deserialize)]
pub struct Founder {
    pub node: NodeId,
    pub info: NodeInfo,
}

/// Everything that defines a new cluster. Each plan has a fresh cluster id, so that id also identifies the plan.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct FoundingPlan {
    /// Rises with each plan of one founder.
    number: u64,
    /// The incarnation that wrote the plan, and the only one that may initialize the meta group.
    founder: NodeId,
    intent: Intent,
    /// The node that answered at each address of the intent.
    members: BTreeMap<Address, NodeId>,
    topology: Topology,
}

/// Something that works but that the operator may not have meant.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum PlanWarning {
    /// Groups get one replica per node; writes survive fewer failures than asked for.
    FewerNodesThanReplicas { nodes: u32, replicas: u32 },
    /// Some nodes lead no group at first.
    FewerGroupsThanNodes { groups: u32, nodes: u32 },
}

/// Why no plan can be made, or why a plan from a peer or the disk is invalid.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
pub enum PlanError {
    #[error("group count {0} is not between 1 and {SLOT_COUNT}")]
    GroupCount(u32),
    #[error("replica count {0} is not between 1 and {REPLICA_COUNT_MAX}")]
    ReplicaCount(u32),
    #[error("one node answers at two of the listed addresses")]
    SameNodeTwice,
    #[error("the plan's nodes are not those that its list names")]
    Members,
    #[error(transparent)]
    Topology(#[from] TopologyError),
}

impl Intent {
    /// Describes how this intent differs from `theirs`, the intent of the node at `address`. For example: "groups 3
    /// here, 4 at 10.0.0.2:6379".
    pub fn difference(&self, theirs: &Self, address: &Address) -> String {
        let number = |value: Option<u32>, unset: &str| value.map_or(unset.to_owned(), |value| value.to_string());
        let ours = &self.settings;
        let other = &theirs.settings;
        let spread = |wanted: &WantedSettings| match wanted.has_spread() {
            true => format!("has prefixes with checksum {:08x}", wanted.hash_check as u32),
            false => "unset".to_owned(),
        };
        let groups = |wanted: &WantedSettings| match wanted.groups {
            Some(GROUPS_AUTO) => "auto".to_owned(),
            count => number(count, "one per node"),
        };
        let settings = [
            ("groups", groups(ours), groups(other)),
            ("replicas", number(ours.replicas, "unset"), number(other.replicas, "unset")),
            match ours.storage() == other.storage() {
                true if ours.has_spread() || other.has_spread() => ("spread", spread(ours), spread(other)),
                true => ("hash check", format!("{:016x}", ours.hash_check), format!("{:016x}", other.hash_check)),
                false => ("storage", ours.storage().to_string(), other.storage().to_string()),
            },
        ];
        let settings = settings.into_iter().filter(|(_, here, there)| here != there);
        let settings = settings.map(|(name, here, there)| format!("{name} {here} here, {there} at {address}"));
        let listed = |one: &Self, without: &Self, place: &str| {
            let alone: Vec<String> = one.addresses.difference(&without.addresses).map(Address::to_string).collect();
            (!alone.is_empty()).then(|| format!("{} listed only {place}", alone.join(", ")))
        };
        let lists = [listed(self, theirs, "here"), listed(theirs, self, &format!("at {address}"))];
        let may_be_plain = [[Some(1), None], [None, Some(1)]].contains(&[ours.groups, other.groups]);
        let hint = may_be_plain.then(|| "a founding node with --cluster-enabled no asks for one group".to_owned());
        settings.chain(hint).chain(lists.into_iter().flatten()).collect::<Vec<_>>().join("; ")
    }

    /// The settings of a cluster that is founded on this intent. The defaults are one group per node and three
    /// replicas.
    pub fn settings(&self) -> Result<Settings, PlanError> {
        const REPLICAS_DEFAULT: u32 = 3;
        let WantedSettings { groups, replicas, hash_check } = self.settings;
        let replicas = replicas.unwrap_or(REPLICAS_DEFAULT);
        if let Some(groups) = groups.filter(|groups| *groups as usize > SLOT_COUNT) {
            return Err(PlanError::GroupCount(groups));
        }
        if replicas == 0 || replicas > REPLICA_COUNT_MAX {
            return Err(PlanError::ReplicaCount(replicas));
        }
        Ok(Settings { groups, replicas, hash_check })
    }
}

impl FoundingPlan {
    /// Lays out a cluster. The same arguments give the same plan. `members` holds one node per address of the intent.
    pub fn new(
        number: u64,
        founder: NodeId,
        intent: Intent,
        members: &BTreeMap<Address, Founder>,
        seed: PlanSeed,
    ) -> Result<Self, PlanError> {
        let topology = lay_out(intent.settings()?, members, seed, &Zones::default())?;
        let members = members.iter().map(|(address, member)| (address.clone(), member.node)).collect_tree();
        let plan = Self { number, founder, intent, members, topology };
        plan.validate()?;
        Ok(plan)
    }

    /// Makes the cluster start at this feature level, which every founding node must know.
    pub fn set_level(&mut self, level: u16) {
        self.topology.level = level;
    }

    /// Lays the cluster out again, with its voters spread over these zones. The plan does not hold the zones: each node
    /// logs its own once the cluster runs.
    pub fn spread_over(&mut self, zones: &Zones) {
        if self.topology.nodes.keys().all(|node| zones.of(*node).is_some()) {
            self.lay_out_again(zones);
        }
    }

    /// Gives the cluster its prefixes, and `--groups` in place of plain mode's default of one group. A standby learns
    /// its prefixes from its source, so the intent may not reflect them.
    pub fn set_spread(&mut self, spread: &Spread, groups: Option<u32>) {
        if spread.is_empty() {
            return;
        }
        let settings = &mut self.topology.settings;
        settings.hash_check = Settings::hash_check_with(settings.storage(), spread);
        settings.groups = groups;
        self.topology.spread = spread.clone();
        self.lay_out_again(&Zones::default());
    }

    fn lay_out_again(&mut self, zones: &Zones) {
        let Topology { cluster_id, hash_secret, level, settings, ref spread, ref nodes, .. } = self.topology;
        let founder = |node: &NodeId| Founder { node: *node, info: nodes[node].clone() };
        let members = self.members.iter().map(|(address, node)| (address.clone(), founder(node))).collect_tree();
        let topology = lay_out(settings, &members, PlanSeed { cluster_id, hash_secret }, zones);
        self.topology =
            Topology { level, spread: spread.clone(), ..topology.expect("these members were laid out before") };
    }

    pub fn number(&self) -> u64 {
        self.number
    }

    pub fn founder(&self) -> NodeId {
        self.founder
    }

    pub fn intent(&self) -> &Intent {
        &self.intent
    }

    pub fn members(&self) -> &BTreeMap<Address, NodeId> {
        &self.members
    }

    pub fn cluster_id(&self) -> ClusterId {
        self.topology.cluster_id
    }

    /// The topology that the cluster starts with.
    pub fn topology(&self) -> &Topology {
        &self.topology
    }

    pub fn warnings(&self) -> Vec<PlanWarning> {
        let Settings { groups: _, replicas, hash_check: _ } = self.topology.settings;
        let nodes = self.topology.nodes.len() as u32;
        let groups = self.topology.groups.len() as u32;
        // A single node gets no warning, because running alone is deliberate. Its groups gain replicas when other nodes
        // join.
        let few_nodes =
            (1 < nodes && nodes < replicas).then_some(PlanWarning::FewerNodesThanReplicas { nodes, replicas });
        let few_groups = (groups < nodes).then_some(PlanWarning::FewerGroupsThanNodes { groups, nodes });
        few_nodes.into_iter().chain(few_groups).collect()
    }

    pub fn encode(&self) -> Vec<u8> {
        postcard::to_vec(self).expect("a founding plan holds nothing that postcard cannot encode")
    }

    /// Fails unless the bytes hold a consistent plan. Never panics on damaged bytes.
    pub fn decode(bytes: &[u8]) -> Result<Self, PlanError> {
        let plan: Self = postcard::from_bytes(bytes).map_err(TopologyError::Codec)?;
        plan.validate()?;
        Ok(plan)
    }

    fn validate(&self) -> Result<(), PlanError> {
        let homes: BTreeSet<NodeId> = self.members.values().copied().collect_tree();
        if homes.len() != self.members.len() {
            return Err(PlanError::SameNodeTwice);
        }
        self.topology.validate()?;
        let listed = self.members.keys().eq(&self.intent.addresses) || planted::is(Bug::WipedNodeFounds);
        let known = homes.iter().eq(self.topology.nodes.keys()) && homes.contains(&self.founder);
        if listed && known { Ok(()) } else { Err(PlanError::Members) }
    }
}

/// Builds the first topology. Nodes are numbered in the order of their addresses. Group `i` starts at slot
/// `i * 1024 / groups`, prefers node `i % nodes` as its leader, and has its other replicas on the nodes that follow.
/// The numbers of groups that the nodes lead differ by at most one, and the replicas are spread about evenly.
///
/// With zones, the order takes one node from each zone in turn, and a group skips nodes to stay spread over the zones.
fn lay_out(
    settings: Settings,
    members: &BTreeMap<Address, Founder>,
    seed: PlanSeed,
    zones: &Zones,
) -> Result<Topology, PlanError> {
    let order = zones.interleave(members.values().map(|member| member.node));
    if order.is_empty() {
        return Err(PlanError::Members);
    }
    let mut topology = Topology {
        cluster_id: seed.cluster_id,
        epoch: Epoch(1),
        settings,
        hash_secret: seed.hash_secret,
        nodes: members.values().map(|member| (member.node, member.info.clone())).collect_tree(),
        groups: BTreeMap::new(),
        slots: Vec::with_capacity(SLOT_COUNT),
        meta: BTreeMap::new(),
        next_replica_id: ReplicaId(1),
        forgotten: BTreeSet::new(),
        absent: BTreeMap::new(),
        draining: BTreeMap::new(),
        paused: false,
        events: VecDeque::new(),
        moves: BTreeMap::new(),
        next_move: MoveId(1),
        next_group: GroupId(1),
        placed_by_hand: BTreeMap::new(),
        evening_asked: 0,
        level: FIRST_LEVEL,
        spread: Spread::default(),
        config: ClusterConfig::default(),
        libraries: std::sync::Arc::default(),
        users: std::sync::Arc::default(),
        group_policy: GroupPolicy::default(),
        key_rollout: None,
        losses: Losses::default(),
        proxies: Default::default(),
        last_backup: None,
        followed: Default::default(),
        pairing: Default::default(),
        source_settings: Default::default(),
        old_sources: Default::default(),
        zones: Zones::default(),
        indexes: std::sync::Arc::default(),
    };
    for node in &order {
        let replica = topology.draw_replica_id();
        topology.meta.insert(replica, *node);
    }
    let group_count = settings.fixed_groups().map_or(order.len(), |groups| groups as usize);
    let replica_count = order.len().min(settings.replicas as usize);
    for index in 0..group_count {
        let mut homes = Vec::new();
        zones.fill(
            &mut homes,
            order.iter().copied().cycle().skip(index % order.len()).take(order.len()),
            replica_count,
        );
        let group = topology.make_group(homes.into_iter());
        let slot_end = (index + 1) * SLOT_COUNT / group_count;
        topology.slots.resize(slot_end, group);
    }
    Ok(topology)
}

impl fmt::Display for PlanWarning {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::FewerNodesThanReplicas { nodes, replicas } => {
                write!(f, "{replicas} replicas were asked for but there are {nodes} nodes: each group has {nodes}")
            }
            Self::FewerGroupsThanNodes { groups, nodes } => {
                write!(f, "{nodes} nodes share {groups} groups: {} of them lead none", nodes - groups)
            }
        }
    }
}
