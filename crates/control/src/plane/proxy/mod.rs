//! Proxies: nodes without data, which forward all requests of their clients.
//!
//! A proxy runs no Raft at all. It dials every server, hears the same news of leaders as the servers do, and copies the
//! topology when the news names a later epoch. To the layers above it is a node in plain mode that has no replica.
//!
//! | file | runs on | what it does |
//! |---|---|---|
//! | `rejoining` | proxies | finds the cluster again after an absence |
//! | `password` | proxies | notices that the servers have another `requirepass` |
//! | `topology_copies` | both | carries the topology from a server to a proxy, or to a lagging server |
//!
//! `../proxy_router.rs` starts a proxy and keeps its routes, `../members/roster.rs` lists it, and
//! `../peers/relaying.rs` connects it to other proxies.

mod handle;
mod password;
mod rejoining;
mod topology_copies;

pub(super) use handle::Proxy;
