//! The replicated state of a group that follows a Redis, and the op that changes it. `transfer/follow/` has the link.
//!
//! The body of a FOLLOW op is postcard of a [`FollowOp`]. A snapshot has [`FollowState`] behind its head, once the
//! group has followed. Like all group-wide state it is captured between two entries and replayed without skipping.
//!
//! § Expiry belongs to the source. While the group follows, ops are applied as if nothing were due, because the source
//! may have renewed or changed a key just before it expired. Readers still use the stamp, and do not see keys that are
//! due.

use std::sync::Arc;
use std::sync::atomic::Ordering::Relaxed;

use kvorum_command::op::{DamagedBody, Op, OpReader};
use kvorum_command::{OpCode, Outline};
use kvorum_keyspace::{Applied, Position};
use kvorum_protocol::Reply;
use kvorum_protocol::slot::{KeySlot, SlotSet, Spread};
use kvorum_topology::FollowSource;
use serde::{Deserialize, Serialize};

use crate::proposal::Chunk;
use crate::state_machine::cursors::{BatchResult, Cursors, StreamStep};
use crate::state_machine::group_state::GroupState;
use crate::state_machine::standby_ops;
use crate::state_machine::tracks::{Mode, PairChange, PairState};

/// How the errors begin of a full Bloom filter, of a full counter in CMS.INCRBY, and of a bad increment in TOPK.INCRBY.
/// Redis replicates even the writes that it has answered with them.
const REPLICATED_ERRORS: [&[u8]; 3] =
    [b"ERR non scaling filter is full", b"CMS: INCRBY overflow", b"TopK: increment must be"];

/// A place in the source's stream, outside any transaction.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct ResumePoint {
    pub replication_id: String,
    pub offset: u64,
    /// The selected database, which is kept because the source does not repeat its SELECT when it resumes.
    pub database: u64,
}

#[derive(Serialize, Deserialize)]
pub enum FollowOp {
    /// Begins to follow, or changes the source.
    Start(FollowSource),
    /// The ops ahead of this one load a part of a snapshot.
    Load,
    /// § The ops ahead of this one bring the data to this point. They share an entry, so a new leader resumes exactly.
    Advance(ResumePoint),
    /// The link stops for this reason.
    Stop(String),
    End,

    Stream(StreamStep),
    Pair(Vec<PairChange>),
}

#[derive(Clone, Default, Serialize, Deserialize)]
pub struct FollowState {
    /// The number of FOLLOW ops so far.
    pub version: u64,
    /// The version after the latest `Start` or `End`.
    pub generation: u64,
    pub source: Option<FollowSource>,
    /// `None` until a snapshot of the source is loaded whole.
    pub point: Option<ResumePoint>,
    /// Why the link has to stop. Apply never reads this, so replicas may differ in it until the leader has logged a
    /// `Stop`.
    pub failure: Option<String>,
    /// At this version the data may lack a write of the source. Replicas may differ in this too.
    doubted_version: Option<u64>,
    /// A group follows either `source` or streams. Encoded behind the other fields, once it is in use.
    #[serde(skip)]
    pub cursors: Cursors,
    /// Encoded together with `cursors`.
    #[serde(skip)]
    pub pair: Arc<PairState>,
}

impl FollowState {
    /// `None` if the link has to ask for a new snapshot.
    pub fn resume_point(&self) -> Option<&ResumePoint> {
        self.point.as_ref().filter(|_| self.doubted_version != Some(self.version))
    }

    fn apply(&mut self, op: FollowOp, owns: &dyn Fn(KeySlot) -> bool) {
        let is_doubted = self.failure.is_some() || self.doubted_version == Some(self.version);
        self.version += 1;
        match op {
            FollowOp::Start(source) => {
                self.generation = self.version;
                self.source = Some(source);
                self.failure = None;
                self.doubted_version = is_doubted.then_some(self.version);
            }
            FollowOp::Load => self.point = None,
            FollowOp::Pair(_) => (),
            FollowOp::Advance(point) => self.point = Some(point),
            FollowOp::Stop(reason) => self.failure = Some(reason),
            FollowOp::End => {
                let cursors = std::mem::take(&mut self.cursors);
                let pair = self.pair.clone();
                *self = Self { version: self.version, generation: self.version, cursors, pair, ..Self::default() };
            }
            FollowOp::Stream(step) => {
                let unfailed =
                    if self.doubted_version.take().is_some() { BatchResult::Doubted } else { BatchResult::Applied };
                self.cursors.apply(step, self.failure.take().map_or(unfailed, BatchResult::Failed), owns);
            }
        }
    }

    /// Whether a Redis's snapshot is being loaded, and which slots of a standby lack their copy.
    fn copies_under_way(&self) -> (bool, SlotSet) {
        (self.is_loading() || self.cursors.is_loading, self.pair.missing_slots())
    }

    fn is_loading(&self) -> bool {
        self.source.is_some() && self.point.is_none()
    }
}

impl std::fmt::Debug for FollowState {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        write!(f, "FollowState({}, {:?})", self.version, self.point)
    }
}

impl Chunk {
    pub(crate) fn stream_step(&self) -> Option<StreamStep> {
        let op = postcard::from_bytes(Outline::all(self.op_bytes()).last()?.words().next()?).ok()?;
        if let FollowOp::Stream(step) = op { Some(step) } else { None }
    }

    pub(crate) fn push_follow(&mut self, op: &FollowOp) {
        let body = postcard::to_vec(op).expect("numbers and texts encode");
        self.push_silent(OpCode::FOLLOW, KeySlot::of_key(b""), |writer| writer.bytes(&body));
    }
}

/// The error in the reply to a replayed write, unless Redis had the same error. BF.MADD's error may follow some
/// integers.
pub fn replay_failure(reply: &Reply) -> Option<String> {
    let mut lines = reply.buffer()[..].split(|byte| *byte == b'\n');
    let error = lines.find(|line| !matches!(line, [b'*' | b':', ..]))?.strip_prefix(b"-")?.trim_ascii_end();
    let is_replicated = REPLICATED_ERRORS.iter().any(|start| error.starts_with(start));
    (!is_replicated).then(|| String::from_utf8_lossy(error).into_owned())
}

impl GroupState {
    /// The group follows a Redis, is a standby or is sealed.
    #[inline]
    pub(crate) fn is_following(&self) -> bool {
        self.is_following.load(Relaxed)
    }

    /// Whether the group has no keys, and follows nothing.
    pub fn is_vacant(&self) -> bool {
        !self.is_following() && self.keyspace.counters().keys == 0
    }

    /// § A group with keys never begins to follow, because a copy would delete writes that it has acknowledged.
    pub fn admits(&self, step: &StreamStep) -> bool {
        let may_begin = !matches!(step, StreamStep::Begin { .. }) || self.is_vacant();
        let following = self.following.lock();
        may_begin && following.source.is_none() && following.cursors.admits(step)
    }

    pub(super) fn update_following(&self, update: impl FnOnce(&mut FollowState)) {
        let mut following = self.following.lock();
        let generations = (following.generation, following.cursors.generation);
        update(&mut following);
        let lacks_slots = !following.pair.missing_slots().is_empty();
        self.lacks_snapshot.store(following.is_loading() || following.cursors.is_loading || lacks_slots, Relaxed);
        self.keyspace.set_expiry_suspended(following.source.is_some() || following.cursors.is_following);
        let follows = self.keyspace.is_expiry_suspended() || following.pair.mode != Mode::Writable;
        if self.is_following.swap(follows, Relaxed) != follows
            || (following.generation, following.cursors.generation) != generations
        {
            *self.link.lock() = Default::default();
            self.changes.send_modify(|count| *count += 1);
        }
    }
}

pub(super) fn apply(state: &GroupState, op: &Op, position: Position) -> Result<(), DamagedBody> {
    let op = postcard::from_bytes(OpReader::new(&op.body).bytes()?).map_err(|_| DamagedBody)?;
    let copies_before = state.following.lock().copies_under_way();
    // § Drop a partly loaded snapshot, so that clients cannot mistake it for all of the source's data.
    if matches!(op, FollowOp::End) && state.following.lock().is_loading() {
        KeySlot::all().for_each(|key_slot| state.keyspace.flush(key_slot, position));
    } else if matches!(op, FollowOp::Stream(StreamStep::End { .. })) {
        let mut unfinished = state.following.lock().cursors.unfinished();
        unfinished.sort_unstable();
        if !unfinished.is_empty() {
            state.keyspace.flush_by_hash(&|key_slot| unfinished.binary_search(&key_slot).is_ok(), None, position);
        }
    } else if let FollowOp::Pair(changes) = &op {
        standby_ops::apply(state, changes, position);
    }
    state.keyspace.set_access_clock(state.stamp());
    // § Every stream may have home keys, so their group is loading until it has all streams.
    let is_home = Spread::is_on() && state.keyspace.owns(KeySlot::HOME.slot());
    state
        .update_following(|following| following.apply(op, &|key_slot| is_home || state.keyspace.owns(key_slot.slot())));
    // § A copy removes and adds keys without their events. Subscribers have a gap when it begins, and again when it
    // ends, for those that have come meanwhile.
    if state.following.lock().copies_under_way() != copies_before {
        state.keyspace.record_replacement();
    }
    Ok(())
}

/// § Records the failure of a write from the source. Every replica does so, since the leader may die before it has
/// stopped the link. A replay that skips the op cannot tell whether it failed. It marks this entry as doubted until the
/// link, which saw the result, has logged another entry.
pub(super) fn check_write(state: &GroupState, op: &Op, applied: &Applied<()>, reply: &Reply) {
    let failure = replay_failure(reply);
    if op.code.is_expiry() || (*applied == Applied::Done(()) && failure.is_none()) {
        return;
    }
    let mut following = state.following.lock();
    if let Some(error) = failure {
        following.failure.get_or_insert_with(|| format!("{} failed: {error}", Outline::of(op).shown()));
    } else {
        following.doubted_version = Some(following.version + 1);
    }
}
