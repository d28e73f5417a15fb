//! Publish/subscribe across the cluster. This node's own subscribers are in `server/state/subscriptions.rs`.
//!
//! `messages` publishes and delivers other nodes' messages, and `shards` decides which nodes serve a shard channel.

mod messages;
mod shards;

pub use messages::{check_message, publish, relay_messages};
pub use shards::{ShardRoute, end_moved_subscriptions, route_shard_command};
