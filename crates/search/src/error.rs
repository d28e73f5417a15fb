//! The errors of the search engine. `Display` is the text of the reply.
//!
//! Client libraries match `Unknown index name`, `Index already exists` and the prefix `Syntax error`, so these texts
//! are protocol, and none of them starts with `ERR`.

use kvorum_protocol::byte_char;

use super::aggregate::AggregateError;
use super::memory::Shortage;
use super::vector::VectorError;

/// An error echoes at most this much of a client's word.
const ECHO_BYTES_MAX: usize = 128;

#[derive(Debug, Clone, PartialEq, thiserror::Error)]
pub enum SearchError {
    #[error("Unknown index name")]
    UnknownIndex,
    /// Libraries ask FT.INFO whether an index exists. Some look for Redis 8.8's words, and others for the older ones.
    #[error("SEARCH_INDEX_NOT_FOUND Index not found: {} (Unknown index name)", echo(.0))]
    IndexNotFound(bytes::Bytes),
    #[error("Index already exists")]
    IndexExists,
    #[error("Timeout limit was reached")]
    Timeout,
    #[error("Limit exceeded: at most {max} {what}")]
    Limit { what: &'static str, max: usize },
    /// Never sent to a client: the query is repeated with more memory. The number is an estimate.
    #[error("The results need {0} bytes")]
    NeedsMemory(usize),
    /// Never sent to a client: the query is repeated when the fields that FT.ALTER has added are filled.
    #[error("A field is still being indexed")]
    Unfilled,
    #[error("OOM a node has no memory left for the results of this query; ask for fewer rows or fields")]
    NoMemory,
    #[error("OOM index `{}` is suspended for lack of memory; delete keys, raise the limit, or drop it", echo(.0))]
    Suspended(bytes::Bytes),
    #[error("{0} is not supported")]
    Unsupported(String),
    #[error("Syntax error at offset {offset} near {near}")]
    Syntax { offset: usize, near: String },
    #[error("Syntax error: {0}")]
    InvalidQuery(&'static str),
    #[error("Unknown field at offset {offset} near {name}")]
    UnknownQueryField { offset: usize, name: String },
    #[error("Syntax error: field `{name}` is not an indexed {expected} field")]
    WrongFieldType { name: String, expected: &'static str },
    #[error("Invalid attribute {0}")]
    UnknownAttribute(String),
    #[error("No such parameter `{0}`")]
    UnknownParameter(String),
    #[error("Duplicate parameter `{0}`")]
    DuplicateParameter(String),
    #[error("Invalid value ({value}) for `{name}`")]
    InvalidValue { name: &'static str, value: String },
    #[error("Unknown argument `{0}`")]
    UnknownArgument(String),
    #[error("Bad arguments for {0}: Expected an argument, but none provided")]
    MissingArgument(&'static str),
    #[error("Bad arguments for {option}: {reason}")]
    BadArgument { option: &'static str, reason: &'static str },
    #[error("No schema found")]
    NoSchema,
    #[error("Fields arguments are missing")]
    NoFields,
    #[error("Duplicate field in schema - {0}")]
    DuplicateField(String),
    #[error("Field `{0}` does not have a type")]
    NoFieldType(String),
    #[error("Invalid field type for field `{0}`")]
    InvalidFieldType(String),
    #[error("Invalid language")]
    InvalidLanguage,
    #[error("No such field")]
    NoSuchField,
    #[error("Not a tag field")]
    NotTagField,
    #[error("Property `{0}` not loaded nor in schema")]
    UnknownProperty(String),
    #[error("Property `{0}` already exists in schema")]
    PropertyInSchema(String),
    #[error("Property `{0}` specified more than once")]
    DuplicateProperty(String),
    #[error("'ismissing' requires field '{0}' to be defined with 'INDEXMISSING'")]
    MissingNotIndexed(String),
    #[error("Use `INDEXEMPTY` in field creation in order to index and query for empty strings")]
    EmptyNotIndexed,
    #[error(transparent)]
    Vector(VectorError),
    #[error(transparent)]
    Aggregate(#[from] AggregateError),
}

impl From<VectorError> for SearchError {
    fn from(error: VectorError) -> Self {
        if matches!(error, VectorError::Timeout) { Self::Timeout } else { Self::Vector(error) }
    }
}

impl From<Shortage> for SearchError {
    fn from(_: Shortage) -> Self {
        Self::NoMemory
    }
}

/// A client's word as an error shows it: shortened, and on one line.
pub(super) fn echo(word: &[u8]) -> String {
    word.iter().take(ECHO_BYTES_MAX).map(|&byte| if byte.is_ascii_control() { ' ' } else { byte_char(byte) }).collect()
}

#[inline]
pub(super) fn check_limit(count: usize, max: usize, what: &'static str) -> Result<(), SearchError> {
    if count > max { Err(SearchError::Limit { what, max }) } else { Ok(()) }
}
