//! Redis's collection types, each a view of a `Collection`: what its trees hold, in which order, and when a small
//! collection becomes a large one.
//!
//! § The elements' bytes are stored in snapshots, and the order and the encoding are functions of the commands alone.
//! The limits of the small encodings are constants, because replicas must agree on them.

pub(crate) mod bloom;

pub(crate) mod count_min;

pub(crate) mod cuckoo;

pub mod hash;

mod intset;

pub(crate) mod json;

pub mod list;

pub mod members;

pub(crate) mod pages;

pub mod set;

pub mod stream;

pub(crate) mod time_series;

pub(crate) mod vector_set;

pub(crate) mod t_digest;

pub(crate) mod top_k;

pub mod zset;
