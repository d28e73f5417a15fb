//! Replays the commands that Redis writes for its replicas and into its append-only file, which have the same form.
//!
//! `reader` cuts the bytes into commands and transactions, `writes` turns those into ops, `libraries` follows
//! FUNCTION, and `indexes` follows FT.CREATE and its relatives. `json` translates the writes of other JSON modules.
//! `leftovers` removes the options that no client may send, and `share` divides commands among groups.
//! § The ops are right only for a keyspace whose expiry is suspended, and a command is never skipped for being unknown.

mod error;
#[cfg(any(test, fuzzing))]
mod fuzzing;
mod indexes;
mod json;
mod leftovers;
mod libraries;
mod reader;
mod share;
mod writes;

pub use error::ReplayError;
#[cfg(fuzzing)]
pub use fuzzing::check_any_stream;
pub(crate) use indexes::IndexStep;
pub(crate) use json::JsonDialect;
pub use libraries::{LibraryStep, Sources};
pub use reader::CommandReader;
pub use share::Share;
pub use writes::Writes;
