//! `kvorum backup`. The node assembles the file (`server/backup/`); this command verifies and stores it, and then tells
//! the cluster so. `recover.rs` makes the file from data directories instead.

use std::num::NonZeroUsize;
use std::path::{Path, PathBuf};
use std::time::Duration;

use clap::Args;
use indicatif::HumanBytes;
use kvorum_config::HostPort;
use kvorum_control::files::PartialFile;
use kvorum_keyspace::rdb::file::Version;
use kvorum_raft::sync_directory;
use kvorum_runtime::clock::{Timestamp, utc};

use super::destination::{Destination, is_stream};
use super::download::{FileSummary, SILENCE_MAX, receive_file, request_file};
use super::error::{TransferError, keys};
use super::recover::{RecoveryFlags, recover};
use super::series::Series;
use super::upload::Remote;
use crate::client::{Access, AccessFlags, ClientError, Connection};

const RECORD_WAIT_MAX: Duration = Duration::from_secs(30);
/// A backup's name until it is uploaded. § Each attempt replaces this file, so retries during an outage neither fill
/// the disk nor push older backups out of the series.
const PENDING_NAME: &str = "kvorum-not-uploaded.rdb";

#[derive(Debug, Args)]
#[command(override_usage = "kvorum backup [OPTIONS] <PATH>")]
pub struct BackupFlags {
    /// The file to write, or - for standard output. An earlier backup is replaced once the new one is complete.
    #[arg(value_name = "PATH", required_unless_present = "data_dir")]
    file: Option<PathBuf>,
    /// Client address of any node of the cluster.
    #[arg(long, value_name = "HOST:PORT", default_value = "127.0.0.1:6379")]
    node: HostPort,
    /// Also save the ACL users, with their password hashes, and the cluster-wide settings.
    #[arg(long)]
    with_settings: bool,
    /// PATH is a directory: add a backup that is named by the time, and then delete all but the newest COUNT.
    #[arg(long, value_name = "COUNT")]
    keep: Option<NonZeroUsize>,
    /// With --keep, also copy the backup to this directory with rclone, and keep COUNT backups there too.
    #[arg(long, value_name = "REMOTE:PATH", requires = "keep", conflicts_with = "data_dir")]
    upload: Option<String>,
    #[command(flatten)]
    recovery: RecoveryFlags,
    #[command(flatten)]
    pub access: AccessFlags,
}

impl BackupFlags {
    /// The file to write, and the data directories to read. `--data-dir` takes all words up to the next flag, so the
    /// file may be the last of them.
    fn paths(&self) -> Result<(&Path, &[PathBuf]), &'static str> {
        match (&self.file, &self.recovery.data_dir[..]) {
            (Some(file), directories) => Ok((file, directories)),
            (None, [directories @ .., file]) if !directories.is_empty() && !file.is_dir() => Ok((file, directories)),
            (None, _) => Err("name the file to write: kvorum backup --data-dir DIR FILE"),
        }
    }
}

/// Returns the text to print. If the backup itself goes to standard output, that text goes to standard error instead.
pub fn backup(flags: &BackupFlags, access: &Access) -> Result<String, String> {
    let (file, directories) = flags.paths()?;
    let result = if is_stream(file) { "The output is incomplete; discard it." } else { "No backup was written." };
    let failed = |error: TransferError| format!("{error}\n{result}");
    // Not parsed by clap, whose error would repeat a secret in the value.
    let remote = flags.upload.as_deref().map(Remote::parse).transpose().map_err(failed)?;
    let series = flags.keep.map(|keep_count| Series { directory: file, keep_count });
    let path = series.as_ref().map_or_else(|| Ok(file.to_owned()), Series::prepare).map_err(failed)?;
    let written = if remote.is_some() { file.join(PENDING_NAME) } else { path.clone() };
    let mut destination = Destination::open(&written).map_err(failed)?;
    if !directories.is_empty() {
        // Its time is not recorded, because it may hold old data or only a part.
        let name = destination.name();
        let (summary, sources) =
            recover(&flags.recovery, directories, flags.with_settings, destination).map_err(failed)?;
        let mut text = sources + &report(flags, &summary, &name);
        if is_stream(&path) {
            eprint!("{}", std::mem::take(&mut text));
        }
        return Ok(text);
    }
    let (downloaded, complete_at) = download(flags, access, &mut destination).map_err(failed)?;
    let final_name = if remote.is_some() { path.clone() } else { destination.name() };
    let mut text = report(flags, &downloaded, &final_name);
    text.extend(complete_at.map(standby_report));
    destination.complete().map_err(failed)?;
    if is_stream(&path) {
        // § The reader of a pipe can still fail, so only the caller knows whether the backup was stored.
        eprintln!("{text}Once it is stored, run `kvorum cluster record-backup`.");
        return Ok(String::new());
    }
    let name = path.file_name().unwrap_or_default().to_string_lossy();
    if let Some(remote) = &remote {
        text += &upload_pending(remote, file, &name)?;
    }
    if let Err(error) = record_backup_of(complete_at, &flags.node, access) {
        eprintln!("warning: the backup is good, but the cluster has not recorded its time: {error}");
    }
    if let Some(series) = series {
        let untrimmed = |error| format!("cannot delete old backups: {error}\n{}", text.trim_end());
        let deleted = series.trim(&path).map_err(untrimmed)?;
        let remote_deleted = remote.map(|remote| remote.trim(&name, series.keep_count)).transpose();
        text.extend(deleted.iter().map(|old| format!("Deleted {}.\n", old.display())));
        // A failure would make the job retry, and each retry would push an older backup out of the local series.
        match remote_deleted {
            Ok(paths) => text.extend(paths.iter().flatten().map(|old| format!("Deleted {old}.\n"))),
            Err(error) => eprintln!("warning: the backup is uploaded, but old uploads were not deleted: {error}"),
        }
    }
    Ok(text)
}

/// Tells the cluster that a backup has just been verified and stored.
pub fn record_backup(node: &HostPort, access: &Access) -> Result<(), ClientError> {
    record_backup_of(None, node, access)
}

/// `complete_at` is given for the backup of a standby, which may have caught up since.
fn record_backup_of(complete_at: Option<Timestamp>, node: &HostPort, access: &Access) -> Result<(), ClientError> {
    let mut connection = Connection::open(node, access, RECORD_WAIT_MAX)?;
    connection.require_kvorum()?;
    let age_ms = complete_at.map(|at| age_ms(at).to_string());
    let age = age_ms.iter().flat_map(|ms| ["rdb-age", ms.as_str()]);
    connection.request(&["REPLCONF", "rdb-stored", "1"].into_iter().chain(age).collect::<Vec<_>>()).map(drop)
}

fn age_ms(at: Timestamp) -> i64 {
    Timestamp::wall_now().0.saturating_sub(at.0).max(0)
}

fn standby_report(complete_at: Timestamp) -> String {
    let seconds = age_ms(complete_at) / 1000;
    let time = utc(complete_at);
    format!("This cluster is a standby, and the data is {seconds} s old: it has the source's writes up to {time}.\n")
}

/// Uploads the directory's pending backup, and then adds it to the series as `name`. Returns the line to print.
fn upload_pending(remote: &Remote, directory: &Path, name: &str) -> Result<String, String> {
    let pending = directory.join(PENDING_NAME);
    let failed = |error| format!("{error}\nThe backup was not uploaded. It is in {}.", pending.display());
    // Keeps another command from replacing the file while rclone reads it.
    let _lock = PartialFile::create(pending.clone()).map_err(TransferError::of_file(&pending)).map_err(failed)?;
    let uploaded = remote.upload(&pending, name).map_err(failed)?;
    std::fs::rename(&pending, directory.join(name))
        .and_then(|()| sync_directory(directory))
        .map_err(|error| format!("cannot rename {}: {error}", pending.display()))?;
    Ok(format!("Uploaded it to {uploaded}.\n"))
}

/// For a standby, also returns the time up to which the file has all of the source's writes.
fn download(
    flags: &BackupFlags,
    access: &Access,
    destination: &mut Destination,
) -> Result<(FileSummary, Option<Timestamp>), TransferError> {
    let mut connection = Connection::open(&flags.node, access, SILENCE_MAX)?;
    connection.require_kvorum()?;
    if flags.with_settings {
        connection.request(&["REPLCONF", "rdb-settings", "1"])?;
    }
    let asked_at = Timestamp::wall_now();
    let lag_ms = connection.request(&["REPLCONF", "rdb-lag", "1"])?.parse::<u64>().ok();
    request_file(&mut connection)?;
    let name = destination.name();
    let summary = receive_file(connection, destination, &name)?;
    Ok((summary, lag_ms.map(|ms| Timestamp(asked_at.0.saturating_sub_unsigned(ms)))))
}

fn report(flags: &BackupFlags, summary: &FileSummary, name: &Path) -> String {
    let readers = match summary.version {
        Version::REDIS_5_0 => "Valkey, and Redis 5",
        Version::REDIS_7_0 => "Valkey, and Redis 7.0",
        Version::REDIS_7_2 => "Valkey, and Redis 7.2",
        Version::REDIS_7_4 => "Redis 7.4",
        Version(_) => "Redis 8.8",
    };
    let modules = if summary.needs_modules { ", given the modules for its keys' types" } else { "" };
    let settings = if flags.with_settings {
        "It includes the ACL users and the cluster-wide settings."
    } else {
        "It leaves out ACL users and settings; --with-settings includes them."
    };
    let keys = keys(summary.key_count);
    let size = HumanBytes(summary.bytes);
    let name = name.display();
    format!("Saved {keys} ({size}) to {name}.\nThe file also loads in {readers} or later{modules}.\n{settings}\n")
}
