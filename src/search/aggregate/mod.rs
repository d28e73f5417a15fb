//! `FT.AGGREGATE`: the stages that the origin runs over the rows of a search.

mod error;

pub(crate) use error::AggregateError;
