//! An operator's orders that a later order can undo.
//!
//! § A proposer that saw no outcome tries again, so such an op may be logged once more behind the order that undid it:
//! a pause behind the resume, or an evening behind a move by hand. An order is therefore logged with a random id, and
//! takes effect once.

use serde::{Deserialize, Serialize};

use super::{Epoch, MetaError, MetaOp, MetaOutcome, NodeId, Topology};

/// Each variant means the same as the [`MetaOp`] of its name. New variants go to the end.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
pub enum Order {
    PauseRebalance,
    ResumeRebalance,
    EvenSlots,
    Drain { node: NodeId, successor: Option<NodeId>, gone: bool },
    Stay { node: NodeId },
    WriteOff { node: NodeId },
}

impl Order {
    pub(super) fn bare_op(self) -> MetaOp {
        match self {
            Self::PauseRebalance => MetaOp::PauseRebalance,
            Self::ResumeRebalance => MetaOp::ResumeRebalance,
            Self::EvenSlots => MetaOp::EvenSlots,
            Self::Drain { node, successor, gone } => MetaOp::Drain { node, successor, gone },
            Self::Stay { node } => MetaOp::Stay { node },
            Self::WriteOff { node } => MetaOp::WriteOff { node },
        }
    }
}

impl Topology {
    /// Raises the epoch by itself. An order that finds its effect in place still is a change, since its id is recorded.
    pub(super) fn carry_out(&mut self, request: u64, order: Order) -> Result<MetaOutcome, MetaError> {
        if self.group_policy.remembers(request) {
            return Ok(MetaOutcome::Unchanged);
        }
        if self.apply(&order.bare_op())? == MetaOutcome::Unchanged {
            self.epoch = Epoch(self.epoch.0 + 1);
        }
        self.group_policy.remember(request);
        Ok(MetaOutcome::Changed)
    }
}

#[cfg(test)]
mod tests {
    use kvorum_protocol::slot::Slot;
    use kvorum_runtime::clock::Timestamp;

    use super::*;
    use crate::{GroupId, apply_meta, fixture_node, fixture_topology};

    #[test]
    fn an_order_that_is_logged_again_does_not_undo_a_later_one() {
        let topology = fixture_topology(4, 2, 3);
        let node = fixture_node(4);
        let first = topology.next_move();
        let slots = [Slot::new(0).unwrap()].into();
        let by_hand = MetaOp::StartMoves { first, to: GroupId(2), slots, why: String::new(), by_hand: true };
        let drain = Order::Drain { node, successor: None, gone: false };
        for (order, later) in [
            (Order::EvenSlots, by_hand),
            (Order::PauseRebalance, MetaOp::ResumeRebalance),
            (Order::ResumeRebalance, MetaOp::PauseRebalance),
            (drain, MetaOp::Stay { node }),
            (Order::Stay { node }, drain.bare_op()),
        ] {
            let mut state = Some(topology.clone());
            let op = MetaOp::Order { request: 7, order };
            assert_eq!(apply_meta(&mut state, &op, Timestamp(1)), Ok(MetaOutcome::Changed));
            let mut bare = Some(topology.clone());
            apply_meta(&mut bare, &order.bare_op(), Timestamp(1)).unwrap();
            let mut state = state.unwrap();
            let bare = bare.unwrap();
            assert_eq!((state.epoch.0, &state.events), (topology.epoch.0 + 1, &bare.events), "{order:?}");
            state.apply(&later).unwrap();
            let before = state.clone();
            assert_eq!(state.apply(&op), Ok(MetaOutcome::Unchanged));
            assert_eq!(state, before, "{order:?}");
            assert_eq!(state.apply(&MetaOp::Order { request: 8, order }), Ok(MetaOutcome::Changed));
        }
    }
}
