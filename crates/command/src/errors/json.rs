//! The error replies of the JSON commands.

use kvorum_keyspace::types::json::TextError;

#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
pub enum JsonError {
    #[error(transparent)]
    Text(#[from] TextError),
    #[error("Existing key has wrong Redis type")]
    KeyType,
    #[error("ERR could not perform this operation on a key that doesn't exist")]
    NoKey,
    #[error("ERR new objects must be created at the root")]
    NotRoot,
    #[error("ERR Error occurred on position {position} of the path, expected one of the following: {expected}")]
    PathSyntax { position: usize, expected: &'static str },
    #[error("ERR Path does not exist")]
    NoPath,
    #[error("ERR Path does not exist or {0}")]
    NoPathOr(&'static str),
    #[error("WRONGTYPE wrong type of path value - expected {0}")]
    Expected(&'static str),
    #[error("Err wrong static path")]
    NotDefinite,
    #[error("ERR array index out of range")]
    SetIndex,
    #[error("ERR index out of bounds")]
    InsertIndex,
    #[error("bad input number")]
    Operand,
    #[error("ERR numeric overflow")]
    Overflow,
    #[error("ERR result is not a number")]
    NotFinite,
    #[error("ERR invalid FPHA type")]
    FloatType,
    #[error("ERR value out of range for the FPHA type")]
    FloatRange,
    #[error("ERR wrong format")]
    InputFormat,
    #[error("ERR wrong reply format")]
    ReplyFormat,
    #[error("ERR FORMAT argument is not supported on RESP2")]
    FormatInResp2,
    #[error("ERR recursion limit exceeded")]
    TooDeep,
    /// Our own: a limit and its unit.
    #[error("ERR the path exceeds the limit of {0} {1}")]
    PathLimit(usize, &'static str),
    /// Our own: what is wrong with the pattern.
    #[error("ERR invalid regular expression: {0}")]
    Pattern(String),
    /// Our own.
    #[error("ERR the command would take too much work on this JSON document; use a narrower path")]
    TooMuchWork,
    /// Our own.
    #[error("ERR the reply would be far larger than its document, and above maxmemory-clients")]
    ReplyTooLarge,
    /// Our own.
    #[error("OOM the node has no memory left for this reply")]
    NoMemory,
}
