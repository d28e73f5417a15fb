//! Proxies come and go without an effect on the servers, and find their cluster again by themselves.

use crate::harness::flags::PLAIN;
use crate::harness::membership::{operate, status};
use crate::harness::proxies::{prepare_proxy, start_pair, start_proxy};
use crate::harness::pushes::{check, check_closed, next, subscriber};
use crate::harness::queries::{say, wait_for_reply, wait_ready};
use crate::harness::{Cluster, Node, WAIT, eventually};

fn wait_for_proxy_count(server: &Node, count: usize) {
    let has_count = || status(server)["proxies"].as_array().is_some_and(|proxies| proxies.len() == count);
    eventually(WAIT, || format!("{count} proxies in {}", status(server)), has_count);
}

/// Each group's term, leader and number of replicas, and the nodes that cluster clients see.
fn layout(server: &Node) -> (Vec<String>, usize) {
    let describe = |group: &serde_json::Value| {
        format!("{} {} {:?}", group["term"], group["leader"], group["replicas"].as_array().map(Vec::len))
    };
    let groups = status(server)["groups"].as_array().expect("groups").iter().map(describe).collect();
    (groups, say(server, "CLUSTER KVORUM NODES").lines().count())
}

/// `KVORUM_TEST_PROXY_STARTS` sets the number of rounds.
#[test]
#[ignore = "long"]
fn starts_and_kills_of_a_proxy_leave_no_member_behind_and_cause_no_election() {
    let rounds: u32 = std::env::var("KVORUM_TEST_PROXY_STARTS").map_or(8, |count| count.parse().unwrap());
    // A busy machine must not cause an election either.
    let cluster = Cluster::start(3, &["--cluster-enabled", "no", "--election-timeout-max-ms", "3000"]);
    cluster.nodes.iter().for_each(wait_ready);
    let before = layout(&cluster.nodes[0]);
    let mut proxy = prepare_proxy(&cluster, &[]);
    for round in 1..=rounds {
        proxy.start();
        check(&mut proxy.connect(), "INCR starts", &[&round.to_string()]);
        assert_eq!(layout(&cluster.nodes[0]), before);
        proxy.kill();
        assert!(cluster.nodes[0].ask_http("/api/v1/cluster").contains("\"healthy\""));
    }
    for server in &cluster.nodes {
        wait_for_proxy_count(server, 0);
        assert_eq!(layout(server), before);
        assert_eq!(server.ask_http("/metrics").matches("\nkvorum_peer_connects_total{").count(), 3);
    }
}

#[test]
fn a_proxy_is_in_the_status_until_it_stops() {
    let cluster = Cluster::start(1, &[]);
    let mut proxy = start_proxy(&cluster, &[]);
    for asked in [&cluster.nodes[0], &proxy] {
        let table = operate(asked, &["status"]).unwrap();
        assert!(table.contains("PROXY") && table.contains(&proxy.address().to_string()), "{table}");
    }
    assert_eq!(proxy.stop(), Some(0));
    wait_for_proxy_count(&cluster.nodes[0], 0);
    assert!(!cluster.nodes[0].log().contains("forgot proxies"), "it has left by itself");
}

#[test]
#[ignore = "long"]
fn proxies_make_no_majority_for_a_server_that_is_alone() {
    let mut cluster = Cluster::start(3, PLAIN);
    let pair = start_pair(&cluster);
    cluster.nodes[1..].iter_mut().for_each(Node::kill);
    for node in [&cluster.nodes[0], &pair[0]] {
        eventually(WAIT, || node.ask_http("/readyz/node"), || node.ask_http("/readyz/node").contains("cut off"));
    }
}

#[test]
#[ignore = "long"]
fn a_proxy_that_was_forgotten_while_paused_returns_with_its_clients_but_not_its_subscribers() {
    let cluster = Cluster::start(3, PLAIN);
    let [paused, other] = start_pair(&cluster);
    let mut client = paused.connect();
    let closed = subscriber(&paused, "subscribe", "c");
    let id = client.call(&["CLIENT", "ID"]).unwrap().text();
    paused.signal("STOP");
    cluster.nodes.iter().for_each(|server| wait_for_proxy_count(server, 1));
    check(&mut other.connect(), "PUBLISH c lost ; ACL SETUSER new", &["0", "OK"]);
    paused.signal("CONT");
    check_closed(closed);
    // A client that subscribes before all links are back can be closed once more.
    wait_ready(&paused);
    cluster.nodes.iter().for_each(|server| wait_for_proxy_count(server, 2));
    let mut listener = subscriber(&paused, "subscribe", "c");
    wait_for_reply(&other, "PUBSUB NUMSUB c", "c 1");
    check(&mut client, "INCR k ; ACL USERS", &["1", "default new"]);
    assert_eq!(say(&other, "PUBLISH c back"), "1");
    assert_eq!(next(&mut listener), "message c back");
    wait_for_reply(&cluster.nodes[0], &format!("CLIENT KILL ID {id}"), "1");
}

#[test]
fn a_connection_outlives_each_leader_and_a_restart_of_all_servers() {
    let mut cluster = Cluster::start(3, PLAIN);
    let proxy = start_proxy(&cluster, &[]);
    let client = &mut proxy.connect();
    check(client, "INCR k", &["1"]);
    let leader = cluster.leader_of("k");
    cluster.nodes[leader].signal("STOP");
    cluster.nodes[leader].wait_stopped();
    check(client, "GET k ; PING", &["1", "PONG"]);
    cluster.nodes.iter_mut().for_each(Node::kill);
    cluster.nodes.iter_mut().for_each(Node::start);
    cluster.nodes.iter().for_each(wait_ready);
    check(client, "GET k", &["1"]);
    let leader = cluster.leader_of("k");
    cluster.nodes[leader].kill();
    check(client, "GET k", &["1"]);
    check(client, "INCR k", &["2"]);
}

#[test]
#[ignore = "ci"]
fn ci_a_proxy_waits_for_its_cluster_and_joins_one_that_replaces_it() {
    let mut cluster = Cluster::prepare(1, &[]);
    let mut proxy = prepare_proxy(&cluster, &[]);
    proxy.start();
    eventually(WAIT, || proxy.log(), || proxy.ask_http("/readyz").contains("waiting for"));
    cluster.nodes[0].start();
    wait_for_reply(&proxy, "SET k old", "OK");
    cluster.nodes[0].kill();
    cluster.nodes[0].wipe();
    cluster.nodes[0].start();
    wait_for_reply(&proxy, "EXISTS k", "0");
}

#[test]
#[ignore = "ci"]
fn ci_a_proxy_follows_the_data_to_a_server_that_it_was_not_told_of() {
    let mut cluster = Cluster::start(1, &["--replicas", "1", "--groups", "1"]);
    let proxy = start_proxy(&cluster, &[]);
    let first = cluster.nodes[0].address().to_string();
    let client = &mut proxy.connect();
    check(client, "INCR k", &["1"]);
    let new = cluster.add(&["--join", &first]);
    cluster.nodes[new].start();
    wait_ready(&cluster.nodes[new]);
    operate(&cluster.nodes[new], &["remove-node", &first]).unwrap();
    check(client, "INCR k", &["2"]);
}
