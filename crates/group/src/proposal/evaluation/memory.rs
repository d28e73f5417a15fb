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
//! § Until a request's size is known, a cache evicts at most a third of its keys for it, so that a script that goes on
//! without end does not empty the cache. A request that outgrows that third gets a *sizing* try, which drops each op
//! once it has run and so takes about a third of the memory. If that try finishes, and the whole request can fit, the
//! cache evicts for the known size.
//!
//! § The meter decides whether and when a request is logged, never what a logged op does.

use kvorum_command::{Copies, NeededStubs, Outline, Precision, op};
use kvorum_keyspace::{NotOwned, Picked};
use kvorum_runtime::ledger::MeteredReservation;

use crate::credit::{copying_bytes, needed_bytes};
use crate::proposal::evaluation::Evaluation;
use crate::proposal::memory_wait::Lack;

/// Limit on the work of one write in a brief evaluation, in the unit of `op::extra_bytes_max`.
const BRIEF_WORK_BYTES_MAX: usize = 4 << 20;
/// Up to this size of the scratch copy, a write's copies of shared values are not computed: they cannot exceed the
/// slack in its bound.
const SMALL_SCRATCH_BYTES_MAX: u64 = 256 << 10;

/// A request of unknown size may wait for this share of the memory that evictions could free. It is a little below a
/// third, because the evictions cause fragmentation, for which a few more keys are evicted.
const UNKNOWN_PERCENT: u64 = 30;
/// The same on a node that evicts nothing, where waiting costs no keys. Much more could never be free, and a request
/// that is too large would be refused only at its deadline.
const UNKNOWN_STORE_PERCENT: u64 = 60;
/// An evaluation holds what a request writes this many times: on the scratch copy, in its ops, and in their entry.
const WRITTEN_COPIES: u64 = 3;
/// A script that stores its arguments holds them this many times more: in its heap, in the command that it calls, and
/// as the garbage of its previous try. The fourth is a margin, since the measured need is a little above those three.
const SCRIPT_COPIES: u64 = 4;
/// A request of known size that lacks memory waits for that size and `1 / MARGIN_PART` more, for fragmentation.
const MARGIN_PART: u64 = 16;

/// What is known of the memory that the chunk under way needs.
#[derive(Debug, Default)]
pub(super) struct Need {
    /// The memory that the chunk's requests hold themselves.
    request_bytes: u64,
    /// The part of that which scripts have taken as arguments so far.
    script_bytes: u64,
    /// What the last try has lacked.
    earlier: Lack,
    /// What this try has lacked.
    lack: Option<Lack>,
    /// The size of the ops that a sizing try has dropped.
    pub dropped_bytes: usize,
}

/// Why a request was refused. Sending it again would not help.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Refusal {
    /// Its entry would never fit on the group's nodes.
    TooLarge,
    /// This node has no free memory for the request's evaluation, and will not evict for it.
    Shortage,
}

/// The peak of a script that stores its arguments of `bytes`, with the request itself.
pub fn script_peak_bytes(bytes: u64) -> u64 {
    (1 + WRITTEN_COPIES + SCRIPT_COPIES) * bytes
}

impl Evaluation<'_> {
    /// Call this before a script is given arguments of `bytes`.
    pub fn note_script_arguments(&mut self, bytes: u64) {
        self.need.script_bytes += bytes;
    }

    /// Whether the writes so far have used up the memory that `maxmemory` leaves them.
    pub fn is_out_of_memory(&self) -> bool {
        self.growth_bytes() > self.allowance.request_bytes
    }

    /// Takes the reason why the request was refused, if it was. Call this after a command has failed.
    pub fn take_refusal(&mut self) -> Option<Refusal> {
        self.refusal.take()
    }

    /// Begins a request. `may_plan` says that the request could be logged without an evaluation. If such a request
    /// finds no memory, its evaluation ends so that it can be planned instead.
    pub fn begin_request(&mut self, may_plan: bool) {
        (self.may_plan, self.reservation.is_freeing) = (may_plan, false);
    }

    /// Whether a request of this chunk has ended in order to be planned.
    pub fn needs_plan(&self) -> bool {
        self.needs_plan
    }

    pub fn reservation(&mut self) -> &mut MeteredReservation {
        &mut self.reservation
    }

    /// Begins a try of a chunk whose requests hold `request_bytes`.
    pub(crate) fn begin_try(&mut self, request_bytes: u64, earlier: Lack) {
        self.need = Need { request_bytes, earlier, ..Need::default() };
        self.fitting.is_sizing = earlier.needs_sizing;
    }

    /// Takes what the chunk has to wait for before its next try.
    pub(crate) fn take_lack(&mut self) -> Option<Lack> {
        self.need.lack.take()
    }

    /// Call this when a request has run to its end. Fails if that was a sizing try, and the request has to be
    /// discarded.
    pub fn end_request(&mut self) -> Result<(), NotOwned> {
        if self.need.dropped_bytes == 0 {
            return Ok(());
        }
        let own_bytes = self.reservation.used_bytes() + (WRITTEN_COPIES - 1) * self.need.dropped_bytes as u64;
        let bytes = own_bytes.max(needed_bytes(self.fitting.worst_case));
        self.fitting.is_sizing = false;
        if !self.awaits(bytes, bytes) {
            self.refusal = Some(Refusal::TooLarge);
        }
        Err(NotOwned)
    }

    /// Call this when `bytes` of memory were not enough for the request. Returns true if the request overruns and will
    /// wait until more is free.
    pub fn awaits_more_than(&mut self, bytes: u64) -> bool {
        self.awaits(bytes, 0)
    }

    /// Like [`Self::awaits_more_than`], for a reply and its copy, whose size is known. § They may take half of the
    /// memory that evictions could free, which leaves room for the value that the reply is made from.
    pub fn awaits_for_reply(&mut self, bytes: u64) -> bool {
        bytes <= self.fitting.headroom.hoped_bytes() / 2 && self.awaits(bytes, bytes)
    }

    /// `known_bytes` is the part of `bytes` that does not depend on how long the request goes on.
    fn awaits(&mut self, bytes: u64, known_bytes: u64) -> bool {
        let Need { request_bytes, script_bytes, earlier, .. } = self.need;
        let hoped_bytes = self.fitting.headroom.hoped_bytes();
        let possible_bytes = hoped_bytes.saturating_sub(request_bytes);
        // A request is expected to write what it brings, if that can fit.
        let brought_bytes = WRITTEN_COPIES * request_bytes + SCRIPT_COPIES * script_bytes;
        let brought_bytes = Some(brought_bytes).filter(|bytes| *bytes <= possible_bytes);
        // Otherwise the keys that were evicted for the connection's two copies count towards the request's share.
        let spent_bytes = if brought_bytes.is_some() { 0 } else { 2 * request_bytes };
        let unknown_bytes = if self.may_evict() {
            (hoped_bytes / 100 * UNKNOWN_PERCENT).saturating_sub(spent_bytes)
        } else {
            hoped_bytes / 100 * UNKNOWN_STORE_PERCENT
        };
        let known_bytes = known_bytes.max(earlier.known_bytes).max(brought_bytes.unwrap_or(0));
        let bytes_max = (unknown_bytes + known_bytes).min(possible_bytes);
        let (is_sizing, is_freeing) = (self.fitting.is_sizing, self.reservation.is_freeing);
        let may_size = self.may_evict() && self.logged_bytes() > 0 && !earlier.is_sized;
        let lack = if bytes <= bytes_max {
            // The request may go on to need more. Doubling the unknown part bounds how often it is evaluated.
            let bytes = (bytes + bytes.saturating_sub(known_bytes).max(bytes / MARGIN_PART)).min(bytes_max);
            Lack { bytes, known_bytes: known_bytes.min(bytes), needs_sizing: is_sizing, is_freeing, ..earlier }
        } else if may_size && !is_sizing {
            Lack { bytes: bytes_max, needs_sizing: true, is_sized: true, is_freeing, ..earlier }
        } else {
            return false;
        };
        self.need.lack = Some(lack);
        self.has_overrun = true;
        true
    }

    /// Only a limit on the data makes the node evict.
    fn may_evict(&self) -> bool {
        self.allowance.entry_bytes < u64::MAX
    }

    /// In a sizing try, takes the op at `start` out of the entry. It stays counted.
    #[inline]
    pub(super) fn drop_op_if_sizing(&mut self, start: usize) {
        if self.fitting.is_sizing {
            self.need.dropped_bytes += self.chunk.ops.len() - start;
            self.chunk.ops.truncate(start);
        }
    }

    /// Extends the metered reservation before a step that allocates at most `bytes`. Fails if the memory is not
    /// available.
    #[inline]
    pub(super) fn reserve(&mut self, bytes: u64) -> Result<(), NotOwned> {
        if self.has_capacity_for(bytes) { Ok(()) } else { Err(self.note_shortage(bytes)) }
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
    fn note_shortage(&mut self, step_bytes: u64) -> NotOwned {
        if self.is_brief {
            self.has_overrun = true;
        } else if self.may_plan {
            // Apply changes the values in place, and needs no scratch copy.
            self.needs_plan = true;
        } else if !self.awaits(self.reservation.needed_bytes(), self.known_part(step_bytes)) {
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
        self.has_overrun |= self.is_brief;
        if let Some(lacked) = self.fitting.lacked.take().filter(|_| !self.is_brief) {
            let bytes = needed_bytes(lacked);
            let step_bytes = bytes.saturating_sub(needed_bytes(self.fitting.worst_case));
            self.awaits(bytes, if self.may_evict() { self.known_part(step_bytes) } else { bytes });
        }
        self.refusal = (!self.has_overrun).then_some(Refusal::TooLarge);
        Err(NotOwned)
    }

    /// A step's own bound counts as known if it is the larger part of what the request needs so far. A request that
    /// repeats such a step soon has more behind it.
    fn known_part(&self, step_bytes: u64) -> u64 {
        if step_bytes > self.reservation.used_bytes() { step_bytes } else { 0 }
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
