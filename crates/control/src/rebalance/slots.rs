//! Plans which slots should move to another group, and why. Pure.
//!
//! A slot's weight is the average of three shares: 1/1024 for the slot itself, its share of the cluster's bytes, and
//! its share of the cluster's requests. Every group should carry the same weight, within a tenth. Slots move in batches
//! from the heaviest groups to the lightest, as long as a move lowers the higher of the two groups' weights. A group
//! that is to be dissolved should carry nothing. Slots that an operator has placed count towards their group's weight
//! but do not move. The other slots are balanced around them, and around groups that are short of disk space.
//! With `--spread`, the slot of the home keys stays in the same way.
//!
//! Heavy slots move first, if that brings the two groups closer in slot count, bytes and requests, each compared
//! separately. Moving hundreds of idle slots would balance the total weights too, but would leave the requests where
//! they were.

use std::collections::{BTreeMap, BTreeSet};

use kvorum_protocol::slot::{KeySlot, SLOT_COUNT, Slot};
use kvorum_runtime::collections::{CollectTree, SortedMap};
use kvorum_topology::{DISSOLVED, DiskSpace, GroupCount, GroupId, GroupInfo, MetaOp, Move, NodeId, Topology};

/// A rebalance starts when a group's weight differs from its share by more than this fraction.
pub const UNEVEN: f64 = 0.1;
/// A rebalance continues until no group differs by more than this fraction. If it stopped right at `UNEVEN`, the
/// slightest drift would start it again.
pub const EVEN: f64 = 0.03;
const _: () = assert!(EVEN < UNEVEN);
/// Allows for rounding errors in sums of weights, so that two groups that differ by one slot do not pass it back and
/// forth.
const ROUNDING: f64 = 1e-9;
/// The most slots that one op moves. Between two batches the scheduler plans again, and a pause takes effect.
const BATCH: usize = 16;
/// The batch size under heavy client load. Moving even a tiny slot takes about twenty fsyncs and makes clients reload
/// the slot map.
const CROWDED_BATCH: usize = 8;
/// A slot is heavy if it weighs at least as much as four average slots. For lighter slots, keeping ranges contiguous
/// matters more than their exact weight.
const HEAVY: f64 = 4.0 / SLOT_COUNT as f64;
/// Bytes are left out of the weights if the cluster holds less than this.
const BYTES_MIN: u64 = 16 * 1024 * 1024;
/// Requests are left out of the weights if the cluster serves fewer than this per second.
const RATE_MIN: f64 = 500.0;

/// The weight of each slot. The weights add up to 1.
#[derive(Debug, Clone, PartialEq)]
pub struct SlotWeights {
    /// Each slot's share of the slot count and, if they are large enough to matter, of the bytes and of the requests.
    /// Each part adds up to 1.
    parts: Vec<Vec<f64>>,
    /// The heavy slots, heaviest first.
    heavy: Vec<Slot>,
}

impl SlotWeights {
    /// `bytes` and `rates` hold the size and the requests per second of each of the 1024 slots.
    pub fn new(bytes: &[u64], rates: &[f64]) -> Self {
        let all_bytes = bytes.iter().sum::<u64>();
        let all_rates = rates.iter().sum::<f64>();
        let mut parts: Vec<Vec<f64>> = vec![vec![1.0 / SLOT_COUNT as f64; SLOT_COUNT]];
        if all_bytes >= BYTES_MIN {
            parts.push(bytes.iter().map(|own| *own as f64 / all_bytes as f64).collect());
        }
        if all_rates >= RATE_MIN {
            parts.push(rates.iter().map(|own| own / all_rates).collect());
        }
        let weights = Self { parts, heavy: Vec::new() };
        let mut heavy: Vec<Slot> = Slot::all().filter(|slot| weights.is_heavy(*slot)).collect();
        heavy.sort_by(|one, other| weights.of(*other).total_cmp(&weights.of(*one)));
        Self { heavy, ..weights }
    }

    /// Gives every slot the same weight.
    pub fn equal() -> Self {
        Self::new(&[], &[])
    }

    fn of(&self, slot: Slot) -> f64 {
        self.parts.iter().map(|part| part[slot.index()]).sum::<f64>() / self.parts.len() as f64
    }

    fn is_heavy(&self, slot: Slot) -> bool {
        self.of(slot) >= HEAVY
    }

    /// Returns a test of whether moving a slot from `from` to `to` brings the two sets closer. Their distance is the
    /// sum, over all parts, of the squared difference between the sets.
    fn brings_closer(&self, from: &BTreeSet<Slot>, to: &BTreeSet<Slot>) -> impl Fn(Slot) -> bool {
        let sum = |part: &[f64], slots: &BTreeSet<Slot>| slots.iter().map(|slot| part[slot.index()]).sum::<f64>();
        let leads: Vec<f64> = self.parts.iter().map(|part| sum(part, from) - sum(part, to)).collect();
        move |slot| {
            let owns = self.parts.iter().map(|part| part[slot.index()]);
            owns.zip(&leads).map(|(own, lead)| own * (lead - own)).sum::<f64>() > 0.0
        }
    }
}

/// The conditions that restrict slot moves, mostly groups that cannot give or take slots.
#[derive(Debug, Default)]
pub struct Unable {
    /// Groups without a known leader. A move from or to such a group would block all other moves.
    pub silent: BTreeSet<GroupId>,
    /// Groups that are short of disk space, or recently were (`Tight`). They take no slots, and can give slots only
    /// while their logs still accept entries.
    pub short: BTreeMap<GroupId, DiskSpace>,
    /// Nodes that are not connected. § The scheduler never moves a slot to a group in which it would have fewer
    /// connected replicas.
    pub absent: BTreeSet<NodeId>,
    /// The client load is heavy.
    pub crowded: bool,
}

impl Unable {
    /// Whether balancing must wait, because a group has no leader or is weaker than another group (see `weaker_than`).
    pub fn delays_evenness(&self, topology: &Topology) -> bool {
        let strongest = topology.groups().iter().max_by_key(|(_, info)| self.copies(info));
        !self.silent.is_empty() || strongest.is_some_and(|(group, _)| !self.weaker_than(*group, topology).is_empty())
    }

    fn copies(&self, info: &GroupInfo) -> usize {
        info.replicas.values().filter(|home| !self.absent.contains(home)).count()
    }

    /// The groups that have an absent replica and, as a result, fewer connected replicas than `group`.
    fn weaker_than(&self, group: GroupId, topology: &Topology) -> BTreeSet<GroupId> {
        let own = topology.group(group).map_or(0, |info| self.copies(info));
        let weaker = topology.groups().iter().filter(|(_, info)| self.copies(info) < own.min(info.replicas.len()));
        weaker.map(|(group, _)| *group).collect_tree()
    }

    fn space_of(&self, group: GroupId) -> DiskSpace {
        self.short.get(&group).copied().unwrap_or_default()
    }

    fn gives(&self, group: GroupId) -> bool {
        !self.silent.contains(&group) && self.space_of(group) != DiskSpace::Ended
    }

    /// Whether the move is blocked by a lack of disk space.
    fn holds_up(&self, moved: &Move) -> bool {
        moved.held_up_by(|group| self.space_of(group)).is_some()
    }
}

/// Whether moves in progress must end before the scheduler starts more. Every move must, with two exceptions:
///
/// - An operator's moves do not delay the emptying of a group, or a draining node could wait for ever.
/// - Moves that are blocked by disk space delay nothing, unless they are the scheduler's own open moves. The scheduler
///   waits for those until it aborts them (`balance.rs`).
pub fn waits_for_moves(topology: &Topology, unable: &Unable) -> bool {
    let is_emptied = !topology.leaving_groups().is_empty();
    let is_passed = |moved: &Move| {
        let is_own = moved.is_open() && !moved.by_hand;
        is_emptied && moved.by_hand || !is_own && unable.holds_up(moved)
    };
    topology.moves().any(|(_, moved)| !is_passed(moved))
}

/// The next batch of slot moves. `None` if the slots are balanced, or if moves have to wait. `tolerance` is [`UNEVEN`],
/// or [`EVEN`] once slots have begun to move.
pub fn next_slots(topology: &Topology, weights: &SlotWeights, unable: &Unable, tolerance: f64) -> Option<MetaOp> {
    if waits_for_moves(topology, unable) {
        return None;
    }
    let leaving = topology.leaving_groups();
    let mut plan = Plan::new(topology, weights, &leaving);
    let batch = if unable.crowded { CROWDED_BATCH } else { BATCH };
    let has_slots = |group: &&GroupId| plan.still_slots(**group).next().is_some();
    let emptied = leaving.iter().find(|group| has_slots(group) && unable.gives(**group));
    let (why, to, slots) = if let Some(group) = emptied {
        let why = match topology.group_count() {
            GroupCount::Auto => format!("there are fewer nodes than groups, and group {group} is to be {DISSOLVED}"),
            GroupCount::Fixed(count) => {
                format!("the number of groups is set to {count}, and group {group} is to be {DISSOLVED}")
            }
        };
        plan.leave_out(unable, unable.weaker_than(*group, topology));
        let (to, slots) = plan.empty(*group, batch)?;
        (why, to, slots)
    } else if !unable.delays_evenness(topology) && topology.moves().all(|(_, moved)| unable.holds_up(moved)) {
        // A group that an operator is emptying gets no slots while the operator's moves are blocked.
        let by_hand = topology.moves().filter(|(_, moved)| moved.is_open() && moved.by_hand);
        plan.leave_out(unable, by_hand.map(|(_, moved)| moved.from).collect_tree());
        plan.leave_out_overloaded();
        plan.even_out(tolerance, batch)?
    } else {
        return None;
    };
    Some(MetaOp::StartMoves { first: topology.next_move(), to, slots, why, by_hand: false })
}

/// A working copy of the slot assignment, on which a batch is planned.
struct Plan<'a> {
    weights: &'a SlotWeights,
    slots: BTreeMap<GroupId, BTreeSet<Slot>>,
    /// The weight of each group that takes part in balancing.
    loads: SortedMap<GroupId, f64>,
    /// Groups that take no slots, but give away what exceeds their share.
    closed: BTreeSet<GroupId>,
    /// The total weight that the groups in `loads` should carry. `share` is the target for each of them.
    shared: f64,
    share: f64,
    topology: &'a Topology,
}

impl<'a> Plan<'a> {
    fn new(topology: &'a Topology, weights: &'a SlotWeights, leaving: &BTreeSet<GroupId>) -> Self {
        let mut slots: BTreeMap<GroupId, BTreeSet<Slot>> =
            topology.groups().keys().map(|group| (*group, BTreeSet::new())).collect_tree();
        for slot in Slot::all() {
            slots.entry(topology.group_of(slot)).or_default().insert(slot);
        }
        let load = |slots: &BTreeSet<Slot>| slots.iter().map(|slot| weights.of(*slot)).sum();
        let stays = |group: &GroupId| !leaving.contains(group);
        // A group that an operator has emptied stays empty, unless no other group can take the slots of a group that is
        // to be dissolved.
        let fills = |group: &GroupId| stays(group) && !topology.is_emptied_by_hand(*group);
        let no_other = !slots.keys().any(fills);
        let staying = slots.iter().filter(|(group, _)| fills(group) || no_other && stays(group));
        let loads: SortedMap<GroupId, f64> = staying.map(|(group, slots)| (*group, load(slots))).collect();
        let share = 1.0 / loads.len() as f64;
        Self { weights, slots, loads, closed: BTreeSet::new(), shared: 1.0, share, topology }
    }

    /// Excludes groups from balancing. A group that cannot give slots keeps what it has. So does a group that is
    /// `closed` or short of disk space, if it has less than its share. The other groups share the remaining weight.
    fn leave_out(&mut self, unable: &Unable, mut closed: BTreeSet<GroupId>) {
        closed.extend(unable.short.keys());
        let (giving, keeping): (SortedMap<_, _>, SortedMap<_, _>) =
            std::mem::take(&mut self.loads).into_iter().partition(|(group, _)| unable.gives(*group));
        (self.loads, self.closed, self.shared) = (giving, closed, 1.0 - keeping.values().sum::<f64>());
        self.share_out();
    }

    /// Excludes each group that exceeds its share but has no slot worth moving, for example because of one large or
    /// busy key. If its excess were counted, the other groups could never reach their share, and none of them would
    /// have a surplus to give to a new group.
    fn leave_out_overloaded(&mut self) {
        while let Some(to) = self.lightest() {
            let is_stuck =
                |group: GroupId| self.loads[&group] > self.share && !self.still_slots(group).any(self.helps(group, to));
            let Some(group) = self.loads.keys().copied().find(|group| *group != to && is_stuck(*group)) else { return };
            self.shared -= self.loads.remove(&group).expect("it was found there");
            self.share_out();
        }
    }

    fn share_out(&mut self) {
        let mut rest = self.shared;
        let mut count = self.loads.len() as f64;
        let of_closed = self.loads.iter().filter(|(group, _)| self.closed.contains(*group));
        let mut kept: Vec<f64> = of_closed.map(|(_, load)| *load).collect();
        // A closed group takes no slots, so it stays below its share if it is there now. Leave such groups out,
        // lightest first, and divide the remaining load among the other groups.
        kept.sort_by(f64::total_cmp);
        for load in kept {
            if load * count < rest {
                rest -= load;
                count -= 1.0;
            }
        }
        self.share = rest / count;
    }

    fn lightest(&self) -> Option<GroupId> {
        let open = self.loads.iter().filter(|(group, _)| !self.closed.contains(*group));
        open.min_by(|one, other| one.1.total_cmp(other.1)).map(|(group, _)| *group)
    }

    /// The group's slots that are not part of a move.
    fn still_slots(&self, group: GroupId) -> impl Iterator<Item = Slot> + Clone + '_ {
        let slots = self.slots.get(&group).into_iter().flatten().copied();
        slots.filter(|slot| self.is_still(*slot))
    }

    fn is_still(&self, slot: Slot) -> bool {
        !self.topology.moves().any(|(_, moved)| moved.slot == slot)
    }

    /// The group's heavy slots that are not part of a move, heaviest first.
    fn heavy_slots(&self, group: GroupId) -> impl Iterator<Item = Slot> + '_ {
        let heavy = self.weights.heavy.iter().copied();
        heavy.filter(move |slot| self.slots[&group].contains(slot) && self.is_still(*slot))
    }

    /// Picks from `slots` so that the number of ranges stays low. It prefers a slot next to a range of `to`. Otherwise
    /// it starts a new range as far as possible from the other groups that are to get slots, so that each range has
    /// adjacent slots to grow into.
    fn nearest(&self, slots: impl Iterator<Item = Slot> + Clone, to: GroupId) -> Option<Slot> {
        slots.clone().find(|slot| distance(*slot, &self.slots[&to]) == Some(1)).or_else(|| {
            let growing = self.loads.iter().filter(|(group, load)| **group != to && **load < self.share);
            let theirs: BTreeSet<Slot> = growing.flat_map(|(group, _)| &self.slots[group]).copied().collect_tree();
            slots.max_by_key(|slot| distance(*slot, &theirs))
        })
    }

    /// Plans a batch from the group `leaving` to the lightest group. That group takes slots until it reaches its share,
    /// and always at least one slot.
    fn empty(&mut self, leaving: GroupId, batch: usize) -> Option<(GroupId, BTreeSet<Slot>)> {
        let to = self.lightest()?;
        let mut taken = BTreeSet::new();
        while let Some(slot) = self.nearest(self.still_slots(leaving), to).filter(|_| taken.len() < batch) {
            if !taken.is_empty() && self.loads[&to] + self.weights.of(slot) > self.share {
                break;
            }
            self.shift(slot, leaving, to);
            taken.insert(slot);
        }
        Some((to, taken))
    }

    fn even_out(&mut self, tolerance: f64, batch: usize) -> Option<(String, GroupId, BTreeSet<Slot>)> {
        let of_share = |load: f64| (load / self.share * 100.0).round().abs();
        let to = self.lightest()?;
        let lightest = self.loads[&to];
        let heaviest = self.loads.values().copied().fold(0.0, f64::max);
        if heaviest <= self.share * (1.0 + tolerance) && lightest >= self.share * (1.0 - tolerance) {
            return None;
        }
        let why = format!(
            "group {to} carries {} % of its share of slots, bytes and requests, the heaviest group {} %",
            of_share(lightest),
            of_share(heaviest)
        );
        let mut taken = BTreeSet::new();
        while taken.len() < batch && self.loads[&to] < self.share {
            let Some((from, slot)) = self.best_for(to) else { break };
            self.shift(slot, from, to);
            taken.insert(slot);
        }
        (!taken.is_empty()).then_some((why, to, taken))
    }

    /// Picks the next slot for `to`, from the heaviest group that has a slot worth moving.
    fn best_for(&self, to: GroupId) -> Option<(GroupId, Slot)> {
        let mut givers: Vec<(GroupId, f64)> = self.loads.iter().map(|(group, load)| (*group, *load)).collect();
        givers.sort_by(|one, other| other.1.total_cmp(&one.1));
        givers.retain(|(group, load)| *group != to && *load > self.share);
        givers.into_iter().find_map(|(group, _)| Some((group, self.offer(group, to)?)))
    }

    /// Returns a test of whether a slot is worth moving: no operator has placed it, and the move lowers the higher of
    /// the two groups' weights.
    fn helps(&self, from: GroupId, to: GroupId) -> impl Fn(Slot) -> bool + Copy + '_ {
        let weight_max = self.loads[&from] - self.loads[&to] - ROUNDING;
        let home = self.topology.home_group().map(|_| KeySlot::HOME.slot());
        move |slot| Some(slot) != home && !self.topology.is_held(slot) && self.weights.of(slot) < weight_max
    }

    fn offer(&self, from: GroupId, to: GroupId) -> Option<Slot> {
        let helps = self.helps(from, to);
        let heavy = || self.heavy_slots(from).filter(|slot| helps(*slot));
        let light = self.still_slots(from).filter(|slot| !self.weights.is_heavy(*slot) && helps(*slot));
        let brings_closer = self.weights.brings_closer(&self.slots[&from], &self.slots[&to]);
        let best = heavy().find(|slot| brings_closer(*slot));
        best.or_else(|| self.nearest(light, to)).or_else(|| heavy().last())
    }

    fn shift(&mut self, slot: Slot, from: GroupId, to: GroupId) {
        for (group, sign) in [(from, -1.0), (to, 1.0)] {
            if let Some(load) = self.loads.get_mut(&group) {
                *load += sign * self.weights.of(slot);
            }
        }
        self.slots.entry(from).or_default().remove(&slot);
        self.slots.entry(to).or_default().insert(slot);
    }
}

/// The distance from `slot` to the nearest of `others`, in either direction.
fn distance(slot: Slot, others: &BTreeSet<Slot>) -> Option<usize> {
    let next = others.range(..slot).next_back().into_iter().chain(others.range(slot..).next());
    next.map(|other| other.index().abs_diff(slot.index())).min()
}

#[cfg(test)]
#[path = "slots_tests.rs"]
mod tests;
