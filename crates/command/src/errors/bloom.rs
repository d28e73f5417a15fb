//! The error replies of the Bloom filter commands. As in Redis, some have no error code.

use kvorum_keyspace::types::bloom::{FILTER_BYTES_MAX, LAYER_COUNT_MAX};

#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
pub enum BloomError {
    #[error("ERR not found")]
    NotFound,
    #[error("ERR item exists")]
    Exists,
    #[error("ERR non scaling filter is full")]
    Full,
    /// Redis's text, with our reason behind it.
    #[error("ERR problem inserting into filter: it would exceed {FILTER_BYTES_MAX} bytes or {LAYER_COUNT_MAX} layers")]
    CannotGrow,
    /// Redis's text, with our reason behind it.
    #[error("ERR could not create filter: it would exceed {FILTER_BYTES_MAX} bytes")]
    CannotCreate,
    /// Our own.
    #[error("ERR too many items for a filter with so many layers; send fewer at a time")]
    TooManyItems,
    #[error("ERR bad {0}")]
    NotANumber(&'static str),
    #[error("ERR error rate must be in the range (0.000000, 1.000000)")]
    ErrorRateRange,
    #[error("ERR {name} must be in the range [{min}, {max}]")]
    Range { name: &'static str, min: u32, max: u32 },
    #[error("ERR no expansion")]
    NoExpansion,
    #[error("Nonscaling filters cannot expand")]
    NonScalingExpansion,
    #[error("Bad {0}")]
    InsertOption(&'static str),
    #[error("Unknown argument received")]
    UnknownOption,
    #[error("Invalid information value")]
    UnknownFigure,
    #[error("ERR Second argument must be numeric")]
    Cursor,
    #[error("ERR received bad data")]
    BadChunk,
    #[error("ERR invalid offset - no link found")]
    ChunkOffset,
    #[error("ERR invalid chunk - Too big for current filter")]
    ChunkSize,
}
