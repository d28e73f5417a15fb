//! Each leader's report on the groups that it leads, and collecting these reports from the whole cluster.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::time::Duration;

use futures_util::future::join_all;
use kvorum_group::Group;
use kvorum_raft::{ASK_BYTES_MAX, Ask, MembershipStatus};
use kvorum_runtime::collections::{CollectTree, SortedMap};
use kvorum_topology::{DiskSpace, GroupId, NodeId, ReplicaId};
use serde::{Deserialize, Serialize};

use crate::plane::reports::handle::Reports;
use crate::plane::reports::stalls::Stall;

/// A leader that does not answer within this time is shown without its figures.
pub(super) const ANSWER_WAIT_MAX: Duration = Duration::from_secs(1);

/// Shorter than `ANSWER_WAIT_MAX`, so that one group without a quorum does not hide the node's other groups.
const CONFIRMATION_WAIT_MAX: Duration = Duration::from_millis(500);

/// A leader's report on its group. It is kept small, because a thousand reports must fit in one frame.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct LedGroup {
    pub voters: BTreeSet<ReplicaId>,
    /// How many entries each member lacks.
    pub(super) lag: BTreeMap<ReplicaId, u64>,
    /// § The members of the committed and applied membership. Empty while there are learners or a change is in
    /// progress. For the meta group, all members that the leader counts.
    pub members: BTreeSet<ReplicaId>,
    /// § The replicas that the leader knows to be departing. Only once it knows will it not add them again, so only
    /// then may they be deleted.
    pub departing: BTreeSet<ReplicaId>,
    /// `None` for the meta group.
    pub keys: Option<u64>,
    /// The keys and bytes that the leader has sent to other groups since its process started.
    pub(super) moved: (u64, u64),
    /// What is holding up a move to another group, if anything.
    pub(super) move_trouble: Option<String>,
    /// The disk state by which the group refuses writes (`Space::of_group`). The leader reports it, because only the
    /// leader knows the voters during a membership change.
    pub space: DiskSpace,
    /// Encoded separately from the other fields; see `encode_led`.
    #[serde(skip)]
    pub(super) stalls: SortedMap<ReplicaId, Stall>,
}

impl LedGroup {
    pub(super) fn new(status: &MembershipStatus, keys: Option<u64>) -> Self {
        let lag = status.matched.iter().map(|(replica, at)| (*replica, status.last_log_index.saturating_sub(*at)));
        // Report no voters during a change, because the old voters still count.
        let voters = if status.joint { BTreeSet::new() } else { status.voters.clone() };
        let members = BTreeSet::new();
        let departing = BTreeSet::new();
        let space = DiskSpace::Enough;
        let stalls = SortedMap::new();
        Self {
            voters,
            lag: lag.collect_tree(),
            members,
            departing,
            keys,
            moved: (0, 0),
            move_trouble: None,
            space,
            stalls,
        }
    }

    pub(super) fn of_group(reports: &Reports, group: &Group) -> Self {
        let topology = reports.replicas.topology();
        let departing = topology.group(group.id()).map(|info| info.departing.keys().copied().collect_tree());
        let members = group.members_at_rest();
        let keys = Some(group.keyspace().counters().keys);
        let moved = group.moved();
        let move_trouble = group.move_trouble();
        let space = group.space();
        let departing = departing.unwrap_or_default();
        Self { members, departing, moved, move_trouble, space, ..Self::new(&group.membership(), keys) }
    }

    pub(super) fn of_meta(reports: &Reports) -> Self {
        let status = reports.meta.membership();
        Self { members: status.members.keys().copied().collect_tree(), ..Self::new(&status, None) }
    }
}

impl Reports {
    /// Collects the leaders' reports on their groups. Leaders that do not answer in time are left out.
    pub async fn led_everywhere(&self) -> BTreeMap<GroupId, LedGroup> {
        let topology = self.replicas.topology();
        let hints = self.routes.hints();
        let mut led = self.led_here().await;
        let all = std::iter::once(GroupId::META).chain(topology.groups().keys().copied());
        let elsewhere = all.filter(|group| !led.contains_key(group)).filter_map(|group| hints.leader(group));
        let leaders: BTreeSet<NodeId> =
            elsewhere.map(|leader| leader.node).filter(|node| *node != self.replicas.node()).collect_tree();
        for answer in join_all(leaders.into_iter().map(|node| self.ask_led_groups(node))).await {
            led.extend(answer);
        }
        led
    }

    /// The answer to a peer that is building a status.
    pub(in crate::plane) async fn encoded_led_groups(&self) -> Vec<u8> {
        encode_led(&self.led_here().await)
    }

    async fn led_here(&self) -> BTreeMap<GroupId, LedGroup> {
        // § Confirm each leadership first. A leader that is cut off still believes that it leads, and its stale report
        // must not be taken for the group's state under a newer leader.
        let confirmed = async |group: Arc<Group>| {
            let leads = tokio::time::timeout(CONFIRMATION_WAIT_MAX, group.confirms_leadership()).await;
            leads.unwrap_or(false).then(|| (group.id(), LedGroup::of_group(self, &group)))
        };
        let groups = join_all(self.replicas.led_groups().into_iter().map(confirmed)).await;
        let meta = self.meta.leads().then(|| (GroupId::META, LedGroup::of_meta(self)));
        let progress = self.progress.load();
        let with_stalls = |(group, led): (GroupId, LedGroup)| {
            let stalls = progress.get(&group).map(|progress| progress.stalls.clone()).unwrap_or_default();
            (group, LedGroup { stalls, ..led })
        };
        groups.into_iter().flatten().chain(meta).map(with_stalls).collect_tree()
    }

    async fn ask_led_groups(&self, node: NodeId) -> BTreeMap<GroupId, LedGroup> {
        match self.peers.ask(node, Ask::LedGroups, &[], ANSWER_WAIT_MAX).await {
            Ok(answer) => decode_led(&answer),
            Err(_) => BTreeMap::new(),
        }
    }
}

/// Encodes the groups, followed by (group, replica, stall) for as many stalled replicas as fit in an answer.
fn encode_led(led: &BTreeMap<GroupId, LedGroup>) -> Vec<u8> {
    let mut bytes = postcard::to_vec(led).expect("numbers encode");
    for (group, led) in led {
        for (replica, stall) in &led.stalls {
            let record = postcard::to_vec(&(group, replica, stall)).expect("numbers encode");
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

#[cfg(test)]
mod tests {
    use kvorum_group::TROUBLE_BYTES_MAX;

    use super::*;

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
        assert_eq!(decode_led(&postcard::to_vec(&all).unwrap()), as_release_0_1_reads_it);
    }
}
