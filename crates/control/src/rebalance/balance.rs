//! The scheduler's state for balancing slots: each slot's recent request rate, how long the members and the balance
//! have been unchanged, and which groups are short of disk space. `slots.rs` chooses which slots move; this file
//! decides when.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::time::Duration;

use kvorum_protocol::slot::{SLOT_COUNT, Slot};
use kvorum_runtime::collections::{CollectTree, SortedMap};
use kvorum_topology::{DiskSpace, GroupId, MetaOp, NodeId, Topology};
use tokio::time::Instant;

use crate::plane::{ControlPlane, SlotLoad};
use crate::rebalance::rests::Rests;
use crate::rebalance::slots::{EVEN, SlotWeights, UNEVEN};

/// The interval between two samples of the slots' loads.
pub const LOOK_INTERVAL: Duration = Duration::from_secs(5);
/// How long the load must have been uneven before slots move, which is also the pause after a rebalance: requests come
/// in waves. Filling a new group and emptying a group that is to be dissolved do not wait for this.
const PATIENCE: Duration = Duration::from_secs(60);
/// How long the members must be unchanged to count as stable. A node that has just joined may be meant to replace a
/// node that is about to leave.
const QUIET_AFTER: Duration = Duration::from_secs(5);
/// The longest gap between two batches of the same rebalance. It exceeds a rest (`rests.rs`) plus an election.
const BATCHES_APART_MAX: Duration = Duration::from_secs(10);
const _: () = assert!(BATCHES_APART_MAX.as_millis() > crate::rebalance::rests::REST_MAX.as_millis());
/// How many times the slots' loads are sampled for a displayed plan, while some slot is reported by no group.
const SHOWN_LOOKS_MAX: usize = 10;
const SHOWN_LOOK_INTERVAL: Duration = Duration::from_millis(20);
/// A new meta leader measures the request rate for this long before its first step.
const FIRST_COUNT: Duration = Duration::from_millis(100);
/// How long a group may be short of disk space before the moves that wait for it are aborted. Until then, slots that
/// are being sent may still arrive.
const SPACE_WAIT_MAX: Duration = Duration::from_secs(30);
/// The longest time for which a group gets no slots after a shortage of disk space. The time doubles whenever the slots
/// that the group then receives fill its disks again.
const SPACE_REST_MAX: Duration = Duration::from_secs(900);
/// Time constant of the request rates' exponential decay.
const MEMORY_SECONDS: f64 = 25.0;

#[derive(Debug)]
pub struct Balance {
    nodes: BTreeSet<NodeId>,
    nodes_since: Instant,
    looked: Option<Instant>,
    /// For each slot, the id of the counting process and its request count, as of the previous sample.
    counted: Vec<(u64, u64)>,
    /// Requests per second of each slot.
    rates: Vec<f64>,
    /// The requests since the previous sample must not be used for the per-slot rates; see `take_in`.
    skewed: bool,
    tolerance: f64,
    bytes: Vec<u64>,
    /// When the slots were last considered balanced.
    even_at: Instant,
    /// A rebalance has started and has not yet reached balance.
    evening: bool,
    /// The last value seen of `Topology::evening_asked`.
    asked: Option<u64>,
    /// The last value seen of `Topology::placed_by_hand`.
    placed_by_hand: Option<BTreeMap<GroupId, BTreeSet<Slot>>>,
    /// The batch in progress: its target group, its slots and its start time.
    last: Option<(GroupId, BTreeSet<Slot>, Instant)>,
    pub rests: Rests,
    /// When the nodes were last asked how full they are.
    capacity_checked: Option<Instant>,
    /// When a batch was last found not to have arrived completely. `failures` counts such batches in a row.
    failed_at: Option<Instant>,
    failures: u32,
    short: SortedMap<GroupId, Shortage>,
}

/// A group's current or recent shortage of disk space.
#[derive(Debug)]
struct Shortage {
    /// `Tight` means that the group has enough space again, but further slots may not fit.
    space: DiskSpace,
    since: Instant,
    /// Since when the group's log has accepted no entries, if that is the case.
    ended: Option<Instant>,
    /// When the group's leader last reported the shortage.
    told: Instant,
    /// The value of `Topology::evening_asked` at that report.
    asked: u64,
    /// How long after that report the group gets no slots.
    rest: Duration,
}

/// Tracks, on every node, whether the scheduler is in the middle of rebalancing slots. The topology alone does not show
/// this between two batches.
#[derive(Debug)]
pub struct Batches {
    seen: Arc<Topology>,
    last: Option<Instant>,
}

impl Batches {
    pub fn new(seen: Arc<Topology>) -> Self {
        Self { seen, last: None }
    }

    /// Updates the state from the newest topology. Call this every round. Time does not count while rebalancing is
    /// paused.
    pub fn look(&mut self, topology: &Arc<Topology>) {
        let seen = std::mem::replace(&mut self.seen, topology.clone());
        if topology.moves().any(|(_, moved)| moved.is_open() && !moved.by_hand) {
            self.last = Some(Instant::now());
        } else if seen.placed_by_hand() != topology.placed_by_hand() || topology.moves().any(|(_, moved)| moved.by_hand)
        {
            self.last = None;
        } else if seen.next_move() < topology.next_move() || topology.is_paused() && self.go_on() {
            self.last = Some(Instant::now());
        }
    }

    fn go_on(&self) -> bool {
        self.last.is_some_and(|last| last.elapsed() < BATCHES_APART_MAX)
    }
}

impl Balance {
    pub fn new() -> Self {
        let now = Instant::now();
        Self {
            nodes: BTreeSet::new(),
            nodes_since: now,
            looked: None,
            counted: vec![(0, 0); SLOT_COUNT],
            rates: vec![0.0; SLOT_COUNT],
            skewed: false,
            tolerance: UNEVEN,
            bytes: vec![0; SLOT_COUNT],
            even_at: now,
            evening: false,
            asked: None,
            placed_by_hand: None,
            last: None,
            rests: Rests::new(),
            capacity_checked: None,
            failed_at: None,
            failures: 0,
            short: SortedMap::new(),
        }
    }

    /// The state for a new meta leader. If the previous leader was in the middle of a rebalance, the new leader
    /// continues at once and does not wait for `PATIENCE`.
    ///
    /// `rates` are the previous leader's request rates. Without them, slots that it moved because of their requests
    /// would be moved back.
    pub fn taken_over(batches: &Batches, rates: Option<Vec<f64>>) -> Self {
        let topology = &batches.seen;
        let evening = batches.go_on();
        let new = Self::new();
        let tolerance = if evening { EVEN } else { UNEVEN };
        let placed_by_hand = Some(topology.placed_by_hand().clone());
        Self { evening, tolerance, placed_by_hand, rates: rates.unwrap_or(new.rates), ..new }
    }

    /// Whether the staying members have been the same for `QUIET_AFTER`. Call this every round.
    pub fn is_quiet(&mut self, topology: &Topology) -> bool {
        let nodes: BTreeSet<NodeId> = topology.staying().collect_tree();
        if nodes != self.nodes {
            self.nodes = nodes;
            self.nodes_since = Instant::now();
            self.skewed = true;
            self.rests.note_other_members();
        }
        self.nodes_since.elapsed() >= QUIET_AFTER
    }

    /// Returns ops that abort the scheduler's moves that have long waited for disk space, or whose target is to be
    /// dissolved, because they block other moves. An operator's moves are left alone, since the operator may be freeing
    /// space. `short` holds the groups that are short of space now. Call this every round.
    ///
    /// § The abort is safe at any step of a move, because a committed move stays committed (`topology/moves.rs`).
    pub fn give_up(&mut self, topology: &Topology, short: &BTreeMap<GroupId, DiskSpace>) -> Vec<MetaOp> {
        let now = Instant::now();
        self.note_short(short, topology.evening_asked(), now);
        let is_long = |since: Instant| now - since >= SPACE_WAIT_MAX;
        // § A slot that is frozen just as its source's log fills up must get time to reach the target. If it were
        // returned to the source, no group would serve it until there is space.
        let space_of = |group: GroupId| match self.short.get(&group) {
            Some(known) if known.ended.is_some_and(is_long) => DiskSpace::Ended,
            Some(known) if known.space != DiskSpace::Tight && is_long(known.since) => DiskSpace::Low,
            Some(_) | None => DiskSpace::Enough,
        };
        let own = topology.moves().filter(|(_, moved)| moved.is_open() && !moved.by_hand);
        let leaving = topology.leaving_groups();
        let in_vain = own.filter(|(_, moved)| moved.held_up_by(space_of).is_some() || leaving.contains(&moved.to));
        in_vain.map(|(id, _)| MetaOp::AbortMove { id, again: false }).collect()
    }

    fn note_short(&mut self, short: &BTreeMap<GroupId, DiskSpace>, asked: u64, now: Instant) {
        for (group, space) in short {
            let new = Shortage { space: *space, since: now, ended: None, told: now, asked, rest: PATIENCE };
            let known = self.short.entry(*group).or_insert(new);
            if now - known.told >= known.rest {
                (known.since, known.rest) = (now, (known.rest * 2).min(SPACE_REST_MAX));
            }
            known.told = now;
            known.asked = asked;
        }
        // An operator's request to rebalance clears past shortages, because the operator may have freed space.
        self.short.retain(|_, known| known.asked == asked && now - known.told < SPACE_REST_MAX * 2);
        for (group, known) in &mut self.short {
            known.space = short.get(group).copied().unwrap_or(DiskSpace::Tight);
            known.ended = (known.space == DiskSpace::Ended).then(|| known.ended.unwrap_or(now));
        }
    }

    /// The groups that plans must avoid for lack of disk space. This includes groups that have only recently regained
    /// space (`Tight`), because the slots sent to them may be what filled their disks. Balancing the other groups
    /// (`note_even`) does not end that wait.
    pub fn short(&self) -> BTreeMap<GroupId, DiskSpace> {
        let left_alone = self.short.iter().filter(|(_, known)| known.told.elapsed() < known.rest);
        left_alone.map(|(group, known)| (*group, known.space)).collect_tree()
    }

    /// Records that no slot is moving. If a batch has just ended, this starts the rest that follows it. Call this
    /// before taking the next step of any kind.
    pub fn note_moves_over(&mut self, topology: &Topology) {
        let Some((to, slots, began)) = self.last.take() else { return };
        self.rests.note_arrival(began.elapsed());
        if slots.iter().any(|slot| topology.group_of(*slot) != to) && !topology.leaving_groups().contains(&to) {
            self.failed_at = Some(Instant::now());
            self.failures += 1;
        } else {
            self.failures = 0;
        }
    }

    /// Whether it is time to sample the slots' loads and plan. Call this only while no slot is moving. After a failed
    /// batch, the next attempt is delayed.
    pub fn is_due(&mut self, topology: &Topology) -> bool {
        self.wait_for_operator(topology);
        let asked = self.asked.replace(topology.evening_asked());
        if asked.is_some_and(|asked| asked != topology.evening_asked()) {
            self.evening = true;
            self.failed_at = None;
            self.failures = 0;
        }
        // The back-off starts short, because a single leader change can fail a batch. It stays short while a group is
        // being emptied, because a draining node waits for the remaining slots.
        let longest = if topology.leaving_groups().is_empty() { PATIENCE } else { QUIET_AFTER };
        let doubled = 2_u32.saturating_pow(self.failures.saturating_sub(1));
        let patience = QUIET_AFTER.saturating_mul(doubled).min(longest);
        if self.rests.is_resting() || self.failed_at.is_some_and(|failed| failed.elapsed() < patience) {
            return false;
        }
        // Loads are still sampled at the normal interval while rebalancing is paused, because displayed plans use them.
        // The normal interval also applies while a group is short of disk space, because urgent work may be blocked by
        // the shortage.
        let short = self.short();
        let hurries = !topology.is_paused() && short.is_empty() && (self.evening || is_urgent(topology, &short));
        hurries || self.looked.is_none_or(|looked| looked.elapsed() >= LOOK_INTERVAL)
    }

    /// Restarts the wait for `PATIENCE` whenever an operator has moved slots. The operator may have more slots to move,
    /// and the scheduler must not rebalance in the middle of that.
    fn wait_for_operator(&mut self, topology: &Topology) {
        if self.placed_by_hand.as_ref() != Some(topology.placed_by_hand()) {
            self.placed_by_hand = Some(topology.placed_by_hand().clone());
            self.even_at = Instant::now();
            self.evening = false;
            self.tolerance = UNEVEN;
        }
    }

    /// Tells `rests` the current total request rate and whether any node's memory is nearly full, even when no slot is
    /// due to move. Call this every round.
    ///
    /// Without it, a meta leader that takes over from a draining node would move all of that node's data as if there
    /// were no clients, and steps would keep yielding to a heavy load that ended long ago.
    pub async fn count_requests(&mut self, control: &ControlPlane) {
        let is_first = self.looked.is_none();
        // Twice the interval, so that a sample prompted by `is_due` normally comes first.
        let is_old = self.looked.is_none_or(|looked| looked.elapsed() >= LOOK_INTERVAL * 2);
        if is_old && self.look(control).await.is_some() && is_first {
            tokio::time::sleep(FIRST_COUNT).await;
            // So short a measurement has too few requests for per-slot rates.
            self.skewed = true;
            self.look(control).await;
        }
        if self.rests.has_load() && self.capacity_checked.is_none_or(|checked| checked.elapsed() >= LOOK_INTERVAL) {
            self.rests.is_capacity_short = control.reports.is_any_node_nearly_full().await;
            self.capacity_checked = Some(Instant::now());
        }
    }

    /// Samples the slots' loads and returns their weights. `None` if some slot's load was not reported.
    pub async fn look(&mut self, control: &ControlPlane) -> Option<SlotWeights> {
        let loads = control.reports.slot_loads().await?;
        let passed = self.looked.map(|looked| looked.elapsed().as_secs_f64());
        self.looked = Some(Instant::now());
        self.take_in(&loads, passed);
        control.routes.slot_requests().note_rates(&self.rates);
        Some(SlotWeights::new(&self.bytes, &self.rates))
    }

    /// Merges a sample into the sizes and rates. `passed` is the seconds since the previous sample, if there was one.
    ///
    /// Per-slot rates are not updated while slots move. Clients with equally many connections to each node send a new
    /// group as many requests for its first few slots as they send other groups for all of theirs, so the new group
    /// would seem to have its share far too early. A change of members skews the rates too: while one node temporarily
    /// leads two groups, each of them gets half as many requests.
    fn take_in(&mut self, loads: &BTreeMap<Slot, SlotLoad>, passed: Option<f64>) {
        let passed = passed.filter(|passed| *passed > 0.0);
        let counts = passed.filter(|_| !self.skewed);
        self.skewed = self.has_batch();
        let weight = 1.0 - (-counts.unwrap_or(0.0) / MEMORY_SECONDS).exp();
        let mut of_all = 0.0;
        for slot in Slot::all() {
            let load = loads.get(&slot).copied().unwrap_or_default();
            let at = slot.index();
            self.bytes[at] = load.bytes;
            // Each leader's process has its own counter, so only two readings of the same counter give a rate.
            let (counter, counted) = std::mem::replace(&mut self.counted[at], (load.counter, load.requests));
            if let Some(passed) = passed.filter(|_| load.counter == counter) {
                let rate = load.requests.saturating_sub(counted) as f64 / passed;
                self.rates[at] += (rate - self.rates[at]) * weight;
                of_all += rate;
            }
        }
        if let Some(passed) = passed {
            self.rests.note_rate(of_all, passed);
        }
    }

    /// Records that the slots are balanced.
    pub fn note_even(&mut self) {
        self.even_at = Instant::now();
        self.evening = false;
        self.failures = 0;
        self.tolerance = UNEVEN;
    }

    /// Records that a batch of slots has started to move.
    pub fn note_moves(&mut self, to: GroupId, slots: BTreeSet<Slot>) {
        self.evening = true;
        self.last = Some((to, slots, Instant::now()));
        self.skewed = true;
        self.tolerance = EVEN;
    }

    /// Whether a batch of slots is moving, or has ended and `note_moves_over` has not been called yet.
    pub fn has_batch(&self) -> bool {
        self.last.is_some()
    }

    /// The tolerance to pass to `next_slots`.
    pub fn tolerance(&self) -> f64 {
        self.tolerance
    }

    /// Whether slots may move now: a rebalance is in progress, a move is urgent, or the load has been uneven for
    /// `PATIENCE`.
    pub fn may_move(&self, topology: &Topology) -> bool {
        if topology.is_paused() {
            return false;
        }
        self.evening || is_urgent(topology, &self.short()) || self.even_at.elapsed() >= PATIENCE
    }
}

/// Whether a group has no slots yet, or must be emptied to be dissolved. Neither case waits for `PATIENCE`. A group
/// that is blocked by disk space does not count, since it is no reason to hurry the other groups.
fn is_urgent(topology: &Topology, short: &BTreeMap<GroupId, DiskSpace>) -> bool {
    let is_empty = |group: &GroupId| !topology.slots().contains(group) && !topology.is_emptied_by_hand(*group);
    let waits = |group: &GroupId| is_empty(group) && !short.contains_key(group);
    let gives = |group: &GroupId| topology.slots().contains(group) && short.get(group) != Some(&DiskSpace::Ended);
    // If an operator has placed every slot, the scheduler has none to give to an empty group.
    let some_free = topology.held_count() < SLOT_COUNT;
    topology.leaving_groups().iter().any(gives) || (some_free && topology.groups().keys().any(waits))
}

/// The slot weights for a plan that is only displayed. The request rates come from the meta leader, which measures them
/// over time.
///
/// The flag is false if some slots could not be weighed. A slot that no group reports counts as empty, and all slots
/// weigh the same if some leader does not answer.
pub async fn slot_weights_now(control: &ControlPlane) -> (SlotWeights, bool) {
    let (loads, rates) = tokio::join!(loads_while_moving(control), control.reports.slot_rates());
    let Some(loads) = loads else { return (SlotWeights::equal(), false) };
    let bytes: Vec<u64> = Slot::all().map(|slot| loads.get(&slot).map_or(0, |load| load.bytes)).collect();
    (SlotWeights::new(&bytes, &rates.unwrap_or_else(|| vec![0.0; SLOT_COUNT])), loads.len() == SLOT_COUNT)
}

/// Samples the slots' loads until every slot has been reported, up to `SHOWN_LOOKS_MAX` times. While a slot changes
/// owner no group reports it, and a moment later its new group does.
async fn loads_while_moving(control: &ControlPlane) -> Option<BTreeMap<Slot, SlotLoad>> {
    let mut loads = BTreeMap::new();
    for _ in 0..SHOWN_LOOKS_MAX {
        loads.extend(control.reports.owned_slot_loads().await?);
        if loads.len() == SLOT_COUNT {
            break;
        }
        tokio::time::sleep(SHOWN_LOOK_INTERVAL).await;
    }
    Some(loads)
}

#[cfg(test)]
mod tests {
    use kvorum_topology::{MoveEnd, fixture_node, fixture_topology};

    use super::*;
    use crate::rebalance::REST_MAX;

    fn loads(counter: u64, requests: u64) -> BTreeMap<Slot, SlotLoad> {
        Slot::all().map(|slot| (slot, SlotLoad { bytes: 1, requests, counter })).collect()
    }

    #[test]
    fn a_rate_is_of_one_counter_and_as_new_as_the_time_that_it_was_seen_for() {
        let mut balance = Balance::new();
        balance.take_in(&loads(1, 360_000), None);
        assert_eq!(balance.rates[0], 0.0, "one look shows no rate");
        balance.take_in(&loads(2, 400_000), Some(5.0));
        balance.take_in(&loads(1, 500_000), Some(5.0));
        assert_eq!(balance.rates[0], 0.0, "the slot was led elsewhere in between");
        balance.take_in(&loads(1, 500_500), Some(5.0));
        assert!((17.0..19.0).contains(&balance.rates[0]), "{}", balance.rates[0]);
        (0..10).for_each(|_| balance.take_in(&loads(1, 500_500), Some(0.1)));
        assert!(balance.rates[0] > 17.0, "a second is no time: {}", balance.rates[0]);
        let of_slot = balance.rates[0];
        balance.rests = Rests::new();
        balance.note_moves(GroupId(1), BTreeSet::new());
        balance.take_in(&loads(1, 900_000), Some(5.0));
        assert!(balance.rates[0] == of_slot && balance.rests.is_load_heavy(), "slots have moved meanwhile");
        balance.is_quiet(&fixture_topology(3, 3, 3));
        balance.take_in(&loads(1, 990_000), Some(5.0));
        assert_eq!(balance.rates[0], of_slot, "members have changed meanwhile");
    }

    #[tokio::test(start_paused = true)]
    async fn slots_that_did_not_arrive_are_not_sent_again_at_once() {
        let mut balance = Balance::new();
        let topology = fixture_topology(3, 3, 3);
        let slot = topology.slots_of(GroupId(1)).next().expect("it has some");
        let send = |balance: &mut Balance, to: u32| {
            balance.note_moves(GroupId(to), [slot].into());
            balance.note_moves_over(&topology);
        };
        send(&mut balance, 1);
        assert!(balance.is_due(&topology), "it is there");
        for (failures, seconds) in [5, 10, 20, 40, 60, 60].into_iter().enumerate() {
            send(&mut balance, 2);
            assert!(!balance.is_due(&topology));
            tokio::time::advance(Duration::from_secs(seconds) - Duration::from_millis(1)).await;
            assert!(!balance.is_due(&topology), "after {failures} others");
            tokio::time::advance(Duration::from_millis(1)).await;
            assert!(balance.is_due(&topology), "after {failures} others");
        }
        send(&mut balance, 1);
        assert!(balance.is_due(&topology));
        send(&mut balance, 2);
        assert!(!balance.is_due(&topology));
        tokio::time::advance(QUIET_AFTER).await;
        assert!(balance.is_due(&topology), "one has come to its end in between");
    }

    #[tokio::test(start_paused = true)]
    async fn what_waits_for_disk_space_is_given_up_after_a_while_unless_an_operator_wants_it() {
        let mut balance = Balance::new();
        let mut topology = fixture_topology(3, 3, 3);
        let ids = [(1, 2, false), (2, 3, false), (3, 1, false), (1, 2, true)].map(|(from, to, by_hand)| {
            let first = topology.next_move();
            let to = GroupId(to);
            let slots = topology.slots_of(GroupId(from)).skip(usize::from(by_hand)).take(1).collect();
            let op = MetaOp::StartMoves { first, to, slots, why: String::new(), by_hand };
            topology.apply(&op).expect("applies");
            first
        });
        let low = [(GroupId(2), DiskSpace::Low)];
        let ended = [(GroupId(2), DiskSpace::Ended)];
        let until_low = [(0, &low[..], 0), (29, &low, 0), (1, &low, 1)];
        // The second move is aborted only after its source's log has been full for `SPACE_WAIT_MAX`. In the last two
        // cases, space returns only briefly and does not restart the wait.
        let until_ended = [(1, &ended[..], 1), (29, &ended, 1), (1, &ended, 2), (1, &[], 0), (9, &low, 1)];
        for (seconds, short, given_up) in until_low.into_iter().chain(until_ended) {
            tokio::time::advance(Duration::from_secs(seconds)).await;
            let expected = ids[..given_up].iter().map(|id| MetaOp::AbortMove { id: *id, again: false });
            let ops = balance.give_up(&topology, &short.iter().copied().collect());
            assert_eq!(ops, expected.collect::<Vec<_>>(), "{seconds} {short:?}");
        }
        topology.apply(&MetaOp::CommitMove { id: ids[0] }).expect("applies");
        assert_eq!(balance.give_up(&topology, &low.into()), [], "it has come to its end");
    }

    #[tokio::test(start_paused = true)]
    async fn a_group_that_has_disk_space_again_gets_no_slots_for_longer_each_time_and_nothing_hurries() {
        let mut balance = Balance::new();
        let mut topology = fixture_topology(3, 3, 3);
        assert!(balance.is_due(&topology));
        let short = |space| BTreeMap::from([(GroupId(2), space)]);
        let moment = Duration::from_millis(1);
        for rest in [PATIENCE, PATIENCE * 2, PATIENCE * 4] {
            balance.give_up(&topology, &short(DiskSpace::Ended));
            assert_eq!(balance.short(), short(DiskSpace::Ended));
            for (passes, is_over) in [(rest - moment, false), (moment, true)] {
                balance.note_even();
                tokio::time::advance(passes).await;
                balance.give_up(&topology, &BTreeMap::new());
                assert_eq!(balance.short(), if is_over { BTreeMap::new() } else { short(DiskSpace::Tight) });
                balance.evening = true;
                balance.looked = Some(Instant::now());
                assert_eq!(balance.is_due(&topology), is_over, "{rest:?}");
            }
        }
        balance.give_up(&topology, &short(DiskSpace::Low));
        topology.apply(&MetaOp::EvenSlots).expect("applies");
        balance.give_up(&topology, &short(DiskSpace::Low));
        assert_eq!(balance.short(), short(DiskSpace::Low), "it is short still");
        topology.apply(&MetaOp::EvenSlots).expect("applies");
        balance.give_up(&topology, &BTreeMap::new());
        assert_eq!(balance.short(), BTreeMap::new(), "an operator does not wait");
    }

    #[tokio::test(start_paused = true)]
    async fn slots_on_their_way_to_a_group_that_is_to_go_stay_and_an_empty_one_hurries_no_others() {
        let mut balance = Balance::new();
        let mut topology = fixture_topology(4, 0, 3);
        let start = |topology: &mut Topology, from, to, count| {
            let first = topology.next_move();
            let slots = topology.slots_of(GroupId(from)).take(count).collect();
            let op = MetaOp::StartMoves { first, to: GroupId(to), slots, why: String::new(), by_hand: to == 1 };
            topology.apply(&op).expect("applies");
            first
        };
        let abort = MetaOp::AbortMove { id: start(&mut topology, 1, 4, 1), again: false };
        assert_eq!(balance.give_up(&topology, &BTreeMap::new()), []);
        topology.apply(&MetaOp::Drain { node: fixture_node(4), successor: None, gone: false }).expect("applies");
        assert_eq!(balance.give_up(&topology, &BTreeMap::new()), std::slice::from_ref(&abort));
        topology.apply(&abort).expect("applies");
        assert!(balance.may_move(&topology));
        let first = start(&mut topology, 4, 1, SLOT_COUNT);
        for id in topology.moves().map(|(id, _)| id).filter(|id| *id >= first).collect::<Vec<_>>() {
            topology.apply(&MetaOp::CommitMove { id }).expect("applies");
        }
        assert!(!balance.may_move(&topology));
    }

    #[tokio::test(start_paused = true)]
    async fn a_new_leader_goes_on_with_what_the_scheduler_was_at_and_leaves_an_operator_alone() {
        let slots: BTreeSet<Slot> = fixture_topology(3, 3, 3).slots_of(GroupId(1)).take(2).collect();
        for (by_hand, goes_on) in [(Some(false), true), (Some(true), false), (None, false)] {
            let mut topology = fixture_topology(3, 3, 3);
            if let Some(by_hand) = by_hand {
                let first = topology.next_move();
                let slots = slots.clone();
                let op = MetaOp::StartMoves { first, to: GroupId(2), slots, why: String::new(), by_hand };
                topology.apply(&op).expect("applies");
            }
            for id in topology.moves().map(|(id, _)| id).collect::<Vec<_>>() {
                topology.apply(&MetaOp::CommitMove { id }).expect("applies");
            }
            topology.apply(&MetaOp::PauseRebalance).expect("applies");
            let mut batches = Batches::new(Arc::new(fixture_topology(3, 3, 3)));
            for _ in 0..5 {
                batches.look(&Arc::new(topology.clone()));
                tokio::time::advance(BATCHES_APART_MAX / 2).await;
            }
            topology.apply(&MetaOp::ResumeRebalance).expect("applies");
            let mut balance = Balance::taken_over(&batches, None);
            assert!(balance.is_due(&topology) && balance.may_move(&topology) == goes_on, "{by_hand:?}");
            tokio::time::advance(BATCHES_APART_MAX).await;
            assert!(!Balance::taken_over(&batches, None).may_move(&topology), "that was the last batch");
        }
    }

    #[tokio::test(start_paused = true)]
    async fn no_slots_move_in_the_rest_after_a_batch_or_a_change_of_members() {
        let mut balance = Balance::new();
        let topology = fixture_topology(3, 3, 3);
        balance.rests.note_rate(100_000.0, 1.0);
        balance.note_moves(GroupId(1), topology.slots_of(GroupId(1)).take(1).collect());
        tokio::time::advance(Duration::from_secs(1)).await;
        balance.note_moves_over(&topology);
        assert!(balance.rests.is_resting() && !balance.is_due(&topology));
        tokio::time::advance(REST_MAX).await;
        assert!(balance.is_due(&topology));
        assert!(!balance.is_quiet(&topology) && !balance.is_due(&topology));
        tokio::time::advance(REST_MAX).await;
        assert!(!balance.is_quiet(&topology) && balance.is_due(&topology));
    }

    #[tokio::test(start_paused = true)]
    async fn an_operator_who_moves_slots_is_left_alone_and_one_who_asks_for_evenness_does_not_wait() {
        let mut balance = Balance::new();
        let mut topology = fixture_topology(3, 3, 3);
        let slots: BTreeSet<Slot> = topology.slots_of(GroupId(1)).collect();
        tokio::time::advance(PATIENCE).await;
        balance.is_due(&topology);
        for part in [1, slots.len()] {
            let first = topology.next_move();
            let slots = slots.iter().copied().take(part).collect();
            let op = MetaOp::StartMoves { first, to: GroupId(2), slots, why: String::new(), by_hand: true };
            topology.apply(&op).expect("applies");
            let ids: Vec<_> = topology.moves().map(|(id, _)| id).collect();
            for op in ids.into_iter().flat_map(|id| {
                let ends = [MoveEnd::Source, MoveEnd::Target].map(|end| MetaOp::FinishMove { id, end });
                std::iter::once(MetaOp::CommitMove { id }).chain(ends)
            }) {
                topology.apply(&op).expect("applies");
            }
            tokio::time::advance(PATIENCE).await;
            assert!(balance.is_due(&topology) && !balance.may_move(&topology), "{part}");
        }
        tokio::time::advance(PATIENCE).await;
        assert!(balance.is_due(&topology) && balance.may_move(&topology));
        topology.apply(&MetaOp::EvenSlots).expect("applies");
        assert!(balance.is_due(&topology) && balance.may_move(&topology));
        topology.apply(&MetaOp::PauseRebalance).expect("applies");
        assert!(!balance.may_move(&topology));
    }
}
