//! Count-min sketch commands. They use op codes 530 to 539.

mod count;
mod create;
mod merge;

use crate::command::spec::Family;

pub(crate) use create::reserved_bytes;

pub(super) const FAMILY: Family =
    Family { docs: include_str!("docs.txt"), blocks: &[create::commands, count::commands, merge::commands] };
