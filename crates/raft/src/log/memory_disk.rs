//! An in-memory disk for tests. It can fail the Nth operation, fill up, and lose unsynced data in a power failure.

use std::collections::BTreeMap;
use std::io;
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::time::Duration;

use kvorum_runtime::random::simulated::Chance;
use parking_lot::Mutex;

use crate::log::disk::{Disk, DiskFile};
use crate::log::removal::give_back;

/// In a power failure, each sector is kept or lost as a whole.
const SECTOR_BYTES: usize = 64;

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Fault {
    /// Only this operation fails. A write fails after half of its bytes are written.
    Error(io::ErrorKind),
    /// This operation and all later ones fail.
    Dead,
    /// The given number of operations, starting with this one, find the disk full. Syncs need no space and succeed.
    Full(u64),
    /// From this operation on, file descriptors have run out, so no file can be created.
    Crowded,
    /// Another program deletes all temporary files just before this operation, and at each read until the next one.
    Cleaned,
}

#[derive(Clone, Default)]
struct Contents {
    synced: Vec<u8>,
    written: Vec<u8>,
    /// The ranges written since the last sync, as (offset, length).
    unsynced: Vec<(usize, usize)>,
    /// The ranges whose sync failed. The kernel marks them clean, so no later sync writes them, on any descriptor.
    /// Reads still return the new data.
    abandoned: Vec<(usize, usize)>,
    /// Bytes allocated to the file, whether written or only reserved.
    taken: usize,
}

impl Contents {
    fn synced(bytes: Vec<u8>) -> Self {
        Self { taken: bytes.len(), synced: bytes.clone(), written: bytes, ..Self::default() }
    }

    fn sync(&mut self) {
        for (from, length) in self.unsynced.drain(..) {
            let to = (from + length).min(self.written.len());
            if from < to {
                self.synced.resize(self.synced.len().max(to), 0);
                self.synced[from..to].copy_from_slice(&self.written[from..to]);
            }
        }
    }
}

type FileId = u64;

#[derive(Default)]
struct State {
    files: BTreeMap<FileId, Contents>,
    names: BTreeMap<PathBuf, FileId>,
    synced_names: BTreeMap<PathBuf, FileId>,
    /// Each open file holds a clone.
    handles: BTreeMap<FileId, Arc<()>>,
    operations: u64,
    fault: Option<(u64, Fault)>,
    /// `None` means unlimited.
    capacity: Option<usize>,
    /// Makes `reserve` do nothing, as on a file system that cannot preallocate.
    keeps_no_space: bool,
    shrinks_retired: bool,
    /// The time of birth of every file.
    birth: Duration,
}

/// Clones are the same disk.
#[derive(Clone, Default)]
pub struct MemoryDisk(Arc<Mutex<State>>);

struct MemoryFile {
    state: Arc<Mutex<State>>,
    id: FileId,
    /// Each write fills the rest of its last sector with zeros.
    is_reused: bool,
    _handle: Arc<()>,
}

impl std::fmt::Debug for MemoryDisk {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.write_str("MemoryDisk")
    }
}

impl MemoryDisk {
    /// The operation with this number, counted from 1 over the disk's life, fails.
    pub fn fail_at(&self, operation: u64, fault: Fault) {
        self.0.lock().fault = Some((operation, fault));
    }

    /// Sets the disk's free space to `bytes`. `None` removes the limit.
    pub fn limit_free(&self, bytes: Option<usize>) {
        let mut state = self.0.lock();
        state.capacity = bytes.map(|bytes| state.taken() + bytes);
    }

    #[cfg(test)]
    pub(crate) fn keep_no_space(&self) {
        self.0.lock().keeps_no_space = true;
    }

    /// Shrinks each retired file as `removal.rs` does, as if its thread ran at once. A new length reaches the disk
    /// without waiting for the removal.
    #[cfg(test)]
    pub(crate) fn shrink_retired_files(&self) {
        self.0.lock().shrinks_retired = true;
    }

    /// The number of writes, reservations, syncs, creations, removals and truncations so far.
    pub fn operations(&self) -> u64 {
        self.0.lock().operations
    }

    /// Every operation waits while `meanwhile` runs.
    #[cfg(test)]
    pub(crate) fn hold<R>(&self, meanwhile: impl FnOnce() -> R) -> R {
        let _held = self.0.lock();
        meanwhile()
    }

    /// Whether a power loss would lose written bytes of a segment.
    #[cfg(test)]
    pub(crate) fn has_unsynced(&self) -> bool {
        let state = self.0.lock();
        let mut segments = state.names.iter().filter(|(path, _)| path.extension().is_some());
        segments.any(|(_, id)| !state.files[id].unsynced.is_empty())
    }

    /// The disk as another process finds it after this one was killed.
    pub fn after_kill(&self) -> Self {
        let state = self.0.lock();
        let named = |id: &FileId| {
            [&state.names, &state.synced_names].iter().any(|names| names.values().any(|named| named == id))
        };
        let files = state.files.iter().filter(|(id, _)| named(id)).map(|(id, file)| (*id, file.clone())).collect();
        Self(Arc::new(Mutex::new(State {
            files,
            names: state.names.clone(),
            synced_names: state.synced_names.clone(),
            birth: state.birth,
            ..State::default()
        })))
    }

    /// A disk with copies of this disk's files.
    pub fn copied(&self) -> Self {
        let copy = self.after_kill();
        copy.0.lock().birth += Duration::from_secs(1);
        copy
    }

    /// The disk after a power loss that keeps a random part of the unsynced data.
    pub fn after_power_loss(&self, chance: &mut Chance) -> Self {
        self.after_loss(|| chance.below(2) == 0)
    }

    /// The disk after a power loss that keeps none of the unsynced data.
    pub fn after_loss_of_all(&self) -> Self {
        self.after_loss(|| false)
    }

    /// The disk after a power loss that keeps all writes, but brings back the files whose removal was not synced.
    #[cfg(test)]
    pub(crate) fn after_loss_of_removals(&self) -> Self {
        self.after_loss(|| true)
    }

    fn after_loss(&self, mut is_kept: impl FnMut() -> bool) -> Self {
        let state = self.0.lock();
        let mut names = state.synced_names.clone();
        for (name, id) in &state.names {
            if state.synced_names.get(name) != Some(id) && is_kept() {
                names.insert(name.clone(), *id);
            }
        }
        names.retain(|name, _| state.names.contains_key(name) || is_kept());
        let mut files = BTreeMap::new();
        for id in names.values() {
            let file = &state.files[id];
            let mut kept = file.synced.clone();
            for (offset, length) in file.abandoned.iter().chain(&file.unsynced) {
                let end = (offset + length).min(file.written.len());
                let mut from = *offset;
                while from < end {
                    let to = end.min((from / SECTOR_BYTES + 1) * SECTOR_BYTES);
                    if is_kept() {
                        kept.resize(kept.len().max(to), 0);
                        kept[from..to].copy_from_slice(&file.written[from..to]);
                    }
                    from = to;
                }
            }
            files.insert(*id, Contents::synced(kept));
        }
        Self(Arc::new(Mutex::new(State {
            files,
            synced_names: names.clone(),
            names,
            birth: state.birth,
            ..State::default()
        })))
    }

    fn open_file(&self, path: &Path) -> io::Result<MemoryFile> {
        let mut state = self.0.lock();
        let id = state.id(path)?;
        let handle = state.handles.entry(id).or_default().clone();
        Ok(MemoryFile { state: self.0.clone(), id, is_reused: false, _handle: handle })
    }

    /// Changes a file behind the log's back.
    pub(crate) fn damage(&self, path: &Path, change: impl FnOnce(&mut Vec<u8>)) {
        let mut state = self.0.lock();
        let id = state.names[path];
        let file = state.files.get_mut(&id).expect("named files exist");
        change(&mut file.written);
        *file = Contents::synced(std::mem::take(&mut file.written));
    }
}

impl State {
    /// Counts an operation, and returns the injected fault if one applies to it.
    fn count(&mut self) -> Result<(), io::Error> {
        self.operations += 1;
        self.clean();
        match self.fault {
            Some((at, Fault::Error(kind))) if at == self.operations => Err(kind.into()),
            Some((at, Fault::Full(count))) if (at..at + count).contains(&self.operations) => {
                Err(io::ErrorKind::StorageFull.into())
            }
            Some((at, Fault::Dead)) if at <= self.operations => Err(io::ErrorKind::BrokenPipe.into()),
            Some(_) | None => Ok(()),
        }
    }

    fn clean(&mut self) {
        if self.fault == Some((self.operations, Fault::Cleaned)) {
            let endings = ["tmp", "new", "spare"];
            self.names.retain(|path, _| !path.extension().is_some_and(|own| endings.iter().any(|end| own == *end)));
        }
    }

    fn count_sync(&mut self) -> Result<(), io::Error> {
        match self.fault {
            Some((_, Fault::Full(_))) => self.operations += 1,
            Some(_) | None => self.count()?,
        }
        Ok(())
    }

    fn find_descriptor(&self) -> Result<(), io::Error> {
        match self.fault {
            Some((at, Fault::Crowded)) if at <= self.operations => Err(rustix::io::Errno::MFILE.into()),
            Some(_) | None => Ok(()),
        }
    }

    fn taken(&self) -> usize {
        self.files.values().map(|file| file.taken).sum()
    }

    fn free(&self) -> usize {
        self.capacity.map_or(usize::MAX, |capacity| capacity.saturating_sub(self.taken()))
    }

    /// Allocates the file's first `end` bytes. If the disk has too little space, allocates what is free and fails.
    fn take(&mut self, id: FileId, end: usize) -> io::Result<()> {
        let free = self.free();
        let file = self.files.get_mut(&id).expect("open files exist");
        let wanted = end.saturating_sub(file.taken);
        file.taken += wanted.min(free);
        if wanted > free { Err(io::ErrorKind::StorageFull.into()) } else { Ok(()) }
    }

    fn id(&self, path: &Path) -> io::Result<FileId> {
        self.names.get(path).copied().ok_or_else(|| io::ErrorKind::NotFound.into())
    }
}

impl Disk for MemoryDisk {
    /// Does nothing: this disk has only paths, and no directories.
    fn create_directory(&self, _: &Path) -> io::Result<()> {
        Ok(())
    }

    fn list(&self, directory: &Path) -> io::Result<Vec<PathBuf>> {
        Ok(self.0.lock().names.keys().filter(|path| path.parent() == Some(directory)).cloned().collect())
    }

    fn read(&self, path: &Path) -> io::Result<Vec<u8>> {
        let state = self.0.lock();
        Ok(state.files[&state.id(path)?].written.clone())
    }

    fn create(&self, path: &Path) -> io::Result<Arc<dyn DiskFile>> {
        let mut state = self.0.lock();
        state.count()?;
        state.find_descriptor()?;
        if state.names.contains_key(path) {
            return Err(io::ErrorKind::AlreadyExists.into());
        }
        let id = state.files.keys().last().map_or(0, |last| last + 1);
        state.files.insert(id, Contents::default());
        state.names.insert(path.to_owned(), id);
        drop(state);
        self.open(path)
    }

    fn open(&self, path: &Path) -> io::Result<Arc<dyn DiskFile>> {
        Ok(Arc::new(self.open_file(path)?))
    }

    fn open_unshared(&self, path: &Path) -> io::Result<Arc<dyn DiskFile>> {
        let state = self.0.lock();
        state.find_descriptor()?;
        if state.handles.get(&state.id(path)?).is_some_and(|handle| Arc::strong_count(handle) > 1) {
            return Err(io::ErrorKind::WouldBlock.into());
        }
        drop(state);
        Ok(Arc::new(MemoryFile { is_reused: true, ..self.open_file(path)? }))
    }

    fn remove(&self, path: &Path) -> io::Result<()> {
        let mut state = self.0.lock();
        state.count()?;
        let id = state.names.remove(path).ok_or(io::ErrorKind::NotFound)?;
        state.files.get_mut(&id).expect("named files exist").taken = 0;
        Ok(())
    }

    fn retire(&self, path: &Path) -> io::Result<()> {
        if !self.0.lock().shrinks_retired {
            return self.remove(path);
        }
        let file = self.open(path)?;
        self.remove(path)?;
        give_back(self, path, file.length()?, |left| file.cut(left));
        Ok(())
    }

    fn rename(&self, from: &Path, to: &Path) -> io::Result<()> {
        let mut state = self.0.lock();
        state.count()?;
        let id = state.names.remove(from).ok_or(io::ErrorKind::NotFound)?;
        state.names.insert(to.to_owned(), id);
        Ok(())
    }

    fn birth(&self, _: &Path) -> Option<Duration> {
        Some(self.0.lock().birth)
    }

    fn free_bytes(&self, _: &Path) -> io::Result<u64> {
        Ok(self.0.lock().free() as u64)
    }

    fn sync_directory(&self, _: &Path) -> io::Result<()> {
        let mut state = self.0.lock();
        state.find_descriptor()?;
        state.count_sync()?;
        state.synced_names = state.names.clone();
        Ok(())
    }

    fn block_bytes(&self) -> u64 {
        SECTOR_BYTES as u64
    }
}

impl DiskFile for MemoryFile {
    fn write_at(&self, bytes: &[u8], offset: u64) -> io::Result<()> {
        let mut state = self.state.lock();
        let fault = state.count().and_then(|()| state.take(self.id, offset as usize + bytes.len()));
        let bytes = if fault.is_err() { &bytes[..bytes.len() / 2] } else { bytes };
        let file = state.files.get_mut(&self.id).expect("open files exist");
        let from = offset as usize;
        let to = offset as usize + bytes.len();
        file.written.resize(file.written.len().max(to), 0);
        file.written[from..to].copy_from_slice(bytes);
        let is_padded = self.is_reused && fault.is_ok();
        let end = if is_padded { to.next_multiple_of(SECTOR_BYTES).min(file.written.len()) } else { to };
        file.written[to..end].fill(0);
        file.unsynced.push((from, end - from));
        fault
    }

    fn reserve(&self, offset: u64, bytes: u64) -> io::Result<()> {
        let mut state = self.state.lock();
        state.count()?;
        if state.keeps_no_space {
            return Ok(());
        }
        state.take(self.id, (offset + bytes) as usize)
    }

    fn read_at(&self, bytes: &mut [u8], offset: u64) -> io::Result<usize> {
        let mut state = self.state.lock();
        state.clean();
        let written = &state.files[&self.id].written;
        let rest = written.get(offset as usize..).unwrap_or_default();
        let count = rest.len().min(bytes.len());
        bytes[..count].copy_from_slice(&rest[..count]);
        Ok(count)
    }

    fn length(&self) -> io::Result<u64> {
        Ok(self.state.lock().files[&self.id].written.len() as u64)
    }

    fn sync(&self) -> io::Result<()> {
        let mut state = self.state.lock();
        let fault = state.count_sync();
        let file = state.files.get_mut(&self.id).expect("open files exist");
        match fault {
            Ok(()) => file.sync(),
            Err(_) => file.abandoned.append(&mut file.unsynced),
        }
        fault
    }

    fn cut(&self, length: u64) -> io::Result<()> {
        let mut state = self.state.lock();
        state.count()?;
        let file = state.files.get_mut(&self.id).expect("open files exist");
        file.written.truncate(length as usize);
        file.synced.truncate(length as usize);
        file.taken = file.written.len();
        file.sync();
        Ok(())
    }
}
