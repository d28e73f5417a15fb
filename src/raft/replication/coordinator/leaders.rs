//! What the coordinator knows of leaders: who leads which group, as this node's replicas see it and as peers tell, whose connection was lost, and what
//! requests are routed by in consequence.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::time::Duration;

use tokio::time::Instant;

use super::{Coordinator, all_groups};
use crate::cluster::{Ballot, GroupId, Hints, LeaderHint, News, NodeId, ReplicaId, RouteTable, Topology};
use crate::raft::group::{LeaderSighting, Leaderships, Replica, leader_transfer, membership};
use crate::slot::Slot;

/// How long a leader whose connection was lost is not named. Elections take less, also on a busy machine.
const LOST_LEADER_DOUBT: Duration = Duration::from_secs(5);

/// A peer that still has its connection to a node so long after this one's was lost does not only lack the news that the node is dead.
const LOST_HERE_ALONE_AFTER: Duration = Duration::from_secs(1);

/// How long a group may be without a leader before the log tells of it. Elections take less.
const LEADERLESS_TOLD_AFTER: Duration = Duration::from_secs(2);

impl Coordinator {
    pub(super) fn learn_sighting(&mut self, sighting: LeaderSighting) {
        if self.own_replica(sighting.group) != Some(sighting.replica) {
            // It is told once: dropped, it would leave the group without a known leader for as long as that one leads.
            self.early.insert(sighting.group, sighting);
            return;
        }
        let was_leading = self.leads.contains(&sighting.group);
        if sighting.leads_here {
            self.leads.insert(sighting.group);
        } else {
            self.leads.remove(&sighting.group);
        }
        let mut changed = was_leading != sighting.leads_here;
        // A leader hears of itself before its first entry is applied; it is announced when it can serve.
        match sighting.leader.filter(|leader| *leader != sighting.replica || sighting.leads_here) {
            Some(replica) => {
                if let Some(node) = self.node_of(sighting.group, replica) {
                    let hint = LeaderHint { term: sighting.term, replica, node };
                    changed |= self.hints.learn(sighting.group, hint);
                }
            }
            None => {
                // Above the leadership that it lost by its restart, and below that of any greater replica in the same term.
                let replica = ReplicaId(if sighting.led_before { sighting.replica.0 + 1 } else { 0 });
                let ballot = Ballot { term: sighting.term, replica };
                changed |= self.hints.learn_election(sighting.group, ballot);
            }
        }
        if changed {
            self.publish();
            self.replication.announce();
        }
    }

    pub(super) fn learn_connection(&mut self, node: NodeId, connected: bool) {
        if node.is_proxy() {
            // No route depends on it. The other proxies need to know which servers reach it.
            return self.replication.announce();
        }
        if connected {
            self.lost.remove(&node);
            self.gone.remove(&node);
            // What it should know before it leads anything: among others how late it is.
            self.replication.announce();
        } else {
            self.lost.insert(node, Instant::now());
            self.replication.connected.lock().remove(&node);
            self.replication.space.forget(node);
            self.replication.walls.forget(node);
            // It may come back with another version.
            self.replication.levels.lock().remove(&node);
            self.learn_departure(node, false);
            self.learn_late(node, BTreeSet::new());
            self.succeed(node);
        }
        self.publish();
    }

    /// Elects others in place of a leader whose process has most likely ended.
    fn succeed(&mut self, lost: NodeId) {
        let known = (self.leaderships(), self.replication.late.load_full());
        for (group, (own, replica)) in &self.replicas {
            if let Some(leader) = self.hints.leader(*group).filter(|leader| leader.node == lost) {
                let (raft, timers) = (replica.group.raft().clone(), self.start.seed.timers);
                self.proposals.spawn(leader_transfer::succeed(
                    raft,
                    *group,
                    *own,
                    leader.replica,
                    known.clone(),
                    timers,
                ));
            }
        }
    }

    /// Of data groups.
    fn leaderships(&self) -> Arc<Leaderships> {
        let topology = self.replication.topology.load();
        let is_here = |node: &NodeId| !self.lost.contains_key(node) && !self.gone.contains(node);
        let mut leaderships: Leaderships =
            topology.nodes().keys().filter(|node| is_here(node)).map(|node| (*node, 0)).collect();
        for leader in topology.groups().keys().filter_map(|group| self.hints.leader(*group)) {
            if let Some(count) = leaderships.get_mut(&leader.node) {
                *count += 1;
            }
        }
        Arc::new(leaderships)
    }

    pub(super) fn forget_lost(&mut self) {
        let before = self.lost.len();
        self.lost.retain(|_, since| since.elapsed() < LOST_LEADER_DOUBT);
        if self.lost.len() != before {
            self.publish();
        }
    }

    /// What requests are routed by: a leader whose connection was just lost is most likely dead, and a MOVED to it would only make the client
    /// give up. Requests wait for its successor instead. If none appears while others still hear it, it is named again; one that nobody hears
    /// is not, however long its group finds no quorum for a vote.
    fn hints_for_routing(&self, topology: &Topology) -> Hints {
        let mut hints = self.hints.clone();
        let is_away = |node: &NodeId| self.lost.contains_key(node) || self.gone.contains(node);
        for group in all_groups(topology) {
            if let Some(leader) = hints.leader(group).filter(|leader| is_away(&leader.node)) {
                hints.learn_election(group, Ballot { term: leader.term, replica: ReplicaId(u64::MAX) });
            }
        }
        hints
    }

    /// Called now and then, for what nobody tells: that time goes by without an answer.
    pub(super) fn look_for_leaders(&mut self) {
        let mut gone = self.replication.failed_nodes();
        gone.retain(|node| !self.replication.connected.lock().values().any(|connected| connected.contains(node)));
        let changed = gone != self.gone;
        self.gone = gone;
        let topology = self.replication.topology.load_full();
        let leaderless = self.leaderless_now(&topology, &self.hints_for_routing(&topology));
        if changed || !leaderless.iter().eq(self.leaderless.keys()) {
            self.publish();
        }
        self.tell_leaderless(&topology);
    }

    fn tell_leaderless(&mut self, topology: &Topology) {
        let (lost, back) = leaderless_news(&mut self.leaderless_told, &self.leaderless, Instant::now());
        if !lost.is_empty() {
            let peers = self.replication.peers();
            let away = peers.iter().filter(|peer| peer.connected_for.is_none());
            let away = away.filter_map(|peer| Some(topology.node(peer.node)?.address().to_string()));
            let away = away.collect::<Vec<_>>().join(", ");
            tracing::warn!(
                groups = named(&lost),
                not_connected = away,
                "these groups have no leader that a majority follows, and serve nobody"
            );
        }
        if !back.is_empty() {
            tracing::info!(groups = named(&back), "these groups have a leader again");
        }
    }

    /// Groups in an election, or whose leader is away, or is this node and has long heard from no quorum: the one judgement by which clients are sent
    /// on and readiness and the cluster's state are told.
    fn leaderless_now(&self, topology: &Topology, hints: &Hints) -> BTreeSet<GroupId> {
        let is_led = |group: &GroupId| match self.leads.contains(group) {
            true => self.hears_quorum(*group),
            // § That this node leads it says this node alone: others may name it by what it was before it was restarted.
            false => {
                let elsewhere = hints.leader(*group).is_some_and(|leader| leader.node != self.replication.node);
                elsewhere && hints.is_current(*group)
            }
        };
        all_groups(topology).filter(|group| !is_led(group)).collect()
    }

    fn hears_quorum(&self, group: GroupId) -> bool {
        let within = 2 * self.start.seed.timers.election_max;
        match self.replicas.get(&group) {
            Some((_, replica)) => replica.hears_quorum(within),
            None => group == GroupId::META && self.meta.hears_quorum(within),
        }
    }

    pub(super) fn learn_news(&mut self, from: NodeId, bytes: &[u8]) {
        match News::decode(bytes) {
            Ok(News { mut hints, space, level, wall, leaving, connected, late }) => {
                hints.forget_dissolved(&self.replication.topology.load());
                self.replication.space.learn(from, space);
                self.replication.walls.learn(from, wall);
                self.replication.levels.lock().insert(from, level);
                self.learn_departure(from, leaving);
                self.tell_time(from, &late);
                self.learn_late(from, late);
                self.replication.connected.lock().insert(from, connected.clone());
                let lost = self.lost.len();
                // Alive, and cut off from this node alone: its leaderships go on.
                self.lost.retain(|node, since| since.elapsed() < LOST_HERE_ALONE_AFTER || !connected.contains(node));
                if self.hints.merge(&hints) || self.lost.len() != lost {
                    self.publish();
                }
            }
            Err(error) => tracing::warn!(%error, "a peer's leader hints were dropped"),
        }
    }

    /// § A replica that was away knows the group's time only from an entry that it gets in time, and a quiet group may log its next one 10 s later. If this leader were
    /// lost before that, the other would lead first and wait for wall clocks, and clients for it. So it gets one as soon as it can lead.
    fn tell_time(&mut self, peer: NodeId, late: &BTreeSet<GroupId>) {
        let (is_back, was_late) =
            (!self.replication.connected.lock().contains_key(&peer), self.replication.late.load_full());
        for (group, (_, replica)) in &self.replicas {
            let can_lead_now = !late.contains(group) && (is_back || was_late.contains(&(peer, *group)));
            let own = &replica.group;
            let is_member = || membership::status(own.raft()).members.values().any(|node| *node == peer);
            if can_lead_now && own.leads() && !own.refuses_writes() && is_member() {
                let own = own.clone();
                // If it comes to nothing, the next one is `upkeep`'s.
                self.proposals.spawn(async move {
                    own.stamp().await;
                });
            }
        }
    }

    /// Which replicas here have yet to apply what their logs held when this was last called, or when they were started. Nobody is to hand them a leadership.
    pub(super) fn look_for_late(&mut self) {
        let topology = self.replication.topology.load_full();
        let groups = topology.replicas_on(self.replication.node).map(|(group, _)| group);
        self.tell_late(groups.filter(|group| self.is_late(*group)).collect());
        self.replicas.values_mut().for_each(|(_, replica)| replica.held = replica.group.log.last_log_id());
    }

    /// Which of them are late no more.
    pub(super) fn look_again(&self) {
        let late = self.replication.late.load();
        let own = late.iter().filter(|(node, _)| *node == self.replication.node).map(|(_, group)| *group);
        self.tell_late(own.filter(|group| self.is_late(*group)).collect());
    }

    fn is_late(&self, group: GroupId) -> bool {
        let has_applied = |(_, replica): &(ReplicaId, Replica)| {
            let state = replica.group.state();
            state.has_replayed() && state.applied_id() >= replica.held
        };
        !self.replicas.get(&group).is_some_and(has_applied)
    }

    fn tell_late(&self, late: BTreeSet<GroupId>) {
        if self.learn_late(self.replication.node, late) {
            self.replication.announce();
        }
    }

    /// True if that changed anything.
    fn learn_late(&self, node: NodeId, late: BTreeSet<GroupId>) -> bool {
        let known = self.replication.late.load();
        let changed = !known.iter().filter(|(other, _)| *other == node).map(|(_, group)| group).eq(&late);
        if changed {
            let others = known.iter().filter(|(other, _)| *other != node).copied();
            let late_now = others.chain(late.into_iter().map(|group| (node, group))).collect();
            self.replication.late.store(Arc::new(late_now));
        }
        changed
    }

    fn learn_departure(&self, node: NodeId, leaving: bool) {
        let known = self.replication.leaving.load();
        if known.contains(&node) != leaving {
            let mut leaving_now = BTreeSet::clone(&known);
            if leaving {
                leaving_now.insert(node)
            } else {
                leaving_now.remove(&node)
            };
            self.replication.leaving.store(Arc::new(leaving_now));
        }
    }

    /// The raft membership knows replicas that the topology has let go of already.
    fn node_of(&self, group: GroupId, replica: ReplicaId) -> Option<NodeId> {
        let status = match self.replicas.get(&group) {
            Some((_, replica)) => membership::status(replica.group.raft()),
            None => membership::status(&self.meta.raft),
        };
        status.members.get(&replica).copied()
    }

    /// Makes the current knowledge visible to requests.
    pub(super) fn publish(&mut self) {
        let topology = self.replication.topology.load_full();
        let hints = self.hints_for_routing(&topology);
        let (leaderless, now) = (self.leaderless_now(&topology, &hints), Instant::now());
        let since = |group: GroupId| (group, self.leaderless.get(&group).copied().unwrap_or(now));
        self.leaderless = leaderless.into_iter().map(since).collect();
        self.replication.leaderless.store(Arc::new(self.leaderless.clone()));
        let routes = RouteTable::new(&topology, &hints, self.replication.node, &self.leads);
        self.replication
            .served
            .lock()
            .extend(Slot::all().filter(|slot| self.leads.contains(&topology.group_of(*slot))));
        self.replication.leaderships.store(self.leaderships());
        self.replication.hints.store(Arc::new(self.hints.clone()));
        self.replication.routes.store(Arc::new(routes));
        self.replication.lost.store(Arc::new(self.lost.keys().copied().collect()));
        self.replication.changes.send_modify(|count| *count += 1);
    }
}

/// Groups that have been without a leader for long and were not told of, and those told of that have one again. Both are noted in `told`.
fn leaderless_news(
    told: &mut BTreeSet<GroupId>,
    leaderless: &BTreeMap<GroupId, Instant>,
    now: Instant,
) -> (Vec<GroupId>, Vec<GroupId>) {
    let back: Vec<GroupId> = told.extract_if(.., |group| !leaderless.contains_key(group)).collect();
    let long = leaderless.iter().filter(|(_, since)| now.duration_since(**since) >= LEADERLESS_TOLD_AFTER);
    let lost = long.filter_map(|(group, _)| told.insert(*group).then_some(*group)).collect();
    (lost, back)
}

fn named(groups: &[GroupId]) -> String {
    let name = |group: &GroupId| if *group == GroupId::META { "meta".to_owned() } else { group.to_string() };
    groups.iter().map(name).collect::<Vec<_>>().join(", ")
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_group_without_a_leader_is_told_of_once_and_once_when_it_has_one_again() {
        let (mut told, start) = (BTreeSet::new(), Instant::now());
        let mut leaderless = BTreeMap::from([(GroupId::META, start), (GroupId(2), start + LEADERLESS_TOLD_AFTER)]);
        let mut news = |leaderless: &BTreeMap<GroupId, Instant>, after| {
            let (lost, back) = leaderless_news(&mut told, leaderless, start + after);
            (named(&lost), named(&back))
        };
        let texts = |lost: &str, back: &str| (lost.to_owned(), back.to_owned());
        assert_eq!(news(&leaderless, LEADERLESS_TOLD_AFTER / 2), texts("", ""), "an election takes a moment");
        assert_eq!(news(&leaderless, LEADERLESS_TOLD_AFTER), texts("meta", ""));
        assert_eq!(news(&leaderless, LEADERLESS_TOLD_AFTER), texts("", ""));
        assert_eq!(news(&leaderless, 2 * LEADERLESS_TOLD_AFTER), texts("2", ""));
        leaderless.clear();
        assert_eq!(news(&leaderless, 3 * LEADERLESS_TOLD_AFTER), texts("", "meta, 2"));
        assert_eq!(news(&leaderless, 3 * LEADERLESS_TOLD_AFTER), texts("", ""));
    }
}
