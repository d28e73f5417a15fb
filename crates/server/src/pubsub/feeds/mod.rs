//! Feeds: how the subscribers, tracking clients and monitors of a node in plain mode hear of the other nodes.
//!
//! A client's state stays on its own node, the origin. The origin opens one feed at each peer. On it, the origin sends
//! updates (its subscription counts, and whether it has tracking clients or monitors), and the peer sends reports (what
//! its replicas observe, and the commands that it runs). Nodes in cluster mode serve feeds and open none.
//!
//! § Feeds travel with published messages, which may be dropped. So the records of each direction are numbered, and the
//! origin sends an update at a fixed interval, which the peer echoes. A gap ends the feed, and the origin opens a new
//! one and sends all its state again.
//!
//! `records` is the format, `listeners` the peer's side with the `counts` of each origin, and `relay` what the origin's
//! connections share with the task that keeps its feeds (`server/pubsub/feeds/origin.rs`).
//!
//! # What clients can notice
//!
//! * PUBLISH counts from this node's copy of its peers' counts. SUBSCRIBE, UNSUBSCRIBE, MONITOR and CLIENT TRACKING ON
//!   wait one round trip, so that every reachable node knows of them once they are confirmed. After a disconnection, a
//!   RESET or a new link, the counts follow a moment later. Subscribers of nodes in cluster mode are not counted.
//! * The messages of a transaction or script leave from its leader, and any other PUBLISH from the client's node. To
//!   keep them in order, a request that may publish from another node than the last message first waits until that
//!   message has reached all nodes. Every script counts as such a request.
//! * These round trips wait for a silent peer only during its first second. Its subscribers are counted until its link
//!   is dropped, after about two seconds. A subscription to keyspace events also waits for one replica of each group.
//! * In MONITOR, the leader shows scripts and the commands inside transactions, and the client's node shows the rest,
//!   each with its own time. Only a monitor on the client's node sees them in order. A request that is evaluated again
//!   is shown again.
//! * An invalidation is queued before the write is acknowledged only if the writer is on the same node. A gap in a
//!   leader's reports is noticed within 100 ms, and its silence after `election-timeout-max-ms` plus 100 to 200 ms.
//!   Until its reports resume, every reply from that leader is followed by a null push.

mod counts;
mod listeners;
mod origin;
mod records;
mod relay;

pub use listeners::{FeedMark, RemoteListeners};
pub use origin::Feeds;
pub use records::{FeedRecord, RECORD_BYTES, RecordKind, in_one_piece};
pub use relay::Relay;
