//! The commands, by family.

pub mod generic;
pub mod string;
