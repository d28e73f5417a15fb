//! Keeps one replica's search indexes equal to its keys.
//!
//! § An index is a function of its definition and the keys. It is in no log, snapshot, move or digest, and apply never
//! reads it. Apply only leaves marks (`keyspace/index_marks.rs`). Between two entries, the replica's indexer
//! (`group/replica/indexer.rs`) turns the marks into a *cut*, which enters the indexes on another thread. A search
//! (`group/replica/index_reads.rs`) waits for a cut that is recent enough.
//!
//! | file | holds |
//! |---|---|
//! | `content` | the version of a key that an index keeps, and when those versions expire |
//! | `cut` | taking cuts, with backfill and expiry |
//! | `missed` | the marks that an index has missed during a slow query |
//! | `held` | one index behind its lock, and how a cut changes it |
//! | `indexes` | all indexes: entering cuts, upkeep and reading |
//! | `memory_budget` | the reservation that covers a cut, a step of upkeep or a query |
//! | `space` | whether a backfill goes on, waits or gives up |
//! | `suspensions` | the indexes that do not fit on this node, and when they are tried again |
//! | `shared` | what the indexer shares with the searches and the proposer |
//! | `footprint` | the indexes' memory, as the memory limit counts it |

mod content;
mod cut;
mod footprint;
mod held;
mod indexes;
mod memory_budget;
mod missed;
mod shared;
mod space;
mod suspensions;
#[cfg(test)]
mod tests;

pub(crate) use content::KeyContent;
pub use cut::IndexId;
pub(crate) use cut::{BackfillLimit, Cut, Cutter, Definitions, Shortfall};
pub(crate) use footprint::{CachePart, Footprint, Sizes};
pub use indexes::Fields;
pub(crate) use indexes::{Lack, Need, Upkept};
pub use memory_budget::MemoryBudget;
pub(crate) use missed::BACKLOG_KEYS_MAX;
pub(crate) use shared::{Indexing, backlog_bytes_max};
pub(crate) use space::{Evictable, Space, Verdict, Wait};
pub(crate) use suspensions::{Obstacle, Phase, StoredSuspension, Suspensions};
