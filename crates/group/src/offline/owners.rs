//! Decides which group supplies a slot. The copies of the groups and of the topology may end at different points of a
//! move.
//!
//! § A slot comes from exactly one group: its owner after the latest committed move. Move ids only rise, so the groups'
//! claims can be put in order without comparing their clocks.

use kvorum_protocol::slot::Slot;
use kvorum_topology::{GroupId, MoveId, MoveState, Topology};

use crate::{Held, SlotTable};

pub struct Claimant {
    pub group: GroupId,
    pub slots: SlotTable,
    /// The group's copy is complete up to the time to be recovered.
    pub is_exact: bool,
}

/// How far a move has come.
#[derive(PartialEq, Eq, PartialOrd, Ord)]
enum Phase {
    Frozen,
    Committed,
    Settled,
}

/// `None` if there is no copy of the slot's owner.
pub fn supplier_of(slot: Slot, claimants: &[Claimant], topology: &Topology) -> Option<GroupId> {
    let is_undecided = |id: MoveId| {
        id >= topology.next_move() || topology.slot_move(id).is_some_and(|known| known.state == MoveState::Started)
    };
    choose(slot, claimants, topology.group_of(slot), is_undecided)
}

pub fn has_source_let_go(slot: Slot, id: MoveId, claimants: &[Claimant]) -> bool {
    claimants.iter().any(|other| other.slots.held(slot).is_none() && other.slots.ended(slot) == id)
}

/// `listed` is the owner by the topology, and `is_undecided` says which moves the topology knows no outcome of.
fn choose(
    slot: Slot,
    claimants: &[Claimant],
    listed: GroupId,
    is_undecided: impl Fn(MoveId) -> bool,
) -> Option<GroupId> {
    let claim = |Claimant { group, slots, is_exact }: &Claimant| {
        let (id, phase) = match slots.held(slot)? {
            Held::Owned => (slots.ended(slot), Phase::Settled),
            Held::Frozen { id } => (id, Phase::Frozen),
            // § An adopted slot counts only if the move is known to be committed, since it may have been aborted.
            Held::Adopted { id } if *group == listed || has_source_let_go(slot, id, claimants) => {
                (id, Phase::Committed)
            }
            Held::Adopted { .. } | Held::Staged { .. } => return None,
        };
        (*group == listed || *is_exact || is_undecided(id)).then_some((id, phase, *group))
    };
    claimants.iter().filter_map(claim).max().map(|(_, _, group)| group)
}

#[cfg(test)]
mod tests {
    use kvorum_runtime::clock::Timestamp;

    use super::*;
    use crate::{Attempt, MoveOp, Outcome, checksum_of};

    #[test]
    fn a_moving_slot_comes_from_its_owner_wherever_the_copies_end() {
        let slot = Slot::new(7).expect("a slot");
        let id = MoveId(1);
        let stamp = Timestamp(0);
        let attempt = Attempt { term: 1, replica: 1, number: 1 };
        let claimant = |group, steps: &str| {
            let mut slots = SlotTable::default();
            slots.found(steps.starts_with("own").then_some(slot).into_iter());
            for step in steps.split(' ') {
                let op = match step {
                    "freeze" => MoveOp::Freeze { id },
                    "begin" => MoveOp::Begin { id, attempt, stamp },
                    "adopt" => MoveOp::Adopt { id, attempt, number: 0, checksum: checksum_of(0, b""), stamp },
                    "commit" => MoveOp::Settle { id, outcome: Outcome::Committed },
                    "abort" => MoveOp::Settle { id, outcome: Outcome::Aborted },
                    _ => continue,
                };
                slots.apply(slot, &op, b"");
            }
            Claimant { group: GroupId(group), slots, is_exact: false }
        };
        // The steps of groups 1 and 2, the owner by the topology, and the supplier.
        for (source, target, listed, expected) in [
            ("own", "begin", 1, Some(1)),
            ("own freeze", "begin adopt", 1, Some(1)),
            ("own freeze abort", "begin adopt", 1, Some(1)),
            ("", "begin adopt", 1, None),
            ("own freeze commit", "begin adopt", 1, Some(2)),
            ("own", "begin adopt commit", 1, Some(2)),
            ("own freeze", "begin adopt", 2, Some(2)),
            ("own", "", 2, None),
        ] {
            let claimants = [claimant(1, source), claimant(2, target)];
            let supplier = choose(slot, &claimants, GroupId(listed), |asked| asked == id && listed == 1);
            assert_eq!(supplier, expected.map(GroupId), "{source} / {target} / {listed}");
        }
    }
}
