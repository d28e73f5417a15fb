//! When a node that has been away leads again. `control/plane/peers/outages.rs` has the rule.

use std::time::{Duration, Instant};

use crate::harness::membership::{address, operate, take_leadership, wait_linked};
use crate::harness::queries::{say, wait_for_reply, wait_ready};
use crate::harness::{Cluster, LONG_WAIT, Node, WAIT, eventually};

/// Longer than the 12 s for which any leader keeps a group, so that only the outage can delay the hand-back.
const OUTAGE: Duration = Duration::from_secs(18);
/// An outage that causes the longest wait.
const LONG_OUTAGE: Duration = Duration::from_secs(32);
/// The first node is the preferred leader of the only group.
const ONE_GROUP: &[&str] = &["--groups", "1"];

#[test]
#[ignore = "long"]
fn a_node_that_crashed_leads_again_only_after_it_has_been_up_for_as_long() {
    let mut cluster = start(3);
    cluster.nodes[0].kill();
    std::thread::sleep(OUTAGE);
    let returned_at = Instant::now();
    cluster.nodes[0].start();
    check_wait(&cluster.nodes[0], returned_at);
}

#[test]
#[ignore = "long"]
fn a_node_that_was_silent_leads_again_only_after_it_has_been_up_for_as_long() {
    let cluster = start(3);
    cluster.nodes[0].signal("STOP");
    cluster.nodes[0].wait_stopped();
    std::thread::sleep(OUTAGE);
    let returned_at = Instant::now();
    cluster.nodes[0].signal("CONT");
    check_wait(&cluster.nodes[0], returned_at);
}

#[test]
#[ignore = "timed"]
fn timed_a_node_that_was_stopped_in_order_does_not_wait() {
    let mut cluster = start(3);
    assert_eq!(cluster.nodes[0].stop(), Some(0));
    let returned_at = restart_after_long_outage(&mut cluster.nodes[0]);
    check_leads_without_wait(&cluster.nodes[0], returned_at);
}

#[test]
#[ignore = "timed"]
fn timed_a_failover_a_stop_and_an_election_do_not_wait_for_a_node_that_crashed() {
    let mut cluster = start(3);
    cluster.nodes[0].kill();
    let returned_at = restart_after_long_outage(&mut cluster.nodes[0]);
    take_leadership(&cluster.nodes[0]);
    check_leads_without_wait(&cluster.nodes[0], returned_at);

    // A leader that stops hands its group to the preferred leader.
    take_leadership(&cluster.nodes[1]);
    wait_for_reply(&cluster.nodes[1], "SET k 1", "OK");
    assert_eq!(cluster.nodes[1].stop(), Some(0));
    check_leads_without_wait(&cluster.nodes[0], returned_at);

    // The stopped node lacks a write, so only the first node can win the election.
    take_leadership(&cluster.nodes[2]);
    wait_for_reply(&cluster.nodes[2], "SET k 2", "OK");
    cluster.nodes[2].kill();
    cluster.nodes[1].start();
    check_leads_without_wait(&cluster.nodes[0], returned_at);
}

#[test]
#[ignore = "timed"]
fn timed_draining_does_not_wait_for_a_node_that_crashed() {
    let mut cluster = start(4);
    cluster.nodes[0].kill();
    let returned_at = restart_after_long_outage(&mut cluster.nodes[0]);
    let leader = &cluster.nodes[cluster.leader_of("k")];
    wait_for_reply(&cluster.nodes[0], &format!("CLUSTER KVORUM REMOVE {}", address(leader)), "OK");
    check_leads_without_wait(&cluster.nodes[0], returned_at);
}

/// Returns once the first node leads, and all nodes have heard of each other.
fn start(count: usize) -> Cluster {
    let cluster = Cluster::start(count, ONE_GROUP);
    let status = || operate(&cluster.nodes[0], &["status"]).unwrap_or_else(|error| error);
    eventually(LONG_WAIT, status, || leads(&cluster.nodes[0]) && status().contains("all well"));
    wait_linked(&cluster);
    cluster
}

fn leads(node: &Node) -> bool {
    say(node, "SET k 0") == "OK"
}

/// Returns a time just before the node's return, once the node is ready.
fn restart_after_long_outage(node: &mut Node) -> Instant {
    std::thread::sleep(LONG_OUTAGE);
    let returned_at = Instant::now();
    node.start();
    wait_ready(node);
    returned_at
}

/// A slow machine can only lengthen the wait.
#[track_caller]
fn check_wait(node: &Node, returned_at: Instant) {
    eventually(LONG_WAIT, || node.log(), || leads(node));
    let up_for = returned_at.elapsed();
    assert!(up_for >= OUTAGE, "the node leads {up_for:?} after its return\n{}", node.log());
}

#[track_caller]
fn check_leads_without_wait(node: &Node, returned_at: Instant) {
    eventually(WAIT, || node.log(), || leads(node));
    let up_for = returned_at.elapsed();
    assert!(up_for < LONG_OUTAGE, "the node leads only {up_for:?} after its return\n{}", node.log());
}
