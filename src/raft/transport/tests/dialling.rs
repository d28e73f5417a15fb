//! Tests of who dials, and where.

use std::net::IpAddr;

use tokio::net::{TcpListener, TcpStream};

use super::links::hello;
use super::nodes::*;
use crate::cluster::KeyState;
use crate::raft::transport::handshake::{self, PROTOCOL_VERSION};

/// A name for 127.0.0.2 that needs no DNS. The nodes listen on 127.0.0.1, so it is stale.
const STALE_NAME: &str = "127.2";

fn port_of(node: &Node) -> u16 {
    node.transport.local_addresses()[0].port()
}

#[tokio::test]
async fn the_larger_id_dials_a_peer_that_cannot_find_it_and_the_peer_remembers_where_from() {
    let (smaller, larger) = (start(1), start(2));
    smaller.transport.set_peer(larger.id, STALE_NAME, port_of(&larger));
    introduce(&larger, &smaller);
    until("connected", || smaller.transport.is_connected(larger.id)).await;
    assert!(!smaller.transport.peers()[0].dialled_here && larger.transport.peers()[0].dialled_here);
    assert_eq!(smaller.transport.proved_ips(), [(larger.id, IpAddr::from([127, 0, 0, 1]))].into());
    assert!(larger.transport.proved_ips().is_empty(), "that peer is not registered by name");
}

#[tokio::test]
async fn the_smaller_id_refuses_a_call_while_it_makes_or_has_a_connection() {
    let (node, listener) = (start(1), TcpListener::bind("127.0.0.1:0").await.unwrap());
    let larger = hello(2, PROTOCOL_VERSION);
    let call = async || {
        let mut stream = TcpStream::connect(node.transport.local_addresses()[0]).await.unwrap();
        handshake::dial(&mut stream, &larger, node.id).await.unwrap_err().to_string()
    };
    node.transport.set_peer(larger.node, "127.0.0.1", listener.local_addr().unwrap().port());
    let (mut stream, _) = listener.accept().await.unwrap();
    stream.peek(&mut [0]).await.unwrap();
    assert!(call().await.contains("has or is making a connection"));
    handshake::accept(&mut stream, &larger, KeyState::Missing, |_| None, |_| String::new()).await.unwrap();
    until("connected", || node.transport.is_connected(larger.node)).await;
    assert!(call().await.contains("has or is making a connection"));
    assert_eq!(node.seen.changes.lock().as_slice(), [(larger.node, true)]);
}

#[tokio::test]
async fn a_hint_leads_to_a_peer_with_a_stale_name_and_never_to_another_node() {
    let knowing = || Seen { known: vec![node_id(1)], ..Seen::default() };
    let (node, peer, other) = (start(1), start_with(config(2), knowing()), start_with(config(3), knowing()));
    let absent = node_id(4);
    node.transport.set_peer(absent, STALE_NAME, port_of(&other));
    node.transport.set_peer(peer.id, STALE_NAME, port_of(&peer));
    node.transport.hear_ips(&[absent, peer.id].map(|id| (id, IpAddr::from([127, 0, 0, 1]))).into());
    until("connected", || node.transport.is_connected(peer.id)).await;
    node.transport.ask(peer.id, 1, b"", DEADLINE).await.unwrap();
    assert_eq!(node.seen.changes.lock().as_slice(), [(peer.id, true)]);
    assert_eq!(node.transport.peers()[0].address, Some((STALE_NAME.to_owned(), port_of(&peer))));
}
