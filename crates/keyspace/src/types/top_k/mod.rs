//! A top-k sketch: HeavyKeeper (Gong and others, 2018). Rows of *cells* count the items, and a heap names the k items
//! with the highest counts. Hashes, positions and the heap's order are Redis's, so sketches move between the two.

mod cell;
mod dimensions;
mod sketch;
#[cfg(test)]
mod tests;

pub(crate) use cell::fingerprint_of;
pub use dimensions::{CELL_COUNT_MAX, DEPTH_MAX, Dimensions, K_MAX};
pub(crate) use sketch::Leader;
pub use sketch::TopK;
