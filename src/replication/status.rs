//! Builds what `kvorum cluster status` and the status page show, from the topology, the hints, and figures that only
//! each group's leader knows.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::time::Duration;

use futures_util::future::join_all;
use serde::de::DeserializeOwned;
use serde::{Deserialize, Serialize};

use crate::cluster::{
    ClusterStatus, DiskSpace, GroupId, GroupInfo, GroupStatus, Move, MoveId, MoveProgress, MoveState, MoveStatus,
    NodeId, NodeMemory, NodeState, NodeStatus, ReplicaId, ReplicaStatus, Topology,
};
use crate::raft::{ASK_BYTES_MAX, Ask, Group, MembershipStatus};
use crate::replication::handle::Replication;
use crate::replication::stalls::Stall;

/// A leader that does not answer within this time is shown without its figures.
const ANSWER_WAIT_MAX: Duration = Duration::from_secs(1);

/// Shorter than `ANSWER_WAIT_MAX`, so that one group without a quorum does not hide the node's other groups.
const CONFIRMATION_WAIT_MAX: Duration = Duration::from_millis(500);

/// A leader's report on its group. It is kept small, because a thousand reports must fit in one frame.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct LedGroup {
    pub voters: BTreeSet<ReplicaId>,
    /// How many entries each member lacks.
    lag: BTreeMap<ReplicaId, u64>,
    /// § The members of the committed and applied membership. Empty while there are learners or a change is in
    /// progress. For the meta group, all members that the leader counts.
    pub members: BTreeSet<ReplicaId>,
    /// § The replicas that the leader knows to be departing. Only once it knows will it not add them again, so only
    /// then may they be deleted.
    pub departing: BTreeSet<ReplicaId>,
    /// `None` for the meta group.
    pub keys: Option<u64>,
    /// The keys and bytes that the leader has sent to other groups since its process started.
    moved: (u64, u64),
    /// What is holding up a move to another group, if anything.
    move_trouble: Option<String>,
    /// The disk state by which the group refuses writes (`Space::of_group`). The leader reports it, because only the
    /// leader knows the voters during a membership change.
    pub space: DiskSpace,
    /// Encoded separately from the other fields; see `encode_led`.
    #[serde(skip)]
    stalls: BTreeMap<ReplicaId, Stall>,
}

impl LedGroup {
    fn new(status: &MembershipStatus, keys: Option<u64>) -> Self {
        let lag = status.matched.iter().map(|(replica, at)| (*replica, status.last_log_index.saturating_sub(*at)));
        // Report no voters during a change, because the old voters still count.
        let voters = if status.joint { BTreeSet::new() } else { status.voters.clone() };
        let (members, departing, space) = (BTreeSet::new(), BTreeSet::new(), DiskSpace::Enough);
        let stalls = BTreeMap::new();
        Self { voters, lag: lag.collect(), members, departing, keys, moved: (0, 0), move_trouble: None, space, stalls }
    }

    fn of_group(replication: &Replication, group: &Group) -> Self {
        let topology = replication.topology();
        let departing = topology.group(group.id()).map(|info| info.departing.keys().copied().collect());
        let members = group.members_at_rest();
        let keys = Some(group.keyspace().counters().keys);
        let (moved, move_trouble, space) = (group.moved(), group.move_trouble(), group.space());
        let departing = departing.unwrap_or_default();
        Self { members, departing, moved, move_trouble, space, ..Self::new(&replication.membership(group), keys) }
    }

    fn of_meta(replication: &Replication) -> Self {
        let status = replication.meta_membership();
        Self { members: status.members.keys().copied().collect(), ..Self::new(&status, None) }
    }
}

impl Replication {
    /// The cluster as this node sees it, with the leaders' own figures.
    pub async fn status(&self) -> ClusterStatus {
        let topology = self.topology();
        let own_history = *self.space().history_seconds.lock();
        let (led, memory, history) = tokio::join!(
            self.led_everywhere(),
            self.memory_everywhere(),
            self.ask_all_nodes(Ask::History, own_history)
        );
        let meta = topology.meta_members().into_iter().map(|(replica, (node, _))| (replica, node)).collect();
        let all =
            |info: &GroupInfo| info.replicas.iter().chain(&info.departing).map(|(id, node)| (*id, *node)).collect();
        let groups = topology.groups().iter().map(|(group, info)| (*group, all(info)));
        let groups = std::iter::once((GroupId::META, meta)).chain(groups);
        let groups = groups.map(|(group, replicas)| {
            let status = self.group_status(&topology, group, &replicas, led.get(&group));
            GroupStatus { move_trouble: lack_of_space(&topology, &led, group).or(status.move_trouble), ..status }
        });
        ClusterStatus {
            cluster_id: topology.cluster_id().to_string(),
            epoch: topology.epoch().0,
            asked: self.node().to_string(),
            nodes: self.node_statuses(&topology, led.get(&GroupId::META), &memory, &history),
            proxies: self.proxy_statuses(),
            following: self.follow_status().await,
            groups: groups.collect(),
            moves: topology.moves().map(move_status).collect(),
            held_slots: topology.held_count(),
            held_empty: topology.groups_held_empty().map(|group| group.0).collect(),
            feature_level: topology.level(),
            group_count: Some(super::group_count::group_count_status(&topology)),
            paused: topology.is_paused(),
            storage: topology.storage(),
            replicas: topology.settings().replicas,
            cuts: self.cuts().into_iter().map(|(one, other)| [one, other].map(|node| topology.name_of(node))).collect(),
        }
    }

    /// Collects the leaders' reports on their groups. Leaders that do not answer in time are left out.
    pub async fn led_everywhere(&self) -> BTreeMap<GroupId, LedGroup> {
        let (topology, hints) = (self.topology(), self.hints());
        let mut led = self.led_here().await;
        let all = std::iter::once(GroupId::META).chain(topology.groups().keys().copied());
        let elsewhere = all.filter(|group| !led.contains_key(group)).filter_map(|group| hints.leader(group));
        let leaders: BTreeSet<NodeId> =
            elsewhere.map(|leader| leader.node).filter(|node| *node != self.node()).collect();
        for answer in join_all(leaders.into_iter().map(|node| self.ask_led_groups(node))).await {
            led.extend(answer);
        }
        led
    }

    pub(super) async fn memory_everywhere(&self) -> BTreeMap<NodeId, NodeMemory> {
        self.ask_all_nodes(Ask::Memory, self.memory()).await
    }

    /// This node's answer, and that of each peer that answers in time.
    async fn ask_all_nodes<T: DeserializeOwned>(&self, kind: Ask, own: T) -> BTreeMap<NodeId, T> {
        let ask = async |node: NodeId| {
            let answer = self.ask(node, kind, &[], ANSWER_WAIT_MAX).await.ok()?;
            Some((node, postcard::from_bytes(&answer).ok()?))
        };
        join_all(self.reachable().into_iter().map(ask)).await.into_iter().flatten().chain([(self.node, own)]).collect()
    }

    /// The answer to a peer that is building a status.
    pub(super) async fn encoded_led_groups(&self) -> Vec<u8> {
        encode_led(&self.led_here().await)
    }

    async fn led_here(&self) -> BTreeMap<GroupId, LedGroup> {
        // § Confirm each leadership first. A leader that is cut off still believes that it leads, and its stale report
        // must not be taken for the group's state under a newer leader.
        let confirmed = async |group: Arc<Group>| {
            let leads = tokio::time::timeout(CONFIRMATION_WAIT_MAX, group.confirms_leadership()).await;
            leads.unwrap_or(false).then(|| (group.id(), LedGroup::of_group(self, &group)))
        };
        let groups = join_all(self.led_groups().into_iter().map(confirmed)).await;
        let meta = self.leads_meta().then(|| (GroupId::META, LedGroup::of_meta(self)));
        let progress = self.progress.load();
        let with_stalls = |(group, led): (GroupId, LedGroup)| {
            let stalls = progress.get(&group).map(|progress| progress.stalls.clone()).unwrap_or_default();
            (group, LedGroup { stalls, ..led })
        };
        groups.into_iter().flatten().chain(meta).map(with_stalls).collect()
    }

    async fn ask_led_groups(&self, node: NodeId) -> BTreeMap<GroupId, LedGroup> {
        match self.ask(node, Ask::LedGroups, &[], ANSWER_WAIT_MAX).await {
            Ok(answer) => decode_led(&answer),
            Err(_) => BTreeMap::new(),
        }
    }

    /// `meta` is the meta leader's report. Without it, no node is shown as joining.
    fn node_statuses(
        &self,
        topology: &Topology,
        meta: Option<&LedGroup>,
        memory: &BTreeMap<NodeId, NodeMemory>,
        history: &BTreeMap<NodeId, Option<u64>>,
    ) -> Vec<NodeStatus> {
        let connected: BTreeSet<NodeId> =
            self.peers().iter().filter(|peer| peer.connected_for.is_some()).map(|peer| peer.node).collect();
        let joins = |node: NodeId| {
            let replica = topology.meta_replica_on(node);
            meta.is_some_and(|meta| replica.is_some_and(|replica| !meta.members.contains(&replica)))
        };
        let state = |node: NodeId| {
            let own = node == self.node();
            let full = if own { self.space().is_crammed() } else { self.space().is_crammed_at(node) };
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
        let status = |(node, info): (&NodeId, &crate::cluster::NodeInfo)| NodeStatus {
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
    ) -> GroupStatus {
        // A node with no replica of the group is not told when its leader loses the quorum, so it counts connections.
        let reachable = self.reachable();
        let has_quorum = 2 * replicas.values().filter(|node| reachable.contains(node)).count() > replicas.len();
        let is_led =
            self.is_led(id) && (led.is_some() || has_quorum || id == GroupId::META || self.group(id).is_some());
        let hint = self.hints().leader(id);
        let own = || match self.group(id) {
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
}

/// Encodes the groups, followed by (group, replica, stall) for as many stalled replicas as fit in an answer. Release
/// 0.1 reads the groups and ignores the rest.
fn encode_led(led: &BTreeMap<GroupId, LedGroup>) -> Vec<u8> {
    let mut bytes = postcard::to_stdvec(led).expect("numbers encode");
    for (group, led) in led {
        for (replica, stall) in &led.stalls {
            let record = postcard::to_stdvec(&(group, replica, stall)).expect("numbers encode");
            if bytes.len() + record.len() <= ASK_BYTES_MAX {
                bytes.extend(record);
            }
        }
    }
    bytes
}

fn decode_led(bytes: &[u8]) -> BTreeMap<GroupId, LedGroup> {
    let (mut led, mut rest): (BTreeMap<GroupId, LedGroup>, _) = postcard::take_from_bytes(bytes).unwrap_or_default();
    while let Ok(((group, replica, stall), after)) = postcard::take_from_bytes::<(GroupId, ReplicaId, Stall)>(rest) {
        if let Some(led) = led.get_mut(&group) {
            led.stalls.insert(replica, stall);
        }
        rest = after;
    }
    led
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

#[cfg(test)]
mod tests {
    use super::*;
    use crate::cluster::{MetaOp, fixture_topology};
    use crate::raft::TROUBLE_BYTES_MAX;

    #[test]
    fn neighbouring_slots_are_one_run() {
        assert_eq!(runs([].into_iter()), []);
        assert_eq!(runs([0, 1, 2, 7, 9, 10].into_iter()), [(0, 2), (7, 7), (9, 10)]);
    }

    #[test]
    fn what_waits_for_disk_space_is_told_as_long_as_it_does() {
        let mut topology = fixture_topology(3, 3, 3);
        let (first, slots) = (topology.next_move(), topology.slots_of(GroupId(1)).take(1).collect());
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

    #[test]
    fn the_figures_of_a_thousand_groups_fit_one_answer() {
        let replicas = (1..=7).map(|replica| (ReplicaId(100_000 + replica), u64::from(u32::MAX)));
        let led = LedGroup {
            voters: replicas.clone().map(|(replica, _)| replica).collect(),
            lag: replicas.clone().collect(),
            members: replicas.clone().map(|(replica, _)| replica).collect(),
            stalls: replicas
                .clone()
                .map(|(replica, _)| (replica, Stall { seconds: u32::MAX, lost_entries: true }))
                .collect(),
            departing: replicas.map(|(replica, _)| replica).collect(),
            keys: Some(u64::MAX),
            moved: (u64::MAX, u64::MAX),
            move_trouble: Some("x".repeat(TROUBLE_BYTES_MAX)),
            space: DiskSpace::Ended,
        };
        let all: BTreeMap<GroupId, LedGroup> = (0..=1024).map(|group| (GroupId(group), led.clone())).collect();
        let encoded = encode_led(&all);
        assert!(encoded.len() <= ASK_BYTES_MAX);
        assert_eq!((decode_led(&encoded).len(), &decode_led(&encoded)[&GroupId(0)]), (all.len(), &led));
        let as_release_0_1_reads_it: BTreeMap<GroupId, LedGroup> = postcard::from_bytes(&encoded).unwrap();
        assert_eq!(decode_led(&postcard::to_stdvec(&all).unwrap()), as_release_0_1_reads_it);
    }
}
