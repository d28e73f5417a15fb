//! Nodes that start on a copy of their data directory: an older one, which must wait, and a moved one, which must not.

use std::path::{Path, PathBuf};
use std::process::Command;

use crate::harness::host::VIOLATION;
use crate::harness::membership::address;
use crate::harness::{Cluster, KVORUM, LONG_WAIT, Node, Reply, eventually, free_ports};

/// The roles of the three nodes.
const INTACT: usize = 0;
const LAGGING: usize = 1;
const RESTORED: usize = 2;

fn start(count: usize, flags: &[&str]) -> Cluster {
    let cluster = Cluster::start(count, &[&["--groups", "1"], flags].concat());
    set(&cluster, "old");
    cluster
}

fn logs(cluster: &Cluster) -> String {
    cluster.nodes.iter().map(Node::log_tail).collect::<Vec<_>>().join("\n----\n")
}

fn set(cluster: &Cluster, value: &str) {
    let is_set = || cluster.client().call(&["SET", "key", value]).is_ok_and(|reply| reply.text() == "OK");
    eventually(LONG_WAIT, || logs(cluster), is_set);
}

fn check_value(cluster: &Cluster, expected: &str) {
    let mut found = Reply::Null;
    let is_served = || {
        found = cluster.client().call(&["GET", "key"]).unwrap_or(Reply::Error(String::new()));
        !matches!(found, Reply::Error(_))
    };
    eventually(LONG_WAIT, || logs(cluster), is_served);
    assert_eq!(found.text(), expected, "{VIOLATION}the key");
}

fn copy(node: &Node) -> PathBuf {
    let copy = node.directory.with_extension("copy");
    assert!(Command::new("cp").arg("-a").args([&node.directory, &copy]).status().unwrap().success());
    copy
}

fn restore(node: &mut Node, copy: &Path) {
    node.wipe();
    std::fs::rename(copy, &node.directory).unwrap();
}

/// Stops the node, and replaces its directory by a copy, as a move to another machine does.
fn stop_and_transfer(node: &mut Node) {
    assert_eq!(node.stop(), Some(0), "{}", node.log());
    restore(node, &copy(node));
}

fn change_port(node: &mut Node) {
    node.port = free_ports(1)[0];
    node.replace_flag("--port", &node.port.to_string());
}

/// Starts a node, and waits until each of the `peers` is connected to it.
fn start_beside(cluster: &mut Cluster, node: usize, peers: &[usize]) {
    cluster.nodes[node].start();
    let place = format!(" {}@", address(&cluster.nodes[node]));
    let is_linked = |peer: &usize| {
        let table = cluster.nodes[*peer].ask(&["CLUSTER", "NODES"]).text();
        table.lines().any(|line| line.contains(&place) && line.contains(" connected") && !line.contains("fail"))
    };
    eventually(LONG_WAIT, || logs(cluster), || cluster.nodes[node].is_ready() && peers.iter().all(is_linked));
}

/// The intact and the restored node acknowledge a write and are killed. The other two then start, one on `older`.
fn lose_write(cluster: &mut Cluster, older: &Path) {
    set(cluster, "new");
    cluster.nodes[INTACT].kill();
    cluster.nodes[RESTORED].kill();
    restore(&mut cluster.nodes[RESTORED], older);
    cluster.nodes[RESTORED].start();
    cluster.nodes[LAGGING].start();
    wait_until_it_waits(cluster);
}

/// Fails if the two nodes serve the key instead.
fn wait_until_it_waits(cluster: &Cluster) {
    let waits = || {
        let [lagging, restored] = [LAGGING, RESTORED].map(|node| cluster.nodes[node].ask(&["GET", "key"]).text());
        assert!(lagging != "old" && restored != "old", "{VIOLATION}the write is undone");
        let awaited = format!("waits for {}, which", address(&cluster.nodes[INTACT]));
        restored.starts_with("CLUSTERDOWN") && restored.contains("copy") && restored.contains(&awaited)
    };
    eventually(LONG_WAIT, || logs(cluster), waits);
}

fn check_write_returns(cluster: &mut Cluster) {
    cluster.nodes[INTACT].start();
    check_value(cluster, "new");
    let node = &cluster.nodes[RESTORED];
    eventually(LONG_WAIT, || node.log(), || node.is_ready() && !node.directory.join("log/floors").exists());
    cluster.nodes[INTACT].kill();
    check_value(cluster, "new");
}

/// The restored node's directory is copied while the node is stopped, and it runs again before the lagging node stops.
fn lose_write_to_copy() -> Cluster {
    let mut cluster = start(3, &[]);
    cluster.nodes[RESTORED].stop();
    let older = copy(&cluster.nodes[RESTORED]);
    start_beside(&mut cluster, RESTORED, &[INTACT, LAGGING]);
    cluster.nodes[LAGGING].stop();
    lose_write(&mut cluster, &older);
    cluster
}

#[test]
#[ignore = "long"]
fn an_older_copy_and_a_lagging_node_wait_for_the_node_that_has_the_write() {
    let mut cluster = lose_write_to_copy();
    // Neither an orderly stop nor a crash ends the wait.
    cluster.nodes[RESTORED].stop();
    cluster.nodes[RESTORED].start();
    wait_until_it_waits(&cluster);
    cluster.nodes[RESTORED].kill();
    cluster.nodes[RESTORED].start();
    wait_until_it_waits(&cluster);
    check_write_returns(&mut cluster);
}

#[test]
#[ignore = "long"]
fn an_older_copy_waits_although_the_lagging_node_has_missed_the_later_start() {
    let mut cluster = start(3, &[]);
    cluster.nodes[RESTORED].stop();
    let older = copy(&cluster.nodes[RESTORED]);
    cluster.nodes[LAGGING].stop();
    start_beside(&mut cluster, RESTORED, &[INTACT]);
    lose_write(&mut cluster, &older);
    check_write_returns(&mut cluster);
}

#[test]
#[ignore = "long"]
fn a_copy_of_a_running_node_waits() {
    let mut cluster = start(3, &[]);
    cluster.nodes[LAGGING].stop();
    set(&cluster, "old");
    cluster.nodes[RESTORED].signal("STOP");
    cluster.nodes[RESTORED].wait_stopped();
    let older = copy(&cluster.nodes[RESTORED]);
    cluster.nodes[RESTORED].signal("CONT");
    lose_write(&mut cluster, &older);
    check_write_returns(&mut cluster);
}

/// To the node this is the same as a volume that was rolled back: the files are the very ones that it has left.
#[test]
#[ignore = "long"]
fn the_directory_that_a_moved_node_has_left_behind_waits() {
    let mut cluster = start(3, &[]);
    let node = &mut cluster.nodes[RESTORED];
    node.stop();
    let moved = copy(node);
    let left = node.directory.with_extension("left");
    std::fs::rename(&node.directory, &left).unwrap();
    std::fs::rename(moved, &node.directory).unwrap();
    start_beside(&mut cluster, RESTORED, &[INTACT, LAGGING]);
    cluster.nodes[LAGGING].stop();
    lose_write(&mut cluster, &left);
    check_write_returns(&mut cluster);
}

#[test]
#[ignore = "long"]
fn the_operator_ends_the_wait_of_an_older_copy_once_and_for_all() {
    let mut cluster = lose_write_to_copy();
    let mut accept = Command::new(KVORUM);
    accept.args(["cluster", "accept-loss", "--yes", "--data-dir"]).arg(&cluster.nodes[RESTORED].directory);
    let told = String::from_utf8(accept.output().unwrap().stdout).unwrap();
    assert!(told.contains("is a copy") && told.contains("Accepted"), "{told}");
    check_value(&cluster, "old");
    cluster.nodes[RESTORED].kill();
    start_beside(&mut cluster, RESTORED, &[LAGGING]);
    set(&cluster, "newer");
}

/// Every node goes back to a copy from one moment, and has run since.
fn check_restored_together(count: usize) {
    let mut cluster = start(count, &[]);
    cluster.nodes.iter_mut().for_each(Node::kill);
    let copies: Vec<PathBuf> = cluster.nodes.iter().map(copy).collect();
    cluster.nodes.iter_mut().for_each(Node::start);
    set(&cluster, "new");
    cluster.nodes.iter_mut().for_each(Node::kill);
    for (node, older) in cluster.nodes.iter_mut().zip(copies) {
        restore(node, &older);
        node.start();
    }
    cluster.wait_ready();
    check_value(&cluster, "old");
}

#[test]
#[ignore = "ci"]
fn ci_a_lone_node_starts_on_an_older_copy() {
    check_restored_together(1);
}

#[test]
#[ignore = "long"]
fn nodes_that_are_restored_together_start_unaided() {
    check_restored_together(3);
}

#[test]
#[ignore = "long"]
fn a_moved_node_starts_unaided_as_the_same_member() {
    for storage in ["disk", "memory"] {
        let mut cluster = start(3, &["--storage", storage]);
        let id = cluster.nodes[2].ask(&["CLUSTER", "MYID"]).text();
        stop_and_transfer(&mut cluster.nodes[2]);
        change_port(&mut cluster.nodes[2]);
        cluster.nodes[2].remove_flag("--initial-cluster");
        cluster.nodes[2].start();
        check_all_are_found(&cluster);
        assert_eq!(cluster.nodes[2].ask(&["CLUSTER", "MYID"]).text(), id);
    }
}

#[test]
#[ignore = "long"]
fn a_moved_node_starts_unaided_while_another_node_is_down() {
    let mut cluster = start(3, &[]);
    cluster.nodes[0].kill();
    set(&cluster, "new");
    stop_and_transfer(&mut cluster.nodes[2]);
    start_beside(&mut cluster, 2, &[1]);
    check_value(&cluster, "new");
}

#[test]
#[ignore = "long"]
fn nodes_that_move_while_the_whole_cluster_is_stopped_start_unaided() {
    let mut cluster = start(3, &[]);
    cluster.nodes.iter_mut().for_each(stop_and_transfer);
    cluster.nodes.iter_mut().for_each(change_port);
    let list = cluster.nodes.iter().map(address).collect::<Vec<_>>().join(",");
    for node in &mut cluster.nodes {
        node.replace_flag("--initial-cluster", &list);
        node.start();
    }
    check_all_are_found(&cluster);

    // Two nodes move, and neither is told where the other has gone.
    cluster.nodes[0].stop();
    for node in &mut cluster.nodes[1..] {
        stop_and_transfer(node);
        change_port(node);
        node.remove_flag("--initial-cluster");
    }
    cluster.nodes.iter_mut().for_each(Node::start);
    check_all_are_found(&cluster);
}

/// Waits until every node has all addresses, and checks the key.
fn check_all_are_found(cluster: &Cluster) {
    let knows_all = |asked: &Node| {
        let table = asked.ask(&["CLUSTER", "NODES"]).text();
        cluster.nodes.iter().all(|node| table.contains(&format!(" {}@", address(node))))
    };
    eventually(LONG_WAIT, || logs(cluster), || cluster.nodes.iter().all(knows_all));
    check_value(cluster, "old");
}
