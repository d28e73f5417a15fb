//! Chooses the best usable copy of a data group, and replays it with the code that replicas use.

use std::cmp::Reverse;
use std::io;
use std::ops::{ControlFlow, Range};
use std::sync::Arc;

use kvorum_keyspace::{HashSecret, Keyspace};
use kvorum_raft::log::{Salvaged, salvage};
use kvorum_raft::{Entry, LogId, named};
use kvorum_runtime::clock::Timestamp;
use kvorum_runtime::collections::SortedMap;
use kvorum_runtime::ledger::POLL_INTERVAL;
use kvorum_runtime::random;
use kvorum_topology::{GroupId, ReplicaId};

use crate::offline::chains::Chain;
use crate::offline::directory::{Directory, Source, flush_stamp_of};
use crate::offline::end::RecoveryEnd;
use crate::{GroupState, Head, Sweep, apply_entry, newest_bucket, restore_offline};

pub struct Replay<'a> {
    pub source: Source<'a>,
    pub state: Arc<GroupState>,
    /// The stamp of the last flush or SWAPDB that was replayed.
    pub flushed_at: Option<Timestamp>,
    /// The indexes of the entries that are still to be applied.
    left: Range<u64>,
}

/// What each replay starts with.
#[derive(Clone, Copy)]
pub(super) struct Blank<'a> {
    pub secret: HashSecret,
    pub sweep: Option<&'a Arc<Sweep>>,
}

pub struct Choice<'a> {
    pub group: GroupId,
    pub replay: Option<Replay<'a>>,
    /// Why there is no copy, or why the copy lacks entries that the directories have.
    pub obstacle: Option<Obstacle>,
}

#[derive(Debug, thiserror::Error)]
pub enum Obstacle {
    #[error(transparent)]
    Snapshot(#[from] io::Error),
    #[error("a snapshot or some entries of its log are missing")]
    Gap,
    #[error("its data begins after that time, at about {}", .0.to_rfc3339())]
    TooEarly(Timestamp),
    #[error("these directories have nothing of it from that time; name other nodes' too")]
    Outdated,
    #[error("it had only a part of the data of the Redis that it followed")]
    Following,
}

/// Loads the snapshot of the latest copy that can be used.
///
/// § Copies are compared as in an election, by the ballot and then the index of their last entry, even if that entry is
/// after `end`. A deposed leader's log may be longer up to that time, but only by entries that were never committed.
pub(super) fn choose<'a>(
    group: GroupId,
    directories: &'a [Directory],
    blank: Blank<'_>,
    end: &RecoveryEnd,
) -> Choice<'a> {
    let until = end.time;
    let mut ranked = Vec::new();
    let mut obstacle = None;
    let mut later_stamps = Vec::new();
    for source in directories.iter().flat_map(|directory| directory.sources_of(group)) {
        let has_entry = source.snapshot.is_some_and(|snapshot| end.leaves_out(group, snapshot.index));
        match source.snapshot.map(|snapshot| Head::read(&mut snapshot.reader()?)).transpose() {
            Ok(Some(head)) if has_entry || until.is_some_and(|until| head.wall_time() > until) => {
                later_stamps.push(head.wall_time())
            }
            Ok(head) => {
                let of_snapshot = || Some(LogId::new(head?.last_log_id?.leader_id, source.snapshot?.index));
                ranked.push((source.chain.map(Chain::last).or_else(of_snapshot), source));
            }
            Err(error) => obstacle = Some(error.into()),
        }
    }
    ranked.sort_by_key(|(last, source)| Reverse((*last, source.first_index())));
    let chains = directories.iter().flat_map(|directory| directory.chains_of(group));
    let latest = chains.map(|(_, chain)| chain.last()).max().max(ranked.first().and_then(|(last, _)| *last));
    let mut replay = None;
    for (last, source) in ranked {
        match Replay::begin(group, source, blank, until) {
            Ok(begun) if (last == latest && later_stamps.is_empty()) || begun.passes_time() => {
                return Choice { group, replay: Some(begun), obstacle: None };
            }
            Ok(begun) => {
                replay = Some(begun);
                break;
            }
            Err(error) => obstacle = obstacle.or(Some(error)),
        }
    }
    let too_early = later_stamps.into_iter().min().filter(|_| replay.is_none()).map(Obstacle::TooEarly);
    Choice { group, replay, obstacle: obstacle.or(too_early).or(Some(Obstacle::Gap)) }
}

/// Finishes those replays that come from this directory, in one reading of its log.
pub fn finish_replays<'r, 'a: 'r>(
    directory: &Directory,
    replays: impl Iterator<Item = &'r mut Replay<'a>>,
) -> io::Result<()> {
    let own = replays.filter(|replay| std::ptr::eq(replay.source.directory, directory) && !replay.left.is_empty());
    let mut open: SortedMap<_, _> = own.map(|replay| (replay.state.id, replay)).collect();
    let firsts = open.values().filter_map(|replay| replay.source.chain?.segment_of(replay.left.start));
    let Some(first) = firsts.min() else { return Ok(()) };
    let outcome = salvage(&directory.segments[first..], 0, |found| {
        if let Salvaged::Entry { key: (group, _), entry, .. } = found
            && let Some(replay) = open.get_mut(&group).filter(|replay| replay.next_id() == Some(entry.log_id))
        {
            if let Err(error) = replay.apply(&entry) {
                return ControlFlow::Break(Err(error));
            } else if replay.left.is_empty() {
                open.remove(&group);
            }
        }
        if open.is_empty() { ControlFlow::Break(Ok(())) } else { ControlFlow::Continue(()) }
    });
    let changed =
        || Err(io::Error::other("the log read differently the second time; copy the directory and use the copy"));
    outcome.break_value().unwrap_or_else(changed).map_err(|error| named(&directory.path, &error))
}

impl<'a> Replay<'a> {
    /// Whether the copy goes on beyond the time or the entry at which the recovery ends.
    pub fn passes_time(&self) -> bool {
        self.source.chain.is_some_and(Chain::passes_time)
    }

    /// Goes on beyond the end of the recovery, through this entry. Does nothing if the copy lacks the entry.
    pub fn advance_through(&mut self, log_id: LogId) -> io::Result<()> {
        if self.source.chain.and_then(|chain| chain.id_at(log_id.index)) == Some(log_id) {
            self.left.end = log_id.index + 1;
        }
        finish_replays(self.source.directory, [self].into_iter())
    }

    fn begin(group: GroupId, source: Source<'a>, blank: Blank<'_>, until: Option<Timestamp>) -> Result<Self, Obstacle> {
        let state = GroupState::new(group, ReplicaId::default(), random::draw_u64(), Keyspace::new(blank.secret), None);
        let replay =
            Self { source, state: Arc::new(state), flushed_at: None, left: source.first_index()..source.end() };
        blank.sweep.into_iter().for_each(|sweep| sweep.join(&replay.state));
        let (state, Some(snapshot)) = (&replay.state, source.snapshot) else { return Ok(replay) };
        restore_offline(snapshot.reader()?, state)?;
        // § A snapshot's buckets were captured at different times. They are consistent only once the replay has passed
        // the newest.
        let is_ahead = newest_bucket(state) >= source.end();
        match until {
            Some(until) if state.moment().wall() > until || (is_ahead && replay.passes_time()) => {
                Err(Obstacle::TooEarly(state.moment().wall().max(until)))
            }
            None if is_ahead && replay.passes_time() => Err(Obstacle::TooEarly(state.moment().wall())),
            _ if is_ahead || !source.fits(state.applied_id()) => Err(Obstacle::Gap),
            _ => Ok(replay),
        }
    }

    fn next_id(&self) -> Option<LogId> {
        self.source.chain?.id_at(self.left.start)
    }

    fn apply(&mut self, entry: &Entry) -> io::Result<()> {
        while self.state.apply_memory.is_ahead_of_sweep() {
            std::thread::sleep(POLL_INTERVAL);
        }
        apply_entry(&self.state, entry)?;
        self.state.keyspace.reclaim(usize::MAX);
        self.left.start += 1;
        self.flushed_at = flush_stamp_of(entry).or(self.flushed_at);
        Ok(())
    }
}
