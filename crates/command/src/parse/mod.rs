//! Parsers for the words of a request: the argument cursor, numbers, expire times and glob patterns.

mod argv;
mod double;
mod expire_time;
mod float80;
mod glob;
mod number;
mod pop;
mod ranks;

pub use argv::SHARED_VALUE_BYTES_MIN;
pub(crate) use argv::is_stored_as_slice;
pub use argv::{Argv, Keyword, stored_value};
pub use double::{double_argument, parse_double, parse_lax_double};
pub use expire_time::ExpireUnit;
pub use float80::Float80;
pub use glob::{
    STEPS_MAX as GLOB_STEPS_MAX, matches as glob_matches, matches_ignoring_case as glob_matches_ignoring_case,
    reaches_prefix as glob_reaches_prefix,
};
pub use number::{IntegerText, database_argument, integer_argument, parse_integer};
pub use pop::{MultiPop, blocking_multi_pop_keys, count_from, multi_pop_keys, pop_count};
pub use ranks::{Ranks, rank_of};
