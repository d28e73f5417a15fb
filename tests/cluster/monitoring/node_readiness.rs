//! `/readyz/node`: safe to wait for in a rolling restart, and unmoved by one group that has no leader.

use std::process::Command;

use crate::harness::http_client::get;
use crate::harness::proxies::prepare_proxy;
use crate::harness::queries::{wait_for_page, wait_node_ready};
use crate::harness::{Cluster, Node, WAIT, eventually};

#[test]
#[ignore = "long"]
fn a_node_is_not_ready_while_both_its_peers_are_paused() {
    let cluster = Cluster::start(3, &["--groups", "1"]);
    for distance_from_leader in [0, 1] {
        cluster.nodes.iter().for_each(wait_node_ready);
        let first = cluster.leader_of("k") + distance_from_leader;
        let [node, peers @ ..] = [0, 1, 2].map(|offset| &cluster.nodes[(first + offset) % 3]);
        peers.iter().for_each(|peer| peer.signal("STOP"));
        wait_for_page(node, "/readyz/node", "cut off");
        assert_eq!(get(node, "/readyz/node").status, 503);
        peers.iter().for_each(|peer| peer.signal("CONT"));
        wait_for_page(node, "/readyz", " 200 ");
    }
}

#[test]
#[ignore = "long"]
fn a_restarted_node_must_first_hear_from_the_others() {
    let mut cluster = Cluster::start(3, &[]);
    cluster.nodes.iter().for_each(wait_node_ready);
    cluster.nodes.iter_mut().for_each(Node::kill);
    cluster.nodes[0].start();
    wait_for_page(&cluster.nodes[0], "/readyz/node", "looking for its leader");
    cluster.nodes[1].start();
    cluster.nodes[..2].iter().for_each(wait_node_ready);
}

#[test]
#[ignore = "long"]
fn a_restarted_node_becomes_ready_although_one_of_its_groups_has_no_quorum() {
    let mut cluster = Cluster::start(5, &[]);
    cluster.nodes.iter().for_each(wait_node_ready);
    let report = get(&cluster.nodes[0], "/api/v1/cluster").json();
    let [restarted, dead @ ..] = [0, 1, 2].map(|replica| {
        let id = &report["groups"][1]["replicas"][replica]["node"];
        cluster.nodes.iter().position(|node| *id == node.ask(&["CLUSTER", "MYID"]).text()).unwrap()
    });
    dead.iter().for_each(|index| cluster.nodes[*index].kill());
    let node = &mut cluster.nodes[restarted];
    node.kill();
    node.start();
    wait_node_ready(node);
    assert_eq!(get(node, "/readyz").status, 503);
}

#[test]
#[cfg(debug_assertions)]
#[ignore = "long"]
fn a_node_that_has_lost_its_directory_is_not_ready_until_it_votes_in_every_group() {
    let mut cluster = Cluster::prepare(3, &["--groups", "1"]);
    let halts = cluster.directory().to_owned();
    for node in &mut cluster.nodes {
        node.set_environment("_KVORUM_HALTS", &halts.display().to_string());
        node.start();
    }
    cluster.nodes.iter().for_each(wait_node_ready);
    for (index, step, group) in [(0, "voters", 1), (1, "meta-voters", 0)] {
        std::fs::write(halts.join(step), "").unwrap();
        let node = &mut cluster.nodes[index];
        node.kill();
        node.wipe();
        node.start();
        eventually(WAIT, || node.log(), || halts.join(format!("{step}.reached")).exists());
        wait_for_page(node, "/readyz/node", "does not vote yet");
        wait_for_page(node, "/readyz", "does not vote yet");
        assert_eq!(get(node, "/readyz/node").status, 503, "group {group}");
        std::fs::remove_file(halts.join(step)).unwrap();
        wait_node_ready(node);
    }
    cluster.nodes[2].kill();
    let write = || cluster.client().call(&["SET", "k", "v"]).is_ok_and(|reply| reply.text() == "OK");
    eventually(WAIT, || cluster.nodes[0].log(), write);
    cluster.nodes[..2].iter().for_each(wait_node_ready);
}

#[test]
fn waiting_for_a_source_fails_readyz_and_health_but_not_the_readiness_of_a_node() {
    let silent = std::net::TcpListener::bind("127.0.0.1:0").unwrap();
    let source = silent.local_addr().unwrap().port().to_string();
    let cluster = Cluster::start(1, &["--cluster-enabled", "no", "--replicaof", "127.0.0.1", &source]);
    let mut proxy = prepare_proxy(&cluster, &[]);
    proxy.start();
    let is_healthy = |node: &Node| {
        let health = Command::new(&node.program[0]).args(["health", "--node", &node.address().to_string()]).output();
        health.unwrap().status.success()
    };
    for node in [&cluster.nodes[0], &proxy] {
        wait_node_ready(node);
        wait_for_page(node, "/readyz", "has not loaded the snapshot");
        assert!(node.ask(&["GET", "k"]).text().starts_with("LOADING") && !is_healthy(node));
    }
    assert_eq!(cluster.nodes[0].ask(&["REPLICAOF", "NO", "ONE"]).text(), "OK");
    for node in [&cluster.nodes[0], &proxy] {
        wait_for_page(node, "/readyz", " 200 ");
        assert!(is_healthy(node));
    }
}
