//! Tests of which peers are accepted, and of what a peer with an older protocol is sent.

use kvorum_runtime::feature::FLOOR_LEVEL;
use openraft::EntryPayload;
use openraft::network::{RaftNetworkFactory, RaftNetworkV2};
use tokio::io::AsyncReadExt;
use tokio::sync::watch;

use super::fakes::{GROUP, append, hello, knowing_node_0, option, raw_of_version};
use super::nodes::*;
use crate::transport::CallError;
use crate::transport::handshake::{self, Hello, PROTOCOL_VERSION};
use crate::types::{Batch, Member};

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_peer_is_sent_nothing_above_the_feature_level_of_its_protocol() {
    let known = FLOOR_LEVEL;
    let newer = known + 1;
    let protocol = handshake::protocol_of(known);
    // An unlisted question counts as one of the latest level.
    let newer_question = u8::MAX;
    let config = config(1);
    let level = config.level.clone();
    let node = start_with(config, knowing_node_0());
    let mut network = node.transport.network(GROUP, Arc::default(), watch::channel(0).1);
    let mut network = network.new_client(1, &Member { node: node_id(0) }).await;
    let mut newer_entry = append(1, 0);
    newer_entry.entries[0].payload = EntryPayload::Normal(Batch(newer.to_le_bytes().to_vec().into()));
    // In the first case only the entry has the newer level. In the second, this node's own level has risen.
    for (node_level, request) in [(known, newer_entry), (newer, append(1, 0))] {
        let mut old = raw_of_version(&node, protocol).await.unwrap();
        until("connected", || node.seen.changes.lock().last() == Some(&(node_id(0), true))).await;
        assert!(node.transport.carries(node_id(0), known) && !node.transport.carries(node_id(0), newer));
        assert_eq!(node.transport.ask(node_id(0), newer_question, b"", DEADLINE).await, Err(CallError::NotConnected));
        level.store(node_level, std::sync::atomic::Ordering::Relaxed);
        assert!(network.append_entries(request, option()).await.is_err());
        assert_eq!(old.read(&mut [0; 1]).await.unwrap(), 0, "closed without a frame");
        until("disconnected", || node.seen.changes.lock().last() == Some(&(node_id(0), false))).await;
    }
    let refusal = raw_of_version(&node, protocol).await.unwrap_err();
    let expected =
        format!("{} to {PROTOCOL_VERSION} here, {protocol} to {protocol} there; upgrade the older node", protocol + 1);
    assert!(refusal.contains(&expected), "{refusal}");
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_peer_below_the_floor_is_refused_even_if_it_knows_the_last_protocol() {
    let node = start_with(config(1), knowing_node_0());
    for (oldest, version, reason) in [(6, 6, "no common protocol"), (12, 12, "no common protocol"), (12, 13, "level 7")]
    {
        let mut stream = tokio::net::TcpStream::connect(node.transport.local_addresses()[0]).await.unwrap();
        let old = Hello { oldest, ..hello(0, version) };
        let refusal = handshake::dial(&mut stream, &old, &Default::default(), node.id).await.unwrap_err().to_string();
        assert!(refusal.contains(reason), "{refusal}");
    }
    assert!(!node.transport.is_connected(node_id(0)));
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn another_cluster_is_refused_and_the_right_one_accepted() {
    let right = start(2);
    let wrong = start_with(TransportConfig { cluster: ClusterId([8; 16]), ..config(1) }, Seen::default());
    introduce(&right, &wrong);
    introduce(&wrong, &right);
    let other = start(3);
    introduce(&right, &other);
    introduce(&other, &right);
    until("the right cluster's node is connected", || right.transport.is_connected(other.id)).await;
    let asked = wrong.transport.ask(right.id, 1, b"", DEADLINE).await;
    assert_eq!(asked, Err(CallError::NotConnected));
    assert_eq!(right.seen.changes.lock().as_slice(), [(other.id, true)]);
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn an_unknown_node_of_the_cluster_is_asked_of_the_receiver() {
    let stranger = start(1);
    let known = start(2);
    let judge = start_with(config(3), Seen { known: vec![known.id], ..Seen::default() });
    introduce(&stranger, &judge);
    introduce(&known, &judge);
    until("the known node is connected", || judge.transport.is_connected(known.id)).await;
    assert!(!judge.transport.is_connected(stranger.id));
}
