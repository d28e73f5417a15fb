//! The error replies of the vector set commands.

use kvorum_keyspace::types::vector_set::WEIGHT_COUNT_MAX;

#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
pub enum VectorSetError {
    #[error("ERR invalid vector specification")]
    Vector,
    /// Redis's text, with our reason behind it.
    #[error("ERR invalid vector specification: the components and their norm must be finite")]
    NotFinite,
    /// Redis's text, with our reason behind it.
    #[error("ERR invalid vector specification: REDUCE times the input dimensions must be at most {WEIGHT_COUNT_MAX}")]
    ProjectionSize,
    #[error("ERR invalid {0}")]
    Invalid(&'static str),
    #[error("ERR asked {0} mismatch with existing vector set")]
    Mismatch(&'static str),
    #[error("ERR Vector dimension mismatch - got {got} but set has {expected}")]
    Dimensions { got: usize, expected: usize },
    #[error("ERR Input dimension mismatch for projection - got {got} but projection expects {expected}")]
    InputDimensions { got: usize, expected: usize },
    #[error("ERR cannot add projection to existing set without projection")]
    NoProjection,
    #[error("ERR key does not exist")]
    NoKey,
    #[error("ERR element not found in set")]
    NoElement,
    #[error("ERR syntax error in VSIM command")]
    Syntax,
    #[error("ERR syntax error in FILTER expression near: {0}")]
    FilterSyntax(Box<str>),
    /// Our own.
    #[error("ERR the FILTER expression has more than {max} {unit}")]
    FilterSize { max: u32, unit: &'static str },
    /// Our own.
    #[error("ERR the FILTER expression is too long for a set of this size")]
    FilterWork,
    #[error("ERR COUNT value is not an integer")]
    Count,
    #[error("ERR '-' can only be used as first argument, '+' only as second")]
    RangeEnds,
}
