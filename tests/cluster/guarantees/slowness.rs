//! Groups that are slow but have a leader with a quorum: their requests are answered.

use std::path::PathBuf;
use std::time::{Duration, Instant};

use crate::harness::shim::Shim;
use crate::harness::{Cluster, Connection, LONG_WAIT, Node, eventually, skip};

/// Longer than a request waits for a leader or for an outcome during an outage.
const LONG_WORK: Duration = Duration::from_secs(7);
const PLAIN: [&str; 4] = ["--groups", "1", "--cluster-enabled", "no"];

/// While this lives, the node's next entry takes as long to apply as the test likes.
struct LongWork(PathBuf);

impl LongWork {
    fn at(node: &Node) -> Self {
        let path = node.directory.with_extension("halts").join("apply");
        std::fs::write(&path, "").expect("writes");
        Self(path)
    }

    fn wait_until_begun(&self) {
        eventually(LONG_WAIT, || "an entry waits".to_owned(), || self.0.with_extension("reached").exists());
    }
}

impl Drop for LongWork {
    fn drop(&mut self) {
        std::fs::remove_file(&self.0).expect("it was written");
    }
}

fn start_with_failpoints(count: usize, flags: &[&str]) -> Option<Cluster> {
    if !cfg!(debug_assertions) {
        skip("a build with debug assertions, for its failpoints");
        return None;
    }
    let mut cluster = Cluster::prepare(count, flags);
    for node in &mut cluster.nodes {
        let halts = node.directory.with_extension("halts");
        std::fs::create_dir(&halts).expect("a directory");
        node.set_environment("_KVORUM_HALTS", &halts.display().to_string());
        node.start();
    }
    cluster.wait_ready();
    assert_eq!(say(&cluster.nodes[0], "SET k v"), "OK");
    Some(cluster)
}

/// Sends commands that are separated by semicolons, and counts them.
fn send(node: &Node, lines: &str) -> (Connection, usize) {
    let mut connection = node.connect();
    connection.set_timeout(LONG_WAIT);
    connection.send_raw(format!("{}\r\n", lines.replace(';', "\r\n")).as_bytes()).expect("sends");
    (connection, lines.split(';').count())
}

fn last_reply((mut connection, count): (Connection, usize)) -> String {
    let mut receive = || connection.receive().map_or_else(|error| error.to_string(), |reply| reply.text());
    (0..count).fold(String::new(), |_, _| receive())
}

fn say(node: &Node, lines: &str) -> String {
    last_reply(send(node, lines))
}

/// Sends every kind of request to every node, and checks the replies after `meanwhile`.
fn check_all_are_answered(nodes: &[&Node], meanwhile: impl FnOnce()) {
    let cases = [
        ("INCR a#", "1"),
        ("SET b# v;GET b#", "v"),
        ("MULTI;INCR c#;EXEC", "1"),
        ("EVAL \"return redis.call('INCR', KEYS[1])\" 1 d#", "1"),
        ("BLPOP e# 0.01", "(nil)"),
        ("XREAD BLOCK 1 STREAMS f# $", "(nil)"),
        ("WATCH g#", "OK"),
        ("SELECT 1;FLUSHDB", "OK"),
        ("SELECT 2;DBSIZE", "0"),
    ];
    let send_all = |node: &&Node| cases.map(|(lines, _)| send(node, &lines.replace('#', &node.port.to_string())));
    let sent: Vec<_> = nodes.iter().map(send_all).collect();
    meanwhile();
    for (node, sent) in nodes.iter().zip(sent) {
        assert_eq!(sent.map(last_reply), cases.map(|(_, reply)| reply), "{}", node.log());
    }
}

#[test]
#[ignore = "long"]
fn requests_behind_long_work_on_a_lone_node_are_answered_and_reads_go_on() {
    let Some(cluster) = start_with_failpoints(1, &["--read-mode", "read-index"]) else { return };
    let node = &cluster.nodes[0];
    let work = LongWork::at(node);
    check_all_are_answered(&[node], move || {
        work.wait_until_begun();
        std::thread::sleep(LONG_WORK);
        assert_eq!(say(node, "GET k"), "v");
    });
}

#[test]
#[ignore = "long"]
fn requests_behind_long_work_are_answered_although_the_leadership_is_handed_over() {
    let Some(cluster) = start_with_failpoints(3, &PLAIN) else { return };
    let first = cluster.leader_of("k");
    let [leader, heir, origin] = [0, 1, 2].map(|offset| &cluster.nodes[(first + offset) % 3]);
    let work = LongWork::at(leader);
    let in_flight = send(origin, "INCR first");
    work.wait_until_begun();
    check_all_are_answered(&[leader, origin], move || {
        std::thread::sleep(LONG_WORK / 2);
        eventually(LONG_WAIT, || heir.log(), || say(heir, "CLUSTER FAILOVER") == "OK");
        std::thread::sleep(LONG_WORK / 2);
        drop(work);
    });
    assert_eq!(last_reply(in_flight), "1");
}

#[test]
#[ignore = "long"]
fn requests_wait_for_a_new_leader_that_has_much_to_apply() {
    let Some(mut cluster) = start_with_failpoints(3, &[&PLAIN[..], &["--park-ms-max", "4000"]].concat()) else {
        return;
    };
    let first = cluster.leader_of("k");
    let others = [1, 2].map(|offset| (first + offset) % 3);
    let work = others.map(|node| LongWork::at(&cluster.nodes[node]));
    cluster.nodes[first].kill();
    let reached = || work.iter().any(|work| work.0.with_extension("reached").exists());
    eventually(LONG_WAIT, || "a new leader applies".to_owned(), reached);
    // Time for the other node to hear of the new leader. Its status cannot show that while it applies nothing.
    std::thread::sleep(Duration::from_millis(500));
    check_all_are_answered(&others.map(|node| &cluster.nodes[node]), move || {
        std::thread::sleep(LONG_WORK);
        drop(work);
    });
}

/// Slows the disks at these distances from the leader down, and reads at every node while a write waits for them.
fn check_reads_go_on(read_mode: &str, slow: &[usize]) {
    let mut cluster = Cluster::prepare(3, &[&PLAIN[..], &["--read-mode", read_mode]].concat());
    let shims = ["a", "b", "c"].iter().map(|name| Shim::build(cluster.directory(), name));
    let Some(shims) = shims.collect::<Option<Vec<_>>>() else { return };
    shims.iter().zip(&mut cluster.nodes).for_each(|(shim, node)| shim.load_into(node));
    cluster.nodes.iter_mut().for_each(Node::start);
    cluster.wait_ready();
    assert_eq!(say(&cluster.nodes[0], "SET k v;WAIT 2 0"), "2");
    let first = cluster.leader_of("k");
    slow.iter().for_each(|offset| shims[(first + offset) % 3].slow_syncs(LONG_WORK));
    let write = send(&cluster.nodes[first], "INCR n");
    let began = Instant::now();
    while began.elapsed() < LONG_WORK / 2 {
        for node in &cluster.nodes {
            assert_eq!([say(node, "GET k"), say(node, "READONLY;GET k")], ["v", "v"], "{}", node.log());
        }
        std::thread::sleep(Duration::from_millis(100));
    }
    shims.iter().for_each(|shim| shim.slow_syncs(Duration::ZERO));
    assert_eq!(say(&cluster.nodes[first], "GET n"), "(nil)", "the reads did not wait for the disks");
    assert_eq!(last_reply(write), "1");
}

#[test]
#[ignore = "long"]
fn reads_go_on_and_a_write_is_answered_while_both_followers_sync_slowly() {
    check_reads_go_on("lease", &[1, 2]);
}

#[test]
#[ignore = "long"]
fn reads_without_a_lease_go_on_while_all_disks_sync_slowly() {
    check_reads_go_on("read-index", &[0, 1, 2]);
}

#[test]
#[ignore = "long"]
fn a_search_that_must_log_an_expiry_behind_long_work_is_answered() {
    let Some(cluster) = start_with_failpoints(1, &PLAIN) else { return };
    let node = &cluster.nodes[0];
    let search = "FT.SEARCH i * NOCONTENT";
    assert_eq!(say(node, &format!("FT.CREATE i SCHEMA t TAG;HSET a t x;HSET b t x;{search}")), "2 a b");
    assert_eq!(say(node, "PEXPIRE a 1000"), "1");
    let work = LongWork::at(node);
    let write = send(node, "SET k w");
    work.wait_until_begun();
    // The key expires meanwhile, and the node cannot apply its removal.
    std::thread::sleep(Duration::from_secs(1));
    let searching = send(node, search);
    std::thread::sleep(LONG_WORK);
    drop(work);
    assert_eq!([write, searching].map(last_reply), ["OK", "1 b"]);
}
