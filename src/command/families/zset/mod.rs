//! Sorted set commands.

use crate::command::spec::Family;

pub const FAMILY: Family = Family { docs: include_str!("docs.txt"), blocks: &[] };
