//! The peer transport of one node: one main connection per pair of nodes, carrying the frames of all groups.
//!
//! | File | Subject |
//! |---|---|
//! | `endpoint` | the interface for the rest of the node: peers, replicas, hints, asks, shutdown |
//! | `network` | openraft's client side: encode, queue, await the reply |
//! | `pace`, `source` | when appends go to a follower, and taking them from openraft |
//! | `peer` | accepting a connection, and running it until it ends |
//! | `dial`, `whereabouts` | dialling a peer at its registered address, and where hints suggest |
//! | `challenge`, `handshake` | a connection's first bytes: proofs of the cluster key, then identities |
//! | `link` | one live connection: queue, pending requests, write loop, dead-peer detection |
//! | `turns` | how much a link reads or writes before its worker's other tasks run |
//! | `side_links` | further connections, for the entries and calls of busy workers |
//! | `lanes` | the send queue: control overtakes bulk, groups take turns, large messages are fragmented |
//! | `frame`, `codec` | the wire format of frames and of their bodies |
//! | `inbound` | dispatching received frames to a replica or to the node layer |
//! | `registry` | the local replicas that can receive frames |
//! | `appends` | appends on the receiving side, pipelined |
//! | `ask_kinds` | the questions that nodes ask each other, and their feature levels |
//! | `heartbeats`, `backlog` | heartbeats on the receiving side, which do not wait for the disk |
//! | `messages` | published messages: their records and queues |
//! | `channels`, `channel_frames` | streams of messages for forwarded requests |
//! | `throttle` | rate limit for log messages about refused connections |
//! | `send_snapshot`, `receive_snapshot` | transferring a snapshot, chunk by chunk |
//! | `stand_in` | receives a snapshot for a replica that cannot start |
//!
//! The transport makes no decisions for Raft: it refuses a frame that it cannot deliver, and Raft retries.

mod appends;
mod ask_kinds;
mod backlog;
mod challenge;
mod channel_frames;
mod channels;
mod codec;
#[cfg(debug_assertions)]
mod copies;
mod dial;
mod endpoint;
mod errors;
mod frame;
#[cfg(fuzzing)]
pub mod fuzzing;
mod handshake;
mod heartbeats;
mod inbound;
mod lanes;
mod link;
mod messages;
mod network;
mod pace;
mod peer;
mod receive_live;
mod receive_snapshot;
mod registry;
mod send_snapshot;
mod side_links;
mod source;
mod stand_in;
mod stats;
mod tasks;
mod throttle;
mod turns;
mod whereabouts;
mod wire;

pub use ask_kinds::Ask;
pub use channels::{CHANNEL_BYTES_MAX, Channel, ChannelLoad, ChannelSender};
#[cfg(debug_assertions)]
pub use copies::{Copied, WrittenFrames};
pub use endpoint::{ASK_BYTES_MAX, PeerState, Transport, TransportConfig};
pub use errors::{CallError, Refusal};
pub use handshake::{Inquired, inquire, lease_objection};
pub use inbound::{AskReply, Receiver};
pub use messages::{PUBLISHED_BYTES_MAX, Record, Records, reserve_message};
pub use network::{GroupNetwork, PeerNetwork};
pub use registry::{RaftPort, ReplicaPlace};
pub use stand_in::{OfferedSnapshot, stand_in};
#[cfg(debug_assertions)]
pub use wire::{Listener, Stream};
pub use wire::{Tcp, Wire};

#[cfg(test)]
mod tests;
pub use frame::MESSAGE_BYTES_MAX;
