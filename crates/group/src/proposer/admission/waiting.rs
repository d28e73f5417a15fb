//! Holds the writes that wait for memory, so that the proposer can go on with other writes.
//!
//! § In a cache, a write waits for memory, and gets OOM only if it can never fit. Deletions and evictions overtake it,
//! since they may free the memory that it needs, and small writes overtake large ones. Each client has only one chunk
//! under way, so no client's writes are reordered.

use std::sync::Arc;
use std::time::Duration;

use kvorum_command::{Outline, WorstCase, can_be_measured, grows};
use kvorum_raft::batch::CHUNK_BYTES_MAX;
use kvorum_runtime::ledger::{POLL_INTERVAL, Part, Reservation};
use tokio::time::Instant;

use crate::credit::needed_bytes;
use crate::memory::{Account, MemoryAccounts};
use crate::proposal::Submission;

/// A write that needs more than this is *large*. Every node's working memory covers a smaller write, which therefore
/// needs no loan and no eviction, and waits without a deadline.
pub(super) const LARGE_BYTES_MIN: u64 = 4 << 20;
/// In a cache that can still evict, a large write that has waited this long counts as one that can never fit, as when
/// the address space is fragmented.
const EVICTING_WAIT_MAX: Duration = Duration::from_secs(30);
/// Replaces `EVICTING_WAIT_MAX` on a node without an eviction policy, and in a cache that has evicted all that it may.
const WAIT_MAX: Duration = Duration::from_secs(5);
/// Limit on the random pause before a large write is tried again. The pause is random so that two leaders whose loans
/// have competed for the same memory do not collide again.
const PAUSE_MS_MAX: u64 = 50;
/// The pause of a write grows by this much each time its exact bound is measured and does not fit.
const PAUSE_STEP: Duration = Duration::from_millis(100);
/// A write is refused after this many retries of its measurement. Their pauses add up to about `EVICTING_WAIT_MAX`.
const VAIN_MEASUREMENTS_MAX: u8 = 25;
/// After a large write has waited this long, this node also evicts for the copies of its entry. Most large writes get
/// their memory sooner, without those evictions.
const HELD_UP_MIN: Duration = Duration::from_millis(500);

pub struct Waiting {
    memory: Arc<MemoryAccounts>,
    account: Arc<Account>,
    /// In the order of arrival.
    writes: Vec<(Submission, Need)>,
    /// The memory that the last evaluation lacked. Its request comes back as a new submission.
    of_requests: Option<Need>,
    lacked_bytes: u64,
    looks_again: Instant,
    /// A large write has passed its deadline, so the next large write that does not fit is refused.
    is_overdue: bool,
    /// Some waiting writes were released into the current round.
    has_released: bool,
    wanted_bytes: u64,
    /// The bytes for which `want` makes this node evict.
    own_wanted_bytes: u64,
    want: Reservation,
}

#[derive(Debug, Clone, Copy)]
struct Need {
    worst_case: WorstCase,
    from: Instant,
    is_large: bool,
}

impl Waiting {
    pub fn new(memory: Arc<MemoryAccounts>, account: Arc<Account>) -> Self {
        let (want, looks_again) = (Reservation::new(&memory.ledger, Part::Writes), Instant::now());
        Self {
            memory,
            account,
            writes: Vec::new(),
            of_requests: None,
            lacked_bytes: 0,
            looks_again,
            is_overdue: false,
            has_released: false,
            wanted_bytes: 0,
            own_wanted_bytes: 0,
            want,
        }
    }

    pub fn add(&mut self, submission: Submission, worst_case: WorstCase) {
        self.writes.push((submission, Self::need(worst_case)));
    }

    /// Like [`Self::add`], for a write whose exact bound has been measured. § Measuring it again holds up the group's
    /// other writes, so the pauses between the tries grow. Returns the submission if it has had its last try.
    pub(super) fn add_measured(&mut self, mut submission: Submission, worst_case: WorstCase) -> Option<Submission> {
        let mut need = Self::need(worst_case);
        if need.is_large && Outline::all(submission.chunk.op_bytes()).next().is_some_and(can_be_measured) {
            if submission.vain_measurements == VAIN_MEASUREMENTS_MAX {
                return Some(submission);
            }
            need.from += PAUSE_STEP * u32::from(submission.vain_measurements);
            submission.vain_measurements += 1;
        }
        self.writes.push((submission, need));
        None
    }

    /// § While small writes wait, new writes that add data are queued after them. The new writes would otherwise take
    /// all memory as soon as it is freed.
    #[inline]
    pub fn line_up(&mut self, submissions: &mut Vec<Submission>) {
        if !self.has_released && self.writes.iter().any(|(_, need)| !need.is_large) {
            let is_growing = |op: Outline<'_>| grows(op.header.code);
            for one in
                submissions.extract_if(.., |one| Outline::all(one.chunk.op_bytes()).next().is_some_and(is_growing))
            {
                let worst_case = WorstCase::keeping(one.chunk.logged_bytes().min(CHUNK_BYTES_MAX) as u64);
                self.add(one, worst_case);
            }
        }
    }

    /// Records that an evaluation has ended because there was no memory for `worst_case`.
    pub fn note_lack(&mut self, worst_case: WorstCase) {
        (self.of_requests, self.lacked_bytes) = (Some(Self::need(worst_case)), worst_case.bytes());
    }

    /// Takes the bytes that the last evaluation lacked. A cache keeps them free during the next evaluation that is not
    /// brief.
    pub fn take_lacked_bytes(&mut self) -> u64 {
        std::mem::take(&mut self.lacked_bytes)
    }

    /// After an evaluation has lacked memory, moves the transactions and scripts from `submissions` to the waiting
    /// writes. Those that may be evaluated briefly stay, since the request that lacked memory is not among them.
    pub fn hold_requests(&mut self, submissions: &mut Vec<Submission>) {
        if let Some(need) = self.of_requests {
            let may_have_lacked = |one: &mut Submission| one.chunk.is_evaluated() && !one.chunk.may_be_brief();
            self.writes.extend(submissions.extract_if(.., may_have_lacked).map(|submission| (submission, need)));
        }
    }

    /// The most memory that a write may wait for. A write that needs more and does not fit is refused.
    pub fn awaited_bytes_max(&self) -> u64 {
        if self.is_overdue { LARGE_BYTES_MIN } else { u64::MAX }
    }

    /// Returns when [`Self::take_ready`] should be called. Cancel-safe.
    pub async fn is_due(&self) {
        if self.is_idle() { std::future::pending().await } else { tokio::time::sleep_until(self.looks_again).await }
    }

    /// The writes to try again in the next round, because they may fit now or have to be answered otherwise.
    #[inline]
    pub fn take_ready(&mut self) -> Vec<Submission> {
        (self.is_overdue, self.has_released) = (false, false);
        if self.is_idle() || Instant::now() < self.looks_again { Vec::new() } else { self.look() }
    }

    fn is_idle(&self) -> bool {
        self.writes.is_empty() && self.of_requests.is_none() && self.wanted_bytes == 0
    }

    fn need(worst_case: WorstCase) -> Need {
        let (now, is_large) = (Instant::now(), needed_bytes(worst_case) > LARGE_BYTES_MIN);
        let pause = Duration::from_millis(if is_large { kvorum_runtime::random::draw_u64() % PAUSE_MS_MAX } else { 0 });
        Need { worst_case, from: now + pause, is_large }
    }

    /// § Removes the attempts of blocking commands that have timed out or whose clients have gone, so that those
    /// commands do not go on waiting for memory.
    fn end_withdrawn_attempts(&mut self) {
        let waiters = &self.account.state.waiters;
        let is_withdrawn =
            |(one, _): &mut (Submission, Need)| one.chunk.waiter.is_some_and(|id| waiters.is_leaving(id));
        for (Submission { chunk, outcome, .. }, _) in self.writes.extract_if(.., is_withdrawn) {
            waiters.keep_waiting(chunk.waiter.expect("it is an attempt"), outcome, None);
        }
    }

    fn look(&mut self) -> Vec<Submission> {
        self.end_withdrawn_attempts();
        let (group, now, leads) = (self.account.state.id, Instant::now(), *self.account.leads.borrow());
        let (mut headroom, mut bytes) = (self.memory.headroom(group), 0);
        let wait_max = if self.memory.can_evict_for_writes() { EVICTING_WAIT_MAX } else { WAIT_MAX };
        let mut is_over = |Need { worst_case, from, is_large }: Need| {
            let is_overdue = is_large && now >= from + wait_max;
            self.is_overdue |= is_overdue;
            let is_over = now >= from
                && (headroom.for_built_entry(worst_case).fits(worst_case) || !headroom.hoped().fits(worst_case));
            // A small write is deducted from the headroom even if it does not fit yet, so that smaller writes do not
            // starve it.
            if is_over || !is_large {
                headroom = headroom.behind(worst_case);
            }
            is_over || is_overdue || !leads
        };
        let ready = self.writes.extract_if(.., |(submission, need)| {
            let is_ready = bytes < CHUNK_BYTES_MAX && (submission.is_abandoned() || is_over(*need));
            bytes += if is_ready { submission.chunk.bytes() } else { 0 };
            is_ready
        });
        let ready: Vec<_> = ready.map(|(submission, _)| submission).collect();
        self.of_requests.take_if(|need| ready.iter().any(|one| one.chunk.is_evaluated()) || is_over(*need));
        self.has_released = !ready.is_empty();
        self.looks_again = if bytes >= CHUNK_BYTES_MAX { now } else { now + POLL_INTERVAL };
        let needs = self.writes.iter().map(|(_, need)| need).chain(&self.of_requests);
        let largest = needs.max_by_key(|need| needed_bytes(need.worst_case));
        let (wanted_bytes, ledger) = (largest.map_or(0, |need| needed_bytes(need.worst_case)), &self.memory.ledger);
        // This node has the entry in memory already, and the request's own reservation normally evicts for it. A
        // request that found free memory has evicted nothing, so a write that is held up evicts for its entry too.
        let by_others_bytes = ledger.balance().wanted_bytes.saturating_sub(self.own_wanted_bytes);
        let held_up = largest.filter(|need| need.is_large && now >= need.from + HELD_UP_MIN);
        let entry_bytes =
            held_up.map_or(0, |need| (wanted_bytes - need.worst_case.bytes()).saturating_sub(by_others_bytes));
        // § A cache evicts only for the part of all wanted bytes that exceeds half of the working memory. That half is
        // added here, less the bytes that others want, so that it is added only once. If a request has already evicted
        // beyond that half, its write may use another quarter.
        let spared_bytes = by_others_bytes.min(ledger.working_bytes() / 4 * 3);
        let own_bytes = largest.map_or(0, |need| need.worst_case.bytes()).saturating_add(ledger.working_bytes() / 2);
        let own_bytes = own_bytes.saturating_sub(spared_bytes);
        self.own_wanted_bytes = wanted_bytes.min(own_bytes.saturating_add(entry_bytes));
        self.want.evict_for(self.own_wanted_bytes);
        if std::mem::replace(&mut self.wanted_bytes, wanted_bytes) != wanted_bytes {
            self.memory.credit.want(group, wanted_bytes);
        }
        self.memory.refresh();
        self.memory.report_due.notify_one();
        ready
    }
}
