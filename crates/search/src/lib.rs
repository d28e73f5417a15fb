//! The search engine behind `FT.*`: definitions, indexes, queries, ranking and replies.
//!
//! The engine is pure: it has no clock, lock or thread, and it sees keys only through [`Content`]. An index is a
//! function of its definition and the documents that were put into it. Each group's index answers a request with a
//! [`Part`], and the node that the client asked merges the parts.

mod aggregate;
mod arguments;
mod content;
mod cost;
mod definition;
mod dictionary;
mod documents;
mod encoded;
mod error;
mod evaluate;
mod execute;
mod field;
#[cfg(any(test, fuzzing))]
mod fuzzing;
mod geo;
mod id_set;
mod index;
mod language;
mod memory;
mod order;
mod part;
mod pattern;
mod plan;
mod points;
mod prepared;
mod proximity;
mod query;
mod reply;
mod request;
mod scoring;
#[cfg(test)]
mod tests;
mod tokens;
mod vector;

#[cfg(fuzzing)]
pub(crate) use aggregate::check_expression;
pub(crate) use aggregate::{Aggregation, Table};
pub(crate) use content::{Content, FieldValue, JsonValue};
pub(crate) use definition::{Definition, KeyType};
pub(crate) use encoded::EncodedPart;
pub(crate) use error::SearchError;
#[cfg(any(test, fuzzing))]
pub(crate) use fuzzing::check_query;
pub(crate) use index::Index;
pub(crate) use memory::{Allowance, Shortage, Unlimited};
pub(crate) use part::{Budget, IndexStats, Part, Row};
pub(crate) use prepared::Prepared;
pub(crate) use request::{Request, RowOptions};
pub(crate) use vector::{
    Algorithm as VectorAlgorithm, Demand, Element as VectorElement, Metric as VectorMetric, Vector, VectorIndex,
    VectorSpec,
};
