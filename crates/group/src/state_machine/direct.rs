//! The state machine's side of the direct path (`group/proposer/open_entry.rs`): applying ops before their entry is in
//! the log, and skipping that entry when openraft hands it over. Hot path.

use std::collections::VecDeque;
use std::sync::atomic::{AtomicBool, Ordering};

use kvorum_raft::{Batch, Entry, LeaderId, LogId, batch};
use openraft::EntryPayload;
use parking_lot::Mutex;

use crate::state_machine::apply::{APPLIED_AT_ONCE, EntryPlace, apply_part, extra_ops_of_batch};
use crate::state_machine::cold_keys::needed_stubs;
use crate::state_machine::group_state::GroupState;

/// Limit on the entries that are applied and not yet handed over. Beyond it, writes wait for openraft as usual.
const AHEAD_MAX: usize = 64;

#[derive(Debug, Default)]
pub(crate) struct DirectPath {
    /// The replica's log is in memory, so that an entry needs no sync.
    pub is_possible: bool,
    /// Set for good before the group gets another member.
    has_ended: AtomicBool,
    /// The applied entries that openraft has yet to hand over, each with its sequence number.
    ahead: Mutex<VecDeque<(LogId, u64)>>,
}

impl GroupState {
    /// The id that openraft will give to the next entry, if the direct path is open. Call this only while no entry is
    /// in flight on the ordinary path.
    ///
    /// § The group must never have had another member. Then no other replica can take the leadership, or even raise
    /// the term, so the proposer's entries are the only ones, and each is committed once it exists.
    pub(crate) fn next_direct_id(&self, leader: LeaderId) -> Option<LogId> {
        let direct = &self.direct;
        if !direct.is_possible || direct.has_ended.load(Ordering::SeqCst) || direct.ahead.lock().len() >= AHEAD_MAX {
            return None;
        }
        let last = self.applied_by_sole_founder().filter(|last| last.leader_id == leader)?;
        Some(LogId::new(leader, last.index + 1))
    }

    /// Shuts the direct path for good. Returns true if an entry may still be open.
    pub(crate) fn end_direct_path(&self) -> bool {
        self.direct.has_ended.store(true, Ordering::SeqCst);
        self.direct.is_possible && self.applied_by_sole_founder().is_some()
    }

    /// Applies `batch` as the ops of an entry from `place` on, and answers its chunks. Returns false, and does nothing,
    /// if that would take long, need a cold string or copy too much, or if the apply turn is taken. § So it does
    /// if the entry began before a subscriber came, because events are numbered only from an entry's start.
    pub(crate) fn apply_directly(&self, place: EntryPlace, batch: &Batch) -> bool {
        let Ok(_turn) = self.apply_turn.try_acquire() else { return false };
        let extra_ops = extra_ops_of_batch(self, batch);
        if extra_ops > APPLIED_AT_ONCE
            || self.reporter.needs_new_entry(place.log_id)
            || (self.may_lack_memory_to_copy(extra_ops) && !self.has_memory_to_copy(batch))
            || (self.keyspace.has_stubs() && !needed_stubs(&self.keyspace, batch).is_empty())
        {
            return false;
        }
        // Note the entry first, so that a snapshot never claims it.
        let mut ahead = self.direct.ahead.lock();
        if ahead.back().is_none_or(|(last, _)| *last != place.log_id) {
            // The last entry may have left the window before it was wholly applied, so check the id under the turn.
            if self.applied_id().is_none_or(|last| last.index + 1 != place.log_id.index) {
                return false;
            }
            debug_assert_eq!(place.first_op, 0, "an entry begins in its middle");
            debug_assert!(
                ahead.back().is_none_or(|(last, _)| last.index + 1 == place.log_id.index),
                "an index is skipped"
            );
            ahead.push_back((place.log_id, place.seq));
        }
        drop(ahead);
        apply_part(self, place, batch).expect("the proposer has just encoded the batch");
        self.entries_applied.notify_one();
        true
    }

    /// Whether the entry that openraft hands over was applied directly.
    pub(super) fn take_ahead(&self, entry: &Entry) -> bool {
        let Some((log_id, seq)) = self.direct.is_possible.then(|| self.direct.ahead.lock().pop_front()).flatten()
        else {
            return false;
        };
        let logged_seq = match &entry.payload {
            EntryPayload::Normal(batch) => batch::decode(batch).ok().map(|(header, _)| header.seq),
            EntryPayload::Blank | EntryPayload::Membership(_) => None,
        };
        // § With a wrong id, apply would silently skip this entry, and a later replica would skip other ops.
        assert_eq!((entry.log_id, logged_seq), (log_id, Some(seq)), "an entry was applied under another id");
        true
    }

    /// The last entry that openraft knows to be applied. § A snapshot must not claim more, or openraft would purge
    /// entries that it has yet to hand over.
    pub(crate) fn last_handed_over(&self) -> Option<LogId> {
        // Hold the lock, so that no entry is begun between the two reads.
        let ahead = self.direct.ahead.lock();
        ahead.front().map(|(first, _)| LogId::new(first.leader_id, first.index - 1)).or_else(|| self.applied_id())
    }
}
