//! What a replica's log and snapshot say of its vote, its last entry and its group's voters. A node whose own log is in
//! doubt asks for this (`bootstrap/damaged_tail/`). The replica need not be running.

use std::collections::BTreeSet;
use std::io;
use std::path::Path;
use std::sync::Arc;

use kvorum_raft::snapshot::{SnapshotReader, newest_in};
use kvorum_raft::{Disk, GroupLog, LeaderId, LogId, SnapshotMeta, blocking};
use kvorum_runtime::collections::CollectTree;
use kvorum_topology::{GroupId, ReplicaId};
use serde::{Deserialize, Serialize};

use crate::replica::meta::MetaContent;
use crate::replica::retention::replica_directory;
use crate::state_machine::Head;

#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct LogEnd {
    pub group: GroupId,
    pub replica: ReplicaId,
    pub vote: Option<LeaderId>,
    pub last: Option<LogId>,
    /// The voters of the newest membership, which are those of both sets during a change.
    pub voters: BTreeSet<ReplicaId>,
}

impl LogEnd {
    /// § Returns when the end is durable. A floor that its only holder lost in a power cut could not be reached.
    pub async fn read(log: GroupLog, disk: Arc<dyn Disk>, data_directory: &Path) -> io::Result<Self> {
        let (group, replica) = log.key();
        let directory = replica_directory(data_directory, group, replica);
        let read = log.clone();
        let end = blocking(move || Self::read_now(&read, &*disk, &directory)).await??;
        log.flush().await?;
        Ok(end)
    }

    fn read_now(log: &GroupLog, disk: &dyn Disk, directory: &Path) -> io::Result<Self> {
        let (group, replica) = log.key();
        let vote = log.vote().map(|vote| vote.leader_id);
        let last = log.last_log_id();
        // The log comes first, because a snapshot is published before its entries are purged.
        let logged = log.last_membership().unwrap_or_default();
        let snapshot = read_snapshot_meta(group, disk, directory)?;
        let newest = std::cmp::max_by_key(logged, snapshot.last_membership, |membership| *membership.log_id());
        let voters = newest.membership().voter_ids().map(ReplicaId).collect_tree();
        Ok(Self { group, replica, vote, last: last.max(snapshot.last_log_id), voters })
    }
}

fn read_snapshot_meta(group: GroupId, disk: &dyn Disk, directory: &Path) -> io::Result<SnapshotMeta> {
    let Some(path) = newest_in(disk, directory) else { return Ok(SnapshotMeta::default()) };
    let mut reader = SnapshotReader::open(disk, &path)?;
    if group == GroupId::META { Ok(MetaContent::read(reader)?.meta()) } else { Ok(Head::read(&mut reader)?.meta()) }
}
