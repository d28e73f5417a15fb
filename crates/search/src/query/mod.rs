//! The query language. A query is parsed against the schema, so its tree has positions of fields, normalized terms,
//! decoded vectors and no parameters.
//!
//! The dialects differ in precedence and quotes, and in that dialect 1 has no vectors and ignores unknown fields:
//!
//! | Query | Dialect 1 | Dialect 2 |
//! |---|---|---|
//! | `a b \| c (d)` | `((a b) \| c) d` | `(a b) \| (c d)` |
//! | `-a b` | `-(a b)` | `(-a) b` |
//! | `@f:a b` | `@f:(a b)` | `(@f:a) b` |
//! | `'a b'` | `a b` | `"a b"` |

mod attributes;
mod conditions;
mod parser;
mod scanner;
mod terms;
mod tree;

pub(super) use conditions::numeric_extent;
pub(super) use tree::{Dialect, Knn, Node, Proximity, Query, QueryOptions, VectorClause};
