//! The transport over real loopback sockets: nodes with fake replicas, raw sockets that misbehave, real Raft groups.

mod appends;
mod dialling;
mod fakes;
mod groups;
mod handshakes;
mod links;
mod nodes;
mod side_links;
mod snapshots;
mod store;
