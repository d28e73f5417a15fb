//! JSON commands.
//!
//! | files | hold |
//! |---|---|
//! | `path`, `parser`, `select`, `compare` | JSONPath: its parts, its syntax, and what it matches |
//! | `patterns`, `automaton`, `ascii_patterns` | regular expressions |
//! | `work` | the limit on a command's work, and moving long work out of the lock |
//! | `plan` | checking all of a write's changes before the first is made |
//! | `worst_case` | bounds of the memory of writes |
//! | `render` | values as replies |
//! | `indexed` | values for search indexes |
//! | `get`, `inspect`, `set`, `merge`, `remove`, `scalars`, `arrays` | the commands |

mod arrays;
mod ascii_patterns;
mod automaton;
mod compare;
#[cfg(any(test, fuzzing))]
pub mod fuzzing;
mod get;
mod indexed;
mod inspect;
mod merge;
mod parser;
mod path;
mod patterns;
mod plan;
mod remove;
mod render;
mod scalars;
mod select;
mod set;
#[cfg(test)]
mod tests;
mod work;
mod worst_case;

use crate::spec::Family;

pub use indexed::IndexedPath;
pub use parser::PATH_BYTES_MAX;
pub use work::Extent;

pub const FAMILY: Family = Family {
    docs: include_str!("docs.txt"),
    blocks: &[
        set::commands,
        merge::commands,
        get::commands,
        remove::commands,
        scalars::commands,
        arrays::commands,
        inspect::commands,
    ],
};
