//! A write to a value that reads, replies or another key hold, on a full store in a cgroup of its own.

use std::time::Duration;

use super::full_node_clients::{NO_MEMORY, call, connect, info, start, start_proxy};
use super::hosts::Neighbour;
use crate::harness::cgroup::{Cgroup, check_within_limit, start_limited};
use crate::harness::host::Stopwatch;
use crate::harness::metrics::metric_at;
use crate::harness::queries::say;
use crate::harness::requests::{commands, receive};
use crate::harness::{Connection, LONG_WAIT, Node, Reply, eventually};

/// Far more than these requests take, and less than the half minute after which apply once went on without memory.
const PATIENCE: Duration = Duration::from_secs(20);
const PAIR_COUNT: usize = 30;
/// A range of this many members is a reply of 1 MB.
const RANGE_COUNT: usize = 10_000;

/// Adds members of 100 bytes to `key` until the node has `bytes_max` of data or is full. Returns how many there are.
pub(super) fn fill_sorted_set(node: &Node, key: &str, bytes_max: usize) -> usize {
    let client = &mut connect(node);
    let mut count = 0;
    while info(node, "used_memory") < bytes_max {
        let pairs = (count..count + 1000).flat_map(|number| [number.to_string(), format!("{number:0100}")]);
        let words: Vec<String> = ["ZADD".to_owned(), key.to_owned()].into_iter().chain(pairs).collect();
        match client.call(&words).expect("the node answers") {
            Reply::Error(error) if error.starts_with("OOM") => break,
            reply => assert_eq!(reply.text(), "1000"),
        }
        count += 1000;
    }
    count
}

/// Pairs of a large read and a write. Each write makes the expiry later, so it succeeds only once.
fn send_export(client: &mut Connection) {
    let pair = |number| {
        let first = number * RANGE_COUNT / 2;
        let seconds = 10_000 + 1000 * number;
        let option = if number == 0 { "NX" } else { "GT" };
        format!(
            "ZRANGE set {first} {};PEXPIREAT set {} {option}",
            first + RANGE_COUNT - 1,
            (4_000_000_000 + seconds) * 1000
        )
    };
    client.send_raw(&commands(&(0..PAIR_COUNT).map(pair).collect::<Vec<_>>().join(";"))).expect("sends");
}

/// Removes a third of the members, which lie in all leaves of the set's table of members.
fn check_trim(node: &Node, count: usize) {
    let client = &mut connect(node);
    client.set_timeout(PATIENCE);
    let first = count - count / 3;
    assert_eq!(call(client, &["ZREMRANGEBYRANK", "set", &first.to_string(), "-1"]), (count / 3).to_string());
}

fn check_export(client: &mut Connection) {
    let watch = Stopwatch::start();
    send_export(client);
    for number in 0..PAIR_COUNT {
        let Reply::Array(members) = client.receive().expect("a reply") else { panic!("read {number} has failed") };
        assert_eq!((members.len(), members[0].text()), (RANGE_COUNT, format!("{:0100}", number * RANGE_COUNT / 2)));
        assert_eq!(receive(client), "1", "write {number}");
        assert!(!watch.is_over(PATIENCE), "the export has stalled at pair {number}");
    }
}

#[test]
#[ignore = "long"]
fn an_export_of_large_reads_and_writes_is_answered_whole_directly_and_through_a_proxy() {
    let mut cluster = start(128, "noeviction");
    let mut proxy = start_proxy(&cluster);
    let node = &mut cluster.nodes[0];
    fill_sorted_set(node, "set", usize::MAX);
    for mut client in [connect(node), connect(&proxy)] {
        say(node, "PERSIST set");
        check_export(&mut client);
    }
    check_within_limit(node);
    check_within_limit(&mut proxy);
}

#[test]
#[ignore = "long"]
fn an_export_that_arrives_during_a_trim_is_answered_whole() {
    let mut cluster = start(128, "noeviction");
    let node = &mut cluster.nodes[0];
    let count = fill_sorted_set(node, "set", usize::MAX);
    let trimmer = &mut connect(node);
    let exporter = &mut connect(node);
    trimmer.send_raw(&commands(&format!("ZREMRANGEBYRANK set {} -1", count - count / 4))).expect("sends");
    // Nothing shows that the trim has begun, and it takes several times as long as this.
    std::thread::sleep(Duration::from_millis(30));
    check_export(exporter);
    assert_eq!(receive(trimmer), (count / 4).to_string());
    check_within_limit(node);
}

#[test]
#[ignore = "long"]
fn a_trim_succeeds_beside_an_export_whose_client_never_reads() {
    for is_proxied in [false, true] {
        let mut cluster = start(128, "noeviction");
        let proxy = is_proxied.then(|| start_proxy(&cluster));
        let node = &mut cluster.nodes[0];
        let count = fill_sorted_set(node, "set", usize::MAX);
        let exporter = &mut connect(proxy.as_ref().unwrap_or(node));
        assert_eq!(call(exporter, &["CLIENT", "NO-EVICT", "ON"]), "OK");
        send_export(exporter);
        eventually(LONG_WAIT, || node.log(), || say(node, "TTL set") != "-1");
        check_trim(node, count);
        check_within_limit(node);
    }
}

#[test]
#[ignore = "long"]
fn a_read_that_waits_for_memory_is_revoked_for_a_trim_and_answered_after_it() {
    let mut cluster = start(128, "noeviction");
    let node = &mut cluster.nodes[0];
    let Some(cgroup) = node.cgroup.as_ref().and_then(Cgroup::memory_directory) else { return };
    let count = fill_sorted_set(node, "set", usize::MAX);
    // The reply of 12 MB would fit in the working memory, but only half of it does beside the neighbour.
    let neighbour = Neighbour::start(cgroup, (info(node, "memory_free") >> 20) - 9);
    let reader = &mut connect(node);
    let first = count - 110_000;
    let left_count = count - count / 3;
    reader.send_raw(&commands(&format!("ZRANGE set {first} -1;ZCARD set"))).expect("sends");
    eventually(LONG_WAIT, || node.ask(&["INFO", "memory"]).text(), || info(node, "memory_free") < 6 << 20);
    check_trim(node, count);
    assert_eq!(metric_at(node.address(), "kvorum_memory_revoked_reads_total"), Some(1));
    let range = reader.receive().expect("a reply");
    let Reply::Array(members) = range else { panic!("the read has got {}", range.text()) };
    assert_eq!((members.len(), receive(reader)), (left_count.saturating_sub(first), left_count.to_string()));
    drop(neighbour);
    check_within_limit(node);
}

#[test]
#[ignore = "long"]
fn reads_that_later_writes_have_passed_are_answered_or_refused_and_each_write_happens_once() {
    let mut cluster = start(128, "noeviction");
    let node = &mut cluster.nodes[0];
    fill_sorted_set(node, "set", usize::MAX);
    // The reads cannot be foreseen to be large, because their key does not exist when they are planned.
    let pairs = vec!["RENAME set other;ZRANGE other 0 19999;RENAME other set"; PAIR_COUNT].join(";");
    let client = &mut connect(node);
    let watch = Stopwatch::start();
    client.send_raw(&commands(&pairs)).expect("sends");
    for _ in 0..PAIR_COUNT {
        assert_eq!(receive(client), "OK");
        match client.receive().expect("a reply") {
            Reply::Array(members) => assert_eq!(members.len(), 20_000),
            other => assert_eq!(other.text(), NO_MEMORY),
        }
        assert_eq!(receive(client), "OK");
        assert!(!watch.is_over(PATIENCE), "each read has waited for itself");
    }
    check_within_limit(node);
}

#[test]
#[ignore = "long"]
fn clients_that_never_read_the_reads_that_their_writes_have_passed_hold_up_no_other_read() {
    let mut cluster = start(128, "noeviction");
    let node = &mut cluster.nodes[0];
    fill_sorted_set(node, "set", usize::MAX);
    let send = |number: usize| {
        let pair = format!("RENAME set other{number};ZRANGE other{number} 0 19999;RENAME other{number} set");
        let mut client = connect(node);
        client.send_raw(&commands(&vec![pair; PAIR_COUNT].join(";"))).expect("sends");
        client
    };
    let _deaf: Vec<Connection> = (0..6).map(send).collect();
    let reader = &mut connect(node);
    let watch = Stopwatch::start();
    reader.set_timeout(PATIENCE);
    let is_closed = || info(node, "evicted_clients") > 0;
    eventually(PATIENCE, || node.ask(&["CLIENT", "LIST"]).text(), is_closed);
    let is_read = || matches!(reader.call(&["ZRANGE", "set", "0", "9999"]).expect("a reply"), Reply::Array(_));
    eventually(PATIENCE, || "the read is answered".to_owned(), is_read);
    assert!(!watch.is_over(PATIENCE), "the clients have waited for each other");
    check_within_limit(node);
}

#[test]
#[ignore = "long"]
fn a_copy_and_its_source_are_trimmed_together_without_stopping_a_replica() {
    let mut cluster = start_limited(3, 128, &["--cluster-enabled", "no", "--threads", "2"]);
    let leader = &cluster.nodes[cluster.leader_of("set")];
    let count = fill_sorted_set(leader, "set", 30 << 20);
    assert_eq!(say(leader, "COPY set copy"), "1");
    fill_sorted_set(leader, "rest", usize::MAX);
    let client = &mut connect(leader);
    client.set_timeout(PATIENCE);
    let trims = ["set", "copy"].map(|key| format!("ZREMRANGEBYRANK {key} 0 {}", count / 3 - 1)).join(";");
    client.send_raw(&commands(&trims)).expect("sends");
    assert_eq!([receive(client), receive(client)], [(); 2].map(|()| (count / 3).to_string()));
    let digests = || cluster.nodes.iter().map(|node| say(node, "DEBUG DIGEST")).collect::<Vec<_>>();
    eventually(LONG_WAIT, || leader.log(), || digests().windows(2).all(|pair| pair[0] == pair[1]));
    for node in &mut cluster.nodes {
        assert!(!node.log().contains("waits for memory"), "{}", node.log());
        check_within_limit(node);
    }
}
