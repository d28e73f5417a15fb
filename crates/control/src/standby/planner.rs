//! Turns extracts of the source's logs into batches for one group of the standby.
//!
//! § The planner replays the slot table of each of the source's groups, and drops the ops that did nothing there: those
//! on a frozen slot, a flush during a move, and all ops under a seal. An entry with transactions is never divided
//! between batches, so readers see all of a transaction or none of it. Any other entry may be divided between two ops,
//! as the source itself divides a pipeline.

use std::sync::Arc;

use bytes::Bytes;
use kvorum_command::Outline;
use kvorum_command::op::{EntryFacts, OpCode};
use kvorum_group::{
    Anchor, BatchSizer, ExtractedEntry, FollowOp, Group, MoveOp, PairChange, PairState, StandbyOps, StreamStep,
    flushed_slots, is_shifted_adoption,
};
use kvorum_protocol::slot::{KeySlot, Slot, SlotSet};
use kvorum_runtime::feature::Formerly;
use kvorum_topology::{GroupId, Topology};

use super::error::LinkError;
use super::loss::Loss;

const ONE_GROUP: &str = "the source has one group, whose commands may span all slots, and this standby has several; give \
                         the source more groups and run `kvorum cluster follow --discard`, or found a standby with --groups 1";

/// Ops, and the changes to the tracks that go with them. § A batch is one entry in the standby's log, so that the ops
/// and the new replication position are applied together or not at all.
#[derive(Debug, Default)]
pub(super) struct Batch {
    pub ops: StandbyOps,
    pub changes: Vec<PairChange>,
}

pub(super) struct Planner {
    /// The group's state as it will be when all planned batches are applied.
    pub state: PairState,
    pub own: SlotSet,
    /// The standby's feature level.
    pub level: u16,
    /// § With `--spread`, a source with one group restricts commands across slots as if it had several groups.
    has_spread: bool,
    group: Arc<Group>,
    /// Sums up the memory that the ops of `open` need.
    sizer: BatchSizer,
    full: Vec<Batch>,
    open: Batch,
}

/// A track that cannot advance yet: the source's `group` takes `slot` over in the entry `index`, but the track of the
/// slot's previous owner has not reached that move's `Freeze`.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) struct Wait {
    pub group: GroupId,
    index: u64,
    pub slot: Slot,
}

impl Planner {
    pub fn new(state: PairState, group: &Arc<Group>, topology: &Topology) -> Self {
        Self {
            own: state.own_slots(),
            state,
            level: topology.level(),
            has_spread: !topology.spread().is_empty(),
            group: group.clone(),
            sizer: BatchSizer::new(group),
            full: Vec::new(),
            open: Batch::default(),
        }
    }

    /// Adds the anchors that are newer than the planned ones. § Call this before planning the ops or pages that the
    /// anchors cover.
    pub fn anchor(&mut self, anchors: Vec<(GroupId, Anchor)>) {
        for (group, anchor) in anchors {
            let is_tracked = self.state.tracks.iter().any(|(own, _)| *own == group);
            if is_tracked && self.state.anchor(group) < Some(anchor) {
                self.change(PairChange::Anchor { group, anchor });
            }
        }
    }

    /// Records that the source's `group` can prove its planned anchor, and so all later ones.
    pub fn mark_provable(&mut self, group: GroupId) {
        if !self.state.provable_groups.contains(&group) {
            self.change(PairChange::Provable(group));
        }
    }

    /// Gives up slots, which are then copied again. Each loss is logged here, so that no copy lacks its reason.
    pub fn lose(&mut self, loss: Loss) {
        tracing::warn!(group = %self.group.id(), reason = %loss, "the standby needs a new copy");
        self.change(loss.change());
    }

    /// Closes the track of a group that the source has dissolved. The track has normally given all its slots away.
    pub fn close_track(&mut self, group: GroupId) {
        let table = &self.state.track(group).table;
        if self.own.without(&self.state.wanted_slots()).iter().any(|slot| table.owns(slot)) {
            self.lose(Loss::DissolvedGroup(group));
        } else {
            self.change(PairChange::Close(group));
        }
    }

    /// A change that makes slots stale goes through [`Self::lose`].
    pub fn change(&mut self, change: PairChange) {
        self.state.apply(&change);
        let may_unite = matches!(change, PairChange::Open(_) | PairChange::Move { step: MoveOp::Settle { .. }, .. });
        let advanced =
            |change: &PairChange| if let PairChange::Advance { group, .. } = change { Some(*group) } else { None };
        self.open.changes.pop_if(|last| advanced(last).is_some() && advanced(last) == advanced(&change));
        self.open.changes.push(change);
        // § A source with one group can run commands and compaction rules across slots. A standby with several groups
        // cannot replay those, so the link halts.
        let is_united = || self.state.tracks.iter().any(|(_, track)| Slot::all().all(|slot| track.table.owns(slot)));
        if may_unite && !self.has_spread && self.own != SlotSet::ALL && is_united() {
            self.change(PairChange::Halt(ONE_GROUP.to_owned()));
        }
    }

    /// Whether the planned batches hold any ops, or any changes besides `Advance` and `Anchor`.
    pub fn has_news(&self) -> bool {
        let is_news = |change: &PairChange| !matches!(change, PairChange::Advance { .. } | PairChange::Anchor { .. });
        !self.full.is_empty() || !self.open.ops.bytes.is_empty() || self.open.changes.iter().any(is_news)
    }

    pub fn take_batches(&mut self) -> Vec<Batch> {
        self.close_batch();
        debug_assert!(self.open.ops.bytes.is_empty(), "ops are planned without their position");
        std::mem::take(&mut self.full)
    }

    /// Plans the extracts' entries until each extract is exhausted or blocked by a slot move, and returns the blocked
    /// ones. The oldest entry goes first, so that one group's evictions keep pace with the other groups' writes.
    pub fn plan(&mut self, extracts: &[(GroupId, Bytes)]) -> Result<Vec<Wait>, LinkError> {
        let mut queues = Vec::new();
        for (group, bytes) in extracts {
            let mut rest = &bytes[..];
            queues.extend(next_of(&mut rest)?.map(|entry| (*group, entry, rest, None)));
        }
        while self.is_following() {
            let ready = queues.iter_mut().enumerate().filter(|(_, (.., wait))| wait.is_none());
            let Some((at, (group, entry, rest, wait))) = ready.min_by_key(|(_, (_, entry, ..))| entry.facts.stamp)
            else {
                return Ok(queues.into_iter().filter_map(|(.., wait)| wait).collect());
            };
            let mut steps =
                entry.ops().filter_map(|(_, op, _)| Some((op.header.key_slot.slot(), step_of(op)?))).peekable();
            let has_steps = steps.peek().is_some();
            if let Some((slot, _)) = steps.find(|(slot, step)| self.state.is_early(*group, *slot, *step)) {
                *wait = Some(Wait { group: *group, index: entry.place.index, slot });
                continue;
            }
            self.add_entry(*group, *entry)?;
            match next_of(rest)? {
                Some(next) => *entry = next,
                None => drop(queues.remove(at)),
            }
            queues.iter_mut().filter(|_| has_steps).for_each(|(.., wait)| *wait = None);
        }
        Ok(Vec::new())
    }

    fn is_following(&self) -> bool {
        self.state.halt.is_none() && !self.state.tracks.is_empty()
    }

    fn close_batch(&mut self) {
        if !self.open.changes.is_empty() {
            self.full.push(std::mem::take(&mut self.open));
            self.sizer = BatchSizer::new(&self.group);
        }
    }

    fn add_entry(&mut self, group: GroupId, entry: ExtractedEntry<'_>) -> Result<(), LinkError> {
        let before = self.state.track(group).place;
        let stamp = entry.facts.stamp;
        if entry.facts.level > self.level {
            return Err(LinkError::Level(entry.facts.level));
        } else if entry.place.index <= before.index {
            return Err(LinkError::Damaged);
        } else if !Formerly::UnprovenHistory.holds_at(entry.facts.level) {
            self.mark_provable(group);
        }
        let is_divisible = !entry.is_isolated && entry.ops().all(|(_, op, _)| !op.header.code.is_group_wide());
        if self.open.ops.bytes.len() + entry.op_bytes() > self.sizer.logged_bytes_max && !self.open.ops.bytes.is_empty()
        {
            self.close_batch();
        }
        if !is_divisible && !self.size_whole(entry) && !self.open.ops.bytes.is_empty() {
            self.close_batch();
            self.size_whole(entry);
        }
        self.change(PairChange::Advance { group, place: before, stamp });
        self.open.ops.has_transaction |= entry.is_isolated && entry.op_bytes() > 0;
        let mut start = self.open.ops.bytes.len();
        let mut passed = None;
        for (number, op, encoded) in entry.ops() {
            if is_divisible && op.is_known() && !self.sizer.add(op) && !self.open.ops.bytes.is_empty() {
                passed.into_iter().for_each(|position| self.change(PairChange::Pass { group, position }));
                self.close_batch();
                self.sizer.add(op);
                start = 0;
            }
            passed = Some((entry.place.index, number));
            let track = self.state.track(group);
            let code = op.header.code;
            let position = (entry.place.index, number);
            let facts = EntryFacts { stamp: track.stamp, ..entry.facts };
            let slot = op.header.key_slot.slot();
            let counts = match code {
                _ if code.is_group_wide() => self.add_group_wide(group, op, position).map(|()| false),
                _ if !op.is_known() => None,
                _ if track.seal.is_some() => Some(false),
                _ if op.header.is_joint => Some(self.takes_joint(group, op, position, facts)),
                _ => Some(track.table.owns(slot) && self.state.takes(slot, group, position)),
            };
            if counts.ok_or(LinkError::Damaged)? {
                self.open.ops.push_replayed(facts, number, code, encoded);
            } else if !self.is_following() {
                self.open.ops.bytes.truncate(start);
                self.close_batch();
                return Ok(());
            }
        }
        self.change(PairChange::Advance { group, place: entry.place, stamp });
        Ok(())
    }

    /// Adds all of an entry's ops to the open batch's size. False if the batch then needs too much memory.
    fn size_whole(&mut self, entry: ExtractedEntry<'_>) -> bool {
        entry.ops().all(|(_, op, _)| !op.is_known() || self.sizer.add(op))
    }

    /// Whether an op over several key slots is to be applied whole. If it applies to only some of them, this adds the
    /// part of the op for those key slots to the batch, and returns false.
    fn takes_joint(&mut self, group: GroupId, op: Outline<'_>, position: (u64, u32), facts: EntryFacts) -> bool {
        let mut key_slots: Vec<_> =
            if op.concerns_all_keys() { KeySlot::all().collect() } else { op.named_key_slots().collect() };
        let table = &self.state.track(group).table;
        let count = key_slots.len();
        let has_run = key_slots.iter().all(|key_slot| table.owns(key_slot.slot()));
        key_slots.retain(|key_slot| has_run && self.state.takes(key_slot.slot(), group, position));
        if key_slots.is_empty() || key_slots.len() == count {
            return !key_slots.is_empty();
        }
        match op.part(&key_slots) {
            Some(part) => self.open.ops.push_replayed(facts, position.1, op.header.code, &part),
            // § The op cannot be divided, since it needs all its keys as they were at the source.
            None => self.lose(Loss::IndivisibleOp(op.shown())),
        }
        false
    }

    /// Plans an op that concerns the source's whole group, such as a move step or a flush. `None` if the op is damaged.
    fn add_group_wide(&mut self, group: GroupId, op: Outline<'_>, position: (u64, u32)) -> Option<()> {
        match op.header.code {
            OpCode::MOVE => {
                let slot = op.header.key_slot.slot();
                self.change(PairChange::Move { group, slot, step: step_of(op)? });
                if is_shifted_adoption(op) && self.own.without(&self.state.wanted_slots()).contains(slot) {
                    self.lose(Loss::ShiftedSlot(slot));
                }
            }
            // A track begins after the founding, unless its group is new and has no slots.
            OpCode::FOUND => (),
            // It has an effect only between two FOLLOW ops, which make the standby copy everything.
            OpCode::REWIND => (),
            // It concerns only the source's own clients.
            OpCode::PAUSE => (),
            OpCode::FOLLOW => match postcard::from_bytes(op.words().next()?).ok()? {
                FollowOp::Pair(changes) => match changes[..] {
                    [PairChange::Turn { mode, .. }] if !mode.is_standby() => {
                        self.change(PairChange::Seal { group, seal: mode.seal() });
                    }
                    _ => self.lose(Loss::SourceWasStandby),
                },
                FollowOp::End | FollowOp::Stream(StreamStep::End { .. }) => (),
                // § Ops mean something else while their group replicates from a Redis, so copy all slots again.
                FollowOp::Start(_)
                | FollowOp::Load
                | FollowOp::Advance(_)
                | FollowOp::Stop(_)
                | FollowOp::Stream(_) => self.lose(Loss::SourceFollowedRedis),
            },
            _ => {
                let (slots, database) = flushed_slots(op, &self.state.track(group).table)?;
                let slots: SlotSet = slots.iter().filter(|slot| self.state.takes(*slot, group, position)).collect();
                if !slots.is_empty() {
                    self.open.ops.push_flush(slots, database);
                }
            }
        }
        Some(())
    }
}

fn next_of<'a>(extract: &mut &'a [u8]) -> Result<Option<ExtractedEntry<'a>>, LinkError> {
    (!extract.is_empty()).then(|| ExtractedEntry::take(extract).ok_or(LinkError::Damaged)).transpose()
}

fn step_of(op: Outline<'_>) -> Option<MoveOp> {
    (op.header.code == OpCode::MOVE).then(|| postcard::from_bytes(op.words().next()?).ok())?
}
