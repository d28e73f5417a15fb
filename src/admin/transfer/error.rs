//! Why an import or a backup has failed, and how its messages show keys and counts.

use std::io;
use std::path::{Path, PathBuf};

use indicatif::HumanCount;

use crate::admin::client::ClientError;
use crate::command::rdb_file::FileError;
use crate::config::HostPort;
use crate::tls::TlsError;

const SHOWN_KEY_BYTES_MAX: usize = 80;

#[derive(Debug, thiserror::Error)]
pub enum TransferError {
    #[error(transparent)]
    Client(#[from] ClientError),
    #[error(transparent)]
    Tls(#[from] TlsError),
    #[error("{}: {source}", path.display())]
    File { path: PathBuf, source: io::Error },
    #[error("{name}: {source}")]
    Rdb { name: String, source: FileError },
    #[error("{0}: more data follows the dump; if this is an append-only file, have Redis load it and SAVE")]
    Trailing(String),
    #[error("{0} is the base of an append-only file and lacks the later writes; have Redis load them and SAVE")]
    AofBase(String),
    #[error("--node {0} is not a Kvorum node")]
    NotKvorum(HostPort),
    #[error("{0} is a replica that has lost its primary, so keys may be missing or outdated")]
    DetachedReplica(HostPort),
    #[error("{} exists and is not a Kvorum backup; move it away or choose another name", .0.display())]
    ForeignFile(PathBuf),
    #[error("a backup needs a file name; `redis-cli --rdb -` writes to standard output")]
    StandardOutput,
    /// Does not repeat the address, which may hold a password.
    #[error("the source's address must have the form redis[s]://[[USER]:PASSWORD@]HOST[:PORT][/DATABASE]")]
    Url,
    #[error("the source cluster is moving slots, or does not serve them all; try again when it is stable")]
    UnstableSource,
    #[error("{address} dumped the key {} in a format that Kvorum cannot read", shown(.key))]
    UnreadableDump { address: HostPort, key: Vec<u8> },
    #[error("Kvorum cannot store these keys; add --skip-unsupported to import the others:\n{0}")]
    Unsupported(String),
    #[error("the function libraries exceed the number or the size that a cluster can hold")]
    TooManyLibraries,
    #[error("the key {} exists already in database {database}; add --replace or --keep-existing", shown(.key))]
    KeyExists { database: u64, key: Vec<u8> },
    #[error("the cluster has other functions of the same name ({0}); add --replace or --keep-existing")]
    LibraryExists(String),
    #[error("the cluster refused the function libraries: {0}")]
    LibrariesRefused(String),
    #[error("the cluster refused {command}: {message}")]
    CommandRefused { command: &'static str, message: String },
    #[error("the cluster refused the key {}: {message}", shown(.key))]
    KeyRefused { key: Vec<u8>, message: String },
    #[error("the large key {} was evicted or interrupted each time it was sent", shown(.0))]
    LargeKey(Vec<u8>),
    #[error("the cluster has been unavailable for too long: {0}")]
    Unavailable(ClientError),
}

impl TransferError {
    pub fn of_file(path: &Path) -> impl Fn(io::Error) -> Self {
        |source| Self::File { path: path.to_owned(), source }
    }
}

/// A key in quotes, shortened, and without bytes that a terminal would interpret.
pub fn shown(key: &[u8]) -> String {
    let (start, rest) = key.split_at(key.len().min(SHOWN_KEY_BYTES_MAX));
    format!("\"{}\"{}", start.escape_ascii(), if rest.is_empty() { "" } else { "..." })
}

pub fn keys(count: u64) -> String {
    format!("{} {}", HumanCount(count), if count == 1 { "key" } else { "keys" })
}
