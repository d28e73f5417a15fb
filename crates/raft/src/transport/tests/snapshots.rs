//! Tests of receiving a snapshot that is damaged, incomplete or too large.

use super::fakes::{FakeReplica, GROUP, REPLICA, client, vote};
use super::nodes::*;
use crate::transport::codec::{SnapshotBegin, SnapshotChunk, SnapshotEnd};
use crate::transport::frame::Kind;
use crate::transport::{CallError, Refusal};
use crate::types::SnapshotMeta;

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_damaged_or_broken_off_snapshot_is_not_installed_and_leaves_no_file() {
    let nodes = connected_nodes(2).await;
    let directory = tempfile::tempdir().unwrap();
    let fake = FakeReplica::with_permits(0);
    nodes[1].transport.register_port(GROUP, REPLICA, Arc::new(fake.clone()), place(directory.path()));
    let network = client(&nodes[0], &nodes[1], REPLICA.0).await;
    let call = |kind, body| {
        let reply = network.request(kind, body).unwrap();
        async { reply.await.map(|_| ()) }
    };
    let begin = |transfer| SnapshotBegin { transfer, len: 4, vote: vote(), meta: SnapshotMeta::default() }.encode();
    let chunk = |transfer, offset, bytes| SnapshotChunk { transfer, offset, bytes: Bytes::from_static(bytes) }.encode();
    let end = |transfer, crc32| SnapshotEnd { transfer, crc32 }.encode();
    let damaged = Err(CallError::Refused(Refusal::SnapshotDamaged));
    let files = || std::fs::read_dir(directory.path()).unwrap().count();

    call(Kind::SnapshotBegin, begin(1).into()).await.unwrap();
    assert_eq!(files(), 1);
    call(Kind::SnapshotChunk, chunk(1, 0, b"abcd")).await.unwrap();
    assert_eq!(call(Kind::SnapshotEnd, end(1, 77).into()).await, damaged, "checksum");

    call(Kind::SnapshotBegin, begin(6).into()).await.unwrap();
    call(Kind::SnapshotChunk, chunk(6, 0, b"abcd")).await.unwrap();
    let arrived = call(Kind::SnapshotEnd, end(6, crc32fast::hash(b"abcd")).into()).await;
    assert_eq!(arrived, damaged, "before it was sent");

    call(Kind::SnapshotBegin, begin(2).into()).await.unwrap();
    assert_eq!(call(Kind::SnapshotChunk, chunk(2, 1, b"a")).await, damaged, "a gap");
    call(Kind::SnapshotBegin, begin(3).into()).await.unwrap();
    call(Kind::SnapshotChunk, chunk(3, 0, b"abc")).await.unwrap();
    assert_eq!(call(Kind::SnapshotEnd, end(3, crc32fast::hash(b"abcd")).into()).await, damaged, "less than was sent");
    call(Kind::SnapshotBegin, begin(4).into()).await.unwrap();
    assert_eq!(call(Kind::SnapshotEnd, end(4, 0).into()).await, damaged, "nothing of what was sent");
    let unknown = call(Kind::SnapshotChunk, chunk(4, 0, b"abcd")).await;
    assert_eq!(unknown, Err(CallError::Refused(Refusal::NoTransfer)));

    call(Kind::SnapshotBegin, begin(5).into()).await.unwrap();
    nodes[0].transport.shutdown().await;
    until("no file is left", || files() == 0).await;
    assert_eq!(fake.count(), 0);
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_snapshot_that_does_not_fit_is_refused_and_the_node_is_full_until_one_does() {
    let nodes = connected_nodes(2).await;
    let directory = tempfile::tempdir().unwrap();
    let fake = FakeReplica::with_permits(0);
    let snapshots = place(directory.path());
    let space = snapshots.space.clone();
    nodes[1].transport.register_port(GROUP, REPLICA, Arc::new(fake), snapshots);
    let network = client(&nodes[0], &nodes[1], REPLICA.0).await;
    let begin = |transfer, len| {
        let begin = SnapshotBegin { transfer, len, vote: vote(), meta: SnapshotMeta::default() };
        network.request(Kind::SnapshotBegin, begin.encode().into()).unwrap()
    };
    assert!(!space.is_crammed());
    assert_eq!(begin(1, u64::MAX).await.unwrap_err(), CallError::Refused(Refusal::NoSpace));
    assert!(space.is_crammed() && !space.is_short());
    let empty = b"KVSNAP01\0\0\0\0\0\0\0\0";
    begin(2, empty.len() as u64).await.unwrap();
    assert!(space.is_crammed(), "it has not arrived yet");
    let chunk = SnapshotChunk { transfer: 2, offset: 0, bytes: Bytes::from_static(empty) }.encode();
    network.request(Kind::SnapshotChunk, chunk).unwrap().await.unwrap();
    let end = SnapshotEnd { transfer: 2, crc32: crc32fast::hash(empty) }.encode();
    let _installed = network.request(Kind::SnapshotEnd, end.into()).unwrap();
    until("there is space after all", || !space.is_crammed()).await;
}
