//! A stream: entries in the order of their ids, and the consumer groups that read them.
//!
//! `layout.rs` draws what is stored. The methods of [`Stream`] are in `entries.rs`, `figures.rs`, `groups.rs`,
//! `pending.rs`, `idle.rs` and `receipts.rs`.

mod entries;
mod figures;
mod groups;
mod id;
mod idle;
mod layout;
mod pending;
mod receipts;
#[cfg(test)]
mod tests;

pub use entries::StreamEntry;
pub use figures::{Extent, Figures};
pub use groups::{Consumer, ConsumerGroup, ConsumerNumber};
pub use id::StreamId;
pub use layout::Stream;
pub use pending::Pending;
pub use receipts::{Idempotence, Receipt};
