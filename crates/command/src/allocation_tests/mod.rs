//! Compares the declared bounds of writes (`spec/peak.rs`) with what they really allocate.
//!
//! `every_write` drives each write of the table. Besides, `watch` checks every op that any test of this crate applies.

mod allocator;
mod every_write;
mod requests;
mod watch;

pub(super) use watch::Watch;
