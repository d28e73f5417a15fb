//! A node that starts, or catches up, stays within its memory limit or says which limit it needs.

use std::ops::Range;

use crate::harness::cgroup::{Cgroup, check_within_limit, start_limited};
use crate::harness::copies::field;
use crate::harness::host::VIOLATION;
use crate::harness::queries::{call, peak_memory_mib, say, wait_for_page, wait_ready};
use crate::harness::requests::{check, connect};
use crate::harness::snapshots::take_snapshot;
use crate::harness::{Cluster, LONG_WAIT, Node, Reply, encode, eventually};

/// Sends `command` for each key, with a value of `bytes` unless that is 0.
fn write(node: &Node, command: &str, tag: &str, numbers: impl Iterator<Item = usize>, bytes: usize) {
    let mut connection = connect(node);
    let value = "v".repeat(bytes);
    let request = |number: &usize| encode(&[command, &format!("{{{tag}}}{number}"), &value][..2 + bytes.min(1)]);
    for numbers in numbers.collect::<Vec<_>>().chunks(100) {
        connection.send_raw(&numbers.iter().flat_map(request).collect::<Vec<_>>()).expect("sends");
        for _ in numbers {
            let reply = connection.receive().expect("a reply");
            assert!(!matches!(reply, Reply::Error(_)), "{reply:?}");
        }
    }
}

fn fill(node: &Node, tag: &str, megabytes: Range<usize>) {
    write(node, "SET", tag, megabytes.start * 125..megabytes.end * 125, 8000);
}

fn start_within(node: &mut Node, limit_mib: u64) {
    node.cgroup = Some(Cgroup::new(limit_mib));
    node.start();
}

fn check_ready(node: &mut Node) {
    let what = || format!("{}\n{}", node.ask_http("/readyz"), node.log());
    let is_killed = || node.cgroup.as_ref().is_some_and(Cgroup::was_exceeded);
    eventually(LONG_WAIT, what, || is_killed() || node.ask_http("/readyz").contains(" 200 "));
    check_within_limit(node);
}

/// Stops the node once it waits for memory, and returns the limit that it has asked for.
fn needed_mib(node: &mut Node) -> u64 {
    wait_for_page(node, "/readyz", "waits for memory");
    check_within_limit(node);
    assert_eq!(node.stop(), Some(0));
    let log = node.log();
    assert!(!log.contains("orderly stop is over"), "{log}");
    log.rsplit("needs at least ").next().and_then(|rest| rest.split(' ').next()?.parse().ok()).expect("a number")
}

#[test]
#[ignore = "long"]
fn under_a_lower_limit_a_node_stays_alive_and_names_the_limit_that_it_needs() {
    let mut cluster = Cluster::start(1, &["--threads", "2"]);
    let node = &mut cluster.nodes[0];
    fill(node, "a", 0..80);
    // The first start replays the log, and the second loads a snapshot.
    for _ in 0..2 {
        node.kill();
        start_within(node, 80);
        let limit_mib = needed_mib(node);
        start_within(node, limit_mib);
        check_ready(node);
        assert_eq!(say(node, "DBSIZE"), "10000");
        take_snapshot(node);
    }
}

#[test]
#[ignore = "long"]
fn a_replay_removes_the_fragmentation_that_it_causes() {
    let mut cluster = Cluster::start(1, &["--threads", "2"]);
    let node = &mut cluster.nodes[0];
    write(node, "SET", "a", 0..600, 100_000);
    write(node, "DEL", "a", (0..600).filter(|number| number % 20 != 0), 0);
    write(node, "SET", "b", 0..55_000, 1000);
    node.kill();
    start_within(node, 110);
    check_ready(node);
    assert_eq!(say(node, "DBSIZE"), "55030");
}

#[test]
#[ignore = "long"]
fn a_start_reads_neither_a_whole_segment_nor_a_large_entry_into_memory() {
    let mut cluster = Cluster::start(1, &["--threads", "2"]);
    let node = &mut cluster.nodes[0];
    write(node, "SET", "a", 0..1, 60 << 20);
    write(node, "DEL", "a", 0..1, 0);
    take_snapshot(node);
    node.kill();
    node.start();
    wait_ready(node);
    assert!(peak_memory_mib(node) < 60, "{} MiB", peak_memory_mib(node));
}

#[test]
#[ignore = "long"]
fn a_follower_that_was_away_waits_before_a_small_entry_with_a_large_result() {
    let mut cluster = Cluster::start(3, &["--threads", "2", "--groups", "1"]);
    let leader = cluster.leader_of("a");
    let [leader, follower] = cluster.nodes.get_disjoint_mut([leader, (leader + 1) % 3]).expect("two nodes");
    follower.kill();
    (0..45).for_each(|_| write(leader, "APPEND", "a", 0..1, 1 << 20));
    assert_eq!(call(leader, &["BITOP", "NOT", "{a}1", "{a}0"]), (45 << 20).to_string());
    start_within(follower, 90);
    wait_for_page(follower, "/readyz/node", "waits for memory");
    wait_for_page(leader, "/", "1 node(s) WAITING FOR MEMORY");
    wait_for_page(follower, "/metrics", "\nkvorum_memory_awaited 1\n");
    fill(leader, "b", 0..1);
    let limit_mib = needed_mib(follower);
    start_within(follower, limit_mib);
    check_ready(follower);
}

#[test]
#[ignore = "long"]
fn a_follower_that_was_away_refuses_an_entry_that_it_cannot_hold() {
    let mut cluster = Cluster::start(3, &ONE_GROUP);
    let leader = cluster.leader_of("a");
    let [leader, follower] = cluster.nodes.get_disjoint_mut([leader, (leader + 1) % 3]).expect("two nodes");
    follower.kill();
    write(leader, "SET", "a", 0..1, 56 << 20);
    start_within(follower, 64);
    await_shortage(follower);
    check_recovers_by_snapshot(leader, follower);
}

#[test]
#[ignore = "long"]
fn a_follower_waits_before_an_entry_whose_ops_build_on_each_other_and_then_takes_a_snapshot() {
    let mut cluster = Cluster::start(3, &ONE_GROUP);
    let leader = cluster.leader_of("a");
    let [leader, follower] = cluster.nodes.get_disjoint_mut([leader, (leader + 1) % 3]).expect("two nodes");
    follower.kill();
    let chain = "MULTI ; SETRANGE {a}0 30000000 v ; BITOP NOT {a}1 {a}0 ; BITOP OR {a}2 {a}1 {a}0 ; EXEC";
    check(&mut connect(leader), &[(chain, "OK ; QUEUED ; QUEUED ; QUEUED ; 30000001 30000001 30000001")]);
    start_within(follower, 64);
    await_shortage(follower);
    check_recovers_by_snapshot(leader, follower);
}

#[test]
#[ignore = "long"]
fn a_follower_in_memory_that_cannot_apply_an_entry_takes_a_snapshot() {
    let mut cluster = Cluster::start(3, &[&ONE_GROUP[..], &["--storage", "memory"]].concat());
    let leader = cluster.leader_of("a");
    let [leader, follower] = cluster.nodes.get_disjoint_mut([leader, (leader + 1) % 3]).expect("two nodes");
    follower.kill();
    start_within(follower, 64);
    check_ready(follower);
    follower.signal("STOP");
    follower.wait_stopped();
    // These writes are refused while the follower still counts for the leader's credit.
    for request in ["SETRANGE {a}0 70000000 v", "BITOP NOT {a}1 {a}0"] {
        eventually(LONG_WAIT, || leader.log(), || say(leader, request) == "70000001");
    }
    follower.signal("CONT");
    await_shortage(follower);
    check_recovers_by_snapshot(leader, follower);
}

/// A follower has no memory for its group's data, until the keys are deleted. `leave` writes them and kills the
/// follower.
fn check_takes_a_smaller_snapshot(flags: &[&str], leave: fn(&Node, &mut Node)) {
    let mut cluster = Cluster::start(3, flags);
    let leader = cluster.leader_of("a");
    let [leader, follower] = cluster.nodes.get_disjoint_mut([leader, (leader + 1) % 3]).expect("two nodes");
    leave(leader, follower);
    start_within(follower, 64);
    await_shortage(follower);
    write(leader, "DEL", "a", 10..600, 0);
    check_catches_up(leader, follower);
}

/// The leader is idle meanwhile. A follower that stays behind is stuck, which no second attempt may hide.
fn check_catches_up(leader: &Node, follower: &mut Node) {
    let what = || format!("{VIOLATION}{}", follower.log());
    eventually(LONG_WAIT, what, || follower.ask_http("/readyz/node").contains(" 200 "));
    let digest = |node| say(node, "DEBUG DIGEST");
    eventually(LONG_WAIT, what, || digest(leader) == digest(follower));
    check_ready(follower);
}

#[test]
#[ignore = "long"]
fn a_follower_that_cannot_apply_received_entries_takes_a_snapshot_once_the_data_fits() {
    check_takes_a_smaller_snapshot(&ONE_LONG_LOG, |leader, follower| {
        follower.kill();
        write(leader, "SET", "a", 0..600, 100_000);
    });
}

#[test]
#[ignore = "long"]
fn a_follower_that_cannot_replay_its_own_log_takes_a_snapshot_once_the_data_fits() {
    check_takes_a_smaller_snapshot(&ONE_LONG_LOG, |leader, follower| {
        write(leader, "SET", "a", 0..600, 100_000);
        write(leader, "DEL", "a", 10..600, 0);
        let digest = |node| say(node, "DEBUG DIGEST");
        eventually(LONG_WAIT, || follower.log(), || digest(leader) == digest(follower));
        follower.kill();
    });
}

#[test]
#[ignore = "long"]
fn a_follower_that_cannot_load_a_received_snapshot_takes_a_smaller_one() {
    check_takes_a_smaller_snapshot(&ONE_GROUP, |leader, follower| {
        follower.kill();
        write(leader, "SET", "a", 0..600, 100_000);
        take_snapshot(leader);
    });
}

#[test]
#[ignore = "long"]
fn a_follower_that_cannot_load_its_own_snapshot_takes_a_smaller_one() {
    check_takes_a_smaller_snapshot(&ONE_GROUP, |leader, follower| {
        write(leader, "SET", "a", 0..600, 100_000);
        let used_bytes = || field(&follower.ask(&["INFO"]).text(), "used_memory").parse::<u64>().unwrap();
        eventually(LONG_WAIT, || follower.log(), || used_bytes() >= 60_000_000);
        take_snapshot(follower);
        follower.kill();
    });
}

const ONE_GROUP: [&str; 6] = ["--threads", "2", "--groups", "1", "--log-bytes-max", "80mb"];
/// No snapshot is due within a test.
const ONE_LONG_LOG: [&str; 6] = ["--threads", "2", "--groups", "1", "--log-bytes-max", "400mb"];

fn await_shortage(node: &mut Node) {
    let is_short = || node.ask_http("/readyz/node").contains("needs a limit of at least");
    eventually(LONG_WAIT, || node.log(), || is_short() || node.cgroup.as_ref().is_some_and(Cgroup::was_exceeded));
    check_within_limit(node);
}

fn check_recovers_by_snapshot(leader: &Node, follower: &mut Node) {
    assert_eq!(call(leader, &["FLUSHALL"]), "OK");
    check_catches_up(leader, follower);
}

const TWO_GROUPS: [&str; 4] = ["--threads", "2", "--groups", "2"];

/// Two hash tags of different groups.
const TAGS: [&str; 2] = ["a", "b"];

#[test]
#[ignore = "long"]
fn a_newer_snapshot_is_loaded_after_an_older_group_has_shrunk() {
    let mut cluster = Cluster::start(1, &[&TWO_GROUPS[..], &["--log-bytes-max", "60mb"]].concat());
    let node = &mut cluster.nodes[0];
    for (count, tag) in (1..).zip(TAGS) {
        assert_eq!(call(node, &["FLUSHALL"]), "OK");
        fill(node, tag, 0..64);
        eventually(LONG_WAIT, || node.log(), || node.log().matches("wrote a snapshot").count() >= count);
    }
    node.kill();
    start_within(node, 120);
    check_ready(node);
    assert_eq!(say(node, "DBSIZE"), "8000");
}

#[test]
#[ignore = "long"]
fn a_group_that_has_given_its_memory_to_another_takes_a_snapshot() {
    let mut cluster = start_limited(1, 160, &TWO_GROUPS);
    let node = &mut cluster.nodes[0];
    for tag in TAGS {
        assert_eq!(call(node, &["FLUSHALL"]), "OK");
        fill(node, tag, 0..80);
    }
    eventually(LONG_WAIT, || node.log(), || node.log().contains("wrote a snapshot"));
    node.kill();
    node.start();
    check_ready(node);
}
