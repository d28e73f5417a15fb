//! Writes that log their arguments, on three nodes: they replicate, survive restarts, and may take long.

use std::time::Duration;

use crate::harness::{Cluster, Node, Reply, eventually};

fn say(cluster: &Cluster, line: &str) -> String {
    cluster.client().call(&line.split(' ').collect::<Vec<_>>()).expect("answers").text()
}

fn wait_for_equal_replicas(cluster: &Cluster) -> String {
    let digests = || cluster.nodes.iter().map(|node| node.ask(&["DEBUG", "DIGEST"]).text()).collect::<Vec<_>>();
    let are_equal = || digests().windows(2).all(|pair| pair[0] == pair[1]);
    eventually(Duration::from_secs(30), || format!("equal digests: {:?}", digests()), are_equal);
    digests().remove(0)
}

#[test]
#[ignore = "long"]
fn logged_writes_are_the_same_on_every_replica_and_after_a_replay() {
    let mut cluster = Cluster::start(3, &[]);
    for (line, expected) in [
        ("SETBIT {k}a 3000000 1", "0"),
        ("BITFIELD {k}b INCRBY u8 0 200 INCRBY u8 0 100", "200 44"),
        ("BITOP XOR {k}c {k}a {k}b", "375001"),
        ("MSETEX 2 {k}d 1 {k}e 2 EX 100000", "1"),
        ("SET {k}d 3 IFEQ 1 PX 100000000", "OK"),
        ("DELIFEQ {k}e 2", "1"),
    ] {
        assert_eq!(say(&cluster, line), expected, "{line}");
    }
    let digest = wait_for_equal_replicas(&cluster);
    let expiry = say(&cluster, "PEXPIRETIME {k}d");

    cluster.nodes.iter_mut().for_each(Node::kill);
    cluster.nodes.iter_mut().for_each(Node::start);
    cluster.wait_ready();
    assert_eq!(say(&cluster, "BITCOUNT {k}c"), "4");
    assert_eq!(say(&cluster, "MGET {k}d {k}e"), "3 (nil)");
    assert_eq!(say(&cluster, "PEXPIRETIME {k}d"), expiry);
    assert_eq!(wait_for_equal_replicas(&cluster), digest);
}

#[test]
fn reads_are_answered_while_a_long_bitop_is_applied() {
    let cluster = Cluster::start(1, &["--threads", "1"]);
    let node = &cluster.nodes[0];
    assert_eq!(say(&cluster, "SETBIT k 134217727 1"), "0");
    let hits = || {
        let stats = node.ask(&["INFO", "stats"]).text();
        stats.lines().find_map(|line| line.strip_prefix("keyspace_hits:")?.parse::<u64>().ok()).expect("a count")
    };
    let mut writer = node.connect();
    writer.send(&[["BITOP", "OR", "{k}result"].as_slice(), &["k"; 512]].concat()).expect("sends");
    // BITOP counts its sources as hits before it combines their 8 GiB, on the node's only worker if it stayed there.
    eventually(Duration::from_secs(30), || "BITOP has begun".to_owned(), || hits() >= 512);
    assert_eq!(node.ask(&["EXISTS", "k", "{k}result"]), Reply::Integer(1));
}

#[test]
fn work_that_a_restart_would_repeat_brings_the_next_snapshot_nearer() {
    let cluster = Cluster::start(1, &["--log-bytes-max", "1mb"]);
    assert_eq!(say(&cluster, "SETBIT k 33554431 1"), "0");
    for _ in 0..3 {
        assert_eq!(say(&cluster, "BITOP NOT {k}result k"), "4194304");
    }
    let log = || cluster.nodes[0].log();
    eventually(Duration::from_secs(30), log, || log().contains("wrote a snapshot"));
}

#[test]
fn role_agrees_with_info() {
    let cluster = Cluster::start(1, &[]);
    let node = &cluster.nodes[0];
    assert_eq!(say(&cluster, "SET k v"), "OK");
    let role = node.ask(&["ROLE"]);
    let [name, Reply::Integer(offset @ 1..), replicas] = role.items() else { panic!("{role:?}") };
    assert_eq!((name, replicas), (&Reply::Bulk(b"master".to_vec()), &Reply::Array(Vec::new())));
    assert!(node.ask(&["INFO", "replication"]).text().contains(&format!("master_repl_offset:{offset}\r\n")));
}
