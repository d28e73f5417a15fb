//! `/readyz/node`: safe to wait for in a rolling restart, and unmoved by one group that has no leader.

use super::harness::{Cluster, Node, eventually};
use super::http_client::get;
use super::settings::WAIT;

fn wait_for(node: &Node, path: &str, text: &str) {
    eventually(WAIT, || node.ask_http(path), || node.ask_http(path).contains(text));
}

fn wait_ready(node: &Node) {
    wait_for(node, "/readyz/node", " 200 ");
}

#[test]
fn a_node_is_not_ready_while_both_its_peers_are_paused() {
    let cluster = Cluster::start(3, &["--groups", "1"]);
    for distance_from_leader in [0, 1] {
        cluster.nodes.iter().for_each(wait_ready);
        let first = cluster.leader_of("k") + distance_from_leader;
        let [node, peers @ ..] = [0, 1, 2].map(|offset| &cluster.nodes[(first + offset) % 3]);
        peers.iter().for_each(|peer| peer.signal("STOP"));
        wait_for(node, "/readyz/node", "cut off");
        assert_eq!(get(node, "/readyz/node").status, 503);
        peers.iter().for_each(|peer| peer.signal("CONT"));
        wait_for(node, "/readyz", " 200 ");
    }
}

#[test]
fn a_restarted_node_must_first_hear_from_the_others() {
    let mut cluster = Cluster::start(3, &[]);
    cluster.nodes.iter().for_each(wait_ready);
    cluster.nodes.iter_mut().for_each(Node::kill);
    cluster.nodes[0].start();
    wait_for(&cluster.nodes[0], "/readyz/node", "looking for its leader");
    cluster.nodes[1].start();
    cluster.nodes[..2].iter().for_each(wait_ready);
}

#[test]
fn a_restarted_node_becomes_ready_although_one_of_its_groups_has_no_quorum() {
    let mut cluster = Cluster::start(5, &[]);
    cluster.nodes.iter().for_each(wait_ready);
    let report = get(&cluster.nodes[0], "/api/v1/cluster").json();
    let [restarted, dead @ ..] = [0, 1, 2].map(|replica| {
        let id = &report["groups"][1]["replicas"][replica]["node"];
        cluster.nodes.iter().position(|node| *id == node.ask(&["CLUSTER", "MYID"]).text()).unwrap()
    });
    dead.iter().for_each(|index| cluster.nodes[*index].kill());
    let node = &mut cluster.nodes[restarted];
    node.kill();
    node.start();
    wait_ready(node);
    assert_eq!(get(node, "/readyz").status, 503);
}
