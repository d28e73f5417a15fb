//! Publish/subscribe across the cluster. This node's own subscribers are in `server/state/subscriptions.rs`.
//!
//! `messages` publishes, `relay` takes in what other nodes send, `feeds` keeps the feeds of a node in plain mode, and
//! `shards` decides which nodes serve a shard channel.

mod feeds;
mod messages;
mod relay;
mod shards;

pub use messages::{check_message, publish, publish_as};
pub use relay::relay_messages;
pub use shards::{ShardRoute, end_moved_subscriptions, route_shard_command};
