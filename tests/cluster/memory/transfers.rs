//! Refills and backups of a full cache under constant writes, each node within a real memory limit.

use std::sync::atomic::{AtomicBool, AtomicUsize, Ordering::Relaxed};

use crate::harness::cgroup::{Cgroup, check_within_limit};
use crate::harness::copies::field;
use crate::harness::launch::failpoints_of;
use crate::harness::transfer::{keys_in, succeed};
use crate::harness::{Cluster, Connection, LONG_WAIT, Node, encode, eventually};

const LIMIT_MIB: usize = 160;
const VALUE_BYTES: usize = 16_000;
/// So many values exceed the capacity, and half as many exceed the free memory of a full node.
const OVERFLOW_COUNT: usize = (LIMIT_MIB << 20) / 4 * 3 / VALUE_BYTES;
const PIPELINE_LENGTH: usize = 20;

/// Sets new keys at one node. Every write must succeed.
struct Writer {
    port: u16,
    count: AtomicUsize,
    is_done: AtomicBool,
}

/// Ends the writing if either side fails.
struct Done<'a>(&'a AtomicBool);

impl Drop for Done<'_> {
    fn drop(&mut self) {
        self.0.store(true, Relaxed);
    }
}

impl Writer {
    fn during<T>(&self, value_bytes: usize, work: impl FnOnce() -> T) -> T {
        self.is_done.store(false, Relaxed);
        std::thread::scope(|scope| {
            scope.spawn(|| self.write(&"v".repeat(value_bytes)));
            let _done = Done(&self.is_done);
            work()
        })
    }

    fn write(&self, value: &str) {
        let _done = Done(&self.is_done);
        let mut connection = Connection::open(self.port).expect("it connects");
        connection.set_timeout(LONG_WAIT);
        while !self.is_done.load(Relaxed) {
            let set = |key| encode(&["SET", &format!("k{key}"), value]);
            let requests: Vec<_> = (self.count()..).take(PIPELINE_LENGTH).map(set).collect();
            connection.send_raw(&requests.concat()).expect("the node lives");
            (0..PIPELINE_LENGTH).for_each(|_| assert_eq!(connection.receive().expect("a reply").text(), "OK"));
            self.count.fetch_add(PIPELINE_LENGTH, Relaxed);
        }
    }

    fn count(&self) -> usize {
        self.count.load(Relaxed)
    }

    fn await_writes(&self, count: usize) {
        let goal = self.count() + count;
        let what = || format!("{} of {goal} writes", self.count());
        eventually(LONG_WAIT, what, || self.count() >= goal || self.is_done.load(Relaxed));
    }
}

/// A full cache whose first node leads, and a writer to that node.
fn full_cache(node_count: usize, flags: &[&str]) -> (Cluster, Writer) {
    let common = ["--storage", "memory", "--maxmemory-policy", "allkeys-lru", "--cluster-enabled", "no"];
    let mut cluster = Cluster::prepare(node_count, &[&common, flags].concat());
    for node in &mut cluster.nodes {
        std::fs::create_dir(failpoints_of(node)).expect("a new directory");
        node.set_environment("_KVORUM_HALTS", &failpoints_of(node).display().to_string());
        node.cgroup = Some(Cgroup::new(LIMIT_MIB as u64));
        node.start();
    }
    cluster.wait_ready();
    let leader = cluster.leader_of("k0");
    cluster.nodes.swap(0, leader);
    let writer = Writer { port: cluster.nodes[0].port, count: 0.into(), is_done: false.into() };
    writer.during(VALUE_BYTES, || writer.await_writes(OVERFLOW_COUNT));
    (cluster, writer)
}

fn info(node: &Node, name: &str) -> usize {
    field(&node.ask(&["INFO"]).text(), name).parse().expect("a number")
}

fn await_refill(node: &Node) {
    let is_refilled = || node.log().contains("installed a snapshot") && node.ask_http("/readyz/node").contains(" 200 ");
    eventually(LONG_WAIT, || node.log(), is_refilled);
}

fn check_full_and_equal(nodes: &mut [Node]) {
    nodes.iter_mut().for_each(check_within_limit);
    let digests = || nodes.iter().map(|node| node.ask(&["DEBUG", "DIGEST"]).text()).collect::<Vec<_>>();
    let are_equal = || digests().windows(2).all(|pair| pair[0] == pair[1] && pair[0].len() == 40);
    eventually(LONG_WAIT, || format!("{:?}", digests()), are_equal);
    for node in nodes {
        assert!(
            info(node, "used_memory") > (LIMIT_MIB << 20) / 3 && !node.log().contains("is reset"),
            "{} bytes in a capacity of {}\n{}",
            info(node, "used_memory"),
            info(node, "memory_capacity"),
            node.log()
        );
    }
}

#[test]
#[ignore = "long"]
fn a_follower_restarts_while_clients_write() {
    let (mut cluster, writer) = full_cache(3, &["--maxmemory", "60%"]);
    writer.during(VALUE_BYTES, || {
        assert_eq!(cluster.nodes[2].stop(), Some(0));
        cluster.nodes[2].start();
        await_refill(&cluster.nodes[2]);
        writer.await_writes(OVERFLOW_COUNT / 2);
    });
    check_full_and_equal(&mut cluster.nodes);
}

#[test]
#[ignore = "long"]
fn a_paused_follower_never_holds_two_copies() {
    let (mut cluster, writer) = full_cache(3, &["--maxmemory", "60%"]);
    writer.during(VALUE_BYTES, || {
        cluster.nodes[2].signal("STOP");
        writer.await_writes(OVERFLOW_COUNT / 2);
        cluster.nodes[2].signal("CONT");
        await_refill(&cluster.nodes[2]);
    });
    check_full_and_equal(&mut cluster.nodes);
}

#[test]
#[ignore = "long"]
fn small_writes_succeed_while_a_follower_refills() {
    let (mut cluster, writer) = full_cache(3, &["--groups", "3"]);
    assert_eq!(cluster.nodes[2].stop(), Some(0));
    writer.during(100, || {
        cluster.nodes[2].start();
        await_refill(&cluster.nodes[2]);
    });
    check_full_and_equal(&mut cluster.nodes);
}

#[test]
#[cfg(debug_assertions)]
#[ignore = "long"]
fn a_stalled_refill_is_abandoned_and_the_next_leader_completes_it() {
    let (mut cluster, writer) = full_cache(3, &[]);
    let follower = &cluster.nodes[2];
    let halt = failpoints_of(&cluster.nodes[2]).join("refill");
    std::fs::write(&halt, "").unwrap();
    writer.during(VALUE_BYTES, || {
        follower.signal("STOP");
        writer.await_writes(OVERFLOW_COUNT / 2);
        follower.signal("CONT");
        eventually(LONG_WAIT, || follower.log(), || halt.with_extension("reached").exists());
        writer.await_writes(OVERFLOW_COUNT / 2);
    });
    assert!(follower.ask_http("/readyz/node").contains(" 503 "));
    assert!(cluster.nodes.iter().any(|node| node.log().contains("has stalled, and is abandoned")));
    check_within_limit(&mut cluster.nodes[0]);
    cluster.nodes[0].kill();
    std::fs::remove_file(&halt).unwrap();
    await_refill(&cluster.nodes[2]);
    check_full_and_equal(&mut cluster.nodes[1..]);
}

#[test]
#[cfg(debug_assertions)]
#[ignore = "long"]
fn a_leader_completes_a_refill_although_it_has_the_missing_entries() {
    check_refill_outlasts_its_leader(20);
}

#[test]
#[cfg(debug_assertions)]
#[ignore = "long"]
fn a_refill_ends_under_a_leader_that_has_never_purged_its_log() {
    check_refill_outlasts_its_leader(0);
}

/// `earlier_count` writes of 500 KB come before those that the follower misses.
#[cfg(debug_assertions)]
fn check_refill_outlasts_its_leader(earlier_count: usize) {
    use crate::harness::{holds_within, membership, requests};

    let mut cluster = Cluster::prepare(3, &["--storage", "memory", "--groups", "1"]);
    // The other nodes keep 8 MiB of their logs.
    cluster.nodes[0].flags.extend(["--log-bytes-max", "1mb"].map(str::to_owned));
    for node in &mut cluster.nodes {
        std::fs::create_dir(failpoints_of(node)).expect("a new directory");
        node.set_environment("_KVORUM_HALTS", &failpoints_of(node).display().to_string());
        node.start();
    }
    cluster.wait_ready();
    let [leader, heir, follower] = &mut cluster.nodes[..] else { panic!("three nodes") };
    let halt = failpoints_of(follower).join("refill");
    let set = format!("SET k {}", "v".repeat(500_000));
    let write = |count| (0..count).for_each(|_| drop(requests::say(&mut requests::connect(leader), &set)));
    membership::take_leadership(leader);
    write(earlier_count);
    std::fs::write(&halt, "").expect("writes");
    eventually(
        LONG_WAIT,
        || follower.log(),
        || {
            membership::take_leadership(leader);
            // The socket of a paused follower could hold all the entries.
            let lost_count = || leader.log().matches("peer disconnected").count();
            let before = lost_count();
            follower.signal("STOP");
            eventually(LONG_WAIT, || leader.log(), || lost_count() > before);
            write(14);
            follower.signal("CONT");
            holds_within(std::time::Duration::from_secs(8), || halt.with_extension("reached").exists())
        },
    );
    let term = || {
        follower
            .ask_http("/metrics")
            .lines()
            .find(|line| line.starts_with("kvorum_term{group=\"1\""))
            .map(str::to_owned)
    };
    let before = term();
    leader.kill();
    eventually(LONG_WAIT, || heir.log(), || term() != before);
    std::fs::remove_file(&halt).expect("removes");
    eventually(
        LONG_WAIT,
        || follower.log(),
        || requests::say(&mut requests::connect(heir), "APPEND k v").starts_with("5000"),
    );
}

#[test]
#[ignore = "long"]
fn a_backup_evicts_no_more_than_the_writes_beside_it() {
    let (mut cluster, writer) = full_cache(1, &["--groups", "3"]);
    let node = &cluster.nodes[0];
    // A cache that has just filled has yet to lower its capacity by its overhead.
    writer.during(VALUE_BYTES, || writer.await_writes(OVERFLOW_COUNT));
    let evicted = info(node, "evicted_keys");
    let written = writer.count();
    writer.during(VALUE_BYTES, || succeed(&cluster, &["backup", "backup.rdb"]));
    let more_evicted = info(node, "evicted_keys") - evicted;
    let more_written = writer.count() - written;
    let keys = keys_in(&std::fs::read(cluster.directory().join("backup.rdb")).unwrap());
    // Evictions come in batches, and the capacity follows the node's overhead.
    let slack = (written - evicted) / 20;
    assert!(more_written > 0 && more_evicted <= more_written + slack, "{more_evicted} for {more_written}");
    assert!(keys.len() + slack >= written - evicted && keys.values().all(|value| value.len() == VALUE_BYTES));
    check_full_and_equal(&mut cluster.nodes);
}

#[test]
#[ignore = "long"]
fn a_backup_that_is_not_read_is_abandoned() {
    let (mut cluster, writer) = full_cache(1, &[]);
    let mut reader = cluster.nodes[0].connect();
    let mut head = String::new();
    let mut file = Vec::new();
    assert_eq!(reader.call(&["REPLCONF", "capa", "eof", "rdb-only", "1"]).unwrap().text(), "OK");
    reader.send(&["SYNC"]).unwrap();
    std::io::BufRead::read_line(reader.reader(), &mut head).unwrap();
    writer.during(VALUE_BYTES, || writer.await_writes(OVERFLOW_COUNT));
    // The connection may end with a reset.
    let _ = std::io::Read::read_to_end(reader.reader(), &mut file);
    assert!(!file.ends_with(head.trim_end().strip_prefix("$EOF:").unwrap().as_bytes()));
    check_full_and_equal(&mut cluster.nodes);
}
