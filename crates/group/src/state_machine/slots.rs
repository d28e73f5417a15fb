//! The slots that a group holds, and the moves that they are part of. This is group-wide replicated state. Pure:
//! `move_op.rs` applies it, and `rebalance/moves.rs` drives it.
//!
//! # How a slot moves
//!
//! ```text
//! source:  Owned ─ Freeze(m) ─> Frozen(m) ─ Settle(m): committed ─> absent
//!                                    └────── Settle(m): aborted ──> Owned
//! target:  absent ─ Begin(m, a) ─> Staged(m, a) ─ Adopt(m, a) ─> Adopted(m) ─ Settle(m): committed ─> Owned
//!                                      └──────────────────────────────┴────── Settle(m): aborted ───> absent
//! ```
//!
//! 1. The meta group logs that m is started (`topology/moves.rs`).
//! 2. The source's leader sends the slot's data in pages, which the target logs (Begin, Stage). It then repeatedly
//!    sends what has changed since, until little is left. The source keeps serving requests.
//! 3. The meta group confirms that m is still open, which also shows that it can decide. The source logs Freeze(m).
//!    Once that is applied, requests for the slot wait, and a later op on the slot does nothing and is routed again.
//!    The changes up to the freeze form the last page, which is sent with Adopt(m, a).
//! 4. When the target has applied Adopt, the source's leader proposes CommitMove(m) to the meta group. Ownership
//!    changes at that instant. The target then logs Settle(m) and serves the slot, and the source logs Settle(m) and
//!    drops the data.
//!
//! The alternative, streaming each op on the slot after the data, would put every write into two logs. It would also
//! need an order between data and ops, and a source leader that keeps unacknowledged ops. Deltas need none of that: a
//! failed attempt is simply begun again.
//!
//! # Why nothing is lost, and no slot has two owners
//!
//! § The target owns the slot only after Committed(m). Committed(m) needs an applied Adopt(m, a), which needs every
//! page of the attempt in order (by count and checksum), and the last page was exported after Freeze(m) was applied.
//! Only Settle(m) ends Frozen, and a leader logs it after reading m's outcome in the meta group, where the first
//! outcome is final. If the meta group cannot be reached, the slot stays frozen. Freeze, Adopt, Settle and the meta
//! group's entries are synced in every fsync mode (`raft/batch.rs`), because another group relies on each of them.
//!
//! § Every op names its move, and does nothing unless the slot's state names the same move. Freeze and Begin do nothing
//! unless their move is newer than the slot's last move that ended here. So a late or repeated op does nothing: a
//! freeze after an abort, a page of an older attempt, or a Settle after the slot has come back.
//!
//! A new source leader begins a new attempt. If it finds the slot frozen, it aborts the move so that it is started
//! again, since resending the whole slot would keep clients waiting too long. A new target leader continues from the
//! current state. The current leaders do all retries (`rebalance/moves.rs`).

use std::collections::BTreeMap;

use kvorum_protocol::slot::Slot;
use kvorum_runtime::clock::Timestamp;
use kvorum_runtime::planted::{self, Bug};
use kvorum_topology::MoveId;
use serde::{Deserialize, Serialize};

/// The state of a slot in a group.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
pub enum Held {
    Owned,
    Frozen {
        id: MoveId,
    },
    /// The target has received `pages` pages, and `checksum` covers all of them.
    Staged {
        id: MoveId,
        attempt: Attempt,
        pages: u64,
        checksum: u32,
    },
    /// The target has all the data, and waits for the meta group to decide the move.
    Adopted {
        id: MoveId,
    },
}

/// One attempt by a source leader to send a slot. Later attempts compare greater.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub struct Attempt {
    /// The term of the source's leader.
    pub term: u64,
    pub replica: u64,
    /// Counts the attempts within the leader's process.
    pub number: u64,
}

/// One step of a move, as it is logged for a slot. Stage and Adopt come with a page.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
pub enum MoveOp {
    Freeze {
        id: MoveId,
    },
    /// `stamp` is the source group's time.
    Begin {
        id: MoveId,
        attempt: Attempt,
        stamp: Timestamp,
    },
    /// `number` is the count of earlier pages.
    Stage {
        id: MoveId,
        attempt: Attempt,
        number: u64,
    },
    /// `checksum` covers all pages, including this one. `stamp` is the source's last stamp.
    Adopt {
        id: MoveId,
        attempt: Attempt,
        number: u64,
        checksum: u32,
        stamp: Timestamp,
    },
    Settle {
        id: MoveId,
        outcome: Outcome,
    },
}

#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
pub enum Outcome {
    Committed,
    Aborted,
}

/// What a step of a move does to the slot's data.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Effect {
    /// The step is ignored, or changes only the record of moves.
    Nothing,
    /// The group stops serving the slot.
    Stop,
    Serve,
    Clear,
    /// The page is stored.
    Take,
    /// The last page is stored, and the group's time advances to at least this stamp.
    TakeLast(Timestamp),
}

#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct SlotTable {
    held: BTreeMap<Slot, Held>,
    /// The last move of each slot that ended here. § It keeps late steps from taking effect.
    ended: BTreeMap<Slot, MoveId>,
    /// How many slots have gone to other groups.
    departures: u64,
}

impl Held {
    /// Whether requests for the slot have to wait for the outcome of a move.
    pub fn is_unsettled(self) -> bool {
        match self {
            Self::Frozen { .. } | Self::Adopted { .. } => true,
            Self::Owned | Self::Staged { .. } => false,
        }
    }
}

/// Extends the checksum `before` of the earlier pages over `page`.
pub fn checksum_of(before: u32, page: &[u8]) -> u32 {
    let mut hasher = crc32fast::Hasher::new_with_initial(before);
    hasher.update(page);
    hasher.finalize()
}

impl SlotTable {
    /// Gives a new group its slots, except those that a move has already brought or taken. Returns the slots that were
    /// given.
    pub(crate) fn found(&mut self, slots: impl Iterator<Item = Slot>) -> Vec<Slot> {
        let given: Vec<Slot> =
            slots.filter(|slot| self.held(*slot).is_none() && !self.ended.contains_key(slot)).collect();
        self.held.extend(given.iter().map(|slot| (*slot, Held::Owned)));
        given
    }

    pub(crate) fn held(&self, slot: Slot) -> Option<Held> {
        self.held.get(&slot).copied()
    }

    pub fn owns(&self, slot: Slot) -> bool {
        self.held(slot) == Some(Held::Owned)
    }

    /// The slot's last move that ended here, or zero if there is none.
    pub(crate) fn ended(&self, slot: Slot) -> MoveId {
        self.ended.get(&slot).copied().unwrap_or_default()
    }

    pub(crate) fn slots(&self) -> impl Iterator<Item = (Slot, Held)> {
        self.held.iter().map(|(slot, held)| (*slot, *held))
    }

    pub(crate) fn departures(&self) -> u64 {
        self.departures
    }

    pub(crate) fn unsettled_count(&self) -> usize {
        self.slots().filter(|(_, held)| held.is_unsettled()).count()
    }

    pub(crate) fn apply(&mut self, slot: Slot, op: &MoveOp, page: &[u8]) -> Effect {
        match *op {
            MoveOp::Freeze { id } => self.freeze(slot, id),
            MoveOp::Begin { id, attempt, stamp: _ } => self.begin(slot, id, attempt),
            MoveOp::Stage { id, attempt, number } => match self.next_page(slot, id, attempt, number, page) {
                Some(checksum) => {
                    self.held.insert(slot, Held::Staged { id, attempt, pages: number + 1, checksum });
                    Effect::Take
                }
                None => Effect::Nothing,
            },
            MoveOp::Adopt { id, attempt, number, checksum, stamp } => {
                let found = self.next_page(slot, id, attempt, number, page);
                if found != Some(checksum) {
                    return Effect::Nothing;
                }
                self.held.insert(slot, Held::Adopted { id });
                Effect::TakeLast(stamp)
            }
            MoveOp::Settle { id, outcome } => self.settle(slot, id, outcome),
        }
    }

    /// Like [`Self::apply`], for a standby, which gets no pages. It goes by their attempts and numbers.
    pub(super) fn apply_without_page(&mut self, slot: Slot, mut op: MoveOp) -> Effect {
        if let (MoveOp::Adopt { checksum, .. }, Some(Held::Staged { checksum: own, .. })) = (&mut op, self.held(slot)) {
            *checksum = own;
        }
        self.apply(slot, &op, &[])
    }

    /// Whether move `id` or a newer move has already ended here, so that a step of `id` is late.
    fn is_over(&self, slot: Slot, id: MoveId) -> bool {
        id <= self.ended(slot) && !planted::is(Bug::LateStepCounts)
    }

    fn freeze(&mut self, slot: Slot, id: MoveId) -> Effect {
        if self.is_over(slot, id) || !self.owns(slot) {
            return Effect::Nothing;
        }
        self.held.insert(slot, Held::Frozen { id });
        Effect::Stop
    }

    fn begin(&mut self, slot: Slot, id: MoveId, attempt: Attempt) -> Effect {
        let counts = match self.held(slot) {
            None => !self.is_over(slot, id),
            Some(Held::Staged { id: staged, attempt: before, .. }) => staged == id && before < attempt,
            Some(Held::Owned | Held::Frozen { .. } | Held::Adopted { .. }) => false,
        };
        if !counts {
            return Effect::Nothing;
        }
        self.held.insert(slot, Held::Staged { id, attempt, pages: 0, checksum: 0 });
        Effect::Clear
    }

    /// The checksum including this page, if it is the next page of this attempt.
    fn next_page(&self, slot: Slot, id: MoveId, attempt: Attempt, number: u64, page: &[u8]) -> Option<u32> {
        match self.held(slot) {
            Some(Held::Staged { id: staged, attempt: current, pages, checksum })
                if (staged, current, pages) == (id, attempt, number) =>
            {
                Some(checksum_of(checksum, page))
            }
            _ => None,
        }
    }

    /// § The leader that logs this has read the outcome in the meta group.
    fn settle(&mut self, slot: Slot, id: MoveId, outcome: Outcome) -> Effect {
        let effect = match (self.held(slot), outcome) {
            (Some(Held::Frozen { id: own }), Outcome::Aborted) if own == id => Effect::Serve,
            (Some(Held::Adopted { id: own }), Outcome::Committed) if own == id => Effect::Serve,
            (Some(Held::Frozen { id: own }), Outcome::Committed) if own == id => Effect::Clear,
            (Some(Held::Adopted { id: own } | Held::Staged { id: own, .. }), Outcome::Aborted) if own == id => {
                Effect::Clear
            }
            // The move was aborted before it reached this group. Record its end, so that its late steps are ignored.
            (None | Some(Held::Owned), Outcome::Aborted) if id > self.ended(slot) => Effect::Nothing,
            // The op names another move, or is a repeat.
            (None | Some(_), Outcome::Committed | Outcome::Aborted) => return Effect::Nothing,
        };
        match effect {
            Effect::Serve => drop(self.held.insert(slot, Held::Owned)),
            Effect::Clear => drop(self.held.remove(&slot)),
            _ => (),
        }
        self.departures += u64::from(outcome == Outcome::Committed && effect == Effect::Clear);
        self.ended.insert(slot, id);
        effect
    }
}

#[cfg(test)]
#[path = "slots_tests.rs"]
mod tests;
