//! Keeps one replica's search indexes equal to its keys.
//!
//! § An index is a function of its definition and the keys. It is in no log, snapshot, move or digest, and apply never
//! reads it. Apply only leaves marks (`keyspace/index_marks.rs`). Between two entries, the replica's indexer
//! (`raft/group/indexer.rs`) turns the marks into a *cut*, which enters the indexes on another thread. A search
//! (`raft/group/index_reads.rs`) waits for a cut that is recent enough.
//!
//! | file | holds |
//! |---|---|
//! | `content` | the version of a key that an index keeps, and when those versions expire |
//! | `cut` | taking cuts, with backfill and expiry |
//! | `indexes` | the indexes behind their lock: entering cuts, upkeep and reading |
//! | `footprint` | the indexes' memory, as the memory limit counts it |

mod content;
mod cut;
mod footprint;
mod indexes;
#[cfg(test)]
mod tests;

pub(crate) use content::KeyContent;
pub(crate) use cut::{Cut, Cutter, Definitions, IndexId, Room};
pub(crate) use footprint::{Footprint, Sizes};
pub(crate) use indexes::{Indexes, Lack, Need};
