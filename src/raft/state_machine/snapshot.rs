//! Snapshots of a data group: without fork, copy or pause.
//!
//! The keyspace is captured bucket by bucket (`keyspace/transfer/capture.rs`) and encoded outside the locks. So a
//! bucket may be newer than the snapshot's index S, and replay skips by position.
//!
//! Blocks (see `raft/snapshot/io.rs`): the postcard [`Head`], then the pieces of `keyspace::BucketExport`. A received
//! file has further parts, which hold the entries after S. Such a snapshot ends with the last of those entries, and no
//! bucket is newer than that.

use std::io;
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::sync::atomic::Ordering;
use std::time::{Duration, Instant};

use openraft::storage::RaftSnapshotBuilder;
use serde::{Deserialize, Serialize};

use crate::clock::Timestamp;
use crate::keyspace::{Bucket, Keyspace, SlotState};
use crate::planted::{self, Bug};
use crate::platform;
use crate::raft::blocking::{
    blocking, blocking_interleaved, blocking_on_new_thread, interleave, pause, rest, run_unpaused,
};
use crate::raft::disk::{JOIN_OR_SALVAGE, is_full};
use crate::raft::log::{Disk, GroupLog, entries_of};
use crate::raft::snapshot::{
    GroupSnapshot, PublishError, SnapshotFile, SnapshotFiles, SnapshotReader, SnapshotTurns, SnapshotWriter,
    wait_for_more,
};
use crate::raft::state_machine::apply::apply_entry;
use crate::raft::state_machine::following::FollowState;
use crate::raft::state_machine::group_state::{Applied, GroupState};
use crate::raft::state_machine::slots::SlotTable;
use crate::raft::types::{Entry, LogId, SnapshotMeta, StoredMembership, TypeConfig};
use crate::slot::{KeySlot, Slot};

/// Writing a snapshot is throttled to a quarter of a core. A group's replicas may write theirs at the same time, which
/// would delay clients on nodes that share cores or have only one. § There is no throttling while the log is full,
/// since nothing else bounds its growth during the snapshot.
const WORK_AT_ONCE: Duration = Duration::from_millis(1);
const REST_FACTOR: u32 = 3;
/// How often a resting snapshot checks whether the old values that writers save for it are piling up, which ends the
/// rest.
const REST_AT_ONCE: Duration = Duration::from_millis(10);

/// § Group-wide state, captured at S between two entries, and replayed from S without skipping.
#[derive(Debug, Clone, Serialize, Deserialize)]
pub struct Head {
    pub last_log_id: Option<LogId>,
    membership: StoredMembership,
    pub stamp: Timestamp,
    founded: bool,
    slots: SlotTable,
    /// Encoded behind the other fields, and only if the group has ever followed, which needs feature level 3.
    #[serde(skip)]
    following: FollowState,
}

impl Head {
    pub(super) fn capture(state: &GroupState) -> Self {
        let applied = state.applied();
        Self {
            last_log_id: applied.log_id,
            membership: applied.membership,
            stamp: state.stamp(),
            founded: applied.founded,
            slots: state.read_slots(SlotTable::clone),
            following: state.following.lock().clone(),
        }
    }

    fn restore(self, state: &GroupState) {
        state.outcomes.note_snapshot(newest_bucket(state).max(self.last_log_id.map_or(0, |last| last.index)));
        state.restore_stamp(self.stamp);
        state.update_following(|following| *following = self.following);
        state.update_applied(|applied| {
            applied.log_id = self.last_log_id;
            applied.membership = self.membership;
            applied.founded = self.founded;
        });
        // § Set ownership last, so that reads are refused until everything else is in place.
        for slot in Slot::all() {
            let owned = self.slots.owns(slot);
            state.keyspace.set_state(slot, if owned { SlotState::Owned } else { SlotState::Absent });
        }
        state.update_slots(|slots| *slots = self.slots);
        state.note_slots();
    }

    pub(super) fn encode(&self) -> io::Result<Vec<u8>> {
        let encoded = match self.following.version {
            0 => postcard::to_stdvec(self),
            _ => postcard::to_stdvec(&(self, &self.following)),
        };
        encoded.map_err(io::Error::other)
    }

    pub fn read(reader: &mut SnapshotReader) -> io::Result<Self> {
        let mut block = Vec::new();
        if !reader.next(&mut block)? {
            return Err(reader.damaged("it has no header"));
        }
        Self::decode(&block).map_err(|_| reader.damaged("its header does not decode"))
    }

    fn decode(block: &[u8]) -> postcard::Result<Self> {
        let (head, rest) = postcard::take_from_bytes(block)?;
        Ok(if rest.is_empty() { head } else { Self { following: postcard::from_bytes(rest)?, ..head } })
    }

    pub(super) fn meta(&self) -> SnapshotMeta {
        SnapshotMeta { last_log_id: self.last_log_id, last_membership: self.membership.clone() }
    }
}

/// A replica's snapshot files. Restores the replica's state from them.
#[derive(Debug)]
pub struct SnapshotStore {
    files: SnapshotFiles,
    turns: SnapshotTurns,
}

impl SnapshotStore {
    /// Loads the newest snapshot into the empty `state`, if there is one. An error if `log` does not continue it.
    pub fn open(
        disk: Arc<dyn Disk>,
        directory: PathBuf,
        turns: SnapshotTurns,
        state: &GroupState,
        log: &GroupLog,
    ) -> io::Result<Self> {
        let mut files = SnapshotFiles::open(disk, directory)?;
        if let Some(path) = files.newest() {
            load(files.disk(), &path, &state.keyspace)?.restore(state)?;
            let Applied { log_id, membership, .. } = state.applied();
            files.adopt(SnapshotMeta { last_log_id: log_id, last_membership: membership }, path)?;
        }
        log.check_covered(state.applied_id(), files.directory())?;
        apply_through_buckets(state, log, files.directory())?;
        state.snapshot_threshold.note_snapshot(files.current().map_or(0, |current| current.snapshot.len));
        Ok(Self { files, turns: turns.with_threshold(state.snapshot_threshold.clone()) })
    }

    pub fn current(&self) -> Option<GroupSnapshot> {
        self.files.current()
    }

    #[cfg(test)]
    pub fn directory(&self) -> &Path {
        self.files.directory()
    }

    pub fn builder(&self, state: Arc<GroupState>, log: GroupLog) -> GroupSnapshotBuilder {
        let (files, turns) = (self.files.clone(), self.turns.clone());
        GroupSnapshotBuilder { head: Head::capture(&state), state, log, files, turns }
    }

    /// Installs a received snapshot, which the transport has read to its end. Afterwards `applied_state` matches
    /// `meta`.
    ///
    /// § Installing cancels a running build, whose buckets are about to be replaced. The new snapshot is published
    /// first, so that the build sees it and gives way.
    pub async fn install(
        &self,
        state: &Arc<GroupState>,
        log: &GroupLog,
        meta: &SnapshotMeta,
        received: SnapshotFile,
    ) -> io::Result<()> {
        // § First make the log's truncation durable. openraft has removed a deposed leader's entries, and a crash must
        // not leave them beside the snapshot. A replica with both would start with other entries than it has applied,
        // or not start at all.
        log.flush().await?;
        match self.files.publish(meta.clone(), &received.path).await {
            Ok(snapshot) => {
                let (bytes, files) = (snapshot.snapshot.len, self.files.clone());
                replace_state(state, move || SnapshotReader::open(files.disk(), &snapshot.snapshot.path)).await?;
                state.snapshot_threshold.note_snapshot(bytes);
                tracing::info!(group = %state.id, bytes, "installed a snapshot");
            }
            Err(PublishError::Older(_)) => (),
            Err(PublishError::Io(error)) => return Err(error),
        }
        if let Some(log_id) = meta.last_log_id {
            log.snapshot_saved(log_id);
            // § Sync before the snapshot is acknowledged. After a power failure, this record may be the only sign that
            // the replica had entries; see `power_loss::held`.
            log.flush().await?;
        }
        Ok(())
    }
}

/// Drops the replica's data and loads a snapshot in its place.
pub(super) async fn replace_state(
    state: &Arc<GroupState>,
    open: impl FnOnce() -> io::Result<SnapshotReader> + Send + 'static,
) -> io::Result<()> {
    let (cleared, loaded) = (state.clone(), state.clone());
    // Free the old data first, or the replica would need twice its memory. This thread owns the freed pages, so it
    // collects them.
    blocking(move || {
        cleared.keyspace.clear_for_import();
        cleared.keyspace.reclaim(usize::MAX);
    })
    .await?;
    platform::collect_empty_pages();
    let load_it = async move {
        platform::release_free_memory();
        load_from(open()?, &loaded.keyspace, pause).await?.restore(&loaded)
    };
    blocking_on_new_thread(load_it).await?
}

/// § Applies the log up to the newest entry that any bucket reflects, before the replica reports its applied index.
/// Those entries are committed, and were in the log on disk before the snapshot was published.
fn apply_through_buckets(state: &GroupState, log: &GroupLog, directory: &Path) -> io::Result<()> {
    let newest = newest_bucket(state);
    loop {
        let applied = state.applied_id().map(|applied| applied.index);
        if applied.unwrap_or(0) >= newest {
            return Ok(());
        }
        let next = applied.map_or(0, |applied| applied + 1);
        let entries = log.read_entries(next, newest + 1)?;
        if entries.is_empty() {
            let text = format!(
                "the snapshot in {} has data of entries up to {newest}, and the log ends before {next}: restore the log, or, {JOIN_OR_SALVAGE}",
                directory.display()
            );
            return Err(io::Error::new(io::ErrorKind::NotFound, text));
        }
        entries.iter().try_for_each(|entry| apply_entry(state, entry).map(drop))?;
    }
}

/// The index of the last entry that any bucket reflects.
pub fn newest_bucket(state: &GroupState) -> u64 {
    KeySlot::all().map(|key_slot| state.keyspace.read(key_slot, Bucket::position).index).max().unwrap_or(0)
}

/// A snapshot whose buckets are loaded.
pub(in crate::raft) struct Loaded {
    head: Head,
    /// Positioned at the end of the file's first part.
    reader: SnapshotReader,
}

impl Loaded {
    /// Restores the group-wide state, and applies the entries that came with the snapshot.
    fn restore(self, state: &GroupState) -> io::Result<()> {
        state.note_level(self.reader.level());
        self.head.clone().restore(state);
        self.read_entries(|entry| {
            state.note_restored(entry.log_id.index);
            apply_entry(state, entry).map(drop)
        })
    }

    pub(in crate::raft) fn read_entries(mut self, mut take: impl FnMut(&Entry) -> io::Result<()>) -> io::Result<()> {
        let (mut block, mut last) = (Vec::new(), self.head.last_log_id.map(|last| last.index));
        while self.reader.next_part()? {
            while self.reader.next(&mut block)? {
                for entry in entries_of(&block) {
                    let entry = entry.map_err(|_| self.reader.damaged("an entry does not decode"))?;
                    if last.replace(entry.log_id.index) != entry.log_id.index.checked_sub(1) {
                        return Err(self.reader.damaged("its entries do not follow each other"));
                    }
                    take(&entry)?;
                }
            }
        }
        Ok(())
    }
}

pub(in crate::raft) fn load(disk: &dyn Disk, path: &Path, keyspace: &Keyspace) -> io::Result<Loaded> {
    run_unpaused(load_from(SnapshotReader::open(disk, path)?, keyspace, || async {}))
}

/// Loads a snapshot into an empty state that belongs to no running replica.
pub fn restore_offline(reader: SnapshotReader, state: &GroupState) -> io::Result<()> {
    run_unpaused(load_from(reader, &state.keyspace, || async {}))?.restore(state)
}

/// `pause` lets a simulation run other tasks, which then meet a keyspace that is partly loaded.
async fn load_from<F: Future>(mut reader: SnapshotReader, keyspace: &Keyspace, pause: fn() -> F) -> io::Result<Loaded> {
    let (head, mut block, mut block_count) = (Head::read(&mut reader)?, Vec::new(), 0_u64);
    while reader.next(&mut block)? {
        keyspace.import(&block).map_err(|error| reader.damaged(&error.to_string()))?;
        block_count += 1;
        if block_count.is_power_of_two() {
            pause().await;
        }
    }
    Ok(Loaded { head, reader })
}

#[cfg(fuzzing)]
pub(in crate::raft) fn empty_head() -> Vec<u8> {
    let (last_log_id, membership, slots) = (None, StoredMembership::default(), SlotTable::default());
    let head =
        Head { last_log_id, membership, stamp: Timestamp(0), founded: true, slots, following: FollowState::default() };
    postcard::to_stdvec(&head).expect("a head encodes")
}

#[derive(Debug)]
pub struct GroupSnapshotBuilder {
    head: Head,
    state: Arc<GroupState>,
    log: GroupLog,
    files: SnapshotFiles,
    turns: SnapshotTurns,
}

impl GroupSnapshotBuilder {
    /// Writes the file during a snapshot turn. The turn covers only the write, so that a snapshot that waits for disk
    /// space does not hold up a smaller snapshot. § A snapshot that has run out of space waits for its turn however
    /// full the log is. Otherwise snapshots that would fit one after the other could run side by side and fail for
    /// ever.
    async fn write(&self, path: &Path, found_no_space: bool) -> io::Result<()> {
        let (head, state, files) = (self.head.clone(), self.state.clone(), self.files.clone());
        let (target, meta) = (path.to_owned(), self.head.meta());
        let wanted = move || files.newer_than(&meta).is_none();
        let log_bytes = || if found_no_space { 0 } else { self.log.bytes() };
        let turn = self.turns.take(log_bytes, &wanted).await;
        let (files, log, turns) = (self.files.clone(), self.log.clone(), self.turns.clone());
        let may_rest = move || !turns.is_full(log.bytes_since_snapshot());
        blocking_interleaved(async move {
            // Blocking work continues even if its caller is dropped, so the work itself holds the turn.
            let _turn = turn;
            write(files.disk(), &head, &state, &target, wanted, may_rest).await
        })
        .await?
    }
}

impl RaftSnapshotBuilder<TypeConfig> for GroupSnapshotBuilder {
    type SnapshotData = SnapshotFile;

    async fn build_snapshot(&mut self) -> io::Result<GroupSnapshot> {
        let started = Instant::now();
        let meta = self.head.meta();
        let path = self.files.temporary();
        // § Retry when the disk is full, because an error would stop the node. The state captured at S may be written
        // at any later time, since its log is kept until then.
        let mut found_no_space = false;
        while let Err(error) = self.write(&path, found_no_space).await {
            if !is_full(&error) {
                return Err(error);
            }
            found_no_space = true;
            wait_for_more(&self.files, &path, || self.files.newer_than(&meta).is_none()).await;
            if self.files.newer_than(&meta).is_some() {
                break;
            }
        }
        if let Some(newer) = self.files.newer_than(&meta) {
            let _ = self.files.disk().remove(&path);
            return Ok(newer);
        }
        // § Buckets may hold ops past S: the log must be durable through the highest of them, in every fsync mode, or a
        // power loss could leave a snapshot ahead of the log it continues. All of those ops were appended before this
        // flush.
        if !planted::is(Bug::SnapshotAheadOfLog) {
            self.log.flush().await?;
        }
        match self.files.publish(meta, &path).await {
            Ok(snapshot) => {
                self.state.snapshot_threshold.note_snapshot(snapshot.snapshot.len);
                if let Some(log_id) = snapshot.meta.last_log_id {
                    self.log.snapshot_saved(log_id);
                }
                self.state.metrics.snapshots.increment(1);
                let seconds = started.elapsed().as_secs_f64();
                tracing::info!(group = %self.state.id, bytes = snapshot.snapshot.len, seconds, "wrote a snapshot");
                Ok(snapshot)
            }
            Err(PublishError::Older(newer)) => Ok(*newer),
            Err(PublishError::Io(error)) => Err(error),
        }
    }
}

/// Writes and fsyncs the file; stops half-way when it is not wanted any more.
async fn write(
    disk: &dyn Disk,
    head: &Head,
    state: &GroupState,
    path: &Path,
    wanted: impl Fn() -> bool,
    may_rest: impl Fn() -> bool,
) -> io::Result<()> {
    let mut writer = SnapshotWriter::create(disk, path)?;
    writer.block(&head.encode()?)?;
    let (mut piece, mut began) = (Vec::new(), Instant::now());
    let mut capture = state.keyspace.begin_snapshot();
    while let Some(export) = capture.next() {
        let mut export = export.at_level(state.level.load(Ordering::Relaxed));
        if !wanted() {
            return Ok(());
        }
        let worked = began.elapsed();
        if worked >= WORK_AT_ONCE {
            let mut left = worked * REST_FACTOR;
            while !left.is_zero() && may_rest() && !capture.is_urgent() {
                rest(left.min(REST_AT_ONCE));
                left = left.saturating_sub(REST_AT_ONCE);
            }
            began = Instant::now();
        }
        while export.encode_into(&mut piece) {
            writer.block(&piece)?;
            piece.clear();
        }
        interleave().await;
    }
    writer.finish(state.level.load(Ordering::Relaxed)).map(|_| ())
}

#[cfg(test)]
#[path = "snapshot_tests.rs"]
mod tests;
