//! What a node keeps for the `FT.*` commands between requests.
//!
//! `searches` holds the permits for index changes, the statistics and the cursors of aggregates, and `rows` limits the
//! memory of results.

mod rows;
mod searches;

pub(crate) use rows::{MEMORY_WAIT_MAX, RowAllowance};
pub(crate) use searches::{Cursor, SearchFigures, Searches};
