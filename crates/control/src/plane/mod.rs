//! A node's control plane: its replicas, routes, peers, members and cluster-wide settings.
//!
//! [`ControlPlane`] only holds the parts below. Each part is a folder with one struct, whose fields are private to it,
//! and uses only the rows above it; `tests/tidy/layers.rs` checks that. A task is a method of the part that it belongs
//! to.
//!
//! | part | what it holds |
//! |---|---|
//! | `replicas` | the replicas on this node, the topology, memory |
//! | `routes` | the leaders, and where each request goes |
//! | `peers` | links to other nodes, and their news |
//! | `meta` | proposals to the meta group; changes of a group's voters |
//! | `settings` | cluster-wide parameters, users, libraries, search indexes, the cluster key, following a Redis |
//! | `supply` | entries and copies for a standby |
//! | `reports` | status, stalls, slot loads, memory reports |
//! | `moves` | moving slots, leaderships and replicas |
//! | `members` | nodes that join, leave, move or come back |
//! | `proxy` | how a proxy stays in its cluster |
//! | `readiness` | whether this node is ready |
//! | `earlier` | the rise of a cluster that an earlier release has stopped |
//!
//! `failure`, `polling`, `long_messages` and `trailers` lie below all parts. On top, `answers` hands each question of a
//! peer to its part, and `gauges` samples the metrics. Only `coordinator` on a server, or `proxy_router` on a proxy,
//! changes `replicas` and `routes`.
//!
//! # Tasks
//!
//! A node runs one of each, unless the row says otherwise:
//!
//! | task in | wakes on | does |
//! |---|---|---|
//! | `coordinator` | topologies, leader gossip | keeps the routes and the node file, starts replicas |
//! | `proxy_router` | leader gossip, links, 100 ms | on a proxy, keeps routes, copies the topology, rejoins |
//! | `answers` | peers | answers their questions |
//! | `peers/peer_ips` | connections | stores the IP addresses of peers |
//! | `settings/cluster_config` (two) | topologies, a timer | applies cluster-wide settings; logs changed flags |
//! | `settings/streams` | routes, 100 ms while following | has led groups begin, end or void followed streams |
//! | `settings/source_master` | 200 ms on a standby | with a Sentinel port, asks for the source's master |
//! | `settings/zone_record` | a timer | logs this node's `availability-zone` |
//! | `settings/key_rollout` | a timer | in an upgraded cluster, logs a cluster key and then requires it |
//! | `supply/downloads` | a timer, while it has any | drops what a standby does not fetch |
//! | `reports/stalls` | a timer | notices replicas that make no progress |
//! | `reports/distances` | a timer | notices peers that are too far for the election timeouts |
//! | `reports/memory_reports` | a timer, memory pressure | sends memory use and access hints, and gets credit |
//! | `reports/splits` | a timer | looks for other clusters at the listed addresses |
//! | `members/addresses` (two) | topologies, a timer | registers this node; finds peers that have moved |
//! | `members/claims` | a timer | claims lone nodes at the addresses of missing members |
//! | `members/ended_groups` | a timer | stops the replicas of groups that were reset while this node was cut off |
//! | `members/membership_discovery` | a timer | learns of changes made in this node's absence |
//! | `members/group_count` | topologies | logs this node's `cluster-enabled` |
//! | `members/rollback` | a timer | tells nodes that they have lost entries |
//! | `members/recovery` | the start | on a restarted node in memory, has the lost replicas replaced |
//! | `members/outages` | the start | on a restarted node, records that a majority was down |
//! | `members/roster` | a timer | on the meta group's leader, forgets absent proxies |

mod answers;
mod coordinator;
mod earlier;
mod failure;
mod gauges;
mod long_messages;
mod members;
mod meta;
mod moves;
mod parts;
mod peers;
mod polling;
mod proxy;
mod proxy_router;
mod readiness;
mod replicas;
mod reports;
mod routes;
mod settings;
mod supply;

pub use answers::answer_questions;
pub use coordinator::{Coordinator, Start, worker_of};
pub use earlier::{check_no_old_member, rise_to_floor, roll_out_key};
pub use failure::Failure;
pub use gauges::sample_metrics;
pub use long_messages::PART_BYTES;
pub use members::{ADMITS, CLAIM, CLAIM_WAIT, ReplicaReport, check_no_copy, join_other};
pub use moves::{AwaitedSnapshot, CallMoveError, MoveAnswer, MoveStep, STEP_WAIT_MAX};
pub use parts::ControlPlane;
pub use peers::{PeerInbox, Question, check_resolvable};
pub use proxy_router::{ProxyRouter, ProxyStart};
pub use replicas::Catalog;
pub use reports::{LedGroup, SlotLoad, Unity};
pub use routes::{Route, RouteView};
pub use settings::{
    ConfigureError, Delay, FollowChange, FollowError, FollowRefusal, IndexChangeError, LibraryFailure, LinkReport,
    PartialLoad, SURVEY_ID, SentinelMaster, StreamAnswer, StreamCall, UserFailure,
};
pub(crate) use settings::{LinkNote, OldSourceTrouble};
pub(crate) use supply::{
    ANSWER_BYTES_MAX, Answer, Call, GroupCall, Label, Piece, Request, RequestTrailer, Rest, SourceRefusal,
};
