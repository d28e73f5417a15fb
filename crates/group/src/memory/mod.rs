//! The memory limit: how much each node uses, and how much each group's leader has to evict.
//!
//! `maxmemory` and the ledger's capacity bound all replicas on a node, but only a group's leader can remove its keys.
//! `accounts` collects the sizes of this node's replicas and the reports of its peers, `shares` decides from them how
//! much a group has to evict, and `evictor` turns that amount into ops for the group's next entry. The proposer calls
//! the evictor in `group/proposer/admission/eviction.rs`, and `control/plane/reports/memory_reports.rs` carries the
//! reports.

mod accounts;
mod evictor;
mod shares;

pub use accounts::{Account, CacheUse, MemoryAccounts, Report};
pub use evictor::{Evictions, Evictor};
