//! This build beside running nodes of a release before the last one. `KVORUM_EARLIER_RELEASE` names their binary.

use crate::harness::builds::{level_at, wait_all_ready, wait_for_latest_level};
use crate::harness::launch::check_refused;
use crate::harness::queries::say;
use crate::harness::requests::read;
use crate::harness::snapshots::files_in;
use crate::harness::standby::url_of;
use crate::harness::{Cluster, KVORUM, LIMIT, Node, eventually, skip};

const KEY_COUNT: usize = 50;

fn start_earlier(node_count: usize) -> Option<Cluster> {
    let Ok(program) = std::env::var("KVORUM_EARLIER_RELEASE") else {
        skip("a binary of release 0.1 to 0.7 in KVORUM_EARLIER_RELEASE");
        return None;
    };
    let mut cluster = Cluster::prepare(node_count, &[]);
    for node in &mut cluster.nodes {
        node.program[0].clone_from(&program);
        node.start();
    }
    wait_all_ready(&cluster);
    append(&cluster, "a");
    Some(cluster)
}

fn append(cluster: &Cluster, text: &str) {
    let mut client = cluster.client();
    for number in 0..KEY_COUNT {
        read(cluster, &mut client, &["APPEND", format!("k{number}").as_str(), text]);
    }
}

#[test]
#[ignore = "long"]
fn a_node_beside_running_members_exits_with_its_directory_unchanged_and_a_whole_stop_upgrades() {
    let Some(mut cluster) = start_earlier(3) else { return };
    let refusal = format!("runs at feature level {}. Finish upgrading to 0.8", level_at(&cluster.nodes[0]));
    let node = &mut cluster.nodes[2];
    node.kill();
    let before = files_in(&node.directory);
    let earlier = std::mem::replace(&mut node.program[0], KVORUM.to_owned());
    check_refused(node, &refusal);
    assert!(files_in(&node.directory) == before, "the directory was changed");
    node.program[0] = earlier;
    node.start();
    wait_all_ready(&cluster);
    append(&cluster, "b");

    cluster.nodes.iter_mut().for_each(Node::kill);
    for node in &mut cluster.nodes {
        KVORUM.clone_into(&mut node.program[0]);
        node.start();
    }
    cluster.wait_ready();
    wait_for_latest_level(&cluster);
    let mut client = cluster.client();
    for number in 0..KEY_COUNT {
        assert_eq!(read(&cluster, &mut client, &["GET", format!("k{number}").as_str()]).text(), "ab");
    }
}

#[test]
#[ignore = "long"]
fn a_new_node_does_not_join_and_says_what_to_do() {
    let Some(mut cluster) = start_earlier(1) else { return };
    let joiner = cluster.add(&["--join", &cluster.nodes[0].address().to_string()]);
    check_refused(&mut cluster.nodes[joiner], "upgrade");
    assert_eq!(say(&cluster.nodes[0], "CLUSTER NODES").lines().count(), 1);
}

/// Standbys came with release 0.5.
#[test]
#[ignore = "long"]
fn a_standby_copies_nothing_from_an_earlier_source() {
    let Some(source) = start_earlier(1) else { return };
    let mut standby = Cluster::prepare(1, &["--standby-of", &url_of([source.nodes[0].address()])]);
    standby.nodes[0].start();
    let node = &standby.nodes[0];
    eventually(LIMIT, || node.log(), || node.log().contains("upgrade the source"));
    assert!(node.ask_http("/readyz").starts_with("HTTP/1.0 503"));
}
