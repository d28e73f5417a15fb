//! A count-min sketch: rows of counters, in each of which an item has one counter. The least of them is an upper bound
//! of the item's count. Hashes and positions are Redis's, so sketches move between the two.

mod sketch;
#[cfg(test)]
mod tests;

pub use sketch::{CountMinSketch, DEPTH_MAX, Dimensions, SKETCH_BYTES_MAX};
