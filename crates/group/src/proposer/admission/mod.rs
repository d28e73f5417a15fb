//! Decides which of the collected writes the next entry may hold, by the nodes' memory and disk space.
//!
//! `admit` has the state and the entry points. `fitting` ends the entry where the credit ends, `waiting` keeps the
//! writes for which there is no memory yet, and `eviction` adds the evictions that keep the data within `maxmemory` and
//! the capacity. `whole` admits large transactions.

mod admit;
mod eviction;
mod fitting;
#[cfg(test)]
mod test_node;
mod waiting;
mod whole;

pub use admit::Admission;
pub use fitting::fitting_behind;
pub use waiting::SMALL_WRITE_BYTES_MAX;
