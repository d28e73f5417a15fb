//! The small files of a node and its tools.
//!
//! `settings` reads the configuration, and `config_file` rewrites it. `flag_record`, `password_record` and
//! `password_history` remember what a node was started with. `backup_file` writes a file atomically, readable only by
//! its owner. `backup_settings` has the users and settings that a backup can carry, and `backup_indexes` its search
//! indexes. `spool` buffers on disk the data from a replication source (a Redis or a Kvorum cluster) until it is
//! applied.

mod backup_file;
mod backup_indexes;
mod backup_settings;
mod config_file;
mod flag_record;
mod password_history;
mod password_record;
mod settings;
mod spool;

pub use backup_file::{PartialFile, is_backup};
pub use backup_indexes::{INDEXES_FIELD, add_carried_indexes, indexes_field};
pub use backup_settings::{CarriedError, CarriedSettings, SETTINGS_FIELD, settings_field};
pub use config_file::{replace_contents, rewrite_settings};
pub use flag_record::FlagRecord;
pub use password_history::{PasswordHistory, acl_hash};
pub use password_record::{forget_password, had_password, record_password};
pub use settings::{
    arguments_as_text, load_proxy_settings, load_settings, read_password, settings_from_variables,
    settings_without_flags,
};
pub use spool::{BUFFER_BYTES, Spool};
