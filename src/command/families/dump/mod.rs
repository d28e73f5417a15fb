//! DUMP and RESTORE. The format of their payloads is in `rdb/`.

mod payload;
mod rdb;

#[cfg(fuzzing)]
pub use rdb::check_round_trip as check_rdb_round_trip;

use crate::command::spec::Family;

pub const FAMILY: Family = Family { docs: include_str!("docs.txt"), blocks: &[payload::commands] };
