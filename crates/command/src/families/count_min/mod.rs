//! Count-min sketch commands.

mod count;
mod create;
mod merge;

use crate::spec::Family;

pub(super) const FAMILY: Family =
    Family { docs: include_str!("docs.txt"), blocks: &[create::commands, count::commands, merge::commands] };
