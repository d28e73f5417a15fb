//! One row of the command table: the facts that `COMMAND` prints, and the functions that run the command.
//!
//! Rows are declared in `families/`, in the form of `declare.rs`, and looked up in `table.rs`.

use kvorum_keyspace::{Bucket, Time};
use kvorum_protocol::{Args, Reply};
use kvorum_runtime::clock::Moment;

use crate::errors::WireError;
use crate::parse::Argv;
use crate::spec::codec::{Apply, DamagedBody, OpCode, OpReader, OpWriter, plan_arguments};
use crate::spec::docs::Docs;
use crate::spec::facts::{Facts, Mark, Plain, Timeout, WholeValue};
use crate::spec::flags::{Category, Flag};
use crate::spec::keys::{KeyRange, KeySpec};
use crate::spec::node_command::NodeCommand;
use crate::spec::read_view::{ReadOutcome, ViewFn};
use crate::spec::split::Split;
use crate::spec::work::Work;
use crate::spec::worst_case::Growth;
use crate::spec::write_view::DbMut;

/// One command, one container (`OBJECT`) or one subcommand (`OBJECT ENCODING`).
#[derive(Debug)]
pub struct Row {
    /// Lower case, as `COMMAND` prints it; a subcommand carries its container: `object|encoding`.
    pub name: &'static str,
    /// Number of words, the name (and the subcommand) included; negative: at least as many.
    pub arity: i16,
    pub flags: &'static [Flag],
    pub categories: &'static [Category],
    pub keys: KeyRange,
    pub key_specs: &'static [KeySpec],
    /// Advice to cluster clients and proxies, as `COMMAND` prints it.
    pub tips: &'static [&'static str],
    pub docs: Docs,
    pub subcommands: &'static [Row],
    pub run: Run,
    /// For a command whose arguments say where its keys are: finds the error of a request in which they do not.
    pub check_keys: Option<CheckFn>,
    /// The function of a read that can take keys of several key slots.
    pub view: Option<ViewFn>,
    /// For a write with a hand-made op, which is of one bucket: the op and the function for keys of several key slots.
    pub joint: Option<(OpCode, WriteFn)>,
    /// For a command whose options can make it read keys that the request does not name: fails if such keys may lie in
    /// another key slot. The request then needs all slots, and gets this error unless the cluster has a single group.
    pub check_reach: Option<CheckFn>,
    /// The command may use keys that a time series among its keys is linked to by a compaction rule.
    pub follows_links: bool,
    /// Set if a request with keys of several groups can be split, instead of getting CROSSSLOT.
    pub split: Option<Split>,
    /// § A joint op of the command may be divided by key after it was logged, as a standby with other groups does. That
    /// is right only if what the op does to one key never depends on the data of its other keys. JSON.MSET can be
    /// split, but its op is not divisible: the op fails as a whole on one bad document, and a standby would apply its
    /// good parts.
    pub(crate) is_divisible: bool,
    /// Every write has one.
    pub(crate) growth: Option<Growth>,
    pub(crate) run_applier: Option<RunApplier>,
    pub work: Work,
    pub(crate) facts: Facts,
}

/// How a command is carried out.
#[derive(Debug, Clone, Copy)]
pub enum Run {
    /// Answered from one bucket under its read lock, or at apply when it rides along behind a write.
    Read(ReadFn),
    /// A write with an encoding of its own: `plan` checks and encodes it, and `apply` runs on every replica.
    Write { code: OpCode, plan: PlanFn, apply: ApplyFn },
    /// Answered by the server layer.
    Node(NodeCommand),
    /// A name that needs a subcommand; `table::resolve` never returns it.
    Container,
    /// A write whose arguments are logged as they came: `run` checks and applies them on every replica.
    Logged { code: OpCode, run: WriteFn, duration: Duration },
}

/// How long applying an op can take.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Duration {
    /// In proportion to the op's own size.
    Short,
    /// In proportion to its edits of a string, each of which may have to copy the piece that it falls into.
    Edits,
    /// In proportion to the stored values that the op reads.
    Long,
    /// Short with at most this many arguments, else long. The further ones ask for more than one element.
    LongBeyond(usize),
    /// Short or long, depending on its JSON paths.
    ByPath,
    /// Long if it trims a stream with DELREF or ACKED, which look at each pending entry.
    ByTrim,
    /// Long if it changes an old sample of a time series whose rules have large buckets.
    BySeries,
}

/// What applies the ops of one code.
#[derive(Debug, Clone, Copy)]
pub enum Applier {
    Planned(ApplyFn),
    Logged {
        run: WriteFn,
        duration: Duration,
    },
    /// The group itself, over all its buckets.
    Group,
}

/// What applies a run of ops that each add one element to the same key; see `op_run.rs`.
#[derive(Debug, Clone, Copy)]
pub(crate) struct RunApplier {
    /// The words that each op has behind its key.
    pub words_per_op: usize,
    pub apply: RunFn,
}

/// Takes the key and the other words of all ops, and sets each op's integer reply. An error is every op's reply.
pub(crate) type RunFn = fn(&[u8], &[&[u8]], &mut DbMut<'_, '_>, &mut [i64]) -> Result<(), WireError>;
pub type ReadFn = fn(&Args<'_>, &Bucket, Time, &mut Reply) -> ReadOutcome;
pub type PlanFn = fn(&Args<'_>, Moment, &mut OpWriter<'_>) -> Result<(), WireError>;
pub type ApplyFn = fn(&mut OpReader<'_>, &mut Apply<'_>, &mut Reply) -> Result<(), DamagedBody>;
pub type WriteFn = fn(Argv<'_>, &mut DbMut<'_, '_>, &mut Reply) -> Result<(), WireError>;
pub type CheckFn = fn(&mut Argv<'_>) -> Result<(), WireError>;

impl Run {
    /// The op code and the plan of a write; `None` for a command that logs nothing.
    pub fn plan(self) -> Option<(OpCode, PlanFn)> {
        match self {
            Self::Write { code, plan, apply: _ } => Some((code, plan)),
            Self::Logged { code, .. } => Some((code, plan_arguments)),
            Self::Read(_) | Self::Node(_) | Self::Container => None,
        }
    }
}

impl Row {
    pub fn is(&self, mark: Mark) -> bool {
        self.facts.marks.contains(&mark)
    }

    pub fn deletes_keys(&self) -> bool {
        self.is(Mark::DeletesKeys)
    }

    pub fn swaps_databases(&self) -> bool {
        self.facts.whole_value == Some(WholeValue::Swapped)
    }

    /// `None` unless the command is a plain write, at least without certain options.
    pub fn plain(&self) -> Option<Plain> {
        self.facts.plain
    }

    /// `None` unless the command may block on keys.
    pub fn timeout(&self) -> Option<Timeout> {
        self.facts.timeout
    }

    /// `None` unless the server layer answers the command.
    pub fn node_command(&self) -> Option<NodeCommand> {
        if let Run::Node(command) = self.run { Some(command) } else { None }
    }

    /// Whether `word` is the row's whole name, in any case.
    #[inline]
    pub fn is_named(&self, word: &[u8]) -> bool {
        let is_same = |(known, given): (u8, &u8)| known == given.to_ascii_lowercase();
        self.name.len() == word.len() && self.name.bytes().zip(word).all(is_same)
    }

    /// Whether a request may name more than one key.
    #[inline]
    pub fn has_several_keys(&self) -> bool {
        self.keys.first != self.keys.last || self.check_keys.is_some()
    }

    #[inline]
    pub fn has(&self, flag: Flag) -> bool {
        self.flags.contains(&flag)
    }

    pub fn is_container(&self) -> bool {
        !self.subcommands.is_empty()
    }

    /// Whether a request of `word_count` words has the right number of them.
    #[inline]
    pub fn accepts(&self, word_count: usize) -> bool {
        let least = usize::from(self.arity.unsigned_abs());
        if self.arity >= 0 { word_count == least } else { word_count >= least }
    }
}
