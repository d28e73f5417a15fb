//! The topology (slot -> group -> replicas), leader hints and routing. Pure: no sockets, no files, no clock.

mod changes;
#[cfg(test)]
mod changes_tests;
mod config;
mod definitions;
mod events;
#[cfg(debug_assertions)]
mod fixture;
mod followed;
mod following;
mod founding;
#[cfg(test)]
mod founding_tests;
mod group_count;
mod hints;
mod ids;
mod indexes;
mod key;
mod last_backup;
mod libraries;
mod losses;
mod meta;
mod meta_apply;
#[cfg(test)]
mod meta_tests;
mod move_jobs;
mod moves;
#[cfg(test)]
mod moves_tests;
mod old_sources;
mod orders;
mod pair_status;
mod pairing;
mod plan;
#[cfg(test)]
mod plan_tests;
mod proxies;
mod receivers;
mod route;
mod settings;
mod spread;
#[cfg(test)]
mod spread_tests;
mod status;
mod topology;
mod users;
mod view;
mod zones;

pub use changes::{Absence, Draining};
pub use config::{ClusterConfig, ConfigChange, ConfigSource, ConfigValues};
pub use definitions::Definitions;
pub use events::{Event, ON_CLIENTS_REQUEST};
#[cfg(debug_assertions)]
pub use fixture::{
    info as fixture_info, memory_topology as fixture_memory_topology, node as fixture_node, plan as fixture_plan,
    spread_plan as fixture_spread_plan, topology as fixture_topology,
};
pub use followed::{FollowSource, Followed, Halt, STREAM_COUNT_MAX, Stream};
pub use following::{FollowStatus, LinkState, LinkStatus, StreamStatus};
pub use founding::{Action, FormingNode, PlanRefusal, Probe, Purpose, WaitReason};
pub use group_count::GroupCount;
pub use hints::{Ballot, DiskSpace, Hints, HintsError, LeaderHint, News, Postscript};
pub use ids::{ClusterId, Epoch, GroupId, MoveId, NodeId, ReplicaId};
pub use indexes::{
    ALIAS_COUNT_MAX, INDEX_COUNT_MAX, INDEXES_BYTES_MAX, IndexChange, IndexEdit, IndexRefusal, StoredIndex,
    StoredIndexes,
};
pub use key::{ClusterKey, KeyRollout, KeyState};
pub use libraries::{
    LIBRARIES_BYTES_MAX, LIBRARY_COUNT_MAX, Libraries, LibraryChange, LibraryEdit, LibraryRefusal, Repeat,
    StoredFunction, StoredLibrary,
};
pub use meta::{MetaError, MetaOp, MetaOutcome};
pub use meta_apply::apply_meta;
pub use move_jobs::{DISSOLVED, SLOTS_NAMED};
#[cfg(debug_assertions)]
pub use moves::MOVE_TRIES_MAX;
pub use moves::{Move, MoveEnd, MoveState};
pub use old_sources::OldSource;
pub use orders::Order;
pub use pair_status::{OldSourceStatus, PairStatus, PromotionStep, RoleName, SettingDifference, StandbyStatus};
pub use pairing::{Counterpart, ForcedPromotion, Lineage, Login, Pairing, Promotion, RemoteTask, Role, Task};
pub use plan::{Founder, FoundingPlan, Intent, PlanError, PlanSeed, PlanWarning, REPLICA_COUNT_MAX};
pub use proxies::{ClientTag, ProxyInfo};
pub use route::{Route, RouteTable};
pub use settings::{Settings, SettingsMismatch, WantedSettings};
pub use spread::{KeyHashing, WantedSpread};
pub use status::{
    CacheSizes, ClusterStatus, EvictOnlyStatus, FAR_PEER_ADVICE, FarPeer, FileTroubles, Fullness, GroupCountStatus,
    GroupStatus, LOST_FILE_ADVICE, MoveProgress, MoveStatus, NodeCondition, NodeMemory, NodeState, NodeStatus,
    ProxyStatus, ReplicaStatus, SPLIT_ADVICE, SpreadStatus,
};
pub use topology::{
    Address, FIRST_LEVEL, GroupInfo, LATEST_LEVEL, META_VOTER_COUNT_MAX, META_VOTER_COUNT_SAFE, MetaRole,
    NODE_COUNT_MAX, NodeInfo, Topology, TopologyError,
};
pub use users::{
    FileRecord, REPLACED_PASSWORDS, StoredUser, StoredUsers, USERS_BYTES_MAX, UserChange, UserEdits, UserOutcome,
    UserRules,
};
pub use view::{Absent, ClusterShard, ClusterView, Leaderless, PeerTraffic, SlotRange, shown_masters};
pub use zones::Zones;

/// Why postcard cannot decode a slice of bytes.
pub type CodecError = postcard::DeserializerError<postcard::UnexpectedEnd, !>;
