//! The prefixes of `--spread` in encoded topologies, and the home group.

use kvorum_protocol::slot::Spread;
use kvorum_runtime::clock::Timestamp;

use super::fixture::{node, plan, spread_plan, topology};
use super::{FoundingPlan, GroupId, MetaOp, Topology};

#[test]
fn the_prefixes_survive_every_encoding() {
    let plan = spread_plan(3);
    assert_eq!(plan.topology().spread().prefixes(), ["cache:"]);
    assert_eq!(FoundingPlan::decode(&plan.encode()).as_ref(), Ok(&plan));
    // The time of the last backup is in the trailer, which follows the prefixes.
    let topology = Topology { last_backup: Some(Timestamp(7)), ..plan.topology().clone() };
    assert_eq!(Topology::decode(&topology.encode()), Ok(topology));
    let op = MetaOp::Found(Box::new(plan));
    let bytes = op.encode();
    assert_eq!(MetaOp::decode(&bytes), Ok(op));
    assert!(MetaOp::decode(bytes.strip_suffix(b"\x01\x06cache:").unwrap()).is_err());
}

#[test]
fn without_prefixes_a_topology_still_begins_with_its_id_and_ends_with_its_level() {
    let mut plan = plan(3, 3, 3);
    plan.set_spread(&Spread::default(), None);
    assert_eq!(plan.topology(), &topology(3, 3, 3));
    plan.set_level(99);
    let bytes = postcard::to_vec(plan.topology()).unwrap();
    assert!(bytes.starts_with(&postcard::to_vec(&plan.cluster_id()).unwrap()));
    assert_eq!(bytes.last(), Some(&99));
    assert!(plan.encode().ends_with(&bytes));
    assert!(MetaOp::Found(Box::new(plan)).encode().ends_with(&bytes));
}

#[test]
fn the_home_group_stays_when_its_node_leaves() {
    let spread = spread_plan(4).topology().clone();
    assert_eq!(spread.home_group(), Some(GroupId(3)));
    for (mut topology, leaving) in [(topology(4, 0, 3), 3), (spread, 4)] {
        topology.apply(&MetaOp::Drain { node: node(3), successor: None, gone: false }).unwrap();
        assert_eq!(topology.leaving_groups(), [GroupId(leaving)].into());
    }
}
