//! The snapshots of one replica on disk: one published file, temporary ones beside it.
//!
//! The files are named `snapshot-<index, 20 digits>.kvs` and `building-<n>.tmp`, and the transport adds its own
//! temporary files. A file is published by a rename, followed by an fsync of the directory. Older snapshots are deleted
//! then, or after a start has loaded the newest. A transfer that is still sending one keeps it open.
//!
//! § Another program may delete a temporary file at any time, and that must not stop the node. A builder then writes
//! its snapshot again. `received.rs` handles the snapshots of other nodes.

use std::io;
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, AtomicU64, Ordering};
use std::time::Duration;

use kvorum_runtime::clock::until_tick;
use openraft::alias::SnapshotOf;
use parking_lot::Mutex;

use crate::blocking::blocking;
use crate::disk::{Folder, is_crowded, is_full, named};
use crate::log::{Disk, KEEP_INTERVAL, LossReport, NeededFile, Room};
use crate::snapshot::file::SnapshotFile;
use crate::types::{SnapshotMeta, TypeConfig};

/// How often a snapshot that found no space checks for more.
const RETRY_INTERVAL: Duration = Duration::from_secs(1);
/// A snapshot that ran out of space is retried only when at least this much more is free than it managed to write.
const RETRY_BYTES_MIN: u64 = 64 << 10;

const TEMPORARY_EXTENSION: &str = "tmp";

/// The pause between attempts to publish on a full disk.
const FULL_PAUSE: Duration = Duration::from_millis(200);

pub type GroupSnapshot = SnapshotOf<TypeConfig, SnapshotFile>;

#[derive(Debug, Clone)]
pub struct SnapshotFiles {
    disk: Arc<dyn Disk>,
    directory: PathBuf,
    data_folder: Arc<Folder>,
    current: Arc<Mutex<Option<(SnapshotMeta, SnapshotFile)>>>,
    /// The current file and its length. This lock is taken before `current`, and only on blocking threads, because it
    /// is held during a copy.
    needed: Arc<Mutex<Option<(NeededFile, u64)>>>,
    temporaries: Arc<AtomicU64>,
}

pub enum PublishError {
    /// A newer snapshot is published already; it is what the caller should use.
    Older(Box<GroupSnapshot>),
    /// Another program has deleted the file. The caller must write it again.
    Deleted,
    Io(io::Error),
}

impl PublishError {
    fn of(error: io::Error) -> Self {
        if error.kind() == io::ErrorKind::NotFound { Self::Deleted } else { Self::Io(error) }
    }
}

/// The published snapshots in a directory. There are several if a crash came before the older one was removed.
fn published_in(disk: &dyn Disk, directory: &Path) -> impl Iterator<Item = PathBuf> {
    let files = disk.list(directory).unwrap_or_default();
    files.into_iter().filter(|path| path.extension().is_some_and(|extension| extension == "kvs"))
}

/// The newest published file in a directory, by the index in its name.
pub fn newest_in(disk: &dyn Disk, directory: &Path) -> Option<PathBuf> {
    published_in(disk, directory).max()
}

impl SnapshotFiles {
    /// Creates the directory and removes temporary files that a crash left behind.
    pub fn open(disk: Arc<dyn Disk>, directory: PathBuf) -> io::Result<Self> {
        let prepare = || {
            disk.create_directory(&directory)?;
            let left = disk.list(&directory)?.into_iter();
            left.filter(|path| path.extension().is_some_and(|extension| extension == TEMPORARY_EXTENSION))
                .try_for_each(|path| disk.remove(&path))
        };
        prepare().map_err(|error| named(&directory, &error))?;
        let data_folder = Arc::new(Folder::at(directory.ancestors().nth(2).unwrap_or(&directory)));
        Ok(Self {
            disk,
            directory,
            data_folder,
            current: Arc::default(),
            needed: Arc::default(),
            temporaries: Arc::default(),
        })
    }

    pub fn disk(&self) -> &dyn Disk {
        &*self.disk
    }

    /// Call this before writing a snapshot. It makes the directory again if another program has removed it. Blocks.
    pub fn prepare(&self) -> io::Result<()> {
        self.data_folder.guard(|| if self.is_missing() { self.disk.create_directory(&self.directory) } else { Ok(()) })
    }

    /// The error of writing a snapshot, or that of a full disk if another program has removed the file or directory.
    pub fn explain(&self, error: io::Error) -> io::Error {
        let is_removed = error.kind() == io::ErrorKind::NotFound;
        if is_removed { io::ErrorKind::StorageFull.into() } else { self.data_folder.explain(error) }
    }

    fn is_missing(&self) -> bool {
        self.disk.list(&self.directory).is_err_and(|error| error.kind() == io::ErrorKind::NotFound)
    }

    pub fn directory(&self) -> &Path {
        &self.directory
    }

    pub fn newest(&self) -> Option<PathBuf> {
        newest_in(&*self.disk, &self.directory)
    }

    /// Makes a published file found at start the current snapshot, and removes the others. § Call this only after the
    /// file has been loaded, because until then the others may be the only readable ones.
    pub fn adopt(&mut self, meta: SnapshotMeta, path: PathBuf) -> io::Result<()> {
        let (needed, len) = self.open_published(&path).map_err(|error| named(&path, &error))?;
        *self.needed.lock() = needed.zip(Some(len));
        let others: Vec<PathBuf> =
            published_in(&*self.disk, &self.directory).filter(|published| *published != path).collect();
        if !others.is_empty() {
            // § Sync first: the crash may have come before the new file's directory entry was durable.
            self.disk.sync_directory(&self.directory).map_err(|error| named(&self.directory, &error))?;
        }
        for other in others {
            // A leftover costs disk space only, and the next start tries again.
            let _ = self.disk.retire(&other);
        }
        *self.current.lock() = Some((meta, SnapshotFile::new(path, len)));
        Ok(())
    }

    fn open_published(&self, path: &Path) -> io::Result<(Option<NeededFile>, u64)> {
        let file = self.disk.open(path)?;
        let len = file.length()?;
        Ok((NeededFile::new(path, &file, len), len))
    }

    /// Keeps the published file when another program removes it (`log/needed.rs`). Runs until it is aborted with its
    /// replica.
    pub async fn keep(self, disk_state: Arc<Room>) {
        let mut loss = LossReport::new(disk_state);
        loop {
            tokio::time::sleep(until_tick(KEEP_INTERVAL)).await;
            if self.needed.try_lock().is_none_or(|needed| needed.is_none()) {
                continue;
            }
            let needed = self.needed.clone();
            let keep =
                move || needed.lock().as_mut().map_or(Ok(()), |(file, len)| file.keep(*len, TEMPORARY_EXTENSION));
            if let Ok(kept) = blocking(keep).await {
                loss.note(kept);
            }
        }
    }

    pub fn current(&self) -> Option<GroupSnapshot> {
        let current = self.current.lock().clone();
        current.map(|(meta, snapshot)| GroupSnapshot { meta, snapshot })
    }

    pub fn temporary(&self) -> PathBuf {
        let number = self.temporaries.fetch_add(1, Ordering::Relaxed);
        self.directory.join(format!("building-{number}.{TEMPORARY_EXTENSION}"))
    }

    /// The published snapshot, if it is newer than `meta`. The build of `meta` must then be abandoned.
    pub fn newer_than(&self, meta: &SnapshotMeta) -> Option<GroupSnapshot> {
        let current = self.current.lock();
        let newer = current.as_ref().filter(|(current, _)| current.last_log_id > meta.last_log_id);
        newer.cloned().map(|(meta, snapshot)| GroupSnapshot { meta, snapshot })
    }

    /// Renames a finished and fsynced file into place, unless a newer snapshot is published. If the rename fails for
    /// lack of space, this waits and retries, because an error would stop the node. § A failed directory sync does stop
    /// the node, whatever the cause, because a second sync could falsely report success.
    pub async fn publish(&self, meta: SnapshotMeta, temporary: &Path) -> Result<GroupSnapshot, PublishError> {
        let is_renamed = Arc::new(AtomicBool::new(false));
        loop {
            let files = self.clone();
            let meta = meta.clone();
            let temporary = temporary.to_owned();
            let is_renamed = is_renamed.clone();
            // Use a blocking thread, because this thread also serves other groups.
            match blocking(move || files.try_publish(&meta, &temporary, &is_renamed)).await.map_err(PublishError::Io)? {
                Ok(Some(published)) => return Ok(published),
                Ok(None) => tokio::time::sleep(FULL_PAUSE).await,
                Err(PublishError::Deleted) => {
                    tracing::warn!(
                        directory = %self.directory.display(),
                        "another program has deleted a new snapshot, so the node writes it again; keep that program \
                         out of the data directory"
                    );
                    tokio::time::sleep(FULL_PAUSE).await;
                    return Err(PublishError::Deleted);
                }
                Err(error @ (PublishError::Older(_) | PublishError::Io(_))) => return Err(error),
            }
        }
    }

    /// Returns `None` if the disk is full or file descriptors have run out, so that the caller should retry.
    fn try_publish(
        &self,
        meta: &SnapshotMeta,
        temporary: &Path,
        is_renamed: &AtomicBool,
    ) -> Result<Option<GroupSnapshot>, PublishError> {
        let mut needed = self.needed.lock();
        let mut current = self.current.lock();
        if let Some((newer, snapshot)) = current.as_ref().filter(|(newer, _)| newer.last_log_id > meta.last_log_id) {
            let _ = self.disk.remove(temporary);
            return Err(PublishError::Older(Box::new(GroupSnapshot {
                meta: newer.clone(),
                snapshot: snapshot.clone(),
            })));
        }
        let index = meta.last_log_id.map_or(0, |log_id| log_id.index);
        let path = self.directory.join(format!("snapshot-{index:020}.kvs"));
        if !is_renamed.load(Ordering::Relaxed) {
            match self.data_folder.guard(|| self.disk.rename(temporary, &path)) {
                Err(error) if is_full(&error) => return Ok(None),
                renamed => renamed.map_err(PublishError::of)?,
            }
            is_renamed.store(true, Ordering::Relaxed);
        }
        let synced = self.disk.sync_directory(&self.directory).and_then(|()| self.open_published(&path));
        let (file, len) = match synced {
            // The directory could not be opened, so no sync was attempted and a retry is safe.
            Err(error) if is_crowded(&error) => return Ok(None),
            synced => synced.map_err(PublishError::of)?,
        };
        *needed = file.zip(Some(len));
        let snapshot = SnapshotFile::new(path.clone(), len);
        if let Some((_, old)) = current.replace((meta.clone(), snapshot.clone()))
            && old.path != path
        {
            // A leftover costs disk space only, and the next start prefers the newer file.
            let _ = self.disk.retire(&old.path);
        }
        Ok(Some(GroupSnapshot { meta: meta.clone(), snapshot }))
    }
}

/// Called when a file could not be written for lack of space. Removes the file, and waits until more space is free than
/// it had used, or until the snapshot is no longer `wanted`.
pub async fn wait_for_more(files: &SnapshotFiles, path: &Path, wanted: impl Fn() -> bool) {
    let found = files.disk().open(path).and_then(|file| file.length()).unwrap_or(0);
    let remove = || match files.disk().remove(path) {
        Err(error) => error.kind() == io::ErrorKind::NotFound,
        Ok(()) => true,
    };
    let mut removed = remove();
    let needed = found.saturating_add((found / 8).max(RETRY_BYTES_MIN));
    let directory = path.parent().expect("a file in a directory").to_owned();
    tracing::warn!(path = %path.display(), needed, "a snapshot waits for space on the disk");
    while wanted() {
        tokio::time::sleep(RETRY_INTERVAL).await;
        // § A leftover file would make the next attempt fail permanently. A full disk may refuse the removal too.
        removed = removed || remove();
        let files = files.clone();
        let looked = directory.clone();
        let free = blocking(move || files.prepare().and_then(|()| files.disk().free_bytes(&looked))).await.flatten();
        if removed && free.is_ok_and(|free| free >= needed) {
            break;
        }
    }
}
