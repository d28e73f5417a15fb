//! Decides when appends go to one follower. Hot path.
//!
//! Most of an append's cost is fixed (a message, a sync, an answer), so sending several things together is cheaper. A
//! commit index waits for entries to travel with. Entries wait on their way to a follower that is not needed for a
//! commit, because the leader and the *front* (`raft/lease/acks.rs`) are a quorum.
//!
//! § Such a follower is only some milliseconds behind. It is sent everything, and without delay as soon as the front
//! stops acknowledging entries that this follower has. A front that dies or waits for its disk delays one entry by at
//! most `ENTRIES_HOLD_STEPS` steps, and the next by one step.
//!
//! Nothing is held back from a follower whose reads wait for it (`lease/progress.rs`), and no entry is held back while
//! the leader has time to spare (`group/proposal/cadence.rs`).

use std::ops::RangeInclusive;
use std::sync::Arc;
use std::time::Duration;

use futures_util::{Stream, StreamExt};
use kvorum_topology::ReplicaId;
use openraft::OptionalSend;
use tokio::time::Instant;

use super::codec::AppendRequest;
use crate::lease::{Acks, Progress};
use crate::log::tail::entry_bytes;
use crate::types::{LeaderId, LogId};

/// How long a commit index may wait for entries to travel with. The wait only delays the follower's apply.
const COMMIT_HOLD_MAX: Duration = Duration::from_millis(5);
/// Entries are held back for at most this many steps. After each step, the pacer checks that the front still
/// acknowledges.
const ENTRIES_HOLD_STEPS: u32 = 2;
const ENTRIES_HOLD_STEP: Duration = Duration::from_millis(3);
/// A step lasts twice the front's usual response time, up to this limit. With a fixed step, a front that is short of
/// CPU would seem to stall at every entry, and nothing would be batched.
const ENTRIES_HOLD_STEP_MAX: Duration = Duration::from_millis(10);
/// After a request of this size, the next request is not held back.
const FULL_BYTES: u64 = 256 * 1024;

/// Returns the requests of `input`, delayed and merged.
///
/// A request that holds only a commit index is dropped, and never answered, if a later request overtakes it. That is
/// safe because openraft does not count answers. The answer to the later request says all that the earlier answer
/// would, and is credited with the time at which one of the requests was made, which is before it was sent.
/// openraft merges entries by itself: when it is asked for the next request, it includes all available entries.
pub fn paced<S>(
    input: S,
    acks: Arc<Acks>,
    progress: Option<Arc<Progress>>,
    target: ReplicaId,
) -> impl Stream<Item = AppendRequest> + OptionalSend
where
    S: Stream<Item = AppendRequest> + OptionalSend + Unpin + 'static,
{
    let pace = Pace { acks, progress, target, last: 0, told: 0, held: None };
    futures_util::stream::unfold((input.fuse(), pace), async |(mut input, mut pace)| {
        pace.hold().await;
        let mut request = input.next().await?;
        let until = Instant::now() + COMMIT_HOLD_MAX;
        while request.entries.is_empty() {
            tokio::select! {
                biased;
                later = input.next() => match later {
                    Some(later) => request = later,
                    None => break,
                },
                () = pace.hold_commit(request.leader_commit, until) => break,
            }
        }
        pace.apply_before(&request).await;
        pace.sends(&request);
        Some((request, (input, pace)))
    })
}

struct Pace {
    acks: Arc<Acks>,
    progress: Option<Arc<Progress>>,
    target: ReplicaId,
    /// The last entry sent; 0 before the first.
    last: u64,
    /// The last entry that the follower was sent and was told is committed.
    told: u64,
    /// Set if the next request may be held back: the leader, and the range from the previous request's last entry to
    /// the latest request's last entry.
    held: Option<(LeaderId, RangeInclusive<u64>)>,
}

impl Pace {
    /// Sleeps until `until`. Returns true, and early, if reads at the follower wait for a higher commit index than it
    /// was told.
    async fn is_awaited_before(&self, until: Instant) -> bool {
        let Some(progress) = &self.progress else {
            tokio::time::sleep_until(until).await;
            return false;
        };
        tokio::time::timeout_at(until, progress.awaited_beyond(self.target, self.told)).await.is_ok()
    }

    /// Returns when a commit index should be sent without entries. openraft offers each commit index only once, so this
    /// also waits until the leader has applied that far and may tell the follower the whole index.
    async fn hold_commit(&self, committed: Option<LogId>, until: Instant) {
        self.is_awaited_before(until).await;
        if let Some(progress) = &self.progress {
            progress.reach(committed).await;
        }
    }

    /// Waits until the leader has applied the request's entries, if they are already committed, because no further
    /// commit index may follow them. If applying takes long, the entries are sent anyway, and a heartbeat carries the
    /// commit index.
    async fn apply_before(&self, request: &AppendRequest) {
        let last = request.entries.last().map(|entry| entry.log_id).filter(|last| Some(*last) <= request.leader_commit);
        if let Some(progress) = self.progress.as_ref().filter(|_| last.is_some()) {
            let _ = tokio::time::timeout(COMMIT_HOLD_MAX, progress.reach(last)).await;
        }
    }

    fn sends(&mut self, request: &AppendRequest) {
        if let Some(progress) = &self.progress {
            let end = request.entries.last().map(|entry| entry.log_id).or(request.prev_log_id);
            self.told = progress.commit_to_tell(request.leader_commit).min(end).map_or(0, |told| told.index);
        }
        let Some(last) = request.entries.last().map(|entry| entry.log_id.index) else { return };
        let before = std::mem::replace(&mut self.last, last);
        let bytes: u64 = request.entries.iter().map(entry_bytes).sum();
        // Never hold after a stream's first request, which may be its only one: openraft probes a follower's position
        // with a single request, and waits for the stream to end.
        self.held = (before > 0 && bytes < FULL_BYTES).then_some((request.vote.leader_id, before..=last));
    }

    /// Returns when the next request may be taken from openraft.
    async fn hold(&mut self) {
        let is_eager = self.progress.as_ref().is_some_and(|progress| progress.is_eager());
        let Some((leader, sent)) = self.held.take().filter(|_| !is_eager) else { return };
        // If the front is ahead of everything sent to this follower, the follower has to catch up, so nothing is held
        // back.
        let acked = self.acks.acked_without(self.target, leader).filter(|acked| sent.contains(acked));
        let Some(mut acked) = acked else { return };
        let step = self.acks.front_takes().saturating_mul(2).clamp(ENTRIES_HOLD_STEP, ENTRIES_HOLD_STEP_MAX);
        for _ in 0..ENTRIES_HOLD_STEPS {
            if self.is_awaited_before(Instant::now() + step).await {
                return;
            }
            match self.acks.acked_without(self.target, leader) {
                Some(now) if now > acked => acked = now,
                Some(_) | None => return,
            }
        }
    }
}

#[cfg(test)]
mod tests {
    use std::sync::atomic::{AtomicU64, Ordering};

    use futures_util::{FutureExt, stream};
    use kvorum_runtime::clock::Boottime;
    use openraft::{EntryPayload, LogId as RaftLogId};

    use super::*;
    use crate::types::fixture::membership;
    use crate::types::{Batch, Entry, Vote};

    const LEADER: LeaderId = LeaderId { term: 1, node_id: 1 };
    const FRONT: ReplicaId = ReplicaId(2);
    const REAR: ReplicaId = ReplicaId(3);

    fn log_id(index: u64) -> LogId {
        RaftLogId::new(LEADER, index)
    }

    fn append_of(commit: u64, entries: &[u64], bytes: usize) -> AppendRequest {
        let batch = Batch(vec![0; bytes].into());
        let entry = |index: &u64| Entry { log_id: log_id(*index), payload: EntryPayload::Normal(batch.clone()) };
        let vote = Vote { leader_id: LEADER, committed: true };
        let entries = entries.iter().map(entry).collect();
        AppendRequest { vote, prev_log_id: None, entries, leader_commit: Some(log_id(commit)) }
    }

    fn append(commit: u64, entries: &[u64]) -> AppendRequest {
        append_of(commit, entries, 10)
    }

    /// The acks of a group of three, whose front is the second replica.
    fn acks() -> Arc<Acks> {
        let acks = Acks::default();
        acks.form_front(&membership(&[&[1, 2, 3]]), vec![FRONT, REAR]);
        Arc::new(acks)
    }

    async fn sent(requests: Vec<AppendRequest>) -> Vec<(u64, usize)> {
        let told = |request: AppendRequest| (request.leader_commit.map_or(0, |id| id.index), request.entries.len());
        paced(stream::iter(requests), Arc::default(), None, FRONT).map(told).collect().await
    }

    #[tokio::test]
    async fn a_commit_index_travels_with_the_entries_after_it() {
        assert_eq!(
            sent(vec![append(1, &[2]), append(2, &[]), append(3, &[]), append(3, &[4])]).await,
            [(1, 1), (3, 1)]
        );
    }

    #[tokio::test]
    async fn without_entries_after_it_it_goes_alone() {
        assert_eq!(sent(vec![append(1, &[2]), append(2, &[])]).await, [(1, 1), (2, 0)], "at the end of the stream");
        let endless = Box::pin(stream::iter([append(2, &[])]).chain(stream::pending()));
        let first = Box::pin(paced(endless, Arc::default(), None, FRONT)).next().await.expect("one");
        assert_eq!(first.leader_commit, Some(log_id(2)), "after a moment");
    }

    #[tokio::test(start_paused = true)]
    async fn a_commit_index_that_reads_wait_for_goes_as_soon_as_the_leader_has_applied_it() {
        let progress = Arc::new(Progress::default());
        let endless = Box::pin(stream::iter([append(2, &[])]).chain(stream::pending()));
        let mut requests = Box::pin(paced(endless, Arc::default(), Some(progress.clone()), FRONT));
        progress.note_awaited(FRONT, 2);
        assert!(requests.next().now_or_never().is_none());
        progress.set_applied(Some(log_id(2)));
        assert!(requests.next().now_or_never().is_some());
    }

    #[tokio::test(start_paused = true)]
    async fn entries_are_not_held_back_from_a_follower_whose_reads_wait_for_them() {
        let acks = acks();
        let progress = Arc::new(Progress::default());
        acks.record(FRONT, LEADER, Boottime(1), Some(2));
        let held = Some((LEADER, 1..=2));
        let mut pace = Pace { acks, progress: Some(progress.clone()), target: REAR, last: 2, told: 1, held };
        let mut hold = Box::pin(pace.hold());
        progress.note_awaited(REAR, 1);
        assert!(hold.as_mut().now_or_never().is_none(), "it has been told of that entry");
        progress.note_awaited(REAR, 2);
        assert!(hold.now_or_never().is_some());
    }

    /// Milliseconds until the next entry exists and is noticed.
    const AT_ONCE: u128 = 2;

    /// How many milliseconds it took to get each of eight requests, while the leader appends an entry each millisecond
    /// and the front acknowledges it a millisecond later, up to entry `front`.
    async fn waits(target: ReplicaId, front: u64, bytes: usize) -> [u128; 8] {
        let acks = acks();
        let appended = Arc::new(AtomicU64::new(1));
        let acknowledged = acks.clone();
        let newest = appended.clone();
        let input = stream::unfold(0, move |last| {
            let newest = newest.clone();
            async move {
                while newest.load(Ordering::Relaxed) == last {
                    tokio::time::sleep(Duration::from_micros(100)).await;
                }
                let last = newest.load(Ordering::Relaxed);
                Some((append_of(0, &[last], bytes), last))
            }
        });
        let mut requests = Box::pin(paced(Box::pin(input), acks, None, target));
        let leading = kvorum_runtime::task::spawn(async move {
            for index in 1..u64::MAX {
                tokio::time::sleep(Duration::from_millis(1)).await;
                appended.store(index + 1, Ordering::Relaxed);
                acknowledged.record(FRONT, LEADER, Boottime::now(), Some(index.min(front)));
            }
        });
        let mut waits = [0; 8];
        for wait in &mut waits {
            let asked = Instant::now();
            requests.next().await.expect("it is endless");
            *wait = asked.elapsed().as_millis();
        }
        leading.abort();
        waits
    }

    #[tokio::test(start_paused = true)]
    async fn entries_wait_for_others_on_the_way_to_a_follower_without_whom_they_are_committed() {
        let whole = (ENTRIES_HOLD_STEP * ENTRIES_HOLD_STEPS).as_millis();
        let [first, second, others @ ..] = waits(REAR, u64::MAX, 10).await;
        assert!(first.max(second) <= AT_ONCE, "the first may be all there is");
        assert!(others.iter().all(|wait| *wait >= whole), "{others:?}");
        let not_held = async |target, bytes| waits(target, u64::MAX, bytes).await.iter().all(|wait| *wait <= AT_ONCE);
        assert!(not_held(FRONT, 10).await, "the leader waits for it");
        assert!(not_held(REAR, FULL_BYTES as usize).await, "they are large");
    }

    #[tokio::test(start_paused = true)]
    async fn once_the_front_acknowledges_nothing_more_entries_wait_no_longer() {
        let waits = waits(REAR, 12, 10).await;
        let held = waits.iter().filter(|wait| **wait > AT_ONCE).count();
        assert!(held >= 2 && waits[5..].iter().all(|wait| *wait <= AT_ONCE), "{waits:?}");
    }

    #[tokio::test(start_paused = true)]
    async fn a_front_that_is_always_slow_is_given_longer_but_not_long() {
        let acks = acks();
        acks.record(FRONT, LEADER, Boottime(1), Some(1));
        let mut pace = Pace { acks, progress: None, target: REAR, last: 2, told: 0, held: Some((LEADER, 1..=2)) };
        let began = Instant::now();
        pace.hold().await;
        assert_eq!(began.elapsed(), ENTRIES_HOLD_STEP_MAX);
    }

    #[tokio::test(start_paused = true)]
    async fn a_follower_that_has_to_catch_up_is_not_held_back() {
        let acks = acks();
        acks.record(FRONT, LEADER, Boottime(1), Some(1000));
        let entries: Vec<_> = (1..100).map(|index| append(0, &[index])).collect();
        let began = Instant::now();
        assert_eq!(paced(stream::iter(entries), acks, None, REAR).count().await, 99);
        assert_eq!(began.elapsed(), Duration::ZERO);
    }
}
