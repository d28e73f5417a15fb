//! Tests of who dials, and where.

use std::net::IpAddr;

use kvorum_topology::KeyState;
use openraft::base::BoxFuture;
use tokio::net::{TcpListener, TcpStream};

use super::fakes::hello;
use super::nodes::*;
use crate::transport::handshake::{self, PROTOCOL_VERSION};
use crate::transport::wire::{Listener, Stream, Tcp, Wire};

/// A name for 127.0.0.2 that needs no DNS. The nodes listen on 127.0.0.1, so it is stale.
const STALE_NAME: &str = "127.2";

fn port_of(node: &Node) -> u16 {
    node.transport.local_addresses()[0].port()
}

#[tokio::test]
async fn the_larger_id_dials_a_peer_that_cannot_find_it_and_the_peer_remembers_where_from() {
    let smaller = start(1);
    let larger = start(2);
    smaller.transport.set_peer(larger.id, STALE_NAME, port_of(&larger));
    introduce(&larger, &smaller);
    until("connected", || smaller.transport.is_connected(larger.id)).await;
    assert!(!smaller.transport.peers()[0].dialled_here && larger.transport.peers()[0].dialled_here);
    assert_eq!(smaller.transport.proved_ips(), [(larger.id, IpAddr::from([127, 0, 0, 1]))].into());
    assert!(larger.transport.proved_ips().is_empty(), "that peer is not registered by name");
}

#[tokio::test]
async fn the_smaller_id_refuses_a_call_while_it_makes_or_has_a_connection() {
    let node = start(1);
    let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
    let larger = hello(2, PROTOCOL_VERSION);
    let call = async || {
        let mut stream = TcpStream::connect(node.transport.local_addresses()[0]).await.unwrap();
        handshake::dial(&mut stream, &larger, &Default::default(), node.id).await.unwrap_err().to_string()
    };
    node.transport.set_peer(larger.node, "127.0.0.1", listener.local_addr().unwrap().port());
    let (mut stream, _) = listener.accept().await.unwrap();
    stream.peek(&mut [0]).await.unwrap();
    assert!(call().await.contains("has or is making a connection"));
    handshake::accept(&mut stream, &larger, &Default::default(), KeyState::Missing, |_| None, |_| String::new())
        .await
        .unwrap();
    until("connected", || node.transport.is_connected(larger.node)).await;
    assert!(call().await.contains("has or is making a connection"));
    assert_eq!(node.seen.changes.lock().as_slice(), [(larger.node, true)]);
}

#[tokio::test]
async fn a_hint_leads_to_a_peer_with_a_stale_name_and_never_to_another_node() {
    let knowing = || Seen { known: vec![node_id(1)], ..Seen::default() };
    let node = start(1);
    let peer = start_with(config(2), knowing());
    let other = start_with(config(3), knowing());
    let absent = node_id(4);
    node.transport.set_peer(absent, STALE_NAME, port_of(&other));
    node.transport.set_peer(peer.id, STALE_NAME, port_of(&peer));
    node.transport.hear_ips(&[absent, peer.id].map(|id| (id, IpAddr::from([127, 0, 0, 1]))).into());
    until("connected", || node.transport.is_connected(peer.id)).await;
    node.transport.ask(peer.id, 1, b"", DEADLINE).await.unwrap();
    assert_eq!(node.seen.changes.lock().as_slice(), [(peer.id, true)]);
    assert_eq!(node.transport.peers()[0].address, Some((STALE_NAME.to_owned(), port_of(&peer))));
}

/// A wire that refuses every connection and records the time of each attempt.
struct Nobody(Arc<Mutex<Vec<tokio::time::Instant>>>);

impl Wire for Nobody {
    fn connect(&self, _: String, _: u16) -> BoxFuture<'static, std::io::Result<Stream>> {
        self.0.lock().push(tokio::time::Instant::now());
        Box::pin(async { Err(std::io::ErrorKind::ConnectionRefused.into()) })
    }

    fn listen(&self, address: std::net::SocketAddr) -> std::io::Result<Arc<dyn Listener>> {
        Tcp.listen(address)
    }
}

#[tokio::test(start_paused = true)]
async fn a_node_that_is_back_after_a_while_is_dialled_within_a_tenth_of_a_second() {
    let dialled = Arc::new(Mutex::new(Vec::new()));
    let wire = Arc::new(Nobody(dialled.clone()));
    let transport = Transport::start(wire, config(1), Arc::new(Seen::default())).unwrap();
    transport.set_peer(node_id(2), "127.0.0.1", 1);
    tokio::time::sleep(Duration::from_secs(60)).await;
    let dialled = dialled.lock();
    let longest = dialled.windows(2).map(|pair| pair[1] - pair[0]).max().expect("more than one");
    assert!(longest <= Duration::from_millis(101), "{longest:?}");
    assert!(dialled.len() < 700, "and not in a hurry: {}", dialled.len());
}

#[tokio::test]
async fn a_peer_is_dialled_where_it_was_named_to_be_and_where_it_says_that_it_is() {
    for named_is_right in [false, true] {
        let node = start(1);
        let peer = start(2);
        introduce(&peer, &node);
        let right = peer.transport.local_addresses()[0].port();
        let (named, told) = if named_is_right { (right, 1) } else { (1, right) };
        node.transport.hear_address(peer.id, "127.0.0.1", told);
        assert!(node.transport.peers().is_empty(), "only of nodes that were named");
        // There is no await between these two calls, so the dial loop sees both addresses.
        node.transport.set_peer(peer.id, "127.0.0.1", named);
        node.transport.hear_address(peer.id, "127.0.0.1", told);
        until("they are connected", || node.transport.is_connected(peer.id)).await;
    }
}
