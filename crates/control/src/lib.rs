//! The control plane: everything that a node does with its replicas, apart from serving clients.
//!
//! Each folder imports only from those below it in this table; `tests/tidy/layers.rs` checks that.
//!
//! | folder | what it holds |
//! |---|---|
//! | `standby` | following another Kvorum cluster, and taking its place |
//! | `rebalance` | deciding where replicas, leaders and slots belong, and moving them there |
//! | `files` | configuration files, records of what a node was started with, spools |
//! | `plane` | all replicas of a node: routes, peers, members, cluster-wide settings, proxies |
//! | `bootstrap` | founding or joining a cluster; questions at other nodes' client ports |
//! | `resp_client` | sending a command to another node's client port |

pub mod bootstrap;
pub mod files;
pub mod plane;
pub mod rebalance;
mod resp_client;
pub mod standby;

#[cfg(test)]
#[global_allocator]
static ALLOCATOR: kvorum_runtime::meter::Metered<std::alloc::System> =
    kvorum_runtime::meter::Metered(std::alloc::System);
