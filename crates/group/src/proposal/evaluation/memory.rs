//! The memory of an evaluation. Hot path.
//!
//! Each write is checked twice before it runs. First, its declared bound must fit on all nodes of the group, which will
//! apply it. Second, this node reserves the memory that the write may allocate on the scratch copy, including its
//! copies of values that are shared with the source. All other memory, such as loaded keys and a script's heap, is
//! metered as it grows.
//!
//! § An evaluation never waits for memory, because it blocks the proposer, which has to propose the evictions. A
//! request that finds no memory is discarded whole. It waits in `group/proposer/admission/waiting.rs` until twice its
//! measured need is free, and then runs again.
//!
//! § The meter decides whether and when a request is logged, never what a logged op does.

use kvorum_command::{Copies, NeededStubs, Outline, Precision, WorstCase, op};
use kvorum_keyspace::{NotOwned, Picked};
use kvorum_runtime::ledger::MeteredReservation;

use crate::credit::copying_bytes;
use crate::proposal::evaluation::Evaluation;

/// Limit on the work of one write in a brief evaluation, in the unit of `op::extra_bytes_max`.
const BRIEF_WORK_BYTES_MAX: usize = 4 << 20;
/// Up to this size of the scratch copy, a write's copies of shared values are not computed: they cannot exceed the
/// slack in its bound.
const SMALL_SCRATCH_BYTES_MAX: u64 = 256 << 10;

/// Why a request was refused. Sending it again would not help.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Refusal {
    /// Its entry would never fit on the group's nodes.
    TooLarge,
    /// This node has no free memory for the request's evaluation, and will not evict for it.
    Shortage,
}

impl Evaluation<'_> {
    /// Whether the writes so far have used up the memory that `maxmemory` leaves them.
    #[doc(hidden)]
    pub fn is_out_of_memory(&self) -> bool {
        self.growth_bytes() > self.allowance.request_bytes
    }

    /// Takes the reason why the request was refused, if it was. Call this after a command has failed.
    #[doc(hidden)]
    pub fn take_refusal(&mut self) -> Option<Refusal> {
        self.refusal.take()
    }

    /// Begins a request. `may_plan` says that the request could be logged without an evaluation. If such a request
    /// finds no memory, its evaluation ends so that it can be planned instead.
    #[doc(hidden)]
    pub fn begin_request(&mut self, may_plan: bool) {
        (self.may_plan, self.reservation.is_freeing) = (may_plan, false);
    }

    /// Whether a request of this chunk has ended in order to be planned.
    #[doc(hidden)]
    pub fn needs_plan(&self) -> bool {
        self.needs_plan
    }

    #[doc(hidden)]
    pub fn reservation(&mut self) -> &mut MeteredReservation {
        &mut self.reservation
    }

    /// Call this when `bytes` of memory were not enough for the request. Returns true if the request overruns and will
    /// wait until more is free. § A request may wait for at most a third of the memory that evictions could free, so
    /// that a script that allocates without end does not empty a cache.
    #[doc(hidden)]
    pub fn awaits_more_than(&mut self, bytes: u64) -> bool {
        self.awaits(bytes, self.fitting.headroom.hoped_bytes() / 3)
    }

    /// Like [`Self::awaits_more_than`], for a reply and its copy, whose size is known. § They may take half of the
    /// memory that evictions could free, which leaves room for the value that the reply is made from.
    #[doc(hidden)]
    pub fn awaits_for_reply(&mut self, bytes: u64) -> bool {
        self.awaits(bytes, self.fitting.headroom.hoped_bytes() / 2)
    }

    fn awaits(&mut self, bytes: u64, bytes_max: u64) -> bool {
        let may_wait = bytes <= bytes_max.min(self.fitting.awaited_bytes_max);
        if may_wait {
            (self.fitting.lacked, self.has_overrun) = (Some(WorstCase::working(bytes)), true);
        }
        may_wait
    }

    /// Extends the metered reservation before a step that allocates at most `bytes`. Fails if the memory is not
    /// available.
    #[inline]
    pub(super) fn reserve(&mut self, bytes: u64) -> Result<(), NotOwned> {
        if self.has_capacity_for(bytes) { Ok(()) } else { Err(self.note_shortage()) }
    }

    /// Checks that the op at `start` fits on the group's nodes, and reserves the memory to run it here. § Call this
    /// before the op runs on the scratch copy.
    pub(super) fn make_room_for_write(&mut self, start: usize) -> Result<(), NotOwned> {
        let (op, keyspace, stamp) = (self.op_at(start), self.scratch.keyspace(), self.stamp());
        let copied_bytes = match keyspace.bytes() {
            ..=SMALL_SCRATCH_BYTES_MAX => 0,
            _ => Copies::of([op], keyspace, stamp, Precision::Quick).bytes(),
        };
        let bytes = &self.chunk.ops[start..];
        let work_bytes =
            || op::extra_bytes_in(bytes, keyspace).saturating_add(op::expiry_bytes(bytes, keyspace, stamp));
        if self.is_brief && work_bytes() > BRIEF_WORK_BYTES_MAX {
            self.begin_long_work()?;
        }
        self.fit_write(start)?;
        self.fetch_for_write(start)?;
        let op = self.op_at(start);
        let own_bytes = self.fitting.scratch_bytes(op);
        let table_bytes = self.scratch.table_copy_bytes(op.possible_keys(), op.header.database);
        if self.has_capacity_for(own_bytes + copied_bytes + table_bytes) {
            return Ok(());
        }
        self.begin_long_work()?;
        self.reserve(own_bytes + copying_bytes(self.scratch, self.op_at(start), stamp))
    }

    fn op_at(&self, start: usize) -> Outline<'_> {
        Outline::all(&self.chunk.ops[start..]).next().expect("it was just encoded")
    }

    /// Tries to reserve `bytes`. § The reservation also covers one more copy of the ops, which is made when their
    /// buffer grows and when they become an entry.
    #[inline]
    fn has_capacity_for(&mut self, bytes: u64) -> bool {
        self.reservation.later_bytes = self.chunk.ops.len() as u64;
        self.reservation.reserve(bytes).is_some()
    }

    #[cold]
    fn note_shortage(&mut self) -> NotOwned {
        if self.is_brief {
            self.has_overrun = true;
        } else if self.may_plan {
            // Apply changes the values in place, and needs no scratch copy.
            self.needs_plan = true;
        } else if !self.awaits_more_than(self.reservation.needed_bytes()) {
            self.refusal = Some(Refusal::Shortage);
        }
        NotOwned
    }

    /// Adds the op at `start` to the entry's bounds, or fails if it does not fit on the group's nodes. Only an
    /// evaluation on another thread may go beyond the group's credit, since the proposer then asks for a loan. A
    /// request that has to wait for memory overruns.
    fn fit_write(&mut self, start: usize) -> Result<(), NotOwned> {
        // § A simulation has no meter, and draws its shortages from its seed.
        #[cfg(debug_assertions)]
        if kvorum_runtime::clock::simulated::clocks().is_some()
            && !self.is_brief
            && kvorum_runtime::random::draw_u64().is_multiple_of(64)
        {
            self.needs_plan |= self.may_plan;
            if self.may_plan || self.awaits_more_than(0) {
                return Err(NotOwned);
            }
        }
        let op = Outline::all(&self.chunk.ops[start..]).next().expect("it was just encoded");
        self.fitting.limit_kept(self.scratch);
        if self.fitting.try_add_next(op, self.scratch.keyspace()) {
            return Ok(());
        }
        if !self.is_brief && self.fitting.try_add_measured(op, self.scratch.keyspace()) {
            return Ok(());
        }
        self.has_overrun |= self.is_brief || self.fitting.lacked.is_some();
        self.refusal = (!self.has_overrun).then_some(Refusal::TooLarge);
        Err(NotOwned)
    }

    /// Makes the strings of the op at `start` hot in the scratch copy. § A worker must not wait for the disk, so a
    /// brief evaluation overruns instead.
    fn fetch_for_write(&mut self, start: usize) -> Result<(), NotOwned> {
        if self.source.does_any_replica_spill() {
            let mut needed = NeededStubs::new(self.scratch.keyspace());
            needed.add_op(self.op_at(start));
            let stubs = needed.stubs;
            if !stubs.is_empty() {
                self.begin_long_work()?;
                self.reserve(stubs.iter().map(Picked::memory_bytes).sum())?;
                self.scratch.keyspace().fetch_and_make_hot(stubs);
            }
        }
        Ok(())
    }
}
