//! Which long strings stay in the memory of their log entry, and which are copied out of it at apply. Hot path.
//!
//! An op's bound leaves out its long strings (`long_string_bytes`). § They belong to the entry's bound all the same,
//! unless the op is nearly all of its entry. That is known only when the entry is complete.

use kvorum_command::{Outline, WorstCase, long_string_bytes};
use kvorum_raft::log::READ_BYTES_MAX;

/// The other ops of an entry may come to `1 / OTHER_OPS_PART` of an op that is not copied. Its values keep those ops in
/// memory, so a larger fraction wastes more.
const OTHER_OPS_PART: u64 = 16;

/// The op that is nearly all of the entry so far, if that op has long strings.
#[derive(Debug, Clone, Copy, Default)]
pub(super) struct UncopiedOp {
    op_bytes: u64,
    string_bytes: u64,
}

/// Whether the op is nearly all of an entry that is sent alone, so that its values may be slices of that entry.
pub(crate) fn is_nearly_whole_entry(op: Outline<'_>, entry_bytes: u64) -> bool {
    UncopiedOp { op_bytes: op.body.len() as u64, string_bytes: 0 }.stays_in(entry_bytes)
}

impl UncopiedOp {
    /// Moves on to an `op` that follows the ops of `ahead`. Adds the strings that must now be copied to the op's bound.
    #[inline]
    pub fn follow(mut self, op: Outline<'_>, ahead: WorstCase, own: &mut WorstCase) -> Self {
        let next = Self { op_bytes: op.body.len() as u64, string_bytes: long_string_bytes(op) };
        let entry_bytes = ahead.logged_bytes + next.op_bytes;
        if self.string_bytes > 0 && !self.stays_in(entry_bytes) {
            own.kept_bytes += std::mem::take(&mut self).string_bytes;
        }
        if next.string_bytes > 0 && next.stays_in(entry_bytes) {
            return next;
        }
        own.kept_bytes += next.string_bytes;
        self
    }

    fn stays_in(self, entry_bytes: u64) -> bool {
        self.op_bytes >= READ_BYTES_MAX && entry_bytes - self.op_bytes <= self.op_bytes / OTHER_OPS_PART
    }
}
