//! The source's entries that a link has fetched, and not yet logged. There is one queue, a *lane*, for each of the
//! source's groups. A lane holds *extracts*: portions of that group's log, reduced to the ops that concern the link's
//! slots.
//!
//! § The source may keep little log, so the fetcher keeps polling while the link loads a copy or waits for memory or
//! disk space. Entries that the link does not take promptly are spooled to disk. One copy is then enough, however long
//! it takes. If the disk cannot take more, the entries wait in the source's log.
//!
//! § A lane has every entry between its `base` and its `end`. Whenever the link's track is outside that range, the lane
//! is reset to the track's position, so no entry is ever skipped. The backlog is dropped when the leadership ends.

use std::collections::VecDeque;
use std::sync::Arc;

use bytes::Bytes;
use kvorum_group::{Anchor, ExtractedEntry, LogPlace, PairState, SupplyError};
use kvorum_raft::blocking;
use kvorum_runtime::clock::Timestamp;
use kvorum_runtime::collections::SortedMap;
use kvorum_runtime::ledger::{Part, Reservation};
use kvorum_runtime::platform;
use kvorum_topology::GroupId;
use parking_lot::Mutex;
use tokio::sync::Notify;

use super::error::LinkError;
use super::fetcher::{POLL_INTERVAL, is_large};
use super::freshness::Freshness;
use super::planner::Wait;
use super::source::Site;
use crate::files::Spool;
use crate::plane::Delay;

/// Extracts stay in memory until they total at least this size, which keeps the list of spooled extracts short.
const SPOOLED_BYTES_MIN: usize = 128 << 10;
/// The largest extract that is appended to the previous one in memory. Appending copies the bytes.
const JOINED_BYTES_MAX: usize = 256 << 10;
/// The backlog is full with this many extracts in a lane.
const EXTRACT_COUNT_MAX: usize = 1 << 17;

pub(super) struct Backlog {
    site: Site,
    queue: Mutex<Queue>,
    polled: Notify,
    planned: Notify,
}

/// The result of one poll of the source.
pub(super) struct Poll {
    pub asked_at: Timestamp,
    /// The source's groups. A group that is not listed and has an id below `next_group` has been dissolved.
    pub groups: Vec<GroupId>,
    pub next_group: GroupId,
    /// The backlog is full, so only lanes without unplanned entries accept new entries.
    pub is_full: bool,
    /// For each polled group: the log position after which entries were requested, and the result.
    pub pieces: Vec<(GroupId, LogPlace, Result<Fetched, SupplyError>)>,
}

pub(super) struct Fetched {
    pub bytes: Vec<u8>,
    pub end: LogPlace,
    pub anchor: Option<Anchor>,
    pub commit_index: Option<u64>,
    pub is_cut: bool,
}

/// The input for one pass of the link's planner: at most one extract from each lane, and the lanes' status.
#[derive(Default)]
pub(super) struct Round {
    pub extracts: Vec<(GroupId, Bytes)>,
    pub failures: Vec<SupplyError>,
    /// The groups that have, or may have, more entries than their extracts.
    pub unfinished: Vec<GroupId>,
    pub new: Vec<GroupId>,
    pub dissolved: Vec<GroupId>,
    /// A poll has begun and ended since the entries of the last round were fetched.
    pub is_fresh: bool,
    /// Accounts for the memory of the extracts that were read from the spool, and of the batches made from all
    /// extracts.
    _reservation: Option<Reservation>,
}

struct Queue {
    lanes: SortedMap<GroupId, Lane>,
    /// No group of the source with this id or a higher one has had a lane.
    next_group: GroupId,
    freshness: Freshness,
    spool: Option<Arc<Spool>>,
    /// How many times extracts have been spooled. Each new extract is tagged with this number.
    turn: u64,
    /// The outcome of the last poll, until the link takes it.
    outcome: Option<Result<(), LinkError>>,
    /// The link's last attempt ended for lack of memory or disk space (`LinkError::Delayed`).
    is_held: bool,
    reservation: Reservation,
}

#[derive(Default)]
struct Lane {
    /// The index after which the lane's entries begin.
    base: u64,
    /// The index of the last entry that the link has planned into batches.
    planned: u64,
    end: LogPlace,
    anchor: Option<Anchor>,
    extracts: VecDeque<Extract>,
    failure: Option<SupplyError>,
    /// The last poll has reached the end of the group's log, under a confirmed leadership.
    is_finished: bool,
    is_dissolved: bool,
}

struct Extract {
    /// `Queue::turn` when the extract was added. Extracts with the same value cover about the same period of time.
    turn: u64,
    last_index: u64,
    content: Content,
}

#[derive(Clone)]
enum Content {
    Memory(Bytes),
    Spooled { position: u64, len: usize },
}

impl Backlog {
    pub fn new(site: &Site) -> Self {
        Self { site: site.clone(), queue: Mutex::new(Queue::new(site)), polled: Notify::new(), planned: Notify::new() }
    }

    pub fn clear(&self) {
        *self.queue.lock() = Queue::new(&self.site);
    }

    /// The target size of one poll: the node's budget, divided among the groups that it leads.
    pub fn poll_bytes_max(&self) -> usize {
        let control = &self.site.control;
        control.supply.budget_bytes() / control.replicas.led_groups().len().max(1)
    }

    /// Aligns the lanes with the planner's tracks: marks entries as planned, drops the lanes of closed tracks, and
    /// resets any lane that does not contain its track's position.
    pub fn follow(&self, state: &PairState) {
        if state.tracks.is_empty() || state.halt.is_some() {
            return self.clear();
        }
        let queue = &mut *self.queue.lock();
        queue.lanes.retain(|group, _| *group >= state.next_group || state.tracks.iter().any(|(own, _)| own == group));
        queue.next_group = queue.next_group.max(state.next_group);
        for (group, track) in &state.tracks {
            let index = track.place.index;
            let anchor = state.anchor(*group);
            match queue.lanes.get_mut(group).filter(|lane| (lane.base..=lane.end.index).contains(&index)) {
                Some(lane) => lane.planned = index,
                None => {
                    let lane = Lane { base: index, planned: index, end: track.place, anchor, ..Lane::default() };
                    queue.lanes.insert(*group, lane);
                }
            }
        }
        self.planned.notify_waiters();
    }

    /// Drops the entries that the link has planned. § Call it only when all of its batches are logged.
    pub fn release(&self) {
        let queue = &mut *self.queue.lock();
        for lane in queue.lanes.values_mut() {
            assert!(lane.base <= lane.planned, "a lane would claim entries that it has dropped");
            lane.base = lane.planned;
            lane.extracts.drain(..lane.planned_count());
        }
        if queue.first_position().is_none() {
            queue.spool = None;
        }
        queue.record_memory();
    }

    pub fn set_held(&self, is_held: bool) {
        self.queue.lock().is_held = is_held;
    }

    /// See [`Freshness::complete_at`].
    pub fn complete_at(&self, state: &PairState) -> Option<Timestamp> {
        self.queue.lock().freshness.complete_at(state)
    }

    /// Each lane's newest anchor. No fetched entry or copy depends on a later entry of that group.
    pub fn anchors(&self) -> Vec<(GroupId, Anchor)> {
        self.queue.lock().lanes.iter().filter_map(|(group, lane)| Some((*group, lane.anchor?))).collect()
    }

    pub fn note_anchor(&self, group: GroupId, anchor: Option<Anchor>) {
        self.queue.lock().lanes.entry(group).and_modify(|lane| lane.anchor = lane.anchor.max(anchor));
    }

    /// The log position at which the next poll begins, for each lane that `asks` selects. The argument of `asks` is
    /// whether the lane has unplanned entries.
    pub fn cursors(&self, asks: &dyn Fn(bool) -> bool) -> Vec<(GroupId, LogPlace)> {
        let lanes = &self.queue.lock().lanes;
        let asked = lanes.iter().filter(|(_, lane)| !lane.is_dissolved && asks(lane.has_unplanned()));
        asked.map(|(group, lane)| (*group, lane.end)).collect()
    }

    pub fn fail(&self, error: LinkError) {
        self.queue.lock().outcome = Some(Err(error));
        self.polled.notify_one();
    }

    pub fn add(&self, poll: Poll) {
        let queue = &mut *self.queue.lock();
        for (group, lane) in &mut queue.lanes {
            (lane.is_finished, lane.is_dissolved) = (false, *group < poll.next_group && !poll.groups.contains(group));
        }
        for (group, after, fetched) in poll.pieces {
            // The lane may have been reset during the poll.
            let Some(lane) = queue.lanes.get_mut(&group).filter(|lane| lane.end == after) else { continue };
            lane.failure = fetched.as_ref().err().copied();
            if let Some(fetched) = fetched.ok().filter(|_| !poll.is_full || !lane.has_unplanned()) {
                fetched.commit_index.into_iter().for_each(|index| queue.freshness.note(group, index, poll.asked_at));
                lane.add(fetched, queue.turn);
            }
        }
        if !queue.lanes.is_empty() {
            let new = poll.groups.into_iter().filter(|group| *group >= queue.next_group);
            queue.lanes.extend(new.map(|group| (group, Lane::default())));
            queue.next_group = queue.next_group.max(poll.next_group);
        }
        queue.outcome = Some(Ok(()));
        queue.record_memory();
        self.polled.notify_one();
    }

    /// Frees memory by spooling the unplanned extracts, if they total `bytes_max` or more and the link does not plan
    /// them promptly. Returns false if spooling was needed but not possible.
    pub async fn spool_if_full(&self, bytes_max: usize) -> bool {
        let has_capacity = || {
            let unplanned = self.queue.lock().unplanned_in_memory();
            unplanned.iter().map(|(.., bytes)| bytes.len()).sum::<usize>() < bytes_max.max(SPOOLED_BYTES_MIN)
        };
        if !has_capacity() && self.queue.lock().spool.is_none() {
            let _ = tokio::time::timeout(POLL_INTERVAL, self.planned.notified()).await;
        }
        has_capacity() || self.spool_unplanned().await.is_some()
    }

    /// § The spool leaves as much of the disk free as it takes itself, since its entries will be logged on that disk
    /// too. While the link lacks memory or disk space (`is_held`), the spool is also limited to `standby-log-bytes`,
    /// like the source's own log. Once the source has purged the next entries, a new copy can end the wait.
    async fn spool_unplanned(&self) -> Option<()> {
        let directory = self.site.directory.clone();
        let free_bytes_min = self.site.free_bytes_min;
        let (spool, extracts, bytes_max) = {
            let queue = self.queue.lock();
            queue.lanes.values().all(|lane| lane.extracts.len() < EXTRACT_COUNT_MAX).then_some(())?;
            let spool = queue.spool.clone().unwrap_or_else(|| Arc::new(Spool::new(directory.clone(), free_bytes_min)));
            (spool, queue.unplanned_in_memory(), if queue.is_held { self.site.log_bytes } else { u64::MAX })
        };
        let write = move || {
            let figures = spool.figures();
            let mut written = Vec::new();
            let free_bytes = platform::free_disk_bytes(&directory).ok()?.saturating_sub(free_bytes_min);
            (figures.written_bytes - figures.read_bytes < bytes_max.min(free_bytes)).then_some(())?;
            for (group, last_index, bytes) in extracts {
                written.push((group, last_index, spool.figures().written_bytes, bytes.clone()));
                spool.write(&bytes).ok()?;
            }
            Some((spool, written))
        };
        let (spool, written) = blocking(write).await.ok()??;
        let queue = &mut *self.queue.lock();
        for (group, last_index, position, bytes) in written {
            // The link may have dropped the extract meanwhile.
            let extracts = queue.lanes.get_mut(&group).into_iter().flat_map(|lane| lane.extracts.iter_mut().rev());
            let mut in_memory = extracts.take_while(|extract| extract.last_index >= last_index);
            if let Some(extract) = in_memory.find(|extract| extract.is(&bytes)) {
                extract.content = Content::Spooled { position, len: bytes.len() };
            }
        }
        queue.spool = Some(spool);
        queue.turn += 1;
        queue.record_memory();
        Some(())
    }

    /// Waits until there are entries to plan, or a poll has ended. `waits` is the planner's result for the last round;
    /// lanes that are named there do not count as having entries to plan.
    pub async fn next_round(&self, state: &PairState, waits: &[Wait]) -> Result<Round, LinkError> {
        self.follow(state);
        let (mut round, extracts, spool) = loop {
            let taken = self.queue.lock().take(state, waits)?;
            match taken {
                Some(taken) => break taken,
                None => self.polled.notified().await,
            }
        };
        let mut reservation = Reservation::new(self.site.control.replicas.ledger(), Part::Transfers);
        for (group, content) in extracts {
            let bytes = match (content, spool.clone()) {
                (Content::Memory(bytes), _) => bytes,
                (Content::Spooled { position, len }, spool) => {
                    let (spool, first_position) = spool.expect("the spool lives as long as its extracts");
                    if is_large(len, self.poll_bytes_max())
                        && !reservation.try_resize(reservation.bytes() + 2 * len as u64)
                    {
                        return Err(Delay::Memory.into());
                    }
                    let read = move || {
                        spool.release(first_position);
                        let mut bytes = vec![0; len];
                        spool.read_at(position, &mut bytes).map(|()| Bytes::from(bytes))
                    };
                    let bytes = blocking(read).await.flatten().map_err(LinkError::Spool)?;
                    reservation.record(reservation.settled_bytes() + len as u64);
                    bytes
                }
            };
            reservation.record(reservation.settled_bytes() + bytes.len() as u64);
            round.extracts.push((group, behind(&bytes, state.track(group).place.index)));
        }
        Ok(Round { _reservation: Some(reservation), ..round })
    }
}

/// A round without its extracts, those extracts, and the spool with the first position that is still needed.
type Taken = (Round, Vec<(GroupId, Content)>, Option<(Arc<Spool>, u64)>);

impl Queue {
    fn new(site: &Site) -> Self {
        Self {
            lanes: SortedMap::default(),
            next_group: GroupId::default(),
            freshness: Freshness::default(),
            spool: None,
            turn: 0,
            outcome: None,
            is_held: false,
            reservation: Reservation::new(site.control.replicas.ledger(), Part::Transfers),
        }
    }

    /// Takes the next round, or returns `None` if there is nothing new. A failed poll is reported only after all
    /// entries that can be planned.
    fn take(&mut self, state: &PairState, waits: &[Wait]) -> Result<Option<Taken>, LinkError> {
        let may_advance = |group: GroupId| group < state.next_group && waits.iter().all(|wait| wait.group != group);
        // Lanes advance together. If the source evicts keys, one group's evictions may free the memory for another
        // group's writes, so they must be applied at about the same time.
        let ready = self.lanes.iter().filter(|(group, _)| may_advance(**group));
        let turn = ready.filter_map(|(_, lane)| Some(lane.next()?.turn)).min();
        let is_fresh = self.outcome.take_if(|outcome| outcome.is_ok() || turn.is_none()).transpose()?.is_some();
        if turn.is_none() && !is_fresh {
            return Ok(None);
        }
        let mut round = Round { is_fresh, ..Round::default() };
        let mut extracts = Vec::new();
        for (&group, lane) in &self.lanes {
            if group >= state.next_group {
                round.new.push(group);
                continue;
            }
            let next = lane.next().filter(|next| next.turn <= turn.unwrap_or(u64::MAX));
            extracts.extend(next.map(|next| (group, next.content.clone())));
            let has_more = next.map_or(lane.planned, |next| next.last_index) < lane.end.index;
            round.unfinished.extend((has_more || !(lane.is_finished || lane.is_dissolved)).then_some(group));
            round.dissolved.extend((lane.is_dissolved && !lane.has_unplanned()).then_some(group));
            // Apply the fetched entries before `Purged` triggers a new copy, in case that copy never arrives.
            let is_due =
                |failure: &SupplyError| *failure != SupplyError::Purged || !lane.has_unplanned() || self.is_held;
            round.failures.extend(lane.failure.filter(|failure| is_due(failure) && !lane.is_dissolved));
        }
        Ok(Some((round, extracts, self.spool.clone().zip(self.first_position()))))
    }

    fn first_position(&self) -> Option<u64> {
        self.lanes.values().filter_map(|lane| lane.extracts.iter().find_map(Extract::position)).min()
    }

    /// The unplanned extracts that are in memory, each with its group and last index. Each lane's extracts are in log
    /// order.
    fn unplanned_in_memory(&self) -> Vec<(GroupId, u64, Bytes)> {
        let mut found = Vec::new();
        for (group, lane) in &self.lanes {
            let unplanned = lane.extracts.iter().rev().take_while(|extract| extract.last_index > lane.planned);
            found.extend(
                unplanned.map_while(|extract| Some((*group, extract.last_index, extract.in_memory()?.clone()))),
            );
        }
        found.reverse();
        found
    }

    fn record_memory(&mut self) {
        let bytes_of = |lane: &Lane| {
            // The extracts in memory are at both ends, and the many in between are spooled.
            let first = lane.extracts.iter().map_while(Extract::in_memory);
            let last = lane.extracts.range(first.clone().count()..).rev().map_while(Extract::in_memory);
            lane.extracts.capacity() * size_of::<Extract>() + first.chain(last).map(Bytes::len).sum::<usize>()
        };
        self.reservation.record(self.lanes.values().map(bytes_of).sum::<usize>() as u64);
    }
}

impl Lane {
    fn has_unplanned(&self) -> bool {
        self.planned < self.end.index
    }

    fn planned_count(&self) -> usize {
        self.extracts.partition_point(|extract| extract.last_index <= self.planned)
    }

    fn next(&self) -> Option<&Extract> {
        self.extracts.get(self.planned_count())
    }

    /// Adds fetched entries to the lane. If they are small, and the last extract is unplanned and in memory, they are
    /// appended to that extract, so that they share a batch.
    fn add(&mut self, Fetched { mut bytes, end, anchor, commit_index, is_cut }: Fetched, turn: u64) {
        (self.anchor, self.is_finished) = (self.anchor.max(anchor), commit_index.is_some() && !is_cut);
        if bytes.is_empty() {
            return;
        }
        let planned = self.planned;
        let is_small = bytes.len() <= JOINED_BYTES_MAX;
        let waits = |last: &mut Extract| is_small && last.last_index > planned && last.in_memory().is_some();
        if let Some(Extract { content: Content::Memory(first), .. }) = self.extracts.pop_back_if(waits) {
            let mut joined = Vec::from(first);
            joined.append(&mut bytes);
            bytes = joined;
        }
        self.extracts.push_back(Extract { turn, last_index: end.index, content: Content::Memory(bytes.into()) });
        self.end = end;
    }
}

impl Extract {
    fn in_memory(&self) -> Option<&Bytes> {
        if let Content::Memory(bytes) = &self.content { Some(bytes) } else { None }
    }

    fn position(&self) -> Option<u64> {
        if let Content::Spooled { position, .. } = self.content { Some(position) } else { None }
    }

    /// Whether `bytes` is the same memory as this extract's content, and not merely equal to it.
    fn is(&self, bytes: &Bytes) -> bool {
        self.in_memory().is_some_and(|own| std::ptr::eq(&own[..], &bytes[..]))
    }
}

/// The extract's entries after `index`.
fn behind(extract: &Bytes, index: u64) -> Bytes {
    let mut rest = &extract[..];
    loop {
        let start = extract.len() - rest.len();
        if ExtractedEntry::take(&mut rest).is_none_or(|entry| entry.place.index > index) {
            return extract.slice(start..);
        }
    }
}
