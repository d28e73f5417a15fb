//! How the proposer keeps the data within its limit: `maxmemory`, or a cache's capacity. Hot path under a limit.
//!
//! § An entry that adds data is proposed only when its data fits below the limit, counting the evictions that precede
//! its writes in the entry and those that were applied while it waited. So writes cannot outrun eviction. While the
//! nodes are far above the limit, as after it was lowered, an entry only has to evict as much as it writes, and the
//! rest is evicted in steps.
//!
//! An op that adds more than its size suggests can take the nodes above the limit once (`fitting.rs`). § The next
//! entry that adds data waits until that excess is evicted, however long it takes, as long as evictions make progress.

use std::time::Duration;

use kvorum_command::{Outline, grows, growth_bytes, replaced_bytes};
use kvorum_raft::batch::CHUNK_BYTES_MAX;
use tokio::time::Instant;

use crate::memory::Evictions;
use crate::proposal::{Load, Submission, reroute};
use crate::proposer::admission::Admission;
use crate::proposer::early_fills::GatheredFills;
use crate::proposer::round::Round;

/// The longest that an entry waits for evictions. The group logs nothing else meanwhile.
const WAIT_MAX: Duration = Duration::from_secs(2);
/// If the other groups free nothing for this long, they are assumed to have no leader. It is half of `WAIT_MAX`, which
/// leaves the entry time to evict for itself.
const HELP_WAIT_MAX: Duration = Duration::from_secs(1);
/// After `HELP_WAIT_MAX` has passed, this group evicts for its own writes for this long, however little data it holds.
/// A longer time repeats that wait less often, but takes more keys from this group than its share.
const ALONE: Duration = Duration::from_secs(5);
/// The longest that an entry waits for the eviction of an excess that it did not cause, such as a newly arrived
/// replica's data. A longer wait brings the nodes back within their limits sooner, but delays the group's writes.
const CATCH_UP_MAX: Duration = Duration::from_millis(250);
/// How often a waiting entry checks whether other groups have evicted. A shorter interval lets the entry go on sooner,
/// but computes the demand more often.
const HELP_POLL: Duration = Duration::from_millis(2);
/// Unannounced growth below this size does not make the next entry wait. Ordinary evictions make up for it. A lower
/// value keeps the data closer to the limit, but makes more entries wait for those in flight.
const UNANNOUNCED_BYTES_MIN: u64 = 256 << 10;

/// What the proposer remembers from one entry to the next.
#[derive(Debug, Default)]
pub struct EvictionState {
    /// The limit, and the least excess over it that an entry has met since the limit was set.
    tolerated: Option<(u64, i64)>,
    alone_until: Option<Instant>,
    /// An earlier entry may have added much more data than was evicted for it.
    has_unannounced: bool,
}

/// The state of one entry's wait for evictions.
struct Wait {
    began: Instant,
    /// The least excess so far, and when it was reached.
    best: (i64, Instant),
}

#[expect(clippy::large_enum_variant, reason = "the large variant is the usual one")]
enum EvictionOutcome {
    Made(Evictions),
    /// Some node is above its limit, and nothing more can be evicted.
    Exhausted,
    LeadershipEnded,
}

impl Admission {
    /// Adds the evictions that the submissions need. Without submissions, the entry holds one step of evictions if the
    /// group is pressed. `None` if the leadership has ended.
    pub(super) async fn add_evictions(
        &mut self,
        round: &mut Round<'_>,
        submissions: &mut Vec<Submission>,
        unannounced_bytes: u64,
    ) -> Option<()> {
        let growth_of = |submission: &Submission| growth_bytes(submission.chunk.op_bytes());
        let keyspace = &self.state.keyspace;
        let stamp = self.state.stamp();
        let replaced_by = |submission: &Submission| replaced_bytes(submission.chunk.op_bytes(), keyspace, stamp);
        let written: u64 = submissions.iter().map(growth_of).sum();
        let mut growth = self.state.index_footprint.growth(written - submissions.iter().map(replaced_by).sum::<u64>());
        let outcome =
            if growth == 0 { EvictionOutcome::Made(self.step(round)) } else { self.evict_for(round, growth).await };
        self.evictor.memory.want(&self.evictor.account, 0);
        let mut evictions = match outcome {
            EvictionOutcome::Made(evictions) => evictions,
            EvictionOutcome::Exhausted => {
                // § Log no op that adds data. Such an op is re-routed and then gets OOM, unless the deletes before it
                // have freed enough memory.
                self.evictor.memory.note_exhausted(&self.evictor.account);
                for Submission { chunk, .. } in submissions.iter_mut().filter(|one| !one.chunk.is_whole) {
                    let first_growing = Outline::all(chunk.op_bytes()).position(|op| grows(op.header.code));
                    if let Some(count @ 1..) = first_growing {
                        chunk.defer_behind(count);
                    }
                }
                reroute(submissions.extract_if(.., |submission| growth_of(submission) > 0));
                growth = 0;
                Evictions::default()
            }
            EvictionOutcome::LeadershipEnded => return None,
        };
        // Propose the evictions separately: a very large chunk becomes an entry without a copy only if it is alone in
        // the entry.
        if written > 2 * CHUNK_BYTES_MAX as u64 {
            self.propose_evictions(round, std::mem::take(&mut evictions)).await;
        }
        // The evictions go first, so that they cannot remove a key that this entry writes.
        if let Some(chunk) = evictions.chunk.take() {
            submissions.insert(0, Submission::unanswered(chunk));
        }
        if !submissions.is_empty() {
            self.evictor.proposed(evictions, growth);
            self.eviction.note_unannounced(unannounced_bytes);
        }
        Some(())
    }

    /// The evictions that go in front of transactions and scripts; `None` if the leadership has ended. How much the
    /// requests will add is not known yet, so the size of the requests stands in for it.
    pub async fn evict_for_evaluation(&mut self, round: &mut Round<'_>, request_bytes: u64) -> Option<Evictions> {
        if !self.keeps_memory_limit() {
            return Some(Evictions::default());
        }
        let outcome = self.evict_for(round, self.state.index_footprint.growth(request_bytes)).await;
        self.evictor.memory.want(&self.evictor.account, 0);
        match outcome {
            EvictionOutcome::Made(evictions) => Some(evictions),
            EvictionOutcome::Exhausted => {
                // The evaluation answers OOM to the commands that need memory.
                self.evictor.memory.note_exhausted(&self.evictor.account);
                Some(Evictions::default())
            }
            EvictionOutcome::LeadershipEnded => None,
        }
    }

    /// Notes an evaluated entry with these evictions, whose writes add `growth_bytes`.
    pub fn note_evaluated(&mut self, evictions: Evictions, growth_bytes: u64) {
        if self.evictor.memory.limit_bytes() > 0 || evictions.bytes > 0 {
            self.evictor.proposed(evictions, self.state.index_footprint.growth(growth_bytes));
            self.eviction.note_unannounced(growth_bytes);
        }
    }

    /// Proposes fills that were acknowledged early, behind their evictions. § They are proposed whatever becomes of the
    /// evictions, since the policy could evict the fills themselves. `None` if the leadership has ended or is being
    /// handed over, which the caller may know already, or if openraft has refused the fills.
    pub async fn propose_fills(&mut self, round: &mut Round<'_>, fills: GatheredFills, is_leading: bool) -> Option<()> {
        let GatheredFills { mut submissions, fitting, .. } = fills;
        let growth = submissions.iter().map(|submission| growth_bytes(submission.chunk.op_bytes())).sum();
        let evictions = if is_leading { self.evict_for_evaluation(round, growth).await } else { None };
        let is_leading = evictions.is_some();
        let mut evictions = evictions.unwrap_or_default();
        submissions.splice(..0, evictions.chunk.take().map(Submission::unanswered));
        self.note_evaluated(evictions, growth);
        self.state.overlay.lock().release_for(&submissions, &self.state.keyspace, self.state.stamp());
        round.propose(submissions, Some(Load::new(fitting, None))).await;
        (is_leading && !round.has_refused_fills()).then_some(())
    }

    /// The evictions for an entry that adds nothing.
    fn step(&mut self, round: &Round<'_>) -> Evictions {
        let demand = self.evictor.demand(round.in_flight_count(), 0);
        let is_due = demand.is_pressed && !self.state.is_short_of_space();
        self.evictor.pick(if is_due { demand.share_of_entry(0) } else { 0 })
    }

    async fn evict_for(&mut self, round: &mut Round<'_>, growth: u64) -> EvictionOutcome {
        let mut wait: Option<Wait> = None;
        let has_unannounced = std::mem::take(&mut self.eviction.has_unannounced);
        if has_unannounced && round.await_applied().await.is_none() {
            return EvictionOutcome::LeadershipEnded;
        }
        let mut goals = has_unannounced.then_some((0, 0));
        loop {
            let entries = round.in_flight_count();
            let now = Instant::now();
            let demand = self.evictor.demand(entries, growth);
            let excess_before = demand.excess_bytes.saturating_sub_unsigned(growth);
            let limit = self.evictor.memory.limit_bytes();
            let (tolerated, found) =
                *goals.get_or_insert_with(|| (self.eviction.tolerate(limit, excess_before), excess_before.max(0)));
            let is_late = wait.as_ref().is_some_and(|wait| now > wait.began + CATCH_UP_MAX);
            if is_late {
                self.eviction.tolerated = None;
            }
            let goal = if is_late { found } else { tolerated };
            let is_alone = self.eviction.alone_until.is_some_and(|until| now < until);
            let shortfall = demand.excess_bytes.saturating_sub(goal).max(0).unsigned_abs();
            let least = if is_alone { shortfall.min(growth) } else { 0 };
            let evictions = self.evictor.pick(demand.share_of_entry(growth).max(least));
            if evictions.bytes >= shortfall {
                return EvictionOutcome::Made(evictions);
            }
            let wait = wait.get_or_insert(Wait { began: now, best: (i64::MAX, now) });
            let is_stalled = demand.excess_bytes >= wait.best.0;
            if !is_stalled {
                wait.best = (demand.excess_bytes, now);
            }
            let can_evict = demand.evictable_bytes > 0 && (demand.share_bytes > 0 || least > 0);
            let is_helped = demand.has_help && !is_alone;
            let is_stuck = !can_evict && !is_helped;
            let since = if has_unannounced { wait.best.1 } else { wait.began };
            if (is_stuck && (entries == 0 || excess_before <= 0)) || now > since + WAIT_MAX {
                return self.give_up(evictions, excess_before);
            }
            if is_helped && now > wait.best.1 + HELP_WAIT_MAX {
                self.eviction.alone_until = Some(now + ALONE);
            }
            if is_helped {
                self.evictor.memory.want(&self.evictor.account, growth);
            }
            self.propose_evictions(round, evictions).await;
            if !self.await_evictions(round, if is_stalled { HELP_POLL } else { Duration::ZERO }).await {
                return EvictionOutcome::LeadershipEnded;
            }
        }
    }

    /// Decides what happens when too little can be evicted for an entry. As in Redis, its writes are still accepted if
    /// the nodes were within their limits before them. A policy that may evict any key refuses nothing, since it can
    /// evict these writes later. § Any other policy must refuse them, or protected writes would overfill the node.
    fn give_up(&mut self, evictions: Evictions, excess_before: i64) -> EvictionOutcome {
        self.eviction.tolerated = None;
        let evicts_any = self.evictor.memory.policy().is_some_and(|policy| policy.evicts_any_key());
        if evicts_any || excess_before <= 0 || evictions.chunk.is_some() {
            EvictionOutcome::Made(evictions)
        } else {
            EvictionOutcome::Exhausted
        }
    }

    async fn propose_evictions(&mut self, round: &mut Round<'_>, mut evictions: Evictions) {
        if let Some(chunk) = evictions.chunk.take() {
            self.evictor.proposed(evictions, 0);
            round.propose(vec![Submission::unanswered(chunk)], None).await;
        }
    }

    /// Waits until the entries in flight are applied or, if there are none, until another group may have evicted.
    /// False if the leadership has ended or is being handed over.
    ///
    /// § The caller passes a `pause` if the last round freed nothing. openraft may refuse entries at once for a while
    /// before the intake closes, and the proposer must not spin meanwhile.
    async fn await_evictions(&mut self, round: &mut Round<'_>, pause: Duration) -> bool {
        let pressed = &self.evictor.account.pressed;
        let window = round.window().clone();
        let progress = async {
            if !pause.is_zero() {
                tokio::time::sleep(pause).await;
            }
            if window.in_flight().0 == 0 {
                let _ = tokio::time::timeout(HELP_POLL, pressed.notified()).await;
            }
            window.emptied().await;
        };
        round.while_leading(progress).await.is_some()
    }
}

impl EvictionState {
    /// Records that an entry may add `bytes` more than was evicted for it.
    fn note_unannounced(&mut self, bytes: u64) {
        self.has_unannounced |= bytes >= UNANNOUNCED_BYTES_MIN;
    }

    /// The excess that the next entry may leave above the limit. It never rises while the limit stays the same.
    fn tolerate(&mut self, limit: u64, excess: i64) -> i64 {
        let before = self.tolerated.filter(|(known, _)| *known == limit).map_or(i64::MAX, |(_, tolerated)| tolerated);
        let tolerated = before.min(excess).max(0);
        self.tolerated = Some((limit, tolerated));
        tolerated
    }
}

#[cfg(test)]
mod tests {
    use kvorum_protocol::Protocol;

    use super::*;
    use crate::proposal::Chunk;
    use crate::proposer::admission::test_node::{MB, TestNode};

    #[test]
    fn the_tolerated_excess_only_falls_until_the_limit_changes() {
        let mut state = EvictionState::default();
        for (case, limit, excess, tolerated) in [
            ("the first excess", 1000, 500, 500),
            ("the excess has risen", 1000, 700, 500),
            ("the excess has fallen", 1000, 200, 200),
            ("within the limit", 1000, -50, 0),
            ("above the same limit again", 1000, 300, 0),
            ("a lower limit", 400, 900, 900),
            ("the first limit again", 1000, 300, 300),
        ] {
            assert_eq!(state.tolerate(limit, excess), tolerated, "{case}");
        }
    }

    #[test]
    fn writes_are_refused_only_above_the_limit_without_victims_and_under_a_policy_that_spares_keys() {
        for (policy, excess_before, has_victims, is_refused) in [
            ("noeviction", 0, false, false),
            ("noeviction", 1, false, true),
            ("volatile-lru", 1, false, true),
            ("volatile-lru", 1, true, false),
            ("allkeys-lru", 1, false, false),
        ] {
            let mut node = TestNode::new(1024 * MB, policy);
            let mut evictions = Evictions::default();
            evictions.chunk = has_victims.then(|| Chunk::new(Protocol::Resp2));
            node.admission.eviction.tolerated = Some((1000, 0));
            let is_exhausted = matches!(node.admission.give_up(evictions, excess_before), EvictionOutcome::Exhausted);
            assert_eq!(is_exhausted, is_refused, "{policy}, excess {excess_before}, victims {has_victims}");
            assert_eq!(node.admission.eviction.tolerated, None, "the next entry tolerates the excess that it finds");
        }
    }
}
