//! Tracks what each follower has acknowledged: when it last accepted this node's leadership, which extends the lease,
//! and up to which entry, which paces the appends (`transport/pace.rs`).
//!
//! § Acknowledgements are tracked here, where requests are sent, and not taken from openraft. Its clock stops while the
//! machine is suspended, and it cannot tell a promise from an ordinary answer. Here an acknowledgement is dated just
//! before the answered request itself was queued.

use std::cmp::Ordering;
use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::time::Duration;

use kvorum_runtime::clock::Boottime;
use kvorum_runtime::collections::{CollectTree, SortedMap};
use kvorum_topology::ReplicaId;
use parking_lot::Mutex;

use crate::types::{LeaderId, StoredMembership};

/// A disk that takes longer than this for one write counts as hung, not merely slow.
pub const DISK_WAIT_MAX: Duration = Duration::from_secs(30);

/// The acknowledgements of one group's followers.
#[derive(Debug, Default)]
pub struct Acks(Mutex<State>);

#[derive(Debug, Default)]
struct State {
    followers: SortedMap<ReplicaId, Acked>,
    /// The *front*: just enough followers to make a quorum with the leader. Entries are sent to them first.
    front: Vec<ReplicaId>,
    /// The snapshots that are being sent, or were sent recently, by recipient.
    snapshots: SortedMap<ReplicaId, Sent>,
    hold_count: u64,
    /// Whether followers sync entries before they acknowledge them.
    are_durable: bool,
    /// Followers that have lost entries which they had acknowledged.
    rolled_back: BTreeSet<ReplicaId>,
}

#[derive(Debug)]
struct Sent {
    /// The index of the last entry that the snapshot's file covers.
    index: u64,
    /// Tells this transfer from an earlier one to the same replica.
    number: u64,
    /// When the transfer completed or was abandoned.
    ended: Option<Boottime>,
}

/// Keeps the entries after a snapshot from being purged, until `HELD_AFTER` after this guard is dropped.
pub struct Hold {
    acks: Arc<Acks>,
    replica: ReplicaId,
    number: u64,
    outlasts_guard: bool,
}

/// How long a hold lasts after its snapshot was sent. Replication resumes within that time, and openraft does not
/// purge entries that it is sending.
const HELD_AFTER: Duration = Duration::from_secs(5);

impl Hold {
    /// Makes the hold end with this guard, unless `note_delivered` is called. A live snapshot is never sent twice.
    pub(crate) fn only_if_delivered(mut self) -> Self {
        self.outlasts_guard = false;
        self
    }

    pub(crate) fn note_delivered(&mut self) {
        self.outlasts_guard = true;
    }
}

impl Drop for Hold {
    fn drop(&mut self) {
        let snapshots = &mut self.acks.0.lock().snapshots;
        if let Some(sent) = snapshots.get_mut(&self.replica).filter(|sent| sent.number == self.number) {
            sent.ended = Some(Boottime::now());
            if !self.outlasts_guard {
                snapshots.remove(&self.replica);
            }
        }
    }
}

#[derive(Debug, Clone, Copy)]
struct Acked {
    leader: LeaderId,
    /// Send time of the last request that the follower has answered with its disk up to date.
    sent: Boottime,
    /// Send time of the last request that renewed the follower's promise not to vote. Never earlier than `sent`.
    promised: Boottime,
    /// Index of the last entry of an accepted request; 0 before the first.
    last: u64,
    /// Moving average of the nanoseconds from sending entries to their acknowledgement. `None` before the first.
    took: Option<u64>,
}

/// A follower is slow if it takes longer than this plus twice the fastest follower's time. A slow follower joins the
/// front only if the quorum needs it.
const SLOW_NS: u64 = 2_000_000;
/// Each request has a weight of `1 / SMOOTHING` in the moving average `took`.
const SMOOTHING: u64 = 8;

impl Acked {
    fn took_as_well(&mut self, took: Option<u64>) {
        self.took = match (self.took, took) {
            (Some(mean), Some(took)) => Some(mean - mean / SMOOTHING + took / SMOOTHING),
            (mean, took) => took.or(mean),
        };
    }
}

impl Acks {
    /// Creates the tracker for a group that runs with this configuration.
    pub fn new(config: &openraft::Config) -> Self {
        Self(Mutex::new(State { are_durable: config.allow_log_reversion != Some(true), ..State::default() }))
    }

    /// The last local leader to which `replica` has acknowledged entries, and the highest index acknowledged. The
    /// replica must keep that entry for as long as it follows that leader.
    pub fn last_durable(&self, replica: ReplicaId) -> Option<(LeaderId, u64)> {
        let state = self.0.lock();
        let acked = state.followers.get(&replica).filter(|acked| state.are_durable && acked.last > 0)?;
        Some((acked.leader, acked.last))
    }

    /// Records that `replica` has lost an entry that it acknowledged. Returns true the first time.
    pub(crate) fn record_rollback(&self, replica: ReplicaId) -> bool {
        self.0.lock().rolled_back.insert(replica)
    }

    pub fn rolled_back(&self) -> BTreeSet<ReplicaId> {
        self.0.lock().rolled_back.clone()
    }

    /// Forgets the acknowledgements of `replica`, and any record of its rollback.
    pub fn forget(&self, replica: ReplicaId) {
        let mut state = self.0.lock();
        state.followers.remove(&replica);
        state.rolled_back.remove(&replica);
    }

    /// Whether a snapshot is on its way to `replica`, or has only just arrived.
    pub fn sends_snapshot(&self, replica: ReplicaId) -> bool {
        let is_held = |sent: &Sent| sent.ended.is_none_or(|ended| Boottime::now().saturating_since(ended) < HELD_AFTER);
        self.0.lock().snapshots.get(&replica).is_some_and(is_held)
    }

    /// Records that `replica` has accepted a request from `leader`. The request was sent at or after `sent`, and `last`
    /// is the index of its last entry, if it had entries.
    pub(crate) fn record(&self, replica: ReplicaId, leader: LeaderId, sent: Boottime, last: Option<u64>) {
        let took = last.map(|_| Boottime::now().saturating_since(sent).as_nanos() as u64);
        let mut state = self.0.lock();
        let acked = Acked { leader, sent, promised: sent, last: last.unwrap_or(0), took };
        let known = state.followers.entry(replica).or_insert(acked);
        match leader.cmp(&known.leader) {
            Ordering::Greater => *known = acked,
            Ordering::Equal => {
                known.sent = known.sent.max(sent);
                known.promised = known.promised.max(sent);
                known.last = known.last.max(acked.last);
                known.took_as_well(took);
            }
            Ordering::Less => (),
        }
        debug_assert!(known.sent <= known.promised, "a follower's promise is older than its acknowledgement");
    }

    /// Records that `replica` has answered a heartbeat while its disk is behind (`transport/heartbeats.rs`). § The
    /// promise counts only if the replica has acknowledged `leader` before, which proves that its vote is stored.
    /// Returns false otherwise.
    pub(crate) fn record_promise(&self, replica: ReplicaId, leader: LeaderId, sent: Boottime) -> bool {
        let mut state = self.0.lock();
        let Some(known) = state.followers.get_mut(&replica).filter(|known| known.leader == leader) else {
            return false;
        };
        known.promised = known.promised.max(sent);
        true
    }

    /// Chooses the front: just enough other voters to make a quorum with the leader. They are taken in the order of
    /// `turns`, with slow followers last. That is the election order of `group/replica/leader_transfer.rs`, so the
    /// first follower to stand for election has the longest log.
    pub fn form_front(&self, membership: &StoredMembership, mut turns: Vec<ReplicaId>) {
        let mut state = self.0.lock();
        let [voters] = membership.membership().get_joint_config().as_slice() else {
            // A joint membership needs a quorum of each set, so send to all followers at once until the change is done.
            state.front.clear();
            return;
        };
        let took = |replica: &ReplicaId| state.followers.get(replica).and_then(|acked| acked.took);
        let fastest = turns.iter().filter_map(took).min().unwrap_or(0);
        turns.sort_by_key(|replica| took(replica).is_some_and(|took| took > SLOW_NS + 2 * fastest));
        turns.truncate(voters.len() / 2);
        state.front = turns;
    }

    /// How long the front's slowest follower usually takes to accept entries. Zero if unknown.
    pub(crate) fn front_takes(&self) -> Duration {
        let state = self.0.lock();
        let took = state.front.iter().filter_map(|replica| state.followers.get(replica)?.took);
        Duration::from_nanos(took.max().unwrap_or(0))
    }

    #[cfg(debug_assertions)]
    pub fn front(&self) -> Vec<ReplicaId> {
        self.0.lock().front.clone()
    }

    /// Records the start of sending a snapshot whose file covers entries up to `index`, and holds the later entries.
    pub fn hold(self: &Arc<Self>, replica: ReplicaId, index: u64) -> Hold {
        let mut state = self.0.lock();
        state.hold_count += 1;
        let number = state.hold_count;
        state.snapshots.insert(replica, Sent { index, number, ended: None });
        Hold { acks: self.clone(), replica, number, outlasts_guard: true }
    }

    /// Whether a snapshot was on its way to `replica` at any time from `since` on.
    pub fn has_sent_snapshot_since(&self, replica: ReplicaId, since: Boottime) -> bool {
        self.0.lock().snapshots.get(&replica).is_some_and(|sent| sent.ended.is_none_or(|ended| ended >= since))
    }

    /// The last entry of the snapshot that `replica` is being sent, or has only just received.
    pub fn held_for(&self, replica: ReplicaId) -> Option<u64> {
        self.held()?;
        self.0.lock().snapshots.get(&replica).map(|sent| sent.index)
    }

    /// The last entry that may be purged while snapshots are being sent. `None` if no snapshot holds entries.
    pub fn held(&self) -> Option<u64> {
        let now = Boottime::now();
        let mut state = self.0.lock();
        state.snapshots.retain(|_, sent| sent.ended.is_none_or(|ended| now.saturating_since(ended) < HELD_AFTER));
        state.snapshots.values().map(|sent| sent.index).min()
    }

    /// Clears the front. Called when this replica stops leading.
    pub fn dissolve_front(&self) {
        self.0.lock().front.clear();
    }

    /// The index up to which the whole front has acknowledged `leader`, and which can therefore commit without
    /// `follower`. `None` if `follower` is in the front, or if there is no front.
    pub(crate) fn acked_without(&self, follower: ReplicaId, leader: LeaderId) -> Option<u64> {
        let state = self.0.lock();
        if state.front.contains(&follower) {
            return None;
        }
        let acked = state.front.iter().map(|replica| match state.followers.get(replica) {
            Some(acked) if acked.leader == leader => acked.last,
            Some(_) | None => 0,
        });
        acked.min()
    }

    /// For each follower that has acknowledged `leader`, the age of the last request that it accepted. § Promises do
    /// not count, so a node whose disk hangs is not made a leader or a voter.
    pub(crate) fn ages(&self, leader: LeaderId) -> BTreeMap<ReplicaId, Duration> {
        let state = self.0.lock();
        let now = Boottime::now();
        let acked = state.followers.iter().filter(|(_, acked)| acked.leader == leader);
        acked.map(|(replica, acked)| (*replica, now.saturating_since(acked.sent))).collect_tree()
    }

    /// The latest time at or after which a quorum of every voter set has acknowledged `leader`, whose replica is `own`.
    /// `None` if there is no such quorum, or if the leader is the sole voter.
    pub fn quorum(&self, leader: LeaderId, own: ReplicaId, membership: &StoredMembership) -> Option<Boottime> {
        let state = self.0.lock();
        let acked = |voter: &u64| match state.followers.get(&ReplicaId(*voter)) {
            // The leader always counts as having acknowledged itself.
            _ if *voter == own.0 => Some(Boottime(u64::MAX)),
            Some(acked) if acked.leader == leader => Some(acked.promised),
            Some(_) | None => None,
        };
        let sets = membership.membership().get_joint_config();
        let quorums = sets.iter().map(|voters| {
            let mut times: Vec<Option<Boottime>> = voters.iter().map(acked).collect();
            times.sort_unstable_by(|left, right| right.cmp(left));
            times.get(voters.len() / 2).copied().flatten()
        });
        quorums.min().flatten().filter(|time| *time != Boottime(u64::MAX))
    }

    /// Whether a quorum has acknowledged `leader`, whose replica is `own`, at or after `since`. A sole voter is a
    /// quorum.
    pub fn confirm(&self, leader: LeaderId, own: ReplicaId, membership: &StoredMembership, since: Boottime) -> bool {
        let acked = self.quorum(leader, own, membership);
        membership.voter_ids().eq([own.0]) || acked.is_some_and(|acked| acked >= since)
    }

    /// Like `confirm`, for the period `within` before now.
    pub fn hears_quorum(
        &self,
        leader: LeaderId,
        own: ReplicaId,
        membership: &StoredMembership,
        within: Duration,
    ) -> bool {
        let since = Boottime::now().0.saturating_sub(within.as_nanos() as u64);
        self.confirm(leader, own, membership, Boottime(since))
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::types::fixture::membership;

    const OWN: ReplicaId = ReplicaId(1);

    #[test]
    fn entries_behind_a_snapshot_are_held_while_it_is_on_its_way_and_a_moment_longer() {
        let acks = Arc::new(Acks::default());
        let one = acks.hold(ReplicaId(2), 50);
        let other = acks.hold(ReplicaId(3), 70);
        assert_eq!(acks.held(), Some(50));
        drop(one);
        assert_eq!(acks.held(), Some(50), "its first entries are yet to be sent");
        acks.0.lock().snapshots.get_mut(&ReplicaId(2)).expect("there").ended = Some(Boottime(0));
        assert_eq!(acks.held(), Some(70));
        drop(acks.hold(ReplicaId(3), 90));
        drop(other);
        assert_eq!(acks.held(), Some(90));
    }

    fn leader(term: u64) -> LeaderId {
        LeaderId { term, node_id: OWN.0 }
    }

    fn acks(times: &[(u64, u64)]) -> Acks {
        let acks = Acks::default();
        times.iter().for_each(|(replica, time)| acks.record(ReplicaId(*replica), leader(3), Boottime(*time), None));
        acks
    }

    #[test]
    fn a_quorum_is_as_old_as_its_oldest_member() {
        let five = membership(&[&[1, 2, 3, 4, 5]]);
        assert_eq!(acks(&[(2, 40), (3, 10)]).quorum(leader(3), OWN, &five), Some(Boottime(10)));
        assert_eq!(acks(&[(2, 40), (3, 10), (5, 30)]).quorum(leader(3), OWN, &five), Some(Boottime(30)));
        assert_eq!(acks(&[(2, 40)]).quorum(leader(3), OWN, &five), None);
        assert_eq!(acks(&[(2, 40), (9, 50)]).quorum(leader(3), OWN, &five), None, "9 does not vote");
    }

    #[test]
    fn a_read_is_confirmed_by_what_a_quorum_has_answered_since_it_began() {
        let three = membership(&[&[1, 2, 3]]);
        let acks = acks(&[(2, 40), (3, 10)]);
        let confirm = |leader, since| acks.confirm(leader, OWN, &three, Boottime(since));
        assert!(confirm(leader(3), 40) && !confirm(leader(3), 41) && !confirm(leader(4), 40));
        assert!(Acks::default().confirm(leader(3), OWN, &membership(&[&[OWN.0]]), Boottime(41)), "it is alone");
    }

    #[test]
    fn both_sets_of_a_joint_membership_must_have_acknowledged() {
        let joint = membership(&[&[1, 2, 3], &[1, 4, 5]]);
        assert_eq!(acks(&[(2, 40), (3, 50)]).quorum(leader(3), OWN, &joint), None);
        assert_eq!(acks(&[(2, 40), (4, 20)]).quorum(leader(3), OWN, &joint), Some(Boottime(20)));
    }

    #[test]
    fn an_acknowledgement_of_another_term_is_none_and_times_never_go_back() {
        let three = membership(&[&[1, 2, 3]]);
        let acks = acks(&[(2, 40), (2, 30)]);
        assert_eq!(acks.quorum(leader(3), OWN, &three), Some(Boottime(40)));
        assert_eq!(acks.quorum(leader(4), OWN, &three), None);
        assert_eq!([3, 4].map(|term| acks.ages(leader(term)).len()), [1, 0]);
        acks.record(ReplicaId(2), leader(4), Boottime(35), None);
        assert_eq!(acks.quorum(leader(4), OWN, &three), Some(Boottime(35)));
    }

    #[test]
    fn a_promise_prolongs_the_lease_of_an_acknowledged_leader_and_says_nothing_of_the_disk() {
        let three = membership(&[&[1, 2, 3]]);
        let acks = acks(&[(2, 40)]);
        let now = Boottime::now();
        assert!(
            !acks.record_promise(ReplicaId(3), leader(3), now) && !acks.record_promise(ReplicaId(2), leader(4), now)
        );
        assert_eq!(acks.quorum(leader(3), OWN, &three), Some(Boottime(40)));
        assert!(acks.record_promise(ReplicaId(2), leader(3), now));
        assert_eq!(acks.quorum(leader(3), OWN, &three), Some(now));
        assert!(acks.ages(leader(3))[&ReplicaId(2)] >= now.saturating_since(Boottime(40)));
    }

    fn form_front(acks: &Acks, membership: &StoredMembership, turns: &[u64]) {
        acks.form_front(membership, turns.iter().copied().map(ReplicaId).collect());
    }

    #[test]
    fn the_front_is_a_quorum_less_the_leader_those_whose_turn_is_first() {
        let acked_without = |turns: &[u64], follower, membership: &StoredMembership| {
            let acks = Acks::default();
            form_front(&acks, membership, turns);
            acks.acked_without(ReplicaId(follower), leader(3))
        };
        let three = membership(&[&[1, 2, 3]]);
        assert_eq!([2, 3].map(|follower| acked_without(&[2, 3], follower, &three)), [None, Some(0)]);
        assert_eq!([2, 3].map(|follower| acked_without(&[3, 2], follower, &three)), [Some(0), None]);
        let five = membership(&[&[1, 2, 3, 4, 5]]);
        let turns = [3, 4, 5, 2];
        assert_eq!([2, 3, 4, 5].map(|follower| acked_without(&turns, follower, &five)), [Some(0), None, None, Some(0)]);
        assert_eq!(acked_without(&[2], 2, &membership(&[&[1, 2]])), None, "the leader needs it");
        assert_eq!(acked_without(&[], 9, &membership(&[&[1]])), None, "a sole voter has no front");
        let joint = membership(&[&[1, 2, 3], &[1, 4, 5]]);
        assert_eq!([2, 3, 4, 5].map(|follower| acked_without(&[2, 3, 4, 5], follower, &joint)), [None; 4]);
    }

    #[test]
    fn what_the_slowest_of_the_front_has_is_committed_without_the_others() {
        let acks = Acks::default();
        form_front(&acks, &membership(&[&[1, 2, 3, 4, 5]]), &[2, 3, 4, 5]);
        let record = |replica, term, last| acks.record(ReplicaId(replica), leader(term), Boottime(1), last);
        record(2, 3, Some(7));
        assert_eq!(acks.acked_without(ReplicaId(4), leader(3)), Some(0));
        record(3, 3, Some(5));
        record(3, 3, None);
        assert_eq!(acks.acked_without(ReplicaId(4), leader(3)), Some(5), "a heartbeat takes nothing back");
        record(3, 4, Some(4));
        assert_eq!(acks.acked_without(ReplicaId(4), leader(3)), Some(0), "of another leadership, whose log is another");
    }

    #[test]
    fn a_follower_that_is_slow_to_answer_is_not_of_the_front_until_it_is_as_fast_again() {
        let acks = Acks::default();
        let record = |replica, took_ms: u64, last| {
            let sent = Boottime(Boottime::now().0 - took_ms * 1_000_000);
            acks.record(ReplicaId(replica), leader(3), sent, Some(last));
        };
        let is_front = |replica| {
            form_front(&acks, &membership(&[&[1, 2, 3]]), &[2, 3]);
            acks.acked_without(ReplicaId(replica), leader(3)).is_none()
        };
        // The times are long, so that a pause of this thread hardly changes them.
        record(2, 9000, 1);
        assert!(is_front(2), "nothing is known of the other");
        record(3, 300, 1);
        assert!(is_front(3), "it took a thirtieth of the time");
        (2..50).for_each(|last| record(2, 300, last));
        assert!(is_front(2));
    }
}
