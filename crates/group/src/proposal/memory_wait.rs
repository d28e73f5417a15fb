//! The one deadline of a request that waits for memory.
//!
//! A connection has one [`MemoryWait`], and lends it to whatever waits on behalf of its request: the reservation for
//! reading the request, the meter of a reply, and the proposer. Each of them adds its wait and asks whether the time is
//! up. § So a retry starts no new clock. A forwarded call has a deadline of its own at the leader.
//!
//! § The deadline is no timer. It ends a wait only where the request is known to have had no effect, because a timer at
//! the connection could report OOM for a write that is logged.

use std::sync::atomic::{AtomicBool, Ordering::Relaxed};
use std::time::Duration;

use kvorum_topology::GroupId;
use parking_lot::{Mutex, MutexGuard};
use tokio::time::Instant;

/// How long a request may wait in all. A shorter time refuses requests before stalled clients are closed and transfers
/// are abandoned, and a longer one only delays the refusal.
pub const WAIT_MAX: Duration = Duration::from_secs(5);
/// Replaces `WAIT_MAX` while the node can evict or spill for the request. A shorter time would refuse large writes that
/// many evictions could still fit.
const RELIEVED_WAIT_MAX: Duration = Duration::from_secs(30);

#[derive(Debug, Default)]
pub struct MemoryWait {
    /// False while `state` is as new, so that requests which never wait take no lock.
    is_in_use: AtomicBool,
    state: Mutex<State>,
}

/// What the node can do to free memory for a request.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Relief {
    /// It can only wait until other holders release theirs.
    None,
    /// It can evict or spill.
    Freeing,
}

/// What an evaluation has lacked. The request waits for it in the proposer before its next try.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub(crate) struct Lack {
    /// The free memory that the next try gets.
    pub bytes: u64,
    /// The part of `bytes` that the request is known to need, as opposed to a guess at how it goes on.
    pub known_bytes: u64,
    /// The next try only finds out the request's size; see `evaluation/memory.rs`.
    pub needs_sizing: bool,
    /// The request has had such a try, or is about to.
    pub is_sized: bool,
    /// The request had only freed data so far.
    pub is_freeing: bool,
}

impl Lack {
    fn repeats(self, earlier: Self) -> bool {
        self.needs_sizing == earlier.needs_sizing && self.bytes <= earlier.bytes.saturating_add(earlier.bytes / 2)
    }
}

#[derive(Debug, Default)]
struct State {
    waited: Duration,
    /// The end of the last wait. Waits of one request may overlap, as in two groups, and count only once.
    counted_until: Option<Instant>,
    /// When a request of the connection last ran out of time.
    passed: Option<Instant>,
    /// The last lack in each group, and whether the request has yet to wait for it.
    lacks: Vec<(GroupId, Lack, bool)>,
    lack_count: u64,
}

impl MemoryWait {
    /// Adds the time from `since` until now.
    pub fn note_waited(&self, since: Instant) {
        let mut state = self.state();
        let now = Instant::now();
        let from = state.counted_until.replace(now).map_or(since, |until| until.max(since));
        state.waited += now.saturating_duration_since(from);
    }

    /// Like [`Self::note_waited`], for blocking work that has just slept for `rest`. A simulation's clock stands still
    /// during such work, so there the sleep counts in place of the time.
    pub fn note_rested(&self, since: Instant, rest: Duration) {
        self.note_waited(since);
        if since.elapsed().is_zero() {
            self.state().waited += rest;
        }
    }

    /// Whether the request has to give up.
    ///
    /// § Once a request has run out of time, the connection's later requests do not wait either, until one of them gets
    /// memory. Otherwise a pipeline of a thousand writes would wait a thousand times. That state also ends after
    /// `WAIT_MAX`, because a request that a cache has to evict for gets memory only by waiting.
    pub fn is_over(&self, relief: Relief) -> bool {
        let mut state = self.state();
        let wait_max = match relief {
            Relief::None => WAIT_MAX,
            Relief::Freeing => RELIEVED_WAIT_MAX,
        };
        if !state.has_passed() && state.waited >= wait_max {
            state.passed = Some(Instant::now());
        }
        state.has_passed()
    }

    /// Whether [`Self::is_over`] has said so lately.
    pub fn has_passed(&self) -> bool {
        self.is_in_use.load(Relaxed) && self.state().has_passed()
    }

    /// A request has got all the memory that it needs. Hot path.
    #[inline]
    pub fn note_granted(&self) {
        if self.is_in_use.load(Relaxed) {
            self.state().passed = None;
        }
    }

    /// Gives the connection's next request its own time. Hot path.
    #[inline]
    pub fn end_request(&self) {
        if self.is_in_use.load(Relaxed) {
            let mut state = self.state.lock();
            *state = State { passed: state.passed.filter(|_| state.has_passed()), ..State::default() };
            self.is_in_use.store(state.passed.is_some(), Relaxed);
        }
    }

    /// How many evaluations of the request were discarded for lack of memory. Hot path.
    #[inline]
    pub fn lack_count(&self) -> u64 {
        if self.is_in_use.load(Relaxed) { self.state().lack_count } else { 0 }
    }

    /// Whether the request was freeing data when it last lacked memory in `group`.
    pub fn was_freeing(&self, group: GroupId) -> bool {
        self.lack_in(group).is_some_and(|lack| lack.is_freeing)
    }

    pub(crate) fn waited(&self) -> Duration {
        self.state().waited
    }

    /// Records the lack of an evaluation that began at `since`.
    ///
    /// § A try that lacks about as much as the one before it has only waited by other means, so its time counts. A
    /// request that nearly fits would otherwise add twenty whole evaluations to its deadline. A try that finds a much
    /// larger need does not count, or a long script could run out of time before its size is known.
    pub(crate) fn note_lack(&self, group: GroupId, lack: Lack, since: Instant) {
        if self.lack_in(group).is_some_and(|earlier| lack.repeats(earlier)) {
            self.note_waited(since);
        }
        let mut state = self.state();
        state.lacks.retain(|(other, ..)| *other != group);
        state.lacks.push((group, lack, true));
        state.lack_count += 1;
    }

    pub(crate) fn lack_in(&self, group: GroupId) -> Option<Lack> {
        let state = self.is_in_use.load(Relaxed).then(|| self.state())?;
        state.lacks.iter().find(|(own, ..)| *own == group).map(|(_, lack, _)| *lack)
    }

    /// Like [`Self::lack_in`], but returns each lack only once.
    pub(crate) fn take_new_lack(&self, group: GroupId) -> Option<Lack> {
        let mut state = self.is_in_use.load(Relaxed).then(|| self.state())?;
        let (_, lack, is_new) = state.lacks.iter_mut().find(|(own, ..)| *own == group)?;
        std::mem::take(is_new).then_some(*lack)
    }

    fn state(&self) -> MutexGuard<'_, State> {
        let state = self.state.lock();
        self.is_in_use.store(true, Relaxed);
        state
    }
}

impl State {
    fn has_passed(&self) -> bool {
        self.passed.is_some_and(|passed| passed.elapsed() < WAIT_MAX)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const SECOND: Duration = Duration::from_secs(1);

    async fn wait_for(wait: &MemoryWait, time: Duration) {
        let since = Instant::now();
        tokio::time::advance(time).await;
        wait.note_waited(since);
    }

    #[tokio::test(start_paused = true)]
    async fn the_waits_of_a_request_add_up_but_neither_overlaps_nor_the_time_between_them() {
        let wait = MemoryWait::default();
        let began = Instant::now();
        wait_for(&wait, 3 * SECOND).await;
        wait.note_waited(began);
        tokio::time::advance(60 * SECOND).await;
        wait_for(&wait, SECOND).await;
        assert!(!wait.is_over(Relief::None));
        wait_for(&wait, SECOND).await;
        assert!(!wait.is_over(Relief::Freeing) && !wait.has_passed());
        assert!(wait.is_over(Relief::None) && wait.has_passed());
    }

    #[tokio::test(start_paused = true)]
    async fn later_requests_do_not_wait_until_one_gets_memory_or_some_time_has_passed() {
        for (case, pause, is_granted, is_over) in [
            ("the next request", SECOND, false, true),
            ("after a request has got memory", SECOND, true, false),
            ("much later", WAIT_MAX, false, false),
        ] {
            let wait = MemoryWait::default();
            wait_for(&wait, RELIEVED_WAIT_MAX).await;
            assert!(wait.is_over(Relief::Freeing));
            wait.end_request();
            tokio::time::advance(pause).await;
            if is_granted {
                wait.note_granted();
            }
            assert_eq!(wait.is_over(Relief::Freeing), is_over, "{case}");
        }
    }

    #[tokio::test(start_paused = true)]
    async fn an_evaluation_counts_as_waiting_only_if_it_lacks_about_as_much_as_the_one_before() {
        let wait = MemoryWait::default();
        for (case, bytes, needs_sizing, seconds) in [
            ("the first try", 100, false, 0),
            ("a doubled need", 200, false, 0),
            ("the same need", 200, false, 1),
            ("a slightly larger need", 220, false, 2),
            ("a try that leads to sizing", 220, true, 2),
            ("the sizing try", 220, false, 2),
        ] {
            let since = Instant::now();
            tokio::time::advance(SECOND).await;
            wait.note_lack(GroupId(1), Lack { bytes, needs_sizing, ..Lack::default() }, since);
            assert_eq!(wait.waited(), seconds * SECOND, "{case}");
        }
    }

    #[test]
    fn a_lack_is_awaited_once_in_its_own_group_and_ends_with_its_request() {
        let wait = MemoryWait::default();
        let lack = Lack { bytes: 7, ..Lack::default() };
        wait.note_lack(GroupId(1), lack, Instant::now());
        assert_eq!([2, 1, 1].map(|group| wait.take_new_lack(GroupId(group))), [None, Some(lack), None]);
        assert_eq!((wait.lack_in(GroupId(1)), wait.lack_count()), (Some(lack), 1));
        wait.end_request();
        assert_eq!((wait.lack_in(GroupId(1)), wait.lack_count()), (None, 0));
    }
}
