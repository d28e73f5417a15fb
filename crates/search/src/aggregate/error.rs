//! The errors of `FT.AGGREGATE`'s stages and expressions. Each is displayed as its reply, without the minus sign.

#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
pub enum AggregateError {
    #[error("Bad arguments for {option}: expected {expected}")]
    BadArguments { option: &'static str, expected: &'static str },
    #[error("Unknown or unsupported reducer `{0}`")]
    UnknownReducer(String),
    #[error("Property `{0}` not loaded nor in pipeline")]
    PropertyNotInPipeline(String),
    #[error("LOAD cannot follow GROUPBY")]
    LoadAfterGroup,
    #[error("Multiple SORTBY steps are not allowed. Sort multiple fields in a single step")]
    SecondSort,
    #[error("Unknown function name '{0}'")]
    UnknownFunction(String),
    #[error("Wrong number of arguments for function '{0}'")]
    ArgumentCount(&'static str),
    #[error("Invalid argument {position} of function '{function}': expected {expected}")]
    ArgumentType { function: &'static str, position: usize, expected: &'static str },
    #[error("Could not convert `{0}` to a number")]
    NotANumber(String),
    #[error("Property `{0}` has no value in some row; test for it with exists()")]
    NoValue(String),
    #[error("Another node has sent a partial result that does not fit the aggregation")]
    Misunderstood,
}
