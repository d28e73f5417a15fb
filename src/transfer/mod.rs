//! Moving data in and out: `kvorum import` and `kvorum backup`.
//!
//! | file | holds |
//! |---|---|
//! | `backup`, `import` | the two commands |
//! | `destination`, `series` | where a backup goes: a file or standard output; a directory with retention |
//! | `in_process` | the import that a new node runs for itself |
//! | `check`, `load` | an import's two passes over its dumps |
//! | `settings` | restoring the users and settings that a backup carries |
//! | `large` | loading a large value in pieces |
//! | `dump` | an RDB file on disk, read with a progress bar |
//! | `url`, `source`, `survey` | getting dumps from a running Redis or Redis Cluster |
//! | `download`, `scan` | the two ways to copy one server: SYNC, or SCAN and DUMP |
//! | `target` | sending commands to a cluster through redirections and failovers |
//! | `error` | what can go wrong |

mod backup;
mod check;
mod destination;
mod download;
mod dump;
mod error;
mod import;
mod in_process;
mod large;
mod load;
mod pieces;
mod scan;
mod series;
mod settings;
mod source;
mod survey;
mod target;
mod url;

pub(crate) use backup::record_backup;
pub use backup::{BackupFlags, backup};
pub use import::{ImportFlags, import};
pub use in_process::import_in_process;
