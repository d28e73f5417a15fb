//! The error replies of ACL checks and of the ACL command. Those about a rule's syntax are in `acl/error.rs`.

use std::fmt;

use serde::{Deserialize, Serialize};

use crate::errors::general::WireError;

/// How much of a name or key a denial keeps.
const KEPT_BYTES_MAX: usize = 1024;

#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
pub enum AclError {
    #[error("NOPERM {0}")]
    Denied(Box<Denial>),
    #[error("ERR ACL failure in script: {0}")]
    DeniedInScript(Box<Denial>),
    /// The option is BY or GET.
    #[error("ERR {0} option of SORT denied due to insufficient ACL permissions.")]
    SortLookup(&'static str),
    #[error("ERR The 'default' user cannot be removed")]
    DefaultUser,
    #[error("ERR Unknown category '{0}'")]
    UnknownCategory(String),
    #[error("ERR User '{0}' not found")]
    UnknownUser(String),
    #[error("ERR Command '{0}' not found")]
    UnknownCommand(String),
    #[error(
        "ERR ACL GENPASS argument must be the number of bits for the output password, a positive number up to 4096"
    )]
    PasswordBits,
    /// Tools match on the first sentence.
    #[error(
        "ERR This Redis instance is not configured to use an ACL file. Kvorum stores users with the cluster's data, so \
         they survive restarts without one."
    )]
    NoFile,
}

/// Something that a user was refused, as ACL LOG records it.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct Denial {
    pub user: Vec<u8>,
    pub reason: DenialReason,
    /// The command, key, channel or database.
    pub object: Vec<u8>,
}

/// In the order in which a request is checked.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub enum DenialReason {
    Auth,
    Command,
    Key,
    Channel,
    /// Checked before the command. § It stands last because nodes send each other the number of the variant.
    Database,
}

impl Denial {
    pub fn new(user: &[u8], reason: DenialReason, object: &[u8]) -> Self {
        let kept = |bytes: &[u8]| bytes[..bytes.len().min(KEPT_BYTES_MAX)].to_vec();
        Self { user: kept(user), reason, object: kept(object) }
    }

    /// The answer of ACL DRYRUN, which also names a key or channel.
    pub fn explanation(&self) -> Vec<u8> {
        if self.reason == DenialReason::Database {
            return [b"User ", &self.user[..], b" has no permissions to access database ", &self.object].concat();
        }
        let verb: &[u8] = if self.reason == DenialReason::Command { b"run" } else { b"access" };
        let noun = self.reason.text().as_bytes();
        [b"User ", &self.user[..], b" has no permissions to ", verb, b" the '", &self.object, b"' ", noun].concat()
    }
}

impl fmt::Display for Denial {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self.reason {
            DenialReason::Key | DenialReason::Channel => write!(f, "No permissions to access a {}", self.reason.text()),
            DenialReason::Database => f.write_str("No permissions to access database"),
            DenialReason::Auth | DenialReason::Command => {
                let user = WireError::echo(&self.user);
                let command = WireError::echo(&self.object);
                write!(f, "User {user} has no permissions to run the '{command}' command")
            }
        }
    }
}

impl DenialReason {
    /// As ACL LOG prints it.
    pub fn text(self) -> &'static str {
        match self {
            Self::Auth => "auth",
            Self::Command => "command",
            Self::Key => "key",
            Self::Channel => "channel",
            Self::Database => "database",
        }
    }
}
