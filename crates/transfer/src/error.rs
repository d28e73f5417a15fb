//! Why an import or a backup has failed, and how its messages show keys and counts.

use std::io;
use std::path::{Path, PathBuf};

use indicatif::HumanCount;
use kvorum_config::HostPort;
use kvorum_config::tls::TlsError;
use kvorum_control::files::CarriedError;
use kvorum_group::offline::SalvageError;
use kvorum_keyspace::rdb::file::{FileError, shown_key};

use super::replay::ReplayError;
use super::survey::Sentinel;
use crate::client::ClientError;

#[derive(Debug, thiserror::Error)]
pub enum TransferError {
    #[error(transparent)]
    Client(#[from] ClientError),
    #[error(transparent)]
    Tls(#[from] TlsError),
    #[error(transparent)]
    Salvage(#[from] SalvageError),
    #[error(
        "the directories hold only a part of the data:\n  {}\nName other nodes' directories too, choose slots with \
         --slots, or give --partial to save what can be read.", .0.join("\n  ")
    )]
    OnlyPart(Vec<String>),
    #[error(transparent)]
    Sentinel(#[from] Sentinel),
    #[error("{}: {source}", path.display())]
    File { path: PathBuf, source: io::Error },
    #[error("{name}: {source}")]
    Rdb { name: String, source: FileError },
    #[error(
        "{name}: {source}. The server has stopped, or has abandoned the transfer, as it may when it is short of \
         memory. Look at its log, and try again"
    )]
    Interrupted { name: String, source: FileError },
    #[error("{0}: more data follows the dump; if this is an append-only file, give it a name that ends in .aof")]
    Trailing(String),
    #[error("{0} is only a part of an append-only file; name its directory or its manifest")]
    AofPart(String),
    #[error("{} is not the manifest of an append-only file, or is damaged", .0.display())]
    Manifest(PathBuf),
    #[error("{name}: {source}{}", way_round(.source))]
    Replay { name: String, source: ReplayError },
    #[error(
        "{name}: the file ends in zero bytes, as a crash or a power loss can leave them. Its first {sound_bytes} bytes \
         hold all of its whole commands. Keep a copy, and cut it there with `truncate -s {sound_bytes}`"
    )]
    ZeroedTail { name: String, sound_bytes: u64 },
    #[error("{0}: the last command is cut off, and aof-load-truncated is off; repair it with redis-check-aof --fix")]
    CutOff(String),
    #[error("{0} is a directory; name the RDB files in it, or the manifest of an append-only file")]
    Directory(String),
    #[error("{0} is compressed; unpack it first")]
    Compressed(String),
    #[error("{name}: the key {}: {source}", shown_key(.key))]
    Value { name: String, key: Vec<u8>, source: FileError },
    #[error("{0} is a replica that has lost its primary, so keys may be missing or outdated")]
    DetachedReplica(HostPort),
    #[error("{} exists and is not a Kvorum backup; move it away or choose another name", .0.display())]
    ForeignFile(PathBuf),
    #[error("standard {0} is a terminal; use a pipe, or name a file")]
    Terminal(&'static str),
    #[error("--keep needs a directory that exists, and {} is none", .0.display())]
    NoDirectory(PathBuf),
    #[error("--upload needs REMOTE:PATH, where REMOTE is a name from rclone's variables or config file")]
    NoRemote,
    #[error("cannot run rclone: {0}")]
    NoRclone(std::io::Error),
    #[error("rclone {action} failed ({status})")]
    Rclone { action: &'static str, status: std::process::ExitStatus },
    #[error("rclone reported success, but does not list {0}")]
    NotUploaded(String),
    #[error("the source has no users and settings; only a file from `kvorum backup --with-settings` has them")]
    NoSettings,
    #[error("cannot restore the backup's users and settings: {0}")]
    Settings(#[from] CarriedError),
    /// Does not repeat the address, which may hold a password.
    #[error("the source's address must have the form redis[s]://[[USER]:PASSWORD@]HOST[:PORT][/DATABASE]")]
    Url,
    #[error("the source cluster is moving slots, or does not serve them all; try again when it is stable")]
    UnstableSource,
    #[error("{address} dumped the key {} in a format that Kvorum cannot read", shown_key(.key))]
    UnreadableDump { address: HostPort, key: Vec<u8> },
    #[error("Kvorum cannot store these keys; add --skip-unsupported to import the others:\n{0}")]
    Unsupported(String),
    #[error(
        "{name} has keys that Kvorum cannot store:\n{kinds}\nTo load the others, start without the file and run `kvorum \
         import --skip-unsupported` on it."
    )]
    UnsupportedAtStart { name: String, kinds: String },
    #[error("the function libraries exceed the number or the size that a cluster can hold")]
    TooManyLibraries,
    #[error("the search indexes in {0} are damaged, or exceed the number or the size that a cluster can hold")]
    Indexes(String),
    #[error("the key {} exists already in database {database}; add --replace or --keep-existing", shown_key(.key))]
    KeyExists { database: u64, key: Vec<u8> },
    #[error("the cluster has other functions of the same name ({0}); add --replace or --keep-existing")]
    LibraryExists(String),
    #[error("the cluster refused the function libraries: {0}")]
    LibrariesRefused(String),
    #[error("the cluster refused {command}: {message}")]
    CommandRefused { command: &'static str, message: String },
    #[error("the cluster refused the key {}: {message}", shown_key(.key))]
    KeyRefused { key: Vec<u8>, message: String },
    #[error("the large key {} was evicted or interrupted each time it was sent", shown_key(.0))]
    LargeKey(Vec<u8>),
    #[error("the cluster has been unavailable for too long: {0}")]
    Unavailable(ClientError),
}

impl TransferError {
    pub fn of_file(path: &Path) -> impl Fn(io::Error) -> Self {
        |source| Self::File { path: path.to_owned(), source }
    }
}

/// What to do about an append-only file that cannot be replayed.
fn way_round(error: &ReplayError) -> &'static str {
    match error {
        ReplayError::Io(_)
        | ReplayError::Rdb(_)
        | ReplayError::AcrossSlots(_)
        | ReplayError::KeysApart(_)
        | ReplayError::SlotMove => "",
        ReplayError::Damaged { .. } | ReplayError::CutOff => {
            ". Redis refuses such a file too. Keep a copy, and see what `redis-check-aof --fix` can save: it drops all \
             writes after the damage"
        }
        ReplayError::Script(_) | ReplayError::Unknown(_) | ReplayError::Failed { .. } | ReplayError::TooLarge => {
            ". Start Redis on the append-only file and run BGREWRITEAOF, which replaces the commands by their result, or \
             import from that server"
        }
        ReplayError::ForeignKey { .. } | ReplayError::Database(_) | ReplayError::LostRule(_) => {
            ". To leave such keys out, start Redis on the append-only file and import from that server with \
             --skip-unsupported"
        }
    }
}

pub fn keys(count: u64) -> String {
    format!("{} {}", HumanCount(count), if count == 1 { "key" } else { "keys" })
}
