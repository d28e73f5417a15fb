//! *Floors*: for a replica that may have lost acknowledged entries, the last entry of the newest log among its group's
//! other voters. `bootstrap/damaged_tail/` finds them.
//!
//! § While a replica has a floor, it neither stands for election nor votes for a candidate whose log ends below the
//! floor. The floor is lifted when the replica's own log has reached it on disk, or by the operator. The floors outlast
//! a restart in this file:
//!
//! ```text
//! crc32 of the rest u32 | postcard of a list of (group, replica, log id)
//! ```

use std::io;
use std::path::Path;

use kvorum_runtime::planted::{self, Bug};
use tokio::sync::watch;

use crate::disk::repeat_if_deleted;
use crate::log::disk::Disk;
use crate::log::format::LogKey;
use crate::types::LogId;

pub const FILE: &str = "floors";
pub const NEW_FILE: &str = "floors.new";

/// One replica's floor. Clones are the same floor.
#[derive(Debug, Clone, Default)]
pub struct Floor(watch::Sender<Option<LogId>>);

impl Floor {
    pub fn get(&self) -> Option<LogId> {
        self.0.borrow().filter(|_| !planted::is(Bug::FloorIsIgnored))
    }

    /// Whether the replica may vote for a candidate whose log ends with `last`.
    pub fn admits(&self, last: Option<LogId>) -> bool {
        last >= self.get()
    }

    pub fn lets_stand(&self) -> bool {
        self.get().is_none()
    }

    /// Resolves when the replica has no floor.
    pub async fn lifted(&self) {
        // The sender is in `self`, so waiting cannot fail.
        self.0.subscribe().wait_for(Option::is_none).await.ok();
    }

    pub(super) fn set(&self, floor: Option<LogId>) {
        self.0.send_replace(floor);
    }
}

pub fn read(disk: &dyn Disk, directory: &Path) -> io::Result<Vec<(LogKey, LogId)>> {
    let bytes = match disk.read(&directory.join(FILE)) {
        Err(error) if error.kind() == io::ErrorKind::NotFound => return Ok(Vec::new()),
        read => read?,
    };
    let checked = bytes.split_first_chunk().filter(|(crc, rest)| **crc == crc32fast::hash(rest).to_le_bytes());
    let floors = checked.and_then(|(_, rest)| postcard::from_bytes(rest).ok());
    floors.ok_or_else(|| {
        io::Error::new(io::ErrorKind::InvalidData, format!("it is damaged: {}", crate::disk::JOIN_OR_SALVAGE))
    })
}

/// Replaces the file durably, or removes it if there are no floors.
pub fn write(disk: &dyn Disk, directory: &Path, floors: &[(LogKey, LogId)]) -> io::Result<()> {
    if floors.is_empty() {
        return disk.remove_durably(&directory.join(FILE));
    }
    let body = postcard::to_vec(floors).expect("numbers encode");
    let bytes = [&crc32fast::hash(&body).to_le_bytes()[..], &body].concat();
    let new = directory.join(NEW_FILE);
    repeat_if_deleted(|| {
        let file = disk.open_or_create(&new)?;
        file.write_at(&bytes, 0)?;
        file.cut(bytes.len() as u64)?;
        disk.rename(&new, &directory.join(FILE))
    })?;
    disk.sync_directory(directory)
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::log::memory_disk::{Fault, MemoryDisk};
    use crate::types::fixture::log_id_at;

    #[test]
    fn floors_are_stored_although_their_temporary_file_is_deleted() {
        let floors = [(LogKey::default(), log_id_at(7))];
        for operation in 1..=5 {
            let disk = MemoryDisk::default();
            disk.fail_at(operation, Fault::Cleaned);
            write(&disk, Path::new("/log"), &floors).unwrap();
            assert_eq!(read(&disk.after_loss_of_all(), Path::new("/log")).unwrap(), floors);
        }
    }
}
