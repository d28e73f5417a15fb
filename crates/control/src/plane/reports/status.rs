//! Builds what `kvorum cluster status` and the status page show, from the topology, the hints, and figures that only
//! each group's leader knows.

use std::collections::{BTreeMap, BTreeSet};

use futures_util::future::join_all;
use kvorum_group::Group;
use kvorum_raft::{Ask, MembershipStatus};
use kvorum_runtime::collections::{CollectTree, SortedMap};
use kvorum_topology::{
    ClusterStatus, DiskSpace, FileTroubles, Fullness, GroupCountStatus, GroupId, GroupInfo, GroupStatus, Move, MoveId,
    MoveProgress, MoveState, MoveStatus, NodeCondition, NodeId, NodeInfo, NodeMemory, NodeState, NodeStatus, ProxyInfo,
    ProxyStatus, ReplicaId, ReplicaStatus, Topology,
};
use serde::de::DeserializeOwned;
use serde::{Deserialize, Serialize};

use crate::plane::reports::handle::Reports;
use crate::plane::reports::led_groups::{ANSWER_WAIT_MAX, LedGroup};

/// One replica's part of the answer to [`Ask::Evictions`].
#[derive(Debug, Serialize, Deserialize)]
pub(in crate::plane) struct EvictionProgress {
    applied_index: u64,
    is_evicting: bool,
    evicted_keys: u64,
}

impl Reports {
    /// The cluster as this node sees it, with the leaders' own figures.
    pub async fn status(&self) -> ClusterStatus {
        let topology = self.replicas.topology();
        let own_history = *self.replicas.space().history_seconds.lock();
        let (led, memory, history, conditions, far_peers, caches, evictions, files, spread) = tokio::join!(
            self.led_everywhere(),
            self.memory_everywhere(),
            self.ask_all_nodes(Ask::History, own_history),
            self.ask_all_nodes(Ask::Condition, self.own_condition()),
            Box::pin(self.ask_all_nodes(Ask::FarPeer, self.own_far_peer())),
            Box::pin(self.ask_all_nodes(Ask::CacheUse, self.own_cache_report())),
            Box::pin(self.ask_all_nodes(Ask::Evictions, self.own_evictions())),
            Box::pin(self.ask_all_nodes(Ask::FileTroubles, self.own_file_troubles())),
            Box::pin(self.spread_status(&topology))
        );
        let evictions = evictions.into_values().flatten().collect_tree();
        let meta = topology.meta_members().into_iter().map(|(replica, (node, _))| (replica, node)).collect_tree();
        let all = |info: &GroupInfo| {
            info.replicas.iter().chain(&info.departing).map(|(id, node)| (*id, *node)).collect_tree()
        };
        let groups = topology.groups().iter().map(|(group, info)| (*group, all(info)));
        let groups = std::iter::once((GroupId::META, meta)).chain(groups);
        let groups = groups.map(|(group, replicas)| {
            let status = self.group_status(&topology, group, &replicas, led.get(&group), &evictions);
            GroupStatus { move_trouble: lack_of_space(&topology, &led, group).or(status.move_trouble), ..status }
        });
        let (following, streams) = match self.settings.streams_status().await {
            Some((whole, streams)) => (Some(whole), streams),
            None if !topology.is_primary() => (None, Vec::new()),
            None => (self.settings.follow_status().await, Vec::new()),
        };
        ClusterStatus {
            cluster_id: topology.cluster_id().to_string(),
            epoch: topology.epoch().0,
            asked: self.replicas.node().to_string(),
            nodes: self.node_statuses(&topology, led.get(&GroupId::META), &memory, &history),
            proxies: self.proxy_statuses(),
            following,
            streams,
            spread,
            evict_only: self.evict_only_status(&caches),
            pair: Box::pin(self.settings.pair_status()).await,
            conditions: conditions.into_values().collect(),
            file_troubles: files.into_values().flatten().collect(),
            far_peers: far_peers.into_values().flatten().collect(),
            groups: groups.collect(),
            moves: topology.moves().map(move_status).collect(),
            held_slots: topology.held_count(),
            held_empty: topology.groups_held_empty().map(|group| group.0).collect(),
            feature_level: topology.level(),
            group_count: group_count_status(&topology),
            paused: topology.is_paused(),
            storage: topology.storage(),
            replicas: topology.settings().replicas,
            cuts: self
                .peers
                .cuts()
                .into_iter()
                .map(|(one, other)| [one, other].map(|node| topology.name_of(node)))
                .collect(),
        }
    }

    /// Among the servers that answer in time, the one whose data takes the largest part of its bound.
    pub async fn fullest_server(&self) -> Option<(NodeId, NodeMemory)> {
        let part = |memory: &NodeMemory| (u128::from(memory.used_bytes) << 32).checked_div(memory.max_bytes.into());
        let servers = self.memory_everywhere().await.into_iter().filter(|(node, _)| !node.is_proxy());
        servers.max_by_key(|(_, memory)| (part(memory), memory.used_bytes))
    }

    pub(in crate::plane) async fn memory_everywhere(&self) -> SortedMap<NodeId, NodeMemory> {
        self.ask_all_nodes(Ask::Memory, self.own_memory()).await
    }

    /// For each node that answers, how many data replicas fit into its memory.
    pub(in crate::plane) async fn replica_counts_max(&self) -> SortedMap<NodeId, u64> {
        self.ask_all_nodes(Ask::ReplicaCountMax, self.replicas.replica_count_max()).await
    }

    /// This node's data, and the lower of its two bounds.
    pub(in crate::plane) fn own_memory(&self) -> NodeMemory {
        let memory = self.replicas.memory();
        let ledger = self.replicas.ledger();
        let capacity_bytes = ledger.is_limited().then(|| ledger.balance().expected_capacity_bytes());
        let bounds = capacity_bytes.into_iter().chain((memory.max_bytes > 0).then_some(memory.max_bytes));
        NodeMemory { max_bytes: bounds.min().unwrap_or(0), ..memory }
    }

    pub(in crate::plane) fn own_evictions(&self) -> Vec<(ReplicaId, EvictionProgress)> {
        // § The figures are read in this order, so that each covers at least the entries that the one before covers.
        let progress = |group: &Group| EvictionProgress {
            applied_index: group.applied_index(),
            is_evicting: group.is_evicting(),
            evicted_keys: group.keyspace().counters().evicted,
        };
        self.replicas.groups().iter().map(|group| (group.replica(), progress(group))).collect()
    }

    pub(in crate::plane) fn own_condition(&self) -> NodeCondition {
        let accounts = self.replicas.accounts();
        let groups = self.replicas.groups();
        NodeCondition {
            node: self.replicas.node().to_string(),
            disk_free_bytes: self.replicas.space().free_bytes(),
            fullness: Fullness::of(NodeMemory { used_bytes: accounts.kept_bytes(), ..self.own_memory() }),
            needed_limit_bytes: accounts.catch_up.needed_limit().map(|(_, bytes)| bytes),
            has_suspended_index: groups.iter().flat_map(|group| group.index_figures()).any(|index| index.is_suspended),
            split_from: self.split_from().map(|address| address.to_string()),
        }
    }

    pub(in crate::plane) fn own_file_troubles(&self) -> Option<FileTroubles> {
        let space = self.replicas.space();
        let lost = space.room().lost_file();
        let foreign_dump = space.foreign_dump.lock().as_ref().map(|path| path.display().to_string());
        let node = self.replicas.topology().name_of(self.replicas.node());
        (lost.is_some() || foreign_dump.is_some()).then_some(FileTroubles { node, lost, foreign_dump })
    }

    /// This node's answer, and that of each peer that answers in time.
    pub(in crate::plane) async fn ask_all_nodes<T: DeserializeOwned>(&self, kind: Ask, own: T) -> SortedMap<NodeId, T> {
        let ask = async |node: NodeId| {
            let answer = self.peers.ask(node, kind, &[], ANSWER_WAIT_MAX).await.ok()?;
            Some((node, postcard::from_bytes(&answer).ok()?))
        };
        join_all(self.peers.reachable().into_iter().map(ask))
            .await
            .into_iter()
            .flatten()
            .chain([(self.replicas.node(), own)])
            .collect()
    }

    /// `meta` is the meta leader's report. Without it, no node is shown as joining.
    fn node_statuses(
        &self,
        topology: &Topology,
        meta: Option<&LedGroup>,
        memory: &SortedMap<NodeId, NodeMemory>,
        history: &SortedMap<NodeId, Option<u64>>,
    ) -> Vec<NodeStatus> {
        let connected: BTreeSet<NodeId> =
            self.peers.states().iter().filter(|peer| peer.connected_for.is_some()).map(|peer| peer.node).collect_tree();
        let joins = |node: NodeId| {
            let replica = topology.meta_replica_on(node);
            meta.is_some_and(|meta| replica.is_some_and(|replica| !meta.members.contains(&replica)))
        };
        let state = |node: NodeId| {
            let own = node == self.replicas.node();
            let full = if own { self.replicas.space().is_crammed() } else { self.replicas.space().is_crammed_at(node) };
            match (own || connected.contains(&node), full) {
                (false, _) if topology.is_given_up(node) => NodeState::Lost,
                (false, _) => NodeState::Down,
                (true, true) => NodeState::Full,
                (true, false) if topology.draining(node).is_some() => NodeState::Leaving,
                (true, false) if topology.is_given_up(node) => NodeState::Returned,
                (true, false) if joins(node) => NodeState::Joining,
                (true, false) => NodeState::Up,
            }
        };
        let status = |(node, info): (&NodeId, &NodeInfo)| NodeStatus {
            id: node.to_string(),
            address: info.address().to_string(),
            peer_address: format!("{}:{}", info.host, info.peer_port),
            state: state(*node),
            leaves: topology.draining(*node).is_some(),
            memory: memory.get(node).copied(),
            history_seconds: history.get(node).copied().flatten(),
            zone: topology.zones().of(*node).map(str::to_owned),
        };
        topology.nodes().iter().map(status).collect()
    }

    /// `led` is the leader's report. Without it, the figures come from this node's own replica.
    fn group_status(
        &self,
        topology: &Topology,
        id: GroupId,
        replicas: &BTreeMap<ReplicaId, NodeId>,
        led: Option<&LedGroup>,
        evictions: &BTreeMap<ReplicaId, EvictionProgress>,
    ) -> GroupStatus {
        // A node with no replica of the group is not told when its leader loses the quorum, so it counts connections.
        let reachable = self.peers.reachable();
        let has_quorum = 2 * replicas.values().filter(|node| reachable.contains(node)).count() > replicas.len();
        let is_informed = if id == GroupId::META {
            // Unlike the other leaders, this group's leader reports without confirming that it still leads.
            self.meta.group().is_some()
        } else {
            led.is_some() || self.replicas.group(id).is_some()
        };
        let is_led = self.routes.is_led(id) && (is_informed || has_quorum);
        let hint = self.routes.hints().leader(id);
        let own = || match self.replicas.group(id) {
            Some(group) => {
                let led = LedGroup::of_group(self, &group);
                // After a start, the key count is incomplete until a quorum has confirmed the log and it is replayed.
                let is_known = group.is_founded() && group.state().has_replayed();
                LedGroup { keys: led.keys.filter(|_| is_known), ..led }
            }
            None if id == GroupId::META => LedGroup::of_meta(self),
            None => LedGroup::new(&MembershipStatus::default(), None),
        };
        let known = led.cloned().unwrap_or_else(own);
        let slot_ranges = runs(topology.slots_of(id).map(|slot| slot.get()));
        GroupStatus {
            id: id.0,
            leader: hint.filter(|_| is_led).map(|hint| hint.node.to_string()),
            term: hint.map_or(0, |hint| hint.term),
            replicas: replicas
                .iter()
                .map(|(replica, node)| ReplicaStatus {
                    id: replica.0,
                    node: node.to_string(),
                    voter: known.voters.contains(replica),
                    leaving: topology.group(id).is_some_and(|info| info.departing.contains_key(replica)),
                    // A leader without a quorum has only stale figures for its followers, so omit them.
                    lag_entries: led.filter(|_| is_led).and_then(|led| led.lag.get(replica).copied()),
                    stalled_seconds: known.stalls.get(replica).map(|stall| stall.seconds),
                    lost_entries: known.stalls.get(replica).is_some_and(|stall| stall.lost_entries),
                    evicted_keys: evictions.get(replica).map(|progress| progress.evicted_keys),
                    evicting: evictions.get(replica).is_some_and(|progress| progress.is_evicting),
                    applied_index: evictions.get(replica).map(|progress| progress.applied_index),
                })
                .collect(),
            slot_count: slot_ranges.iter().map(|(first, last)| u32::from(last - first) + 1).sum(),
            slot_ranges,
            keys: known.keys,
            moved_keys: led.map(|led| led.moved.0),
            moved_bytes: led.map(|led| led.moved.1),
            move_trouble: known.move_trouble,
        }
    }

    fn proxy_statuses(&self) -> Vec<ProxyStatus> {
        let status = |(node, info): (&NodeId, &ProxyInfo)| ProxyStatus {
            id: node.to_string(),
            address: info.address.clone(),
            connected: *node == self.replicas.node() || self.peers.is_present(*node),
        };
        self.replicas.newest_topology().proxies().iter().map(status).collect()
    }
}

/// Names a group whose lack of disk space holds up a move from `source`. This uses the current state, because the error
/// of the last failed step would still be shown after space was freed.
fn lack_of_space(topology: &Topology, led: &BTreeMap<GroupId, LedGroup>, source: GroupId) -> Option<String> {
    let space_of = |group: GroupId| led.get(&group).map_or(DiskSpace::Enough, |led| led.space);
    let mut own = topology.moves().map(|(_, moved)| moved).filter(|moved| moved.from == source);
    let short = own.find_map(|moved| moved.held_up_by(space_of))?;
    Some(format!("group {short} is short of disk space"))
}

fn move_status((id, slot_move): (MoveId, &Move)) -> MoveStatus {
    let state = match slot_move.state {
        MoveState::Started => MoveProgress::Waiting,
        MoveState::Committed => MoveProgress::Done,
        MoveState::Aborted { again: true } => MoveProgress::Repeating,
        MoveState::Aborted { again: false } => MoveProgress::Cancelled,
    };
    MoveStatus { id: id.0, slot: slot_move.slot.get(), from: slot_move.from.0, to: slot_move.to.0, state }
}

/// The first and last slot of each run of consecutive slots.
fn runs(slots: impl Iterator<Item = u16>) -> Vec<(u16, u16)> {
    let mut runs: Vec<(u16, u16)> = Vec::new();
    for slot in slots {
        match runs.last_mut() {
            Some((_, last)) if *last + 1 == slot => *last = slot,
            Some(_) | None => runs.push((slot, slot)),
        }
    }
    runs
}

fn group_count_status(topology: &Topology) -> GroupCountStatus {
    GroupCountStatus {
        setting: topology.group_count(),
        target: topology.target_group_count(),
        leaving: topology.leaving_groups().into_iter().map(|group| group.0).collect(),
        plain_nodes: topology.plain_nodes().iter().map(|node| topology.name_of(*node)).collect(),
    }
}

#[cfg(test)]
mod tests {
    use kvorum_topology::{MetaOp, fixture_topology};

    use super::*;

    #[test]
    fn neighbouring_slots_are_one_run() {
        assert_eq!(runs([].into_iter()), []);
        assert_eq!(runs([0, 1, 2, 7, 9, 10].into_iter()), [(0, 2), (7, 7), (9, 10)]);
    }

    #[test]
    fn what_waits_for_disk_space_is_told_as_long_as_it_does() {
        let mut topology = fixture_topology(3, 3, 3);
        let first = topology.next_move();
        let slots = topology.slots_of(GroupId(1)).take(1).collect();
        let op = MetaOp::StartMoves { first, to: GroupId(2), slots, why: String::new(), by_hand: true };
        topology.apply(&op).expect("applies");
        let told = |source, short, space| {
            let led = LedGroup { space, ..LedGroup::new(&MembershipStatus::default(), None) };
            lack_of_space(&topology, &[(GroupId(short), led)].into(), GroupId(source))
        };
        assert_eq!(told(1, 2, DiskSpace::Low).as_deref(), Some("group 2 is short of disk space"));
        assert_eq!(told(1, 1, DiskSpace::Ended).as_deref(), Some("group 1 is short of disk space"));
        for (source, short, space) in [(1, 2, DiskSpace::Enough), (1, 1, DiskSpace::Low), (3, 2, DiskSpace::Low)] {
            assert_eq!(told(source, short, space), None, "{source} {short} {space:?}");
        }
    }
}
