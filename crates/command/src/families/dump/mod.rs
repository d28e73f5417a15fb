//! DUMP and RESTORE, and the payload of FUNCTION DUMP. The format of the payloads is in `rdb/`.

mod libraries;
mod payload;

pub use libraries::{dump_libraries, open_libraries};
pub(crate) use payload::restored_collection;

use crate::spec::Family;

pub const FAMILY: Family = Family { docs: include_str!("docs.txt"), blocks: &[payload::commands] };
