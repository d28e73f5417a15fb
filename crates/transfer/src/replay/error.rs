//! Why Redis's commands cannot be replayed.

use std::io;

use kvorum_keyspace::rdb::file::{FileError, shown_key};

#[derive(Debug, thiserror::Error)]
pub enum ReplayError {
    #[error(transparent)]
    Io(#[from] io::Error),
    #[error(transparent)]
    Rdb(#[from] FileError),
    #[error("the last command or transaction is cut off")]
    CutOff,
    #[error("the commands are damaged after byte {offset}")]
    Damaged { offset: u64 },
    #[error("a command or transaction is larger than 528 MiB")]
    TooLarge,
    #[error("Kvorum cannot replay the command {}", shown_key(.0))]
    Unknown(Vec<u8>),
    #[error(
        "Kvorum cannot replay {0}: Redis has logged a script instead of its writes, as it does before version 5 or with \
         lua-replicate-commands no"
    )]
    Script(String),
    #[error("{command} failed: {message}")]
    Failed { command: String, message: String },
    #[error("the key {} has the type {type_name}, which Kvorum cannot store", shown_key(.key))]
    ForeignKey { key: Vec<u8>, type_name: String },
    #[error("database {0} is in use, and Kvorum has only 0 to 15")]
    Database(u64),
    #[error("Kvorum cannot keep {0}; `kvorum import --dry-run` from the server lists all such rules")]
    LostRule(String),
    #[error("{0} reaches several key slots, which needs a cluster with one group")]
    AcrossSlots(String),
    #[error("{0} joins keys that the setting spread keeps apart; found a cluster without their prefix")]
    KeysApart(String),
    #[error("the source is moving slots")]
    SlotMove,
}

impl ReplayError {
    pub fn failed(command: &str, error: impl ToString) -> Self {
        Self::Failed { command: command.to_uppercase().replace('|', " "), message: error.to_string() }
    }
}
