//! How many data groups a cluster should have. That depends on the founding count, on any count that an operator has
//! set since, and on members that keep the automatic count from rising. The scheduler creates and dissolves groups
//! until the count is reached.
//!
//! § `Settings::groups` keeps its founding value for ever. Peers compare it in their handshake, so a node that was down
//! during a change could otherwise never connect to learn of the change. The other state in this file exists from
//! feature level 2 on, and is encoded in the topology's trailer (`config.rs`).

use std::collections::{BTreeSet, VecDeque};
use std::fmt;
use std::str::FromStr;

use kvorum_protocol::slot::SLOT_COUNT;
use kvorum_runtime::collections::CollectTree;
use kvorum_runtime::feature::Formerly;
use serde::{Deserialize, Serialize};

use super::{MetaError, MetaOutcome, NodeId, SettingsMismatch, Topology, WantedSettings};

/// How many of the latest changes are remembered to detect duplicates.
const REQUESTS_KEPT: usize = 32;

#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "lowercase")]
pub enum GroupCount {
    /// One group for each node.
    Auto,
    Fixed(u32),
}

#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
pub(super) struct GroupPolicy {
    /// The count that `set-groups` has set, which overrides the founding value.
    count: Option<GroupCount>,
    /// The ids of the latest changes of the count, and of other orders (`orders.rs`), oldest first.
    requests: VecDeque<u64>,
    /// Members that last started with `--cluster-enabled no`.
    pub plain_nodes: BTreeSet<NodeId>,
}

impl GroupPolicy {
    pub fn remembers(&self, request: u64) -> bool {
        self.requests.contains(&request)
    }

    pub fn remember(&mut self, request: u64) {
        self.requests.push_back(request);
        if self.requests.len() > REQUESTS_KEPT {
            self.requests.pop_front();
        }
    }
}

impl GroupCount {
    fn check(self) -> Result<Self, MetaError> {
        match self {
            Self::Fixed(count) if !(1..=SLOT_COUNT).contains(&(count as usize)) => Err(MetaError::GroupCountRange),
            Self::Fixed(_) | Self::Auto => Ok(self),
        }
    }
}

impl FromStr for GroupCount {
    type Err = MetaError;

    fn from_str(text: &str) -> Result<Self, MetaError> {
        if text.eq_ignore_ascii_case("auto") {
            return Ok(Self::Auto);
        }
        text.parse().map_or(Err(MetaError::GroupCountRange), |count| Self::Fixed(count).check())
    }
}

impl fmt::Display for GroupCount {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Auto => f.write_str("auto"),
            Self::Fixed(count) => count.fmt(f),
        }
    }
}

impl Topology {
    pub fn group_count(&self) -> GroupCount {
        self.group_policy.count.unwrap_or(self.settings.fixed_groups().map_or(GroupCount::Auto, GroupCount::Fixed))
    }

    /// Whether nobody has chosen the number of groups, by `--groups`, `set-groups` or `--spread`.
    ///
    /// § Up to 0.7, any cluster's groups were served behind one address. So a cluster of that time counts as having
    /// asked, both while its entries are replayed and after the rise ([`Self::keep_groups_as_asked`]).
    fn is_group_count_default(&self) -> bool {
        !Formerly::NoDefaultGroups.holds_at(self.level)
            && self.settings.groups.is_none()
            && !self.is_group_count_set()
            && self.spread.is_empty()
    }

    /// Records the automatic count of an earlier release's cluster as if `set-groups auto` had set it.
    pub(super) fn keep_groups_as_asked(&mut self) {
        if self.settings.groups.is_none() {
            self.group_policy.count.get_or_insert(GroupCount::Auto);
        }
    }

    /// § Fails if a proxy or a server in plain mode may not serve this cluster. Their clients expect one Redis, so
    /// they get the weaker rules of several groups only if an operator has asked for those.
    pub fn check_one_address(&self) -> Result<(), MetaError> {
        if self.groups.len() > 1 && self.is_group_count_default() { Err(MetaError::UnaskedGroups) } else { Ok(()) }
    }

    /// Why the only group must not be divided. § The scheduler then sets the count to 1 for good. If it only waited,
    /// it would divide the group while the proxy restarts, and the proxy would then be refused.
    pub fn proxy_objection(&self) -> Option<String> {
        (self.groups.len() == 1 && self.is_group_count_default() && !self.proxies().is_empty())
            .then(|| "a proxy runs, and nobody has asked for several groups".to_owned())
    }

    /// True once an operator has set the count. From then on `--groups` is ignored.
    pub fn is_group_count_set(&self) -> bool {
        self.group_policy.count.is_some()
    }

    /// Whether the [`MetaOp::SetGroups`](super::MetaOp::SetGroups) with this id has been applied.
    pub fn has_set_groups(&self, request: u64) -> bool {
        self.group_policy.remembers(request)
    }

    /// Members that run with `--cluster-enabled no`, or did when they last ran.
    pub fn plain_nodes(&self) -> &BTreeSet<NodeId> {
        &self.group_policy.plain_nodes
    }

    /// Whether `node` has yet to report this mode.
    pub fn lacks_mode(&self, node: NodeId, is_plain: bool) -> bool {
        self.plain_nodes().contains(&node) != is_plain
    }

    /// Whether `node`, which has joined without being given a mode, runs in plain mode. It follows the other members
    /// if they agree, and otherwise keeps the mode that is recorded for it.
    pub fn suggests_plain_mode(&self, node: NodeId) -> bool {
        let others = self.nodes.keys().filter(|other| **other != node);
        let modes: BTreeSet<bool> = others.map(|other| self.plain_nodes().contains(other)).collect_tree();
        let is_plain = if modes.len() == 1 { modes.contains(&true) } else { self.plain_nodes().contains(&node) };
        is_plain || !self.spread.is_empty()
    }

    /// Records a joining node as plain if any member is, since the other members may not have reported their modes
    /// yet. A node that was given another mode corrects the record.
    pub(super) fn pass_on_mode(&mut self, joiner: NodeId) {
        if !Formerly::NoDefaultGroups.holds_at(self.level) && !self.plain_nodes().is_empty() {
            self.group_policy.plain_nodes.insert(joiner);
        }
    }

    /// Whether a node that was started with these settings fits the cluster.
    pub fn check_wanted(&self, wanted: WantedSettings) -> Result<(), SettingsMismatch> {
        WantedSettings { groups: wanted.groups.filter(|_| !self.is_group_count_set()), ..wanted }.check(self.settings)
    }

    /// The most groups that the cluster should keep. `None`: the founding count is in force, and those groups exist,
    /// or the cluster keeps its shape.
    pub(super) fn wished_groups(&self) -> Option<usize> {
        match self.group_count() {
            GroupCount::Auto | GroupCount::Fixed(_) if self.keeps_shape() => None,
            GroupCount::Auto => Some(self.staying().count().clamp(1, SLOT_COUNT)),
            GroupCount::Fixed(count) => self.is_group_count_set().then_some(count as usize),
        }
    }

    /// How many groups the scheduler has yet to create.
    ///
    /// § The automatic count does not rise while a member runs with `--cluster-enabled no`. Its clients are not
    /// cluster-aware, and a second group would break their commands across slots. A node that is given up gets its
    /// group when it returns. With `--spread`, no command depends on the number of groups.
    pub fn missing_groups(&self) -> usize {
        let lost = match self.group_count() {
            GroupCount::Auto if !self.plain_nodes().is_empty() && self.spread.is_empty() => return 0,
            GroupCount::Auto => self.staying().filter(|node| self.is_given_up(*node)).count(),
            GroupCount::Fixed(_) => 0,
        };
        self.wished_groups().map_or(0, |wished| wished.saturating_sub(lost + self.groups.len()))
    }

    /// How many groups there will be when the scheduler is done.
    pub fn target_group_count(&self) -> usize {
        self.groups.len() + self.missing_groups() - self.leaving_groups().len()
    }

    /// The most replicas that one node has, if those of so many groups are spread evenly.
    pub fn replicas_per_node(&self, group_count: usize) -> usize {
        let nodes = self.staying().count().max(1);
        (group_count * nodes.min(self.settings.replicas as usize)).div_ceil(nodes)
    }

    /// § The random `request` id keeps a late duplicate from undoing a later change. Slots that an operator has placed
    /// are released, because new groups might otherwise get no slots.
    pub(super) fn set_groups(&mut self, request: u64, count: GroupCount) -> Result<MetaOutcome, MetaError> {
        if self.has_set_groups(request) {
            return Ok(MetaOutcome::Unchanged);
        }
        self.group_policy.count = Some(count.check()?);
        self.group_policy.remember(request);
        Ok(self.ask_for_evening())
    }

    pub(super) fn keep_one_group(&mut self) -> MetaOutcome {
        self.group_policy.count = Some(GroupCount::Fixed(1));
        MetaOutcome::Changed
    }

    pub(super) fn set_mode(&mut self, node: NodeId, is_plain: bool) -> Result<MetaOutcome, MetaError> {
        self.node(node).ok_or(MetaError::UnknownNode(node))?;
        let nodes = &mut self.group_policy.plain_nodes;
        let has_changed = if is_plain { nodes.insert(node) } else { nodes.remove(&node) };
        Ok(if has_changed { MetaOutcome::Changed } else { MetaOutcome::Unchanged })
    }
}

#[cfg(test)]
mod tests {
    use super::GroupCount::{Auto, Fixed};
    use super::*;
    use crate::{MetaOp, fixture_info, fixture_node, fixture_topology};

    /// `groups` of 0 is the automatic count.
    fn founded(nodes: usize, groups: u32) -> Topology {
        Topology { level: Formerly::NoDefaultGroups.end_level() - 1, ..fixture_topology(nodes, groups, 3) }
    }

    fn set(request: u64, count: GroupCount) -> MetaOp {
        MetaOp::SetGroups { request, count }
    }

    fn mode(node: u8, is_plain: bool) -> MetaOp {
        MetaOp::SetMode { node: fixture_node(node), is_plain }
    }

    fn join(topology: &Topology, node: u8, groups: Option<u32>) -> MetaOp {
        let settings = WantedSettings { groups, ..topology.settings().into() };
        MetaOp::Join { node: fixture_node(node), info: fixture_info(node), settings }
    }

    #[test]
    fn the_count_changes_in_both_directions_and_a_late_duplicate_undoes_nothing() {
        let mut topology = founded(3, 2);
        for (op, target) in [(set(1, Fixed(1)), 1), (set(2, Fixed(7)), 7), (set(1, Fixed(1)), 7), (set(3, Auto), 3)] {
            topology.apply(&op).unwrap();
            assert_eq!(topology.target_group_count(), target, "{op:?}");
            assert_eq!(Topology::decode(&topology.encode()).unwrap(), topology);
        }
        assert_eq!(topology.settings().groups, Some(2));
    }

    #[test]
    fn a_count_out_of_range_is_refused() {
        for count in [0, 1025] {
            assert_eq!(founded(3, 0).apply(&set(1, Fixed(count))), Err(MetaError::GroupCountRange));
        }
        let parsed = ["AUTO", "1024", "0", "-1", "many"].map(|text| text.parse().ok());
        assert_eq!(parsed, [Some(Auto), Some(Fixed(1024)), None, None, None]);
    }

    #[test]
    fn a_plain_member_holds_back_the_automatic_count_even_when_it_is_lost() {
        let mut topology = founded(1, 0);
        for op in [join(&topology, 2, None), join(&topology, 3, None), mode(2, true)] {
            topology.apply(&op).unwrap();
        }
        let lost = MetaOp::Absent { node: fixture_node(2), counted_ms: 1, given_up: true };
        let leaves = MetaOp::Drain { node: fixture_node(2), successor: None, gone: true };
        let gone = MetaOp::Forget { node: fixture_node(2) };
        for (op, target) in [(lost, 1), (set(1, Fixed(4)), 4), (set(2, Auto), 1), (leaves, 1), (gone, 2)] {
            topology.apply(&op).unwrap();
            assert_eq!(topology.target_group_count(), target, "{op:?}");
        }
    }

    #[test]
    fn only_groups_that_were_asked_for_are_served_behind_one_address() {
        let level = Formerly::NoDefaultGroups.end_level();
        let mut by_default = Topology { level, ..founded(3, 0) };
        assert_eq!(by_default.check_one_address(), Err(MetaError::UnaskedGroups));
        assert_eq!(by_default.check_new_proxy(None), Err(MetaError::UnaskedGroups));
        by_default.apply(&set(1, Auto)).unwrap();
        let earlier = Topology { level: level - 1, ..founded(3, 0) };
        let mut upgraded = earlier.clone();
        upgraded.apply(&MetaOp::RaiseLevel { level }).unwrap();
        let named = Topology { level, ..founded(3, 3) };
        let single = Topology { level, ..founded(1, 0) };
        for topology in [by_default, earlier, upgraded, named, single] {
            assert_eq!(Topology::decode(&topology.encode()).unwrap().check_one_address(), Ok(()));
        }
    }

    #[test]
    fn a_joiner_follows_members_that_agree_and_otherwise_keeps_its_mode() {
        let mut topology = Topology { level: Formerly::NoDefaultGroups.end_level(), ..founded(2, 1) };
        topology.apply(&mode(1, true)).unwrap();
        for (op, is_plain) in [
            (join(&topology, 3, None), true),
            (mode(1, false), false),
            (mode(3, false), false),
            (mode(1, true), false),
            (mode(2, true), true),
        ] {
            topology.apply(&op).unwrap();
            assert_eq!(topology.suggests_plain_mode(fixture_node(3)), is_plain, "{op:?}");
        }
    }

    #[test]
    fn once_the_count_is_set_a_joiner_may_name_any() {
        let mut topology = founded(3, 3);
        assert!(matches!(topology.apply(&join(&topology, 4, Some(1))), Err(MetaError::Settings(_))));
        topology.apply(&set(1, Fixed(1))).unwrap();
        for (node, groups) in [(4, 1), (5, 3)] {
            topology.apply(&join(&topology, node, Some(groups))).unwrap();
        }
    }
}
