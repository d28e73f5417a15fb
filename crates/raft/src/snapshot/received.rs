//! A snapshot from another node, between its transfer and the end of its install.
//!
//! § An install cannot be given up, because openraft has already counted the snapshot as this replica's. So the file
//! stays open, and is copied back from its descriptor if another program deletes it.

use std::io;
use std::path::PathBuf;
use std::sync::Arc;

use crate::blocking::blocking;
use crate::disk::{is_full, named};
use crate::log::DiskFile;
use crate::snapshot::file::SnapshotFile;
use crate::snapshot::files::{GroupSnapshot, PublishError, SnapshotFiles, wait_for_more};
use crate::snapshot::io::{SnapshotReader, Stream};
use crate::types::SnapshotMeta;

pub struct ReceivedFile {
    files: SnapshotFiles,
    /// The file's latest name.
    path: PathBuf,
    file: Arc<dyn DiskFile>,
}

impl ReceivedFile {
    pub fn new(files: &SnapshotFiles, snapshot: &SnapshotFile) -> io::Result<Self> {
        let path = snapshot.path.clone();
        let file = match &snapshot.received {
            Some(open) => open.0.clone(),
            None => files.disk().open(&path).map_err(|error| named(&path, &error))?,
        };
        Ok(Self { files: files.clone(), path, file })
    }

    pub fn reader(&self) -> io::Result<SnapshotReader> {
        SnapshotReader::of_file(self.file.clone(), &self.path)
    }

    /// Returns `None` if a newer snapshot is published already.
    pub async fn publish(&mut self, meta: &SnapshotMeta) -> io::Result<Option<GroupSnapshot>> {
        loop {
            match self.files.publish(meta.clone(), &self.path).await {
                Ok(published) => {
                    self.path.clone_from(&published.snapshot.path);
                    return Ok(Some(published));
                }
                Err(PublishError::Older(_)) => return Ok(None),
                Err(PublishError::Deleted) => self.store_again().await?,
                Err(PublishError::Io(error)) => return Err(error),
            }
        }
    }

    /// Copies the file to a new temporary name, and waits for disk space if necessary.
    async fn store_again(&mut self) -> io::Result<()> {
        self.path = self.files.temporary();
        loop {
            let files = self.files.clone();
            let path = self.path.clone();
            let mut source = Stream::new(self.file.clone());
            let copy = move || {
                files.prepare()?;
                let mut target = Stream::new(files.disk().create(&path)?);
                io::copy(&mut source, &mut target)?;
                target.file.sync()
            };
            match blocking(copy).await?.map_err(|error| self.files.explain(error)) {
                Err(error) if is_full(&error) => wait_for_more(&self.files, &self.path, || true).await,
                copied => return copied,
            }
        }
    }
}
