//! Which of the groups on a node evicts when the node is full. Pure.
//!
//! Groups have no fixed shares. Each has a *weight*: the bytes that it could evict, times the square of the coldness of
//! its coldest keys. The heaviest group starts to evict one headroom (1 %) below the limit, and lighter groups start
//! closer to the limit. So the heaviest group evicts for all groups' writes until another group is heavier, and groups
//! settle at sizes at which their victims are about equally cold, as they would in one cache.
//!
//! A group with less than a quarter of the greatest weight is *light* and evicts nothing. When its writes have used up
//! the headroom, they wait for the other groups.

use kvorum_topology::GroupId;
use serde::{Deserialize, Serialize};

/// A node with several groups keeps `1 / HEADROOM_PART` of its limit free, so that one group can write while another
/// evicts. More headroom holds fewer keys, and less makes writes wait for other groups' evictions more often.
pub(super) const HEADROOM_PART: u64 = 100;
/// A group is light below this fraction of the weight of the node's heaviest group. A lower fraction evicts warmer
/// keys, and a higher one makes more groups' writes wait for the heaviest group.
const LIGHT_WEIGHT: f64 = 0.25;
/// Beyond the evictions for writes, one entry evicts at most `1 / STEP_PART` of a node's data. Leaders see each other's
/// evictions late, so larger steps would together evict too much. Smaller steps take more entries to reach a lowered
/// limit.
const STEP_PART: u64 = 64;
/// To free memory for waiting writes, one entry evicts at most `1 / WRITES_PART` of a group's evictable data, since the
/// group may be light after that. A smaller fraction makes a large write wait for more entries.
const WRITES_PART: u64 = 4;

// The heaviest group, of weight 1, must evict, and a group with nothing to evict, of weight 0, must be light.
const _: () = assert!(LIGHT_WEIGHT > 0.0 && LIGHT_WEIGHT <= 1.0);

/// The limit of one node, and its replicas.
#[derive(Debug, Clone, Default, PartialEq, Serialize, Deserialize)]
pub struct NodeUse {
    /// 0 means no limit.
    pub limit_bytes: u64,
    pub groups: Vec<GroupUse>,
    /// The memory for data, if the limit includes a spill disk. The headroom has to fit in memory.
    #[serde(skip)]
    pub hot_bytes: Option<u64>,
}

#[derive(Debug, Clone, Copy, PartialEq, Serialize, Deserialize)]
pub struct GroupUse {
    pub group: GroupId,
    pub bytes: u64,
    /// An estimate of the bytes that the policy may evict. It is 0 only if the policy may evict no key.
    pub evictable_bytes: u64,
    /// Measured by the group's leader; see `Picker::coldness`.
    pub coldness: Option<f32>,
    /// The size of the writes for which the group's leader waits for free memory.
    pub wanted_bytes: u64,
    /// Whether the reporting node leads the group.
    pub is_led: bool,
}

/// What the nodes that hold a group's replicas ask of its leader.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub struct Demand {
    /// Bytes above the limit on the fullest node; 0 or negative if all nodes are within their limits.
    pub excess_bytes: i64,
    /// Bytes that the group should evict. 0 if it is light.
    pub share_bytes: u64,
    /// The most that one entry evicts beyond the evictions for writes.
    step_bytes: u64,
    /// The size of the other groups' writes that wait for free memory on the fullest node.
    wanted_bytes: u64,
    /// The group should evict even if nothing is written to it.
    pub is_pressed: bool,
    /// Another group on the fullest node has keys to evict.
    pub has_help: bool,
    /// An estimate of what the group itself could evict.
    pub evictable_bytes: u64,
}

impl Demand {
    /// The bytes to evict in an entry whose own writes may add `growth_bytes`.
    pub fn share_of_entry(&self, growth_bytes: u64) -> u64 {
        let for_writes = growth_bytes.saturating_add(self.wanted_bytes).min(self.evictable_bytes / WRITES_PART);
        self.share_bytes.min(for_writes + self.step_bytes)
    }
}

impl GroupUse {
    pub(super) fn empty(group: GroupId) -> Self {
        Self { group, bytes: 0, evictable_bytes: 0, coldness: None, wanted_bytes: 0, is_led: false }
    }
}

impl NodeUse {
    pub fn used_bytes(&self) -> u64 {
        self.groups.iter().fold(0, |sum, group| sum.saturating_add(group.bytes))
    }

    pub fn find(&self, group: GroupId) -> Option<&GroupUse> {
        self.groups.iter().find(|held| held.group == group)
    }

    /// True if the heaviest group should evict even if nothing is written to it.
    pub fn is_pressed(&self) -> bool {
        let wanted = self.groups.iter().fold(self.used_bytes(), |sum, group| sum.saturating_add(group.wanted_bytes));
        let can_evict = self.groups.iter().any(|group| group.evictable_bytes > 0);
        can_evict && self.limit_bytes > 0 && wanted > self.limit_bytes - self.headroom_bytes() / 2
    }

    /// True if the node is above its limit and eviction cannot help.
    pub fn is_exhausted(&self) -> bool {
        let is_over = self.limit_bytes > 0 && self.used_bytes() > self.limit_bytes;
        is_over && self.groups.iter().all(|group| group.evictable_bytes == 0)
    }

    /// True if the node would be above its limit even without all that can be evicted.
    pub(super) fn is_beyond_help(&self) -> bool {
        let evictable_bytes: u64 = self.groups.iter().map(|group| group.evictable_bytes).sum();
        self.limit_bytes > 0 && self.used_bytes().saturating_sub(evictable_bytes) > self.limit_bytes
    }

    /// The memory kept free below the limit for other groups' writes. A node with a single group needs none.
    fn headroom_bytes(&self) -> u64 {
        let bytes = self.limit_bytes.min(self.hot_bytes.unwrap_or(u64::MAX));
        if self.groups.len() > 1 { bytes / HEADROOM_PART } else { 0 }
    }

    /// The group's weight relative to the heaviest, from 0 to 1. A group of unknown coldness counts as the coldest.
    fn relative_weight(&self, own: &GroupUse) -> f64 {
        let coldest = self.groups.iter().filter_map(|group| group.coldness).reduce(f32::max).unwrap_or(1.0);
        let weight = |group: &GroupUse| {
            let coldness = f64::from(group.coldness.unwrap_or(coldest));
            group.evictable_bytes as f64 * coldness * coldness
        };
        let heaviest = self.groups.iter().map(weight).fold(0.0, f64::max);
        if heaviest > 0.0 { weight(own) / heaviest } else { 0.0 }
    }
}

/// Computes what `nodes` demand of the group's leader. `growth_bytes` is the change in the group's size from entries
/// that are not yet applied.
pub fn demand(nodes: &[NodeUse], group: GroupId, growth_bytes: i64) -> Demand {
    let mut demand = Demand { excess_bytes: i64::MIN, ..Demand::default() };
    for node in nodes.iter().filter(|node| node.limit_bytes > 0) {
        let Some(own) = node.find(group) else { continue };
        let others = || node.groups.iter().filter(|other| other.group != group);
        let used = others().fold(node.used_bytes(), |sum, other| sum.saturating_add(other.wanted_bytes));
        let excess = signed(used).saturating_add(growth_bytes).saturating_sub(signed(node.limit_bytes));
        if excess > demand.excess_bytes {
            demand.excess_bytes = excess;
            demand.has_help = others().any(|other| other.evictable_bytes > 0);
            demand.step_bytes = (node.used_bytes() / STEP_PART).max(1);
            demand.wanted_bytes = used - node.used_bytes();
            demand.evictable_bytes = own.evictable_bytes;
        }
        let weight = node.relative_weight(own);
        let headroom = node.headroom_bytes();
        if weight >= LIGHT_WEIGHT {
            let share = excess.saturating_add((headroom as f64 * weight) as i64).max(0).unsigned_abs();
            demand.share_bytes = demand.share_bytes.max(share);
            demand.is_pressed |= share > 0 && excess > -signed(headroom / 2);
        }
    }
    demand
}

fn signed(bytes: u64) -> i64 {
    i64::try_from(bytes).unwrap_or(i64::MAX)
}

#[cfg(test)]
mod tests {
    use super::*;

    const LIMIT: u64 = 1_000_000;

    /// Each pair is the bytes and the coldness of a group; the groups are numbered from 1.
    fn node(groups: &[(u64, f32)]) -> NodeUse {
        let group = |((bytes, coldness), number): (&(u64, f32), u32)| GroupUse {
            group: GroupId(number),
            bytes: *bytes,
            evictable_bytes: *bytes,
            coldness: Some(*coldness),
            wanted_bytes: 0,
            is_led: false,
        };
        NodeUse { limit_bytes: LIMIT, hot_bytes: None, groups: groups.iter().zip(1..).map(group).collect() }
    }

    fn shares(nodes: &[NodeUse]) -> [u64; 2] {
        [1, 2].map(|group| demand(nodes, GroupId(group), 0).share_bytes)
    }

    #[test]
    fn a_single_group_uses_the_whole_limit() {
        let nodes = [node(&[(LIMIT, 1.0)])];
        assert!(!nodes[0].is_pressed());
        assert_eq!([0, 300].map(|growth| demand(&nodes, GroupId(1), growth).share_bytes), [0, 300]);
    }

    #[test]
    fn the_heavier_group_evicts_first_and_a_light_one_not_at_all() {
        assert_eq!(shares(&[node(&[(662_000, 1.0), (331_000, 1.0)])]), [3000, 0]);
        assert_eq!(shares(&[node(&[(2 * LIMIT, 1.0), (1000, 1.0)])]), [LIMIT + 11_000, 0]);
        assert!(demand(&[node(&[(2 * LIMIT, 1.0), (1000, 1.0)])], GroupId(2), 0).has_help);
    }

    #[test]
    fn a_small_cold_group_evicts_before_a_large_hot_one() {
        assert_eq!(shares(&[node(&[(900_000, 1.0), (100_000, 30.0)])]), [0, 10_000]);
    }

    #[test]
    fn the_fullest_node_that_holds_the_group_counts() {
        let small = NodeUse { limit_bytes: LIMIT / 2, ..node(&[(600_000, 1.0)]) };
        assert_eq!(shares(&[node(&[(600_000, 1.0), (300_000, 1.0)]), small]), [100_000, 0]);
    }

    #[test]
    fn memory_that_another_group_awaits_is_freed() {
        let mut full = node(&[(800_000, 1.0), (0, 1.0)]);
        full.groups[1].wanted_bytes = 500_000;
        assert!(full.is_pressed());
        assert_eq!(demand(std::slice::from_ref(&full), GroupId(1), 0).share_of_entry(0), 212_500);
        assert_eq!(shares(&[full]), [310_000, 0]);
    }

    #[test]
    fn a_node_is_exhausted_only_if_no_group_can_evict() {
        let mut full = node(&[(LIMIT, 1.0), (1, 1.0)]);
        full.groups[0].evictable_bytes = 0;
        assert!(!full.is_exhausted());
        assert_eq!(shares(std::slice::from_ref(&full)), [0, 10_001]);
        full.groups[1].evictable_bytes = 0;
        assert!(full.is_exhausted());
    }
}
