//! The error replies of the cuckoo filter commands. As in Redis, most have no error code.

use kvorum_keyspace::types::cuckoo::{FILTER_BYTES_MAX, LAYER_COUNT_MAX};

#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
pub enum CuckooError {
    #[error("ERR not found")]
    NotFound,
    #[error("Not found")]
    NotFoundByDel,
    #[error("Cuckoo filter was not found")]
    NotFoundByCompact,
    #[error("ERR item exists")]
    Exists,
    #[error("Filter is full")]
    Full,
    #[error("Maximum expansions reached")]
    TooManyLayers,
    /// Redis's text, with our reason behind it.
    #[error("ERR Insufficient memory: the filter would exceed {FILTER_BYTES_MAX} bytes or {LAYER_COUNT_MAX} layers")]
    CannotGrow,
    /// Redis's text, with our reason behind it.
    #[error("ERR Insufficient memory to create filter: it would exceed {FILTER_BYTES_MAX} bytes")]
    CannotCreate,
    /// Our own.
    #[error("ERR too many items for a filter that is so full or has so many layers; send fewer at a time")]
    TooManyItems,
    #[error("Bad capacity")]
    Capacity,
    #[error("Capacity must be in the range [2 * BUCKETSIZE, 1073741824]")]
    ReservedCapacityRange,
    #[error("Capacity must be in the range [cf-bucket-size * 2, 1073741824]")]
    InsertedCapacityRange,
    #[error("Couldn't parse {0}")]
    NotANumber(&'static str),
    #[error("{name}: value must be in the range [{min}, {max}]")]
    Range { name: &'static str, min: u16, max: u16 },
    #[error("Unknown argument received")]
    UnknownOption,
    #[error("Invalid position")]
    Cursor,
    #[error("Invalid header")]
    HeaderSize,
    #[error("Couldn't create filter!")]
    HeaderFigures,
    #[error("Couldn't load chunk!")]
    Chunk,
}
