//! The ops that the meta group logs, their outcomes and their errors. `meta_apply.rs` applies them.
//!
//! A proposer that saw no outcome tries again, so an op may be logged twice. An op that finds its effect already in the
//! topology changes nothing: it succeeds as `Unchanged`, or is refused as outdated.

use std::collections::{BTreeMap, BTreeSet};

use kvorum_protocol::slot::{SLOT_COUNT, Slot};
use kvorum_runtime::clock::Timestamp;
use kvorum_runtime::feature::{FLOOR_LEVEL, Feature};
use serde::{Deserialize, Serialize};

use super::{
    Address, ClusterId, ClusterKey, CodecError, ConfigChange, Epoch, Followed, FoundingPlan, GroupCount, GroupId,
    IndexChange, LibraryChange, MoveEnd, MoveId, NodeId, NodeInfo, Order, ReplicaId, SettingsMismatch, UserChange,
    WantedSettings,
};
use crate::FIRST_LEVEL;
use crate::config::CONFIG_BYTES_MAX;
use crate::proxies::PROXY_COUNT_MAX;
use crate::topology::NODE_COUNT_MAX;

/// One entry of the meta group. New variants go to the end: postcard numbers them in order.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub enum MetaOp {
    /// The first entry.
    Found(Box<FoundingPlan>),
    /// A node that is in no cluster asks to become a member. If it has the address of a registered node, it replaces
    /// that node, which has either lost its data or been given up. The meta leader proposes this only after it has
    /// failed to reach the registered incarnation at that address.
    Join {
        node: NodeId,
        info: NodeInfo,
        settings: WantedSettings,
    },
    /// A member runs at an address other than its registered one. If another node is registered at the new address,
    /// that node has left it, and its address is unknown until it reports a new one. The meta leader proposes this only
    /// after the member has answered at the new address.
    UpdateAddress {
        node: NodeId,
        info: NodeInfo,
    },
    /// Removes a draining node that holds no data replica.
    Forget {
        node: NodeId,
    },
    /// Moves a replica of the group: a new replica is created on `add`, and `remove` departs once all desired replicas
    /// have caught up. With only one of the two, the group grows or shrinks by one replica. Valid only at `epoch`.
    Place {
        epoch: Epoch,
        group: GroupId,
        remove: Option<ReplicaId>,
        add: Option<NodeId>,
        why: String,
    },
    /// Makes `replica` the group's preferred leader. Valid only at `epoch`.
    Prefer {
        epoch: Epoch,
        group: GroupId,
        replica: ReplicaId,
        why: String,
    },
    /// The group has committed a membership without this departing replica.
    Departed {
        group: GroupId,
        replica: ReplicaId,
    },
    /// The meta leader has had no connection to the node for `counted_ms` in total. A count of 0 without `given_up`
    /// means that the node is back and has stayed connected for a while.
    Absent {
        node: NodeId,
        counted_ms: u64,
        given_up: bool,
    },
    /// An operator wants the node to leave the cluster. `gone` says that the node will not come back.
    Drain {
        node: NodeId,
        successor: Option<NodeId>,
        gone: bool,
    },
    PauseRebalance,
    ResumeRebalance,
    /// Starts one move for each of these slots that `to` does not own, with move ids from `first` on. It changes
    /// nothing unless `first` is the next id, so a late duplicate cannot start the moves again.
    StartMoves {
        first: MoveId,
        to: GroupId,
        slots: BTreeSet<Slot>,
        why: String,
        /// An operator asked for the moves, so the scheduler must not undo them.
        by_hand: bool,
    },
    /// § The one instant at which a slot's owner changes. It is proposed only when the target's `Adopt` is known to be
    /// committed.
    CommitMove {
        id: MoveId,
    },
    /// Aborts a started move. With `again`, the move restarts once both groups have cleaned up.
    AbortMove {
        id: MoveId,
        again: bool,
    },
    /// The source or the target has logged its clean-up of a decided move.
    FinishMove {
        id: MoveId,
        end: MoveEnd,
    },
    /// Creates a group without slots, with replicas on `homes`. The first of them is the preferred leader. Valid only
    /// at `epoch`.
    MakeGroup {
        epoch: Epoch,
        homes: Vec<NodeId>,
        why: String,
    },
    /// Removes a group that has no slots. Valid only at `epoch`.
    Dissolve {
        epoch: Epoch,
        group: GroupId,
        why: String,
    },
    /// Tells the scheduler to rebalance slots now, including the slots that an operator has placed.
    EvenSlots,
    /// Changes nothing. Its success shows that the move is still started and that the meta group is able to decide it.
    /// A slot is frozen only after this op has succeeded.
    ConfirmMove {
        id: MoveId,
    },
    /// Every node supports this feature level, so from now on the meta group and all data groups write entries at that
    /// level.
    RaiseLevel {
        level: u16,
    },
    /// Only records an event: `node` now leads these groups. Valid only at `epoch`.
    Led {
        epoch: Epoch,
        node: NodeId,
        groups: BTreeSet<GroupId>,
    },
    /// Reverts a `Place`. The departing `replica`, which is still a voter, stays, and its intended replacement
    /// `instead` departs. Valid only at `epoch`.
    Keep {
        epoch: Epoch,
        group: GroupId,
        replica: ReplicaId,
        instead: ReplicaId,
        why: String,
    },
    /// An operator cancels the node's removal.
    Stay {
        node: NodeId,
    },
    /// Only records an event: these groups have had no leader with a quorum for a while. Valid only at `epoch`.
    Leaderless {
        epoch: Epoch,
        groups: BTreeSet<GroupId>,
    },
    /// Changes cluster-wide parameters.
    Configure(ConfigChange),
    /// Changes the function libraries.
    ChangeLibraries(LibraryChange),
    /// An operator sets the number of groups. `request` is random.
    SetGroups {
        request: u64,
        count: GroupCount,
    },
    /// A member reports whether it runs with `--cluster-enabled no`.
    SetMode {
        node: NodeId,
        is_plain: bool,
    },
    /// Gives an upgraded cluster a key, which every member is to store.
    OfferKey(ClusterKey),
    /// Every member in the topology of `epoch` has stored the key, so peers must prove it from now on.
    RequireKey {
        epoch: Epoch,
    },
    /// Changes the ACL users.
    ChangeUsers(UserChange),
    /// A node has restarted, and its replicas were in memory. `below` is greater than all their ids.
    LoseReplicas {
        node: NodeId,
        below: ReplicaId,
    },
    /// Stops an in-memory group that can never elect a leader again. Valid only at `epoch`.
    FenceGroup {
        epoch: Epoch,
        group: GroupId,
    },
    /// Gives the slots of a fenced group that has stopped to a new, empty group on `homes`. The first of them is the
    /// preferred leader.
    ResetGroup {
        group: GroupId,
        homes: Vec<NodeId>,
    },
    /// An operator promises that this node of an in-memory cluster is dead. The node is drained, and group resets need
    /// not hear from it.
    WriteOff {
        node: NodeId,
    },
    /// Registers a proxy. A proxy that was forgotten while it was still running asks for the `tag` that its client ids
    /// already contain.
    AddProxy {
        node: NodeId,
        address: String,
        tag: Option<u16>,
    },
    /// These proxies have stopped.
    ForgetProxies {
        nodes: BTreeSet<NodeId>,
    },
    /// A backup was verified and stored at this time.
    RecordBackup {
        at: Timestamp,
    },
    /// A member names its availability zone; empty for none.
    SetZone {
        node: NodeId,
        zone: String,
    },
    /// An operator gives up these groups on disk, which have no quorum without the `dead` nodes. They are fenced.
    GiveUpGroups {
        groups: BTreeSet<GroupId>,
        dead: BTreeSet<NodeId>,
    },
    /// An operator's order, which takes effect once however often it is logged. `request` is random.
    Order {
        request: u64,
        order: Order,
    },
    /// Changes the definitions or aliases of search indexes.
    ChangeIndexes(IndexChange),
    /// The scheduler sets the number of groups to 1, because the data cannot be divided.
    KeepOneGroup {
        epoch: Epoch,
        why: String,
    },
    /// Replaces the record of the source that is followed in streams.
    Follow(Box<Followed>),
    /// Replaces the record of the cluster's part in a pair of a source and its standby.
    Pair(Box<super::Pairing>),
    /// A standby takes its source's functions, indexes and users. Valid only for this generation of its role.
    CopyDefinitions {
        generation: u64,
        definitions: Box<super::Definitions>,
    },
    /// A standby notes its source's cluster-wide settings, without taking them. Valid only for this generation too.
    NoteSourceSettings {
        generation: u64,
        values: super::ConfigValues,
    },
    /// Only records an event: `node` has cut an unreadable end off its log, and one of its groups has no other voter.
    /// Valid only at `epoch`.
    CutOnlyCopy {
        epoch: Epoch,
        node: NodeId,
    },
    /// Like `ForgetProxies`, for proxies that have not said that they stop.
    LoseProxies {
        nodes: BTreeSet<NodeId>,
    },
    /// Only records an event: the meta group had no quorum, because these nodes were down. Valid only at `epoch`.
    EndOutage {
        epoch: Epoch,
        down: BTreeSet<NodeId>,
    },
    /// Like `RaiseLevel`, but leaves `early-fills` on, because a node was started with that setting. It is proposed
    /// only when every node knows `level`.
    RaiseLevelWithFills {
        level: u16,
    },
    /// Like `Pair`, for a forced promotion. The source becomes an old source, whose writes are to be stopped.
    SupersedeSource(Box<super::Pairing>),
    /// The old source of this promotion refuses writes, or an operator has given it up.
    ForgetOldSource {
        promotion: super::ForcedPromotion,
    },
}

/// What an applied entry did.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum MetaOutcome {
    Founded,
    /// The node is a member with this meta replica, and no data yet.
    Joined {
        meta: ReplicaId,
    },
    /// The node has taken the place of `old` everywhere, with fresh replica ids.
    Replaced {
        old: NodeId,
        meta: ReplicaId,
        replicas: BTreeMap<GroupId, ReplicaId>,
    },
    AddressUpdated,
    Forgotten,
    /// A move was started, committed, aborted or finished on one side.
    Moves,
    /// The op took effect.
    Changed,
    /// The topology was already as requested, and its epoch is unchanged.
    Unchanged,
}

/// Why an entry changed nothing.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
pub enum MetaError {
    #[error("the cluster is not founded yet")]
    NotFounded,
    #[error("this cluster was founded as {0}")]
    AlreadyFounded(ClusterId),
    #[error(transparent)]
    Settings(#[from] SettingsMismatch),
    #[error("node {0} is not a member of this cluster")]
    UnknownNode(NodeId),
    #[error("node {0} was replaced or forgotten; empty its data directory to join as a new node")]
    WasForgotten(NodeId),
    #[error("address {address} belongs to node {holder}, and no other answers there")]
    AddressTaken { address: Address, holder: NodeId },
    #[error("node {node} still holds a replica of group {group}")]
    HoldsReplica { node: NodeId, group: GroupId },
    #[error("the cluster has {NODE_COUNT_MAX} nodes, the most that are possible")]
    ClusterFull,
    #[error("the last node of a cluster cannot be forgotten")]
    LastNode,
    #[error("planned for epoch {planned:?}, which has passed: it is {now:?} now")]
    Outdated { planned: Epoch, now: Epoch },
    #[error("there is no group {0}")]
    UnknownGroup(GroupId),
    #[error("group {group} has no replica {replica}")]
    UnknownReplica { group: GroupId, replica: ReplicaId },
    #[error("group {0} has slots, or one is on its way to it or from it")]
    GroupInUse(GroupId),
    #[error("a group needs one home at least, each but once")]
    Homes,
    #[error("there are {SLOT_COUNT} groups, the most that are possible")]
    GroupCount,
    #[error("group {0} would have no replica left")]
    LastReplica(GroupId),
    #[error("node {0} is not to leave")]
    Stays(NodeId),
    #[error("node {0} is itself to leave")]
    Leaves(NodeId),
    #[error(
        "{left} node(s) that are up would be left for {replicas} replicas of each group: let another node join first \
         (kvorum server --join)"
    )]
    TooFewNodes { left: usize, replicas: usize },
    #[error("there is no slot {0}")]
    UnknownSlot(Slot),
    #[error("slot {slot} is moving already, in move {id}")]
    SlotMoves { slot: Slot, id: MoveId },
    #[error("other moves were started meanwhile: the next one is {0}")]
    NextMove(MoveId),
    #[error("there is no move {0} any more")]
    UnknownMove(MoveId),
    #[error("move {0} is not over")]
    MoveNotOver(MoveId),
    #[error("move {0} was aborted")]
    MoveAborted(MoveId),
    #[error("move {0} was committed")]
    MoveCommitted(MoveId),
    #[error("this change needs feature level {needed}, which the cluster reaches when all nodes are upgraded")]
    Level { needed: u16 },
    #[error("the cluster-wide settings would take more than {CONFIG_BYTES_MAX} bytes")]
    ConfigSize,
    #[error("the number of groups must be 1 to {SLOT_COUNT}, or auto")]
    GroupCountRange,
    #[error(
        "the cluster has several groups by default, so a proxy or a node in plain mode would not be atomic like one \
         Redis. For one group, run `kvorum cluster set-groups 1`. To keep several, with the rules in \
         docs/use/plain-mode.md, run `kvorum cluster set-groups auto`. A new cluster takes --groups 1 or --groups auto"
    )]
    UnaskedGroups,
    #[error("this cluster keeps its data on disk")]
    DiskStorage,
    #[error("group {0} is not fenced")]
    NotFenced(GroupId),
    #[error("the cluster has {PROXY_COUNT_MAX} proxies, the most that are possible")]
    ProxyCount,
    #[error("another node hands out this proxy's client ids now")]
    TagTaken,
    #[error("the cluster follows a Redis, and keeps its groups and slots meanwhile: finish the migration first")]
    Following,
    #[error("the cluster or its source has changed meanwhile")]
    FollowOutdated,
    #[error("the cluster is a standby or is sealed, and keeps its slots, groups, functions and indexes meanwhile")]
    NotPrimary,
}

impl MetaOp {
    /// The feature level that the op needs. § It must not be logged or sent below that level, because older releases
    /// cannot decode it. Only the ops that a cluster needs to rise are allowed below the floor.
    pub fn level(&self) -> u16 {
        if matches!(
            self,
            Self::Found(_) | Self::UpdateAddress { .. } | Self::RaiseLevel { .. } | Self::RaiseLevelWithFills { .. }
        ) {
            FIRST_LEVEL
        } else if let Self::Pair(next) = self {
            next.role.level()
        } else if matches!(self, Self::SupersedeSource(_) | Self::ForgetOldSource { .. }) {
            Feature::Supersession.level()
        } else {
            FLOOR_LEVEL
        }
    }

    pub fn encode(&self) -> Vec<u8> {
        postcard::to_vec(self).expect("a meta op holds nothing that postcard cannot encode")
    }

    /// Never panics on damaged bytes.
    pub fn decode(bytes: &[u8]) -> Result<Self, CodecError> {
        postcard::from_bytes(bytes)
    }
}
