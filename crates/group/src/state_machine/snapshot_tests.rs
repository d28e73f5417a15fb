//! Building, sending, installing and loading, also where the disk fails on the way.

use bytes::BytesMut;
use kvorum_keyspace::{HashSecret, Keyspace, Position, Value};
use kvorum_protocol::Protocol;
use kvorum_raft::batch::{self, BatchHeader, BatchKind, Origin};
use kvorum_raft::log::{Fault, Fsync, LogOptions, MemoryDisk, NodeLog, RealDisk, SimulatedLog};
use kvorum_raft::snapshot::verify;
use kvorum_raft::{Batch, LeaderId};
use kvorum_runtime::random::simulated::Chance;
use kvorum_topology::{GroupId, ReplicaId};
use openraft::EntryPayload;
use openraft::storage::{IOFlushed, RaftLogStorage, RaftStateMachine};
use openraft::type_config::TypeConfigExt;

use super::*;
use crate::proposal::Chunk;
use crate::state_machine::machine::GroupMachine;

struct Replica {
    directory: tempfile::TempDir,
    _node_log: NodeLog,
    log: GroupLog,
    state: Arc<GroupState>,
    store: SnapshotStore,
}

fn log_id(index: u64) -> LogId {
    LogId::new(LeaderId { term: 1, node_id: 1 }, index)
}

fn options(fsync: Fsync) -> LogOptions {
    LogOptions { fsync, segment_bytes: 1 << 20, accept_loss: false, memory_bytes: 0 }
}

fn empty_state() -> GroupState {
    GroupState::new(GroupId(1), ReplicaId(1), 7, Keyspace::new(HashSecret([1; 4])), None)
}

impl Replica {
    /// Owns every slot, holds `key` in each of the first buckets, and has applied up to `index`.
    fn new(key: &str, index: u64) -> Self {
        Self::on(Arc::new(RealDisk), key, index)
    }

    fn on(disk: Arc<dyn Disk>, key: &str, index: u64) -> Self {
        let directory = tempfile::tempdir().expect("a directory");
        let (node_log, _) = NodeLog::open(&directory.path().join("log"), options(Fsync::No)).expect("opens");
        let log = node_log.group(GroupId(1), ReplicaId(1));
        let state = Arc::new(empty_state());
        let place = directory.path().join("groups");
        let turns = SnapshotTurns::new(u64::MAX);
        let store = run_unpaused(SnapshotStore::open(disk, place, turns, &state, &log)).expect("opens");
        Slot::all().for_each(|slot| state.keyspace.set_state(slot, SlotState::Owned));
        state.update_slots(|slots| slots.found(Slot::all()));
        for number in 0..5000 {
            let key = format!("{{{number}}}{key}");
            let applied =
                state.keyspace.apply(KeySlot::of_key(key.as_bytes()), Position { index, op: number }, |bucket| {
                    bucket.insert(key.as_bytes(), Value::Slice(&[7; 100]), None);
                });
            assert!(matches!(applied, kvorum_keyspace::Applied::Done(())));
        }
        state.update_applied(|applied| applied.log_id = Some(log_id(index)));
        Self { directory, _node_log: node_log, log, state, store }
    }

    async fn snapshot(&self) -> GroupSnapshot {
        self.store.builder(self.state.clone(), self.log.clone()).build_snapshot().await.expect("builds")
    }

    /// A copy of `snapshot`, as the transport leaves it.
    fn receive(&self, snapshot: &GroupSnapshot) -> SnapshotFile {
        let path = self.directory.path().join("groups/received.tmp");
        let len = std::fs::copy(&snapshot.snapshot.path, &path).expect("copies");
        SnapshotFile::new(path, len)
    }
}

/// Appends entry `index`, which empties the group, and applies it.
async fn flush_group(machine: &mut GroupMachine, index: u64) {
    let mut chunk = Chunk::new(Protocol::Resp2);
    chunk.push_flush();
    let kind = BatchKind::Ops;
    let origin = Origin { replica: 9, nonce: 9 };
    let header = BatchHeader {
        level: 1,
        kind,
        count: 1,
        stamp: Timestamp(9),
        calibration: Default::default(),
        origin,
        seq: 1,
        durable: false,
    };
    let payload = EntryPayload::Normal(batch::encode(&header, [chunk.ops].iter()));
    let entry = Entry { log_id: log_id(index), payload };
    machine.log.append([entry.clone()], IOFlushed::noop()).await.expect("appends");
    apply_entry(&machine.state, &entry).expect("applies");
}

/// The snapshot of `from` with the entries behind it, as the transport leaves it in `directory`.
async fn transfer(disk: &dyn Disk, from: &mut GroupMachine, directory: &Path) -> GroupSnapshot {
    let GroupSnapshot { meta, snapshot } = from.get_current_snapshot().await.expect("reads").expect("there is one");
    let mut bytes = BytesMut::zeroed(snapshot.len as usize);
    assert_eq!(disk.open(&snapshot.path).expect("opens").read_at(&mut bytes, 0).expect("reads"), bytes.len());
    let mut entries = snapshot.behind.expect("entries are applied behind it");
    while let Some(more) = entries.read().await.expect("reads") {
        bytes.extend_from_slice(&more);
    }
    let path = directory.join("received.tmp");
    let file = disk.create(&path).expect("creates");
    file.write_at(&bytes, 0).and_then(|()| file.sync()).expect("writes");
    GroupSnapshot { meta, snapshot: SnapshotFile::new(path, bytes.len() as u64) }
}

/// Sends the snapshot of `from`, which has applied `last` entries behind its end.
async fn send(from: &mut GroupMachine, to: &mut GroupMachine, last: u64) {
    let directory = to.snapshots.as_ref().expect("on disk").directory().to_owned();
    let GroupSnapshot { meta, snapshot } = transfer(&RealDisk, from, &directory).await;
    to.install_snapshot(&meta, snapshot).await.expect("installs");
    to.log.purge(log_id(last)).await.expect("purges");
    let restarted = Arc::new(empty_state());
    let turns = SnapshotTurns::new(u64::MAX);
    run_unpaused(SnapshotStore::open(Arc::new(RealDisk), directory, turns, &restarted, &to.log)).expect("opens again");
    for state in [&restarted, &to.state] {
        assert_eq!((state.applied_id(), state.keyspace.counters().keys), (Some(log_id(last)), 0));
    }
}

/// § Otherwise the receiver's buckets, which may reflect later entries, would skip different entries at the same
/// indexes.
#[tokio::test]
async fn a_snapshot_is_sent_with_all_entries_that_its_sender_has_applied() {
    let mut directories = Vec::new();
    let mut machine = |replica: Replica| {
        directories.push((replica.directory, replica._node_log));
        GroupMachine {
            state: replica.state,
            log: replica.log,
            snapshots: Some(replica.store),
            gate: Default::default(),
        }
    };
    let [mut first, mut second, mut third] = ["first", "second", "third"].map(|key| machine(Replica::new(key, 50)));
    first.log.purge(log_id(50)).await.expect("purges");
    first.get_snapshot_builder().await.build_snapshot().await.expect("builds");
    let alone = first.get_current_snapshot().await.expect("reads").expect("there is one");
    assert!(alone.snapshot.behind.is_none() && alone.meta.last_log_id == Some(log_id(50)));
    flush_group(&mut first, 51).await;
    send(&mut first, &mut second, 51).await;
    flush_group(&mut second, 52).await;
    send(&mut second, &mut third, 52).await;
}

#[tokio::test]
#[ignore = "ci"]
async fn ci_installing_a_snapshot_ends_a_running_build_without_an_error() {
    let newer = Replica::new("new", 50);
    let snapshot = newer.snapshot().await;
    for _ in 0..5 {
        let replica = Replica::new("old", 5);
        let received = replica.receive(&snapshot);
        let mut build = replica.store.builder(replica.state.clone(), replica.log.clone());
        let install = replica.store.install(&replica.state, &replica.log, &snapshot.meta, received);
        let (built, installed) = tokio::join!(build.build_snapshot(), install);
        installed.expect("installs");
        // A build that finished before the received snapshot was published succeeds, but is older in any case.
        assert!(built.expect("a build that gives way has not failed").meta.last_log_id <= Some(log_id(50)));
        assert_eq!(replica.store.current().map(|current| current.meta), Some(snapshot.meta.clone()));
        assert_eq!(replica.state.applied_id(), Some(log_id(50)));
        assert_eq!(replica.state.keyspace.counters(), newer.state.keyspace.counters());
        let files = std::fs::read_dir(replica.directory.path().join("groups")).expect("reads");
        assert_eq!(files.count(), 1, "one snapshot and no leftovers");
    }
}

/// Raft's figure 8 with a snapshot: the log has a deposed leader's entries at the indexes that the snapshot covers.
#[tokio::test]
async fn a_crash_while_installing_leaves_no_entries_that_the_snapshot_replaces() {
    let mut machine = SimulatedLog::default();
    let (node_log, _, mut writer) = machine.open(options(Fsync::Always)).expect("opens");
    let mut log = node_log.group(GroupId(1), ReplicaId(1));
    let entry = |index| Entry { log_id: log_id(index), payload: EntryPayload::Normal(Batch::default()) };
    let (flushed, _told) = TypeConfig::oneshot();
    log.append((0..60).map(entry), IOFlushed::signal(flushed)).await.expect("appends");
    assert!(writer.step());
    let source = Replica::on(machine.disk(), "k", 50);
    let snapshot = source.snapshot().await;
    let state = Arc::new(empty_state());
    let turns = SnapshotTurns::new(u64::MAX);
    let store = run_unpaused(SnapshotStore::open(machine.disk(), PathBuf::from("/groups"), turns, &state, &log))
        .expect("opens");

    log.truncate_after(Some(log_id(40))).await.expect("truncates");
    let mut installing = std::pin::pin!(store.install(&state, &log, &snapshot.meta, snapshot.snapshot.clone()));
    let while_the_log_stands_still = tokio::time::timeout(Duration::from_millis(300), &mut installing).await;
    assert!(while_the_log_stands_still.is_err() && store.current().is_none(), "it waits for the log");
    let on_with_the_log = async {
        while writer.step() {
            tokio::time::sleep(Duration::from_millis(1)).await;
        }
    };
    tokio::select! {
        installed = installing => installed.expect("installs"),
        () = on_with_the_log => panic!("the log has ended"),
    }
    machine.kill();
    let (node_log, ..) = machine.open(options(Fsync::Always)).expect("opens again");
    assert_eq!(node_log.group(GroupId(1), ReplicaId(1)).last_log_id(), Some(log_id(40)));
}

#[tokio::test(start_paused = true)]
async fn a_snapshot_that_finds_no_space_is_written_when_there_is_some() {
    let disk = MemoryDisk::default();
    let replica = Replica::on(Arc::new(disk.clone()), "k", 50);
    disk.limit_free(Some(100_000));
    let more = async {
        tokio::time::sleep(Duration::from_secs(60)).await;
        assert_eq!(replica.store.current().map(|current| current.meta), None);
        disk.limit_free(None);
    };
    let (snapshot, ()) = tokio::join!(replica.snapshot(), more);
    assert_eq!(snapshot.meta.last_log_id, Some(log_id(50)));
    verify(&disk, &snapshot.snapshot.path).expect("whole");
    let files = disk.list(&replica.directory.path().join("groups")).expect("lists");
    assert_eq!(files, [snapshot.snapshot.path], "no leftovers");
}

#[tokio::test(start_paused = true)]
async fn a_snapshot_that_found_no_space_waits_for_its_turn_however_full_the_log_is() {
    let disk = MemoryDisk::default();
    let mut replica = Replica::on(Arc::new(disk.clone()), "k", 50);
    replica.store.turns = SnapshotTurns::new(1);
    let entry = Entry { log_id: log_id(51), payload: EntryPayload::Normal(Batch::default()) };
    let (flushed, _told) = TypeConfig::oneshot();
    replica.log.append([entry], IOFlushed::signal(flushed)).await.expect("appends");
    let turn = replica.store.turns.take(|| 0, || true).await;
    disk.limit_free(Some(100_000));
    let mut building = std::pin::pin!(replica.snapshot());
    let minute = Duration::from_secs(60);
    tokio::time::timeout(minute, &mut building).await.expect_err("there is no space");
    disk.limit_free(None);
    tokio::time::timeout(minute, &mut building).await.expect_err("another has the turn");
    drop(turn);
    assert_eq!(building.await.meta.last_log_id, Some(log_id(50)));
}

#[tokio::test]
#[ignore = "timed"]
async fn timed_a_snapshot_takes_no_rests_while_the_log_is_full() {
    let mut replica = Replica::on(Arc::new(MemoryDisk::default()), "k", 50);
    replica.store.turns = SnapshotTurns::new(1);
    let entry = Entry { log_id: log_id(51), payload: EntryPayload::Normal(Batch::default()) };
    let (flushed, _told) = TypeConfig::oneshot();
    replica.log.append([entry], IOFlushed::signal(flushed)).await.expect("appends");
    let mut building = std::pin::pin!(replica.snapshot());
    assert!(futures_util::poll!(&mut building).is_pending());
    // Hold the build up for a second near its end, as a slow disk would.
    let began = Instant::now();
    let key_slot = KeySlot::new(16_000).expect("there are more");
    let applied = replica.state.keyspace.apply(key_slot, Position { index: 51, op: 0 }, |_| {
        std::thread::sleep(Duration::from_secs(1));
    });
    assert!(matches!(applied, kvorum_keyspace::Applied::Done(())));
    building.await;
    let took = began.elapsed();
    assert!(took < Duration::from_secs(1) * REST_FACTOR, "{took:?}");
}

/// § The kernel reports a failed sync only once, so a later successful sync proves nothing about the earlier data.
#[tokio::test(start_paused = true)]
async fn a_build_fails_with_the_sync_of_its_directory_also_for_want_of_space() {
    let whole = MemoryDisk::default();
    let failing = MemoryDisk::default();
    Replica::on(Arc::new(whole.clone()), "k", 50).snapshot().await;
    let replica = Replica::on(Arc::new(failing.clone()), "k", 50);
    // The last operation of the first build: there is no older snapshot to remove.
    failing.fail_at(whole.operations(), Fault::Error(io::ErrorKind::StorageFull));
    let built = replica.store.builder(replica.state.clone(), replica.log.clone()).build_snapshot().await;
    assert_eq!(failing.operations(), whole.operations(), "it was not tried again");
    assert_eq!(built.expect_err("not durable").kind(), io::ErrorKind::StorageFull);
    let files = failing.list(&replica.directory.path().join("groups")).expect("lists");
    assert!(files.iter().any(|path| path.extension().is_some_and(|extension| extension == "kvs")), "renamed before");
}

#[tokio::test(start_paused = true)]
async fn a_snapshot_waits_for_its_turn_and_gives_it_back_however_it_ends() {
    let disk = MemoryDisk::default();
    let replica = Replica::on(Arc::new(disk.clone()), "k", 50);
    let ask = || replica.store.turns.take(|| 0, || true);
    let turn = ask().await;
    let mut building = std::pin::pin!(replica.snapshot());
    tokio::time::timeout(Duration::from_secs(60), &mut building).await.expect_err("another has the turn");
    drop(turn);
    assert_eq!(building.await.meta.last_log_id, Some(log_id(50)));
    drop(ask().await);
    replica.state.update_applied(|applied| applied.log_id = Some(log_id(51)));
    disk.fail_at(disk.operations() + 3, Fault::Dead);
    let built = replica.store.builder(replica.state.clone(), replica.log.clone()).build_snapshot().await;
    assert!(built.is_err());
    assert!(futures_util::poll!(std::pin::pin!(ask())).is_ready(), "a failed build has given it back");
}

#[tokio::test]
async fn buckets_stay_absent_until_the_whole_snapshot_is_in_place() {
    let source = Replica::new("k", 50);
    let snapshot = source.snapshot().await;
    let target = Replica::new("old", 5);
    target.state.keyspace.clear_for_import();
    let mut reader = SnapshotReader::open(&RealDisk, &snapshot.snapshot.path).expect("opens");
    let head = load_buckets(&mut reader, &target.state, || async {}).await.expect("loads");
    for key_slot in KeySlot::all() {
        let state = target.state.keyspace.read(key_slot, kvorum_keyspace::Bucket::state);
        assert_eq!(state, SlotState::Absent, "{key_slot}");
    }
    head.restore(&target.state);
    assert_eq!(target.state.keyspace.counters(), source.state.keyspace.counters());
    assert!(Slot::all().all(|slot| target.state.keyspace.slot_state(slot) == SlotState::Owned));
}

const FAULTS: [Fault; 2] = [Fault::Dead, Fault::Error(io::ErrorKind::Other)];

/// Loads what a power failure leaves of the replica.
fn restart(replica: &Replica, disk: &MemoryDisk, seed: u64) -> (Option<LogId>, u64) {
    start(replica, &disk.after_power_loss(&mut Chance(seed))).expect("one is whole")
}

fn start(replica: &Replica, disk: &MemoryDisk) -> io::Result<(Option<LogId>, u64)> {
    let disk = Arc::new(disk.clone());
    let state = Arc::new(empty_state());
    let directory = replica.store.directory().to_owned();
    let turns = SnapshotTurns::new(u64::MAX);
    let opened = run_unpaused(SnapshotStore::open(disk, directory, turns, &state, &replica.log))?;
    Ok((opened.current().expect("one is there").meta.last_log_id, state.keyspace.counters().keys))
}

/// A replica that has a snapshot builds another, on a disk that fails at this operation of the build. The returned
/// number is that operation's index among all operations of the disk.
async fn fail_build(operation: u64, fault: Fault) -> (MemoryDisk, Replica, u64, io::Result<GroupSnapshot>) {
    let disk = MemoryDisk::default();
    let replica = Replica::on(Arc::new(disk.clone()), "k", 5);
    replica.snapshot().await;
    replica.state.update_applied(|applied| applied.log_id = Some(log_id(6)));
    let fatal = disk.operations() + operation;
    disk.fail_at(fatal, fault);
    let built = replica.store.builder(replica.state.clone(), replica.log.clone()).build_snapshot().await;
    (disk, replica, fatal, built)
}

/// § This includes a kill between the new file's rename and the old file's removal.
#[tokio::test]
#[ignore = "long"]
async fn a_start_after_a_kill_at_any_operation_of_a_build_leaves_one_snapshot() {
    for operation in 1.. {
        // The build's result is ignored, since a killed process reports nothing.
        let (disk, replica, fatal, _) = fail_build(operation, Fault::Dead).await;
        let killed = disk.after_kill();
        let (found, _) = start(&replica, &killed).expect("one is whole");
        let files = killed.list(replica.store.directory()).expect("lists");
        assert_eq!(files.len(), 1, "operation {operation}: {files:?}");
        let (later, _) = start(&replica, &killed.after_loss_of_all()).expect("the power takes none");
        assert_eq!(later, found, "operation {operation}");
        if disk.operations() < fatal {
            break;
        }
    }
}

#[tokio::test]
async fn a_newest_snapshot_that_does_not_load_costs_no_older_one() {
    let disk = MemoryDisk::default();
    let replica = Replica::on(Arc::new(disk.clone()), "k", 5);
    let older = replica.snapshot().await.snapshot.path;
    let newest = older.with_file_name("snapshot-00000000000000000006.kvs");
    disk.create(&newest).expect("creates");
    let refused = start(&replica, &disk).expect_err("it is cut short").to_string();
    assert!(refused.contains("snapshot-00000000000000000006.kvs is damaged"), "{refused}");
    disk.remove(&newest).expect("removes");
    assert_eq!(start(&replica, &disk).expect("the older one is there").0, Some(log_id(5)));
}

/// § After a crash the replica has the snapshot that was published last, whole, or the one that was being published.
#[tokio::test]
#[ignore = "long"]
async fn a_disk_that_fails_at_any_operation_of_a_build_leaves_a_whole_snapshot() {
    for fault in FAULTS {
        for operation in 1.. {
            let (disk, replica, fatal, built) = fail_build(operation, fault).await;
            let least = if built.is_ok() { 6 } else { 5 };
            for seed in 0..8 {
                let (found, keys) = restart(&replica, &disk, seed);
                let context = format!("{fault:?} at operation {operation}, seed {seed}: {found:?}");
                assert!(found >= Some(log_id(least)) && found <= Some(log_id(6)), "{context}");
                assert_eq!(keys, replica.state.keyspace.counters().keys, "{context}");
            }
            if disk.operations() < fatal {
                assert!(operation > 5, "a build creates, writes, syncs, renames, and syncs the directory");
                println!("snapshot build, {fault:?}: a fault at each of {} operations", operation - 1);
                break;
            }
        }
    }
}

/// § The same holds for an install, here of a snapshot that comes with an entry that empties the group.
#[tokio::test]
#[ignore = "long"]
async fn a_disk_that_fails_at_any_operation_of_an_install_leaves_a_whole_snapshot() {
    for fault in FAULTS {
        for operation in 1.. {
            let disk = MemoryDisk::default();
            let source = Replica::on(Arc::new(disk.clone()), "new", 50);
            let replica = Replica::on(Arc::new(disk.clone()), "old", 5);
            tokio::join!(source.snapshot(), replica.snapshot());
            let keys_before = replica.state.keyspace.counters().keys;
            let mut sender = GroupMachine {
                state: source.state,
                log: source.log,
                snapshots: Some(source.store),
                gate: Default::default(),
            };
            sender.log.purge(log_id(50)).await.expect("purges");
            flush_group(&mut sender, 51).await;
            let GroupSnapshot { meta, snapshot } = transfer(&disk, &mut sender, replica.store.directory()).await;
            let fatal = disk.operations() + operation;
            disk.fail_at(fatal, fault);
            let installed = replica.store.install(&replica.state, &replica.log, &meta, snapshot).await;
            for seed in 0..8 {
                let (found, keys) = restart(&replica, &disk, seed);
                let context = format!("{fault:?} at operation {operation}, seed {seed}: {found:?}");
                let is_as_before = installed.is_err() && (found, keys) == (Some(log_id(5)), keys_before);
                assert!(is_as_before || (found, keys) == (Some(log_id(51)), 0), "{context}, {keys} keys");
            }
            if disk.operations() < fatal {
                assert!(operation > 3, "an install reads, renames, and syncs the directory");
                println!("snapshot install, {fault:?}: a fault at each of {} operations", operation - 1);
                break;
            }
        }
    }
}

#[tokio::test(start_paused = true)]
#[ignore = "ci"]
async fn ci_a_snapshot_whose_temporary_file_is_deleted_is_written_again() {
    for operation in 1.. {
        let (disk, replica, cleaned, built) = fail_build(operation, Fault::Cleaned).await;
        let path = built.expect("builds").snapshot.path;
        verify(&disk, &path).expect("whole");
        assert_eq!(replica.store.current().and_then(|current| current.meta.last_log_id), Some(log_id(6)));
        assert_eq!(disk.list(replica.store.directory()).expect("lists"), [path], "no leftovers");
        if disk.operations() < cleaned {
            break;
        }
    }
}

#[tokio::test(start_paused = true)]
async fn a_received_snapshot_whose_file_is_deleted_is_installed() {
    let disk = MemoryDisk::default();
    let source = Replica::on(Arc::new(disk.clone()), "new", 50);
    let replica = Replica::on(Arc::new(disk.clone()), "old", 5);
    let GroupSnapshot { meta, snapshot } = source.snapshot().await;
    let path = replica.store.directory().join("received.tmp");
    disk.rename(&snapshot.path, &path).expect("renames");
    let received = SnapshotFile::of_received(path.clone(), snapshot.len, disk.open(&path).expect("opens"));
    disk.remove(&path).expect("removes");
    replica.store.install(&replica.state, &replica.log, &meta, received).await.expect("installs");
    assert_eq!(replica.state.keyspace.counters(), source.state.keyspace.counters());
    assert_eq!(restart(&replica, &disk, 0), (Some(log_id(50)), 5000));
}
