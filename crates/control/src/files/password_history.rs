//! The file `last-passwords` in the data directory: salted hashes of the values that `requirepass` has had.
//!
//! The default user can hold such a value as an ACL password, which outlives a restart. By this record a node that is
//! started with another `requirepass` knows that the password was withdrawn.
//!
//! ```text
//! "KVHIST01" | line feed | JSON of PasswordHistory
//! ```
//!
//! The two digits are the format version.

use std::fs;
use std::io;
use std::path::Path;

use kvorum_config::Secret;
use kvorum_raft::{named, replace_file};
use kvorum_runtime::random;
use serde::{Deserialize, Serialize};
use sha2::{Digest, Sha256};

const FILE_NAME: &str = "last-passwords";
const MAGIC: &[u8] = b"KVHIST01\n";

#[derive(Clone, Serialize, Deserialize)]
pub struct PasswordHistory {
    salt: [u8; 16],
    /// The value that the node was started with, or that CONFIG REWRITE wrote.
    configured: [u8; 32],
    /// The last value of CONFIG SET.
    set: Option<[u8; 32]>,
}

impl PasswordHistory {
    pub(crate) fn new(configured: &Secret) -> Self {
        let mut history = Self { salt: random::draw(), configured: [0; 32], set: None };
        history.note_configured(configured);
        history
    }

    /// `None` if there is no usable record. Blocks.
    pub fn read(directory: &Path) -> io::Result<Option<Self>> {
        let path = directory.join(FILE_NAME);
        let bytes = match fs::read(&path) {
            Ok(bytes) => bytes,
            Err(error) if error.kind() == io::ErrorKind::NotFound => return Ok(None),
            Err(error) => return Err(named(&path, &error)),
        };
        let history = bytes.strip_prefix(MAGIC).and_then(|json| serde_json::from_slice(json).ok());
        if history.is_none() {
            tracing::warn!(path = %path.display(), "this file is damaged, so a changed requirepass changes no ACL user");
        }
        Ok(history)
    }

    /// Changes the record durably. A missing record starts with the password `configured`. Blocks.
    pub fn update(directory: &Path, configured: &Secret, change: impl FnOnce(&mut Self)) -> io::Result<()> {
        let mut history = Self::read(directory)?.unwrap_or_else(|| Self::new(configured));
        change(&mut history);
        replace_file(&directory.join(FILE_NAME), &[MAGIC, &serde_json::to_vec(&history)?])
    }

    pub fn note_configured(&mut self, password: &Secret) {
        self.configured = self.salted(&acl_hash(password));
    }

    /// Records the `requirepass` that the node was started with. If it has changed, it also replaces a recorded value
    /// from CONFIG SET.
    pub fn note_restart(&mut self, password: &Secret) {
        if !self.is_configured(password) {
            self.note_configured(password);
            self.set = self.set.map(|_| self.configured);
        }
    }

    pub fn note_set(&mut self, password: &Secret) {
        self.set = Some(self.salted(&acl_hash(password)));
    }

    pub fn is_configured(&self, password: &Secret) -> bool {
        self.was_configured(&acl_hash(password))
    }

    /// Whether `hash` is that of the configured password. Here and in [`Self::was_set`], `hash` is in the form that an
    /// ACL user holds ([`acl_hash`]).
    pub fn was_configured(&self, hash: &[u8]) -> bool {
        self.configured == self.salted(hash)
    }

    pub fn was_set(&self, hash: &[u8]) -> bool {
        self.set == Some(self.salted(hash))
    }

    fn salted(&self, hash: &[u8]) -> [u8; 32] {
        Sha256::digest([&self.salt[..], hash].concat()).into()
    }
}

/// The hash as an ACL user holds it.
pub fn acl_hash(password: &Secret) -> Vec<u8> {
    const_hex::encode(Sha256::digest(&password.0)).into_bytes()
}
