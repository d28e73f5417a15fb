//! How the proposer keeps its entries within the credit of the group's nodes (`group/credit/`). Hot path.
//!
//! § A write is logged only if its bound fits on the leader and on every follower that has made an offer, together with
//! the entries in flight. Otherwise it waits, or is answered with OOM and has not happened.
//!
//! Nearly every entry fits the credit by its quick bound. For any other the proposer waits until nothing is in flight,
//! and ends the entry before the first write that does not fit. § A quick bound can be far too high, so a write is
//! measured exactly before it is refused.
//!
//! As in Redis, a command runs if the data is within `maxmemory` before it, whatever it then adds. Growth that the size
//! of a request does not show is called *unannounced*. To bound the overshoot, an entry also ends with the op that
//! takes its unannounced growth beyond a small part of `maxmemory`.

use std::time::Duration;

use kvorum_command::op::late_sample_bytes;
use kvorum_command::{Forecast, Outline, WireError, WorstCase, can_be_measured, read_keys};
use kvorum_protocol::Reply;
use kvorum_raft::blocking;
use kvorum_runtime::ledger::{Part, Reservation, signed};
use kvorum_runtime::platform;
use smallvec::SmallVec;
use tokio::time::Instant;

use crate::credit::{Fitting, Headroom, Loan, needed_bytes};
use crate::proposal::{Allowance, Chunk, ChunkOutcome, Item, Load, Submission, Window};
use crate::proposer::admission::Admission;
use crate::proposer::admission::waiting::SMALL_WRITE_BYTES_MAX;
use crate::proposer::round::Round;

/// However full the node is, the ops before an entry's last op may add `1 / UNANNOUNCED_PART` of the limit in
/// unannounced growth. A smaller part overshoots the limit less, but divides such ops among more entries.
const UNANNOUNCED_PART: u64 = 64;
/// An entry with less unannounced growth than this does not wait for the entries in flight. A higher value lets more
/// entries overlap, but no eviction allows for their unannounced growth meanwhile.
const OVERLAPPED_BYTES_MAX: u64 = 64 << 10;
/// How far a running transaction or script may exceed `maxmemory`. Redis lets it write on without any bound. A higher
/// value lets more scripts finish on a full node, but takes the data further above the limit.
const OVERSHOOT_BYTES_MAX: u64 = 16 << 20;
/// While memory is low, writes go at the rate that would use up the free memory in this time. A longer time lets the
/// defragmenter free more before the writers have to stop, but slows them more.
const PACE_TIME: Duration = Duration::from_millis(500);
/// The proposer sleeps for pacing only once the pauses have added up to this. It also polls a loan at this interval.
/// Tokio's timer counts whole milliseconds, so a shorter sleep would be mostly rounding.
const PAUSE_MIN: Duration = Duration::from_millis(2);
/// Limit on the pause that one entry causes, and so on how long pacing delays a deletion after that entry. A lower
/// limit delays deletions less, but lets large entries outrun the pace.
const PAUSE_MAX: Duration = Duration::from_millis(50);
/// Limit on the work for one entry's late time-series samples, in bytes copied. This is about 16 ms.
const LATE_SAMPLE_BYTES_MAX: usize = 16 << 20;
/// Only one op in this many is checked for late samples, and its work is multiplied accordingly. Looking a series up
/// costs nearly as much as adding a sample to it.
const OPS_PER_LOOK: usize = 7;
/// An entry takes no further op that reads strings once it reads this many. Computing the bounds of this many strings
/// that may be cold takes a few milliseconds.
const READ_KEYS_MAX: usize = 2048;

/// The place of an op among the submissions.
#[derive(Debug, Clone, Copy)]
struct Place {
    submission: usize,
    op: usize,
}

/// A fitting for the entry that follows those in `window`.
pub fn fitting_behind(window: &Window, level: u16, headroom: Headroom) -> Fitting {
    let mut in_flight = WorstCase::default();
    let mut earlier = SmallVec::<_, 4>::new();
    window.all(|entry| {
        if let Some(Load { worst_case, effects, .. }) = &entry.load {
            in_flight = WorstCase {
                fetched_bytes: in_flight.fetched_bytes + worst_case.fetched_bytes,
                ..in_flight.then(*worst_case)
            };
            earlier.push(effects.clone());
        }
        true
    });
    Fitting::new(Forecast::new(level, earlier), headroom.behind(in_flight))
}

impl Admission {
    pub fn begin_fitting(&self, round: &Round<'_>) -> Fitting {
        fitting_behind(round.window(), self.state.present_level(), self.headroom())
    }

    /// Deducts a finished entry from the credit, extends the pause if memory is low, and returns the entry's load.
    pub fn spend(&mut self, fitting: Fitting, loan: Option<Loan>) -> Load {
        let bytes = fitting
            .worst_case
            .logged_bytes
            .saturating_add(fitting.unannounced_bytes)
            .min(fitting.worst_case.counted_bytes);
        self.evictor.memory.credit.spend(bytes + fitting.worst_case.fetched_bytes);
        if fitting.headroom.is_low {
            let part = (bytes as f64 / fitting.headroom.free_bytes().max(1) as f64).min(1.0);
            self.paced_until =
                self.paced_until.max(Some(Instant::now())).map(|from| from + PACE_TIME.mul_f64(part).min(PAUSE_MAX));
        }
        Load::new(fitting, loan)
    }

    /// Slows the writers while memory is low, so that they need not stop before the defragmenter has caught up.
    pub async fn keep_pace(&mut self) {
        let Some(until) = self.paced_until else { return };
        match until.checked_duration_since(Instant::now()) {
            Some(pause) if pause >= PAUSE_MIN => Box::pin(tokio::time::sleep(pause)).await,
            Some(_) => (),
            None => self.paced_until = None,
        }
    }

    /// Leaves in `submissions` the ops that fit. The others are deferred, wait or are refused. `None` if the leadership
    /// has ended or is being handed over.
    pub(super) async fn fit(&mut self, round: &mut Round<'_>, submissions: &mut Vec<Submission>) -> Option<Load> {
        let mut fitting = self.begin_fitting(round);
        if submissions.iter().all(|submission| fitting.try_add(submission.chunk.op_bytes(), &self.state.keyspace))
            && (fitting.unannounced_bytes == 0
                || !self.keeps_memory_limit()
                || fitting.unannounced_bytes <= self.unannounced_bytes_max().min(OVERLAPPED_BYTES_MAX))
        {
            return Some(self.spend(fitting, None));
        }
        Box::pin(self.fit_slowly(round, submissions)).await
    }

    /// Borrows `worst_case` on the group's nodes, if it exceeds the credit. The result says whether the ops may be
    /// logged, and is `None` if the leadership has ended. This node also reserves `copied_bytes`, for ops that have yet
    /// to be copied into their entry.
    pub async fn borrow(
        &self,
        round: &mut Round<'_>,
        worst_case: WorstCase,
        copied_bytes: u64,
    ) -> Option<(bool, Option<Loan>)> {
        if needed_bytes(worst_case) <= SMALL_WRITE_BYTES_MAX || self.headroom().is_within_credit(worst_case) {
            return Some((true, None));
        }
        let memory = &self.evictor.memory;
        let mut local = Reservation::new(&memory.ledger, Part::Writes);
        // A long DEL needs only its entry, which may have taken this node into its reserve.
        let needs_only_entry = WorstCase { logged_bytes: 0, ..worst_case } == WorstCase::default();
        if !needs_only_entry && !local.try_resize(worst_case.bytes() + copied_bytes) {
            return Some((false, None));
        }
        let loan = memory.credit.borrow(self.state.id, needed_bytes(worst_case), local);
        self.state.metrics.loans.increment(1);
        memory.report_due.notify_one();
        loop {
            if let Some(is_granted) = loan.is_granted() {
                return Some((is_granted, is_granted.then_some(loan)));
            }
            round.while_leading(tokio::time::sleep(PAUSE_MIN)).await?;
        }
    }

    /// How much transactions and scripts may add under `maxmemory` or a cache's capacity. Entries in flight are
    /// ignored: they add little, or the proposer has waited for them (`eviction.rs`).
    pub fn allowance(&self) -> Allowance {
        let memory = &self.evictor.memory;
        let limit_bytes = self.evictor.memory.limit_bytes();
        let reply_bytes = memory.evaluated_reply_bytes_max();
        if limit_bytes == 0 {
            return Allowance { entry_bytes: u64::MAX, request_bytes: u64::MAX, reply_bytes };
        }
        let demand = memory.demand(self.state.id, 0);
        let evictable_bytes = if demand.has_help { limit_bytes } else { demand.evictable_bytes };
        let available_bytes =
            demand.excess_bytes.min(0).unsigned_abs().saturating_add(evictable_bytes).min(limit_bytes);
        Allowance {
            entry_bytes: limit_bytes / UNANNOUNCED_PART,
            request_bytes: available_bytes.saturating_add(OVERSHOOT_BYTES_MAX),
            reply_bytes,
        }
    }

    /// § Ends the entry once its late time-series samples would take long to apply, so that other clients' writes get
    /// their turns between those of a pipeline. Each late sample causes its buckets to be aggregated again.
    pub(super) fn limit_late_samples(&self, round: &mut Round<'_>, submissions: &mut Vec<Submission>) {
        let mut bytes = 0_usize;
        let mut count = 0_usize;
        let ends_entry = |op: Outline<'_>| {
            let is_full = bytes >= LATE_SAMPLE_BYTES_MAX;
            if count.is_multiple_of(OPS_PER_LOOK) {
                bytes = bytes.saturating_add(late_sample_bytes(op, &self.state.keyspace).saturating_mul(OPS_PER_LOOK));
            }
            count += 1;
            is_full
        };
        end_entry_where(round, submissions, |chunk| chunk.follows_links, ends_entry);
    }

    /// § Ends the entry once it reads many strings. Each string is looked up here, and all may have to be fetched at
    /// once.
    pub(super) fn limit_fetches(&self, round: &mut Round<'_>, submissions: &mut Vec<Submission>) {
        let mut count = 0;
        let ends_entry = |op: Outline<'_>| {
            let before = count;
            let own = read_keys(op).count();
            count += own;
            own > 0 && before >= READ_KEYS_MAX
        };
        end_entry_where(round, submissions, |_| true, ends_entry);
    }

    fn headroom(&self) -> Headroom {
        self.evictor.memory.headroom(self.state.id)
    }

    /// Limit on an entry's unannounced growth. A node's groups decide at the same time, so each uses only its share of
    /// half of the free memory below the limit.
    fn unannounced_bytes_max(&self) -> u64 {
        let memory = &self.evictor.memory;
        let free_bytes = memory.demand(self.state.id, 0).excess_bytes.min(0).unsigned_abs().min(memory.limit_bytes());
        (free_bytes / 2 / memory.replica_count().max(1) as u64).max(memory.limit_bytes() / UNANNOUNCED_PART)
    }

    /// The slow path of `fit`, which first waits until no entry is in flight. The loop ends, because at least every
    /// second iteration returns or removes the first submission that has ops.
    async fn fit_slowly(&mut self, round: &mut Round<'_>, submissions: &mut Vec<Submission>) -> Option<Load> {
        round.await_applied().await?;
        self.evictor.memory.ledger.measure();
        let unannounced_bytes_max = if self.keeps_memory_limit() { self.unannounced_bytes_max() } else { u64::MAX };
        let mut is_alone = false;
        while let Some(first) = submissions.iter().position(|submission| submission.chunk.op_count > 0) {
            let mut fitting = self.begin_fitting(round);
            let mut ends_entry = |op| {
                is_alone
                    || fitting.unannounced_bytes > unannounced_bytes_max
                    || !fitting.try_add_lent(op, &self.state.keyspace)
            };
            let mut end = submissions.iter().enumerate().find_map(|(submission, Submission { chunk, .. })| {
                Some(Place { submission, op: Outline::all(chunk.op_bytes()).position(&mut ends_entry)? })
            });
            is_alone = end.is_some_and(|end| (end.submission, end.op) == (first, 0));
            let mut fits = true;
            if is_alone {
                (fitting, fits) = self.measure(round, submissions, first).await?;
                end = Some(Place { submission: first, op: 1 });
            }
            if fits && let (true, loan) = self.borrow(round, fitting.worst_case, 0).await? {
                end.into_iter().for_each(|end| end_entry_before(round, end, submissions));
                return Some(self.spend(fitting, loan));
            }
            // If the loan for the quick bounds of several ops was refused, the next iteration tries the first op alone.
            // An op that has failed alone waits or is refused.
            if is_alone {
                let submission = submissions.remove(first);
                let refused = match if fits { Some(fitting.worst_case) } else { fitting.lacked } {
                    Some(worst_case) => self.waiting.add(submission, worst_case),
                    None => Some(submission),
                };
                if let Some(submission) = refused {
                    self.refuse(submission);
                }
            }
            is_alone = !is_alone;
        }
        Some(Load::new(self.begin_fitting(round), None))
    }

    /// Whether the first op of the submission at `index` fits by its exact bound. § Finding that may take as long as
    /// the op, so it is done on another thread.
    async fn measure(
        &self,
        round: &Round<'_>,
        submissions: &mut Vec<Submission>,
        index: usize,
    ) -> Option<(Fitting, bool)> {
        let mut fitting = self.begin_fitting(round);
        let state = self.state.clone();
        let submission = submissions.remove(index);
        let is_long = Outline::all(submission.chunk.op_bytes()).next().is_some_and(can_be_measured);
        let ledger = self.evictor.memory.ledger.clone();
        let measure = move || {
            let op = Outline::all(submission.chunk.op_bytes()).next().expect("the chunk has an op");
            let headroom = if op.deletes_keys() { fitting.headroom.for_freeing() } else { fitting.headroom };
            fitting.headroom =
                headroom.for_built_entry(WorstCase { logged_bytes: op.body.len() as u64, ..WorstCase::default() });
            let fits = fitting.try_add_measured(op, &state.keyspace);
            // § Return the pages that measuring has used. They could otherwise cause the write's loan to be refused,
            // and the write would be measured again.
            let bytes = fitting.worst_case.bytes();
            if is_long && fits && bytes > SMALL_WRITE_BYTES_MAX && signed(bytes) > ledger.measure().free_bytes {
                platform::release_free_memory();
                ledger.measure();
            }
            (fitting, fits, submission)
        };
        // Blocking work fails only when the process is ending.
        let (fitting, fits, submission) = if is_long { blocking(measure).await.ok()? } else { measure() };
        submissions.insert(index, submission);
        Some((fitting, fits))
    }

    /// Answers the chunk's first write with OOM, and likewise the writes directly after it that would be refused as
    /// well. The other commands get empty replies, and are sent again.
    fn refuse(&self, Submission { chunk, outcome, .. }: Submission) {
        let may_wait = !chunk.memory_wait.as_ref().is_some_and(|wait| wait.has_passed());
        let headroom = if may_wait { self.headroom().hoped() } else { self.headroom() };
        let mut forecast = Forecast::new(self.state.present_level(), []);
        let mut is_misfit = |op: &Outline<'_>| {
            !can_be_measured(*op)
                && !headroom.admits(*op, WorstCase::default(), forecast.add(*op, &self.state.keyspace))
        };
        let mut refused_count = 1 + Outline::all(chunk.op_bytes()).skip(1).take_while(&mut is_misfit).count();
        let mut reply = Reply::new(chunk.protocol);
        let mut ends = Vec::new();
        for item in chunk.items.iter().filter(|item| item.is_answered()) {
            if matches!(item, Item::Op) && refused_count > 0 {
                WireError::NoMemoryLeft.reply(&mut reply);
                refused_count -= 1;
            } else if !reply.is_empty() {
                refused_count = 0;
            }
            ends.push(reply.len() as u32);
        }
        // The connection may be gone.
        let _ = outcome.send(ChunkOutcome::unapplied(reply.into_replies(), ends));
    }
}

/// Ends the entry before the first op for which `ends_entry` holds, among the chunks that may be divided.
fn end_entry_where(
    round: &mut Round<'_>,
    submissions: &mut Vec<Submission>,
    is_divisible: impl Fn(&Chunk) -> bool,
    mut ends_entry: impl FnMut(Outline<'_>) -> bool,
) {
    // The ops of a chunk that is replicated from a source must stay together.
    let mut divisible =
        submissions.iter().enumerate().filter(|(_, one)| is_divisible(&one.chunk) && one.chunk.fence.is_none());
    let end = divisible.find_map(|(submission, Submission { chunk, .. })| {
        Some(Place { submission, op: Outline::all(chunk.op_bytes()).position(&mut ends_entry)? })
    });
    end.into_iter().for_each(|end| end_entry_before(round, end, submissions));
}

fn end_entry_before(round: &mut Round<'_>, Place { submission, op }: Place, submissions: &mut Vec<Submission>) {
    if op > 0 {
        submissions[submission].chunk.defer_behind(op);
    }
    round.put_back(submissions.drain(submission + usize::from(op > 0)..));
}

#[cfg(test)]
mod tests {
    use kvorum_command::OpCode;

    use super::*;
    use crate::proposer::admission::test_node::{MB, TestNode};

    const OOM: &str = "-OOM command not allowed when it may need more memory than a node has left.\r\n";

    #[test]
    fn a_refusal_covers_the_first_write_and_those_directly_after_it_that_can_never_fit() {
        // Every write needs half a MiB, so only deletions fit a limit of a quarter. The last column is the number of
        // OOM replies up to each command. A command that adds none is sent again.
        let set = OpCode::SET;
        let del = OpCode::DEL;
        let append = OpCode::APPEND;
        for (case, limit_bytes, codes, oom_counts) in [
            ("later writes may fit", 1024 * MB, [set, set, set], [1, 1, 1]),
            ("no write can fit", MB / 4, [set, set, set], [1, 2, 3]),
            ("a deletion ends the refusal", MB / 4, [set, del, set], [1, 1, 1]),
            ("a write that can be measured ends the refusal", MB / 4, [set, set, append], [1, 2, 2]),
        ] {
            let mut node = TestNode::new(limit_bytes, "noeviction");
            let submission = node.submission(&codes);
            node.admission.refuse(submission);
            let Ok(ChunkOutcome::Replied { replies, ends, .. }) = node.outcomes[0].try_recv() else {
                panic!("{case}: the chunk has no replies");
            };
            assert_eq!(ends, oom_counts.map(|count: usize| (count * OOM.len()) as u32), "{case}");
            assert_eq!(String::from_utf8_lossy(replies.bytes()), OOM.repeat(oom_counts[2]), "{case}");
        }
    }

    #[tokio::test(start_paused = true)]
    async fn while_memory_is_low_each_entry_adds_a_limited_pause_for_its_part_of_the_free_memory() {
        // Memory is low below 44 MiB. An entry that takes a sixteenth of the free memory pauses for 500 / 16 ms.
        for (case, free_bytes, entries_bytes, pause_us) in [
            ("memory is not low", 64 * MB, vec![2 * MB], None),
            ("one entry", 32 * MB, vec![2 * MB], Some(31_250)),
            ("pauses add up", 32 * MB, vec![2 * MB, 2 * MB], Some(62_500)),
            ("a large entry", 32 * MB, vec![16 * MB], Some(50_000)),
            ("nothing is free", 0, vec![1000], Some(50_000)),
        ] {
            let mut node = TestNode::store();
            node.leave_free(free_bytes);
            let admission = &mut node.admission;
            for bytes in entries_bytes {
                let forecast = Forecast::new(admission.state.present_level(), []);
                let mut fitting = Fitting::new(forecast, admission.headroom());
                fitting.worst_case = WorstCase { logged_bytes: bytes, ..WorstCase::keeping(bytes) };
                admission.spend(fitting, None);
            }
            let expected = pause_us.map(|us| Instant::now() + Duration::from_micros(us));
            assert_eq!(admission.paced_until, expected, "{case}");
        }
    }
}
