//! SAVE and BGSAVE, and the task that writes their file: `dbfilename` in `dir`. Also BGREWRITEAOF.

use std::io::{self, Write};
use std::path::{Path, PathBuf};
use std::time::Duration;

use kvorum_command::{BackupError, WireError};
use kvorum_config::Storage;
use kvorum_control::files::{PartialFile, is_backup};
use kvorum_protocol::slot::SlotSet;
use kvorum_protocol::{Args, Reply};
use kvorum_raft::blocking;
use kvorum_runtime::clock::until_tick;

use crate::backup::saves::Backups;
use crate::backup::whole::Backup;
use crate::clients::Client;
use crate::local_node::LocalNode;

const DUMP_CHECK_INTERVAL: Duration = Duration::from_secs(1);
const FOREIGN_FILE: &str = "the file exists and is not a Kvorum backup; move it away or change dbfilename";

/// Only the calling client waits.
pub async fn save(backups: &Backups<'_>, client: &Client, reply: &mut Reply) {
    let _blocked = client.postpone();
    let saved = async { backups.saves.request()?.await.unwrap_or(Err(BackupError::Stopping)) };
    match saved.await {
        Ok(()) => reply.ok(),
        Err(error) => reply.error(&error.to_string()),
    }
}

/// SCHEDULE changes nothing: in Redis it waits for a rewrite of the append-only file, which hinders no save here.
pub fn background_save(args: &Args<'_>, backups: &Backups<'_>, reply: &mut Reply) {
    if args.len() > 2 || args.get(1).is_some_and(|word| !word.eq_ignore_ascii_case(b"schedule")) {
        return WireError::Syntax.reply(reply);
    }
    match backups.saves.request() {
        Ok(_) => reply.simple("Background saving started"),
        Err(error) => reply.error(&error.to_string()),
    }
}

/// A snapshot is to the log what a rewrite is to Redis's append-only file. Replicas in memory have no log to shorten.
pub fn background_rewrite(backups: &Backups<'_>, reply: &mut Reply) {
    let groups = backups.local.control.replicas.groups();
    if groups.iter().any(|group| group.owes_snapshot()) {
        return reply.error(&BackupError::RewriteInProgress.to_string());
    }
    if backups.local.control.replicas.topology().storage() == Storage::Disk {
        if let Err(error) = check_no_loss(backups.local) {
            return reply.error(&error.to_string());
        } else if backups.local.control.replicas.space().is_short() {
            return reply.error(&BackupError::NoSpaceForSnapshots.to_string());
        }
        groups.iter().for_each(|group| group.request_snapshot());
    }
    backups.saves.count_rewrite();
    reply.simple("Background append only file rewriting started");
}

/// Runs until it is aborted.
pub async fn run_saves(backups: &Backups<'_>) {
    loop {
        if tokio::time::timeout(until_tick(DUMP_CHECK_INTERVAL), backups.saves.requested()).await.is_err() {
            look_for_foreign_dump(backups.local).await;
            continue;
        }
        let path = dump_path(backups.local);
        let result = write_file(&path, backups.local).await;
        match &result {
            Ok(()) => tracing::info!(file = %path.display(), "saved a backup"),
            Err(error) => tracing::error!(%error, "could not save a backup"),
        }
        look_for_foreign_dump(backups.local).await;
        backups.saves.finish(result);
    }
}

/// Notes for INFO and the status whether Redis's dump is in a save's way, and returns the error that a save would get.
/// § A job that copies that file would otherwise back up the day of the switch for ever, and nothing would tell.
pub async fn look_for_foreign_dump(local: &LocalNode) -> Option<BackupError> {
    let path = dump_path(local);
    let found = blocking(move || is_foreign(&path).then_some(path)).await.ok()?;
    local.control.replicas.space().foreign_dump.lock().clone_from(&found);
    found.map(|path| BackupError::File { path: path.display().to_string(), reason: FOREIGN_FILE.to_owned() })
}

fn dump_path(local: &LocalNode) -> PathBuf {
    let name = local.parameters.get("dbfilename").pop().expect("the parameter exists").1;
    local.config.dir.as_ref().unwrap_or(&local.config.data_dir).join(name)
}

fn is_foreign(path: &Path) -> bool {
    path.exists() && !path.is_dir() && !is_backup(path)
}

/// A node that has lost a file counts as short of disk space, so this check comes before that of the space.
fn check_no_loss(local: &LocalNode) -> Result<(), BackupError> {
    local.control.replicas.space().room().lost_file().map_or(Ok(()), |lost| Err(BackupError::LostFile(lost)))
}

async fn write_file(path: &Path, local: &LocalNode) -> Result<(), BackupError> {
    let failed = |error: io::Error| BackupError::File { path: path.display().to_string(), reason: error.to_string() };
    check_no_loss(local)?;
    let target = path.to_owned();
    let data_dir = local.config.data_dir.clone();
    let mut file = blocking(move || create(target, &data_dir)).await.flatten().map_err(failed)?;
    let mut backup = Backup::begin(SlotSet::ALL, None, local).await?;
    let error = loop {
        match backup.next_piece().await {
            // § The log needs the remaining space more than a backup does.
            Ok(Some(_)) if local.control.replicas.space().is_short() => {
                break check_no_loss(local).err().unwrap_or_else(|| failed(io::ErrorKind::StorageFull.into()));
            }
            Ok(Some(piece)) => {
                file = blocking(move || file.write_all(&piece).map(|()| file)).await.flatten().map_err(failed)?;
            }
            Ok(None) => return blocking(|| file.complete()).await.flatten().map_err(failed),
            Err(error) => break error,
        }
    };
    // Removing a large file takes long.
    blocking(|| drop(file)).await.map_err(failed)?;
    Err(error)
}

/// § A save never replaces a dump of Redis, which may not have been imported yet, and never takes the name of one of
/// the node's own files.
fn create(path: PathBuf, data_dir: &Path) -> io::Result<PartialFile> {
    let is_in_data_dir = path.parent().and_then(|parent| parent.canonicalize().ok()) == data_dir.canonicalize().ok();
    if is_in_data_dir && path.extension().is_none_or(|extension| extension != "rdb") {
        return Err(io::Error::other("in the data directory, dbfilename must end in .rdb"));
    }
    if is_foreign(&path) {
        return Err(io::Error::other(FOREIGN_FILE));
    }
    PartialFile::create(path)
}
