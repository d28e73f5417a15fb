//! HyperLogLog commands.
//!
//! A HyperLogLog, here called a sketch, is a string in Redis's format, so GET and SET carry it between Redis and
//! Kvorum. Clients can also damage it, so no code here trusts its bytes.

mod debug;
mod dense;
mod estimate;
mod recent;
mod registers;
mod sketch;
mod sparse;
#[cfg(test)]
mod tests;
mod usage;
mod worst_case;

use crate::spec::Family;
pub use sketch::hyperloglog_registers;

pub const FAMILY: Family = Family { docs: include_str!("docs.txt"), blocks: &[usage::commands, debug::commands] };
