//! Tests of draining nodes: which group is dissolved, which node leads meanwhile, and what a successor gets.

use super::*;

/// Redis's tools retire a node this way: they first move its slots away and then remove the node.
#[test]
fn a_node_that_was_emptied_by_hand_takes_its_group_along_and_what_it_gave_away_stays() {
    let mut topology = fixture_topology(4, 0, 3);
    let first = topology.next_move();
    let to = GroupId(4);
    let slots: BTreeSet<_> = topology.slots_of(GroupId(1)).collect();
    assert_eq!(topology.preferred_node(GroupId(1)), Some(node(1)));
    let op = MetaOp::StartMoves { first, to, slots: slots.clone(), why: String::new(), by_hand: true };
    apply(&mut topology, op);
    finish(&mut topology);
    assert!(topology.groups_held_empty().eq([GroupId(1)]));
    drain(&mut topology, 1, None);
    assert_eq!(topology.leaving_groups(), [GroupId(1)].into());
    assert_eq!(topology.groups_held_empty().next(), None, "it is to be dissolved");
    carry_out(&mut topology);
    assert!(topology.groups().keys().copied().eq([2, 3, 4].map(GroupId)));
    assert_eq!(topology.placed_by_hand(), &[(to, slots)].into());
    assert_eq!(leaders(&topology), [1, 1, 1]);
    assert_eq!(topology.replicas_on(node(1)).count(), 0);
}

#[test]
fn slots_that_are_on_their_way_to_a_group_count_when_one_is_to_be_dissolved() {
    let mut topology = fixture_topology(4, 0, 3);
    let slots: BTreeSet<_> = topology.slots_of(GroupId(1)).collect();
    for to in [2, 1].map(GroupId) {
        finish(&mut topology);
        let first = topology.next_move();
        let slots = slots.clone();
        apply(&mut topology, MetaOp::StartMoves { first, to, slots, why: String::new(), by_hand: true });
    }
    drain(&mut topology, 3, None);
    assert_eq!(topology.leaving_groups(), [GroupId(3)].into());
}

#[test]
fn the_group_that_is_to_be_dissolved_is_the_same_until_it_is() {
    let mut topology = fixture_topology(4, 0, 3);
    drain(&mut topology, 4, None);
    while let Some(op) = next_slots(&topology, &SlotWeights::equal(), &Unable::default(), UNEVEN) {
        apply(&mut topology, op);
        let ids: Vec<_> = topology.moves().map(|(id, _)| id).collect();
        for op in ids.iter().map(|id| MetaOp::CommitMove { id: *id }) {
            apply(&mut topology, op);
            assert_eq!(topology.leaving_groups(), [GroupId(4)].into());
        }
        finish(&mut topology);
    }
    assert_eq!(topology.leaving_groups(), [GroupId(4)].into());
    assert!(!topology.is_in_use(GroupId(4)));
}

#[test]
fn a_group_that_is_to_be_dissolved_is_not_copied_for_evenness() {
    for (one, other) in (1..=6).flat_map(|one| (1..one).map(move |other| (one, other))) {
        let mut topology = fixture_topology(6, 0, 3);
        drain(&mut topology, one, None);
        drain(&mut topology, other, None);
        while let Some(op) = next_placement(&at_rest(&topology)) {
            if let MetaOp::Place { group, add: Some(_), .. } = &op {
                assert!(!topology.leaving_groups().contains(group), "{one} and {other} leave: {op:?}");
            }
            apply(&mut topology, op);
            finish(&mut topology);
        }
    }
}

#[test]
fn a_successor_gets_all_that_the_replaced_node_had() {
    let mut topology = fixture_topology(3, 3, 3);
    join(&mut topology, 4);
    join(&mut topology, 5);
    drain(&mut topology, 2, Some(5));
    let had: BTreeSet<GroupId> = topology.replicas_on(node(2)).map(|(group, _)| group).collect();
    let plan = whole_plan(&at_rest(&topology), &SlotWeights::equal());
    let to_successor = plan.iter().filter(|step| step.why.contains("7002 leaves") && step.what.ends_with("7005"));
    assert_eq!(to_successor.count(), had.len());
}

/// The number of planned steps that change a group's preferred leader, and the text of all steps.
fn hand_overs(topology: &Topology) -> (usize, Vec<String>) {
    let plan = whole_plan(&at_rest(topology), &SlotWeights::equal());
    let told: Vec<String> = plan.into_iter().map(|step| step.what).collect();
    (told.iter().filter(|what| what.contains("is to be led by")).count(), told)
}

#[test]
#[ignore = "ci"]
fn ci_a_node_that_leaves_leads_its_group_until_that_is_dissolved() {
    for (nodes, number) in [(4, 1), (4, 4), (5, 2), (2, 1)] {
        let mut topology = fixture_topology(nodes, 0, 3);
        drain(&mut topology, number, None);
        let (count, told) = hand_overs(&topology);
        assert!(count == 0 && told.contains(&format!("group {number} is dissolved")), "{told:?}");
        // If the draining node is lost meanwhile, the leadership does move.
        give_up(&mut topology, number);
        assert!(matches!(next_placement(&at_rest(&topology)), Some(MetaOp::Prefer { .. })));
    }
    let mut fixed = fixture_topology(4, 4, 3);
    drain(&mut fixed, 1, None);
    assert!(matches!(next_placement(&at_rest(&fixed)), Some(MetaOp::Prefer { .. })), "no group is dissolved");
}

#[test]
fn a_group_that_is_half_empty_is_dissolved_also_when_its_leader_is_lost() {
    let mut topology = fixture_topology(4, 0, 3);
    drain(&mut topology, 1, None);
    while topology.slots_of(GroupId(1)).count() > 128 {
        let op = next_slots(&topology, &SlotWeights::equal(), &Unable::default(), UNEVEN).expect("it is emptied");
        apply(&mut topology, op);
        finish(&mut topology);
    }
    give_up(&mut topology, 1);
    carry_out(&mut topology);
    assert!(topology.groups().keys().copied().eq([2, 3, 4].map(GroupId)));
}

#[test]
fn a_group_that_a_successor_is_to_lead_is_not_the_one_to_be_dissolved() {
    let mut topology = fixture_topology(4, 0, 3);
    join(&mut topology, 5);
    drain(&mut topology, 4, Some(5));
    drain(&mut topology, 1, None);
    assert_eq!(topology.leaving_groups(), [GroupId(1)].into());
}

#[test]
fn a_successor_gets_the_leadership_with_the_last_replica() {
    let mut topology = fixture_topology(3, 0, 3);
    join(&mut topology, 4);
    drain(&mut topology, 1, Some(4));
    let moved =
        [2, 3, 1].map(|group| format!("a replica of group {group} moves from 127.0.0.1:7001 to 127.0.0.1:7004"));
    assert_eq!(hand_overs(&topology), (0, moved.into()));
    let unconnected = Situation { absent: [node(4)].into(), ..at_rest(&topology) };
    assert_eq!(next_placement(&unconnected), None, "no other node leads two groups for that moment");
    carry_out(&mut topology);
    assert_eq!(topology.preferred_node(GroupId(1)), Some(node(4)));
}

/// After a node has joined, the scheduler starts moving replicas to it without waiting for `replace-node`.
#[test]
fn a_successor_that_has_got_a_replica_of_the_group_before_it_was_named_leads_it_at_once() {
    let mut topology = fixture_topology(3, 0, 3);
    join(&mut topology, 4);
    let op = next_placement(&Situation { quiet: false, ..at_rest(&topology) }).expect("a replica moves to it");
    let MetaOp::Place { group, .. } = op else { panic!("{op:?}") };
    apply(&mut topology, op);
    finish(&mut topology);
    let old = (1..=3).find(|number| topology.preferred_node(group) == Some(node(*number))).expect("it leads as before");
    drain(&mut topology, old, Some(4));
    let (count, told) = hand_overs(&topology);
    assert_eq!((count, told[0].as_str()), (1, format!("group {group} is to be led by 127.0.0.1:7004").as_str()));
}

#[test]
fn a_cluster_too_small_for_its_replicas_may_shrink_and_one_that_is_not_may_not() {
    let mut small = fixture_topology(2, 2, 3);
    drain(&mut small, 1, None);
    carry_out(&mut small);
    assert_eq!(small.replicas_on(node(1)).count(), 0);
    apply(&mut small, MetaOp::Forget { node: node(1) });
    let mut exact = fixture_topology(3, 3, 3);
    let op = MetaOp::Drain { node: node(1), successor: None, gone: true };
    let refusal = exact.apply(&op).unwrap_err().to_string();
    assert!(refusal.starts_with("2 node(s) that are up would be left for 3 replicas"), "{refusal}");
}

#[test]
fn a_dead_node_that_is_replaced_is_not_said_to_have_been_away_for_too_long() {
    for (successor, why) in
        [(Some(4), "127.0.0.1:7003 is to be replaced by 127.0.0.1:7004"), (None, "127.0.0.1:7003 leaves the cluster")]
    {
        let mut topology = fixture_topology(3, 3, 3);
        join(&mut topology, 4);
        apply(&mut topology, MetaOp::Drain { node: node(3), successor: successor.map(node), gone: true });
        let plan = whole_plan(&at_rest(&topology), &SlotWeights::equal());
        let moved: Vec<&str> =
            plan.iter().filter(|step| step.what.contains("replica of")).map(|step| step.why.as_str()).collect();
        assert_eq!(moved, [why; 3]);
    }
}
