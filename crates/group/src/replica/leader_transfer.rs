//! Chooses a group's next leader, both when a stopping leader hands over and when a leader's connection closes.
//!
//! A killed process's connections close at once, so an election need not wait for a long silence. openraft waits for
//! the leader's lease and then for a random time, to keep candidates from competing. Here all replicas learn of the
//! loss at the same moment, and take turns instead.
//!
//! § The early election cannot break a lease. It begins with a pre-vote, which openraft refuses as long as this
//! replica, or any voter that it asks, has heard from a leader within the election timeout. A live leader that has only
//! lost this connection keeps its term.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::time::Duration;

use kvorum_raft::election::sighted;
use kvorum_raft::log::GroupLog;
use kvorum_raft::membership;
use kvorum_topology::{GroupId, NodeId, ReplicaId};
use openraft::async_runtime::watch::WatchReceiver;
use tokio::time::Instant;

use crate::replica::handle::{Group, LAG_ENTRIES_MAX};
use crate::replica::settings::Timers;
use crate::state_machine::GroupRaft;

/// A voter that a group may be handed over to.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Heir {
    pub replica: ReplicaId,
    pub node: NodeId,
    /// How many entries of the leader's log the voter is not known to have.
    pub lag: u64,
    /// The topology names this voter as the preferred leader.
    pub preferred: bool,
    /// The voter has applied its log, and its node is connected and has disk space.
    pub able: bool,
    /// The voter has recently answered this leader. § Leadership goes to a silent voter only if there is no other
    /// choice. Lag does not reveal a hung disk, since in a quiet group such a voter lacks few entries. Writes would
    /// wait during every attempt. In the meta group an election would follow, and its winner, unaware of the silence,
    /// would try the same voter.
    pub answers: bool,
    /// How many of the present proxies have no link to the voter's node. Their clients would wait if it led.
    pub unlinked_proxy_count: usize,
}

/// Sorts the best heir first: a voter that can serve at once and that the proxies reach, then the preferred leader,
/// then the voter whose node leads the fewest groups. All leaders should not end up on one node, because some clients
/// know only the nodes that lead, and would have no node to ask if it died.
pub fn rank(heirs: &mut [Heir], leaderships: &Leaderships) {
    let led_by = |node: &NodeId| leaderships.get(node).copied().unwrap_or(0);
    heirs.sort_by_key(|heir| {
        let delays = (!heir.able, !heir.answers, heir.unlinked_proxy_count, heir.lag > LAG_ENTRIES_MAX);
        (delays, !heir.preferred, led_by(&heir.node), heir.lag)
    });
}

/// How many groups each live node leads.
pub type Leaderships = BTreeMap<NodeId, usize>;

/// The replicas that have not yet applied what their logs held a moment ago. If one of them were elected, clients would
/// wait until it had caught up.
pub type Late = BTreeSet<(NodeId, GroupId)>;

/// Starts an election once every voter's lease for the `lost` leader has run out, unless a new leader was elected
/// meanwhile.
pub(crate) async fn succeed(
    raft: GroupRaft,
    log: GroupLog,
    lost: ReplicaId,
    (leaderships, late): (Arc<Leaderships>, Arc<Late>),
    timers: Timers,
) {
    let (group, own) = log.key();
    let status = membership::status(&raft);
    let heirs = status.voters.iter().filter(|voter| **voter != lost);
    let heirs: Vec<_> = heirs.map(|heir| (*heir, status.members.get(heir).copied())).collect();
    let turn = turns(group, &heirs, &leaderships, &late).iter().position(|heir| *heir == own);
    let Some(turn) = turn.and_then(|turn| u32::try_from(turn).ok()) else { return };
    tokio::time::sleep(wait_of(turn, timers)).await;
    let leader = raft.server_metrics().borrow_watched().current_leader;
    if leader.is_none_or(|leader| leader == lost.0) {
        stand(&raft, &log).await;
    }
}

/// Starts an election, unless the replica has a floor (`raft/log/floors.rs`).
async fn stand(raft: &GroupRaft, log: &GroupLog) {
    if log.floor().lets_stand() {
        // This fails only if openraft's core has stopped, and then there is no election to hold.
        let _ = raft.trigger().elect(true).await;
    }
}

/// Starts an election at once in a group that has had no leader since this node started, and retries while the other
/// nodes may still be starting. When nodes start together, the preferred leader thus wins first. Any other winner would
/// have to hand over to it later, while clients are active.
///
/// The retries outlast the election timeout for which a restarted follower neither stands nor votes.
pub async fn stand_first(group: Arc<Group>, timers: Timers) {
    let raft = group.raft();
    let found_term = group.state().found_term;
    let until = Instant::now() + timers.election_max + timers.election_min;
    while Instant::now() < until && sighted(raft, found_term) == (found_term, None) {
        stand(raft, &group.log).await;
        tokio::time::sleep(timers.heartbeat).await;
    }
}

/// The order in which `heirs` stand for election if the leader is lost. `heirs` are the other voters, sorted by id,
/// with their nodes. As in `rank`, voters on the nodes that lead the fewest groups come first. Voters that are late or
/// whose node is away come last. Ties are broken differently in each group, or one node would take over all groups of
/// the lost node.
///
/// The leader sends entries in the same order (`raft/lease/acks.rs`), because an heir that lacked the last entries
/// would lose its election and waste a turn.
pub(crate) fn turns(
    group: GroupId,
    heirs: &[(ReplicaId, Option<NodeId>)],
    leaderships: &Leaderships,
    late: &Late,
) -> Vec<ReplicaId> {
    debug_assert!(heirs.is_sorted_by_key(|(heir, _)| *heir), "all replicas must arrive at the same order");
    let mut order = heirs.to_vec();
    let first = group.0 as usize % order.len().max(1);
    order.rotate_left(first);
    let led = |node: &Option<NodeId>| {
        let node = node.filter(|node| !late.contains(&(*node, group)))?;
        leaderships.get(&node).copied()
    };
    order.sort_by_key(|(_, node)| (led(node).is_none(), led(node)));
    order.into_iter().map(|(heir, _)| heir).collect()
}

/// How long the heir with this turn waits. The leader's last messages may be read after its connection has closed, so a
/// margin is added to the lease. A turn is longer than an election, because two simultaneous candidates may both lose.
fn wait_of(turn: u32, timers: Timers) -> Duration {
    let turns = (timers.heartbeat * 2).saturating_mul(turn);
    timers.election_max.saturating_add(timers.heartbeat / 2).saturating_add(turns)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_first_in_turn_stands_after_the_lease_and_before_openraft_would() {
        let ms = Duration::from_millis;
        let timers = Timers { heartbeat: ms(60), election_min: ms(200), election_max: ms(400) };
        assert_eq!([wait_of(0, timers), wait_of(1, timers)], [ms(430), ms(550)]);
        assert!(wait_of(1, timers) < timers.election_max + timers.election_min);
        assert!(wait_of(u32::MAX, timers) > timers.election_max, "no overflow");
    }

    #[test]
    fn the_heir_is_ready_then_preferred_then_on_the_node_that_leads_least() {
        let node = |number: u8| NodeId([number; 20]);
        let heir = |number: u8, lag, preferred| {
            let replica = ReplicaId(number.into());
            Heir { replica, node: node(number), lag, preferred, able: true, answers: true, unlinked_proxy_count: 0 }
        };
        let leaderships = [(node(1), 2), (node(2), 1)].into();
        let first = |mut heirs: Vec<Heir>| {
            rank(&mut heirs, &leaderships);
            heirs[0].replica.0
        };
        assert_eq!(first(vec![heir(1, 0, false), heir(2, 5, false)]), 2);
        assert_eq!(first(vec![heir(1, 0, false), heir(2, 5, false), heir(3, 9, false)]), 3);
        assert_eq!(first(vec![heir(1, 9, true), heir(2, 0, false)]), 1);
        assert_eq!(first(vec![heir(1, 65, true), heir(2, 64, false)]), 2, "clients would wait until it has caught up");
        let unreached = Heir { unlinked_proxy_count: 1, ..heir(3, 0, true) };
        assert_eq!(first(vec![unreached, heir(1, 65, false)]), 1, "a proxy may have to wait for DNS");
        let unable = Heir { able: false, ..heir(3, 0, true) };
        assert_eq!(first(vec![unable, heir(1, 65, false)]), 1, "a dead node's log in a quiet group is as long as any");
    }

    #[test]
    fn heirs_take_turns_those_on_nodes_that_lead_least_first_and_groups_begin_with_different_ones() {
        let late = [(NodeId([4; 20]), GroupId(7))].into();
        let order = |group, led: [(u64, Option<usize>); 2]| {
            let node = |heir: u64| NodeId([heir as u8; 20]);
            let heirs = led.map(|(heir, _)| (ReplicaId(heir), Some(node(heir))));
            let leaderships = led.iter().filter_map(|(heir, led)| led.map(|led| (node(*heir), led))).collect();
            turns(GroupId(group), &heirs, &leaderships, &late).iter().map(|heir| heir.0).collect::<Vec<_>>()
        };
        let equal = [(4, Some(1)), (9, Some(1))];
        assert_eq!([order(2, equal), order(3, equal)], [[4, 9], [9, 4]]);
        for group in 2..4 {
            assert_eq!(order(group, [(4, Some(1)), (9, Some(0))]), [9, 4], "it leads fewer groups");
            assert_eq!(order(group, [(4, None), (9, Some(7))]), [9, 4], "the other one is away");
        }
        assert_eq!(order(7, [(4, Some(0)), (9, Some(3))]), [9, 4], "the other one has yet to apply its log");
        let unknown = turns(GroupId(1), &[(ReplicaId(4), None), (ReplicaId(9), None)], &Leaderships::new(), &late);
        assert_eq!(unknown, [ReplicaId(9), ReplicaId(4)], "whose nodes are not known");
        assert_eq!(turns(GroupId(1), &[], &Leaderships::new(), &late), []);
    }
}
