//! The error replies of FT.* that concern the cluster or the node. Those about a definition or a query are in
//! `search/error.rs`. The texts without a code are Redis's.

use kvorum_topology::{ALIAS_COUNT_MAX, INDEX_COUNT_MAX, INDEXES_BYTES_MAX};

#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
pub enum IndexError {
    #[error("Cannot create index on db != 0")]
    Database,
    #[error("ERR SKIPINITIALSCAN is not supported, because an index always covers the existing keys; leave it out")]
    SkipInitialScan,
    #[error("Alias already exists")]
    AliasExists,
    #[error("Alias does not exist")]
    UnknownAlias,
    #[error("Alias conflicts with an existing index name")]
    AliasIsIndex,
    #[error("Unknown index name (or name is an alias itself)")]
    AliasTarget,
    #[error("Cursor not found, id: {0}")]
    UnknownCursor(u64),
    #[error("Cursor does not exist")]
    NoCursorToDelete,
    #[error("ERR this node has {0} open cursors, the most that are possible; read or delete some")]
    TooManyCursors(usize),
    #[error("ERR the cursors of this node would hold more than {0} bytes; use LIMIT, or read or delete other cursors")]
    CursorsTooLarge(usize),
    #[error("ERR index definitions and aliases exceed maximum allowed size ({INDEXES_BYTES_MAX} bytes for all)")]
    TooLarge,
    #[error("ERR indexes exceed maximum allowed number ({INDEX_COUNT_MAX})")]
    TooManyIndexes,
    #[error("ERR aliases exceed maximum allowed number ({ALIAS_COUNT_MAX})")]
    TooManyAliases,
    #[error("ERR indexes are cluster-wide and need a quorum of the meta group; no index was changed ({0})")]
    NoQuorum(String),
    #[error("ERR the meta group did not confirm the change, so indexes may or may not have changed ({0})")]
    Unknown(String),
    #[error("ERR too many changes of indexes are waiting on this node; no index was changed")]
    TooManyChanges,
    #[error("TRYAGAIN the definition of the index is being changed")]
    Changing,
    #[error("ERR the index is still being built; INFO search shows how much is left")]
    StillIndexing,
    #[error("ERR keys are added to the index faster than they are deleted; the index was not dropped")]
    StillWritten,
    #[error("ERR some keys may not have been deleted, so the index was not dropped; run the command again")]
    DeletionUnknown,
    #[error(
        "ERR the keys were deleted, and the search indexes may or may not have been dropped; run the command again: {0}"
    )]
    KeptAfterFlush(String),
    #[error("ERR the index and its keys may or may not have been deleted; run the command again: {0}")]
    DropUnfinished(String),
    #[error("ERR a transaction with a search may hold nothing but searches, and may watch no key")]
    MixedTransaction,
    #[error("ERR a transaction may hold at most {0} searches")]
    TooManySearches(usize),
    #[error("OOM there is no room to build the index; delete keys, raise maxmemory, or drop the index without DD")]
    NoRoom,
}
