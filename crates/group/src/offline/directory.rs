//! One data directory after the first reading of its log, and the ways in which it can supply a group.

use std::collections::BTreeMap;
use std::io;
use std::ops::ControlFlow;
use std::path::{Path, PathBuf};

use kvorum_command::{OpCode, Outline};
use kvorum_protocol::slot::Slot;
use kvorum_raft::log::{
    LogKey, RealDisk, Record, Salvaged, StoredSegment, may_lack_acknowledged, read_durable_lsn, salvage,
};
use kvorum_raft::{Entry, LOG_DIRECTORY, LogId, Membership, NodeFile, batch, named};
use kvorum_runtime::clock::{Moment, Timestamp};
use kvorum_runtime::collections::SortedMap;
use kvorum_topology::{GroupId, MoveId, Topology};
use openraft::EntryPayload;

use crate::MoveOp;
use crate::offline::chains::{Chain, Chains};
use crate::offline::end::RecoveryEnd;
use crate::offline::files::{StoredSnapshot, open_segments, open_snapshots};

/// How many damaged places of one log are named.
const DAMAGE_COUNT_MAX: usize = 8;

pub struct Directory {
    pub path: PathBuf,
    /// The topology in the node file, if that file can be read.
    pub topology: Option<Topology>,
    pub segments: Vec<StoredSegment>,
    pub snapshots: Vec<StoredSnapshot>,
    pub logs: SortedMap<LogKey, Chains>,
    /// The meta group's entries. They are kept because they are few and are needed before the second reading.
    pub meta_entries: BTreeMap<LogId, Entry>,
    /// Those after the time to be recovered, in the order of the log.
    pub late_adoptions: Vec<Adoption>,
    pub damage: Vec<String>,
}

/// The entry in which a group receives the last of a slot's data.
pub struct Adoption {
    pub group: GroupId,
    pub log_id: LogId,
    pub slot: Slot,
    pub id: MoveId,
}

/// A snapshot, a chain from the group's first entry, or a snapshot and a chain that continues it.
#[derive(Clone, Copy)]
pub struct Source<'a> {
    pub directory: &'a Directory,
    pub snapshot: Option<&'a StoredSnapshot>,
    pub chain: Option<&'a Chain>,
}

impl Directory {
    /// Leaves out the files that were retired before `since`.
    pub fn read(path: &Path, since: Timestamp, end: &RecoveryEnd) -> io::Result<Self> {
        path.read_dir().map_err(|error| named(path, &error))?;
        NodeFile::check_version(path)?;
        // Read the durable LSN before opening the segments, because a running node keeps raising it.
        let durable_lsn = read_durable_lsn(&RealDisk, &path.join(LOG_DIRECTORY)).unwrap_or(0);
        let snapshots = open_snapshots(path, since)?;
        let segments = open_segments(path, since)?;
        if snapshots.is_empty() && segments.is_empty() {
            return Err(named(path, &io::Error::other("it has no log and no snapshot; name a node's data directory")));
        }
        let topology = NodeFile::read(path).ok().flatten().and_then(|record| match record.membership {
            Membership::Member { topology, .. } => Some(*topology),
            Membership::Empty | Membership::Planned(_) => None,
        });
        let path = path.to_owned();
        let (logs, meta_entries, late_adoptions, damage) = Default::default();
        let mut directory =
            Self { path, topology, segments: Vec::new(), snapshots, logs, meta_entries, late_adoptions, damage };
        if segments.is_empty() {
            directory.damage.push(format!("the log is missing from {}", directory.path.display()));
        }
        if may_lack_acknowledged(&directory.path.join(LOG_DIRECTORY), &segments) {
            let path = directory.path.display();
            directory.damage.push(format!("an end of the log of {path} is unreadable, and may have been acknowledged"));
        }
        let _ = salvage(&segments, durable_lsn, |found| {
            directory.note(found, end);
            ControlFlow::<()>::Continue(())
        });
        Ok(Self { segments, ..directory })
    }

    pub fn groups(&self) -> impl Iterator<Item = GroupId> {
        self.logs.keys().chain(self.snapshots.iter().map(|snapshot| &snapshot.key)).map(|(group, _)| *group)
    }

    pub fn chains_of(&self, group: GroupId) -> impl Iterator<Item = (LogKey, &Chain)> {
        let logs = self.logs.iter().filter(move |(key, _)| key.0 == group);
        logs.flat_map(|(key, chains)| chains.all.iter().map(|chain| (*key, chain)))
    }

    pub fn sources_of(&self, group: GroupId) -> Vec<Source<'_>> {
        let snapshots = || self.snapshots.iter().filter(|snapshot| snapshot.key.0 == group);
        let source = |snapshot, chain| Source { directory: self, snapshot, chain };
        let mut sources: Vec<_> = snapshots().map(|snapshot| source(Some(snapshot), None)).collect();
        for (key, chain) in self.chains_of(group) {
            let bases = snapshots().filter(|snapshot| snapshot.key == key).map(Some).chain([None]);
            let continued = bases.map(|base| source(base, Some(chain)));
            sources.extend(continued.filter(|source| chain.can_resume_at(source.first_index())));
        }
        sources
    }

    fn note(&mut self, found: Salvaged<'_>, end: &RecoveryEnd) {
        let until = end.time;
        match found {
            Salvaged::Entry { key, entry, segment } => {
                let chains = self.logs.entry(key).or_default();
                let moment = until.and_then(|_| moment_of(&entry));
                let late_ms = until.zip(moment).map_or(0, |(until, moment)| moment.wall().as_ms() - until.as_ms());
                // § If `until` is the millisecond before a flush, recover all entries before the flush. Otherwise no
                // value of `until` would bring back the writes acknowledged in the flush's own millisecond.
                let is_left_out = end.leaves_out(key.0, entry.log_id.index);
                if let Some(moment) = moment.filter(|_| !is_left_out && late_ms <= 0) {
                    chains.note_timely(moment.offset);
                }
                if !is_left_out && late_ms == 1 && key.0 != GroupId::META && flush_stamp_of(&entry).is_some() {
                    chains.move_end_here();
                } else if is_left_out || late_ms > 1 {
                    chains.fix_end();
                }
                chains.append(entry.log_id, segment, is_left_out || late_ms > 0);
                if key.0 == GroupId::META {
                    self.meta_entries.insert(entry.log_id, entry);
                } else if late_ms > 0 && !is_left_out {
                    self.late_adoptions.extend(adoptions_in(key.0, &entry));
                }
            }
            Salvaged::Record(key, Record::Truncate { from, last }) => {
                let chains = self.logs.entry(key).or_default();
                chains.truncate(from);
                chains.note_last(last);
            }
            Salvaged::Record(key, Record::Last(last)) => self.logs.entry(key).or_default().note_last(Some(last)),
            Salvaged::Record(key, Record::Purge(purged)) => self.logs.entry(key).or_default().note_purge(purged),
            // § Drop a removed replica, or its old data would be taken for the group's latest.
            Salvaged::Record(key, Record::Remove) if until.is_none() => {
                self.logs.remove(&key);
                self.snapshots.retain(|snapshot| snapshot.key != key);
            }
            Salvaged::Record(..) => (),
            Salvaged::Gap { path, offset } => {
                self.logs.values_mut().for_each(Chains::interrupt);
                if self.damage.len() < DAMAGE_COUNT_MAX {
                    self.damage.push(format!("the log is damaged or cut off at byte {offset} of {}", path.display()));
                }
            }
        }
    }
}

impl Source<'_> {
    /// The index of the first entry to be applied.
    pub fn first_index(&self) -> u64 {
        self.snapshot.map_or(0, |snapshot| snapshot.index.saturating_add(1))
    }

    /// The index after the last entry to be applied.
    pub fn end(&self) -> u64 {
        self.chain.map_or(self.first_index(), Chain::end)
    }

    /// Whether the loaded snapshot, which ends with `applied`, is the one that its name and the chain expect.
    pub fn fits(&self, applied: Option<LogId>) -> bool {
        applied.map_or(0, |applied| applied.index + 1) == self.first_index()
            && !applied.zip(self.chain).is_some_and(|(applied, chain)| chain.contradicts(applied))
    }
}

/// The wall time of a data group's entry, if the entry has a flush or SWAPDB.
pub fn flush_stamp_of(entry: &Entry) -> Option<Timestamp> {
    let EntryPayload::Normal(batch) = &entry.payload else { return None };
    let (header, ops) = batch::decode(batch).ok()?;
    Outline::all(&ops).any(Outline::is_flush_or_swap).then_some(header.calibration.offset.to_wall(header.stamp))
}

fn adoptions_in(group: GroupId, entry: &Entry) -> Vec<Adoption> {
    let EntryPayload::Normal(batch) = &entry.payload else { return Vec::new() };
    let Ok((_, ops)) = batch::decode(batch) else { return Vec::new() };
    let adoption = |op: Outline<'_>| {
        let MoveOp::Adopt { id, .. } = postcard::from_bytes(op.words().next()?).ok()? else { return None };
        Some(Adoption { group, log_id: entry.log_id, slot: op.header.key_slot.slot(), id })
    };
    Outline::all(&ops).filter(|op| op.header.code == OpCode::MOVE).filter_map(adoption).collect()
}

fn moment_of(entry: &Entry) -> Option<Moment> {
    match &entry.payload {
        EntryPayload::Normal(batch) => batch::decode(batch)
            .ok()
            .map(|(header, _)| Moment { clock: header.stamp, offset: header.calibration.offset }),
        EntryPayload::Blank | EntryPayload::Membership(_) => None,
    }
}
