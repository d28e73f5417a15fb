//! Tests of the meta ops for lost replicas and groups.

use kvorum_protocol::slot::Slot;

use super::*;
use crate::fixture::{memory_topology, node, topology};
use crate::{MetaOp, Move};

const FIRST: GroupId = GroupId(1);
const SECOND: GroupId = GroupId(2);

fn reset(topology: &mut Topology, group: GroupId) -> GroupId {
    let new = topology.next_group();
    topology.apply(&MetaOp::FenceGroup { epoch: topology.epoch(), group }).unwrap();
    topology.apply(&MetaOp::ResetGroup { group, homes: vec![node(1), node(2), node(3)] }).unwrap();
    new
}

/// A move of one slot from the first group to the second.
fn moving() -> (Topology, MoveId, Slot) {
    let mut topology = memory_topology(3, 3, 3);
    let first = topology.next_move();
    let slot = topology.slots_of(FIRST).next().unwrap();
    let op = MetaOp::StartMoves { first, to: SECOND, slots: [slot].into(), why: String::new(), by_hand: true };
    topology.apply(&op).unwrap();
    (topology, first, slot)
}

#[test]
fn a_restarted_node_gets_new_replica_ids_and_a_late_duplicate_leaves_them() {
    let mut topology = memory_topology(3, 3, 3);
    let below = topology.next_replica_id();
    let op = MetaOp::LoseReplicas { node: node(2), below };
    assert_eq!(topology.apply(&op), Ok(MetaOutcome::Changed));
    assert_eq!(topology.replicas_on(node(2)).filter(|(_, replica)| *replica >= below).count(), 3);
    assert!(topology.replicas_on(node(1)).all(|(_, replica)| replica < below));
    let before = topology.clone();
    assert_eq!(topology.apply(&op), Err(MetaError::HoldsReplica { node: node(2), group: FIRST }));
    assert_eq!(topology, before);
}

#[test]
fn a_cluster_on_disk_loses_no_replica_and_no_group() {
    let mut topology = topology(3, 3, 3);
    let epoch = topology.epoch();
    let below = topology.next_replica_id();
    for op in [MetaOp::LoseReplicas { node: node(1), below }, MetaOp::FenceGroup { epoch, group: FIRST }] {
        assert_eq!(topology.apply(&op), Err(MetaError::DiskStorage));
    }
}

#[test]
fn giving_up_a_group_on_disk_writes_its_dead_nodes_off_until_the_reset() {
    let mut topology = topology(7, 7, 3);
    let op = MetaOp::GiveUpGroups { groups: [FIRST].into(), dead: [1, 2, 7].map(node).into() };
    assert_eq!([topology.apply(&op), topology.apply(&op)], [Ok(MetaOutcome::Changed), Ok(MetaOutcome::Unchanged)]);
    assert_eq!([1, 2, 3, 7].map(|number| topology.is_written_off(node(number))), [true, true, false, false]);
    topology.apply(&MetaOp::ResetGroup { group: FIRST, homes: vec![node(3)] }).unwrap();
    assert_eq!(topology.apply(&op), Ok(MetaOutcome::Unchanged));
    assert!(topology.is_given_up(node(1)) && !topology.is_written_off(node(1)));
}

#[test]
fn only_a_fenced_group_is_reset_and_only_once() {
    let mut topology = memory_topology(3, 3, 3);
    let op = MetaOp::ResetGroup { group: FIRST, homes: vec![node(1)] };
    assert_eq!(topology.apply(&op), Err(MetaError::NotFenced(FIRST)));
    let slots: Vec<Slot> = topology.slots_of(FIRST).collect();
    let new = reset(&mut topology, FIRST);
    assert_eq!((topology.slots_of(new).collect::<Vec<_>>(), topology.group(FIRST)), (slots, None));
    assert_eq!(topology.apply(&op), Err(MetaError::NotFenced(FIRST)));
}

#[test]
fn a_fence_survives_encoding() {
    let mut topology = memory_topology(3, 3, 3);
    topology.apply(&MetaOp::FenceGroup { epoch: topology.epoch(), group: FIRST }).unwrap();
    assert!(Topology::decode(&topology.encode()).unwrap().is_fenced(FIRST));
}

#[test]
fn a_reset_aborts_an_undecided_move_and_keeps_a_committed_one() {
    let aborted = MoveState::Aborted { again: false };
    for (lost, state) in
        [(FIRST, aborted), (SECOND, aborted), (FIRST, MoveState::Committed), (SECOND, MoveState::Committed)]
    {
        let (mut topology, id, slot) = moving();
        if state == MoveState::Committed {
            topology.apply(&MetaOp::CommitMove { id }).unwrap();
        }
        let owner = topology.group_of(slot);
        let new = reset(&mut topology, lost);
        assert_eq!(topology.group_of(slot), if owner == lost { new } else { owner });
        let Move { state: found, source_done, target_done, .. } = *topology.slot_move(id).unwrap();
        assert_eq!((found, source_done, target_done), (state, lost == FIRST, lost == SECOND));
        assert_eq!(topology.apply(&MetaOp::CommitMove { id }).is_ok(), state == MoveState::Committed);
    }
}

#[test]
fn a_move_between_two_lost_groups_is_forgotten() {
    let (mut topology, id, slot) = moving();
    let source = reset(&mut topology, FIRST);
    let _ = reset(&mut topology, SECOND);
    assert_eq!((topology.slot_move(id), topology.group_of(slot)), (None, source));
}

#[test]
fn only_a_forced_removal_writes_a_node_off() {
    let mut topology = memory_topology(4, 3, 3);
    let node = node(1);
    topology.apply(&MetaOp::Drain { node, successor: None, gone: false }).unwrap();
    topology.apply(&MetaOp::Absent { node, counted_ms: 1, given_up: true }).unwrap();
    topology.apply(&MetaOp::Drain { node, successor: None, gone: true }).unwrap();
    assert!(!topology.is_written_off(node));
    topology.apply(&MetaOp::WriteOff { node }).unwrap();
    assert!(topology.is_written_off(node));
    topology.apply(&MetaOp::Stay { node }).unwrap();
    assert!(!topology.is_written_off(node));
}
