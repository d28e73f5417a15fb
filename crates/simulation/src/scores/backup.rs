//! A backup of one group, which either fails or holds the board as it was when the image was taken.
//!
//! The image, the file's format and the rule for abandoning a transfer are the node's own. The steps between them stand
//! in for `server/backup/leader.rs`, whose encoder is a real thread and so would not follow from the seed.

use std::cell::RefCell;
use std::collections::BTreeMap;
use std::rc::Rc;
use std::sync::Arc;
use std::time::Duration;

use kvorum_group::BackupImage;
use kvorum_keyspace::rdb::Element;
use kvorum_keyspace::rdb::file::{Checksum, FileError, FileReader, KeyWriter, Record, Version, file_head};
use kvorum_protocol::slot::SlotSet;
use kvorum_runtime::ledger::{Ledger, Patience};
use parking_lot::Mutex;
use tokio::time::sleep;

use super::calls::LONG_MEMBER_COUNT;
use super::clients::Clients;
use super::tally::Tally;
use crate::world::World;

pub struct Backup {
    board: usize,
    /// What had been told when the backup began.
    before: Tally,
    /// What had been told when the image was taken.
    after: Option<Tally>,
    progress: Arc<Mutex<Progress>>,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Ending {
    Whole,
    Abandoned,
    /// The node did not lead any more.
    NotBegun,
}

#[derive(Default)]
struct Progress {
    is_taken: bool,
    file: Option<Result<File, Ending>>,
}

struct File {
    surveyed_key_count: u64,
    bytes: Vec<u8>,
}

impl Backup {
    /// Its reader stands still for `stall` before each of the image's two passes. `None` if the group has no leader.
    pub fn begin(board: usize, stall: Duration, clients: &Clients, world: &World) -> Option<Self> {
        let leader = world.leader(clients.boards[board].group)?;
        let ledger = world.machines[leader].shared()?.local.control.replicas.ledger().clone();
        let group = clients.boards[board].replica_at(leader, world);
        let progress = Arc::<Mutex<Progress>>::default();
        let backup = Self { board, before: clients.tallies[board].clone(), after: None, progress: progress.clone() };
        world.machines[leader].spawn(async move {
            let image = group.take_backup_image(SlotSet::ALL).await;
            progress.lock().is_taken = true;
            let file = match image {
                Some(image) => write_file(image, stall, &ledger).await.ok_or(Ending::Abandoned),
                None => Err(Ending::NotBegun),
            };
            progress.lock().file = Some(file);
        });
        Some(backup)
    }

    /// Call this after every step, until it returns an ending.
    pub fn poll(&mut self, clients: &Clients) -> Result<Option<Ending>, String> {
        let mut progress = self.progress.lock();
        if !progress.is_taken {
            return Ok(None);
        }
        let after = self.after.get_or_insert_with(|| clients.tallies[self.board].clone());
        let file = match progress.file.take() {
            Some(Ok(file)) => file,
            Some(Err(ending)) => return Ok(Some(ending)),
            None => return Ok(None),
        };
        let key = &clients.boards[self.board].key;
        let (key_count, mut scores) = read_file(&file.bytes, key).map_err(|error| format!("a backup: {error}"))?;
        for counter in after.counters() {
            let score = scores.remove(counter.to_string().as_bytes()).unwrap_or(0);
            let checked = self.before.of(counter).check_between(after.of(counter), score);
            checked.map_err(|error| format!("a backup of {key}: counter {counter}: {error}"))?;
        }
        if key_count != file.surveyed_key_count || scores.len() != LONG_MEMBER_COUNT {
            let surveyed = file.surveyed_key_count;
            let member_count = scores.len();
            return Err(format!("a backup is not whole: {key_count} of {surveyed} keys, {member_count} long members"));
        }
        Ok(Some(Ending::Whole))
    }
}

/// `None` if the backup is abandoned.
async fn write_file(mut image: BackupImage, stall: Duration, ledger: &Ledger) -> Option<File> {
    ledger.unless_stalled(Patience::Phase, sleep(stall)).await?;
    let mut surveyed_key_count = 0;
    image.pass(&mut |_| {
        surveyed_key_count += 1;
        Some(())
    })?;
    ledger.unless_stalled(Patience::Phase, sleep(stall)).await?;
    let written = Rc::new(RefCell::new(file_head(Version::REDIS_5_0, &[], &[])));
    let sink = written.clone();
    let mut writer = KeyWriter::new(move |piece| {
        sink.borrow_mut().extend(piece);
        Some(())
    });
    image.pass(&mut |key| writer.write(&key))?;
    writer.finish()?;
    let mut bytes = written.take();
    let mut checksum = Checksum::default();
    checksum.add(&bytes);
    bytes.extend(checksum.into_end());
    Some(File { surveyed_key_count, bytes })
}

/// The number of keys in the file, and the scores of the board's members.
fn read_file(bytes: &[u8], board_key: &str) -> Result<(u64, BTreeMap<Vec<u8>, u64>), FileError> {
    let mut reader = FileReader::new(bytes)?;
    let mut key_count = 0;
    let mut scores = BTreeMap::new();
    while let Some(record) = reader.next_record()? {
        let Record::Key(key) = record else { continue };
        key_count += 1;
        if key.name == board_key.as_bytes() {
            key.walk(|element| {
                if let Element::Scored(member, score) = element {
                    scores.insert(member.to_vec(), score as u64);
                }
                Ok::<(), FileError>(())
            })??;
        }
    }
    Ok((key_count, scores))
}
