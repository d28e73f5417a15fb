//! Opening the node's log, handing out its replicas' logs, closing it.

use std::collections::BTreeMap;
use std::fs::File;
use std::io;
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::thread::JoinHandle;

use kvorum_runtime::collections::{CollectTree, SortedMap};
use kvorum_runtime::planted::{self, Bug};
use kvorum_topology::{GroupId, ReplicaId};
use parking_lot::Mutex;
use rustix::fs::FlockOperation;
use rustix::io::Errno;
use tokio::sync::watch;

use crate::disk::{create_directory, private_file, sync_directory};
use crate::log::apply_marks::ApplyMarks;
use crate::log::disk::{Disk, RealDisk};
use crate::log::disk_state::Room;
use crate::log::error::LogError;
use crate::log::format::{LogKey, Record, StartMark};
use crate::log::marks::{Mark, Marks, OldContents};
use crate::log::queue::{Item, Queue};
use crate::log::recover::{DroppedTail, Replayed, replay};
use crate::log::segments::{Segments, first_lsn};
use crate::log::spares::is_spare;
use crate::log::starts::{Starts, Suspicion};
use crate::log::store::{Backing, GroupLog};
use crate::log::tail::Tail;
use crate::log::writer::Writer;
use crate::log::{doubt, durable_lsn, failed_sync, floors, in_place, long_write, starts};
use crate::types::LogId;

const LOCK_FILE: &str = "lock";
/// The files that describe the segments beside them.
const SMALL_FILES: [&str; 9] = [
    durable_lsn::FILE,
    failed_sync::FILE,
    long_write::FILE,
    doubt::MARKER_FILE,
    doubt::CUT_FILE,
    floors::FILE,
    floors::NEW_FILE,
    starts::FILE,
    starts::NEW_FILE,
];
/// The most entries that an idle replica drops from memory at a time, since its next append waits for the same lock.
const RELEASED_AT_ONCE: usize = 4096;

/// When batches reach the disk.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Fsync {
    /// Before they are acknowledged.
    Always,
    /// Within about a second.
    EverySec,
    /// Whenever the kernel chooses. Votes, truncations and memberships are still synced.
    No,
}

/// Segments allowed beyond the log's size limit: the current one, and the oldest, of which only the end is needed.
const SEGMENTS_SPARE: u64 = 2;

/// Entries that keep old segments from being deleted.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Pin {
    pub group: GroupId,
    pub replica: ReplicaId,
    /// The highest index among those entries.
    pub index: u64,
    pub purged: Option<u64>,
    /// The last entry that a snapshot covers.
    pub snapshot: Option<u64>,
}

#[derive(Debug, Clone, Copy)]
pub struct LogOptions {
    pub fsync: Fsync,
    /// A segment is full at this size; its last batch may exceed it.
    pub segment_bytes: u64,
    /// § Accepts whatever a power loss may have lost, which clears `power_loss_suspected` from this start on.
    /// It also ends a doubt or a suspicion, and lifts all floors.
    pub accept_loss: bool,
    /// About how many bytes of entries stay in memory, for all replicas together. Older entries are read back when a
    /// follower or a restart needs them.
    pub memory_bytes: u64,
}

/// What recovery found when the log was opened.
#[derive(Debug, Clone, Default)]
pub struct Recovered {
    /// The replicas that have a log here, each with the last entry in its log or snapshot.
    pub replicas: BTreeMap<(GroupId, ReplicaId), Option<LogId>>,
    pub dropped_tail: Option<DroppedTail>,
    /// § True if entries that these replicas acknowledged may be missing. That is the case when the log acknowledged
    /// entries before syncing them, and either a sync failed or the machine rebooted without a clean stop. The flag
    /// stays set at every later start until the loss is accepted.
    pub power_loss_suspected: bool,
    /// § This start or an earlier one has cut an end off the log that may have been acknowledged. No replica may run
    /// before [`NodeLog::end_doubt`].
    pub is_in_doubt: bool,
    /// § The files may be an older copy of this node's. Like a doubt, this keeps the replicas from running.
    pub suspicion: Option<Suspicion>,
    /// The last process closed the log before it ended.
    pub stopped_cleanly: bool,
}

impl Recovered {
    /// Whether the node has to ask the other voters what it may lack (`bootstrap/damaged_tail/`).
    pub fn needs_inquiry(&self) -> bool {
        self.is_in_doubt || self.suspicion.is_some()
    }
}

struct Closer {
    queue: Arc<Queue>,
    thread: Mutex<Option<JoinHandle<()>>>,
    /// Held for as long as the log is open.
    _lock: Option<LogLock>,
}

pub type Tails = SortedMap<LogKey, Arc<Mutex<Tail>>>;

/// Cheap to clone; all clones are the same log.
#[derive(Clone)]
pub struct NodeLog {
    disk: Arc<dyn Disk>,
    directory: Arc<Path>,
    tails: Arc<Mutex<Tails>>,
    /// The logs that exist only in memory. The writer never sees them.
    tails_in_memory: Arc<Mutex<Tails>>,
    old_contents: OldContents,
    disk_state: Arc<Room>,
    segment_bytes: u64,
    queue: Arc<Queue>,
    failed: watch::Receiver<Option<Arc<LogError>>>,
    closer: Arc<Closer>,
    apply_marks: Option<Arc<ApplyMarks>>,
    starts: Starts,
}

impl NodeLog {
    /// Whether the directory contains any log segment.
    pub fn is_in(directory: &Path) -> io::Result<bool> {
        match RealDisk.list(directory) {
            Ok(files) => Ok(files.iter().any(|path| first_lsn(path).is_some())),
            Err(error) if error.kind() == io::ErrorKind::NotFound => Ok(false),
            Err(error) => Err(error),
        }
    }

    /// Keeps other processes from opening the log while the returned file is open.
    pub fn lock(directory: &Path) -> Result<LogLock, LogError> {
        create_directory(directory).map_err(|error| LogError::io("create", directory, error))?;
        lock(directory)
    }

    /// Deletes the files of a log that is locked and not open. The directory stays, since it may be a mount point.
    pub fn erase(directory: &Path) -> io::Result<()> {
        let is_own = |path: &Path| {
            first_lsn(path).is_some() || is_spare(path) || SMALL_FILES.iter().any(|name| path.ends_with(name))
        };
        RealDisk.list(directory)?.iter().filter(|path| is_own(path)).try_for_each(std::fs::remove_file)?;
        sync_directory(directory)
    }

    /// Creates the directory if needed, takes its lock, recovers, starts the writer. Blocks.
    pub fn open(directory: &Path, options: LogOptions) -> Result<(Self, Recovered), LogError> {
        let lock = Self::lock(directory)?;
        if let Err(error) = in_place::prepare(directory) {
            tracing::warn!(%error, "the log may be copied on write, and then cannot store votes on a full disk");
        }
        let (mut log, recovered) = Self::open_on(Arc::new(RealDisk), directory, options, boot_id(), Some(lock))?;
        log.apply_marks = ApplyMarks::open(directory, &recovered).map(Arc::new);
        Ok((log, recovered))
    }

    /// Like `open`, with the disk and the boot id as parameters so that tests can choose them.
    pub(super) fn open_on(
        disk: Arc<dyn Disk>,
        directory: &Path,
        options: LogOptions,
        boot_id: Vec<u8>,
        lock: Option<LogLock>,
    ) -> Result<(Self, Recovered), LogError> {
        let (log, recovered, writer) = Self::recover(disk, directory, options, boot_id, lock)?;
        let thread = std::thread::Builder::new().name("kvorum-log".to_owned()).spawn(move || writer.run());
        let thread = thread.map_err(|error| LogError::io("start a thread for", directory, error))?;
        *log.closer.thread.lock() = Some(thread);
        Ok((log, recovered))
    }

    /// Recovers the log and builds its writer, without starting the writer's thread.
    pub(super) fn recover(
        disk: Arc<dyn Disk>,
        directory: &Path,
        options: LogOptions,
        boot_id: Vec<u8>,
        lock: Option<LogLock>,
    ) -> Result<(Self, Recovered, Writer), LogError> {
        let failed = |error| LogError::io("look for the mark of a failed sync in", directory, error);
        let sync_failed = failed_sync::is_marked(&*disk, directory).map_err(failed)?;
        let replayed = replay(&*disk, directory, options.memory_bytes, &boot_id)?;
        let Replayed { mut tails, end, dropped, start, clean } = replayed;
        let cut_short =
            start.is_some_and(|last| last.loss_suspected || !(last.synced || clean || last.is_of_boot(&boot_id)));
        let read = Starts::read(disk.clone(), directory);
        let (starts, suspicion) = read.map_err(|error| LogError::io("read", &directory.join(starts::FILE), error))?;
        if options.accept_loss {
            starts.accept_all();
            let accepted = floors::write(&*disk, directory, &[]).and_then(|()| doubt::clear(&*disk, directory));
            accepted.map_err(|error| LogError::io("remove the marks of a damaged tail from", directory, error))?;
        }
        let is_in_doubt = doubt::is_marked(&*disk, directory)?;
        let power_loss_suspected = !options.accept_loss && (cut_short || sync_failed);
        let recovered = Recovered {
            replicas: tails.iter().map(|(key, tail)| (*key, tail.last().max(tail.snapshot))).collect_tree(),
            dropped_tail: dropped,
            power_loss_suspected,
            is_in_doubt,
            suspicion: suspicion.filter(|_| !options.accept_loss),
            stopped_cleanly: clean,
        };
        if planted::is(Bug::RestartForgetsVote) {
            tails.values_mut().for_each(|tail| tail.vote = None);
        }
        let marks: Marks = tails.iter().map(|(key, tail)| (*key, mark(tail))).collect();
        let stored = floors::read(&*disk, directory);
        for (key, floor) in stored.map_err(|error| LogError::io("read", &directory.join(floors::FILE), error))? {
            let tail = tails.entry(key).or_default();
            tail.floor.set(Some(floor).filter(|floor| Some(*floor) > tail.last()));
        }
        let tails: Tails = tails.into_iter().map(|(key, tail)| (key, Arc::new(Mutex::new(tail)))).collect();
        let tails = Arc::new(Mutex::new(tails));
        let synced = options.fsync == Fsync::Always;
        let start = StartMark { synced, loss_suspected: power_loss_suspected, is_reused: false, boot_id };
        let segments = Segments::new(disk.clone(), directory, options, start, end)?;
        let old_contents = segments.old_contents();
        let disk_state = segments.disk_state();
        let queue = Arc::new(Queue::new());
        let (failed, failure) = watch::channel(None);
        let writer = Writer::new(segments, options.fsync, queue.clone(), tails.clone(), failed, marks)?;
        // § The marker is removed only now, after the new segment has recorded that no loss is suspected.
        if sync_failed && !power_loss_suspected {
            let failed = |error| LogError::io("remove the mark of a failed sync from", directory, error);
            failed_sync::clear(&*disk, directory).map_err(failed)?;
        }
        let closer = Closer { queue: queue.clone(), thread: Mutex::default(), _lock: lock };
        let log = Self {
            disk,
            directory: directory.into(),
            tails,
            tails_in_memory: Arc::default(),
            old_contents,
            disk_state,
            segment_bytes: options.segment_bytes,
            queue,
            failed: failure,
            closer: Arc::new(closer),
            apply_marks: None,
            starts,
        };
        Ok((log, recovered, writer))
    }

    /// Keeps up to `bytes` of unneeded segments, to be written over.
    pub fn reuse_segments(&self, bytes: u64) {
        self.disk_state.set_reusable_bytes(bytes);
    }

    /// The log of one replica; empty unless it was written before.
    pub fn group(&self, group: GroupId, replica: ReplicaId) -> GroupLog {
        let key = (group, replica);
        let tail = self.tails.lock().entry(key).or_default().clone();
        self.log_on_disk(key, tail)
    }

    /// The logs of all replicas that are on disk.
    pub fn logs_on_disk(&self) -> Vec<GroupLog> {
        self.tails.lock().iter().map(|(key, tail)| self.log_on_disk(*key, tail.clone())).collect()
    }

    pub(super) fn place(&self) -> (Arc<dyn Disk>, PathBuf) {
        (self.disk.clone(), self.directory.to_path_buf())
    }

    fn log_on_disk(&self, key: LogKey, tail: Arc<Mutex<Tail>>) -> GroupLog {
        GroupLog {
            key,
            tail,
            backing: Backing::Disk(self.queue.clone()),
            gives_stubs: false,
            lease: Arc::default(),
            traced: Arc::default(),
        }
    }

    /// Like [`Self::group`], for a log that lasts only as long as this process.
    pub fn group_in_memory(&self, group: GroupId, replica: ReplicaId) -> GroupLog {
        let key = (group, replica);
        let tail = self.tails_in_memory.lock().entry(key).or_default().clone();
        GroupLog {
            key,
            tail,
            backing: Backing::Memory { grown: Arc::default() },
            gives_stubs: false,
            lease: Arc::default(),
            traced: Arc::default(),
        }
    }

    /// `None` on a simulated disk, or if their file cannot be opened.
    pub fn apply_marks(&self) -> Option<&Arc<ApplyMarks>> {
        self.apply_marks.as_ref()
    }

    pub fn starts(&self) -> &Starts {
        &self.starts
    }

    /// Lowers the limit on the entries that wait for the disk, and on the large entries that wait for apply.
    pub fn limit_backlog(&self, bytes: u64) {
        self.queue.lower_limit(bytes);
    }

    pub fn count_in_memory(&self) -> usize {
        self.tails_in_memory.lock().len()
    }

    pub fn room(&self) -> Arc<Room> {
        self.disk_state.clone()
    }

    /// The replicas that have a log here.
    pub fn replicas(&self) -> Vec<(GroupId, ReplicaId)> {
        self.tails.lock().keys().chain(self.tails_in_memory.lock().keys()).copied().collect()
    }

    /// Drops applied entries from memory, in replicas that have appended nothing since the last call.
    pub fn release_idle(&self) {
        let tails: Vec<_> = self.tails.lock().values().cloned().collect();
        tails.iter().for_each(|tail| tail.lock().release_if_idle(RELEASED_AT_ONCE));
    }

    /// Returns the unpurged entries that keep the oldest segments alive and so keep the log above `bytes_max`.
    pub fn pins(&self, bytes_max: u64) -> Vec<Pin> {
        let segments_max = bytes_max.div_ceil(self.segment_bytes) + SEGMENTS_SPARE;
        let old = self.old_contents.lock().clone();
        let excess = (old.len() + 1).saturating_sub(usize::try_from(segments_max).unwrap_or(usize::MAX));
        let mut highest = SortedMap::<LogKey, u64>::new();
        for (key, index) in old.iter().take(excess).flat_map(|segment| segment.iter()) {
            let highest = highest.entry(*key).or_default();
            *highest = (*highest).max(*index);
        }
        let tails = self.tails.lock();
        let pin = |((group, replica), index): (LogKey, u64)| {
            let tail = tails.get(&(group, replica))?.lock();
            let purged = tail.purged.map(|purged| purged.index);
            let snapshot = tail.snapshot.map(|snapshot| snapshot.index);
            (purged < Some(index)).then_some(Pin { group, replica, index, purged, snapshot })
        };
        highest.into_iter().filter_map(pin).collect()
    }

    /// Forgets a replica that will not come back. Its handles fail from now on.
    pub fn remove_group(&self, group: GroupId, replica: ReplicaId) {
        if self.tails_in_memory.lock().remove(&(group, replica)).is_some() {
            return;
        }
        self.tails.lock().remove(&(group, replica));
        // If the log has failed, the replica is still there after a restart and is removed then.
        let _ = self.queue.push((group, replica), Item::Record(Record::Remove));
    }

    /// Resolves with the reason once the log cannot be written any more.
    pub async fn failure(&self) -> Arc<LogError> {
        let mut failed = self.failed.clone();
        let reason = match failed.wait_for(Option::is_some).await {
            Ok(reason) => reason.clone(),
            Err(_) => None,
        };
        match reason {
            Some(reason) => reason,
            // The log was closed without a failure, so this future never resolves.
            None => std::future::pending().await,
        }
    }

    /// Writes and syncs everything queued, followed by the clean-stop record. Blocks.
    pub fn close(&self) {
        self.closer.close();
    }
}

impl Closer {
    fn close(&self) {
        self.queue.close();
        if let Some(thread) = self.thread.lock().take() {
            // If the writer panicked, that has already been reported as a failure of the log.
            let _ = thread.join();
        }
    }
}

impl Drop for Closer {
    fn drop(&mut self) {
        self.close();
    }
}

fn mark(tail: &Tail) -> Mark {
    Mark { vote: tail.vote, purged: tail.purged, snapshot: tail.snapshot, last: tail.last() }
}

/// Identifies the kernel's current boot. Empty if the platform has no boot id.
pub(super) fn boot_id() -> Vec<u8> {
    // Tests set this variable to simulate a reboot.
    match std::env::var("KVORUM_TEST_BOOT_ID") {
        Ok(boot_id) => boot_id.into_bytes(),
        Err(_) => kvorum_runtime::platform::boot_id(),
    }
}

/// Keeps other processes out of the log. The folder is locked too, because another program may delete the lock's file.
#[derive(Debug)]
pub struct LogLock {
    _files: [File; 2],
}

/// Whether a process has the log open.
pub(super) fn is_locked(directory: &Path) -> bool {
    let is_held = |file| rustix::fs::flock(file, FlockOperation::NonBlockingLockShared) == Err(Errno::WOULDBLOCK);
    File::open(directory.join(LOCK_FILE)).is_ok_and(is_held)
}

fn lock(directory: &Path) -> Result<LogLock, LogError> {
    let path = directory.join(LOCK_FILE);
    let open = private_file().create(true).truncate(false).open(&path);
    let file = open.map_err(|error| LogError::io("open", &path, error))?;
    let folder = File::open(directory).map_err(|error| LogError::io("open", directory, error))?;
    let take = |file| rustix::fs::flock(file, FlockOperation::NonBlockingLockExclusive);
    // Some network file systems cannot lock a folder.
    match (take(&file), take(&folder)) {
        (Err(Errno::WOULDBLOCK), _) | (_, Err(Errno::WOULDBLOCK)) => {
            Err(LogError::Locked { path: directory.to_owned() })
        }
        (Err(error), _) => Err(LogError::io("lock", &path, error.into())),
        (Ok(()), _) => Ok(LogLock { _files: [file, folder] }),
    }
}
