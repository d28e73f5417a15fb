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

use kvorum_command::{Copies, NeededStubs, Outline, Precision, WorstCase, op};
use kvorum_keyspace::Picked;
use kvorum_runtime::ledger::MeteredReservation;

use crate::credit::{Fitting, copying_bytes, needed_bytes};
use crate::proposal::evaluation::{Allowance, Evaluation, Halt};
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

/// What the evaluation may take, here and on the group's other nodes.
#[derive(Debug)]
pub(super) struct Memory<'a> {
    pub allowance: Allowance,
    /// The bounds of the entry's ops, against what the group's nodes can hold.
    pub fitting: &'a mut Fitting,
    /// The bound of the ops that belong to finished requests.
    pub kept_worst_case: WorstCase,
    pub reservation: MeteredReservation,
    pub need: Need,
    /// The request under way could be planned: logged as ops without an evaluation.
    may_plan: bool,
}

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

impl<'a> Memory<'a> {
    pub fn new(allowance: Allowance, fitting: &'a mut Fitting, reservation: MeteredReservation) -> Self {
        let kept_worst_case = fitting.worst_case;
        Self { allowance, fitting, kept_worst_case, reservation, need: Need::default(), may_plan: false }
    }
}

/// The peak of a script that stores its arguments of `bytes`, with the request itself.
pub fn script_peak_bytes(bytes: u64) -> u64 {
    (1 + WRITTEN_COPIES + SCRIPT_COPIES) * bytes
}

impl Evaluation<'_> {
    /// Call this before a script is given arguments of `bytes`.
    pub fn note_script_arguments(&mut self, bytes: u64) {
        self.memory.need.script_bytes += bytes;
    }

    /// Whether the writes so far have used up the memory that `maxmemory` leaves them.
    pub fn is_out_of_memory(&self) -> bool {
        self.growth_bytes() > self.memory.allowance.request_bytes
    }

    /// Begins a request. `may_plan` says that the request could be logged without an evaluation. If such a request
    /// finds no memory, its evaluation ends so that it can be planned instead.
    pub fn begin_request(&mut self, may_plan: bool) {
        self.memory.may_plan = may_plan;
        self.memory.reservation.is_freeing = false;
    }

    pub fn reservation(&mut self) -> &mut MeteredReservation {
        &mut self.memory.reservation
    }

    /// Begins a try of a chunk whose requests hold `request_bytes`.
    pub(crate) fn begin_try(&mut self, request_bytes: u64, earlier: Lack) {
        self.memory.need = Need { request_bytes, earlier, ..Need::default() };
        self.memory.fitting.is_sizing = earlier.needs_sizing;
    }

    /// Takes what the chunk has to wait for before its next try.
    pub(crate) fn take_lack(&mut self) -> Option<Lack> {
        self.memory.need.lack.take()
    }

    /// Call this when a request has run to its end. Fails if that was a sizing try, and the request has to be
    /// discarded.
    pub fn end_request(&mut self) -> Result<(), Halt> {
        if self.memory.need.dropped_bytes == 0 {
            return Ok(());
        }
        let own_bytes =
            self.memory.reservation.used_bytes() + (WRITTEN_COPIES - 1) * self.memory.need.dropped_bytes as u64;
        let bytes = own_bytes.max(needed_bytes(self.memory.fitting.worst_case));
        self.memory.fitting.is_sizing = false;
        Err(if self.awaits(bytes, bytes) { Halt::AwaitsMemory } else { Halt::TooLarge })
    }

    /// Call this when `bytes` of memory were not enough for the request. Returns true if the proposer will wait until
    /// more is free. The caller must then halt the request with [`Halt::AwaitsMemory`].
    pub fn awaits_more_than(&mut self, bytes: u64) -> bool {
        self.awaits(bytes, 0)
    }

    /// Like [`Self::awaits_more_than`], for a reply and its copy, whose size is known. § They may take half of the
    /// memory that evictions could free, which leaves room for the value that the reply is made from.
    pub fn awaits_for_reply(&mut self, bytes: u64) -> bool {
        bytes <= self.memory.fitting.headroom.hoped_bytes() / 2 && self.awaits(bytes, bytes)
    }

    /// `known_bytes` is the part of `bytes` that does not depend on how long the request goes on.
    fn awaits(&mut self, bytes: u64, known_bytes: u64) -> bool {
        let Need { request_bytes, script_bytes, earlier, .. } = self.memory.need;
        let hoped_bytes = self.memory.fitting.headroom.hoped_bytes();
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
        let is_sizing = self.memory.fitting.is_sizing;
        let is_freeing = self.memory.reservation.is_freeing;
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
        self.memory.need.lack = Some(lack);
        true
    }

    /// Only a limit on the data makes the node evict.
    fn may_evict(&self) -> bool {
        self.memory.allowance.entry_bytes < u64::MAX
    }

    /// In a sizing try, takes the op at `start` out of the entry. It stays counted.
    #[inline]
    pub(super) fn drop_op_if_sizing(&mut self, start: usize) {
        if self.memory.fitting.is_sizing {
            self.memory.need.dropped_bytes += self.writes.chunk.ops.len() - start;
            self.writes.chunk.ops.truncate(start);
        }
    }

    /// Extends the metered reservation before a step that allocates at most `bytes`. Fails if the memory is not
    /// available.
    #[inline]
    pub(super) fn reserve(&mut self, bytes: u64) -> Result<(), Halt> {
        if self.has_capacity_for(bytes) { Ok(()) } else { Err(self.note_shortage(bytes)) }
    }

    /// Checks that the op at `start` fits on the group's nodes, and reserves the memory to run it here. § Call this
    /// before the op runs on the scratch copy.
    pub(super) fn make_room_for_write(&mut self, start: usize) -> Result<(), Halt> {
        let op = self.op_at(start);
        let keyspace = self.view.scratch.keyspace();
        let stamp = self.stamp();
        let copied_bytes = match keyspace.bytes() {
            ..=SMALL_SCRATCH_BYTES_MAX => 0,
            _ => Copies::of([op], keyspace, stamp, Precision::Quick).bytes(),
        };
        let bytes = &self.writes.chunk.ops[start..];
        let work_bytes =
            || op::extra_bytes_in(bytes, keyspace).saturating_add(op::expiry_bytes(bytes, keyspace, stamp));
        if self.pace.is_brief && work_bytes() > BRIEF_WORK_BYTES_MAX {
            self.begin_long_work()?;
        }
        self.fit_write(start)?;
        self.fetch_for_write(start)?;
        let op = self.op_at(start);
        let own_bytes = self.memory.fitting.scratch_bytes(op);
        let table_bytes = self.view.scratch.table_copy_bytes(op.possible_keys(), op.header.database);
        if self.has_capacity_for(own_bytes + copied_bytes + table_bytes) {
            return Ok(());
        }
        self.begin_large_work()?;
        self.reserve(own_bytes + copying_bytes(self.view.scratch, self.op_at(start), stamp))
    }

    fn op_at(&self, start: usize) -> Outline<'_> {
        Outline::all(&self.writes.chunk.ops[start..]).next().expect("it was just encoded")
    }

    /// Tries to reserve `bytes`. § The reservation also covers one more copy of the ops, which is made when their
    /// buffer grows and when they become an entry.
    #[inline]
    fn has_capacity_for(&mut self, bytes: u64) -> bool {
        self.memory.reservation.later_bytes = self.writes.chunk.ops.len() as u64;
        self.memory.reservation.reserve(bytes).is_some()
    }

    #[cold]
    fn note_shortage(&mut self, step_bytes: u64) -> Halt {
        if self.pace.is_brief {
            Halt::TooLargeForWorker
        } else if self.memory.may_plan {
            // Apply changes the values in place, and needs no scratch copy.
            Halt::NeedsPlan
        } else if self.awaits(self.memory.reservation.needed_bytes(), self.known_part(step_bytes)) {
            Halt::AwaitsMemory
        } else {
            Halt::NoMemory
        }
    }

    /// Adds the op at `start` to the entry's bounds, or fails if it does not fit on the group's nodes. Only an
    /// evaluation on another thread may go beyond the group's credit, since the proposer then asks for a loan. A
    /// request that has to wait for memory overruns.
    fn fit_write(&mut self, start: usize) -> Result<(), Halt> {
        // § A simulation has no meter, and draws its shortages from its seed.
        #[cfg(debug_assertions)]
        if kvorum_runtime::clock::simulated::clocks().is_some()
            && !self.pace.is_brief
            && kvorum_runtime::random::draw_u64().is_multiple_of(64)
        {
            if self.memory.may_plan {
                return Err(Halt::NeedsPlan);
            } else if self.awaits_more_than(0) {
                return Err(Halt::AwaitsMemory);
            }
        }
        let op = Outline::all(&self.writes.chunk.ops[start..]).next().expect("it was just encoded");
        self.memory.fitting.limit_kept(self.view.scratch);
        if self.memory.fitting.try_add_next(op, self.view.scratch.keyspace()) {
            return Ok(());
        }
        if !self.pace.is_brief && self.memory.fitting.try_add_measured(op, self.view.scratch.keyspace()) {
            return Ok(());
        }
        let lacked = self.memory.fitting.lacked.take();
        self.begin_large_work()?;
        let bytes = needed_bytes(lacked.ok_or(Halt::TooLarge)?);
        let step_bytes = bytes.saturating_sub(needed_bytes(self.memory.fitting.worst_case));
        let known_bytes = if self.may_evict() { self.known_part(step_bytes) } else { bytes };
        Err(if self.awaits(bytes, known_bytes) { Halt::AwaitsMemory } else { Halt::TooLarge })
    }

    /// A step's own bound counts as known if it is the larger part of what the request needs so far. A request that
    /// repeats such a step soon has more behind it.
    fn known_part(&self, step_bytes: u64) -> u64 {
        if step_bytes > self.memory.reservation.used_bytes() { step_bytes } else { 0 }
    }

    /// Makes the strings of the op at `start` hot in the scratch copy. § A worker must not wait for the disk, so a
    /// brief evaluation overruns instead.
    fn fetch_for_write(&mut self, start: usize) -> Result<(), Halt> {
        if self.view.source.does_any_replica_spill() {
            let mut needed = NeededStubs::new(self.view.scratch.keyspace());
            needed.add_op(self.op_at(start));
            let stubs = needed.stubs;
            if !stubs.is_empty() {
                self.begin_long_work()?;
                self.reserve(stubs.iter().map(Picked::memory_bytes).sum())?;
                self.view.scratch.keyspace().fetch_and_make_hot(stubs);
            }
        }
        Ok(())
    }
}
