//! The errors of `FT.AGGREGATE`'s stages and expressions. Each is displayed as its reply, without the minus sign.

#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
pub(crate) enum AggregateError {
    #[error("Unknown argument `{0}` for FT.AGGREGATE")]
    UnknownArgument(String),
    #[error("Bad arguments for {option}: expected {expected}")]
    BadArguments { option: &'static str, expected: &'static str },
    #[error("{0} is not supported in FT.AGGREGATE")]
    Unsupported(String),
    #[error("Aggregation exceeds the limit of {max} {what}")]
    Limit { what: &'static str, max: usize },
}
