//! The resident size of a node follows its data.

use std::ops::Range;
use std::time::Duration;

use crate::harness::queries::wait_ready;
use crate::harness::spilling::let_spill;
use crate::harness::{Cluster, Connection, Node, Reply, encode, eventually, holds_within, skip};

const MB: u64 = 1 << 20;
const WAIT: Duration = Duration::from_secs(90);

fn status_bytes(node: &Node, name: &str) -> u64 {
    proc_bytes(node, "status", name)
}

/// A figure of a file in /proc/PID, in bytes.
fn proc_bytes(node: &Node, file: &str, name: &str) -> u64 {
    let status = std::fs::read_to_string(format!("/proc/{}/{file}", node.pid())).expect("the node runs");
    let line = status.lines().find_map(|line| line.strip_prefix(name)).expect("the kernel reports it");
    line.trim().trim_end_matches(" kB").parse::<u64>().expect("a number") * 1024
}

/// Without the binary, whose size depends on the build.
fn resident_bytes(node: &Node) -> u64 {
    status_bytes(node, "RssAnon:")
}

fn wait_until_below(node: &Node, bytes: u64) {
    let what = || format!("at most {bytes} resident bytes, not {}", resident_bytes(node));
    eventually(WAIT, what, || resident_bytes(node) <= bytes);
}

fn value(number: usize, bytes: usize) -> String {
    format!("{number:08}").repeat(bytes / 8)
}

fn pipeline(connection: &mut Connection, requests: impl Iterator<Item = Vec<String>>) {
    let requests: Vec<Vec<u8>> = requests.map(|words| encode(&words)).collect();
    for requests in requests.chunks(500) {
        connection.send_raw(&requests.concat()).expect("sends");
        for _ in requests {
            let reply = connection.receive().expect("a reply");
            assert!(!matches!(reply, Reply::Error(_)), "{reply:?}");
        }
    }
}

fn fill(connection: &mut Connection, numbers: Range<usize>, bytes: usize) {
    pipeline(connection, numbers.map(|number| vec!["SET".to_owned(), format!("key:{number}"), value(number, bytes)]));
}

#[test]
#[ignore = "long"]
fn an_empty_node_with_three_groups_is_small() {
    let cluster = Cluster::start(3, &["--threads", "2"]);
    cluster.nodes.iter().for_each(|node| wait_until_below(node, 20 * MB));
}

/// A cgroup stays charged for the returned parts of a huge page, which the node would take for free memory.
#[test]
#[ignore = "long"]
fn a_node_splits_its_huge_pages_as_it_fills() {
    let cluster = Cluster::start(1, &["--storage", "memory", "--memory-limit", "256mb"]);
    let node = &cluster.nodes[0];
    let mut connection = cluster.nodes[0].connect();
    let huge_bytes = || proc_bytes(node, "smaps_rollup", "AnonHugePages:");
    fill(&mut connection, 0..60_000, 1000);
    if !holds_within(Duration::from_secs(10), || huge_bytes() >= 24 * MB) {
        return skip("transparent huge pages");
    }
    let mut is_stored =
        |number| connection.call(&["SET", &format!("large:{number}"), &value(number, 60_000)]).unwrap().text() == "OK";
    assert!(!(0..5000).all(&mut is_stored));
    eventually(WAIT, || format!("{} bytes are huge pages", huge_bytes()), || huge_bytes() <= 16 * MB);
}

#[test]
#[ignore = "long"]
fn an_idle_node_keeps_neither_flushed_keys_nor_its_log_in_memory() {
    let cluster = Cluster::start(1, &["--threads", "2"]);
    let node = &cluster.nodes[0];
    let empty = resident_bytes(node);
    let mut connection = node.connect();
    fill(&mut connection, 0..10_000, 4000);
    assert!(resident_bytes(node) > empty + 32 * MB);
    assert_eq!(connection.call(&["FLUSHALL"]).expect("a reply").text(), "OK");
    wait_until_below(node, empty + 7 * MB);
}

#[test]
#[ignore = "long"]
fn memory_freed_by_scattered_deletes_goes_back_to_the_system() {
    let cluster = Cluster::start(1, &["--threads", "2"]);
    let node = &cluster.nodes[0];
    let empty = resident_bytes(node);
    let mut connection = node.connect();
    // Of each size, enough keys stay to hold on to every page of the allocator.
    let kinds = [(0..20_000, 1000), (20_000..23_000, 10_000), (23_000..23_600, 40_000)];
    kinds.iter().for_each(|(numbers, bytes)| fill(&mut connection, numbers.clone(), *bytes));
    let stays = |number: &usize| number.is_multiple_of(if *number < 20_000 { 40 } else { 10 });
    let deleted = (0..23_600).filter(|number| !stays(number));
    pipeline(&mut connection, deleted.map(|number| vec!["DEL".to_owned(), format!("key:{number}")]));
    wait_until_below(node, empty + 18 * MB);
    assert_eq!(connection.call(&["MEMORY", "PURGE"]).expect("a reply").text(), "OK");
    for (numbers, bytes) in kinds {
        for number in numbers.filter(stays) {
            assert_eq!(
                connection.call(&["GET", &format!("key:{number}")]).expect("a reply").text(),
                value(number, bytes)
            );
        }
    }
}

/// Each gap is smaller than a huge page, and lies between values that defragmentation does not move.
#[test]
#[ignore = "long"]
fn the_gaps_between_large_values_go_back_to_the_system() {
    let cluster = Cluster::start(1, &["--threads", "2", "--storage", "memory"]);
    let node = &cluster.nodes[0];
    let empty = resident_bytes(node);
    let mut connection = node.connect();
    (0..200).for_each(|number| fill(&mut connection, number..number + 1, 600_000));
    let deleted = (0..200_usize).filter(|number| !number.is_multiple_of(3));
    pipeline(&mut connection, deleted.map(|number| vec!["DEL".to_owned(), format!("key:{number}")]));
    wait_until_below(node, empty + 55 * MB);
}

/// With pages of its own, each value would take 128 KiB once those pages have been used for something else.
#[test]
#[ignore = "long"]
fn a_cache_packs_values_that_are_a_little_above_80_kib() {
    let cluster =
        Cluster::start(1, &["--threads", "2", "--memory-limit", "256mb", "--maxmemory-policy", "allkeys-lru"]);
    let mut connection = cluster.nodes[0].connect();
    (0..800).for_each(|tens| fill(&mut connection, 10 * tens..10 * tens + 10, 85_000));
    let key_count: u64 = connection.call(&["DBSIZE"]).expect("a reply").text().parse().expect("a number");
    assert!(key_count * 85_000 > 140 * MB, "{key_count} keys");
}

/// A node that spills keeps a few counters for each key slot, in as many bytes as these keys have with their values.
#[test]
#[ignore = "long"]
fn the_memory_of_deleted_keys_goes_back_to_the_system_although_they_came_from_a_snapshot() {
    const KEY_COUNT: usize = 500_000;
    let mut cluster = Cluster::prepare(1, &["--threads", "2", "--memory-limit", "1gb"]);
    let node = &mut cluster.nodes[0];
    let_spill(node, "1gb");
    node.start();
    wait_ready(node);
    let empty = resident_bytes(node);
    fill(&mut node.connect(), 0..KEY_COUNT, 96);
    let snapshot_count = |node: &Node| node.log().matches("wrote a snapshot").count();
    let before = snapshot_count(node);
    eventually(
        WAIT,
        || node.log_tail(),
        || !node.ask(&["BGREWRITEAOF"]).text().is_empty() && snapshot_count(node) > before,
    );
    node.stop();
    node.start();
    wait_ready(node);
    pipeline(&mut node.connect(), (0..KEY_COUNT).map(|number| vec!["DEL".to_owned(), format!("key:{number}")]));
    wait_until_below(node, empty + 25 * MB);
}

#[test]
#[ignore = "long"]
fn many_clients_with_large_values_take_turns_in_memory() {
    let cluster = Cluster::start(1, &["--threads", "2"]);
    let node = &cluster.nodes[0];
    let before = status_bytes(node, "VmRSS:");
    let request = encode(&["SET", "key", &value(0, 2 << 20)]);
    std::thread::scope(|scope| {
        for mut connection in (0..100).map(|_| node.connect()) {
            let request = &request;
            scope.spawn(move || {
                connection.set_timeout(WAIT);
                connection.send_raw(request).expect("sends");
                assert_eq!(connection.receive().expect("a reply").text(), "OK");
            });
        }
    });
    let grown = status_bytes(node, "VmHWM:") - before;
    assert!(grown < 150 * MB, "{grown} bytes for requests of 200 MB");
}

#[test]
#[ignore = "long"]
fn clients_that_stall_in_large_requests_do_not_block_others() {
    let cluster = Cluster::start(1, &[]);
    let node = &cluster.nodes[0];
    let request = encode(&["SET", "stalled", &value(0, 16 << 20)]);
    let mut stalled = node.connect();
    stalled.send_raw(&request[..1000]).expect("sends");
    let mut other = node.connect();
    fill(&mut other, 0..20, 1 << 20);
    stalled.send_raw(&request[1000..]).expect("sends");
    assert_eq!(stalled.receive().expect("a reply").text(), "OK");
    assert_eq!(other.call(&["GET", "key:19"]).expect("a reply").text(), value(19, 1 << 20));
}

/// Runs the requests while a follower is down, and then restarts all nodes. No node may pass `bytes_max` meanwhile.
fn check_peak_through_restart(requests: impl Iterator<Item = Vec<String>>, bytes_max: u64) {
    // Without the limit, the peak would depend on how quickly this test reads its replies.
    let mut cluster = Cluster::start(3, &["--threads", "2", "--groups", "1", "--client-output-limit", "8mb"]);
    let leader = cluster.leader_of("key");
    let empty = status_bytes(&cluster.nodes[leader], "VmHWM:");
    let check = |node: &Node, when: &str| {
        let grown = status_bytes(node, "VmHWM:").saturating_sub(empty);
        assert!(grown < bytes_max, "{} MB {when}", grown / MB);
    };
    let digest_of = |node: &Node| node.ask(&["DEBUG", "DIGEST"]).text();
    cluster.nodes[(leader + 1) % 3].kill();
    let mut connection = cluster.nodes[leader].connect();
    connection.set_timeout(WAIT);
    pipeline(&mut connection, requests);
    check(&cluster.nodes[leader], "while running");
    let digest = digest_of(&cluster.nodes[leader]);
    [leader, (leader + 2) % 3].into_iter().for_each(|index| cluster.nodes[index].kill());
    cluster.nodes.iter_mut().for_each(Node::start);
    cluster.wait_ready();
    for node in &cluster.nodes {
        eventually(WAIT, || "the same data".to_owned(), || digest_of(node) == digest);
        check(node, "after the restart");
    }
}

fn words(line: &str) -> Vec<String> {
    line.split_whitespace().map(str::to_owned).collect()
}

#[test]
#[ignore = "long"]
fn bulk_writes_to_one_key_leave_no_old_versions_behind() {
    let zadd = |first: usize| {
        let members = (first..first + 1000).map(|number| format!(" {} member:{number:016}", number * 7919 % 100_003));
        words(&format!("ZADD key{}", members.collect::<String>()))
    };
    check_peak_through_restart((0..250_000).step_by(1000).map(zadd), 100 * MB);
}

#[test]
#[ignore = "long"]
fn replaced_collections_are_freed_as_fast_as_they_are_made() {
    let fill = (0..2000).map(|number| words(&format!("RPUSH key {}", value(number, 4000))));
    check_peak_through_restart(fill.chain((0..60).map(|_| words("SORT key BY nosort STORE copy"))), 120 * MB);
}

#[test]
#[ignore = "long"]
fn sparse_bitmaps_stay_sparse_in_a_snapshot() {
    let mut cluster = Cluster::start(1, &["--threads", "2", "--log-bytes-max", "1mb"]);
    let mut connection = cluster.nodes[0].connect();
    pipeline(&mut connection, (0..50).map(|number| words(&format!("SETBIT bits:{number} 16000000 1"))));
    fill(&mut connection, 0..500, 4000);
    let has_snapshot = || {
        let groups = std::fs::read_dir(cluster.nodes[0].directory.join("groups")).expect("a directory").flatten();
        let mut files = groups.filter_map(|group| std::fs::read_dir(group.path()).ok()).flatten().flatten();
        files.any(|file| file.path().extension().is_some_and(|extension| extension == "kvs"))
    };
    eventually(WAIT, || "a snapshot".to_owned(), has_snapshot);
    cluster.nodes[0].kill();
    cluster.nodes[0].start();
    cluster.wait_ready();
    assert_eq!(cluster.nodes[0].ask(&["BITPOS", "bits:7", "1"]), Reply::Integer(16_000_000));
    wait_until_below(&cluster.nodes[0], 50 * MB);
}

#[test]
#[ignore = "long"]
fn writes_that_list_a_large_value_are_answered_a_few_at_a_time() {
    let fill = (0..1000).map(|number| words(&format!("RPUSH key {}", value(number, 4000))));
    check_peak_through_restart(fill.chain((0..60).map(|_| words("SORT key BY nosort"))), 150 * MB);
}

#[test]
#[ignore = "long"]
fn writes_that_repeat_a_large_element_are_answered_a_few_at_a_time() {
    let cluster = Cluster::start(1, &["--threads", "2", "--client-output-limit", "8mb"]);
    let node = &cluster.nodes[0];
    let element = value(0, 2 << 20);
    let before = status_bytes(node, "VmHWM:");
    let mut connection = node.connect();
    let fill = ["RPUSH l #", "HSET h f #", "XADD s 1 f #", "XGROUP CREATE s g 0", "XREADGROUP GROUP g c STREAMS s >"];
    pipeline(&mut connection, fill.iter().map(|line| words(&line.replace('#', &element))));
    for line in ["SORT l BY nosort LIMIT 0 9", "RPOPLPUSH l l", "HGETEX h FIELDS 1 f", "XAUTOCLAIM s g c 0 0 COUNT 9"] {
        pipeline(&mut connection, (0..120).map(|_| words(line)));
        let grown = status_bytes(node, "VmHWM:") - before;
        assert!(grown < 200 * MB, "{line}: {} MB", grown / MB);
    }
}

#[test]
#[ignore = "long"]
fn large_entries_behind_many_small_ones_do_not_pile_up_during_a_restart() {
    let mut cluster = Cluster::start(1, &["--threads", "2", "--appendfsync", "no", "--log-segment-bytes", "16mb"]);
    let empty = status_bytes(&cluster.nodes[0], "VmHWM:");
    let mut connection = cluster.nodes[0].connect();
    (0..1000).for_each(|_| fill(&mut connection, 0..1, 8));
    (0..200).for_each(|_| fill(&mut connection, 0..1, 1 << 20));
    cluster.nodes[0].kill();
    cluster.nodes[0].start();
    cluster.wait_ready();
    let grown = status_bytes(&cluster.nodes[0], "VmHWM:").saturating_sub(empty);
    assert!(grown < 150 * MB, "{} MB", grown / MB);
}

#[test]
#[ignore = "long"]
fn a_start_looks_for_memberships_without_loading_the_entries_between() {
    let mut cluster = Cluster::start(1, &["--threads", "2", "--appendfsync", "no"]);
    let empty = status_bytes(&cluster.nodes[0], "VmHWM:");
    let mut connection = cluster.nodes[0].connect();
    (0..64).for_each(|_| fill(&mut connection, 0..1, 3 << 20));
    cluster.nodes[0].kill();
    cluster.nodes[0].start();
    cluster.wait_ready();
    let grown = status_bytes(&cluster.nodes[0], "VmHWM:").saturating_sub(empty);
    assert!(grown < 100 * MB, "{} MB", grown / MB);
}
