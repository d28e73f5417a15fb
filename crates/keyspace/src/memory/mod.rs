//! Tracks the memory that keys take, and gives it back.
//!
//! `access` marks the keys that are used, `defragment` and `relocation` pack allocations into fewer pages, and
//! `graveyard` frees large values in steps.

pub mod access;
mod defragment;
mod graveyard;
mod relocation;
mod size_class;

#[cfg(debug_assertions)]
pub use access::draw_anew;
pub use access::{AccessMark, Ages, MarkSettings, Marks, Turnover};
pub use defragment::DefragmentCursor;
pub(super) use defragment::ElementCursor;
pub use graveyard::Graveyard;
pub use relocation::Relocation;
pub(super) use relocation::span_of;
pub use size_class::{ARC_BYTES, allocated};
