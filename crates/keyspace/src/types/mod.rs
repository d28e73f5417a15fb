//! Redis's collection types, each a view of a `Collection`: what its trees hold, in which order, and when a small
//! collection becomes a large one.
//!
//! § The elements' bytes are stored in snapshots, and the order and the encoding are functions of the commands alone.
//! The limits of the small encodings are constants, because replicas must agree on them.

pub mod bloom;

pub mod count_min;

pub mod cuckoo;

pub mod hash;

mod intset;

pub mod json;

pub mod list;

pub mod members;

pub mod pages;

pub mod set;

pub mod stream;

pub mod time_series;

pub mod vector_set;

pub mod t_digest;

pub mod top_k;

pub mod zset;
