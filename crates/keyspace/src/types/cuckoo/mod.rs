//! A scalable cuckoo filter: a stack of *layers*, each a table of buckets that hold one-byte *fingerprints* of items.
//!
//! § Hashes, the order in which buckets are tried and the order of displacement are Redis's. None of them is random, so
//! the same commands give the same bytes on every replica and in Redis.

mod filter;
mod header;
#[cfg(test)]
mod tests;
mod write;

pub use filter::{CuckooFilter, Fingerprint};
#[cfg(fuzzing)]
pub use header::HEADER_BYTES;
pub use header::{
    BUCKET_SIZES, DISPLACEMENT_COUNTS, Dimensions, EXPANSIONS, FILTER_BYTES_MAX, Header, LAYER_COUNT_MAX,
};
pub use write::{Insertion, PROBE_COUNT_MAX};
