//! Tests of established connections: asks, hints, pings, and peers that break off or misbehave.

use openraft::network::{RaftNetworkFactory, RaftNetworkV2};
use tokio::io::{AsyncReadExt, AsyncWriteExt};
use tokio::net::TcpStream;
use tokio::sync::{Semaphore, watch};

use super::fakes::{FakeReplica, GROUP, REPLICA, append, client, knowing_node_0, option, raw};
use super::nodes::*;
use crate::transport::frame::Kind;
use crate::transport::{CallError, Refusal};
use crate::types::Member;

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn asks_are_answered_or_refused() {
    let nodes = connected_nodes(2).await;
    for (from, to) in [(0, 1), (1, 0)] {
        let answer = nodes[from].transport.ask(nodes[to].id, 5, b"body", DEADLINE).await.unwrap();
        assert_eq!(answer.as_ref(), b"\x05body");
        let refused = nodes[from].transport.ask(nodes[to].id, 0, b"", DEADLINE).await;
        assert_eq!(refused, Err(CallError::Refused(Refusal::Stopped)));
    }
    let large = vec![0; crate::transport::ASK_BYTES_MAX + 1];
    assert_eq!(nodes[0].transport.ask(nodes[1].id, 5, &large, DEADLINE).await, Err(CallError::TooLarge));
    assert_eq!(nodes[0].transport.ask(node_id(9), 5, b"", DEADLINE).await, Err(CallError::NotConnected));
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn hints_reach_connected_peers_and_those_that_come_later() {
    let early = connected_nodes(2).await;
    assert!(early[0].transport.broadcast_hint(Bytes::from_static(b"first")));
    let got = |node: &Node, hint: &'static str| {
        let seen = Arc::clone(&node.seen);
        let from = early[0].id;
        move || seen.hints.lock().last().is_some_and(|(sender, last)| *sender == from && last == hint)
    };
    until("the hint arrives", got(&early[1], "first")).await;
    let late = start(9);
    introduce(&early[0], &late);
    introduce(&late, &early[0]);
    until("the late one gets it too", got(&late, "first")).await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_connection_cut_in_the_middle_of_a_frame_is_forgotten_and_made_again() {
    let node = start_with(config(1), knowing_node_0());
    for _ in 0..3 {
        let mut stream = raw(&node).await;
        until("connected", || node.transport.is_connected(node_id(0))).await;
        let mut wire = bytes::BytesMut::new();
        super::super::frame::Header::of_node(Kind::Ask, 1).encode_whole(1000, &mut wire);
        stream.write_all(&wire).await.unwrap();
        stream.write_all(b"only this").await.unwrap();
        drop(stream);
        until("disconnected", || !node.transport.is_connected(node_id(0))).await;
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn requests_in_flight_fail_when_the_connection_breaks() {
    let nodes = connected_nodes(2).await;
    let fake = FakeReplica::register(&nodes[1]);
    fake.gate.forget_permits(Semaphore::MAX_PERMITS);
    let mut network = client(&nodes[0], &nodes[1], REPLICA.0).await;
    let (answer, ()) = tokio::join!(network.append_entries(append(1, 10), option()), async {
        until("the append arrived", || fake.count() == 1).await;
        nodes[1].transport.shutdown().await;
    });
    assert!(answer.unwrap_err().to_string().contains("connection broke"));
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn random_bytes_do_no_harm() {
    let node = start_with(config(1), knowing_node_0());
    let mut seed = 0x9e37_79b9_7f4a_7c15_u64;
    let mut random = |len: usize| {
        let next = std::iter::repeat_with(|| {
            seed ^= seed << 13;
            seed ^= seed >> 7;
            seed ^= seed << 17;
            seed as u8
        });
        next.take(len).collect::<Vec<u8>>()
    };
    for round in 0..60 {
        let mut stream = match round % 2 {
            0 => TcpStream::connect(node.transport.local_addresses()[0]).await.unwrap(),
            _ => raw(&node).await,
        };
        let mut bytes = random(50_000);
        if round % 4 == 3 {
            // A plausible length and kind, so that bodies are reached.
            bytes[..5].copy_from_slice(&[200, 0, 0, 0, 1 + round / 4 % 13]);
        }
        stream.write_all(&bytes).await.ok();
        stream.shutdown().await.ok();
        let mut rest = Vec::new();
        tokio::time::timeout(DEADLINE, stream.read_to_end(&mut rest)).await.expect("the node closes it").ok();
    }
    let _stream = raw(&node).await;
    until("still accepting", || node.transport.is_connected(node_id(0))).await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_peer_that_falls_silent_is_dropped() {
    let node = start_with(TransportConfig { silent_max: Duration::from_millis(200), ..config(1) }, knowing_node_0());
    let _silent = raw(&node).await;
    until("connected", || node.transport.is_connected(node_id(0))).await;
    until("dropped", || !node.transport.is_connected(node_id(0))).await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn idle_connections_live_on_pings() {
    let silent_max = Duration::from_millis(200);
    let nodes = [1, 2].map(|number| start_with(TransportConfig { silent_max, ..config(number) }, Seen::default()));
    introduce(&nodes[0], &nodes[1]);
    introduce(&nodes[1], &nodes[0]);
    until("connected", || nodes.iter().all(|node| node.transport.peers()[0].connected_for.is_some())).await;
    until("idle for long", || nodes[0].transport.peers()[0].connected_for > Some(4 * silent_max)).await;
    assert!(nodes.iter().all(|node| node.transport.peers()[0].connects == 1));
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_peer_that_does_not_read_fills_its_queue_and_requests_fail_at_once() {
    let node = start_with(config(1), knowing_node_0());
    let _stuck = raw(&node).await;
    until("connected", || node.transport.is_connected(node_id(0))).await;
    let network = node
        .transport
        .network(GROUP, Arc::default(), watch::channel(0).1)
        .new_client(1, &Member { node: node_id(0) })
        .await;
    let body = Bytes::from(vec![0; 32 << 20]);
    let mut waiting = Vec::new();
    let error = loop {
        match network.request(Kind::Append, body.clone().into()) {
            Ok(reply) => waiting.push(reply),
            Err(error) => break error,
        }
    };
    assert_eq!(error, CallError::QueueFull);
    assert!(node.transport.peers()[0].queue_bytes <= super::super::lanes::BULK_BYTES_MAX);
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_removed_peer_is_disconnected_and_not_dialled_again() {
    let nodes = connected_nodes(2).await;
    nodes[0].transport.remove_peer(nodes[1].id);
    until("both sides see it", || nodes[1].seen.changes.lock().last() == Some(&(nodes[0].id, false))).await;
    assert!(nodes[0].transport.peers().is_empty());
}
