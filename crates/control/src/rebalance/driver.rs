//! Changes the groups' memberships and leaders to match the topology. It runs on every node and acts for the groups
//! that the node leads, so each group has one driver. openraft refuses a second membership change while one is in
//! progress, and every step is idempotent.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::time::Duration;

use kvorum_config::Storage;
use kvorum_group::{Group, Heir};
use kvorum_raft::{ChangeError, MembershipStatus, failpoints};
use kvorum_runtime::clock::{Timestamp, until_tick};
use kvorum_runtime::collections::SortedMap;
use kvorum_topology::{GroupId, NodeId, ReplicaId, Topology};
use tokio::time::Instant;

use crate::plane::{AwaitedSnapshot, ControlPlane};
use crate::rebalance::plan::{Desired, Step, Unheard, have_answered, next_step, weakens};
use crate::rebalance::rounds::Rounds;
use crate::rebalance::votes::desired_of_meta;

const INTERVAL: Duration = Duration::from_millis(500);
/// Replaces `INTERVAL` while a membership is being changed.
const BUSY_INTERVAL: Duration = Duration::from_millis(100);
/// How long another node leads a group before handing it back to the preferred leader. This is longer than a node may
/// take to stop. Otherwise a stopping node would get back the leadership that it has just handed over.
const PREFERENCE_DELAY: Duration = Duration::from_secs(12);

/// Leaderships return to their preferred nodes one at a time. Nodes take turns of this length by the wall clock. A node
/// hands over one group per turn, and starts only in the first `TURN_BEGIN_MS` of the turn. A wrong clock can make two
/// hand-overs coincide, which is harmless.
const TURN_MS: i64 = 1000;
const TURN_BEGIN_MS: i64 = 600;
const _: () = assert!(TURN_BEGIN_MS < TURN_MS);
/// In a cluster with more nodes than this, nodes share turns, so that no node waits long.
const TURNS_MAX: usize = 16;

/// How long the driver waits for one step, so that a group that cannot commit does not block the others. The proposal
/// stays in effect after the timeout, and a half-done change is completed later.
const STEP_WAIT_MAX: Duration = Duration::from_secs(5);

/// How many entries a voter may lag and still be handed the leadership. This allows for entries in flight and entries
/// that are held back for a few milliseconds (`raft/transport/pace.rs`).
const CLOSE_ENTRIES: u64 = 64;

/// How long a departing leader waits for the preferred voter to be able to lead before it accepts another voter.
const HEIR_WAIT_MAX: Duration = Duration::from_secs(2);

/// An election that has not deposed the leader within this time is assumed to have failed.
const ELECTION_WAIT_MAX: Duration = Duration::from_secs(1);

/// How long a leader's writes wait for its own disk before it hands over to a voter that has kept up.
const QUEUE_FULL_MAX: Duration = Duration::from_secs(1);

/// A group that this node leads.
struct Led {
    since: Instant,
    /// The snapshot that must exist before the group's next replica is added.
    awaited: Option<AwaitedSnapshot>,
    /// Since when a hand-over has been due because this node is draining or its replica is being removed.
    due: Option<Instant>,
    /// Since when the log's queue has been full at every look.
    queue_full_since: Option<Instant>,
    rounds: Rounds,
    wish: Wish,
}

/// The meta group, while this node leads it.
#[derive(Default)]
struct LedMeta {
    unheard: Unheard,
    wish: Wish,
}

/// A pending change of voters, which waits for those voters to answer.
#[derive(Default)]
struct Wish {
    /// The proposed voters, each with whether it is connected. Any difference restarts the wait: when an awaited voter
    /// disconnects, the answers that the others gave in the meantime are stale.
    voters: SortedMap<ReplicaId, bool>,
    since: Option<Instant>,
}

impl Wish {
    /// Returns `step`, or `Wait` if `step` is a change to voters that have not answered yet. Every step must pass
    /// through here.
    ///
    /// § This must not block until the voters answer, because the change that is made has to be the change that is
    /// desired at that moment. A node could be forgotten during the wait, and would then get a vote that it never
    /// casts.
    fn check(&mut self, step: Option<Step>, status: &MembershipStatus, reachable: &BTreeSet<NodeId>) -> Option<Step> {
        let before = std::mem::take(self);
        let Some(Step::ChangeVoters(voters)) = &step else { return step };
        let is_connected = |voter| status.members.get(voter).is_some_and(|node| reachable.contains(node));
        let voters = voters.iter().map(|voter| (*voter, is_connected(voter))).collect();
        let since = before.since.filter(|_| before.voters == voters).unwrap_or_else(Instant::now);
        if have_answered(&voters, status, since.elapsed()) {
            return step;
        }
        *self = Self { voters, since: Some(since) };
        Some(Step::Wait)
    }
}

/// Runs the driver until the task is aborted.
pub async fn drive(control: Arc<ControlPlane>) {
    let mut led: SortedMap<GroupId, Led> = SortedMap::new();
    let mut busy = false;
    let mut returned = None;
    let mut meta = LedMeta::default();
    let mut contested = SortedMap::new();
    loop {
        tokio::time::sleep(if busy { BUSY_INTERVAL } else { until_tick(INTERVAL) }).await;
        end_elections(&control, &mut contested).await;
        if control.meta.leads() {
            busy = !step_meta(&control, &mut meta).await;
        } else {
            busy = false;
            meta = LedMeta::default();
        }
        let groups = control.replicas.led_groups();
        led.retain(|id, _| groups.iter().any(|group| group.id() == *id));
        for group in groups {
            let begun = || Led {
                since: Instant::now(),
                awaited: None,
                due: None,
                queue_full_since: None,
                rounds: Rounds::default(),
                wish: Wish::default(),
            };
            let known = led.entry(group.id()).or_insert_with(begun);
            let done = step_group(&control, &group, known).await;
            busy |= !done;
            let topology = control.replicas.topology();
            let stays = |heir: &Heir| topology.draining(heir.node).is_none();
            known.queue_full_since =
                group.log.is_queue_full().then(|| known.queue_full_since.unwrap_or_else(Instant::now));
            let is_disk_slow = known.queue_full_since.is_some_and(|since| since.elapsed() >= QUEUE_FULL_MAX);
            if is_disk_slow || control.replicas.space().is_short() || control.replicas.accounts().stands_aside() {
                hand_over(&control, &group, stays).await;
            } else if done && known.since.elapsed() > PREFERENCE_DELAY && !refills(&topology, &group) {
                let turn = turn_of(&topology, control.replicas.node(), Timestamp::wall_now());
                if turn.is_some() && turn != returned {
                    // Spreads leaders: the topology prefers one node for each group.
                    let is_due = |heir: &Heir| heir.preferred && stays(heir) && is_reached(&control, heir.node);
                    hand_over(&control, &group, is_due).await;
                    returned = if group.leads() { returned } else { turn };
                }
            }
        }
    }
}

/// Whether the proxies and clients have had time to reconnect to a node that has come back.
///
/// § Only the hand-back for balance waits for this, because the present leader serves as well meanwhile. An election, a
/// stop, draining, a shortage of disk or memory and `CLUSTER FAILOVER` all need another leader now.
fn is_reached(control: &ControlPlane, node: NodeId) -> bool {
    !control.peers.awaits_proxies(node) && !control.peers.awaits_clients(node)
}

/// Whether a follower of a group in memory is being refilled. The next leader would have to begin that again, and the
/// follower has dropped its keys meanwhile, so a hand-over that is only for balance waits.
fn refills(topology: &Topology, group: &Group) -> bool {
    topology.storage() == Storage::Memory
        && group.membership().members.keys().any(|replica| group.acks.sends_snapshot(*replica))
}

/// Hands over a group that this node still leads although the hints show a later election. `contested` holds such
/// groups, each with the time at which that was first seen.
///
/// § A candidate may announce its election and then fail before any voter hears of it. The old leader carries on, but
/// other nodes send it no clients until they hear of a leader with a later term. A hand-over produces such a leader.
async fn end_elections(control: &ControlPlane, contested: &mut SortedMap<GroupId, Instant>) {
    let hints = control.routes.hints();
    let groups = control.replicas.led_groups();
    let led = groups.iter().map(|group| group.id()).chain(control.meta.leads().then_some(GroupId::META));
    let since = |group| (group, contested.get(&group).copied().unwrap_or_else(Instant::now));
    *contested = led.filter(|group| !hints.is_current(*group)).map(since).collect();
    let Some((&id, _)) = contested.iter().find(|(_, since)| since.elapsed() > ELECTION_WAIT_MAX) else { return };
    contested.remove(&id);
    tracing::info!(group = %id, "others wait for the end of an election that this leader has outlasted: it hands over");
    match groups.iter().find(|group| group.id() == id) {
        Some(group) => hand_over(control, group, |_| true).await,
        None => control.moves.hand_over_meta(|heir| heir.answers).await,
    }
}

/// The number of the current turn, if this node may start a hand-over now. `None` in another node's turn, and late in
/// its own.
fn turn_of(topology: &Topology, own: NodeId, now: Timestamp) -> Option<i64> {
    let position = topology.nodes().keys().position(|node| *node == own)?;
    let turns = topology.nodes().len().min(TURNS_MAX);
    let turn = now.as_ms().div_euclid(TURN_MS);
    let passed_ms = now.as_ms().rem_euclid(TURN_MS);
    let is_own = turn.rem_euclid(turns as i64) == (position % turns) as i64;
    (is_own && passed_ms < TURN_BEGIN_MS).then_some(turn)
}

/// Takes one step towards the meta group's desired membership. Returns true if the group has that membership already.
async fn step_meta(control: &ControlPlane, led: &mut LedMeta) -> bool {
    let topology = control.replicas.topology();
    let status = control.meta.membership();
    let reachable = led.unheard.answering(&status, &control.peers.reachable(), Instant::now());
    let desired = desired_of_meta(&topology, &status, &reachable);
    let Some(own) = topology.meta_replica_on(control.replicas.node()) else { return true };
    // § The scheduler removes a node from the cluster once it is no meta voter, and goes by the newest topology. A plan
    // from an older topology could make that node a voter again just before its removal.
    if desired.voters != desired_of_meta(&control.replicas.newest_topology(), &status, &reachable).voters {
        return false;
    }
    let step = step_for(own, None, &desired, &status, &reachable, &control.peers.cuts());
    match led.wish.check(step, &status, &reachable) {
        Some(step) => take(control, GroupId::META, step).await,
        None => {
            let stays = |heir: &Heir| desired.voters.contains_key(&heir.replica) && reachable.contains(&heir.node);
            control.moves.hand_over_meta(|heir| heir.answers && stays(heir)).await;
            false
        }
    }
}

/// The next membership step for the leader `own`, or `None` if it must hand over its leadership first. For `cuts`, see
/// `Peers::cuts`.
///
/// § A leader never removes itself, because with openraft it would be replaced only once the others notice its silence.
/// It first hands over to a voter that stays, and remains a voter until there is one. That voter must be reachable.
/// Otherwise the leadership would fall to another departing replica, which would do the same, for ever, and no replica
/// would lead for long enough to replace the lost one.
///
/// The leader also remains a voter until an incoming `preferred` replica has become a voter, so that the group is
/// handed over once and not twice.
fn step_for(
    own: ReplicaId,
    preferred: Option<ReplicaId>,
    desired: &Desired,
    status: &MembershipStatus,
    reachable: &BTreeSet<NodeId>,
    cuts: &BTreeSet<(NodeId, NodeId)>,
) -> Option<Step> {
    let mut next = desired.clone();
    if !desired.voters.contains_key(&own) {
        let there = || desired.voters.iter().filter(|(_, node)| reachable.contains(node)).map(|(replica, _)| *replica);
        let heir_comes = there().any(|replica| Some(replica) == preferred && !status.voters.contains(&replica));
        if !heir_comes && there().any(|replica| status.voters.contains(&replica)) {
            return None;
        }
        next.learners.remove(&own);
        next.voters.extend(status.members.get(&own).map(|node| (own, *node)));
    }
    // § Check the final membership (`desired`), not the interim one (`next`): the next leader will remove this replica
    // without checking which nodes reach each other.
    Some(match next_step(&next, status, reachable) {
        Step::ChangeVoters(_) if weakens(desired, status, reachable, cuts) => Step::Wait,
        step => step,
    })
}

/// Takes one step towards a data group's desired membership. Returns true if the group has that membership already.
async fn step_group(control: &ControlPlane, group: &Arc<Group>, led: &mut Led) -> bool {
    let topology = control.replicas.topology();
    let Some(info) = topology.group(group.id()) else { return false };
    let desired = Desired { voters: info.replicas.clone(), learners: BTreeMap::new() };
    let status = led.rounds.credit(group.membership(), Instant::now());
    let reachable = control.peers.reachable();
    let step = step_for(group.replica(), Some(info.preferred), &desired, &status, &reachable, &control.peers.cuts());
    let step = led.wish.check(step, &status, &reachable);
    // A draining node hands over only once the scheduler has preferred another replica, and that replica is a voter or
    // is unreachable. Every hand-over makes all clients reload the slot map.
    let has_heir = status.voters.contains(&info.preferred) || !reachable.contains(&info.replicas[&info.preferred]);
    let leaves = topology.draining(control.replicas.node()).is_some() && info.preferred != group.replica() && has_heir;
    if step.is_none() || leaves {
        let any_will_do = led.due.get_or_insert_with(Instant::now).elapsed() > HEIR_WAIT_MAX;
        // While this leader's replica stays in the group, it does not hand over to another draining node, which would
        // only hand over again.
        let stays = |heir: &Heir| step.is_none() || topology.draining(heir.node).is_none();
        let will_do = |heir: &Heir| any_will_do && stays(heir) && desired.voters.contains_key(&heir.replica);
        failpoints::before("heir", group.id().0).await;
        hand_over(control, group, |heir| heir.preferred || will_do(heir)).await;
    } else {
        led.due = None;
    }
    let Some(step) = step.filter(|_| group.leads()) else { return false };
    if !matches!(step, Step::AddLearner(..)) {
        led.awaited = None;
    } else if !control.moves.prepare_for_replica(group, &mut led.awaited).await {
        return false;
    }
    take(control, group.id(), step).await
}

/// Carries out `step`. Returns true if there was nothing left to do.
async fn take(control: &ControlPlane, group: GroupId, step: Step) -> bool {
    if matches!(step, Step::Done | Step::Wait) {
        return step == Step::Done;
    }
    let halt = match (&step, group) {
        (Step::AddLearner(..), GroupId::META) => "meta-learner",
        (Step::AddLearner(..), _) => "learner",
        (Step::ChangeVoters(_), GroupId::META) => "meta-voters",
        (_, GroupId::META) => "meta-members",
        (_, _) => "voters",
    };
    failpoints::before(halt, group.0).await;
    match tokio::time::timeout(STEP_WAIT_MAX, change(control, group, &step)).await {
        Ok(Ok(())) => tracing::info!(%group, ?step, "membership changed"),
        // The leadership is new or lost, or another change is in progress. The next round plans again.
        Ok(Err(error)) => tracing::info!(%group, ?step, %error, "membership not changed"),
        Err(_) => tracing::warn!(%group, ?step, "membership not changed in time: is a quorum of the group connected?"),
    }
    false
}

async fn change(control: &ControlPlane, group: GroupId, step: &Step) -> Result<(), ChangeError> {
    match step {
        Step::Done | Step::Wait => Ok(()),
        Step::AddLearner(replica, node) => control.meta.add_learner(group, *replica, *node).await,
        Step::ChangeVoters(voters) => control.meta.change_voters(group, voters).await,
        Step::RemoveLearners(gone) => control.meta.remove_learners(group, gone).await,
    }
}

/// Hands the leadership to a voter that is `wanted`, has disk space and has caught up. A voter that is far behind would
/// only stall writes. If the hand-over is refused or times out, the next round tries again.
async fn hand_over(control: &ControlPlane, group: &Arc<Group>, wanted: impl Fn(&Heir) -> bool) {
    let suits = |heir: &Heir| heir.able && heir.answers && heir.lag <= CLOSE_ENTRIES && wanted(heir);
    control.moves.hand_over(group.clone(), Instant::now() + STEP_WAIT_MAX, suits).await;
}

#[cfg(test)]
mod tests {
    use kvorum_topology::{fixture_node, fixture_topology};

    use super::*;

    fn members(ids: &[u64]) -> BTreeMap<ReplicaId, NodeId> {
        ids.iter().map(|id| (ReplicaId(*id), NodeId([*id as u8; 20]))).collect()
    }

    /// Replica 1 leads. All `wished` replicas are members already and have caught up.
    #[derive(Default)]
    struct Case<'a> {
        wished: &'a [u64],
        voters: &'a [u64],
        preferred: Option<u64>,
        lost: &'a [u64],
        cut: Option<[u8; 2]>,
    }

    fn step(Case { wished, voters, preferred, lost, cut }: Case<'_>) -> Option<Step> {
        let desired = Desired { voters: members(wished), learners: BTreeMap::new() };
        let all = members(&[wished, voters].concat());
        let matched = all.keys().map(|replica| (*replica, 0)).collect();
        let reachable = all.iter().filter(|(replica, _)| !lost.contains(&replica.0)).map(|(_, node)| *node).collect();
        let voters = members(voters).into_keys().collect();
        let status = MembershipStatus { voters, members: all, matched, ..MembershipStatus::default() };
        let cuts = cut.iter().map(|[one, other]| (NodeId([*one; 20]), NodeId([*other; 20]))).collect();
        step_for(ReplicaId(1), preferred.map(ReplicaId), &desired, &status, &reachable, &cuts)
    }

    fn change_to(voters: &[u64]) -> Option<Step> {
        Some(Step::ChangeVoters(members(voters).into_keys().collect()))
    }

    #[test]
    fn a_leader_that_is_to_go_hands_over_to_one_that_stays_and_waits_until_there_is_one() {
        let of = |wished, voters| step(Case { wished, voters, ..Case::default() });
        assert_eq!(of(&[1, 2, 3], &[1, 2, 3]), Some(Step::Done));
        assert_eq!(of(&[2, 3, 4], &[1, 2, 3]), None);
        assert_eq!(of(&[4], &[1]), change_to(&[1, 4]), "a sole voter first gets a second one");
        assert_eq!(of(&[4], &[1, 4]), None);
        let alone = Case { wished: &[3, 4], voters: &[1, 2, 3], lost: &[3], ..Case::default() };
        assert_eq!(step(alone), change_to(&[1, 3, 4]), "the one that stays is not there");
    }

    #[test]
    fn a_leader_that_is_to_go_waits_for_a_preferred_replica_that_comes() {
        let comes = || Case { wished: &[2, 3, 4], voters: &[1, 2, 3], preferred: Some(4), ..Case::default() };
        assert_eq!(step(comes()), change_to(&[1, 2, 3, 4]));
        assert_eq!(step(Case { voters: &[1, 2, 3, 4], ..comes() }), None);
        assert_eq!(step(Case { lost: &[4], ..comes() }), None, "it does not come");
        assert_eq!(step(Case { cut: Some([2, 4]), ..comes() }), Some(Step::Wait), "it would weaken the group");
    }

    #[tokio::test(start_paused = true)]
    async fn voters_answer_anew_when_one_that_was_waited_for_is_missed() {
        let second = Duration::from_secs(1);
        let check = |wish: &mut Wish, ago: [u32; 3], reachable: &[u64]| {
            let heard = (1..).map(ReplicaId).zip(ago.map(|ago| ago * second)).collect();
            let status = MembershipStatus { members: members(&[1, 2, 3]), heard, ..MembershipStatus::default() };
            wish.check(change_to(&[1, 2, 3]), &status, &members(reachable).into_values().collect()) != Some(Step::Wait)
        };
        let mut wish = Wish::default();
        assert!(!check(&mut wish, [0, 1, 1], &[1, 2, 3]));
        tokio::time::advance(2 * second).await;
        assert!(!check(&mut wish, [0, 3, 1], &[1, 2, 3]));
        assert!(!check(&mut wish, [0, 3, 1], &[1, 3]), "the third may have fallen silent since");
        tokio::time::advance(second).await;
        assert!(check(&mut wish, [0, 4, 1], &[1, 3]));
    }

    #[test]
    fn nodes_return_leaderships_in_turns_with_a_pause_between_them() {
        let topology = fixture_topology(3, 3, 3);
        let mut last: Option<(usize, i64)> = None;
        let mut counts = [0; 3];
        for ms in (-3000..30_000).step_by(50) {
            let own = |index: &usize| turn_of(&topology, fixture_node(*index as u8 + 1), Timestamp(ms)).is_some();
            let nodes: Vec<usize> = (0..3).filter(own).collect();
            assert!(nodes.len() <= 1, "{nodes:?} at once");
            for node in nodes {
                counts[node] += 1;
                let apart = last.is_none_or(|(other, then)| other == node || ms - then > TURN_MS - TURN_BEGIN_MS);
                assert!(apart, "{last:?} and {node} at {ms}");
                last = Some((node, ms));
            }
        }
        assert!(counts.iter().all(|count| *count == counts[0]), "{counts:?}");
        let turn = |ms| turn_of(&topology, fixture_node(1), Timestamp(ms));
        assert_eq!((turn(0), turn(599), turn(600), turn(3000)), (Some(0), Some(0), None, Some(3)));
    }
}
