//! What the scheduler remembers for evening out slots: how often each has been asked for lately, and since when the cluster has been as it is.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::time::Duration;

use tokio::time::Instant;

use crate::cluster::{DiskSpace, GroupId, MetaOp, NodeId, Topology};
use crate::raft::{Replication, SlotLoad};
use crate::rebalance::rests::Rests;
use crate::rebalance::slots::{EVEN, SlotWeights, UNEVEN};
use crate::slot::{SLOT_COUNT, Slot};

/// Between two looks at what slots cost.
pub const LOOK_INTERVAL: Duration = Duration::from_secs(5);
/// How long load has to have been uneven before slots move for it, and the cluster is left alone after they have: requests come in waves. What a new
/// group, or one to be dissolved, needs is not waited for.
const PATIENCE: Duration = Duration::from_secs(60);
/// A node that has just joined may be there to replace one that is about to leave.
const QUIET_AFTER: Duration = Duration::from_secs(5);
/// A rest and an election are shorter.
const BATCHES_APART_MAX: Duration = Duration::from_secs(10);
/// For a plan that is shown, while some slot has no owner that tells of it.
const SHOWN_LOOKS_MAX: usize = 10;
const SHOWN_LOOK_INTERVAL: Duration = Duration::from_millis(20);
/// A new leader counts requests for so long before its first step.
const FIRST_COUNT: Duration = Duration::from_millis(100);
/// How long a group may be short of disk space before moves that wait for it are given up: what is being sent may still arrive.
const SPACE_WAIT_MAX: Duration = Duration::from_secs(30);
/// How long a group that was short of disk space gets no slots, at most: twice as long each time that those it got have filled its disks again.
const SPACE_REST_MAX: Duration = Duration::from_secs(900);
/// What was asked for so long ago counts a third of what is asked for now.
const MEMORY_SECONDS: f64 = 25.0;

#[derive(Debug)]
pub struct Balance {
    nodes: BTreeSet<NodeId>,
    nodes_since: Instant,
    looked: Option<Instant>,
    /// Who counted how many requests, at the last look.
    counted: Vec<(u64, u64)>,
    /// Requests per second.
    rates: Vec<f64>,
    /// What was asked for since the last look says nothing of single slots: see `take_in`.
    skewed: bool,
    tolerance: f64,
    bytes: Vec<u64>,
    /// Slots have been where they should be until then.
    even_at: Instant,
    /// Slots have begun to move, and are not yet all where they should be.
    evening: bool,
    /// As the topology counts it.
    asked: Option<u64>,
    /// As the topology has it.
    placed_by_hand: Option<BTreeMap<GroupId, BTreeSet<Slot>>>,
    /// The slots that are moved, where to, and since when.
    last: Option<(GroupId, BTreeSet<Slot>, Instant)>,
    pub rests: Rests,
    /// When it was seen that some of them are not there, and how often in a row.
    failed_at: Option<Instant>,
    failures: u32,
    short: BTreeMap<GroupId, Shortage>,
}

/// A group is short of disk space, or has been.
#[derive(Debug)]
struct Shortage {
    /// `Tight`: it has enough again, but what it is to get may not fit.
    space: DiskSpace,
    since: Instant,
    /// It can log nothing, since then.
    ended: Option<Instant>,
    /// When its leader last said that it is short.
    told: Instant,
    /// As the topology counted it then.
    asked: u64,
    /// How long it gets no slots afterwards.
    rest: Duration,
}

/// Whether the scheduler is at work on slots, as any node sees it: between two batches the topology does not say so.
#[derive(Debug)]
pub struct Batches {
    seen: Arc<Topology>,
    last: Option<Instant>,
}

impl Batches {
    pub fn new(seen: Arc<Topology>) -> Self {
        Self { seen, last: None }
    }

    /// To be called again and again. Time does not count while rebalancing is paused.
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
            failed_at: None,
            failures: 0,
            short: BTreeMap::new(),
        }
    }

    /// By a new leader of the meta group: slots that the one before it was evening out are not left half way for as long as others would wait.
    /// `rates`: as that one had them. Without them, what it has moved for its requests would be moved back.
    pub fn taken_over(batches: &Batches, rates: Option<Vec<f64>>) -> Self {
        let (topology, evening, new) = (&batches.seen, batches.go_on(), Self::new());
        let tolerance = if evening { EVEN } else { UNEVEN };
        let placed_by_hand = Some(topology.placed_by_hand().clone());
        Self { evening, tolerance, placed_by_hand, rates: rates.unwrap_or(new.rates), ..new }
    }

    /// Whether the members have been the same for a while. To be asked again and again.
    pub fn is_quiet(&mut self, topology: &Topology) -> bool {
        let nodes: BTreeSet<NodeId> = topology.staying().collect();
        if nodes != self.nodes {
            (self.nodes, self.nodes_since, self.skewed) = (nodes, Instant::now(), true);
            self.rests.note_other_members();
        }
        self.nodes_since.elapsed() >= QUIET_AFTER
    }

    /// Gives up those of the scheduler's moves that have long waited for disk space, or go to a group that is to be dissolved, since others wait for them. Not an operator's, who may be making room.
    /// `short`: groups that have too little now. To be asked again and again.
    ///
    /// § Whichever step such a move is at: one that is committed stays so, see `cluster/moves.rs`.
    pub fn give_up(&mut self, topology: &Topology, short: &BTreeMap<GroupId, DiskSpace>) -> Vec<MetaOp> {
        let now = Instant::now();
        self.note_short(short, topology.evening_asked(), now);
        let is_long = |since: Instant| now - since >= SPACE_WAIT_MAX;
        // § A slot that is frozen as its group's log ends is to arrive: given back, it would be served by nobody until there is space.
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
            (known.told, known.asked) = (now, asked);
        }
        // An operator who asks for evenness may have made room.
        self.short.retain(|_, known| known.asked == asked && now - known.told < SPACE_REST_MAX * 2);
        for (group, known) in &mut self.short {
            known.space = short.get(group).copied().unwrap_or(DiskSpace::Tight);
            known.ended = (known.space == DiskSpace::Ended).then(|| known.ended.unwrap_or(now));
        }
    }

    /// Groups to plan around, for want of disk space. Also those that have had it again for a while only (`Tight`): what was on its way to them may be what had
    /// filled their disks. That others are even meanwhile (`note_even`) does not end this wait.
    pub fn short(&self) -> BTreeMap<GroupId, DiskSpace> {
        let left_alone = self.short.iter().filter(|(_, known)| known.told.elapsed() < known.rest);
        left_alone.map(|(group, known)| (*group, known.space)).collect()
    }

    /// No slot is on its way: if a batch was, the rest after it begins. To be told before the next step of any kind is taken.
    pub fn note_moves_over(&mut self, topology: &Topology) {
        let Some((to, slots, began)) = self.last.take() else { return };
        self.rests.note_arrival(began.elapsed());
        if slots.iter().any(|slot| topology.group_of(*slot) != to) && !topology.leaving_groups().contains(&to) {
            (self.failed_at, self.failures) = (Some(Instant::now()), self.failures + 1);
        } else {
            self.failures = 0;
        }
    }

    /// Whether it is time to look at what slots cost; to be asked when no slot is on its way. What did not come to its end is not begun again at once.
    pub fn is_due(&mut self, topology: &Topology) -> bool {
        self.wait_for_operator(topology);
        let asked = self.asked.replace(topology.evening_asked());
        if asked.is_some_and(|asked| asked != topology.evening_asked()) {
            (self.evening, self.failed_at, self.failures) = (true, None, 0);
        }
        // One leader that changes is no reason to wait for long, and a node that leaves waits for the rest.
        let longest = if topology.leaving_groups().is_empty() { PATIENCE } else { QUIET_AFTER };
        let doubled = 2_u32.saturating_pow(self.failures.saturating_sub(1));
        let patience = QUIET_AFTER.saturating_mul(doubled).min(longest);
        if self.rests.is_resting() || self.failed_at.is_some_and(|failed| failed.elapsed() < patience) {
            return false;
        }
        // While nothing may move, what slots cost is looked at all the same: a plan that is shown goes by it. Nor is there haste while a group is short of disk
        // space: what is urgent may have to wait for that.
        let short = self.short();
        let hurries = !topology.is_paused() && short.is_empty() && (self.evening || is_urgent(topology, &short));
        hurries || self.looked.is_none_or(|looked| looked.elapsed() >= LOOK_INTERVAL)
    }

    /// An operator who moves slots may have more of them to move: what he does is not evened out while he is at it.
    fn wait_for_operator(&mut self, topology: &Topology) {
        if self.placed_by_hand.as_ref() != Some(topology.placed_by_hand()) {
            self.placed_by_hand = Some(topology.placed_by_hand().clone());
            (self.even_at, self.evening, self.tolerance) = (Instant::now(), false, UNEVEN);
        }
    }

    /// For the rests, also where no slot is to move; to be called again and again. Without it, a leader that takes over from a node that leaves would move all
    /// of that node's as if there were no clients, and what gives way to a heavy load would do so when that is long over.
    pub async fn count_requests(&mut self, replication: &Replication) {
        let is_first = self.looked.is_none();
        // `is_due` has its look first.
        let is_old = self.looked.is_none_or(|looked| looked.elapsed() >= LOOK_INTERVAL * 2);
        if is_old && self.look(replication).await.is_some() && is_first {
            tokio::time::sleep(FIRST_COUNT).await;
            // Too few samples for each slot.
            self.skewed = true;
            self.look(replication).await;
        }
    }

    /// What slots cost now; `None` if not all of them answer.
    pub async fn look(&mut self, replication: &Replication) -> Option<SlotWeights> {
        let loads = replication.slot_loads().await?;
        let passed = self.looked.map(|looked| looked.elapsed().as_secs_f64());
        self.looked = Some(Instant::now());
        self.take_in(&loads, passed);
        replication.slot_requests().note_rates(&self.rates);
        Some(SlotWeights::new(&self.bytes, &self.rates))
    }

    /// `passed`: seconds since the last look, if there was one.
    ///
    /// What a slot is asked for while others move does not count. Clients with as many connections to each node ask a new group for its first few slots as often
    /// as the others for all of theirs: it would seem to have its share long before it has. Nor when members change: they ask each of two
    /// groups that one node leads for a while half as often.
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
            // Each leader counts for itself.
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

    /// Slots are where they should be.
    pub fn note_even(&mut self) {
        (self.even_at, self.evening, self.failures, self.tolerance) = (Instant::now(), false, 0, UNEVEN);
    }

    /// Slots begin to move.
    pub fn note_moves(&mut self, to: GroupId, slots: BTreeSet<Slot>) {
        (self.evening, self.last) = (true, Some((to, slots, Instant::now())));
        (self.skewed, self.tolerance) = (true, EVEN);
    }

    /// A batch of slots is on its way, or was until a moment ago.
    pub fn has_batch(&self) -> bool {
        self.last.is_some()
    }

    /// For `next_slots`.
    pub fn tolerance(&self) -> f64 {
        self.tolerance
    }

    /// Slots have been uneven for long enough.
    pub fn may_move(&self, topology: &Topology) -> bool {
        if topology.is_paused() {
            return false;
        }
        self.evening || is_urgent(topology, &self.short()) || self.even_at.elapsed() >= PATIENCE
    }
}

/// A group without slots, or one that is to be dissolved, does not wait. One that has to, for disk space, is no reason to hurry with the others.
fn is_urgent(topology: &Topology, short: &BTreeMap<GroupId, DiskSpace>) -> bool {
    let is_empty = |group: &GroupId| !topology.slots().contains(group) && !topology.is_emptied_by_hand(*group);
    let waits = |group: &GroupId| is_empty(group) && !short.contains_key(group);
    let gives = |group: &GroupId| topology.slots().contains(group) && short.get(group) != Some(&DiskSpace::Ended);
    // With every slot held none could be given.
    let some_free = topology.held_count() < SLOT_COUNT;
    topology.leaving_groups().iter().any(gives) || (some_free && topology.groups().keys().any(waits))
}

/// For a plan that is only shown: how often a slot is asked for is seen over time, by the meta leader. False if not all were weighed: one that nobody tells
/// of counts as empty, and all count the same while some leader does not answer.
pub async fn slot_weights_now(replication: &Replication) -> (SlotWeights, bool) {
    let (loads, rates) = tokio::join!(loads_while_moving(replication), replication.slot_rates());
    let Some(loads) = loads else { return (SlotWeights::equal(), false) };
    let bytes: Vec<u64> = Slot::all().map(|slot| loads.get(&slot).map_or(0, |load| load.bytes)).collect();
    (SlotWeights::new(&bytes, &rates.unwrap_or_else(|| vec![0.0; SLOT_COUNT])), loads.len() == SLOT_COUNT)
}

/// A slot that changes hands is told of by nobody, and a moment later by its new group.
async fn loads_while_moving(replication: &Replication) -> Option<BTreeMap<Slot, SlotLoad>> {
    let mut loads = BTreeMap::new();
    for _ in 0..SHOWN_LOOKS_MAX {
        loads.extend(replication.owned_slot_loads().await?);
        if loads.len() == SLOT_COUNT {
            break;
        }
        tokio::time::sleep(SHOWN_LOOK_INTERVAL).await;
    }
    Some(loads)
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::cluster::{MoveEnd, fixture_node, fixture_topology};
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
        let (mut balance, topology) = (Balance::new(), fixture_topology(3, 3, 3));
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
        let (mut balance, mut topology) = (Balance::new(), fixture_topology(3, 3, 3));
        let ids = [(1, 2, false), (2, 3, false), (3, 1, false), (1, 2, true)].map(|(from, to, by_hand)| {
            let (first, to) = (topology.next_move(), GroupId(to));
            let slots = topology.slots_of(GroupId(from)).skip(usize::from(by_hand)).take(1).collect();
            let op = MetaOp::StartMoves { first, to, slots, why: String::new(), by_hand };
            topology.apply(&op).expect("applies");
            first
        });
        let (low, ended) = ([(GroupId(2), DiskSpace::Low)], [(GroupId(2), DiskSpace::Ended)]);
        let until_low = [(0, &low[..], 0), (29, &low, 0), (1, &low, 1)];
        // The second goes on until its source has logged nothing for as long. In the end there was space for a moment only.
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
        let (mut balance, mut topology) = (Balance::new(), fixture_topology(3, 3, 3));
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
                (balance.evening, balance.looked) = (true, Some(Instant::now()));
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
        let (mut balance, mut topology) = (Balance::new(), fixture_topology(4, 0, 3));
        let start = |topology: &mut Topology, from, to, count| {
            let (first, slots) = (topology.next_move(), topology.slots_of(GroupId(from)).take(count).collect());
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
                let (first, slots) = (topology.next_move(), slots.clone());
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
        let (mut balance, topology) = (Balance::new(), fixture_topology(3, 3, 3));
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
        let (mut balance, mut topology) = (Balance::new(), fixture_topology(3, 3, 3));
        let slots: BTreeSet<Slot> = topology.slots_of(GroupId(1)).collect();
        tokio::time::advance(PATIENCE).await;
        balance.is_due(&topology);
        for part in [1, slots.len()] {
            let (first, slots) = (topology.next_move(), slots.iter().copied().take(part).collect());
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
