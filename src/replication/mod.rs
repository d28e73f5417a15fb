//! Replication for a whole node: all its replicas, the topology, routing, and calls between nodes.
//!
//! `handle` defines [`Replication`], which the other files extend, and `coordinator` is the task that updates it.
//!
//! | subject | files |
//! |---|---|
//! | requests between nodes, other than Raft's | `peers`, `proposal_parts`, `server_questions` |
//! | nodes that join, leave or change address | `members`, `addresses`, `membership_discovery`, `discovered_peers` |
//! | cluster-wide settings and function libraries | `cluster_config`, `group_count`, `libraries` |
//! | proxies, and what they share with servers | `proxies`, `parts` |
//! | this node's availability zone | `zone_record` |
//! | ACL users | `users` |
//! | the key of an upgraded cluster | `key_rollout` |
//! | moving leaders and replicas | `hand_over`, `new_replicas` |
//! | replicas that have lost entries or make no progress | `rollback`, `stalls` |
//! | replicas in memory that a restart has lost | `recovery` |
//! | groups that were reset while this node was away | `ended_groups` |
//! | whether this node is ready | `node_readiness`, `first_readiness` |
//! | where peers were found before a restart | `peer_ips` |
//! | moving slots | `move_calls`, `page_parts` |
//! | figures for operators and the scheduler | `status`, `gauges`, `memory`, `slot_loads`, `slot_requests` |
//! | memory use and access hints, for eviction | `memory_reports` |
//! | the memory that the nodes have left | `headroom_polls` |
//!
//! # Tasks
//!
//! A node runs one of each, unless the row says otherwise:
//!
//! | task in | wakes on | does |
//! |---|---|---|
//! | `coordinator` | topologies, leader gossip | keeps the routes, starts replicas |
//! | `peers` | peers | answers their questions |
//! | `addresses` (two) | topologies, a timer | registers this node; finds peers that have moved |
//! | `peer_ips` | connections | stores the IP addresses of peers |
//! | `ended_groups` | a timer | stops the replicas of groups that were reset while this node was cut off |
//! | `membership_discovery` | a timer | learns of changes made in this node's absence |
//! | `cluster_config` (two) | topologies, a timer | puts cluster-wide settings into force; logs changed flags |
//! | `group_count` | topologies | logs this node's `cluster-enabled` |
//! | `zone_record` | a timer | logs this node's `availability-zone` |
//! | `key_rollout` | a timer | in an upgraded cluster, logs a cluster key and then requires it |
//! | `stalls` | a timer | notices replicas that make no progress |
//! | `rollback` | a timer | tells nodes that they have lost entries |
//! | `headroom_polls` | a timer, a claim | measures this node's memory, and asks the peers for theirs |
//! | `memory_reports` | a timer, memory pressure | sends memory use and access hints |
//! | `recovery` | the start | on a restarted node in memory, has the lost replicas replaced |
//! | `proxies/routing` | leader gossip, links, 100 ms | on a proxy, keeps routes, copies the topology, rejoins |
//! | `proxies/roster` | a timer | on the meta group's leader, forgets absent proxies |

mod addresses;
mod cluster_config;
mod coordinator;
mod discovered_peers;
mod ended_groups;
mod first_readiness;
mod following;
mod gauges;
mod group_count;
mod hand_over;
mod handle;
mod headroom_polls;
mod key_rollout;
mod libraries;
mod members;
mod membership_discovery;
mod memory;
mod memory_reports;
mod move_calls;
mod new_replicas;
mod node_readiness;
mod page_parts;
mod parts;
mod peer_ips;
mod peers;
mod proposal_parts;
mod proxies;
mod recovery;
mod rollback;
mod server_questions;
mod slot_loads;
mod slot_requests;
mod stalls;
mod status;
mod users;
mod zone_record;

pub use addresses::{announce_address, check_name, check_no_copy, check_no_copy_over, find_peers};
pub use cluster_config::{ConfigureError, follow_config};
pub use coordinator::{Coordinator, Start};
pub(crate) use following::{FollowChange, FollowError};
pub use handle::{Replication, Route};
pub(crate) use headroom_polls::watch_headroom;
pub use libraries::LibraryFailure;
pub use members::join_other;
pub use membership_discovery::watch_membership;
pub use memory_reports::report_memory;
pub use move_calls::{CallMoveError, MoveAnswer, PART_BYTES, STEP_WAIT_MAX};
pub use new_replicas::AwaitedSnapshot;
pub use peers::{PeerInbox, Question, answer_questions};
pub(crate) use proxies::{ProxyRouter, ProxyStart};
pub use recovery::ReplicaReport;
pub use rollback::report_rollbacks;
pub use slot_loads::SlotLoad;
pub use stalls::watch_stalls;
pub use status::LedGroup;
pub use users::UserFailure;
