//! The error replies of the count-min sketch commands. As in Redis, they start with `CMS:` in place of an error code.

use kvorum_keyspace::types::count_min::{DEPTH_MAX, SKETCH_BYTES_MAX};

#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
pub enum CountMinError {
    #[error("CMS: key does not exist")]
    NotFound,
    #[error("CMS: key already exists")]
    Exists,
    #[error("CMS: invalid {0}")]
    Invalid(&'static str),
    /// Redis's text, with our reason behind it.
    #[error("CMS: Insufficient memory to create the key: it would exceed {SKETCH_BYTES_MAX} bytes or {DEPTH_MAX} rows")]
    CannotCreate,
    #[error("CMS: Cannot parse number")]
    NotANumber,
    #[error("CMS: Number cannot be negative")]
    Negative,
    #[error("CMS: INCRBY overflow")]
    CounterOverflow,
    #[error("CMS: Number of keys must be positive")]
    NoSources,
    #[error("CMS: wrong number of keys")]
    SourceCount,
    #[error("CMS: wrong number of keys/weights")]
    WeightCount,
    #[error("CMS: width/depth is not equal")]
    OtherDimensions,
    #[error("CMS: MERGE overflow")]
    MergeOverflow,
    /// Our own.
    #[error("CMS: too many {0} for a sketch of this size; send fewer at a time")]
    TooMany(&'static str),
}
