//! A group's replicated part in a pair of clusters: whether it takes writes, and on a standby how far it has followed
//! each of the source's groups. Pure. The link (`standby/link.rs`) works ahead on a copy of this state, and logs the
//! same changes together with the ops that they stand for.
//!
//! § A source's op counts for a slot only if its group *holds* the slot here, serves it at that place in its log, and
//! the op is newer than the slot's copy. A group that takes a slot over at the source becomes its holder only after the
//! giver's `Freeze`. These waits follow the order of events at the source, so they cannot deadlock.

use kvorum_protocol::slot::{Slot, SlotSet};
use kvorum_runtime::clock::Timestamp;
use kvorum_runtime::planted::{self, Bug};
use kvorum_topology::{GroupId, MoveId, Promotion};
use serde::{Deserialize, Serialize};

use crate::state_machine::slots::{Effect, Held, MoveOp, Outcome, SlotTable};

#[derive(Debug, Clone, Default, Serialize, Deserialize)]
pub struct PairState {
    /// That of the meta group's record.
    pub generation: u64,
    pub mode: Mode,
    /// Where this group's own log stood when it was last promoted.
    pub origin: Option<Track>,
    pub tracks: Vec<(GroupId, Track)>,
    /// No group of the source with this id or a higher one has had a track.
    pub next_group: GroupId,
    /// One for each slot, on a standby.
    copies: Vec<SlotCopy>,
    /// The group has all that the source had acknowledged by this time, on the standby's wall clock.
    pub complete_at: Timestamp,
    pub copied_slots: u64,
    /// Why the link has stopped for good.
    pub halt: Option<String>,
    /// Encoded behind the other fields, once it is in use.
    #[serde(skip)]
    pub trailer: PairTrailer,
    /// The source's groups that must prove their anchors before a copy, because those entries are of level 8 or
    /// later. Encoded behind the trailer.
    #[serde(skip)]
    pub provable_groups: Vec<GroupId>,
}

/// What release 0.6 has added to [`PairState`].
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct PairTrailer {
    /// A track that release 0.5 has logged or supplied has none.
    anchors: Vec<(GroupId, Anchor)>,
    /// The slots that were missing when the group was promoted. Apply never reads this.
    pub emptied_slots: SlotSet,
}

/// § An entry of a source's group, with the nonce of the process that proposed it. The standby's data depends on no
/// later entry. A source that goes back to a copy of its directory repeats indexes and terms, but never a nonce.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub struct Anchor {
    pub index: u64,
    pub nonce: u64,
}

#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, Serialize, Deserialize)]
pub enum Mode {
    #[default]
    Writable,
    Sealed(Promotion),
    /// With `is_at_origins`, the data equals the source's as of its promotion, and there are no tracks yet.
    Standby {
        is_at_origins: bool,
    },
}

/// A group of the source, as of one entry of its log.
#[derive(Debug, Clone, Default, Serialize, Deserialize)]
pub struct Track {
    pub place: LogPlace,
    pub stamp: Timestamp,
    pub table: SlotTable,
    pub seal: Option<Promotion>,
}

#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct LogPlace {
    pub index: u64,
    /// Shows whether the source still has the same entry there. `None` if it is not known.
    pub term: Option<u64>,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
enum SlotCopy {
    /// Another group of the standby has the slot.
    Foreign,
    /// The slot has no keys, or a part of a copy. Its buckets count as absent, so that nothing reads half of a value.
    Missing,
    /// Whole and readable, but the source's log no longer continues it.
    Stale,
    /// The slot has the ops of the holder's log up to `since`, even if the track is behind that. Moves up to `taken`
    /// are over, and `frozen` is the last move whose giver has been followed to its `Freeze`.
    Current { holder: GroupId, since: (u64, u32), taken: MoveId, frozen: MoveId },
}

/// Some slots of a source's group, as of one position in its log.
#[derive(Debug, Clone, Serialize, Deserialize)]
pub struct CopyHead {
    pub position: (u64, u32),
    /// The memory of the keys.
    pub bytes: u64,
    pub stamp: Timestamp,
    /// Each with its last move.
    pub slots: Vec<(Slot, MoveId)>,
}

#[derive(Debug, Clone, Serialize, Deserialize)]
pub enum PairChange {
    /// Takes the role of the meta group's record.
    Turn {
        generation: u64,
        mode: Mode,
    },
    /// Adds tracks. § The copies that they continue are taken later.
    Open(Vec<(GroupId, Track)>),
    /// The source has dissolved this group.
    Close(GroupId),
    Advance {
        group: GroupId,
        place: LogPlace,
        stamp: Timestamp,
    },
    Move {
        group: GroupId,
        slot: Slot,
        step: MoveOp,
    },
    Seal {
        group: GroupId,
        seal: Option<Promotion>,
    },
    /// The logs lack a part of this slot's history.
    Lose(Slot),
    /// Drops all tracks, so that all slots are copied again.
    LoseAll,
    /// Deletes the keys ahead of a copy's pages.
    Clear(SlotSet),
    Loaded {
        group: GroupId,
        head: CopyHead,
    },
    Complete(Timestamp),
    Halt(String),
    Anchor {
        group: GroupId,
        anchor: Anchor,
    },
    /// The ops of the group's next entry are applied up to this position. Its other ops come in later batches.
    Pass {
        group: GroupId,
        position: (u64, u32),
    },
    /// Adds to `PairState::provable_groups`.
    Provable(GroupId),
}

impl Mode {
    pub fn is_standby(self) -> bool {
        matches!(self, Self::Standby { .. })
    }

    pub fn seal(self) -> Option<Promotion> {
        if let Self::Sealed(promotion) = self { Some(promotion) } else { None }
    }
}

impl PairState {
    pub fn track(&self, group: GroupId) -> &Track {
        &self.tracks[self.index_of(group)].1
    }

    pub fn anchor(&self, group: GroupId) -> Option<Anchor> {
        self.trailer.anchors.iter().find(|(own, _)| *own == group).map(|(_, anchor)| *anchor)
    }

    pub fn own_slots(&self) -> SlotSet {
        self.slots_where(&|copy| copy != SlotCopy::Foreign)
    }

    pub fn missing_slots(&self) -> SlotSet {
        self.slots_where(&|copy| copy == SlotCopy::Missing)
    }

    /// The slots that need a copy.
    pub fn wanted_slots(&self) -> SlotSet {
        self.slots_where(&|copy| matches!(copy, SlotCopy::Missing | SlotCopy::Stale))
    }

    /// Whether an op that took effect at this position of the source's `group` is to be applied to the slot.
    pub fn takes(&self, slot: Slot, group: GroupId, position: (u64, u32)) -> bool {
        matches!(self.copies[slot.index()], SlotCopy::Current { holder, since, .. } if holder == group && since < position)
    }

    /// Whether this step would make `group` the slot's holder before the giver's last ops are applied.
    pub fn is_early(&self, group: GroupId, slot: Slot, step: MoveOp) -> bool {
        let MoveOp::Settle { id, outcome: Outcome::Committed } = step else { return false };
        self.track(group).table.held(slot) == Some(Held::Adopted { id })
            && matches!(self.copies[slot.index()], SlotCopy::Current { taken, frozen, .. } if id > taken.max(frozen))
            && !planted::is(Bug::SlotTakenOverEarly)
    }

    /// Whether the group has every write that the source took before this promotion sealed it.
    pub fn has_reached(&self, promotion: Promotion) -> bool {
        self.mode.is_standby()
            && Slot::all().zip(&self.copies).all(|(slot, copy)| match *copy {
                SlotCopy::Foreign => true,
                SlotCopy::Missing | SlotCopy::Stale => false,
                SlotCopy::Current { holder, .. } => self
                    .tracks
                    .iter()
                    .any(|(group, track)| *group == holder && track.seal == Some(promotion) && track.table.owns(slot)),
            })
    }

    /// `own` is this group's own log, as of the entry with the turn.
    pub(super) fn turn(&mut self, generation: u64, mode: Mode, own: Track) {
        let before = std::mem::replace(self, Self { generation, mode, complete_at: own.stamp, ..Self::default() });
        match mode {
            Mode::Writable | Mode::Sealed(_) if before.mode.is_standby() => {
                self.origin = Some(Track { seal: mode.seal(), ..own });
            }
            Mode::Writable | Mode::Sealed(_) => self.origin = before.origin,
            Mode::Standby { is_at_origins } => {
                self.mode = Mode::Standby { is_at_origins: is_at_origins && before.mode.seal().is_some() };
                let missing = if before.generation == 0 { SlotSet::ALL } else { before.missing_slots() };
                let own_copy = |slot| if missing.contains(slot) { SlotCopy::Missing } else { SlotCopy::Stale };
                self.copies = Slot::all()
                    .map(|slot| if own.table.owns(slot) { own_copy(slot) } else { SlotCopy::Foreign })
                    .collect();
                if before.mode.is_standby() {
                    self.complete_at = before.complete_at;
                }
            }
        }
    }

    /// Makes any change but a turn, which needs the group itself.
    pub fn apply(&mut self, change: &PairChange) {
        match *change {
            PairChange::Turn { .. } => (),
            PairChange::Open(ref tracks) => self.open(tracks),
            PairChange::Close(group) => {
                let (_, track) = self.tracks.remove(self.index_of(group));
                self.trailer.anchors.retain(|(own, _)| *own != group);
                Slot::all().filter(|slot| track.table.owns(*slot)).for_each(|slot| self.lose(slot));
            }
            PairChange::Advance { group, place, stamp } => {
                let track = self.track_mut(group);
                (track.place, track.stamp) = (place, track.stamp.max(stamp));
            }
            PairChange::Move { group, slot, step } => self.take_step(group, slot, step),
            PairChange::Seal { group, seal } => self.track_mut(group).seal = seal,
            PairChange::Lose(slot) => self.lose(slot),
            PairChange::LoseAll => {
                (self.tracks, self.next_group) = Default::default();
                // § The keys stay until the copy has arrived, and the source may go back in the meantime.
                self.trailer.anchors.retain(|(group, _)| self.provable_groups.contains(group));
                Slot::all().for_each(|slot| self.lose(slot));
            }
            PairChange::Clear(slots) => slots.iter().for_each(|slot| self.copies[slot.index()] = SlotCopy::Missing),
            PairChange::Loaded { group, ref head } => {
                head.slots.iter().for_each(|(slot, taken)| self.hold(*slot, group, head.position, *taken));
                self.copied_slots += head.slots.len() as u64;
            }
            PairChange::Complete(at) => self.complete_at = at,
            PairChange::Halt(ref reason) => self.halt = Some(reason.clone()),
            PairChange::Anchor { group, anchor } => {
                self.trailer.anchors.retain(|(own, _)| *own != group);
                self.trailer.anchors.push((group, anchor));
            }
            PairChange::Provable(group) => self.provable_groups.push(group),
            PairChange::Pass { group, position } => {
                for copy in &mut self.copies {
                    if let SlotCopy::Current { holder, since, .. } = copy
                        && *holder == group
                    {
                        *since = position.max(*since);
                    }
                }
            }
        }
    }

    fn open(&mut self, tracks: &[(GroupId, Track)]) {
        let own =
            if self.mode == (Mode::Standby { is_at_origins: true }) { self.own_slots() } else { SlotSet::default() };
        self.mode = Mode::Standby { is_at_origins: false };
        for (group, track) in tracks {
            for slot in own.iter().filter(|slot| track.table.owns(*slot)) {
                self.hold(slot, *group, (0, 0), track.table.ended(slot));
            }
            self.next_group = self.next_group.max(GroupId(group.0.saturating_add(1)));
        }
        self.tracks.extend_from_slice(tracks);
        self.tracks.sort_unstable_by_key(|(group, _)| *group);
    }

    fn take_step(&mut self, group: GroupId, slot: Slot, step: MoveOp) {
        let track = self.track_mut(group);
        let effect = track.table.apply_without_page(slot, step);
        if let Effect::TakeLast(stamp) = effect {
            track.stamp = track.stamp.max(stamp);
        }
        let SlotCopy::Current { taken, frozen, .. } = &mut self.copies[slot.index()] else { return };
        if let (MoveOp::Freeze { id }, Effect::Stop) = (step, effect) {
            *frozen = id.max(*frozen);
        } else if let (MoveOp::Settle { id, outcome: Outcome::Committed }, Effect::Serve) = (step, effect)
            && id > *taken
        {
            self.hold(slot, group, (0, 0), id);
        }
    }

    fn hold(&mut self, slot: Slot, holder: GroupId, since: (u64, u32), taken: MoveId) {
        self.copies[slot.index()] = SlotCopy::Current { holder, since, taken, frozen: taken };
    }

    fn lose(&mut self, slot: Slot) {
        if let copy @ SlotCopy::Current { .. } = &mut self.copies[slot.index()] {
            *copy = SlotCopy::Stale;
        }
    }

    fn slots_where(&self, holds: &dyn Fn(SlotCopy) -> bool) -> SlotSet {
        Slot::all().zip(&self.copies).filter(|(_, copy)| holds(**copy)).map(|(slot, _)| slot).collect()
    }

    fn track_mut(&mut self, group: GroupId) -> &mut Track {
        let index = self.index_of(group);
        &mut self.tracks[index].1
    }

    fn index_of(&self, group: GroupId) -> usize {
        self.tracks.binary_search_by_key(&group, |(own, _)| *own).expect("the link names only groups with a track")
    }
}
