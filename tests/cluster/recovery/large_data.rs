//! Groups whose data is many times `log-bytes-max`: their snapshots are in proportion to the data.

use crate::harness::snapshots::{largest_snapshot, take_snapshot};
use crate::harness::{Cluster, LONG_WAIT, Node, eventually};

const LIMIT_BYTES: u64 = 1 << 20;
const VALUE_BYTES: u64 = 100_000;
const KEY_COUNT: u64 = 120;
const DATA_BYTES: u64 = KEY_COUNT * VALUE_BYTES;
const SMALL_LOG: [&str; 4] = ["--log-bytes-max", "1mb", "--log-segment-bytes", "1mb"];

/// Sets `count` keys that share the hash tag, and begins again after `KEY_COUNT` of them.
fn write(node: &Node, tag: &str, count: u64) {
    let mut connection = node.connect();
    let value = "v".repeat(VALUE_BYTES as usize);
    for number in 0..count {
        let reply = connection.call(&["SET", &format!("{{{tag}}}{}", number % KEY_COUNT), &value]);
        assert_eq!(reply.expect("answers").text(), "OK");
    }
}

/// How many snapshots of all the data the node has written.
fn large_snapshot_count(node: &Node) -> usize {
    let bytes_of = |line: &str| line.split_once("bytes=")?.1.split(' ').next()?.parse::<u64>().ok();
    let is_large = |line: &&str| line.contains("wrote a snapshot") && bytes_of(line) >= Some(DATA_BYTES);
    node.log().lines().filter(is_large).count()
}

fn wait_until_log_is_within(node: &Node, bytes_max: u64) {
    let bytes = || {
        let info = node.ask(&["INFO"]).text();
        let sizes = info.lines().filter_map(|line| line.split_once(",log_bytes=")?.1.trim().parse::<u64>().ok());
        sizes.max().expect("a group is listed")
    };
    eventually(LONG_WAIT, || format!("{} bytes of log are kept\n{}", bytes(), node.log()), || bytes() <= bytes_max);
}

#[test]
#[ignore = "long"]
fn a_snapshot_waits_for_as_much_log_as_there_is_data_also_after_a_restart() {
    let mut cluster = Cluster::start(1, &[&SMALL_LOG[..], &["--groups", "1"]].concat());
    write(&cluster.nodes[0], "a", KEY_COUNT);
    let first = take_snapshot(&cluster.nodes[0]);
    write(&cluster.nodes[0], "a", KEY_COUNT / 2);
    cluster.nodes[0].kill();
    cluster.nodes[0].start();
    cluster.wait_ready();
    let node = &cluster.nodes[0];
    let before = large_snapshot_count(node);
    write(node, "a", KEY_COUNT / 4);
    assert_eq!(largest_snapshot(node), first, "{}", node.log());
    write(node, "a", 2 * KEY_COUNT);
    wait_until_log_is_within(node, 2 * DATA_BYTES);
    assert!((1..=2).contains(&(large_snapshot_count(node) - before)), "{}", node.log());
    assert_eq!(node.ask(&["DBSIZE"]).text(), KEY_COUNT.to_string());
    // The threshold falls with the data.
    assert_eq!(node.ask(&["FLUSHALL"]).text(), "OK");
    wait_until_log_is_within(node, 2 * LIMIT_BYTES);
}

#[test]
#[ignore = "long"]
fn a_busy_small_group_does_not_make_a_quiet_large_group_rewrite_its_data() {
    let cluster = Cluster::start(1, &[&SMALL_LOG[..], &["--groups", "2"]].concat());
    let node = &cluster.nodes[0];
    // Keep the slots where they are. The two tags belong to different halves of the slots.
    assert_eq!(node.ask(&["CLUSTER", "KVORUM", "PAUSE"]).text(), "OK");
    write(node, "a", KEY_COUNT);
    let first = take_snapshot(node);
    let value = "v".repeat(VALUE_BYTES as usize);
    let mut connection = node.connect();
    let mut logged_bytes = 0;
    // The large group's entries pin the oldest segment, until it is made to take a snapshot.
    write(node, "a", 1);
    eventually(
        LONG_WAIT,
        || format!("the oldest segments are released\n{}", node.log()),
        || {
            for _ in 0..5 {
                assert_eq!(connection.call(&["SET", "{b}", &value]).expect("answers").text(), "OK");
                logged_bytes += VALUE_BYTES;
            }
            largest_snapshot(node) != first
        },
    );
    assert!(logged_bytes >= 2 * DATA_BYTES, "a snapshot after {logged_bytes} bytes");
}
