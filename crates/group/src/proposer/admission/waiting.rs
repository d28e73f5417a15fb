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
pub(super) const SMALL_WRITE_BYTES_MAX: u64 = 4 << 20;
/// In a cache that can still evict, a large write that has waited this long counts as one that can never fit, as when
/// the address space is fragmented. A longer wait refuses fewer writes that would fit in the end, but evicts for longer
/// for those that never will.
const EVICTING_WAIT_MAX: Duration = Duration::from_secs(30);
/// Replaces `EVICTING_WAIT_MAX` on a node without an eviction policy, and in a cache that has evicted all that it may.
/// It is shorter because no eviction will free memory, so a longer wait would mostly delay the OOM reply.
const WAIT_MAX: Duration = Duration::from_secs(5);
/// Limit on the random pause before a large write is tried again. The pause is random so that two leaders whose loans
/// have competed for the same memory do not collide again. A higher limit makes a collision less likely, but delays
/// every large write that waits.
const PAUSE_MS_MAX: u64 = 50;
/// The pause of a write grows by this much each time its exact bound is measured and does not fit. A larger step holds
/// up the group's other writes less often, but finds freed memory later.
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
        if self.is_overdue { SMALL_WRITE_BYTES_MAX } else { u64::MAX }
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
        let (now, is_large) = (Instant::now(), needed_bytes(worst_case) > SMALL_WRITE_BYTES_MAX);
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

#[cfg(test)]
mod tests {
    use kvorum_command::OpCode;

    use super::*;
    use crate::proposer::admission::test_node::{MB, TestNode};

    /// Every random pause is shorter than this.
    const PAUSE: Duration = Duration::from_millis(PAUSE_MS_MAX);
    const NONE: [u64; 0] = [];

    /// A store in which one SET waits for each size in `kept_bytes`.
    fn waiting_for(kept_bytes: &[u64], free_bytes: u64) -> TestNode {
        let mut node = TestNode::store();
        node.leave_free(free_bytes);
        for bytes in kept_bytes {
            let submission = node.submission(&[OpCode::SET]);
            node.admission.waiting.add(submission, WorstCase::keeping(*bytes));
        }
        node
    }

    fn numbers(submissions: &[Submission]) -> Vec<u64> {
        submissions.iter().map(|submission| submission.chunk.follows.expect("the node has numbered it")).collect()
    }

    async fn released_after(node: &mut TestNode, time: Duration) -> Vec<u64> {
        tokio::time::advance(time).await;
        numbers(&node.admission.waiting.take_ready())
    }

    #[tokio::test(start_paused = true)]
    async fn only_deletions_pass_a_small_waiting_write_and_all_writes_pass_a_large_one() {
        for (kept_bytes, passing, released) in [(1000, vec![2], vec![0, 1, 3]), (100 * MB, vec![1, 2, 3], vec![0])] {
            let mut node = waiting_for(&[kept_bytes], 0);
            let mut new = Vec::from([OpCode::SET, OpCode::DEL, OpCode::APPEND].map(|code| node.submission(&[code])));
            node.admission.waiting.line_up(&mut new);
            assert_eq!(numbers(&new), passing, "{kept_bytes} bytes");
            assert_eq!(released_after(&mut node, PAUSE).await, NONE, "{kept_bytes} bytes");
            node.leave_free(200 * MB);
            assert_eq!(released_after(&mut node, POLL_INTERVAL).await, released, "{kept_bytes} bytes");
        }
    }

    #[tokio::test(start_paused = true)]
    async fn a_small_write_overtakes_a_large_write_but_not_another_small_one() {
        // 2 MiB are free, and each write needs half a MiB more than it keeps.
        for (case, kept_bytes, released) in [
            ("both fit", [1000, 1000], vec![0, 1]),
            ("the first is large", [100 * MB, 1000], vec![1]),
            ("the first is small and does not fit", [3 * MB, 1000], vec![]),
            ("the first leaves too little for the second", [MB, MB], vec![0]),
        ] {
            let mut node = waiting_for(&kept_bytes, 2 * MB);
            assert_eq!(released_after(&mut node, PAUSE).await, released, "{case}");
        }
    }

    #[tokio::test(start_paused = true)]
    async fn a_write_is_released_to_be_refused_only_if_it_can_never_fit_or_is_large_and_overdue() {
        let mut node = waiting_for(&[1000, 500 * MB, 1000 * MB], 0);
        for (case, time, released, awaited_bytes_max) in [
            ("more than the node can ever free", PAUSE, vec![2], u64::MAX),
            ("just before the deadline", WAIT_MAX - PAUSE - POLL_INTERVAL, vec![], u64::MAX),
            ("after the deadline", POLL_INTERVAL + PAUSE, vec![1], SMALL_WRITE_BYTES_MAX),
            ("a small write has no deadline", 2 * EVICTING_WAIT_MAX, vec![], u64::MAX),
        ] {
            assert_eq!(released_after(&mut node, time).await, released, "{case}");
            assert_eq!(node.admission.waiting.awaited_bytes_max(), awaited_bytes_max, "{case}");
        }
    }

    #[tokio::test(start_paused = true)]
    async fn a_write_stops_waiting_and_wanting_memory_when_its_client_or_the_leadership_is_gone() {
        let mut node = waiting_for(&[1000, 1000], 0);
        let ledger = node.admission.evictor.memory.ledger.clone();
        assert_eq!(released_after(&mut node, POLL_INTERVAL).await, NONE);
        assert_eq!(ledger.balance().wanted_bytes, WorstCase::keeping(1000).bytes());
        node.outcomes.truncate(1);
        assert_eq!(released_after(&mut node, POLL_INTERVAL).await, [1]);
        node.leads.send_replace(false);
        assert_eq!(released_after(&mut node, POLL_INTERVAL).await, [0]);
        assert_eq!(ledger.balance().wanted_bytes, 0);
        assert!(node.admission.waiting.is_idle());
    }

    #[tokio::test(start_paused = true)]
    async fn a_large_write_that_is_measured_in_vain_pauses_longer_each_time_until_its_last_try() {
        let (mut node, large) = (TestNode::store(), WorstCase::keeping(100 * MB));
        let mut submission = node.submission(&[OpCode::APPEND]);
        let waiting = &mut node.admission.waiting;
        for count in 0..u32::from(VAIN_MEASUREMENTS_MAX) {
            assert!(waiting.add_measured(submission, large).is_none(), "try {count}");
            let (held, need) = waiting.writes.pop().unwrap();
            let earliest = Instant::now() + PAUSE_STEP * count;
            assert!((earliest..earliest + PAUSE).contains(&need.from), "try {count}");
            submission = held;
        }
        let refused = waiting.add_measured(submission, large).unwrap();
        assert!(waiting.writes.is_empty());
        assert!(waiting.add_measured(refused, WorstCase::keeping(1000)).is_none(), "a small write has no last try");
    }
}
