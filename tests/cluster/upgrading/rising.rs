//! A cluster that an earlier release has stopped rises to the floor level before it serves. The nodes of all fixtures
//! start at new addresses.

use kvorum_runtime::feature::FLOOR_LEVEL;

use crate::harness::builds::{level_at, wait_for_latest_level};
use crate::harness::fixtures::{check_answers, check_keys, unpack, unpack_archive};
use crate::harness::flags::PLAIN;
use crate::harness::launch::check_refused;
use crate::harness::membership::operate;
use crate::harness::queries::{say, setting, wait_for_reply};
use crate::harness::strangers::call_and_say_removed;
use crate::harness::{Cluster, LIMIT, Node, eventually};

/// A cluster of three nodes in each format, and its flags.
const CLUSTERS: [(&str, &[&str]); 8] = [
    ("release-0.1/cluster.tar.xz", &[]),
    ("release-0.2/cluster.tar.xz", &[]),
    ("release-0.3/cluster.tar.xz", &[]),
    ("release-0.4/cluster.tar.xz", &[]),
    ("release-0.5/spread.tar.xz", PLAIN),
    ("release-0.6/cluster.tar.xz", PLAIN),
    ("release-0.7/cluster.tar.xz", PLAIN),
    ("release-0.8/cluster.tar.xz", &[]),
];

/// Checks that a cluster has all that its fixture has recorded.
type Check = Box<dyn Fn(&Cluster)>;

fn unpack_with_check(fixture: &str, node_count: usize, flags: &[&str]) -> (Cluster, Check) {
    println!("{fixture}");
    if let Some(name) = fixture.strip_prefix("release-0.1/") {
        let (cluster, keys) = unpack(name, node_count);
        return (cluster, Box::new(move |cluster| check_keys(cluster, &keys)));
    }
    let (cluster, listings) = unpack_archive(fixture, node_count, flags);
    (cluster, Box::new(move |cluster| check_answers(cluster, &listings["answers.resp"])))
}

fn start_all(cluster: &mut Cluster) {
    cluster.nodes.iter_mut().for_each(Node::start);
    cluster.wait_ready();
}

#[test]
#[ignore = "long"]
fn a_cluster_of_every_format_serves_without_a_node_which_catches_up_later() {
    for (number, (fixture, flags)) in CLUSTERS.into_iter().enumerate() {
        let (mut cluster, check) = unpack_with_check(fixture, 3, flags);
        let mut missing = cluster.nodes.remove(number % 3);
        start_all(&mut cluster);
        check(&cluster);
        assert_eq!(level_at(&cluster.nodes[0]), u64::from(FLOOR_LEVEL), "a further rise waits for the missing node");

        missing.start();
        cluster.nodes.push(missing);
        cluster.wait_ready();
        wait_for_latest_level(&cluster);
        // The node that was missing is now needed for every quorum.
        cluster.nodes.remove(0);
        check(&cluster);
    }
}

#[test]
#[ignore = "ci"]
fn ci_directories_that_release_0_7_wrote_at_level_6_rise_without_their_third_node() {
    let (mut cluster, check) = unpack_with_check("release-0.7/level-6.tar.xz", 3, PLAIN);
    cluster.nodes.truncate(2);
    start_all(&mut cluster);
    check(&cluster);
    assert_eq!(level_at(&cluster.nodes[0]), u64::from(FLOOR_LEVEL));
}

#[test]
#[cfg(debug_assertions)]
#[ignore = "long"]
fn a_crash_at_each_step_of_the_rise_loses_nothing_in_any_format() {
    let earlier = CLUSTERS[..7].iter().map(|(fixture, flags)| (*fixture, 3, *flags));
    let others = [("release-0.1/single.tar.xz", 1, &[][..]), ("release-0.4/single.tar.xz", 1, &[])];
    for (fixture, node_count, flags) in earlier.chain(others) {
        let (mut cluster, check) = unpack_with_check(fixture, node_count, flags);
        let halts = cluster.directory().join("halts");
        for step in ["rise", "risen"] {
            std::fs::create_dir(&halts).unwrap();
            std::fs::write(halts.join(step), "").unwrap();
            for node in &mut cluster.nodes {
                node.set_environment("_KVORUM_HALTS", &halts.display().to_string());
                node.start();
            }
            let logs = || cluster.nodes.iter().map(Node::log).collect();
            eventually(LIMIT, logs, || halts.join(step).with_extension("reached").exists());
            cluster.nodes.iter_mut().for_each(Node::kill);
            std::fs::remove_dir_all(&halts).unwrap();
        }
        start_all(&mut cluster);
        wait_for_latest_level(&cluster);
        check(&cluster);
    }
}

#[test]
#[ignore = "ci"]
fn ci_a_node_without_a_majority_serves_nothing_and_names_the_missing_members() {
    let (mut cluster, keys) = unpack("cluster.tar.xz", 3);
    cluster.nodes[0].start();
    let node = &cluster.nodes[0];
    let missing = "too few of the meta group's voters run this release; missing are 127.0.0.1:990";
    let readiness = || node.ask_http("/readyz");
    eventually(LIMIT, readiness, || readiness().contains(missing));
    assert!(readiness().starts_with("HTTP/1.0 503"));
    eventually(LIMIT, || node.log(), || std::net::TcpStream::connect(node.address()).is_ok());
    for request in ["GET key", "SET key value", "CLUSTER KVORUM STATUS"] {
        let refusal = say(node, request);
        assert!(refusal.starts_with("LOADING") && refusal.contains(missing), "{request}: {refusal}");
    }
    // Release 0.1 had no cluster key, so the caller could be anybody.
    call_and_say_removed(node, None);
    eventually(LIMIT, || node.log(), || node.log().contains("is not believed"));

    cluster.nodes[1..].iter_mut().for_each(Node::start);
    cluster.wait_ready();
    check_keys(&cluster, &keys);
}

#[test]
fn a_start_that_is_refused_for_its_flags_does_not_raise_the_level() {
    let (mut cluster, _) = unpack_archive("release-0.4/single.tar.xz", 1, &["--storage", "memory"]);
    let node_file = cluster.nodes[0].directory.join("node.kvn");
    let before = std::fs::read(&node_file).unwrap();
    check_refused(&mut cluster.nodes[0], "storage");
    assert!(std::fs::read(&node_file).unwrap() == before, "the node file was changed");
}

#[test]
#[ignore = "long"]
fn the_settings_of_the_meta_leader_become_those_of_a_cluster_of_release_0_1() {
    let (mut cluster, _) = unpack("cluster.tar.xz", 3);
    for node in &mut cluster.nodes {
        node.flags.extend(["--maxmemory", "1gb"].map(str::to_owned));
    }
    start_all(&mut cluster);
    assert!(operate(&cluster.nodes[0], &["events"]).unwrap().contains("when the feature level rose"));
    assert!(cluster.nodes.iter().all(|node| setting(node, "maxmemory") == "1073741824"));
    wait_for_reply(&cluster.nodes[2], "CONFIG SET maxmemory 2gb", "OK");
    wait_for_reply(&cluster.nodes[0], "CONFIG GET maxmemory", "maxmemory 2147483648");
}
