//! The task that writes `node.kvn` again when another program has deleted or replaced it. `raft/log/needed.rs` has the
//! rules, and does the same for the log and the snapshots.

use std::os::unix::fs::MetadataExt;
use std::path::PathBuf;
use std::sync::{Arc, Weak};
use std::time::SystemTime;

use kvorum_raft::log::{Folder, KEEP_INTERVAL, LossReport, LostFile, warn_of_repair};
use kvorum_raft::{Membership, NodeFile, NodeRecord, Room, blocking};
use kvorum_runtime::clock::until_tick;
use kvorum_topology::{Epoch, NodeId};
use parking_lot::Mutex;

struct KeptFile {
    file: Weak<Mutex<NodeFile>>,
    directory: PathBuf,
    folder: Folder,
    /// The inode and the time of change with which the file was last found right. It is read only when they differ.
    checked: Option<(u64, SystemTime)>,
}

/// Runs until it is aborted.
pub async fn keep_node_file(file: Weak<Mutex<NodeFile>>, directory: PathBuf, disk_state: Arc<Room>) {
    let mut loss = LossReport::new(disk_state);
    let mut kept = KeptFile { file, folder: Folder::at(&directory), directory, checked: None };
    loop {
        tokio::time::sleep(until_tick(KEEP_INTERVAL)).await;
        let Ok((outcome, returned)) = blocking(move || (kept.keep(), kept)).await else { return };
        kept = returned;
        loss.note(outcome);
    }
}

impl KeptFile {
    fn keep(&mut self) -> Result<(), LostFile> {
        let Some(file) = self.file.upgrade() else { return Ok(()) };
        let mut file = file.lock();
        let path = NodeFile::path(&self.directory);
        let found = path.metadata().and_then(|found| Ok((found.ino(), found.modified()?))).ok();
        if found.is_some() && found == self.checked {
            return Ok(());
        }
        match NodeFile::read(&self.directory) {
            Ok(Some(stored)) if version_of(&stored) == version_of(&file.record) => self.checked = found,
            // A file that cannot be opened just now is not lost.
            Err(error) if error.kind() != std::io::ErrorKind::InvalidData => (),
            Ok(_) | Err(_) => {
                self.folder.check()?;
                let record = file.record.clone();
                file.replace(record).map_err(|error| LostFile::Unstored(path.clone(), error))?;
                warn_of_repair(&path);
            }
        }
        Ok(())
    }
}

fn version_of(record: &NodeRecord) -> (NodeId, Option<Epoch>) {
    let epoch = match &record.membership {
        Membership::Member { topology, .. } => Some(topology.epoch()),
        Membership::Empty | Membership::Planned(_) => None,
    };
    (record.node, epoch)
}
