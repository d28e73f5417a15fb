//! `FT.AGGREGATE`. Each leader runs the first stages over its matches. The origin merges those and runs the rest.
//!
//! | file | subject |
//! |---|---|
//! | `plan.rs`, `columns.rs` | the command's words, and the properties that they name |
//! | `aggregation.rs`, `fold.rs` | running the stages |
//! | `hybrid_plan.rs`, `hybrid.rs` | `FT.HYBRID`, whose stages run over the fused rows of two searches |
//! | `group.rs`, `reducer.rs` | `GROUPBY` and its reducers |
//! | `expression.rs`, `evaluate.rs`, `functions.rs`, `time.rs` | the expressions of `APPLY` and `FILTER` |
//! | `value.rs`, `table.rs` | values, rows and replies |
//! | `limits.rs`, `error.rs` | what is refused |
//! | `fuzzing.rs` | the properties that the fuzz target checks |

mod aggregation;
mod columns;
mod error;
mod evaluate;
mod expression;
#[cfg(test)]
mod expression_tests;
mod fold;
mod functions;
#[cfg(any(test, fuzzing))]
mod fuzzing;
mod group;
mod hybrid;
mod hybrid_plan;
mod limits;
mod plan;
mod reducer;
mod table;
#[cfg(test)]
mod tests;
mod time;
mod value;

pub use aggregation::Aggregation;
pub(crate) use error::AggregateError;
#[cfg(fuzzing)]
pub use fuzzing::check_expression;
pub use hybrid::Hybrid;
pub use table::Table;
