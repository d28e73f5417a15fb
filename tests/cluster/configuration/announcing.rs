//! The addresses that a node listens on, and those that it announces to clients and peers.

use std::io;
use std::net::{IpAddr, Ipv4Addr, Ipv6Addr, SocketAddr, TcpListener};

use crate::harness::launch::{kvorum, outcome};
use crate::harness::queries::wait_ready;
use crate::harness::{Cluster, Connection, Node, WAIT, eventually, free_ports, skip};

const SECOND_LOOPBACK: Ipv4Addr = Ipv4Addr::new(127, 0, 0, 2);

/// CLUSTER NODES, as told to a client that connects to `host`.
fn nodes_told_at(host: impl Into<IpAddr>, node: &Node) -> String {
    let mut connection = Connection::open_at((host.into(), node.port).into()).expect("the node listens there");
    connection.call(&["CLUSTER", "NODES"]).expect("the node answers").text()
}

#[test]
fn an_address_that_nobody_could_connect_to_is_refused() {
    let directory = tempfile::tempdir().unwrap();
    for (flag, value, hint) in [
        ("--announce-host", "localhost:7001", "--announce-host localhost --announce-port 7001"),
        ("--announce-host", "[::1]:7001", "--announce-host ::1 --announce-port 7001"),
        ("--announce-host", "redis://localhost", "not a host name"),
        ("--announce-host", "a,b", "not a host name"),
        ("--announce-host", "127.0.0.256", "not a host name"),
        ("--announce-host", "0.0.0.0", "not an address that others can connect to"),
        ("--initial-cluster", "0.0.0.0:1", "not an address that others can connect to"),
        ("--join", "user@localhost:1", "is not host:port"),
    ] {
        let (code, errors) = outcome(kvorum(directory.path()).args([flag, value]));
        assert!(code == Some(2) && errors.contains(hint), "{flag} {value}: {errors}");
    }
}

#[test]
fn an_announced_address_is_normalized() {
    for (given, announced) in [("[0:0::1]", "::1"), ("", "127.0.0.1")] {
        let cluster = Cluster::start(1, &["--announce-host", given]);
        let node = &cluster.nodes[0];
        let told = nodes_told_at(node.host, node);
        assert!(told.contains(&format!(" {announced}:{}@", node.port)), "{told}");
    }
}

#[test]
fn a_lone_node_on_all_addresses_announces_the_one_that_the_client_reached() {
    let mut cluster = Cluster::start(1, &["--bind", "0.0.0.0"]);
    let node = &mut cluster.nodes[0];
    for host in [Ipv4Addr::LOCALHOST, SECOND_LOOPBACK] {
        let told = nodes_told_at(host, node);
        assert!(told.contains(&format!(" {host}:{}@", node.port)), "{told}");
    }
    assert!(!node.log().contains("set --announce-host"), "{}", node.log());

    node.kill();
    node.set_environment("KVORUM_ANNOUNCE_HOST", "127.0.0.1");
    node.start();
    wait_ready(node);
    assert!(nodes_told_at(SECOND_LOOPBACK, node).contains(" 127.0.0.1:"), "an explicit host is announced as it is");
}

#[test]
#[ignore = "ci"]
fn ci_a_cluster_that_announces_loopback_to_other_machines_says_so() {
    let cluster = Cluster::start(2, &["--bind", "0.0.0.0"]);
    for node in &cluster.nodes {
        eventually(WAIT, || node.log(), || node.log().contains("announces 127.0.0.1, so their clients cannot follow"));
    }
}

#[test]
#[ignore = "ci"]
fn ci_wildcards_of_both_families_and_overlapping_addresses_can_be_bound() {
    if TcpListener::bind("[::1]:0").is_err() {
        return skip("IPv6 on the loopback interface");
    }
    for bind in ["0.0.0.0,::", "::,0.0.0.0", "127.0.0.1,*,[::1],::1"] {
        let cluster = Cluster::start(2, &["--bind", bind]);
        let port = cluster.nodes[0].port;
        for host in [IpAddr::from(Ipv4Addr::LOCALHOST), Ipv6Addr::LOCALHOST.into()] {
            for port in [port, port + 1000, port + 10_000] {
                assert!(Connection::open_at((host, port).into()).is_ok(), "--bind {bind}: {host} {port}");
            }
        }
    }
    let mut cluster = Cluster::prepare(1, &["--bind", "::"]);
    let node = &mut cluster.nodes[0];
    node.start();
    eventually(WAIT, || node.log(), || node.log().contains("serving clients"));
    assert!(!node.log().contains("127.0.0.1"), "it announces an address that it listens on: {}", node.log());
}

/// Forwards connections from a port of 127.0.0.1, as a container's port mapping does.
async fn map_port(outer: u16, inner: SocketAddr) -> io::Result<()> {
    let listener = tokio::net::TcpListener::bind((Ipv4Addr::LOCALHOST, outer)).await?;
    loop {
        let (mut outside, _) = listener.accept().await?;
        tokio::spawn(async move {
            let mut inside = tokio::net::TcpStream::connect(inner).await?;
            inside.set_nodelay(true)?;
            outside.set_nodelay(true)?;
            tokio::io::copy_bidirectional(&mut outside, &mut inside).await
        });
    }
}

#[test]
#[ignore = "ci"]
fn ci_nodes_with_equal_inner_ports_form_a_cluster_behind_a_port_mapping() {
    let mappings = tokio::runtime::Builder::new_multi_thread().worker_threads(1).enable_all().build().unwrap();
    let mut cluster = Cluster::prepare(3, &[]);
    let inner = free_ports(1)[0];
    let mut client = cluster.client();
    for (node, last) in cluster.nodes.iter_mut().zip(2..) {
        let host = Ipv4Addr::new(127, 0, 0, last);
        let outer = node.port;
        mappings.spawn(map_port(outer, (host, inner).into()));
        mappings.spawn(map_port(outer + 10_000, (host, inner + 10_000).into()));
        node.replace_flag("--port", &inner.to_string());
        node.flags.extend([
            format!("--bind={host}"),
            format!("--announce-port={outer}"),
            format!("--announce-peer-port={}", outer + 10_000),
        ]);
        node.start();
    }
    cluster.wait_ready();
    for key in ["a", "b", "c", "d", "e", "f"] {
        assert_eq!(client.call(&["SET", key, "value"]).unwrap().text(), "OK");
    }
    for node in &cluster.nodes {
        let port = node.port;
        let peer_port = node.port + 10_000;
        assert!(nodes_told_at(node.host, node).contains(&format!(" 127.0.0.1:{port}@{peer_port} myself")));
        let setting = node.ask(&["CONFIG", "GET", "cluster-announce-bus-port"]);
        assert_eq!(setting.items()[1].text(), peer_port.to_string());
    }
}
