//! `/readyz/node`: safe to wait for in a rolling restart, and unmoved by groups that have no leader.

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
fn a_survivor_stays_ready_but_a_restarted_node_must_first_hear_from_the_others() {
    let mut cluster = Cluster::start(3, &[]);
    cluster.nodes.iter().for_each(wait_ready);
    cluster.nodes[1..].iter_mut().for_each(Node::kill);
    wait_for(&cluster.nodes[0], "/api/v1/cluster", "1024 of the 1024");
    wait_for(&cluster.nodes[0], "/readyz", "no leader");
    assert_eq!(get(&cluster.nodes[0], "/readyz/node").status, 200);

    cluster.nodes[0].kill();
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
