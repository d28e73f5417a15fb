//! Tracks the memory that keys take, and gives it back.
//!
//! `access` marks the keys that are used, `defragment` and `relocation` pack allocations into fewer pages, and
//! `graveyard` frees large values in steps. `factors` has the factors that estimates of memory share.

pub mod access;
mod defragment;
mod factors;
mod graveyard;
mod relocation;
mod size_class;

#[cfg(debug_assertions)]
pub use access::draw_anew;
pub use access::{AccessMark, Ages, MarkSettings, Marks, Turnover};
pub use defragment::DefragmentCursor;
pub(super) use defragment::ElementCursor;
pub use factors::{DOUBLING_FACTOR, in_leaves};
pub use graveyard::Graveyard;
pub use relocation::Relocation;
pub(super) use relocation::span_of;
pub use size_class::{ARC_BYTES, allocated};
