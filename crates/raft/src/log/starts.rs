//! The starts of this node and of its peers, by which a node notices that it runs on an older copy of its directory.
//!
//! A copy has the node's id, but may lack votes and entries that the node has acknowledged. There are two signs:
//! * The file below holds its own time of birth. A copy of the file was born at another time.
//! * A restored snapshot of a volume keeps those times. So a node names its start in each handshake, and the peer names
//!   the last start that it remembers of that node. If the files know nothing of that start, they are older than it.
//!
//! § After either sign the node runs no replica until it has asked the other voters (`bootstrap/damaged_tail/`). A
//! snapshot shows no sign while no running peer has met a later start.
//!
//! § A start is named to a peer only once it is durable, so no crash makes a node look like a copy. If the file cannot
//! be written, as on a full disk, the node runs without naming its start.
//!
//! ```text
//! ended u8                 1 after an orderly stop; written in place, which needs no space
//! crc32 of the rest u32    little-endian
//! postcard of `Record`
//! ```

use std::collections::{BTreeMap, VecDeque};
use std::io;
use std::path::Path;
use std::sync::Arc;
use std::time::Duration;

use kvorum_runtime::planted::{self, Bug};
use kvorum_topology::{NodeId, Topology};
use parking_lot::Mutex;
use serde::{Deserialize, Serialize};
use tokio::sync::Notify;

use crate::blocking::blocking;
use crate::disk::{Folder, named, repeat_if_deleted};
use crate::log::disk::Disk;

pub const FILE: &str = "starts";
pub const NEW_FILE: &str = "starts.new";
/// A node keeps this many of its own starts. It takes a peer's word for any earlier one.
const OWN_COUNT_MAX: usize = 1024;
const RETRY_PAUSE: Duration = Duration::from_secs(1);
const ENDED: u8 = 1;

/// One start of a node.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
pub struct StartId {
    /// Counts from 1.
    count: u32,
    /// A random number, because a copy counts on from the same start as its original.
    token: u32,
}

/// Why the files may be older than what the node has acknowledged.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Suspicion {
    /// They were copied after the orderly stop that ended this start, as when a node is moved.
    Moved(StartId),
    /// They were copied from a node that was running, or had crashed.
    Copied,
    /// A peer has met a start of which they know nothing.
    Outdated,
}

/// What a node knows of the starts of one peer.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct PeerStarts {
    /// The last start that the peer has named, to any process of this node.
    pub remembered: Option<StartId>,
    /// The start that the peer has named in its last handshake with this process.
    pub linked: Option<StartId>,
}

/// Clones are the same record. The default is that of a proxy, which has no file and names no start.
#[derive(Debug, Clone, Default)]
pub struct Starts(Arc<Inner>);

#[derive(Debug, Default)]
struct Inner {
    /// Locked while the file is written, so that older contents never replace newer ones.
    place: Mutex<Option<(Arc<dyn Disk>, Folder)>>,
    state: Mutex<State>,
    changed: Notify,
    outdated: Notify,
}

#[derive(Debug, Default)]
struct State {
    record: Record,
    is_changed: bool,
    /// This process's start, once it is durable.
    current: Option<StartId>,
    /// See [`Starts::accept_all`].
    accepts_all: bool,
    linked: BTreeMap<NodeId, Option<StartId>>,
}

#[derive(Debug, Clone, Default, Serialize, Deserialize)]
struct Record {
    /// See [`Disk::birth`].
    birth: Option<Duration>,
    is_outdated: bool,
    /// Oldest first.
    own: VecDeque<StartId>,
    peers: BTreeMap<NodeId, StartId>,
}

impl StartId {
    /// The form in a hello, where zeros mean no start: count u32 | token u32, little-endian.
    pub(crate) fn encode(start: Option<Self>) -> [u8; 8] {
        start.map_or(0, |start| u64::from(start.token) << 32 | u64::from(start.count)).to_le_bytes()
    }

    pub(crate) fn decode(bytes: [u8; 8]) -> Option<Self> {
        let bits = u64::from_le_bytes(bytes);
        Some(Self { count: bits as u32, token: (bits >> 32) as u32 }).filter(|start| start.count > 0)
    }

    /// Whether files whose last start is `last` cannot hold what the node did in this start.
    pub fn is_beyond(self, last: Self) -> bool {
        self != last && self.count >= last.count
    }
}

impl Starts {
    pub(super) fn read(disk: Arc<dyn Disk>, directory: &Path) -> io::Result<(Self, Option<Suspicion>)> {
        let path = directory.join(FILE);
        let (mut record, has_ended) = match disk.read(&path) {
            Ok(bytes) => decode(&bytes).unwrap_or_else(|| {
                // Each peer then names an unknown start, so this node asks the other voters.
                tracing::warn!(file = %path.display(), "the record of starts is damaged, and is begun anew");
                Default::default()
            }),
            Err(error) if error.kind() == io::ErrorKind::NotFound => Default::default(),
            Err(error) => return Err(error),
        };
        let is_copy = record.birth.is_some_and(|noted| disk.birth(&path).is_some_and(|birth| birth != noted));
        let suspicion = if std::mem::take(&mut record.is_outdated) {
            Some(Suspicion::Outdated)
        } else if is_copy && !planted::is(Bug::CopiedFilesAreTrusted) {
            Some(record.own.back().filter(|_| has_ended).map_or(Suspicion::Copied, |last| Suspicion::Moved(*last)))
        } else {
            None
        };
        let place = Mutex::new(Some((disk, Folder::at(directory))));
        let state = Mutex::new(State { record, ..State::default() });
        Ok((Self(Arc::new(Inner { place, state, ..Inner::default() })), suspicion))
    }

    /// Takes whatever start a peer remembers for this node's own, until the process ends. Call this when the other
    /// voters have said what the node may lack, or the operator has accepted the loss.
    pub fn accept_all(&self) {
        self.0.state.lock().accepts_all = true;
    }

    /// Counts a start, and forgets the nodes that `topology` lacks. § This removes both signs of a copy from the file,
    /// so call it only when no suspicion is left.
    pub async fn begin(&self, token: u32, topology: &Topology) {
        {
            let mut state = self.0.state.lock();
            let Record { own, peers, .. } = &mut state.record;
            own.push_back(StartId { count: own.back().map_or(1, |last| last.count.saturating_add(1)), token });
            own.drain(..own.len().saturating_sub(OWN_COUNT_MAX));
            peers.retain(|node, _| topology.node(*node).is_some());
            state.current = None;
            state.is_changed = true;
        }
        if let Err(error) = self.store().await {
            tracing::warn!(%error, "this start is not recorded, so the peers may miss a later rollback of the disk");
            self.0.changed.notify_one();
        }
    }

    /// Writes each change to the file, and tries again after an error. Runs until aborted.
    pub async fn keep_stored(self) {
        loop {
            self.0.changed.notified().await;
            while let Err(error) = self.store().await {
                tracing::debug!(%error, "the record of starts cannot be written");
                tokio::time::sleep(RETRY_PAUSE).await;
            }
        }
    }

    /// Returns when the file is up to date and durable.
    pub async fn store(&self) -> io::Result<()> {
        let starts = self.clone();
        blocking(move || starts.with_place(|disk, directory| starts.write_changes(disk, directory))).await?
    }

    /// Writes the file again if another program has deleted it. Without it, the next start would look like one on an
    /// older copy. Blocks.
    pub fn keep(&self) -> io::Result<()> {
        self.with_place(|disk, directory| {
            if disk.open(&directory.join(FILE)).is_err_and(|error| error.kind() == io::ErrorKind::NotFound) {
                self.0.state.lock().is_changed = true;
            }
            self.write_changes(disk, directory)
        })
    }

    /// Notes an orderly stop. Blocks. § Call this after the log is closed: a copy with the note has all of this start.
    pub fn end(&self) -> io::Result<()> {
        // The note matters most on a full disk, from which the node is about to be moved.
        let written = self.keep();
        self.with_place(|disk, directory| disk.open(&directory.join(FILE))?.write_at(&[ENDED], 0)).and(written)
    }

    /// Resolves when a peer has shown that the files are outdated. Supports only one waiter.
    pub async fn outdated(&self) {
        if !self.0.state.lock().record.is_outdated {
            self.0.outdated.notified().await;
        }
    }

    pub fn of_peer(&self, node: NodeId) -> PeerStarts {
        let state = self.0.state.lock();
        PeerStarts {
            remembered: state.record.peers.get(&node).copied(),
            linked: state.linked.get(&node).copied().flatten(),
        }
    }

    pub(crate) fn current(&self) -> Option<StartId> {
        self.0.state.lock().current
    }

    /// Takes the start of this node that a peer remembers. Returns false if this peer or another one has shown that the
    /// files are outdated. § The node must then link to nobody, or the peer would forget that start.
    pub(crate) fn admit(&self, remembered: Option<StartId>) -> bool {
        let mut state = self.0.state.lock();
        let is_unknown = remembered.is_some_and(|start| !state.record.has(start));
        if is_unknown && !state.accepts_all && !planted::is(Bug::UnknownStartIsIgnored) {
            state.record.is_outdated = true;
            state.is_changed = true;
            self.0.changed.notify_one();
            self.0.outdated.notify_one();
        }
        !state.record.is_outdated
    }

    /// Takes the start that a peer has named in a completed handshake.
    pub(crate) fn note_link(&self, node: NodeId, start: Option<StartId>) {
        let mut state = self.0.state.lock();
        // Only servers name a start, and only servers keep a record.
        if node.is_proxy() || state.record.own.is_empty() {
            return;
        }
        state.linked.insert(node, start);
        if let Some(start) = start
            && state.record.peers.insert(node, start) != Some(start)
        {
            state.is_changed = true;
            self.0.changed.notify_one();
        }
    }

    fn with_place(&self, work: impl FnOnce(&dyn Disk, &Path) -> io::Result<()>) -> io::Result<()> {
        let place = self.0.place.lock();
        let Some((disk, folder)) = &*place else { return Ok(()) };
        folder.guard(|| work(&**disk, folder.path())).map_err(|error| named(&folder.path().join(FILE), &error))
    }

    fn write_changes(&self, disk: &dyn Disk, directory: &Path) -> io::Result<()> {
        let record = {
            let mut state = self.0.state.lock();
            if !std::mem::take(&mut state.is_changed) {
                return Ok(());
            }
            state.record.clone()
        };
        let last = record.own.back().copied();
        let written = write(disk, directory, &record);
        let mut state = self.0.state.lock();
        match written {
            Ok(()) => state.current = last,
            Err(_) => state.is_changed = true,
        }
        written
    }
}

impl Record {
    fn has(&self, start: StartId) -> bool {
        self.own.contains(&start) || self.own.front().is_some_and(|first| start.count < first.count)
    }
}

/// The record, and whether its last start has ended in an orderly stop.
fn decode(bytes: &[u8]) -> Option<(Record, bool)> {
    let (ended, rest) = bytes.split_first()?;
    let (_, body) = rest.split_first_chunk().filter(|(crc, body)| **crc == crc32fast::hash(body).to_le_bytes())?;
    Some((postcard::from_bytes(body).ok()?, *ended == ENDED))
}

fn write(disk: &dyn Disk, directory: &Path, record: &Record) -> io::Result<()> {
    let new = directory.join(NEW_FILE);
    repeat_if_deleted(|| {
        let file = disk.open_or_create(&new)?;
        let body = postcard::to_vec(&Record { birth: disk.birth(&new), ..record.clone() }).expect("numbers encode");
        let bytes = [&[0][..], &crc32fast::hash(&body).to_le_bytes(), &body].concat();
        file.write_at(&bytes, 0)?;
        file.cut(bytes.len() as u64)?;
        disk.rename(&new, &directory.join(FILE))
    })?;
    disk.sync_directory(directory)
}

#[cfg(test)]
mod tests {
    use kvorum_runtime::random::simulated::Chance;
    use kvorum_topology::{fixture_node, fixture_topology};

    use super::*;
    use crate::log::memory_disk::{Fault, MemoryDisk};

    fn read(disk: &MemoryDisk) -> (Starts, Option<Suspicion>) {
        Starts::read(Arc::new(disk.clone()), Path::new("/log")).unwrap()
    }

    async fn start(disk: &MemoryDisk, token: u32) -> Starts {
        let (starts, _) = read(disk);
        starts.begin(token, &fixture_topology(3, 1, 3)).await;
        starts
    }

    #[tokio::test]
    async fn a_snapshot_is_outdated_by_a_later_start_however_often_it_has_started_itself() {
        let disk = MemoryDisk::default();
        let first = start(&disk, 1).await.current();
        let snapshot = disk.after_kill();
        let second = start(&disk, 2).await.current();
        for token in 3..6 {
            let original = start(&disk, token).await;
            assert!(original.admit(None) && original.admit(first) && original.admit(second));
            let restored = start(&snapshot, token + 10).await;
            assert!(restored.admit(first) && !restored.admit(second) && !restored.admit(first));
            restored.outdated().await;
            restored.store().await.unwrap();
            assert_eq!(read(&snapshot).1, Some(Suspicion::Outdated));
        }
        let answered = start(&snapshot, 20).await;
        answered.accept_all();
        assert!(answered.admit(second));
        assert_eq!((read(&disk).1, read(&snapshot).1), (None, None));
    }

    #[tokio::test]
    async fn a_copy_is_suspected_until_it_has_started_and_counts_as_moved_only_after_a_stop() {
        let disk = MemoryDisk::default();
        let starts = start(&disk, 1).await;
        assert_eq!(read(&disk.copied()).1, Some(Suspicion::Copied));
        disk.limit_free(Some(0));
        starts.end().unwrap();
        let moved = disk.copied();
        for _ in 0..2 {
            assert_eq!(read(&moved).1, starts.current().map(Suspicion::Moved));
        }
        start(&moved, 2).await;
        assert_eq!((read(&disk).1, read(&moved).1), (None, None));
        assert_eq!(read(&moved.copied()).1, Some(Suspicion::Copied));
    }

    #[tokio::test]
    async fn no_fault_of_a_start_makes_the_next_one_look_like_a_copy() {
        for fault in [Fault::Dead, Fault::Full(100), Fault::Crowded] {
            for (operation, seed) in (1..=6).flat_map(|operation| (0..8).map(move |seed| (operation, seed))) {
                let disk = MemoryDisk::default();
                let first = start(&disk, 1).await.current();
                disk.fail_at(disk.operations() + operation, fault);
                let named = start(&disk, 2).await.current();
                let after = disk.after_power_loss(&mut Chance(seed));
                assert_eq!(read(&after).1, None, "{fault:?} at {operation}");
                let next = start(&after, 3).await;
                assert!(next.admit(first) && next.admit(named), "{fault:?} at {operation}");
            }
        }
    }

    #[tokio::test]
    async fn a_start_is_recorded_although_its_temporary_file_is_deleted() {
        for operation in 1..=6 {
            let disk = MemoryDisk::default();
            disk.fail_at(operation, Fault::Cleaned);
            assert!(start(&disk, 1).await.current().is_some(), "operation {operation}");
        }
    }

    #[tokio::test]
    async fn a_peer_may_remember_a_start_that_is_too_old_to_be_kept() {
        let disk = MemoryDisk::default();
        let starts = start(&disk, 0).await;
        let first = starts.current();
        let topology = fixture_topology(3, 1, 3);
        for token in 1..=OWN_COUNT_MAX as u32 {
            starts.begin(token, &topology).await;
        }
        assert_eq!(starts.0.state.lock().record.own.len(), OWN_COUNT_MAX);
        assert!(starts.admit(first));
    }

    #[tokio::test]
    async fn a_members_start_is_remembered_after_a_restart_and_its_link_is_not() {
        let disk = MemoryDisk::default();
        let starts = start(&disk, 1).await;
        let named = Some(StartId { count: 7, token: 9 });
        assert_eq!(StartId::decode(StartId::encode(named)), named);
        let [member, stranger] = [2, 9].map(fixture_node);
        starts.note_link(member, named);
        starts.note_link(stranger, named);
        assert_eq!(starts.of_peer(member), PeerStarts { remembered: named, linked: named });
        starts.note_link(member, None);
        assert_eq!(starts.of_peer(member), PeerStarts { remembered: named, linked: None });
        starts.end().unwrap();
        let next = start(&disk, 2).await;
        assert_eq!(next.of_peer(member), PeerStarts { remembered: named, linked: None });
        assert_eq!(next.of_peer(stranger), PeerStarts::default());
    }
}
