//! Error replies about transactions, and about running scripts.

use crate::errors::WireError;

#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
pub enum TransactionError {
    #[error("ERR MULTI calls can not be nested")]
    Nested,
    #[error("ERR {0} without MULTI")]
    NotOpen(&'static str),
    #[error("ERR WATCH inside MULTI is not allowed")]
    WatchInside,
    #[error("ERR Command not allowed inside a transaction")]
    NotAllowed,
    #[error("EXECABORT Transaction discarded because of previous errors.")]
    Aborted,
    #[error("EXECABORT Transaction discarded because of: {0}")]
    AbortedBy(Box<WireError>),
    /// Our own: its writes must fit one message to a follower.
    #[error("ERR transaction or script exceeds maximum allowed size (268435456 bytes); nothing was written")]
    TooLarge,
    /// Our own.
    #[error("ERR watched keys exceed maximum allowed size (67108864 bytes)")]
    TooManyWatched,
    /// Our own.
    #[error("ERR '{0}' in a transaction or script needs a cluster with a single group")]
    NeedsSingleGroup(&'static str),
    /// Our own.
    #[error(
        "OOM transaction or script needs more memory than a node has left; nothing was written. Delete in smaller batches"
    )]
    DeletesTooMuch,
}

#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
pub enum EvalError {
    #[error("NOSCRIPT No matching script. Please use EVAL.")]
    NoScript,
    #[error("ERR Function not found")]
    NoFunction,
    #[error("ERR Number of keys can't be negative")]
    NegativeKeyCount,
    #[error("ERR Bad number of keys provided")]
    BadKeyCount,
    #[error("ERR Can not execute a script with write flag using *_ro command.")]
    NotReadOnly,
    #[error("ERR Can not run script on cluster, 'no-cluster' flag is set.")]
    NoCluster,
    #[error("OOM allow-oom flag is not set on the script, can not run it when used memory > 'maxmemory'")]
    OutOfMemory,

    // Replies to a script's own commands.
    #[error("ERR Unknown Redis command called from script")]
    UnknownCommand,
    #[error("ERR Wrong number of args calling Redis command from script")]
    WrongArity,
    #[error("ERR This Redis command is not allowed from script")]
    NotAllowed,
    #[error("ERR Write commands are not allowed from read-only scripts.")]
    ReadOnly,
    #[error("ERR Script attempted to access keys that do not hash to the same slot")]
    CrossSlot,
}
