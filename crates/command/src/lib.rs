//! Commands: one line of a table and one function each. `spec/declare.rs` shows the form.
//!
//! A read answers from one bucket. A write is first *planned*, which encodes it as an op for the log, and then
//! *applied* on every replica. Nothing here is async or reads a clock, a socket or a file.
//!
//! § A plan never reads the keyspace: what it saw could be gone when the op is applied, so conditions are decided at
//! apply. § Apply is deterministic: its time is the entry's stamp, and a key that is due at the stamp counts as absent.
//!
//! Each part imports only from those above it:
//!
//! | part | holds |
//! |---|---|
//! | `errors/` | every error reply |
//! | `parse/` | the argument cursor, numbers, expire times, glob patterns |
//! | `spec/` | rows and their declaration, key specifications, the op codec, the views of the data |
//! | `families/` | the commands |
//! | `table.rs` | look-up by name and by op code |
//! | `names.rs` | the names after `rename-command` |
//! | `introspection/` | COMMAND and HELP |
//! | `outline.rs` | what an op names, without applying it |
//! | `cold_keys.rs` | which stored strings an op reads |
//! | `feed.rs` | what an op is expected to give to blocked clients |
//! | `request.rs` | planning or reading a routed request |
//! | `copies.rs` | upper bounds of what ops copy of shared values |
//! | `forecast.rs` | upper bounds of the memory that ops need |
//! | `op.rs` | decoding and applying an op |
//! | `op_run.rs` | applying consecutive ops on one collection together |
//! | `growth.rs` | estimates of what a request or an op adds to `used_memory`, by its own size |
//! | `listing.rs` | how large a write's reply may be |
//! | `index_content.rs` | the values of hashes and JSON documents, for search indexes |
//! | `acl/` | ACL rules and files, and the check of a request against them |

pub mod acl;
#[cfg(test)]
mod allocation_tests;
#[cfg(debug_assertions)]
mod bound_check;
mod cold_keys;
mod copies;
#[cfg(test)]
mod earlier_tests;
mod errors;
mod families;
mod feed;
mod forecast;
mod growth;
mod index_content;
mod index_worst_case;
mod introspection;
mod listing;
mod modules;
mod names;
pub mod op;
mod op_run;
mod outline;
mod parse;
mod request;
mod spec;
pub mod table;

pub use cold_keys::{NeededStubs, read_keys};
pub use copies::Copies;
pub use errors::{
    AclError, BackupError, Denial, DenialReason, EvalError, FilterError, FunctionError, GeoError, HashError,
    HotKeysError, HyperLogLogError, IndexError, LabelError, ListError, PubsubError, SentinelError, SetError, SortError,
    SortedSetError, StreamError, StringError, TrackingError, TransactionError, WireError,
};
pub use families::{
    FoundGroups, FoundSeries, JSON_PATH_BYTES_MAX, LabelPart, LabelQuery, LabelScope, VectorGraphs, dump_libraries,
    eviction_code, hyperloglog_registers, open_libraries, plan_eviction, plan_expire_due, sort_lookup_option,
};
#[cfg(fuzzing)]
pub use families::{check_json, check_label_filter, check_vector_filter};
pub use feed::Feed;
pub use forecast::{Forecast, can_be_measured, is_amplifying, long_string_bytes, pinned_bytes, request_worst_case};
pub use growth::{grows, growth_bytes, needed_bytes, replaced_bytes};
pub use index_content::{ContentReader, check_index_path};
pub use index_worst_case::Schemas;
pub use introspection::{command_reply, command_reply_with, help_reply};
pub use listing::{is_listed_closely, listed_bytes};
pub use modules::{MODULE_VERSION, MODULES, modules_reply};
pub use names::CommandNames;
pub use op_run::OpRuns;
pub use outline::Outline;
pub use parse::{
    Argv, GLOB_STEPS_MAX, IntegerText, Keyword, database_argument, glob_matches, glob_matches_ignoring_case,
    glob_reaches_prefix, integer_argument, parse_integer,
};
pub use request::Target;
pub use spec::{
    AclCommand, Apply, ApplyFn, Audience, Category, ChannelKind, ClientCommand, ClusterChange, ClusterCommand,
    ClusterMigration, ClusterSlots, CommandCommand, ConfigCommand, Db, Effects, Flag, FunctionCommand, Group,
    HotKeysCommand, Job, KeyFlag, KeyRange, LabelCommand, LatencyCommand, Mark, MemoryCommand, Merge, NodeCommand,
    OpCode, Parts, Plain, PlanFn, Precision, PubsubCommand, ReadFn, ReadOutcome, Revocation, Row, Run, ScriptCommand,
    ScriptSource, SearchCommand, SlowlogCommand, Split, SubscriptionKind, Timeout, TransactionCommand, ViewFn, Wait,
    Work, WorstCase, check_reach, check_reply_size, first_key_slot, key_positions, key_slot_of, key_slots_of, keys_of,
};

#[cfg(test)]
mod split_tests;
#[cfg(test)]
mod transcripts;

#[cfg(test)]
#[global_allocator]
static ALLOCATOR: kvorum_runtime::meter::Metered<std::alloc::System> =
    kvorum_runtime::meter::Metered(std::alloc::System);
