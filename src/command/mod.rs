//! Commands as rows of one table: what they are called and may do, and the functions that plan, apply and read them.
//!
//! `plan` checks a request and encodes it as an op; `apply` carries an op out on every replica; `read` answers from one
//! bucket. § `plan` never reads the keyspace: what it saw could be gone when the op applies, so conditions are decided
//! at apply. § `apply` is deterministic and reads no clock: times in ops are absolute, and a key due at the entry's stamp
//! counts as absent. Nothing here is async, reads a clock, a socket or a file.

mod errors;
mod families;
mod introspection;
pub mod op;
mod parse;
mod rows;
mod spec;
pub mod table;

pub use errors::WireError;
pub use families::generic::expiry::plan_expire_due;
pub use families::string::lcs::LcsJob;
pub use introspection::command::reply as command_reply;
pub use introspection::help::reply as help_reply;
pub use op::{Apply, OpCode};
pub use parse::glob::{STEPS_MAX as GLOB_STEPS_MAX, matches as glob_matches};
pub use parse::number::{IntegerText, integer_argument, parse_integer};
pub use spec::key_positions::{key_positions, key_slot_of};
pub use spec::node_command::{
    ClientCommand, ClusterChange, ClusterCommand, ClusterMigration, ClusterSlots, CommandCommand, ConfigCommand,
    LatencyCommand, MemoryCommand, NodeCommand, SlowlogCommand,
};
pub use spec::row::{ApplyFn, Category, Flag, Group, KeyRange, PlanFn, ReadFn, ReadOutcome, Row, Run};

#[cfg(test)]
mod transcripts;
