//! Tests of the log together with the state machines, on real files.

use std::fs;
use std::path::Path;
use std::sync::Arc;

use bytes::Bytes;
use kvorum_keyspace::{HashSecret, Keyspace};
use kvorum_raft::log::{Disk, Fault, MemoryDisk};
use kvorum_raft::snapshot::verify;
use kvorum_raft::{Batch, Entry, Fsync, GroupLog, LogOptions, NodeLog, RealDisk, SnapshotTurns, TypeConfig, log_id_at};
use kvorum_topology::{GroupId, ReplicaId};
use openraft::entry::RaftEntry;
use openraft::storage::{RaftLogStorage, RaftLogStorageExt, RaftSnapshotBuilder, RaftStateMachine};
use openraft::testing::log::{StoreBuilder, Suite};
use openraft::{EntryPayload, StorageError};

use crate::replica::meta::{MetaMachine, MetaState};
use crate::state_machine::{GroupMachine, GroupState, SnapshotStore};

const KEY: (GroupId, ReplicaId) = (GroupId(1), ReplicaId(1));

fn open(directory: &Path) -> NodeLog {
    let options = LogOptions { fsync: Fsync::Always, segment_bytes: 64 << 20, accept_loss: false, memory_bytes: 3000 };
    NodeLog::open(directory, options).expect("opens").0
}

struct Builder;

impl StoreBuilder<TypeConfig, GroupLog, GroupMachine, (tempfile::TempDir, NodeLog)> for Builder {
    async fn build(&self) -> Result<((tempfile::TempDir, NodeLog), GroupLog, GroupMachine), StorageError<TypeConfig>> {
        let directory = tempfile::tempdir().expect("a directory");
        let node_log = open(&directory.path().join("log"));
        let log = node_log.group(KEY.0, KEY.1);
        let state = Arc::new(GroupState::new(KEY.0, KEY.1, 7, Keyspace::new(HashSecret([1; 4])), None));
        let snapshots = kvorum_raft::run_unpaused(SnapshotStore::open(
            Arc::new(RealDisk),
            directory.path().join("snapshots"),
            SnapshotTurns::new(0),
            &state,
            &log,
        ))
        .expect("opens");
        let machine = GroupMachine { state, log: log.clone(), snapshots: Some(snapshots), gate: Default::default() };
        Ok(((directory, node_log), log, machine))
    }
}

#[test]
#[ignore = "ci"]
fn ci_the_log_passes_openrafts_conformance_suite() {
    let runtime = tokio::runtime::Builder::new_current_thread().enable_all().build().expect("a runtime");
    runtime.block_on(Suite::test_all(Builder)).expect("conforms");
}

#[tokio::test]
async fn a_replica_that_lost_the_snapshot_its_log_continues_is_refused() {
    let directory = tempfile::tempdir().expect("a directory");
    let place = directory.path().join("groups/1-1");
    let node_log = open(&directory.path().join("log"));
    let mut log = node_log.group(KEY.0, KEY.1);
    let entry = |index| Entry::new(log_id_at(index), EntryPayload::Normal(Batch(Bytes::from_static(b"v"))));
    log.blocking_append((0..10).map(entry).collect::<Vec<_>>()).await.expect("appends");
    let machine = |log: &GroupLog| {
        let state = Arc::new(GroupState::new(KEY.0, KEY.1, 7, Keyspace::new(HashSecret([1; 4])), None));
        let snapshots = kvorum_raft::run_unpaused(SnapshotStore::open(
            Arc::new(RealDisk),
            place.clone(),
            SnapshotTurns::new(0),
            &state,
            log,
        ))?;
        Ok::<_, std::io::Error>(GroupMachine {
            state,
            log: log.clone(),
            snapshots: Some(snapshots),
            gate: Default::default(),
        })
    };
    let mut saved = machine(&log).expect("nothing is purged yet");
    saved.state.update_applied(|applied| applied.log_id = Some(log_id_at(6)));
    saved.get_snapshot_builder().await.build_snapshot().await.expect("builds");
    log.purge(log_id_at(6)).await.expect("purges");
    machine(&log).expect("the log continues the snapshot");
    log.purge(log_id_at(7)).await.expect("purges");
    let refused = machine(&log).expect_err("entry 7 is nowhere").to_string();
    assert!(
        refused.contains("groups/1-1") && refused.contains("up to 7") && refused.contains("ends at 6"),
        "{refused}"
    );
    fs::remove_dir_all(&place).expect("removes");
    let refused = machine(&log).expect_err("entries up to 7 are nowhere").to_string();
    assert!(refused.contains("there is none"), "{refused}");
    let meta = MetaMachine::open(
        Arc::new(RealDisk),
        Arc::new(MetaState::new(KEY.1, 7, 0, Arc::default(), None)),
        log.clone(),
        place,
    );
    assert!(meta.expect_err("the same").to_string().contains("lacks the snapshot"));
}

#[tokio::test(start_paused = true)]
async fn the_meta_group_builds_and_installs_snapshots_whose_temporary_files_are_deleted() {
    let directory = tempfile::tempdir().expect("a directory");
    let node_log = open(directory.path());
    for operation in 1..=5 {
        let disk = MemoryDisk::default();
        let [mut sender, mut receiver] = ["/sender", "/receiver"].map(|place| {
            let state = Arc::new(MetaState::new(KEY.1, 7, 0, Arc::default(), None));
            MetaMachine::open(Arc::new(disk.clone()), state, node_log.group(KEY.0, KEY.1), place.into()).expect("opens")
        });
        disk.fail_at(operation, Fault::Cleaned);
        let mut built = sender.get_snapshot_builder().await.build_snapshot().await.expect("builds");
        let received = Path::new("/receiver/received.tmp");
        disk.fail_at(u64::MAX, Fault::Cleaned);
        disk.rename(&built.snapshot.path, received).expect("renames");
        built.snapshot.path = received.to_owned();
        disk.fail_at(disk.operations() + 1, Fault::Cleaned);
        receiver.install_snapshot(&built.meta, built.snapshot).await.expect("installs");
        verify(&disk, &receiver.files.newest().expect("it is published")).expect("whole");
    }
}
