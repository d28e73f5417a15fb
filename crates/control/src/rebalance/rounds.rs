//! Finds the learners that keep pace with their leader, but at a distance. Pure.
//!
//! Under constant writes, a learner with a slow disk or link is always some time behind, and so never comes within a
//! few entries of the leader. Its progress is therefore measured in *rounds*, as Ongaro's dissertation proposes. A
//! round ends when the learner has all that the leader had at the round's start.

use std::time::Duration;

use kvorum_raft::MembershipStatus;
use kvorum_runtime::collections::SortedMap;
use kvorum_topology::ReplicaId;
use tokio::time::Instant;

/// A learner that takes longer for a round is still catching up, or cannot keep pace.
const ROUND_TIME_MAX: Duration = Duration::from_secs(30);
/// So many rounds in a row must end in time. A learner that gains on the leader has come close by then.
const ROUNDS_MIN: u32 = 3;

/// The current round of each learner of one group.
#[derive(Debug, Default)]
pub struct Rounds(SortedMap<ReplicaId, Round>);

#[derive(Debug, Clone, Copy)]
struct Round {
    began: Instant,
    /// The leader's last index at that time.
    goal: u64,
    /// How many of the rounds just before this one have ended in time.
    timely_count: u32,
}

impl Rounds {
    /// Returns `status` with the learners that keep pace shown as caught up. Call this at every look at the group.
    pub fn credit(&mut self, mut status: MembershipStatus, now: Instant) -> MembershipStatus {
        let next = |timely_count| Round { began: now, goal: status.last_log_index, timely_count };
        let learners = status.matched.iter().filter(|(replica, _)| !status.voters.contains(replica));
        let rounds = learners.map(|(replica, matched)| {
            let round = match self.0.get(replica).filter(|round| now - round.began <= ROUND_TIME_MAX) {
                None => next(0),
                Some(round) if *matched >= round.goal => next(round.timely_count.saturating_add(1)),
                Some(round) => *round,
            };
            (*replica, round)
        });
        self.0 = rounds.collect();
        for (replica, _) in self.0.iter().filter(|(_, round)| round.timely_count >= ROUNDS_MIN) {
            status.matched.insert(*replica, status.last_log_index);
        }
        status
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const LEARNER: ReplicaId = ReplicaId(2);
    const ENTRIES_PER_SECOND: u64 = 1000;

    /// The second at which a learner first counts as caught up, if it has `has(second)` seconds of the writes.
    fn credited_at(has: fn(u64) -> u64) -> Option<u64> {
        let mut rounds = Rounds::default();
        let began = Instant::now();
        (0..300).find(|second| {
            let status = MembershipStatus {
                matched: [(LEARNER, has(*second) * ENTRIES_PER_SECOND)].into(),
                last_log_index: (100 + second) * ENTRIES_PER_SECOND,
                ..MembershipStatus::default()
            };
            let status = rounds.credit(status, began + Duration::from_secs(*second));
            status.matched[&LEARNER] == status.last_log_index
        })
    }

    #[test]
    fn a_learner_counts_as_caught_up_only_if_it_keeps_pace() {
        assert_eq!(credited_at(|second| 98 + second), Some(6), "two seconds behind");
        assert_eq!(credited_at(|second| 76 + second), Some(72), "24 seconds behind");
        assert_eq!(credited_at(|second| 60 + second), None, "40 seconds behind");
        assert_eq!(credited_at(|second| 90 + second / 2), None, "falling behind");
        assert_eq!(credited_at(|_| 99), None, "standing still");
    }
}
