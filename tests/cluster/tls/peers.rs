//! Nodes among themselves: founding, joining, and callers that are no nodes of ours.

use std::io::{ErrorKind, Read};

use kvorum_config::Config;
use kvorum_config::tls::Tls;
use kvorum_raft::Wire;

use crate::harness::tls::{Authority, Site, large_value};
use crate::harness::{Cluster, Connection, LONG_WAIT, Node, eventually};

const INFO: [&str; 3] = ["CLUSTER", "KVORUM", "INFO"];

#[test]
fn the_peer_port_ends_the_handshake_without_a_certificate_of_ours() {
    let site = Site::generate();
    let cluster = site.start(1, &["--tls-auth-clients", "no"]);
    let port = cluster.nodes[0].port + 10_000;
    // A silent caller holds up nobody else.
    let mut plain = Connection::open(port).unwrap();
    for identity in [None, Some(Authority::generate().issue()), Some(site.authority.issue_expired())] {
        let error = site.open(port, identity.as_ref()).unwrap().0.read(&mut [0]).unwrap_err();
        assert!(error.to_string().contains("fatal alert"), "{error}");
    }
    let mut answer = Vec::new();
    let _ = plain.send_raw(&b"KVPEER\r\n".repeat(20)).and_then(|()| plain.reader().read_to_end(&mut answer));
    assert!(answer.len() <= 7, "more than a TLS alert: {answer:?}");
}

#[tokio::test]
async fn at_a_hinted_address_the_certificate_must_be_valid_for_the_registered_name() {
    let site = Site::generate();
    let cluster = site.start(1, &[]);
    let mut config = Config::default();
    [config.tls_cert_file, config.tls_key_file, config.tls_ca_cert_file] =
        ["tls.crt", "tls.key", "ca.crt"].map(|name| Some(site.path(name).into()));
    config.tls = true;
    config.tls_verify_host = true;
    let tls = Tls::new(&config).unwrap();
    let node = &cluster.nodes[0];
    for (name, refusal) in [("localhost", None), ("other.invalid", Some(ErrorKind::InvalidData))] {
        let connected = tls.connect_at(name.to_owned(), Some(node.host.into()), node.port + 10_000).await;
        assert_eq!(connected.err().map(|error| error.kind()), refusal, "{name}");
    }
}

#[test]
#[ignore = "long"]
fn nodes_found_join_and_meet_over_tls() {
    let site = Site::generate();
    let flags = ["--cluster-enabled", "no", "--tls-auth-clients", "no"];
    let mut cluster = site.start(2, &flags);
    let first = cluster.nodes[0].address();
    let value = large_value(4);
    site.wait_for(&cluster.nodes[0], &["SET", "large", &value], "OK");

    let joiner = cluster.add(&[&flags[..], &["--join", &first.to_string()]].concat());
    let lone = cluster.add(&flags);
    for index in [joiner, lone] {
        site.launch(&mut cluster.nodes[index]);
        site.wait_ready(&cluster.nodes[index]);
    }
    let meet = ["CLUSTER", "MEET", "127.0.0.1", &first.port().to_string()];
    assert_eq!(site.connect(&cluster.nodes[lone]).call(&meet), "OK");
    for node in &cluster.nodes {
        site.wait_for(node, &INFO, "cluster_known_nodes:4");
        site.wait_for(node, &["GET", "large"], &value);
    }
}

#[test]
#[ignore = "long"]
fn busy_workers_replicate_and_forward_over_tls_links_of_their_own() {
    let site = Site::generate();
    let cluster = site.start(2, &["--cluster-enabled", "no", "--threads", "2", "--log-level", "debug"]);
    let mut clients = [0, 0, 1, 1].map(|index| site.connect(&cluster.nodes[index]));
    for count in 1..=1000 {
        assert_eq!(clients[count % 4].call(&["INCR", "n"]), count.to_string());
    }
    let has_side_link = |node: &Node| node.log().contains("accepted the link of a peer's worker");
    assert!(cluster.nodes.iter().all(has_side_link), "{}", cluster.nodes[0].log());
}

#[test]
fn a_node_with_a_foreign_certificate_cannot_join() {
    let site = Site::generate();
    let foreign = Site::generate();
    foreign.trust(&[&foreign.authority, &site.authority]);
    let mut cluster = site.start(1, &["--log-level", "debug"]);
    let stranger = cluster.add(&["--join", &cluster.nodes[0].address().to_string()]);
    foreign.launch(&mut cluster.nodes[stranger]);
    let member = &cluster.nodes[0];
    eventually(LONG_WAIT, || member.log(), || member.log().matches("not signed by a trusted authority").count() > 1);
    assert!(site.connect(member).call(&INFO).contains("cluster_known_nodes:1"));
    assert!(!cluster.nodes[stranger].directory.join("groups").exists());
}

#[test]
#[ignore = "long"]
fn an_existing_cluster_keeps_its_data_when_tls_is_turned_on() {
    let site = Site::generate();
    let mut cluster = Cluster::start(3, &["--cluster-enabled", "no"]);
    let first = &cluster.nodes[0];
    eventually(LONG_WAIT, || first.log(), || first.ask(&["SET", "key", "kept"]).text() == "OK");
    cluster.nodes.iter_mut().for_each(Node::kill);
    cluster.nodes.iter_mut().for_each(|node| site.launch(node));
    cluster.nodes.iter().for_each(|node| site.wait_for(node, &["GET", "key"], "kept"));
}
