//! The FILTER expressions of VSIM: `parse` compiles one, `evaluate` runs it, and `attributes` finds the fields that it
//! reads.

mod attributes;
mod evaluate;
#[cfg(any(test, fuzzing))]
mod fuzzing;
mod parse;
mod value;

pub use evaluate::Filter;
#[cfg(any(test, fuzzing))]
pub use fuzzing::check_vector_filter;
