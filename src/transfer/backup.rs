//! `kvorum backup`. The node assembles the file (`server/backup/`); this command verifies and stores it.

use std::path::{Path, PathBuf};

use clap::Args;
use indicatif::HumanBytes;

use super::download::{Downloaded, SILENCE_MAX, receive_file, request_file};
use super::error::{TransferError, keys};
use crate::client::{Access, AccessFlags, Connection};
use crate::config::HostPort;
use crate::files::{PartialFile, is_backup};
use crate::rdb::file::Version;

#[derive(Debug, Args)]
pub struct BackupFlags {
    /// The file to write. An earlier backup is replaced once the new one is complete.
    #[arg(value_name = "FILE.rdb")]
    file: PathBuf,
    /// Client address of any node of the cluster.
    #[arg(long, value_name = "HOST:PORT", default_value = "127.0.0.1:6379")]
    node: HostPort,
    #[command(flatten)]
    pub access: AccessFlags,
}

/// Returns the text to print.
pub fn backup(flags: &BackupFlags, access: &Access) -> Result<String, String> {
    let Downloaded { key_count, bytes, version } =
        write_file(&flags.file, &flags.node, access).map_err(|error| format!("{error}\nNo backup was written."))?;
    let readers = match version {
        Version::REDIS_5_0 => "Valkey, and Redis 5",
        Version::REDIS_7_0 => "Valkey, and Redis 7.0",
        Version::REDIS_7_2 => "Valkey, and Redis 7.2",
        Version::REDIS_7_4 => "Redis 7.4",
        Version(_) => "Redis 8.8",
    };
    let (keys, size, file) = (keys(key_count), HumanBytes(bytes), flags.file.display());
    Ok(format!("Saved {keys} ({size}) to {file}.\nThe file also loads in {readers} or later.\n"))
}

fn write_file(path: &Path, node: &HostPort, access: &Access) -> Result<Downloaded, TransferError> {
    if path == Path::new("-") {
        return Err(TransferError::StandardOutput);
    }
    // § `import` takes the same arguments, so one wrong word would otherwise destroy a dump of Redis.
    if path.metadata().is_ok_and(|found| found.is_file() && found.len() > 0) && !is_backup(path) {
        return Err(TransferError::ForeignFile(path.to_owned()));
    }
    let mut file = PartialFile::create(path.to_owned()).map_err(TransferError::of_file(path))?;
    let mut connection = Connection::open(node, access, SILENCE_MAX)?;
    connection.require_kvorum()?;
    request_file(&mut connection)?;
    let downloaded = receive_file(connection, &mut file, path)?;
    file.complete().map_err(TransferError::of_file(path))?;
    Ok(downloaded)
}
