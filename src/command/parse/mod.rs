//! Parsers for the words of a request.

pub mod float80;
pub mod glob;
pub mod number;
