//! Pushes to clients: published messages, keyspace notifications, invalidations and MONITOR lines. [`Messaging`] is the
//! service.
//!
//! | file | holds |
//! |---|---|
//! | `subscriptions`, `monitors` | this node's subscribers and monitors |
//! | `tracker`, `tracked_keys` | client tracking |
//! | `observer` | turning the replicas' reports of changes into notifications and invalidations |
//! | `events` | joining all replicas' keyspace events, so that a failover loses none |
//! | `messages`, `seen_messages` | publishing on this node and its peers, and dropping a message's second copy |
//! | `numbers` | noticing that a published message is missing |
//! | `shards` | which nodes serve a shard channel |
//! | `relay` | the task that takes in what other nodes send |
//! | `feeds` | how the clients of a node in plain mode hear of the other nodes |

mod events;
mod feeds;
mod messages;
mod messaging;
mod monitors;
mod numbers;
mod observer;
mod relay;
mod seen_messages;
mod shards;
mod subscriptions;
mod tracked_keys;
mod tracker;

pub(crate) use events::{KeyEvents, may_match_events};
pub use feeds::{FeedMark, Relay, RemoteListeners};
pub use messages::{check_message, publish, publish_answered, publish_as};
pub use messaging::Messaging;
pub use monitors::{Monitors, Source};
pub(crate) use numbers::SentNumbers;
pub use relay::relay_messages;
pub(crate) use seen_messages::{MessageId, SeenMessages};
pub use shards::{ShardRoute, end_moved_subscriptions, route_shard_command};
pub use subscriptions::{Confirm, SUBSCRIPTION_BYTES, SubscriptionFigures, Subscriptions};
pub use tracker::{Redirect, Tracker, TrackingFigures, TrackingMode, TrackingOptions};
