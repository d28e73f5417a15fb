//! !A shortcut to the commit, for a group that has one member and keeps its log in memory. Hot path.
//!
//! § In such a group an entry is committed as soon as it is appended: the only voter has it, and no other replica can
//! be elected without that voter. So the entry is applied and answered at once. openraft's tasks need four more turns
//! to reach the same result, and take them while the reply is on its way. When openraft hands the entry over, the state
//! machine skips it.

use std::io;
use std::sync::atomic::Ordering::Relaxed;

use openraft::EntryPayload;

use crate::raft::state_machine::apply::{APPLIED_AT_ONCE, apply_entry, extra_ops_max};
use crate::raft::state_machine::group_state::GroupState;
use crate::raft::types::{Entry, LogId};

impl GroupState {
    /// Applies an entry that was just appended to a log in memory, if the append commits it and it is quick to apply.
    /// Call this on the state machine's thread.
    pub(in crate::raft) fn apply_ahead(&self, entry: &Entry) -> io::Result<()> {
        if matches!(entry.payload, EntryPayload::Normal(_))
            && self.is_next_of_sole_member(entry.log_id)
            && let Ok(_turn) = self.apply_turn.try_acquire()
            && extra_ops_max(self, entry) <= APPLIED_AT_ONCE
        {
            apply_entry(self, entry)?;
            self.ahead_count.fetch_add(1, Relaxed);
            self.entries_applied.notify_one();
        }
        Ok(())
    }

    /// Whether the entry that openraft hands over next was applied ahead.
    pub(super) fn take_ahead(&self) -> bool {
        self.ahead_count.fetch_update(Relaxed, Relaxed, |count| count.checked_sub(1)).is_ok()
    }

    /// The last entry that openraft knows to be applied. § A snapshot must not claim more, or openraft would purge
    /// entries that it has yet to hand over.
    pub(super) fn last_handed_over(&self) -> Option<LogId> {
        let ahead_count = self.ahead_count.load(Relaxed);
        self.applied_id().map(|applied| LogId::new(applied.leader_id, applied.index - ahead_count))
    }
}
