//! The task that writes `node.kvn` and `log/starts` again when another program has deleted them.
//! `raft/log/needed.rs` has the rules, and does the same for the log and the snapshots.

use std::os::unix::fs::MetadataExt;
use std::sync::{Arc, Weak};
use std::time::SystemTime;

use kvorum_raft::log::{KEEP_INTERVAL, LossReport, LostFile, Starts, warn_of_repair};
use kvorum_raft::{Membership, NodeFile, NodeRecord, Room, blocking};
use kvorum_runtime::clock::until_tick;
use kvorum_topology::{Epoch, NodeId};
use parking_lot::Mutex;

struct KeptFile {
    file: Weak<Mutex<NodeFile>>,
    starts: Starts,
    /// The inode and the time of change with which the file was last found right. It is read only when they differ.
    checked: Option<(u64, SystemTime)>,
}

/// Runs until it is aborted.
pub async fn keep_node_file(file: Weak<Mutex<NodeFile>>, starts: Starts, disk_state: Arc<Room>) {
    let mut loss = LossReport::new(disk_state);
    let mut kept = KeptFile { file, starts, checked: None };
    loop {
        tokio::time::sleep(until_tick(KEEP_INTERVAL)).await;
        let Ok((outcome, returned)) = blocking(move || (kept.keep(), kept)).await else { return };
        kept = returned;
        loss.note(outcome);
    }
}

impl KeptFile {
    fn keep(&mut self) -> Result<(), LostFile> {
        if let Err(error) = self.starts.keep() {
            tracing::debug!(%error, "the record of starts cannot be written");
        }
        let Some(file) = self.file.upgrade() else { return Ok(()) };
        let mut file = file.lock();
        let path = NodeFile::path(file.folder().path());
        let found = path.metadata().and_then(|found| Ok((found.ino(), found.modified()?))).ok();
        if found.is_some() && found == self.checked {
            return Ok(());
        }
        match NodeFile::read(file.folder().path()) {
            Ok(Some(stored)) if version_of(&stored) == version_of(&file.record) => self.checked = found,
            // A file that cannot be opened just now is not lost.
            Err(error) if error.kind() != std::io::ErrorKind::InvalidData => (),
            Ok(_) | Err(_) => {
                LostFile::check(file.folder())?;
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
