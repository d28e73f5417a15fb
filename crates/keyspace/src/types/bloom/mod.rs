//! A scalable Bloom filter: a stack of *layers*, each a plain Bloom filter. When the newest layer is full, a larger one
//! with half its error rate is added. Sizes, hashes and bit positions are Redis's, so filters move between the two.

mod filter;
mod layer;

pub use filter::{BloomFilter, FILTER_BYTES_MAX, Growth, LAYER_COUNT_MAX, Refusal};
pub use layer::{HASH_COUNT_MAX, Layer};
