//! Tests of slot plans: they terminate, balance what can be balanced, and move nothing else.

use kvorum_topology::{MoveEnd, fixture_info, fixture_node as node, fixture_spread_plan, fixture_topology};
use proptest::prelude::*;

use super::*;

fn apply(topology: &mut Topology, op: &MetaOp) {
    topology.apply(op).unwrap_or_else(|error| panic!("{op:?}: {error}"));
}

fn add_group(topology: &mut Topology) -> GroupId {
    let epoch = topology.epoch();
    apply(topology, &MetaOp::MakeGroup { epoch, homes: vec![node(1), node(2)], why: String::new() });
    *topology.groups().keys().next_back().unwrap()
}

fn finish_moves(topology: &mut Topology) {
    finish_those(topology, |_| true);
}

fn finish_those(topology: &mut Topology, wanted: impl Fn(&Move) -> bool) {
    let moves: Vec<_> = topology.moves().filter(|(_, moved)| wanted(moved)).map(|(id, _)| id).collect();
    for id in moves {
        apply(topology, &MetaOp::CommitMove { id });
        for end in [MoveEnd::Source, MoveEnd::Target] {
            apply(topology, &MetaOp::FinishMove { id, end });
        }
    }
}

/// Applies ops until the planner has none left, and returns their number.
fn carry_out(topology: &mut Topology, weights: &SlotWeights) -> usize {
    carry_out_around(&Unable::default(), topology, weights)
}

/// Like `carry_out`, but with the restrictions in `unable`. An operator's moves are left unfinished.
fn carry_out_around(unable: &Unable, topology: &mut Topology, weights: &SlotWeights) -> usize {
    for ops in 0..500 {
        let tolerance = if ops == 0 { UNEVEN } else { EVEN };
        let Some(op) = next_slots(topology, weights, unable, tolerance) else { return ops };
        apply(topology, &op);
        assert_eq!(next_slots(topology, weights, unable, UNEVEN), None, "one op at a time");
        finish_those(topology, |moved| !moved.by_hand);
    }
    panic!("no end: {:?}", next_slots(topology, weights, unable, UNEVEN));
}

fn load(topology: &Topology, weights: &SlotWeights, group: GroupId) -> f64 {
    topology.slots_of(group).map(|slot| weights.of(slot)).sum()
}

#[test]
fn what_is_even_stays() {
    for (nodes, groups) in [(1, 1), (3, 3), (5, 7), (3, 64)] {
        let topology = fixture_topology(nodes, groups, 3);
        assert_eq!(next_slots(&topology, &SlotWeights::equal(), &Unable::default(), UNEVEN), None, "{groups} groups");
    }
}

#[test]
fn new_groups_get_their_share_from_all_others_in_few_ranges() {
    let mut topology = fixture_topology(3, 3, 3);
    add_group(&mut topology);
    add_group(&mut topology);
    carry_out(&mut topology, &SlotWeights::equal());
    for group in topology.groups().keys() {
        let count = topology.slots_of(*group).count();
        assert!((199..=211).contains(&count), "group {group} has {count} slots");
    }
    assert!(ranges(&topology) <= 9, "{} ranges", ranges(&topology));
}

fn ranges(topology: &Topology) -> usize {
    topology.slots().chunk_by(PartialEq::eq).count()
}

#[test]
#[ignore = "ci"]
fn ci_ranges_stay_few_while_nodes_come_and_go_under_load() {
    let mut topology = fixture_topology(3, 0, 3);
    let crowded = Unable { crowded: true, ..Unable::default() };
    let weights = SlotWeights::equal();
    for numbers in [[4, 5], [6, 7], [8, 9]] {
        for number in numbers {
            let settings = topology.settings().into();
            apply(&mut topology, &MetaOp::Join { node: node(number), info: fixture_info(number), settings });
            let epoch = topology.epoch();
            let homes = vec![node(number)];
            apply(&mut topology, &MetaOp::MakeGroup { epoch, homes, why: String::new() });
        }
        carry_out_around(&crowded, &mut topology, &weights);
        for number in [numbers[1], numbers[0] - 2] {
            apply(&mut topology, &MetaOp::Drain { node: node(number), successor: None, gone: false });
            carry_out_around(&crowded, &mut topology, &weights);
            let epoch = topology.epoch();
            let group = topology.leaving_groups().pop_first().unwrap();
            apply(&mut topology, &MetaOp::Dissolve { epoch, group, why: String::new() });
        }
    }
    assert!(ranges(&topology) <= 20, "{} ranges", ranges(&topology));
}

#[test]
fn beside_a_slot_that_is_more_than_a_share_the_others_are_evened_out() {
    let mut topology = fixture_topology(3, 3, 3);
    let mut bytes = vec![0; SLOT_COUNT];
    bytes[907] = 20 << 20;
    let weights = SlotWeights::new(&bytes, &[0.0; SLOT_COUNT]);
    carry_out(&mut topology, &weights);
    add_group(&mut topology);
    carry_out(&mut topology, &weights);
    let mut counts: Vec<usize> = topology.groups().keys().map(|group| topology.slots_of(*group).count()).collect();
    counts.sort_unstable();
    assert!(counts[0] == 1 && counts[1] >= 330 && counts[3] <= 352, "{counts:?}");
}

#[test]
fn a_few_busy_or_large_slots_are_spread_and_the_idle_ones_stay() {
    let heavy: Vec<Slot> = Slot::all().take(6).collect();
    let mut bytes = vec![0; SLOT_COUNT];
    let mut rates = vec![0.0; SLOT_COUNT];
    bytes[..6].fill(5 << 20);
    rates[..6].fill(1000.0);
    let spread = |topology: &Topology| {
        let count = |group: &GroupId| heavy.iter().filter(|slot| topology.group_of(**slot) == *group).count();
        let mut counts: Vec<usize> = topology.groups().keys().map(count).collect();
        counts.sort_unstable();
        counts
    };
    for weights in [SlotWeights::new(&bytes, &[]), SlotWeights::new(&[], &rates), SlotWeights::new(&bytes, &rates)] {
        let mut topology = fixture_topology(3, 3, 3);
        carry_out(&mut topology, &weights);
        assert_eq!((spread(&topology), topology.next_move().0), (vec![2, 2, 2], 5), "four moves");
        // A new group is not filled with heavy slots alone.
        add_group(&mut topology);
        carry_out(&mut topology, &weights);
        assert_eq!(spread(&topology), [1, 1, 2, 2]);
    }
}

/// What an operator does with `move-slots`.
fn move_by_hand(topology: &mut Topology, slots: &BTreeSet<Slot>, to: GroupId) {
    let first = topology.next_move();
    let slots = slots.clone();
    apply(topology, &MetaOp::StartMoves { first, to, slots, why: String::new(), by_hand: true });
    finish_moves(topology);
}

#[test]
#[ignore = "ci"]
fn ci_slots_placed_by_hand_stay_where_they_are_until_they_are_let_go_and_the_others_are_evened_out() {
    let mut topology = fixture_topology(3, 3, 3);
    let weights = SlotWeights::equal();
    let slots: BTreeSet<Slot> = topology.slots_of(GroupId(1)).take(200).collect();
    move_by_hand(&mut topology, &slots, GroupId(2));
    assert_eq!(topology.held_count(), 200);
    let is_held = |topology: &Topology| slots.iter().all(|slot| topology.group_of(*slot) == GroupId(2));
    let new = add_group(&mut topology);
    carry_out(&mut topology, &weights);
    assert!(is_held(&topology) && topology.held_count() == 200);
    for group in [GroupId(1), GroupId(2), GroupId(3), new] {
        let count = topology.slots_of(group).count();
        assert!((231..=281).contains(&count), "group {group} has {count} slots");
    }
    let all: BTreeSet<Slot> = topology.slots_of(GroupId(3)).collect();
    move_by_hand(&mut topology, &all, GroupId(2));
    assert_eq!(Topology::decode(&topology.encode()).as_ref(), Ok(&topology));
    carry_out(&mut topology, &weights);
    assert!(is_held(&topology));
    assert_eq!(topology.slots_of(GroupId(3)).count(), 0, "an operator has emptied it");
    apply(&mut topology, &MetaOp::EvenSlots);
    assert_eq!(topology.held_count(), 0);
    carry_out(&mut topology, &weights);
    for group in topology.groups().keys() {
        let count = topology.slots_of(*group).count();
        assert!((231..=281).contains(&count), "group {group} has {count} slots");
    }
}

#[test]
#[ignore = "ci"]
fn ci_a_group_that_goes_gives_up_what_was_placed_there_and_one_that_was_emptied_takes_it_if_need_be() {
    let mut topology = fixture_topology(2, 2, 2);
    let weights = SlotWeights::equal();
    let own: BTreeSet<Slot> = topology.slots_of(GroupId(1)).collect();
    move_by_hand(&mut topology, &own, GroupId(2));
    assert_eq!(next_slots(&topology, &weights, &Unable::default(), UNEVEN), None);
    let leaving: BTreeSet<GroupId> = [GroupId(2)].into();
    let mut plan = Plan::new(&topology, &weights, &leaving);
    let (to, slots) = plan.empty(GroupId(2), BATCH).expect("there is a group left");
    assert!(to == GroupId(1) && !slots.is_empty());
    let first = topology.next_move();
    apply(&mut topology, &MetaOp::StartMoves { first, to, slots: own, why: String::new(), by_hand: false });
    finish_moves(&mut topology);
    assert_eq!(topology.held_count(), 0, "the scheduler had to move them");
}

#[test]
fn a_move_by_hand_that_is_cancelled_leaves_the_slots_to_the_scheduler() {
    let mut topology = fixture_topology(3, 3, 3);
    let first = topology.next_move();
    let slots: BTreeSet<Slot> = topology.slots_of(GroupId(1)).take(1).collect();
    apply(&mut topology, &MetaOp::StartMoves { first, to: GroupId(2), slots, why: String::new(), by_hand: true });
    apply(&mut topology, &MetaOp::AbortMove { id: first, again: false });
    for end in [MoveEnd::Source, MoveEnd::Target] {
        apply(&mut topology, &MetaOp::FinishMove { id: first, end });
    }
    assert!(topology.placed_by_hand().is_empty());
}

#[test]
fn a_slot_that_outweighs_its_group_does_not_wander() {
    let mut bytes = vec![1_000_000; SLOT_COUNT];
    bytes[7] = 4_000_000_000;
    let mut topology = fixture_topology(3, 3, 3);
    let weights = SlotWeights::new(&bytes, &[0.0; SLOT_COUNT]);
    let hot = topology.group_of(Slot::all().nth(7).unwrap());
    carry_out(&mut topology, &weights);
    let others = topology.slots_of(hot).count();
    assert_eq!(topology.group_of(Slot::all().nth(7).unwrap()), hot, "moving it helps nobody");
    assert!(others < 200, "the other slots of its group made room: {others}");
}

#[test]
fn little_data_and_few_requests_weigh_nothing() {
    let mut bytes = vec![0; SLOT_COUNT];
    let mut rates = vec![0.0; SLOT_COUNT];
    bytes[3] = 1_000_000;
    rates[4] = 100.0;
    assert_eq!(SlotWeights::new(&bytes, &rates), SlotWeights::equal());
}

proptest! {
    #![proptest_config(ProptestConfig::with_cases(16))]
    #[test]
    #[ignore = "long"]
    fn any_load_is_evened_out_as_far_as_slots_allow(
        groups in 1u32..6,
        fresh in 0usize..3,
        held in 0usize..300,
        draws in prop::collection::vec(1u64..1_000_000, SLOT_COUNT),
    ) {
        let mut topology = fixture_topology(3, groups, 3);
        for _ in 0..fresh {
            add_group(&mut topology);
        }
        let weights = SlotWeights::new(&draws, &[0.0; SLOT_COUNT]);
        // An operator places some slots, and the plan must terminate without moving them. Then the operator releases
        // them.
        let some: BTreeSet<Slot> = Slot::all().step_by(3).take(held).collect();
        move_by_hand(&mut topology, &some, GroupId(1));
        let placed = topology.placed_by_hand().clone();
        carry_out(&mut topology, &weights);
        prop_assert_eq!(topology.placed_by_hand(), &placed);
        apply(&mut topology, &MetaOp::EvenSlots);
        carry_out(&mut topology, &weights);
        topology.validate().expect("consistent");
        let share = 1.0 / topology.groups().len() as f64;
        for group in topology.groups().keys() {
            let part = load(&topology, &weights, *group) / share;
            prop_assert!((0.9..=1.1).contains(&part), "group {group} carries {part} of its share");
        }
    }
}

#[test]
fn no_slot_moves_from_or_to_a_group_of_which_no_leader_is_known() {
    let mut topology = fixture_topology(4, 0, 3);
    let equal = SlotWeights::equal();
    let silent = |groups: &[u32]| {
        let silent = groups.iter().map(|group| GroupId(*group)).collect();
        Unable { silent, ..Unable::default() }
    };
    apply(&mut topology, &MetaOp::Drain { node: node(4), successor: None, gone: false });
    let target = |unable: &Unable| match next_slots(&topology, &equal, unable, UNEVEN) {
        Some(MetaOp::StartMoves { to, .. }) => Some(to),
        _ => None,
    };
    let lightest = target(&silent(&[])).expect("group 4 is to be dissolved");
    assert!(target(&silent(&[lightest.0])).is_some_and(|to| to != lightest));
    assert_eq!([target(&silent(&[1, 2, 3])), target(&silent(&[4]))], [None, None]);
    let mut uneven = fixture_topology(3, 3, 3);
    add_group(&mut uneven);
    assert!(next_slots(&uneven, &equal, &silent(&[]), UNEVEN).is_some());
    assert_eq!(next_slots(&uneven, &equal, &silent(&[2]), UNEVEN), None, "its share cannot be told");
}

#[test]
fn a_group_that_goes_does_not_wait_for_an_operators_moves_and_leaves_them_alone() {
    let mut topology = fixture_topology(4, 0, 3);
    let [own, other] = [4, 1].map(|group| topology.slots_of(GroupId(group)).next().expect("it has some"));
    let first = topology.next_move();
    let slots = [own, other].into();
    apply(&mut topology, &MetaOp::StartMoves { first, to: GroupId(2), slots, why: String::new(), by_hand: true });
    let weights = SlotWeights::equal();
    assert_eq!(carry_out(&mut topology, &weights), 0);
    apply(&mut topology, &MetaOp::Drain { node: node(4), successor: None, gone: false });
    assert_eq!(topology.leaving_groups(), [GroupId(4)].into());
    carry_out(&mut topology, &weights);
    assert!(topology.slots_of(GroupId(4)).eq([own]), "the operator moves that one");
    assert_eq!(topology.moves().count(), 2);
    finish_moves(&mut topology);
    assert_eq!(topology.slots_of(GroupId(4)).count(), 0);
}

fn short(groups: &[(u32, DiskSpace)]) -> Unable {
    let short = groups.iter().map(|(group, space)| (GroupId(*group), *space)).collect();
    Unable { short, ..Unable::default() }
}

#[test]
fn a_group_that_is_short_of_disk_space_gets_no_slots_and_the_others_are_evened_out_around_it() {
    // The group gives away what exceeds its share, unless its log is full. Group 4 is new.
    for (group, space, keeps, (least, most)) in [
        (2, DiskSpace::Low, false, (231, 281)),
        (2, DiskSpace::Ended, true, (205, 250)),
        (4, DiskSpace::Low, true, (341, 342)),
    ] {
        let mut topology = fixture_topology(3, 3, 3);
        add_group(&mut topology);
        let before: Vec<Slot> = topology.slots_of(GroupId(group)).collect();
        carry_out_around(&short(&[(group, space)]), &mut topology, &SlotWeights::equal());
        assert_eq!(topology.slots_of(GroupId(group)).eq(before), keeps, "{group} {space:?}");
        for other in topology.groups().keys().filter(|other| !keeps || **other != GroupId(group)) {
            let count = topology.slots_of(*other).count();
            assert!((least..=most).contains(&count), "{group} {space:?}: group {other} has {count} slots");
        }
    }
}

#[test]
#[ignore = "ci"]
fn ci_an_operators_move_that_waits_for_disk_space_holds_up_no_other_and_what_he_empties_is_not_filled() {
    let mut topology = fixture_topology(3, 3, 3);
    let weights = SlotWeights::equal();
    let all: BTreeSet<Slot> = topology.slots_of(GroupId(1)).collect();
    let most = all.iter().copied().take(300).collect();
    move_by_hand(&mut topology, &most, GroupId(2));
    let rest: BTreeSet<Slot> = all.difference(&most).copied().collect();
    let first = topology.next_move();
    let slots = rest.clone();
    apply(&mut topology, &MetaOp::StartMoves { first, to: GroupId(2), slots, why: String::new(), by_hand: true });
    let new = add_group(&mut topology);
    assert_eq!(carry_out(&mut topology, &weights), 0, "there is space, and it is under way");

    let unable = short(&[(2, DiskSpace::Low)]);
    carry_out_around(&unable, &mut topology, &weights);
    assert!(topology.slots_of(GroupId(1)).eq(rest));
    let count = topology.slots_of(new).count();
    assert!((295..=361).contains(&count), "the new group has {count} slots");

    // Once cancelled, the moves block nothing while they wait for a group with a full log to clean up.
    let ids: Vec<_> = topology.moves().map(|(id, _)| id).collect();
    for id in ids {
        apply(&mut topology, &MetaOp::AbortMove { id, again: false });
        apply(&mut topology, &MetaOp::FinishMove { id, end: MoveEnd::Source });
    }
    let ended = short(&[(2, DiskSpace::Ended)]);
    assert_eq!([&ended, &unable].map(|unable| waits_for_moves(&topology, unable)), [false, true]);
}

#[test]
fn a_group_that_goes_is_emptied_into_groups_with_disk_space_also_when_it_is_low_on_it_itself() {
    let mut topology = fixture_topology(4, 0, 3);
    apply(&mut topology, &MetaOp::Drain { node: node(4), successor: None, gone: false });
    let target =
        |groups: &[(u32, DiskSpace)]| match next_slots(&topology, &SlotWeights::equal(), &short(groups), UNEVEN) {
            Some(MetaOp::StartMoves { to, .. }) => Some(to),
            _ => None,
        };
    let low = DiskSpace::Low;
    let ended = DiskSpace::Ended;
    assert_eq!(target(&[(4, low), (1, low), (2, ended)]), Some(GroupId(3)));
    assert_eq!([target(&[(4, ended)]), target(&[(1, low), (2, low), (3, low)])], [None, None]);
    // The scheduler's own blocked move must be aborted before it starts another.
    let first = topology.next_move();
    let slots = topology.slots_of(GroupId(4)).take(1).collect();
    apply(&mut topology, &MetaOp::StartMoves { first, to: GroupId(1), slots, why: String::new(), by_hand: false });
    assert!(waits_for_moves(&topology, &short(&[(1, low)])));
}

#[test]
fn no_slot_moves_to_where_it_would_have_fewer_copies() {
    let mut topology = fixture_topology(4, 0, 3);
    let weights = SlotWeights::equal();
    let homes: Vec<NodeId> = topology.group(GroupId(4)).unwrap().homes().collect();
    let other = topology.staying().find(|node| !homes.contains(node)).unwrap();
    let without = |node: NodeId| Unable { absent: [node].into(), ..Unable::default() };
    apply(&mut topology, &MetaOp::Drain { node: homes[0], successor: None, gone: false });
    assert_eq!(next_slots(&topology, &weights, &without(other), UNEVEN), None, "group 4 alone has three copies");
    assert!(next_slots(&topology, &weights, &without(homes[0]), UNEVEN).is_some(), "none has fewer than group 4");
    let mut growing = fixture_topology(3, 3, 3);
    add_group(&mut growing);
    assert!(next_slots(&growing, &weights, &Unable::default(), UNEVEN).is_some());
    assert_eq!(next_slots(&growing, &weights, &without(node(1)), UNEVEN), None);
    assert!(next_slots(&growing, &weights, &without(node(3)), UNEVEN).is_some(), "all have two");
}

#[test]
fn batches_are_smaller_where_clients_leave_little_capacity() {
    let mut topology = fixture_topology(4, 0, 3);
    apply(&mut topology, &MetaOp::Drain { node: node(4), successor: None, gone: false });
    let sizes = [false, true].map(|crowded| {
        match next_slots(&topology, &SlotWeights::equal(), &Unable { crowded, ..Unable::default() }, UNEVEN) {
            Some(MetaOp::StartMoves { slots, .. }) => slots.len(),
            other => panic!("{other:?}"),
        }
    });
    assert_eq!(sizes, [BATCH, CROWDED_BATCH]);
}

#[test]
fn the_other_slots_are_evened_out_around_a_heavy_home_slot() {
    let home = KeySlot::HOME.slot();
    let mut bytes = vec![1 << 20; SLOT_COUNT];
    bytes[home.index()] = 200 << 20;
    bytes[home.index() + 1..][..4].fill(100 << 20);
    let weights = SlotWeights::new(&bytes, &[]);
    let mut hashed = fixture_topology(3, 0, 3);
    carry_out(&mut hashed, &weights);
    assert_ne!(hashed.group_of(home), GroupId(3), "without prefixes, the heaviest slot moves");

    let mut topology = fixture_spread_plan(3).topology().clone();
    carry_out(&mut topology, &weights);
    assert_eq!(topology.group_of(home), GroupId(3));
    for group in topology.groups().keys() {
        assert!((3.0 * load(&topology, &weights, *group) - 1.0).abs() < UNEVEN, "group {group}");
    }
}
