//! DUMP and RESTORE, and the payload of FUNCTION DUMP. The format of the payloads is in `rdb/`.

mod libraries;
mod payload;
mod rdb;

pub use libraries::{dump_libraries, open_libraries};
pub use payload::restored_bytes_min;
#[cfg(fuzzing)]
pub use rdb::check_round_trip as check_rdb_round_trip;
pub use rdb::file as rdb_file;

use crate::command::spec::Family;

pub const FAMILY: Family = Family { docs: include_str!("docs.txt"), blocks: &[payload::commands] };
