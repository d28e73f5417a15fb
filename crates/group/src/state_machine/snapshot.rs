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

use kvorum_command::op::{ARGUMENT_BYTES_MAX, KEY_BYTES_MAX};
use kvorum_keyspace::{Bucket, ReadAhead, SlotState, SnapshotCapture};
use kvorum_protocol::slot::{KeySlot, Slot};
use kvorum_raft::log::{Disk, GroupLog, entries_of};
use kvorum_raft::snapshot::{
    BLOCK_BYTES_MAX, GroupSnapshot, PublishError, ReceivedFile, SnapshotFile, SnapshotFiles, SnapshotReader,
    SnapshotTurns, SnapshotWriter, wait_for_more,
};
use kvorum_raft::{
    Entry, JOIN_OR_SALVAGE, LogId, SnapshotMeta, StoredMembership, TypeConfig, blocking, blocking_interleaved,
    blocking_on_new_thread, interleave, is_full, pause, rest, run_unpaused,
};
use kvorum_runtime::clock::{Calibration, Timestamp};
use kvorum_runtime::ledger::{Part, Reservation, TransferReservation};
use kvorum_runtime::planted::{self, Bug};
use kvorum_runtime::platform;
use kvorum_topology::CodecError;
use openraft::storage::RaftSnapshotBuilder;
use serde::{Deserialize, Serialize};

use crate::state_machine::apply::{apply_entry, extra_ops_max};
use crate::state_machine::apply_memory::Thread;
use crate::state_machine::catch_up::{Load, STEP_BYTES};
use crate::state_machine::following::FollowState;
use crate::state_machine::group_state::{Applied, GroupState};
use crate::state_machine::pause::LoggedPause;
use crate::state_machine::proposers::Proposers;
use crate::state_machine::slots::SlotTable;
use crate::state_machine::stall::LoadedFile;
use crate::state_machine::tracks::PairTrailer;

/// Writing a snapshot is throttled to a quarter of a core. A group's replicas may write theirs at the same time, which
/// would delay clients on nodes that share cores or have only one. § There is no throttling while the log is full,
/// since nothing else bounds its growth during the snapshot.
const WORK_AT_ONCE: Duration = Duration::from_millis(1);
const REST_FACTOR: u32 = 3;
/// How often a resting snapshot checks whether the old values that writers save for it are piling up, which ends the
/// rest.
const REST_AT_ONCE: Duration = Duration::from_millis(10);

/// A load frees the buffer of a larger block at once.
const KEPT_BLOCK_BYTES_MAX: usize = 4 << 20;

/// § Every record must fit in a block. Otherwise every replica would stop when it took a snapshot.
const _: () = assert!(ARGUMENT_BYTES_MAX + KEY_BYTES_MAX + 1024 * 1024 < BLOCK_BYTES_MAX as usize);

/// § Group-wide state, captured at S between two entries, and replayed from S without skipping.
#[derive(Debug, Clone, Serialize, Deserialize)]
pub struct Head {
    pub last_log_id: Option<LogId>,
    membership: StoredMembership,
    pub stamp: Timestamp,
    founded: bool,
    slots: SlotTable,
    /// Encoded behind the other fields, and only if the group has ever followed.
    #[serde(skip)]
    following: FollowState,
    /// Encoded behind `following`. It is empty below feature level 8.
    #[serde(skip)]
    proposers: Proposers,
    /// Encoded together with `proposers`.
    #[serde(skip)]
    calibration: Calibration,
    /// Encoded behind `calibration`, and only while a pause lasts. That needs feature level 9.
    #[serde(skip)]
    pause: Option<LoggedPause>,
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
            proposers: state.proposers.lock().clone(),
            calibration: state.calibration.load(),
            pause: state.pause.at(state.stamp()),
        }
    }

    /// The stamp by the wall clock.
    pub fn wall_time(&self) -> Timestamp {
        self.calibration.offset.to_wall(self.stamp)
    }

    pub(super) fn restore(self, state: &GroupState) {
        let newest_index = newest_bucket(state).max(self.last_log_id.map_or(0, |last| last.index));
        state.outcomes.note_snapshot(newest_index);
        state.reporter.note_snapshot(self.last_log_id, newest_index);
        state.calibration.store(self.calibration);
        state.restore_stamp(self.stamp);
        let missing = self.following.pair.missing_slots();
        state.update_following(|following| *following = self.following);
        *state.proposers.lock() = self.proposers;
        state.pause.set(self.pause);
        state.update_applied(|applied| {
            applied.log_id = self.last_log_id;
            applied.membership = self.membership;
            applied.founded = self.founded;
        });
        // § Set ownership last, so that reads are refused until everything else is in place.
        for slot in Slot::all() {
            let owned = self.slots.owns(slot);
            if missing.contains(slot) {
                state.keyspace.hide(slot);
            } else {
                state.keyspace.set_state(slot, if owned { SlotState::Owned } else { SlotState::Absent });
            }
        }
        state.update_slots(|slots| *slots = self.slots);
        state.note_slots();
    }

    pub(super) fn encode(&self) -> io::Result<Vec<u8>> {
        let FollowState { version, cursors, pair, .. } = &self.following;
        let encoded = match (*version, cursors.generation + pair.generation) {
            // A calibration comes with an entry of level 8, which also adds a proposer.
            _ if !self.proposers.is_empty() || self.pause.is_some() => {
                let level_8 = (&self.proposers, &pair.provable_groups, self.calibration);
                let head = (self, &self.following, cursors, &**pair, &pair.trailer, level_8);
                match self.pause {
                    Some(pause) => postcard::to_vec(&(head, pause)),
                    None => postcard::to_vec(&head),
                }
            }
            (0, _) => postcard::to_vec(self),
            (_, 0) => postcard::to_vec(&(self, &self.following)),
            _ if pair.trailer == PairTrailer::default() => postcard::to_vec(&(self, &self.following, cursors, &**pair)),
            (_, _) => postcard::to_vec(&(self, &self.following, cursors, &**pair, &pair.trailer)),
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

    pub(super) fn decode(block: &[u8]) -> Result<Self, CodecError> {
        let (mut head, mut rest): (Self, _) = postcard::take_from_bytes(block)?;
        if !rest.is_empty() {
            (head.following, rest) = postcard::take_from_bytes(rest)?;
        }
        if !rest.is_empty() {
            ((head.following.cursors, *Arc::make_mut(&mut head.following.pair)), rest) =
                postcard::take_from_bytes(rest)?;
        }
        if !rest.is_empty() {
            (Arc::make_mut(&mut head.following.pair).trailer, rest) = postcard::take_from_bytes(rest)?;
        }
        if !rest.is_empty() {
            ((head.proposers, Arc::make_mut(&mut head.following.pair).provable_groups, head.calibration), rest) =
                postcard::take_from_bytes(rest)?;
        }
        if !rest.is_empty() {
            head.pause = Some(postcard::from_bytes(rest)?);
        }
        Ok(head)
    }

    pub fn meta(&self) -> SnapshotMeta {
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
    pub async fn open(
        disk: Arc<dyn Disk>,
        directory: PathBuf,
        turns: SnapshotTurns,
        state: &Arc<GroupState>,
        log: &GroupLog,
    ) -> io::Result<Self> {
        let mut files = SnapshotFiles::open(disk, directory)?;
        if let Some(path) = files.newest() {
            let reader = SnapshotReader::open(files.disk(), &path)?;
            state
                .begin_load(LoadedFile { bytes: reader.unread_bytes(), last_index: log.snapshot_index().unwrap_or(0) });
            load_within_memory(reader, state, || async {}).await?;
            let Applied { log_id, membership, .. } = state.applied();
            files.adopt(SnapshotMeta { last_log_id: log_id, last_membership: membership }, path)?;
        }
        log.check_covered(state.applied_id(), files.directory())?;
        apply_through_buckets(state, log, files.directory()).await?;
        state.snapshot_threshold.note_snapshot(files.current().map_or(0, |current| current.snapshot.len));
        Ok(Self { files, turns: turns.with_threshold(state.snapshot_threshold.clone()) })
    }

    pub fn files(&self) -> SnapshotFiles {
        self.files.clone()
    }

    pub fn current(&self) -> Option<GroupSnapshot> {
        self.files.current()
    }

    #[cfg(test)]
    pub fn directory(&self) -> &Path {
        self.files.directory()
    }

    pub fn builder(&self, state: Arc<GroupState>, log: GroupLog) -> GroupSnapshotBuilder {
        let files = self.files.clone();
        let turns = self.turns.clone();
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
        let mut received = ReceivedFile::new(&self.files, &received)?;
        // § First make the log's truncation durable. openraft has removed a deposed leader's entries, and a crash must
        // not leave them beside the snapshot. A replica with both would start with other entries than it has applied,
        // or not start at all.
        log.flush().await?;
        if let Some(published) = received.publish(meta).await? {
            let bytes = published.snapshot.len;
            state.begin_load(LoadedFile { bytes, last_index: meta.last_log_id.map_or(0, |last| last.index) });
            replace_state(state, move || received.reader()).await?;
            state.snapshot_threshold.note_snapshot(bytes);
            tracing::info!(group = %state.id, bytes, "installed a snapshot");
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

/// Frees the data before a snapshot is loaded, or the replica would need twice its memory.
pub(super) async fn drop_keys(state: &Arc<GroupState>) -> io::Result<()> {
    // § A pass that ends before the pages are back must not take them for lasting overhead. A cache's leader would
    // evict as much as this replica has dropped.
    let _transfer = TransferReservation::new(&state.apply_memory.ledger, 0, 0);
    let cleared = state.clone();
    blocking(move || {
        cleared.keyspace.clear_for_import();
        cleared.keyspace.reclaim(usize::MAX);
    })
    .await?;
    // This thread owns the freed pages, so it collects them.
    platform::collect_empty_pages();
    Ok(())
}

/// Drops the replica's data and loads a snapshot in its place.
async fn replace_state(
    state: &Arc<GroupState>,
    open: impl FnOnce() -> io::Result<SnapshotReader> + Send + 'static,
) -> io::Result<()> {
    drop_keys(state).await?;
    let loaded = state.clone();
    let load_it = async move {
        platform::release_free_memory();
        load_within_memory(open()?, &loaded, pause).await
    };
    blocking_on_new_thread(load_it).await?
}

/// § Applies the log up to the newest entry that any bucket reflects, before the replica reports its applied index.
/// Those entries are committed, and were in the log on disk before the snapshot was published.
async fn apply_through_buckets(state: &Arc<GroupState>, log: &GroupLog, directory: &Path) -> io::Result<()> {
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
        for entry in &entries {
            apply_within_memory(state, entry).await?;
        }
    }
}

async fn apply_within_memory(state: &Arc<GroupState>, entry: &Entry) -> io::Result<()> {
    state.apply_memory.await_sweep(Thread::Loader).await?;
    let _claim = state.await_memory_to_apply(entry, extra_ops_max(state, entry), Thread::Loader).await?;
    apply_entry(state, entry).map(drop)
}

/// The index of the last entry that any bucket reflects.
pub fn newest_bucket(state: &GroupState) -> u64 {
    KeySlot::all().map(|key_slot| state.keyspace.read(key_slot, Bucket::position).index).max().unwrap_or(0)
}

/// Loads a snapshot into an empty state that belongs to no running replica.
pub fn restore_offline(reader: SnapshotReader, state: &Arc<GroupState>) -> io::Result<()> {
    run_unpaused(load_within_memory(reader, state, || async {}))
}

/// Loads a snapshot into the empty `state`, on a thread that may block.
async fn load_within_memory<F: Future>(
    mut reader: SnapshotReader,
    state: &Arc<GroupState>,
    pause: fn() -> F,
) -> io::Result<()> {
    let head = load_buckets(&mut reader, state, pause).await?;
    let mut last = head.last_log_id.map(|last| last.index);
    state.note_level(reader.level());
    head.restore(state);
    state.note_loaded();
    while reader.next_part()? {
        while let Some(entries) = next_entries(&mut reader, &mut last)? {
            for entry in entries {
                state.note_restored(entry.log_id.index);
                apply_within_memory(state, &entry).await?;
            }
        }
    }
    Ok(())
}

/// `pause` lets a simulation run other tasks, which then meet a keyspace that is partly loaded.
async fn load_buckets<F: Future>(
    reader: &mut SnapshotReader,
    state: &GroupState,
    pause: fn() -> F,
) -> io::Result<Head> {
    let head = Head::read(reader)?;
    let mut block = Vec::new();
    let mut block_count = 0_u64;
    let mut step_end = STEP_BYTES;
    // The ledger would take these keys for overhead until they count as data.
    let mut bytes = 0;
    let mut reservation = Reservation::new(&state.apply_memory.ledger, Part::Transfers);
    state.note_load(Load { stamp: head.stamp, bytes, unloaded_bytes: reader.unread_bytes() });
    while reader.next(&mut block)? {
        if bytes >= step_end {
            let unloaded_bytes = (bytes as f64 * reader.unread_ratio()) as u64;
            reservation.record(bytes);
            state.await_turn_to_load(Load { stamp: head.stamp, bytes, unloaded_bytes }).await?;
            step_end = bytes + STEP_BYTES;
        }
        let _claim = state.await_memory_to_load(block.len(), Thread::Loader).await?;
        bytes += state.keyspace.import_counted(&block).map_err(|error| reader.damaged(&error.to_string()))?;
        if block.len() > KEPT_BLOCK_BYTES_MAX {
            block = Vec::new();
        }
        block_count += 1;
        if block_count.is_power_of_two() {
            pause().await;
        }
    }
    Ok(head)
}

/// The next block of the entries that came with a snapshot. `last` is the index of the entry before them.
fn next_entries(reader: &mut SnapshotReader, last: &mut Option<u64>) -> io::Result<Option<Vec<Entry>>> {
    let mut block = Vec::new();
    let mut entries = Vec::new();
    if !reader.next(&mut block)? {
        return Ok(None);
    }
    for entry in entries_of(&block) {
        let entry = entry.map_err(|_| reader.damaged("an entry does not decode"))?;
        if last.replace(entry.log_id.index) != entry.log_id.index.checked_sub(1) {
            return Err(reader.damaged("its entries do not follow each other"));
        }
        entries.push(entry);
    }
    Ok(Some(entries))
}

/// Imports a snapshot's buckets, and reads its entries without applying them.
#[cfg(fuzzing)]
pub(crate) fn load(disk: &dyn Disk, path: &Path, keyspace: &kvorum_keyspace::Keyspace) -> io::Result<()> {
    let mut reader = SnapshotReader::open(disk, path)?;
    let mut block = Vec::new();
    let mut last = Head::read(&mut reader)?.last_log_id.map(|last| last.index);
    while reader.next(&mut block)? {
        keyspace.import(&block).map_err(|error| reader.damaged(&error.to_string()))?;
    }
    while reader.next_part()? {
        while next_entries(&mut reader, &mut last)?.is_some() {}
    }
    Ok(())
}

#[cfg(fuzzing)]
pub(crate) fn empty_head() -> Vec<u8> {
    let last_log_id = None;
    let membership = StoredMembership::default();
    let slots = SlotTable::default();
    let head = Head {
        last_log_id,
        membership,
        stamp: Timestamp(0),
        founded: true,
        slots,
        following: FollowState::default(),
        proposers: Proposers::default(),
        calibration: Calibration::default(),
        pause: None,
    };
    postcard::to_vec(&head).expect("a head encodes")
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
        let head = self.head.clone();
        let state = self.state.clone();
        let files = self.files.clone();
        let target = path.to_owned();
        let meta = self.head.meta();
        let wanted = move || files.newer_than(&meta).is_none();
        let log_bytes = || if found_no_space { 0 } else { self.log.bytes() };
        let turn = self.turns.take(log_bytes, &wanted).await;
        let files = self.files.clone();
        let log = self.log.clone();
        let turns = self.turns.clone();
        let may_rest = move || !turns.is_full(log.bytes_since_snapshot());
        blocking_interleaved(async move {
            // Blocking work continues even if its caller is dropped, so the work itself holds the turn.
            let _turn = turn;
            files.prepare()?;
            write(files.disk(), &head, &state, &target, wanted, may_rest).await.map_err(|error| files.explain(error))
        })
        .await?
    }

    /// Returns `None` if another program has deleted the file.
    async fn try_build(&self) -> io::Result<Option<GroupSnapshot>> {
        let started = Instant::now();
        let meta = self.head.meta();
        let path = self.files.temporary();
        // § Retry when the disk is full, because an error would stop the node. The state captured at S may be written
        // at any later time, since its log is kept until then.
        let mut found_no_space = false;
        while let Err(error) = self.write(&path, found_no_space).await {
            if error.kind() == io::ErrorKind::Interrupted {
                match self.files.disk().remove(&path) {
                    Err(error) if error.kind() == io::ErrorKind::NotFound => (),
                    removed => removed?,
                }
                continue;
            } else if !is_full(&error) {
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
            return Ok(Some(newer));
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
                Ok(Some(snapshot))
            }
            Err(PublishError::Older(newer)) => Ok(Some(*newer)),
            Err(PublishError::Deleted) => Ok(None),
            Err(PublishError::Io(error)) => Err(error),
        }
    }
}

impl RaftSnapshotBuilder<TypeConfig> for GroupSnapshotBuilder {
    type SnapshotData = SnapshotFile;

    async fn build_snapshot(&mut self) -> io::Result<GroupSnapshot> {
        loop {
            if let Some(snapshot) = self.try_build().await? {
                return Ok(snapshot);
            }
        }
    }
}

async fn begin_capture(state: &GroupState) -> SnapshotCapture<'_> {
    loop {
        if let Some(capture) = state.try_begin_capture() {
            return capture;
        }
        rest(REST_AT_ONCE);
        pause().await;
    }
}

/// Writes and fsyncs the file; stops half-way when it is not wanted any more. `Interrupted` if apply needs the values
/// that it holds; see `copies.rs`.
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
    let mut piece = Vec::new();
    let mut began = Instant::now();
    let mut saved = Reservation::new(&state.apply_memory.ledger, Part::Transfers);
    let mut capture = begin_capture(state).await;
    let mut ahead = ReadAhead::default();
    while let Some(export) = ahead.next_of(&mut capture) {
        let mut export = export.with_string_parts();
        if !wanted() {
            return Ok(());
        }
        let worked = began.elapsed();
        if worked >= WORK_AT_ONCE {
            // A busy node nearly always writes a snapshot, and its capacity cannot fall while a transfer holds a
            // reservation.
            saved.record(if capture.is_urgent() { capture.kept_bytes() } else { 0 });
            let mut left = worked * REST_FACTOR;
            while !left.is_zero() && may_rest() && !capture.is_urgent() {
                rest(left.min(REST_AT_ONCE));
                left = left.saturating_sub(REST_AT_ONCE);
            }
            began = Instant::now();
        }
        while export.encode_into(&mut piece) {
            if state.apply_memory.copies.is_overdue() {
                return Err(io::ErrorKind::Interrupted.into());
            }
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
