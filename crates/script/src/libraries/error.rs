//! Why a library function fails. Scripts match on these messages, so they equal Redis's wherever Redis has one.

use super::limits::{OUTPUT_BYTES_MAX, UNPACK_DEPTH_MAX, VALUES_MAX};

#[derive(Debug, thiserror::Error)]
pub enum LibraryError {
    /// The interpreter ran out of memory, or its hook stopped the script. This is passed on as it is.
    #[error(transparent)]
    Lua(#[from] mlua::Error),
    #[error("bad argument #{position} to '{function}' ({fault})")]
    Argument { function: &'static str, position: usize, fault: ArgumentFault },
    #[error("result is longer than the limit of {OUTPUT_BYTES_MAX} bytes")]
    OutputTooLong,

    #[error("Cannot serialise {0}: type not supported")]
    JsonType(&'static str),
    #[error("Cannot serialise {0}: table key must be a number or string")]
    JsonKeyType(&'static str),
    #[error("Cannot serialise number: must not be NaN or Inf")]
    JsonNotFinite,
    #[error("Cannot serialise table: excessively sparse array")]
    JsonSparseArray,
    #[error("Cannot serialise, excessive nesting ({depth})")]
    JsonEncodeDepth { depth: usize },
    #[error("Found too many nested data structures ({depth}) at character {character}")]
    JsonDecodeDepth { depth: usize, character: usize },
    #[error("Expected {expected} but found {found} at character {character}")]
    JsonSyntax { expected: &'static str, found: &'static str, character: usize },
    #[error("JSON parser does not support UTF-16 or UTF-32")]
    JsonWideEncoding,

    #[error("Missing bytes in input.")]
    MsgpackTruncated,
    #[error("Bad data format in input.")]
    MsgpackType,
    #[error("table index is {0}")]
    MsgpackKey(&'static str),
    #[error("stack overflow (input is nested deeper than the limit of {UNPACK_DEPTH_MAX})")]
    MsgpackDepth,
    #[error("stack overflow (too many return values at once; use unpack_one or unpack_limit instead.)")]
    MsgpackTooManyValues,
    #[error("Invalid request to unpack with offset of {offset} and limit of {limit}.")]
    MsgpackNegativeRange { offset: i64, limit: i64 },
    #[error("Start offset {offset} greater than input length {length}.")]
    MsgpackOffset { offset: usize, length: usize },

    #[error("integral size overflow")]
    StructSizeOverflow,
    #[error("integral size {size} is larger than limit of {limit}")]
    StructIntegerSize { size: usize, limit: usize },
    #[error("alignment {0} is not a power of 2")]
    StructAlignment(usize),
    #[error("format 'c0' needs a previous size")]
    StructNoPreviousSize,
    #[error("unfinished string in data")]
    StructUnfinishedString,
    #[error("stack overflow (too many results)")]
    StructTooManyValues,
}

impl From<LibraryError> for mlua::Error {
    fn from(error: LibraryError) -> Self {
        if let LibraryError::Lua(error) = error { error } else { Self::runtime(error) }
    }
}

/// What is wrong with one argument.
#[derive(Debug, thiserror::Error)]
pub enum ArgumentFault {
    #[error("{expected} expected, got {found}")]
    Type { expected: &'static str, found: &'static str },
    #[error("expected 1 argument")]
    NotExactlyOne,
    #[error("found too many arguments")]
    Surplus,
    #[error("more arguments than the limit of {VALUES_MAX}")]
    OverLimit,
    #[error("expected integer between {min} and {max}")]
    Range { min: usize, max: usize },
    #[error("invalid option '{0}'")]
    Option(String),
    #[error("MessagePack pack needs input.")]
    NothingToPack,
    #[error("invalid format option '{}'", .0.escape_ascii())]
    FormatOption(u8),
    #[error("option '{0}' has no fixed size")]
    VariableSize(&'static str),
    #[error("string too short")]
    StringTooShort,
    #[error("data string too short")]
    InputTooShort,
    #[error("offset must be 1 or greater")]
    ZeroOffset,
}
