//! The replicas that run on this node, the topology, and the memory that they take.

mod catalog;
mod handle;
mod memory;

pub use catalog::Catalog;
pub(super) use handle::{Basis, Replicas, all_groups};
pub(in crate::plane) use memory::check_replicas_fit;
