//! The topology (slot -> group -> replicas), leader hints and routing. Pure: no sockets, no files, no clock.

mod changes;
#[cfg(test)]
mod changes_tests;
mod config;
mod definitions;
mod events;
#[cfg(test)]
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
pub use config::{CONFIG_LEVEL, ClusterConfig, ConfigChange, ConfigSource, ConfigValues};
pub(crate) use definitions::Definitions;
pub use events::Event;
#[cfg(test)]
pub(crate) use fixture::{
    info as fixture_info, memory_topology as fixture_memory_topology, node as fixture_node, plan as fixture_plan,
    spread_plan as fixture_spread_plan, topology as fixture_topology,
};
pub(crate) use followed::{FollowSource, Followed, Halt, STREAM_COUNT_MAX, STREAMS_LEVEL, Stream};
pub(crate) use following::{FollowStatus, LinkState, LinkStatus, StreamStatus};
pub use founding::{Action, FormingNode, PlanRefusal, Probe, Purpose, WaitReason};
pub use group_count::GroupCount;
pub(crate) use group_count::RULES_ACROSS_SLOTS_LEVEL;
pub(crate) use hints::Postscript;
pub use hints::{Ballot, DiskSpace, Hints, HintsError, LeaderHint, News};
pub use ids::{ClusterId, Epoch, GroupId, MoveId, NodeId, ReplicaId};
pub use indexes::IndexChange;
pub(crate) use indexes::{
    ALIAS_COUNT_MAX, INDEX_COUNT_MAX, INDEXES_BYTES_MAX, IndexEdit, IndexRefusal, SEARCH_LEVEL, StoredIndex,
    StoredIndexes,
};
pub use key::{ClusterKey, KEY_LEVEL, KeyRollout, KeyState};
pub(crate) use last_backup::LAST_BACKUP_LEVEL;
pub use libraries::{
    LIBRARIES_BYTES_MAX, LIBRARY_COUNT_MAX, Libraries, LibraryChange, LibraryEdit, LibraryRefusal, Repeat,
    StoredFunction, StoredLibrary,
};
pub(crate) use losses::DISK_RESET_LEVEL;
pub use meta::{MetaError, MetaOp, MetaOutcome};
pub use meta_apply::apply_meta;
pub(crate) use move_jobs::DISSOLVED;
pub use move_jobs::SLOTS_NAMED;
#[cfg(test)]
pub use moves::MOVE_TRIES_MAX;
pub use moves::{Move, MoveEnd, MoveState};
pub use orders::Order;
pub(crate) use pair_status::{PairStatus, PromotionStep, RoleName, StandbyStatus};
pub(crate) use pairing::{Counterpart, Errand, Lineage, Login, Pairing, Promotion, Role, STANDBY_LEVEL, Task};
pub use plan::{Founder, FoundingPlan, Intent, PlanError, PlanSeed, PlanWarning, REPLICA_COUNT_MAX};
pub(crate) use proxies::{ClientTag, PROXY_LEVEL, ProxyInfo};
pub use route::{Route, RouteTable};
pub use settings::{Settings, SettingsMismatch, WantedSettings};
pub(crate) use spread::{KeyHashing, WantedSpread};
pub use status::{
    ClusterStatus, GroupCountStatus, GroupStatus, MoveProgress, MoveStatus, NodeMemory, NodeState, NodeStatus,
    ProxyStatus, ReplicaStatus,
};
pub(crate) use status::{Fullness, NodeCondition, SPLIT_ADVICE, SpreadStatus};
pub(crate) use topology::LATEST_LEVEL;
pub use topology::{
    Address, FIRST_LEVEL, GroupInfo, META_VOTER_COUNT_MAX, META_VOTER_COUNT_SAFE, MetaRole, NODE_COUNT_MAX, NodeInfo,
    Topology, TopologyError,
};
pub use users::{FileRecord, StoredUser, StoredUsers, USERS_BYTES_MAX, UserChange, UserEdits, UserOutcome, UserRules};
pub(crate) use users::{REPLACED_PASSWORDS, REPLACED_PASSWORDS_LEVEL};
pub use view::{Absent, ClusterShard, ClusterView, Leaderless, PeerTraffic, SlotRange};
pub(crate) use zones::{ZONE_LEVEL, Zones};
