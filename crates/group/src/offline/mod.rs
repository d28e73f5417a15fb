//! Replays data directories without Raft, for `kvorum backup --data-dir`. § Nothing here changes a file.
//!
//! The log is read twice: first to learn which entries survive its truncations and gaps, and then to apply those.
//!
//! | file | holds |
//! |---|---|
//! | `recovery` | the steps in order, and their result |
//! | `end` | where the replay is to end |
//! | `files` | finding and opening a directory's segments and snapshots |
//! | `directory`, `chains` | the first reading, and what it learns about each replica's log |
//! | `topology` | the meta group's state |
//! | `copies` | choosing a copy of a data group, and replaying it |
//! | `owners` | which group supplies each slot |

mod chains;
mod copies;
mod directory;
mod end;
mod files;
mod owners;
mod recovery;
mod topology;

pub use end::RecoveryEnd;
pub use recovery::{GroupCopy, Salvage, SalvageError, salvage_directories};
