//! The Lua libraries that scripts expect of Redis: `cjson`, `cmsgpack`, `struct` and `bit`.
//!
//! Results and error messages are Redis's. These functions run outside the interpreter, whose limits on memory and time
//! do not see them, so each one keeps to three rules:
//!
//! * It builds strings in an `Output`, which has a limit, and never allocates by a length that it read from its input.
//! * It reports its work to a `Meter`, which lets the engine stop the script in the middle of a call.
//! * It does not recurse to a depth that a script chooses, and holds fewer values than Lua's stack has slots for.
//!
//! `limits.rs` has the numbers, and `export.rs` turns a Rust function into one that a script can call.

mod bit;
mod call;
mod error;
mod export;
#[cfg(any(test, fuzzing))]
pub mod fuzzing;
mod install;
mod json;
mod limits;
mod msgpack;
mod structs;
#[cfg(test)]
mod tests;

pub(crate) use call::type_name;
pub use install::install;
pub(crate) use json::SharedSettings;
