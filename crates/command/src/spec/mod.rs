//! What a command is made of: its row and the line that declares it, its keys, the bytes of its op, and the views of
//! the data on which its function runs. The commands themselves are in `families/`.

mod codec;
mod cold_read;
mod declare;
mod docs;
mod facts;
mod flags;
mod job;
mod keys;
mod node_command;
mod pubsub_command;
mod read_view;
mod replies;
mod routing;
mod row;
mod sample;
mod scan;
mod sizing;
mod split;
mod syntax;
mod wait;
mod work;
mod worst_case;
mod write_view;

pub use codec::{
    ARGUMENT_BYTES_MAX, Apply, BODY_BYTES_MAX, DamagedBody, HEADER_BYTES, KEY_BYTES_MAX, Op, OpCode, OpHeader,
    OpReader, OpWriter, STRING_BYTES_MAX, argument_ranges, encode, plan_arguments, refuse,
};
pub(crate) use cold_read::ColdRead;
pub use declare::{Declaration, Family};
pub(crate) use declare::{clause, commands};
pub use docs::{DocsLine, Group};
pub(crate) use facts::{Count, Indexed, Listing, Side, Touches, WholeValue};
pub use facts::{Mark, Plain, Timeout};
pub use flags::{Category, Flag, Tip};
pub use job::{Job, LOCKED_BYTES_MAX, Revocation, WORK_PER_BODY_BYTE};
pub use keys::{Access, KeyBegin, KeyFind, KeyFlag, KeyRange, KeySpec};
pub use node_command::{
    AclCommand, ClientCommand, ClusterChange, ClusterCommand, ClusterMigration, ClusterSlots, CommandCommand,
    ConfigCommand, FunctionCommand, HotKeysCommand, LabelCommand, LatencyCommand, MemoryCommand, NodeCommand,
    ScriptCommand, ScriptSource, SearchCommand, SlowlogCommand, TransactionCommand,
};
pub use pubsub_command::{Audience, ChannelKind, PubsubCommand, SubscriptionKind};
pub(crate) use read_view::EDIT_COPY_BYTES;
pub use read_view::{Db, ReadOutcome, ViewFn};
pub use replies::{check_reply_size, reply_or_error, reply_range, reply_value};
pub(crate) use replies::{check_scratch, push_scratch};
pub use routing::{check_reach, first_key_slot, key_positions, key_slot_of, key_slots_of, keys_of};
pub(crate) use row::RunApplier;
pub use row::{Applier, ApplyFn, Duration, PlanFn, ReadFn, Row, Run};
pub use sample::{Sample, reply_element};
pub use scan::Scan;
pub use sizing::{Effects, Precision};
pub(crate) use sizing::{Size, Sizing};
pub(crate) use split::Layout;
pub use split::{Merge, Parts, Split};
pub use syntax::{Argument, ArgumentType};
pub use wait::Wait;
pub use work::Work;
pub use worst_case::WorstCase;
pub(crate) use worst_case::{Growth, SLACK_BYTES, Scores, ScoresFn, UNBOUNDED, WorstCaseFn};
pub use write_view::{DbMut, Expiry, Occasion};
