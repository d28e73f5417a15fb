//! Moving data in and out: `kvorum import`, `kvorum backup`, `kvorum migrate`, and following a Redis.
//!
//! | file | holds |
//! |---|---|
//! | `backup`, `import` | the two commands |
//! | `destination`, `series` | where a backup goes: a file or standard output; a directory with retention |
//! | `upload` | copying backups to other storage with rclone |
//! | `recover`, `images` | a backup from data directories; writing keys that this process holds |
//! | `in_process` | the import that a new node runs for itself |
//! | `check`, `load` | an import's two passes over its dumps |
//! | `evictions` | counting the keys that a cluster evicts during an import |
//! | `prefixes` | listing a source's largest key prefixes |
//! | `settings` | restoring the users and settings that a backup carries |
//! | `indexes`, `index_info` | creating the search indexes of a source; reading their definitions from FT.INFO |
//! | `large`, `rebuild` | loading a large value in pieces |
//! | `time_series` | loading time series, and the compaction rules that cannot be kept |
//! | `dump` | an RDB file on disk, read with a progress bar |
//! | `source`, `survey` | getting dumps from a running Redis or Redis Cluster |
//! | `layout` | the nodes and shards of a Redis Cluster that is followed |
//! | `download`, `scan` | the two ways to copy one server: SYNC, or SCAN and DUMP |
//! | `target` | sending commands to a cluster through redirections and failovers |
//! | `follow/`, `migrate/` | a node's link to a Redis; the command that starts it and cuts over |
//! | `replay/`, `append_only` | turning Redis's commands into ops; making a dump of an append-only file |
//! | `client/` | the connection of the operator's commands to a server |
//! | `error` | what can go wrong |
//!
//! An import holds one batch of 2 MiB. A larger value is built under a temporary key and then renamed; if the command
//! is killed, that key expires after ten minutes. A dry run does not compare function libraries with the cluster's. A
//! source need not allow INFO: its databases are then found with SELECT. Of several files with users and settings, the
//! first counts.

mod append_only;
mod backup;
mod check;
pub mod client;
mod destination;
mod download;
mod dump;
mod error;
mod evictions;
mod follow;
mod images;
mod import;
mod in_process;
mod index_info;
mod indexes;
mod large;
mod layout;
mod load;
mod migrate;
mod pieces;
mod prefixes;
mod rebuild;
mod recover;
mod replay;
mod scan;
mod series;
mod settings;
mod source;
mod survey;
mod target;
mod time_series;
mod until;
mod upload;

pub use backup::{BackupFlags, backup, record_backup};
pub use follow::keep_link;
pub use import::{ImportFlags, import};
pub use in_process::import_in_process;
pub use migrate::{MigrateFlags, migrate};
#[cfg(fuzzing)]
pub use replay::check_any_stream;

#[cfg(test)]
#[global_allocator]
static ALLOCATOR: kvorum_runtime::meter::Metered<std::alloc::System> =
    kvorum_runtime::meter::Metered(std::alloc::System);
