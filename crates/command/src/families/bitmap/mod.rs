//! Commands that treat a string as an array of bits. Bit 0 is the most significant bit of the first byte, and bits
//! beyond the string's end are zero.

mod bitfield;
mod bitop;
mod field;
mod search;
mod single;

use crate::spec::Family;

pub const FAMILY: Family = Family {
    docs: include_str!("docs.txt"),
    blocks: &[single::commands, search::commands, bitop::commands, bitfield::commands],
};
