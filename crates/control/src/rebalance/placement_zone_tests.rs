//! Tests of clusters with zones. After founding, naming zones later, growth, removal and repair, every group must
//! survive the loss of any one zone.

use kvorum_raft::MembershipStatus;
use kvorum_topology::{MetaRole, Zones, fixture_plan};
use proptest::test_runner::RngSeed;

use super::*;
use crate::rebalance::votes::desired_of_meta;

fn name_zone(topology: &mut Topology, number: u8, zone: char) {
    apply(topology, MetaOp::SetZone { node: node(number), zone: zone.into() });
}

/// `layout` has a letter for each node: its zone.
fn named(mut topology: Topology, layout: &str) -> Topology {
    (1..).zip(layout.chars()).for_each(|(number, zone)| name_zone(&mut topology, number, zone));
    topology
}

fn founded(layout: &str, groups: u32, replicas: u32) -> Topology {
    let mut plan = fixture_plan(layout.len(), groups, replicas);
    let mut zones = Zones::default();
    (1..).zip(layout.chars()).for_each(|(number, zone)| zones.set(node(number), &zone.to_string()));
    plan.spread_over(&zones);
    named(plan.topology().clone(), layout)
}

/// The zones of these nodes, as sorted letters.
fn letters(topology: &Topology, nodes: impl Iterator<Item = NodeId>) -> String {
    let mut zones: Vec<&str> = nodes.map(|node| topology.zones().of(node).unwrap_or("?")).collect();
    zones.sort_unstable();
    zones.concat()
}

/// The zone letters of each group's voters, starting with the meta group.
fn voter_zones(topology: &Topology) -> Vec<String> {
    let meta = topology.meta_members().into_values().filter(|(_, role)| *role == MetaRole::Voter);
    let groups = topology.groups().values().map(|info| letters(topology, info.replicas.values().copied()));
    std::iter::once(letters(topology, meta.map(|(node, _)| node))).chain(groups).collect()
}

fn survives_any_zone(topology: &Topology) -> bool {
    voter_zones(topology).iter().all(|zones| zones.chars().all(|zone| 2 * zones.matches(zone).count() < zones.len()))
}

/// Carries the plan out, and checks the spread after every step that places a replica.
fn carry_out_safely(topology: &mut Topology) {
    for _ in 0..500 {
        let Some(op) = next_placement(&at_rest(topology)) else { return };
        apply(topology, op.clone());
        finish(topology);
        assert!(survives_any_zone(topology), "{op:?} leaves {:?}", voter_zones(topology));
    }
    panic!("the plan does not end");
}

/// Generates a layout and a replica count. The layout has three or four zones in any order, each large enough for its
/// share of the replicas.
fn clusters() -> impl Strategy<Value = (String, u32)> {
    (prop::collection::vec(0_usize..3, 3..5), 1_usize..3).prop_flat_map(|(extras, least)| {
        let nodes: Vec<char> = ('a'..).zip(extras).flat_map(|(zone, extra)| vec![zone; least + extra]).collect();
        (Just(nodes).prop_shuffle().prop_map(String::from_iter), Just(2 * least as u32 + 1))
    })
}

proptest! {
    #![proptest_config(ProptestConfig { rng_seed: RngSeed::Fixed(1), ..ProptestConfig::with_cases(48) })]

    #[test]
    #[ignore = "ci"]
    fn ci_no_step_of_founding_growth_removal_or_repair_gives_up_the_spread((layout, factor) in clusters(), groups in 0_u32..9) {
        let mut topology = founded(&layout, groups, factor);
        prop_assert!(survives_any_zone(&topology), "{:?}", voter_zones(&topology));
        for (number, zone) in (101..=102).zip(layout.chars()) {
            join(&mut topology, number);
            name_zone(&mut topology, number, zone);
            carry_out_safely(&mut topology);
        }
        give_up(&mut topology, 1);
        carry_out_safely(&mut topology);
        prop_assert_eq!(topology.replicas_on(node(1)).count(), 0);
        drain(&mut topology, 2, Some(3));
        carry_out_safely(&mut topology);
    }

    #[test]
    #[ignore = "ci"]
    fn ci_groups_spread_when_zones_are_named_and_when_a_lost_zone_returns((layout, factor) in clusters(), groups in 0_u32..9) {
        let mut topology = named(fixture_topology(layout.len(), groups, factor), &layout);
        let numbers_in = |zone| (1..).zip(layout.chars()).filter(move |(_, own)| *own == zone).map(|(number, _)| number);
        for given_up in [false, true, false] {
            for number in numbers_in('a') {
                apply(&mut topology, MetaOp::Absent { node: node(number), counted_ms: 0, given_up });
            }
            carry_out(&mut topology);
            prop_assert!(given_up || survives_any_zone(&topology), "{:?}", voter_zones(&topology));
        }
        for zone in 'a'..='d' {
            let counts: Vec<usize> = numbers_in(zone).map(|number| topology.replicas_on(node(number)).count()).collect();
            prop_assert!(spread(&counts) <= 1, "zone {zone}: {counts:?}");
        }
    }
}

#[test]
fn equal_zones_are_founded_even() {
    for layout in ["aabbcc", "abccba", "aaabbbccc"] {
        let topology = founded(layout, 0, 3);
        assert_eq!((spread(&replicas(&topology)), next_placement(&at_rest(&topology))), (0, None), "{layout}");
        assert_eq!(Topology::decode(&topology.encode()).unwrap(), topology);
    }
}

#[test]
fn voters_are_spread_as_far_as_the_zones_allow() {
    for (layout, meta, group) in
        [("aaaa", "aaa", "aaa"), ("aaab", "aab", "aab"), ("aaabc", "abc", "abc"), ("aaabbc", "aabbc", "abc")]
    {
        let mut topology = named(fixture_topology(layout.len(), 1, 3), layout);
        carry_out(&mut topology);
        assert_eq!(voter_zones(&topology), [meta, group], "{layout}");
    }
}

#[test]
fn nothing_moves_until_the_last_node_names_its_zone() {
    let mut topology = named(fixture_topology(6, 6, 3), "aabbc");
    assert_eq!(next_placement(&at_rest(&topology)), None);
    name_zone(&mut topology, 6, 'c');
    assert_eq!(whole_plan(&at_rest(&topology), &SlotWeights::equal())[0].why, "2 of its replicas are in zone a");
    carry_out(&mut topology);
    join(&mut topology, 7);
    assert_eq!(next_placement(&at_rest(&topology)), None);
}

#[test]
fn the_meta_vote_of_an_absent_node_goes_to_the_best_zone() {
    let topology = named(fixture_topology(7, 1, 3), "aaabbcc");
    let status = MembershipStatus { voters: (1..=5).map(ReplicaId).collect(), ..MembershipStatus::default() };
    let desired = desired_of_meta(&topology, &status, &[1, 2, 3, 4, 5, 7].map(node).into());
    assert_eq!(letters(&topology, desired.voters.into_values()), "aabbc");
}
