//! Whether this node is ready: with its whole cluster (`cluster_readiness`), or by itself (`node_readiness`, and
//! `first_readiness` after a start).

mod cluster_readiness;
mod first_readiness;
mod node_readiness;
mod not_ready;

pub(super) use cluster_readiness::Readiness;
