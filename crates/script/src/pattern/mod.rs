//! Lua 5.1's pattern language, as section 5.4.1 of its manual defines it.
//!
//! Lua's own matcher recurses without a limit, and can backtrack for years where no hook runs. This one is a loop over
//! a bounded stack of choices, and reports its work. `syntax` reads patterns, `matcher` runs them, and `captures`
//! records the parentheses that a match has passed.

mod captures;
mod matcher;
mod syntax;

pub use captures::Capture;
pub use matcher::{Matcher, until_zero};
