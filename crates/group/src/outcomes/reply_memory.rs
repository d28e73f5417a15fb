//! What the ledger allows a reply that cannot wait while it is built.
//!
//! A reply asks for memory in steps and fills each step at once. So no reservation is kept: the node's measured memory
//! use accounts for the reply.

use std::sync::Arc;

use kvorum_protocol::ReplyMeter;
use kvorum_runtime::ledger::{Ledger, Part, Reservation, signed};

/// A reply above this part of the free memory is not copied again as it grows.
const COPIED_PART: u64 = 32;
/// A reply grows by a sixteenth at each step. So one whose step is the working memory divided by this has an eighth of
/// that memory, which is the step by which the capacity falls.
const LARGE_STEP_PART: u64 = 128;

#[derive(Debug)]
pub enum ReplyMemory {
    /// The reply of a read or of an evaluation, which can still be an error.
    Refusable(Arc<Ledger>),
    /// The reply of a committed write. It may use what was promised to it, and a part of the reserve.
    Committed(Arc<Ledger>),
}

impl ReplyMemory {
    pub(super) fn ledger(&self) -> &Arc<Ledger> {
        let (Self::Refusable(ledger) | Self::Committed(ledger)) = self;
        ledger
    }
}

impl ReplyMeter for ReplyMemory {
    fn add(&self, bytes: usize) -> bool {
        let mut step = Reservation::new(self.ledger(), Part::Clients);
        let bytes = bytes as u64;
        if bytes >= self.ledger().working_bytes() / LARGE_STEP_PART {
            self.ledger().note_passing_use();
        }
        let has_critical_memory = || signed(bytes) <= self.ledger().measure().critical_free_bytes();
        step.try_resize(bytes) || (matches!(self, Self::Committed(_)) && has_critical_memory())
    }

    /// A buffer that doubles leaves its old copies resident for a moment, and so needs up to three times its length.
    fn capacity_for(&self, bytes: usize) -> usize {
        let balance = self.ledger().balance();
        let bytes = bytes as u64;
        let available_bytes = balance.critical_free_bytes().max(0).unsigned_abs();
        let wanted = if bytes > available_bytes / COPIED_PART { available_bytes } else { 2 * bytes };
        wanted.max(bytes) as usize
    }

    fn bytes_max(&self) -> usize {
        usize::MAX
    }
}

#[cfg(test)]
mod tests {
    use kvorum_protocol::{Protocol, Reply};

    use super::*;

    #[test]
    fn only_a_committed_reply_may_use_the_reserve_and_a_refused_reply_is_taken_back() {
        let ledger = Arc::new(Ledger::new(256 << 20, None));
        ledger.note_size(234 << 20, 0);
        let refusable = ReplyMemory::Refusable(ledger.clone());
        let committed = ReplyMemory::Committed(ledger);
        let refusable = Arc::new(refusable);
        let committed = Arc::new(committed);
        for (memory, mib, fits) in
            [(&refusable, 1, true), (&refusable, 4, false), (&committed, 4, true), (&committed, 13, false)]
        {
            let mut reply = Reply::metered(Protocol::Resp2, memory.clone());
            reply.ok();
            reply.array(1);
            reply.bulk(&vec![0; mib << 20]);
            assert_eq!((reply.end_meter(5), reply.len() > 5), (fits, fits), "{mib} MiB");
        }
    }
}
