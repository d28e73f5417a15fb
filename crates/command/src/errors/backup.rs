//! The error replies of SAVE, BGSAVE, BGREWRITEAOF, REPLCONF and SYNC. Only the first three texts are Redis's.

#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
pub enum BackupError {
    #[error("ERR Background save already in progress")]
    InProgress,
    #[error("ERR Background append only file rewriting already in progress")]
    RewriteInProgress,
    #[error("ERR Unrecognized REPLCONF option: {0}")]
    Option(String),
    #[error(
        "ERR Kvorum cannot feed a Redis replica; start Redis on a file from `kvorum backup`, or send \
         REPLCONF capa eof rdb-only 1 before SYNC"
    )]
    NoReplicas,
    #[error("ERR this node is already sending {0} backups")]
    TooMany(usize),
    #[error("CLUSTERDOWN cannot back up group {0}: it has no reachable leader")]
    NoLeader(u32),
    #[error("ERR the node that supplied group {0} stopped answering during the backup")]
    Lost(u32),
    #[error("ERR cannot write {path}: {reason}")]
    File { path: String, reason: String },
    #[error("ERR the node is stopping")]
    Stopping,
    #[error("NOPERM a backup with users and settings needs the permissions for ACL LIST and CONFIG GET")]
    SettingsDenied,
    #[error("ERR the meta group did not confirm the time of the backup ({0})")]
    RecordUnknown(String),
    #[error("ERR this node is short of disk space, and takes by itself the snapshots that fit")]
    NoSpaceForSnapshots,
    #[error("ERR this node has lost a file: {0}. Run `kvorum backup` to save its keys elsewhere")]
    LostFile(String),
}
