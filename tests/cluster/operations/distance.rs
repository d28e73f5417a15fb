//! Nodes that are far apart: relays delay everything between their peer ports.

use crate::harness::membership::{operate, status};
use crate::harness::relay::start_apart;
use crate::harness::requests::{check, connect, read};
use crate::harness::{Cluster, LONG_WAIT, Node, eventually};

const TOO_FAR: &str = "the election timeouts allow for";

fn check_serves(cluster: &Cluster, nodes: &[Node]) {
    read(cluster, &mut cluster.client(), &["SET", "k", "0"]);
    for (node, count) in nodes.iter().cycle().zip(1..=6) {
        let count = count.to_string();
        check(&mut connect(node), &[("INCR k", &count), ("GET k", &count), ("GET k", &count)]);
    }
}

#[test]
#[ignore = "long"]
fn distant_nodes_serve_and_fail_over_with_longer_election_timeouts_alone() {
    for read_mode in ["lease", "read-index"] {
        let timeouts = ["--election-timeout-min-ms", "2000", "--election-timeout-max-ms", "4000"];
        let (_relays, mut cluster) = start_apart(&[&timeouts[..], &["--read-mode", read_mode]].concat());
        cluster.wait_ready();
        check_serves(&cluster, &cluster.nodes);
        let leader = cluster.leader_of("k");
        cluster.nodes.swap(0, leader);
        cluster.nodes[0].kill();
        check_serves(&cluster, &cluster.nodes[1..]);
        assert!(cluster.nodes.iter().all(|node| !node.log().contains(TOO_FAR)));
    }
}

#[test]
#[ignore = "long"]
fn peers_that_are_too_far_for_the_timeouts_are_named_in_the_log_and_the_status() {
    let (_relays, cluster) = start_apart(&["--election-timeout-min-ms", "200", "--election-timeout-max-ms", "400"]);
    let node = &cluster.nodes[0];
    let advice = "raise election-timeout-min-ms to 10 times the round trip";
    let is_warning = |line: &str| line.contains("WARN") && line.contains(TOO_FAR) && line.contains(advice);
    eventually(LONG_WAIT, || node.log(), || node.log().lines().any(is_warning));
    let shown = || operate(node, &["status"]).unwrap_or_else(|error| error);
    eventually(LONG_WAIT, shown, || shown().contains("3 node(s) TOO FAR"));
    assert!(shown().contains(&format!("{TOO_FAR} 100 ms")) && shown().contains(advice), "{}", shown());
    assert!(status(node)["far_peers"][0]["round_trip_ms"].is_u64());
}
