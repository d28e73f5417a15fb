//! How much memory a write may allocate while it is applied, and how a row of the command table declares that bound.
//! Hot path.
//!
//! § A write that exhausts memory is in the log, so it kills every replica, and kills them again at each start. Every
//! write's row therefore states a bound, which the leader checks before it logs the write. There is no default, and
//! `command/allocation_tests` compares the bounds with real allocations.
//!
//! A bound leaves out the copies of shared values, which `command/copies.rs` bounds. Only the leader builds a whole
//! reply, and reserves its memory by the estimate in `command/listing.rs`.

use smallvec::SmallVec;

use crate::parse::Argv;
use crate::spec::sizing::Sizing;

/// Added to every bound, for the memory that any write may need briefly: new tree nodes, a larger table for its bucket,
/// a change of encoding, or a piece of a string.
pub(crate) const SLACK_BYTES: u64 = 512 << 10;
/// Stands for a write without a bound. No node has this much memory, and sums of a few such figures do not overflow.
pub(crate) const UNBOUNDED: u64 = 1 << 50;

/// How the bound of a write's memory is computed.
#[derive(Debug, Clone, Copy)]
pub(crate) enum Growth {
    /// From the request alone. Each argument is stored at most `stored` times, and the longest is copied `copied` more
    /// times.
    Request { stored: u8, copied: u8 },
    /// From the request, which holds keys and whole strings. A long string shares the memory of its log entry.
    Strings,
    /// From the request, which sets the scores of a sorted set's members. The function lists them, for the bounds of
    /// later ops that start from a member's score.
    Scores(ScoresFn),
    /// From the request, plus the elements of its first key, which the write copies one at a time.
    Element,
    /// By a function that looks at the write's keys. The function returns `None` if the request is malformed, and so
    /// changes nothing.
    Keys(WorstCaseFn),
}

pub(crate) type WorstCaseFn = fn(Argv<'_>, &mut Sizing<'_>) -> Option<WorstCase>;
/// Returns `None` if the request is malformed, and so changes nothing.
pub(crate) type ScoresFn = for<'a> fn(Argv<'a>) -> Option<Scores<'a>>;
/// Members with their scores.
pub(crate) type Scores<'a> = SmallVec<(&'a [u8], f64), 4>;

/// Upper bounds of the memory of one op, or of several ops that are applied in turn.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub struct WorstCase {
    /// Allocated, and still in use afterwards.
    pub kept_bytes: u64,
    /// Allocated in addition to `kept_bytes`, and freed before the op ends.
    pub working_bytes: u64,
    /// Shared with another value for now. A change of either value, or a restart from a snapshot, allocates these
    /// bytes.
    pub shared_bytes: u64,
    /// The growth of `used_memory`, which also counts zeros that take no memory.
    pub counted_bytes: u64,
    /// The size of the ops themselves.
    pub logged_bytes: u64,
    /// The size of the cold strings that a replica may have to fetch for this op and for the earlier ops of its entry.
    pub fetched_bytes: u64,
}

impl WorstCase {
    pub fn keeping(bytes: u64) -> Self {
        let bytes = bytes.min(UNBOUNDED);
        Self { kept_bytes: bytes, counted_bytes: bytes, ..Self::default() }
    }

    pub fn working(bytes: u64) -> Self {
        Self::default().and_working(bytes)
    }

    pub(crate) fn and_working(self, bytes: u64) -> Self {
        Self { working_bytes: self.working_bytes.saturating_add(bytes).min(UNBOUNDED), ..self }
    }

    /// The bound of two parts of one op, which may hold their working memory at the same time.
    pub(crate) fn and(self, other: Self) -> Self {
        Self { working_bytes: self.working_bytes, ..self.then(other) }.and_working(other.working_bytes)
    }

    /// The bound of this op or these ops, followed by `next`.
    #[inline]
    pub fn then(self, next: Self) -> Self {
        Self {
            kept_bytes: self.kept_bytes.saturating_add(next.kept_bytes),
            working_bytes: self.working_bytes.max(next.working_bytes),
            shared_bytes: self.shared_bytes.saturating_add(next.shared_bytes),
            counted_bytes: self.counted_bytes.saturating_add(next.counted_bytes),
            logged_bytes: self.logged_bytes + next.logged_bytes,
            fetched_bytes: self.fetched_bytes.max(next.fetched_bytes),
        }
    }

    /// The memory that applying needs, in addition to the log entry.
    pub fn bytes(self) -> u64 {
        [self.kept_bytes, self.working_bytes, self.shared_bytes, self.fetched_bytes]
            .into_iter()
            .fold(SLACK_BYTES, u64::saturating_add)
    }
}
