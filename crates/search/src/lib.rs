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
pub use aggregate::check_expression;
pub use aggregate::{Aggregation, Hybrid, Table};
pub use content::{Content, FieldValue, JsonValue, Visitor};
pub use definition::{Definition, KeyType};
pub use encoded::EncodedPart;
pub use error::SearchError;
#[cfg(any(test, fuzzing))]
pub use fuzzing::check_query;
pub use index::Index;
pub use memory::{Allowance, Passing, Shortage, Unlimited};
pub(crate) use part::Row;
pub use part::{Budget, IndexStats, IndexingFailure, Part};
pub use prepared::Prepared;
pub use request::Request;
pub(crate) use request::RowOptions;
pub use vector::{
    Algorithm as VectorAlgorithm, Demand, Element as VectorElement, Metric as VectorMetric, Vector, VectorIndex,
    VectorSpec,
};
