//! Why a migration has not been finished.

use indicatif::HumanBytes;
use kvorum_keyspace::rdb::file::shown_key;

use crate::client::ClientError;
use crate::error::TransferError;
use crate::follow::LinkError;
use crate::layout::LayoutError;

#[derive(Debug, thiserror::Error)]
pub enum MigrateError {
    #[error(transparent)]
    Transfer(#[from] TransferError),
    #[error(transparent)]
    Client(#[from] ClientError),
    #[error(transparent)]
    Source(#[from] LinkError),
    #[error(transparent)]
    Layout(#[from] LayoutError),
    #[error("every node of the source has to be retired, but {0}; bring it back, or remove it with CLUSTER FORGET")]
    Unreachable(ClientError),
    #[error(
        "nodes of the source were retired in a cut-over that this cluster has not finished; to migrate again, set \
         min-replicas-to-write back on each of them first"
    )]
    RetiredShards,
    #[error("this cluster is a standby or is sealed; migrate into a cluster that takes writes")]
    Standby,
    #[error("a migration takes all databases; leave the number out of the address")]
    OneDatabase,
    #[error("the source's INFO has no {0}; copy it with `kvorum import` instead")]
    Info(&'static str),
    #[error("the source is older than Redis 6.2; stop its writers and run `kvorum import`")]
    Old,
    #[error("the source is a replica; name its primary, {0}")]
    Replica(String),
    #[error(
        "the source has keys in database {0}, and Kvorum has only 0 to 15; move them with MOVE or SWAPDB, or stop the \
         writers and copy the other databases with `kvorum import --skip-unsupported`"
    )]
    Database(u64),
    #[error("the source refuses {command} ({refusal}); allow it, or stop the writers and run `kvorum import`")]
    Forbidden { command: &'static str, refusal: ClientError },
    #[error(
        "the cluster has keys or functions, and the source takes writes; neither was changed.\nIf they were cut over \
         before, the source has forgotten that in a restart: send it REPLICAOF 127.0.0.1 0, or set \
         min-replicas-to-write 1000 on each node of a Redis Cluster. Otherwise, if the cluster's \
         data may be deleted, send FLUSHALL and FUNCTION FLUSH to the cluster, and run this command again."
    )]
    NotEmpty,
    #[error("the source's data takes {}, and the capacity or maxmemory is {} on a node; raise that first", HumanBytes(*.needed), HumanBytes(*.limit))]
    TooLarge { needed: u64, limit: u64 },
    #[error("the cluster follows another server, {0}; send it REPLICAOF with the new address first")]
    OtherSource(String),
    #[error("the cluster does not follow the source any more")]
    NotFollowing,
    #[error(
        "the source has been cut over before, but this cluster is empty; to migrate again, send REPLICAOF NO ONE to the source first"
    )]
    Retired,
    #[error("the cluster cannot follow the source: {0}")]
    Link(String),
    #[error("the key {} in database {database} differs between the source and the cluster", shown_key(.key))]
    Differs { database: u64, key: Vec<u8> },
    #[error("the source has {theirs} keys, and the cluster has {ours}")]
    Counts { theirs: u64, ours: u64 },
    #[error(
        "Sentinels watch the source and would undo the cut-over; once the cluster has its copy, which this command makes \
         without --yes, run SENTINEL REMOVE on each of them"
    )]
    Sentinels,
    #[error("the source would take writes as a replica; set its replica-read-only to yes")]
    Writable,
    #[error("the cluster did not catch up while the writers were held")]
    Behind,
    /// The source may refuse writes.
    #[error("{0}")]
    Halfway(Box<MigrateError>),
}
