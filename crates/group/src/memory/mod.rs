//! The memory limit: how much each node uses, and how much each group's leader has to evict.
//!
//! `maxmemory` and the ledger's capacity bound all replicas on a node, but only a group's leader can remove its keys.
//! `accounts` collects the sizes of this node's replicas and the reports of its peers, `shares` decides from them
//! what a group has to give up, and `evictor` turns that into ops for the group's next entry. The proposer calls it in
//! `group/proposer/admission/eviction.rs`, and `plane/reports/memory_reports.rs` carries the reports.

mod accounts;
mod evictor;
mod shares;

pub use accounts::{Account, MemoryAccounts, Report};
pub use evictor::{Evictions, Evictor};
