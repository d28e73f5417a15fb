//! Proxies: nodes without data, which forward all requests of their clients.
//!
//! A proxy runs no Raft at all. It dials every server, hears the same news of leaders as the servers do, and copies the
//! topology when the news names a later epoch. To the layers above it is a node in plain mode that has no replica.
//!
//! | file | runs on | what it does |
//! |---|---|---|
//! | `roster` | servers | lists a proxy, and forgets one that has gone |
//! | `routing` | proxies | starts a proxy, and keeps its routes current |
//! | `rejoining` | proxies | finds the cluster again after an absence |
//! | `password` | proxies | notices that the servers have another `requirepass` |
//! | `topology_copies` | both | carries the topology from a server to a proxy |
//! | `relaying`, `arrivals` | both | carries records and questions between two proxies |

mod arrivals;
mod password;
mod rejoining;
mod relaying;
mod roster;
mod routing;
mod topology_copies;

pub(super) use relaying::Relays;
pub(crate) use routing::{ProxyRouter, ProxyStart};
pub(super) use topology_copies::TopologyCopies;
