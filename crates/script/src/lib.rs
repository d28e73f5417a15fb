//! Lua 5.1 for scripts and functions: the script cache, a pool of sandboxed interpreters, and the `redis` API.
//!
//! This crate knows no command. A script reaches the data only through the [`Host`] that its caller passes to
//! [`Scripts::run`], and the host decides when a script has run too long. The engine reads a clock only for
//! `os.clock` and to limit the compiler, which has no host.
//!
//! | Files | Hold |
//! |---|---|
//! | `scripts`, `cache` | the entry points, the pool and the script cache |
//! | `program`, `shebang`, `register` | scripts, libraries and their flags |
//! | `interpreter`, `compile` | one Lua state and the programs that it has compiled |
//! | `bridge`, `lend`, `failure` | how a running script reaches its host, is stopped, and reports errors |
//! | `stack`, `builder` | reading and making Lua values without mlua, for the hot paths |
//! | `api`, `to_lua`, `to_reply` | `redis.*` and the conversions between RESP and Lua |
//! | `sandbox`, `strings`, `pattern`, `random` | the globals, and replacements for parts of Lua's standard library |
//! | `libraries` | `cjson`, `cmsgpack`, `struct` and `bit` |

mod api;
mod bridge;
mod builder;
mod cache;
mod compile;
mod error;
mod failure;
mod host;
mod interpreter;
mod lend;
mod libraries;
mod pattern;
mod program;
mod random;
mod register;
mod sandbox;
mod scripts;
mod shebang;
mod stack;
mod strings;
#[cfg(test)]
mod tests;
mod to_lua;
mod to_reply;

pub use cache::Origin;
pub use error::ScriptError;
pub use host::{Host, Limits, Permission, Stop};
#[cfg(fuzzing)]
pub use libraries::fuzzing;
pub use program::{Flags, FunctionInfo, Library, Program, Script};
pub use scripts::{Figures, Scripts};
pub use shebang::{library_name, script_flags};
