//! Holds the writes that wait for memory, so that the proposer can go on with other writes.
//!
//! A write waits until its request's deadline (`proposal/memory_wait.rs`), and then has a last try. § A small write in
//! a cache that can evict waits without a deadline. Deletions, trims and evictions never wait for their own sake. They
//! overtake the waiting writes, since they may free the memory that those need, and small writes overtake large ones.
//! Each client has only one chunk under way, so no client's writes are reordered.

use std::sync::Arc;
use std::time::Duration;

use kvorum_command::{Outline, WorstCase, grows};
use kvorum_raft::batch::CHUNK_BYTES_MAX;
use kvorum_runtime::ledger::{POLL_INTERVAL, Part, Reservation};
use tokio::time::Instant;

use crate::credit::needed_bytes;
use crate::memory::{Account, MemoryAccounts};
use crate::proposal::{MemoryWait, Relief, Submission};

/// A write that needs more than this is *large*. Every node's working memory covers a smaller write, which therefore
/// needs no loan and no eviction.
pub const SMALL_WRITE_BYTES_MAX: u64 = 4 << 20;
/// Limit on the random pause before a large write is tried again. The pause is random so that two leaders whose loans
/// have competed for the same memory do not collide again. A higher limit makes a collision less likely, but delays
/// every large write that waits.
const PAUSE_MS_MAX: u64 = 50;
/// § Each try of a large write holds up the group's other writes, so its pause also grows by the time that it has
/// waited, divided by this. It then has about twenty tries. A larger part gives fewer, but finds freed memory later.
const PAUSE_PART: u32 = 4;
/// After a large write has waited this long, this node also evicts for the copies of its entry or request. Most large
/// writes get their memory sooner, without those evictions.
const HELD_UP_MIN: Duration = Duration::from_millis(500);
/// A connection reserves a request this many times while it is evaluated.
const REQUEST_COPIES: u64 = 2;

pub struct Waiting {
    memory: Arc<MemoryAccounts>,
    account: Arc<Account>,
    /// In the order of arrival.
    writes: Vec<(Submission, Need)>,
    looks_again: Instant,
    /// Some waiting writes were released into the current round.
    has_released: bool,
    wanted_bytes: u64,
    /// The bytes for which `want` makes this node evict.
    own_wanted_bytes: u64,
    want: Reservation,
}

#[derive(Debug)]
struct Need {
    worst_case: WorstCase,
    /// The memory that the connection holds for an evaluated request. It is no part of `worst_case`.
    request_bytes: u64,
    wait: Arc<MemoryWait>,
    since: Instant,
    /// The end of the pause before the next try.
    from: Instant,
    is_large: bool,
}

impl Need {
    fn new(submission: &mut Submission, worst_case: WorstCase) -> Self {
        let wait = submission.chunk.memory_wait.get_or_insert_default().clone();
        let since = Instant::now();
        let is_large = needed_bytes(worst_case) > SMALL_WRITE_BYTES_MAX;
        let pause = match is_large {
            true => {
                Duration::from_millis(kvorum_runtime::random::draw_u64() % PAUSE_MS_MAX) + wait.waited() / PAUSE_PART
            }
            false => Duration::ZERO,
        };
        let chunk = &submission.chunk;
        let request_bytes = if chunk.is_evaluated() { REQUEST_COPIES * chunk.bytes() as u64 } else { 0 };
        Self { worst_case, request_bytes, wait, since, from: since + pause, is_large }
    }

    /// Counts the wait so far, and returns whether the write has run out of time.
    fn is_overdue(&self, relief: Relief) -> bool {
        if !self.is_large && relief == Relief::Freeing {
            return false;
        }
        self.wait.note_waited(self.since);
        self.wait.is_over(relief)
    }
}

impl Waiting {
    pub fn new(memory: Arc<MemoryAccounts>, account: Arc<Account>) -> Self {
        let want = Reservation::new(&memory.ledger, Part::Writes);
        let looks_again = Instant::now();
        Self {
            memory,
            account,
            writes: Vec::new(),
            looks_again,
            has_released: false,
            wanted_bytes: 0,
            own_wanted_bytes: 0,
            want,
        }
    }

    /// Makes a write wait that has just failed to fit. Returns the submission instead if that was its last try.
    #[must_use]
    pub fn add(&mut self, mut submission: Submission, worst_case: WorstCase) -> Option<Submission> {
        let need = Need::new(&mut submission, worst_case);
        if need.is_overdue(self.memory.relief()) {
            return Some(submission);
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
            for mut one in
                submissions.extract_if(.., |one| Outline::all(one.chunk.op_bytes()).next().is_some_and(is_growing))
            {
                let worst_case = WorstCase::keeping(one.chunk.logged_bytes().min(CHUNK_BYTES_MAX) as u64);
                let need = Need::new(&mut one, worst_case);
                self.writes.push((one, need));
            }
        }
    }

    /// Moves the transactions and scripts whose last evaluation has lacked memory from `submissions` to the waiting
    /// writes. Those that may be evaluated briefly stay, since a brief evaluation would overrun anyway.
    #[inline]
    pub fn hold_requests(&mut self, submissions: &mut Vec<Submission>) {
        let mut index = 0;
        while let Some(Submission { chunk, .. }) = submissions.get(index) {
            let wait = chunk.memory_wait.as_ref().filter(|_| chunk.is_evaluated() && !chunk.may_be_brief());
            if let Some(lack) = wait.and_then(|wait| wait.take_new_lack(self.account.state.id)) {
                let mut submission = submissions.remove(index);
                let need = Need::new(&mut submission, WorstCase::working(lack.bytes));
                self.writes.push((submission, need));
            } else {
                index += 1;
            }
        }
    }

    /// Returns when [`Self::take_ready`] should be called. Cancel-safe.
    pub async fn is_due(&self) {
        if self.is_idle() { std::future::pending().await } else { tokio::time::sleep_until(self.looks_again).await }
    }

    /// The writes to try again in the next round, because they may fit now or have to be answered otherwise.
    #[inline]
    pub fn take_ready(&mut self) -> Vec<Submission> {
        self.has_released = false;
        if self.is_idle() || Instant::now() < self.looks_again { Vec::new() } else { self.look() }
    }

    fn is_idle(&self) -> bool {
        self.writes.is_empty() && self.wanted_bytes == 0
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
        let group = self.account.state.id;
        let now = Instant::now();
        let leads = *self.account.leads.borrow();
        let mut headroom = self.memory.headroom(group);
        let mut bytes = 0;
        let relief = self.memory.relief();
        let mut is_over = |need: &Need| {
            let Need { worst_case, from, is_large, .. } = *need;
            let is_over = now >= from
                && (headroom.for_built_entry(worst_case).fits(worst_case) || !headroom.hoped().fits(worst_case));
            // A small write is deducted from the headroom even if it does not fit yet, so that smaller writes do not
            // starve it.
            if is_over || !is_large {
                headroom = headroom.behind(worst_case);
            }
            need.is_overdue(relief) || is_over || !leads
        };
        let ready = self.writes.extract_if(.., |(submission, need)| {
            let is_ready = bytes < CHUNK_BYTES_MAX && (submission.is_abandoned() || is_over(need));
            bytes += if is_ready { submission.chunk.bytes() } else { 0 };
            is_ready
        });
        let ready: Vec<_> = ready.map(|(submission, _)| submission).collect();
        self.has_released = !ready.is_empty();
        self.looks_again = if bytes >= CHUNK_BYTES_MAX { now } else { now + POLL_INTERVAL };
        self.ask_for_evictions(now);
        ready
    }

    /// Has the group's nodes evict for the largest waiting write.
    fn ask_for_evictions(&mut self, now: Instant) {
        let largest = self.writes.iter().map(|(_, need)| need).max_by_key(|need| needed_bytes(need.worst_case));
        let wanted_bytes = largest.map_or(0, |need| needed_bytes(need.worst_case));
        let ledger = &self.memory.ledger;
        // This node has the entry in memory already, and the request's own reservation normally evicts for it. A
        // request that found free memory has evicted nothing, so a write that is held up evicts for its entry too.
        let by_others_bytes = ledger.balance().wanted_bytes.saturating_sub(self.own_wanted_bytes);
        let held_up = largest.filter(|need| need.is_large && now >= need.since + HELD_UP_MIN);
        let entry_bytes =
            held_up.map_or(0, |need| (wanted_bytes - need.worst_case.bytes()).saturating_sub(by_others_bytes));
        // § A cache evicts only for the part of all wanted bytes that exceeds half of the working memory. That half is
        // added here, less the bytes that others want, so that it is added only once. If a request has already evicted
        // beyond that half, its write may use another quarter.
        let spared_bytes = by_others_bytes.min(ledger.working_bytes() / 4 * 3);
        let own_bytes = largest.map_or(0, |need| need.worst_case.bytes()).saturating_add(ledger.working_bytes() / 2);
        let own_bytes = own_bytes.saturating_sub(spared_bytes);
        // § An evaluation needs its memory beside its request. If that request has found free memory, nothing was
        // evicted for it, and the evaluation would wait in vain until its deadline.
        let request_bytes = held_up.map_or(0, |need| need.request_bytes);
        let request_bytes = request_bytes.saturating_sub(by_others_bytes + ledger.working_bytes() / 4);
        self.own_wanted_bytes = wanted_bytes.min(own_bytes.saturating_add(entry_bytes)).saturating_add(request_bytes);
        self.want.evict_for(self.own_wanted_bytes);
        if std::mem::replace(&mut self.wanted_bytes, wanted_bytes) != wanted_bytes {
            self.memory.credit.want(self.account.state.id, wanted_bytes);
        }
        self.memory.refresh();
        self.memory.report_due.notify_one();
    }
}

#[cfg(test)]
mod tests {
    use kvorum_command::OpCode;

    use super::*;
    use crate::proposal::WAIT_MAX;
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
            assert!(node.admission.waiting.add(submission, WorstCase::keeping(*bytes)).is_none());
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
    async fn a_write_in_a_store_is_released_to_be_refused_if_it_can_never_fit_or_is_overdue() {
        let mut node = waiting_for(&[1000, 500 * MB, 1000 * MB], 0);
        assert_eq!(released_after(&mut node, PAUSE).await, [2], "more than the node can ever free");
        assert_eq!(released_after(&mut node, WAIT_MAX - PAUSE - POLL_INTERVAL).await, NONE);
        tokio::time::advance(POLL_INTERVAL).await;
        let overdue = node.admission.waiting.take_ready();
        assert_eq!(numbers(&overdue), [0, 1]);
        for submission in overdue {
            assert!(node.admission.waiting.add(submission, WorstCase::keeping(1000)).is_some(), "it was the last try");
        }
    }

    #[tokio::test(start_paused = true)]
    async fn only_a_small_write_that_a_cache_can_evict_for_has_no_deadline() {
        let mut node = TestNode::store();
        for (kept_bytes, relief, is_overdue) in
            [(1000, Relief::Freeing, false), (1000, Relief::None, true), (100 * MB, Relief::Freeing, true)]
        {
            let need = Need::new(&mut node.submission(&[OpCode::SET]), WorstCase::keeping(kept_bytes));
            tokio::time::advance(100 * WAIT_MAX).await;
            assert_eq!(need.is_overdue(relief), is_overdue, "{kept_bytes} bytes, {relief:?}");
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
    async fn a_large_write_that_seems_to_fit_but_never_does_has_few_tries_until_its_deadline() {
        let mut node = TestNode::store();
        let began = Instant::now();
        let mut submission = node.submission(&[OpCode::APPEND]);
        let mut try_count = 0;
        while node.admission.waiting.add(submission, WorstCase::keeping(100 * MB)).is_none() {
            submission = loop {
                tokio::time::advance(POLL_INTERVAL).await;
                if let Some(ready) = node.admission.waiting.take_ready().pop() {
                    break ready;
                }
            };
            try_count += 1;
        }
        assert!((10..30).contains(&try_count), "{try_count} tries");
        assert_eq!(began.elapsed(), WAIT_MAX);
    }
}
