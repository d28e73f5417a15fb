//! Frees the disk space that groups do not free by themselves: old log segments that quiet groups hold, and the files
//! of removed replicas.
//!
//! A busy group takes snapshots and purges its own log (`group/replica/maintenance.rs`). But segments are shared, so a
//! group that writes little, above all the meta group, would keep other groups' entries on disk for ever.

use std::collections::BTreeSet;
use std::fs;
use std::path::{Path, PathBuf};
use std::sync::atomic::Ordering::Relaxed;
use std::time::Duration;

use kvorum_raft::log::{GroupLog, NodeLog, Pin, Space};
use kvorum_raft::snapshot::DiskPlan;
use kvorum_raft::{GROUPS_DIRECTORY, TypeConfig};
use kvorum_topology::{GroupId, ReplicaId};
use openraft::async_runtime::watch::WatchReceiver;
use openraft::storage::RaftStateMachine;

use crate::replica::handle::Group;
use crate::replica::maintenance::ENTRIES_PURGED_AT_ONCE;

/// The pause between two steps of a purge.
const STEP: Duration = Duration::from_millis(10);
/// § The log that is kept for a standby takes at most `1 / STANDBY_PART` of the disk space for logs, so that it never
/// causes a write to be refused.
const STANDBY_PART: u64 = 3;

/// Caps the snapshot thresholds of the node's replicas by the free space. Returns the size that the node's log may
/// reach while the replicas purge by themselves.
///
/// A quiet replica counts with its whole threshold too. Otherwise a busy neighbour would make it rewrite its data far
/// more often than its own writes do.
pub fn plan_log<'a>(groups: impl Iterator<Item = &'a Group>, space: &Space, log_bytes_max: u64) -> u64 {
    let replicas: Vec<(&Group, u64)> = groups.map(|group| (group, group.keyspace().counters().bytes)).collect();
    let plan = DiskPlan {
        spare_bytes: space.spare_bytes(),
        log_bytes: space.room().log_bytes(),
        log_bytes_max,
        data_bytes: replicas.iter().map(|(_, data_bytes)| data_bytes).sum(),
    };

    let standby_bytes = plan.log_space_bytes() / STANDBY_PART / replicas.len().max(1) as u64;
    let mut thresholds = 0u64;
    let mut for_standby = 0u64;
    for (group, data_bytes) in replicas {
        let threshold = &group.state().snapshot_threshold;
        let has_standby = group.state().duties.wanted_log_bytes() > 0;
        threshold.set_cap(plan.cap_for(data_bytes) / if has_standby { 2 } else { 1 });
        group.state().standby_disk_bytes.store(standby_bytes, Relaxed);
        for_standby += if group.log.is_on_disk() { group.standby_log_bytes() } else { 0 };
        thresholds = thresholds.saturating_add(threshold.bytes_max(data_bytes).max(log_bytes_max));
    }
    thresholds.max(log_bytes_max).saturating_mul(2).saturating_add(for_standby)
}

/// Purges the entries of `pin` as far as a snapshot covers them, or else takes a newer snapshot for the next call.
/// § Uncommitted entries are written to the log again, since without a quorum they may stay uncommitted for days.
pub(crate) async fn release<SM>(raft: openraft::Raft<TypeConfig, SM>, log: GroupLog, pin: Pin)
where
    SM: RaftStateMachine<TypeConfig>,
{
    // Errors are ignored: a stopped core is reported elsewhere, and the next call tries again.
    let covered = pin.snapshot.map(|snapshot| snapshot.min(pin.index)).filter(|covered| pin.purged < Some(*covered));
    if let Some(last) = covered {
        let mut index = pin.purged.unwrap_or(0);
        while index < last {
            index = (index + ENTRIES_PURGED_AT_ONCE as u64).min(last);
            let _ = raft.trigger().purge_log(index).await;
            tokio::time::sleep(STEP).await;
        }
        return;
    }
    let applied_more = {
        let metrics = raft.data_metrics();
        let applied = metrics.borrow_watched().last_applied;
        log.snapshot_index() < applied.map(|applied| applied.index)
    };
    if applied_more {
        let _ = raft.trigger().snapshot().await;
    } else if let Err(error) = log.write_again().await {
        tracing::warn!(?log, %error, "entries that are not committed hold old segments of the log");
    }
}

/// Removes from the log every replica that is neither in `kept` nor of a group in `starting`, and returns the
/// directories of such replicas.
///
/// § Replica ids are never reused, so a replica that is unwanted once may be deleted at any later time. After a crash,
/// the next start removes the rest.
pub fn forget_others(
    log: &NodeLog,
    data_directory: &Path,
    kept: &BTreeSet<(GroupId, ReplicaId)>,
    starting: &BTreeSet<GroupId>,
) -> Vec<PathBuf> {
    let unwanted = |key: &(GroupId, ReplicaId)| !kept.contains(key) && !starting.contains(&key.0);
    for (group, replica) in log.replicas().into_iter().filter(unwanted) {
        tracing::info!(%group, %replica, "this node has no such replica any more: its log is removed");
        log.remove_group(group, replica);
    }
    let directories = fs::read_dir(replicas_directory(data_directory)).into_iter().flatten().flatten();
    let directories = directories.map(|directory| directory.path());
    directories.filter(|path| replica_of(path).is_some_and(|key| unwanted(&key))).collect()
}

fn replicas_directory(data_directory: &Path) -> PathBuf {
    data_directory.join(GROUPS_DIRECTORY)
}

/// The directory of a replica's snapshots.
pub(crate) fn replica_directory(data_directory: &Path, group: GroupId, replica: ReplicaId) -> PathBuf {
    replicas_directory(data_directory).join(format!("{group}-{replica}"))
}

/// The replica that owns this directory, or `None` if the name is not that of a replica's directory.
pub(crate) fn replica_of(directory: &Path) -> Option<(GroupId, ReplicaId)> {
    let (group, replica) = directory.file_name()?.to_str()?.split_once('-')?;
    Some((GroupId(group.parse().ok()?), ReplicaId(replica.parse().ok()?)))
}

#[cfg(test)]
mod tests {
    use kvorum_raft::log::{Fsync, LogOptions};
    use kvorum_raft::{LeaderId, LogId};

    use super::*;

    #[test]
    fn what_is_left_of_other_replicas_is_forgotten_for_good() {
        let directory = tempfile::tempdir().expect("a directory");
        let options = LogOptions { fsync: Fsync::Always, segment_bytes: 1 << 20, accept_loss: false, memory_bytes: 0 };
        let open = || NodeLog::open(&directory.path().join("log"), options).expect("opens").0;
        let key = |group, replica| (GroupId(group), ReplicaId(replica));
        let log = open();
        for (group, replica) in [key(0, 1), key(1, 4), key(2, 5), key(3, 6), key(3, 7)] {
            log.group(group, replica).snapshot_saved(LogId::new(LeaderId { term: 1, node_id: 1 }, 1));
            fs::create_dir_all(replica_directory(directory.path(), group, replica)).expect("creates");
        }
        fs::create_dir(directory.path().join("groups/lost+found")).expect("creates");
        let kept = [key(0, 1), key(3, 7)].into();
        let starting = [GroupId(2)].into();
        let mut gone = forget_others(&log, directory.path(), &kept, &starting);
        gone.sort();
        assert_eq!(
            gone,
            [key(1, 4), key(3, 6)].map(|(group, replica)| replica_directory(directory.path(), group, replica))
        );
        assert_eq!(log.replicas(), [key(0, 1), key(2, 5), key(3, 7)]);
        drop(log);
        assert_eq!(open().replicas(), [key(0, 1), key(2, 5), key(3, 7)], "also after a restart");
    }
}
