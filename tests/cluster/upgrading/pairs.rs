//! Upgrades a source and its standby. `harness/builds.rs` says which binaries run.

use crate::harness::builds::{Build, start_as, wait_all_ready, wait_for_latest_level};
use crate::harness::requests::read;
use crate::harness::standby::{ONE_COPY, check_equal, url_of};
use crate::harness::transfer::succeed;
use crate::harness::{Cluster, Node};

#[test]
#[ignore = "long"]
fn a_pair_of_release_0_8_upgrades_standby_first_without_a_copy() {
    let old = Build::Release08;
    let source = start_release(old, &["--groups", "2"]);
    append(&source, "copied");
    let standby = start_release(old, &["--standby-of", &url_of(source.nodes.iter().map(Node::address))]);
    let mut sides = [source, standby];
    for side in [1, 0] {
        for node in 0..3 {
            assert_eq!(sides[side].nodes[node].stop(), Some(0));
            append(&sides[0], "while a node is down");
            start_as(&mut sides[side].nodes[node], Build::Current);
            wait_all_ready(&sides[side]);
            append(&sides[0], "when it is back");
            assert_eq!(check_equal(&sides[0], &sides[1]), ONE_COPY, "side {side}, node {node}");
        }
        wait_for_latest_level(&sides[side]);
    }
    succeed(&sides[1], &["cluster", "promote", "--yes"]);
    append(&sides[1], "after the promotion");
    assert_eq!(check_equal(&sides[1], &sides[0]), 0);
}

fn start_release(old: Build, flags: &[&str]) -> Cluster {
    let mut cluster = Cluster::prepare(3, flags);
    cluster.nodes.iter_mut().for_each(|node| start_as(node, old));
    wait_all_ready(&cluster);
    cluster
}

/// A write that is lost, repeated or out of order shows in the values.
fn append(source: &Cluster, text: &str) {
    let mut client = source.client();
    for number in 0..16 {
        read(source, &mut client, &["APPEND", format!("k{number}").as_str(), text]);
    }
}
