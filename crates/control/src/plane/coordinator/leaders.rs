//! The coordinator's view of the leaders. It combines sightings from local replicas, hints from peers and lost
//! connections, and builds the route table from them.

use std::collections::BTreeSet;
use std::sync::Arc;
use std::time::Duration;

use kvorum_group::{Leaderships, Replica};
use kvorum_raft::LeaderSighting;
use kvorum_runtime::collections::{CollectTree, SortedMap};
use kvorum_runtime::task::Spawn;
use kvorum_topology::{Ballot, GroupId, Hints, LeaderHint, News, NodeId, ReplicaId, Topology};
use tokio::time::Instant;

use super::Coordinator;
use crate::plane::replicas::all_groups;
use crate::plane::routes::Leaders;

/// How long requests are not routed to a leader whose connection was lost. Elections take less, even on a busy machine.
const LOST_LEADER_DOUBT: Duration = Duration::from_secs(5);

/// If a peer is still connected to a node this long after this node lost it, the node is alive and only cut off from
/// here. Before that, the peer may simply not have noticed its death yet.
const LOST_HERE_ALONE_AFTER: Duration = Duration::from_secs(1);

/// How long a group may be leaderless before a warning is logged. Elections take less.
const LEADERLESS_TOLD_AFTER: Duration = Duration::from_secs(2);
/// With raised election timeouts, the warning waits for this many of the longest timeout instead.
const LEADERLESS_TIMEOUT_COUNT: u32 = 4;

impl Coordinator {
    pub(super) fn learn_sighting(&mut self, sighting: LeaderSighting) {
        if self.own_replica(sighting.group) != Some(sighting.replica) {
            // The replica is still starting. Keep the sighting: it is sent only once, and without it the group's leader
            // would stay unknown for the whole term.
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
        // A new leader sees itself before its first entry is applied. It is announced only once it can serve.
        match sighting.leader.filter(|leader| *leader != sighting.replica || sighting.leads_here) {
            Some(replica) => {
                if let Some(node) = self.node_of(sighting.group, replica) {
                    let hint = LeaderHint { term: sighting.term, replica, node };
                    changed |= self.hints.learn(sighting.group, hint);
                }
            }
            None => {
                // If this replica led before its restart, the ballot must outrank that lost leadership, but not the
                // leadership of a higher replica id in the same term.
                let replica = ReplicaId(if sighting.led_before { sighting.replica.0 + 1 } else { 0 });
                let ballot = Ballot { term: sighting.term, replica };
                changed |= self.hints.learn_election(sighting.group, ballot);
            }
        }
        if changed {
            self.publish();
            self.control.peers.announce();
        }
    }

    pub(super) fn learn_connection(&mut self, node: NodeId, connected: bool) {
        if node.is_proxy() {
            // No route depends on a proxy's link, but the other proxies need to know which servers reach it.
            return self.control.peers.announce();
        }
        if connected {
            self.lost.remove(&node);
            self.gone.remove(&node);
            // Send the news at once. The peer needs it, including the wall clock, before it leads any group.
            self.control.peers.announce();
        } else {
            self.lost.insert(node, Instant::now());
            self.control.peers.forget_news(node);
            self.control.peers.note_outage(node);
            self.succeed(node);
        }
        self.publish();
    }

    /// Makes up for connection events that a full channel has dropped. § Otherwise a dead peer's last news would stand
    /// for ever, and the nodes and proxies that it named would pass for alive.
    pub(super) fn learn_missed_connections(&mut self) {
        if !self.start.connections.is_empty() {
            return;
        }
        let heard = self.control.peers.read_links(|reports| reports.keys().copied().collect_tree());
        for (node, connected) in missed_connections(&heard, &self.lost, &self.control.peers.reachable()) {
            self.learn_connection(node, connected);
        }
    }

    /// Starts early elections in the groups that `lost` led, since its process has most likely ended.
    fn succeed(&mut self, lost: NodeId) {
        let known = (self.leaderships(), self.control.routes.late());
        for (group, (_, replica)) in &self.replicas {
            if let Some(leader) = self.hints.leader(*group).filter(|leader| leader.node == lost) {
                self.proposals.start(replica.group.succeed(leader.replica, known.clone(), self.start.seed.timers));
            }
        }
    }

    /// How many data groups each reachable node leads.
    fn leaderships(&self) -> Arc<Leaderships> {
        let topology = self.control.replicas.topology();
        let is_here = |node: &NodeId| !self.lost.contains_key(node) && !self.gone.contains(node);
        let mut leaderships: Leaderships =
            topology.nodes().keys().filter(|node| is_here(node)).map(|node| (*node, 0)).collect_tree();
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

    /// The hints that requests are routed by, without the leaders that are unreachable. A leader whose connection was
    /// just lost is most likely dead, and a MOVED to it would make the client give up, so requests wait for its
    /// successor. If no successor appears and peers still reach the old leader, it is used again. A leader that nobody
    /// reaches stays excluded, however long its group lacks a quorum.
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

    /// Called periodically to notice timeouts, which no event reports: nodes that stay away, and leaders without a
    /// quorum.
    pub(super) fn look_for_leaders(&mut self) {
        let mut gone = self.control.peers.failed_nodes();
        gone.retain(|node| !self.control.peers.is_reached_by_peer(*node));
        let changed = gone != self.gone;
        self.gone = gone;
        let topology = self.control.replicas.topology();
        let leaderless = self.leaderless_now(&topology, &self.hints_for_routing(&topology));
        if changed || !leaderless.iter().eq(self.control.routes.leaderless().keys()) {
            self.publish();
        }
        self.tell_leaderless(&topology);
    }

    fn tell_leaderless(&mut self, topology: &Topology) {
        let patience = LEADERLESS_TOLD_AFTER.max(LEADERLESS_TIMEOUT_COUNT * self.start.seed.timers.election_max);
        let (lost, back) =
            leaderless_news(&mut self.leaderless_told, &self.control.routes.leaderless(), Instant::now(), patience);
        if !lost.is_empty() {
            let peers = self.control.peers.states();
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

    /// The groups that are in an election, whose leader is unreachable, or whose leader is this node and has not heard
    /// from a quorum for a while. Redirects, readiness and the reported cluster state all use this one definition.
    fn leaderless_now(&self, topology: &Topology, hints: &Hints) -> BTreeSet<GroupId> {
        let is_led = |group: &GroupId| match self.still_leads(*group) {
            true => self.hears_quorum(*group),
            // § Only this node can say that it leads. A peer's hint may name it for a leadership from before its
            // restart.
            false => {
                let elsewhere = hints.leader(*group).is_some_and(|leader| leader.node != self.control.replicas.node());
                elsewhere && hints.is_current(*group)
            }
        };
        all_groups(topology).filter(|group| !is_led(group)).collect_tree()
    }

    /// Whether this node leads the group, and has heard of no successor. A replica that waits for the disk may be the
    /// last to learn that it was replaced.
    fn still_leads(&self, group: GroupId) -> bool {
        let is_own = |leader: LeaderHint| leader.node == self.control.replicas.node();
        self.leads.contains(&group) && self.hints.leader(group).is_none_or(is_own)
    }

    fn hears_quorum(&self, group: GroupId) -> bool {
        let within = 2 * self.start.seed.timers.election_max;
        match self.replicas.get(&group) {
            Some((_, replica)) => replica.hears_quorum(within),
            None => group == GroupId::META && self.meta.group.hears_quorum(within),
        }
    }

    pub(super) fn learn_news(&mut self, from: NodeId, bytes: &[u8]) {
        match News::decode(bytes) {
            Ok((News { mut hints, space, level, wall, leaving, connected, late }, postscript)) => {
                // § The wait after an outage must begin before the rest of the news makes the peer eligible to lead.
                self.control.peers.note_attendance(from, leaving);
                self.control.peers.transport().hear_ips(&postscript.ips);
                hints.forget_dissolved(&self.control.replicas.topology());
                self.control.replicas.space().learn(from, space);
                self.control.replicas.walls().learn(from, wall);
                self.control.peers.note_level(from, level);
                self.control.routes.note_departure(from, leaving);
                self.tell_time(from, &late);
                self.control.routes.note_late(from, late);
                self.control.peers.note_links(from, connected.clone());
                let lost = self.lost.len();
                // A lost node that the peer still reaches is alive and cut off only from this node, so it keeps
                // leading.
                self.lost.retain(|node, since| since.elapsed() < LOST_HERE_ALONE_AFTER || !connected.contains(node));
                if self.hints.merge(&hints) || self.lost.len() != lost {
                    self.publish();
                }
                self.learn_epoch(from, postscript.epoch);
            }
            Err(error) => tracing::warn!(%error, "a peer's leader hints were dropped"),
        }
    }

    /// § Logs a stamp in each group that `peer` has just become able to lead. A replica that was away learns the
    /// group's time only from an entry that it receives promptly, and a quiet group may not log one for 10 s. If this
    /// leader failed before then, the peer could be elected without knowing the time. It would have to wait for the
    /// wall clocks, and its clients with it.
    fn tell_time(&mut self, peer: NodeId, late: &BTreeSet<GroupId>) {
        let is_back = self.control.peers.read_links(|reports| !reports.contains_key(&peer));
        let was_late = self.control.routes.late();
        for (group, (_, replica)) in &self.replicas {
            let can_lead_now = !late.contains(group) && (is_back || was_late.contains(&(peer, *group)));
            let own = &replica.group;
            let is_member = || own.membership().members.values().any(|node| *node == peer);
            if can_lead_now && own.leads() && !own.refuses_writes() && is_member() {
                let own = own.clone();
                // If this stamp fails, `upkeep` logs the next one.
                self.proposals.start(async move {
                    own.stamp().await;
                });
            }
        }
    }

    /// Finds and announces the *late* replicas on this node: those that have not yet applied what their log held at the
    /// previous call, or at their start, or that are building a search index. No leadership should be transferred to
    /// them.
    pub(super) fn look_for_late(&mut self) {
        let topology = self.control.replicas.topology();
        let groups = topology.replicas_on(self.control.replicas.node()).map(|(group, _)| group);
        self.tell_late(groups.filter(|group| self.is_late(*group)).collect_tree());
        self.replicas.values_mut().for_each(|(_, replica)| replica.held = replica.group.log.last_log_id());
    }

    /// Rechecks only the late replicas, and announces those that have caught up.
    pub(super) fn look_again(&self) {
        self.tell_late(self.control.routes.late_here().into_iter().filter(|group| self.is_late(*group)).collect_tree());
    }

    fn is_late(&self, group: GroupId) -> bool {
        let has_applied = |(_, replica): &(ReplicaId, Replica)| {
            let state = replica.group.state();
            let is_current = state.has_replayed() && state.applied_id() >= replica.held;
            is_current && state.progress.may_stand() && !replica.group.has_stale_index()
        };
        !self.replicas.get(&group).is_some_and(has_applied) || self.control.replicas.accounts().stands_aside()
    }

    fn tell_late(&self, late: BTreeSet<GroupId>) {
        if self.control.routes.note_late(self.control.replicas.node(), late) {
            self.control.peers.announce();
        }
    }

    /// The node of a replica, taken from the Raft membership, which still lists replicas that the topology has dropped.
    fn node_of(&self, group: GroupId, replica: ReplicaId) -> Option<NodeId> {
        let status = match self.replicas.get(&group) {
            Some((_, replica)) => replica.group.membership(),
            None => self.meta.group.membership(),
        };
        status.members.get(&replica).copied()
    }

    /// Makes the current knowledge visible to requests.
    pub(super) fn publish(&mut self) {
        let topology = self.control.replicas.topology();
        let usable = self.hints_for_routing(&topology);
        let leads = self.leads.iter().copied().filter(|group| self.still_leads(*group)).collect_tree();
        let leaders = Leaders {
            known: &self.hints,
            usable: &usable,
            leads: &leads,
            leaderless: self.leaderless_now(&topology, &usable),
            lost: self.lost.keys().copied().collect_tree(),
            leaderships: self.leaderships(),
        };
        self.control.routes.update(&topology, leaders);
    }
}

/// The events that are missing if a peer whose news is `heard` is not `linked`, or a `lost` peer is.
fn missed_connections(
    heard: &BTreeSet<NodeId>,
    lost: &SortedMap<NodeId, Instant>,
    linked: &BTreeSet<NodeId>,
) -> Vec<(NodeId, bool)> {
    let back = lost.keys().filter(|node| linked.contains(node)).map(|node| (*node, true));
    heard.difference(linked).map(|node| (*node, false)).chain(back).collect()
}

/// Returns the groups that have long been leaderless and are not yet reported, and the reported groups that have a
/// leader again. Updates `told`, the set of reported groups.
fn leaderless_news(
    told: &mut BTreeSet<GroupId>,
    leaderless: &SortedMap<GroupId, Instant>,
    now: Instant,
    patience: Duration,
) -> (Vec<GroupId>, Vec<GroupId>) {
    let back: Vec<GroupId> = told.extract_if(.., |group| !leaderless.contains_key(group)).collect();
    let long = leaderless.iter().filter(|(_, since)| now.duration_since(**since) >= patience);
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
    fn dropped_connection_events_are_derived_from_the_links() {
        let [steady, dead, back, away] = [1, 2, 3, 4].map(|number| NodeId([number; 20]));
        let lost = [back, away].map(|node| (node, Instant::now())).into();
        let missed = missed_connections(&[steady, dead].into(), &lost, &[steady, back].into());
        assert_eq!(missed, [(dead, false), (back, true)]);
    }

    #[test]
    fn a_group_without_a_leader_is_told_of_once_and_once_when_it_has_one_again() {
        let mut told = BTreeSet::new();
        let start = Instant::now();
        let mut leaderless = SortedMap::from([(GroupId::META, start), (GroupId(2), start + LEADERLESS_TOLD_AFTER)]);
        let mut news = |leaderless: &SortedMap<GroupId, Instant>, after| {
            let (lost, back) = leaderless_news(&mut told, leaderless, start + after, LEADERLESS_TOLD_AFTER);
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
