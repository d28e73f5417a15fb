//! With default settings, nobody gets several groups behind one address, and a joining node takes the cluster's mode.

use crate::harness::builds::wait_for_latest_level;
use crate::harness::fixtures::unpack_archive;
use crate::harness::flags::{PLAIN, SPREAD};
use crate::harness::launch::{check_refused, restart};
use crate::harness::membership::{address, group_count, operate, status};
use crate::harness::proxies::{prepare_proxy, start_proxy};
use crate::harness::queries::{say, setting, wait_for_reply, wait_ready};
use crate::harness::{Cluster, LIMIT, Node, eventually_with_backoff};

fn check_names_both_ways(node: &mut Node) {
    node.start();
    assert_eq!(node.wait(LIMIT), Some(1), "{}", node.log());
    let log = node.log_tail();
    assert!(["set-groups 1", "set-groups auto", "plain-mode.md"].iter().all(|way| log.contains(way)), "{log}");
}

fn stop_for_plain_mode(node: &mut Node) {
    assert_eq!(node.stop(), Some(0));
    node.flags.extend(PLAIN.iter().map(|flag| (*flag).to_owned()));
}

/// The keys lie in different groups of a cluster of three.
fn check_serves_all_keys(node: &Node) {
    wait_ready(node);
    wait_for_reply(node, "MSET a 1 b 2", "OK");
}

fn start_joiner(cluster: &mut Cluster, flags: &[&str]) -> usize {
    let member = address(&cluster.nodes[0]);
    let joiner = cluster.add(&[&["--join", &member], flags].concat());
    cluster.nodes[joiner].start();
    wait_ready(&cluster.nodes[joiner]);
    joiner
}

#[test]
#[ignore = "ci"]
fn ci_a_proxy_and_a_plain_joiner_exit_until_several_groups_are_asked_for() {
    let mut cluster = Cluster::start(3, &[]);
    let mut proxy = prepare_proxy(&cluster, &[]);
    check_names_both_ways(&mut proxy);
    let joiner = cluster.add(&[&["--join", &address(&cluster.nodes[0])], PLAIN].concat());
    check_names_both_ways(&mut cluster.nodes[joiner]);
    assert_eq!(status(&cluster.nodes[0])["nodes"].as_array().unwrap().len(), 3);

    operate(&cluster.nodes[0], &["set-groups", "auto"]).unwrap();
    for node in [&mut proxy, &mut cluster.nodes[joiner]] {
        node.start();
        check_serves_all_keys(node);
    }
}

#[test]
#[ignore = "long"]
fn a_member_serves_in_plain_mode_once_the_groups_are_asked_for_in_its_absence() {
    let mut cluster = Cluster::start(3, &[]);
    cluster.nodes.iter().for_each(wait_ready);
    stop_for_plain_mode(&mut cluster.nodes[2]);
    check_names_both_ways(&mut cluster.nodes[2]);
    wait_for_reply(&cluster.nodes[0], "CLUSTER KVORUM SET-GROUPS auto", "OK");
    cluster.nodes[2].start();
    check_serves_all_keys(&cluster.nodes[2]);
}

#[test]
#[ignore = "ci"]
fn ci_the_flag_groups_auto_asks_for_one_group_per_node() {
    let mut cluster = Cluster::start(3, &["--groups", "auto"]);
    check_serves_all_keys(&start_proxy(&cluster, &[]));
    assert!(operate(&cluster.nodes[0], &["status"]).unwrap().contains("3 group(s), set to auto"));
    restart(&mut cluster.nodes[1]);

    // The chart gives this flag in cluster mode, also to a cluster that was founded in plain mode.
    let mut single = Cluster::start(1, PLAIN);
    single.nodes[0].flags.extend(["--groups", "auto"].map(str::to_owned));
    restart(&mut single.nodes[0]);
    check_refused(&mut Cluster::prepare(1, &["--groups", "0"]).nodes[0], "give 1 to 1024, or auto");
}

#[test]
#[ignore = "long"]
fn the_default_groups_of_an_earlier_release_count_as_asked_for() {
    let (mut cluster, _) = unpack_archive("release-0.4/cluster.tar.xz", 3, PLAIN);
    cluster.nodes.iter_mut().for_each(Node::start);
    cluster.nodes.iter().for_each(check_serves_all_keys);
    let mut proxy = start_proxy(&cluster, &[]);
    wait_for_latest_level(&cluster);
    for node in [&mut proxy, &mut cluster.nodes[0]] {
        restart(node);
        check_serves_all_keys(node);
    }
    assert_eq!(group_count(&cluster.nodes[0]), 3);
}

#[test]
#[ignore = "long"]
fn the_default_does_not_divide_the_group_behind_a_proxy() {
    let mut cluster = Cluster::start(1, &[]);
    let mut proxy = start_proxy(&cluster, &[]);
    start_joiner(&mut cluster, &[]);
    let events = || operate(&cluster.nodes[0], &["events"]).unwrap();
    eventually_with_backoff(LIMIT, events, || {
        assert_eq!(group_count(&cluster.nodes[0]), 1);
        events().contains("the number of groups is set to 1, because a proxy runs")
    });
    restart(&mut proxy);
    wait_for_reply(&proxy, "MSETNX a 1 b 2", "1");
}

#[test]
#[ignore = "ci"]
fn ci_a_joining_node_takes_plain_mode_and_keeps_it_through_a_restart() {
    for flags in [PLAIN, SPREAD] {
        let mut cluster = Cluster::start(1, flags);
        let joiner = start_joiner(&mut cluster, &[]);
        let node = &mut cluster.nodes[joiner];
        for _ in 0..2 {
            assert_eq!(say(node, "MSET a 1 b 2"), "OK");
            assert_eq!(setting(node, "cluster-enabled"), "no");
            assert_eq!(node.stop(), Some(0));
            node.start();
            wait_ready(node);
        }
    }
}

#[test]
#[ignore = "ci"]
fn ci_a_joining_node_keeps_a_mode_that_it_is_told() {
    let mut cluster = Cluster::start(1, PLAIN);
    let joiner = start_joiner(&mut cluster, &["--cluster-enabled", "yes"]);
    assert_eq!(setting(&cluster.nodes[joiner], "cluster-enabled"), "yes");
    let plain_nodes = || status(&cluster.nodes[0])["group_count"]["plain_nodes"].clone();
    let expected = serde_json::json!([address(&cluster.nodes[0])]);
    eventually_with_backoff(LIMIT, || plain_nodes().to_string(), || plain_nodes() == expected);
}
