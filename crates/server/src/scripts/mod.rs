//! What a node knows about scripts and functions beside their cache, which is in the crate `script`.
//!
//! `functions` finds a function by its name, `running` lists the scripts that KILL can stop, and `flushes` remembers
//! the latest SCRIPT FLUSH of any node.

mod flushes;
mod functions;
mod running;

pub use flushes::{FlushStamp, ScriptFlushes};
pub use functions::{Functions, flags_of, to_stored};
pub use running::{RunningFunction, RunningScript, RunningScripts, ScriptKind};
