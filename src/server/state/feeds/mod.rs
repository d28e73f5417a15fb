//! Feeds: how the subscribers, tracking clients and monitors of a node in plain mode hear of the other nodes.
//!
//! A client's state stays on its own node, the origin. The origin opens one feed at each peer. On it, the origin sends
//! updates (its subscription counts, and whether it has tracking clients or monitors), and the peer sends reports (what
//! its leaders observe, and the commands that it runs). Nodes in cluster mode serve feeds and open none.
//!
//! § Feeds travel with published messages, which may be dropped. So the records of each direction are numbered, and the
//! origin sends an update at a fixed interval, which the peer echoes. A gap ends the feed, and the origin opens a new
//! one and sends all its state again.
//!
//! `records` is the format, `listeners` the peer's side with the `counts` of each origin, and `relay` what the origin's
//! connections share with the task that keeps its feeds (`server/pubsub/feeds.rs`).

mod counts;
mod listeners;
mod records;
mod relay;

pub use listeners::{FeedMark, RemoteListeners};
pub use records::{FeedHeader, FeedItem, FeedRecord, Interests, Probe, RECORD_BYTES, RecordKind};
pub use relay::{FeedProgress, Relay};
