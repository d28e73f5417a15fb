//! Compares the declared bounds of writes (`spec/worst_case.rs`) with what they really allocate.
//!
//! `every_write` drives each write of the table. Besides, `bound_check` checks every op that any unit test applies.

mod every_write;
mod requests;
