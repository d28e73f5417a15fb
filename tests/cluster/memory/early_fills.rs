//! Early fills between distant nodes: which writes are early, and that every later request sees them.

use crate::harness::metrics::metric_at;
use crate::harness::proxies::start_proxy;
use crate::harness::queries::{wait_for_reply, wait_ready};
use crate::harness::relay::start_apart;
use crate::harness::requests::{connect, say};
use crate::harness::{Cluster, LONG_WAIT, Node, eventually};

const EARLY: &[&str] = &["--cluster-enabled", "no", "--early-fills", "yes"];
const EVICTING: &[&str] = &["--maxmemory-policy", "allkeys-lru"];

fn early_count(leader: &Node) -> u64 {
    metric_at(leader.address(), "kvorum_early_fills_total").expect("the node serves its metrics")
}

/// Sends the requests, in which KEY stands for `key`. Returns their replies, and how many fills were early.
fn run(node: &Node, leader: &Node, requests: &str, key: &str) -> (String, u64) {
    let before = early_count(leader);
    let replies = say(&mut connect(node), &requests.replace("KEY ", &format!("{key} ")));
    (replies, early_count(leader) - before)
}

#[test]
#[ignore = "ci"]
fn ci_only_the_plain_set_of_an_absent_key_that_may_be_evicted_is_early() {
    let cluster = Cluster::start(1, &[EARLY, &["--evict-only", "cache:"]].concat());
    let node = &cluster.nodes[0];
    for (number, (requests, replies, count)) in (0..).zip([
        ("SET KEY v", "OK", 1),
        ("SET KEY v PX 100000", "OK", 1),
        ("SETEX KEY 100 v", "OK", 1),
        ("PSETEX KEY 100000 v", "OK", 1),
        ("SET KEY v ; GET other ; SET cache:second v", "OK ; (nil) ; OK", 2),
        ("SET KEY v NX", "OK", 0),
        ("SET KEY v XX", "(nil)", 0),
        ("SET KEY v GET", "(nil)", 0),
        ("SET KEY v IFEQ w", "(nil)", 0),
        ("SETNX KEY v", "1", 0),
        ("MSET KEY v", "OK", 0),
        ("SET KEY v ; SET KEY w", "OK ; OK", 0),
        ("SET KEY v ; GETRANGE KEY 0 0", "OK ; v", 0),
        ("SET KEY v ; DEL other", "OK ; 0", 0),
        ("MULTI ; SET KEY v ; EXEC", "OK ; QUEUED ; OK", 0),
        ("SET cache:0 overwritten", "OK", 0),
        ("SET protected v", "OK", 0),
    ]) {
        assert_eq!(run(node, node, requests, &format!("cache:{number}")), (replies.to_owned(), count), "{requests}");
        // Nothing is in flight any more.
        say(&mut connect(node), "DBSIZE");
    }
    for change in ["evict-only-policy volatile-lru", "evict-only-policy allkeys-lru early-fills no"] {
        wait_for_reply(node, &format!("CONFIG SET {change}"), "OK");
        assert_eq!(run(node, node, "SET KEY v EX 100", &format!("cache:{}", change.len() + 100)), ("OK".to_owned(), 0));
    }
}

#[test]
#[ignore = "ci"]
fn ci_an_orderly_stop_loses_no_fill() {
    let mut cluster = Cluster::start(1, &[EARLY, EVICTING].concat());
    let node = &mut cluster.nodes[0];
    for key in ["first", "second", "third"] {
        let client = &mut connect(node);
        assert_eq!(say(client, &format!("SET {key} v")), "OK");
        client.send(&["SHUTDOWN"]).unwrap();
        assert_eq!(node.wait(LONG_WAIT), Some(0));
        node.start();
        wait_ready(node);
        assert_eq!(say(&mut connect(node), &format!("GET {key}")), "v");
    }
}

#[test]
#[ignore = "long"]
fn every_later_request_sees_a_fill_that_has_not_reached_the_distant_nodes() {
    let timeouts = ["--election-timeout-min-ms", "2000", "--election-timeout-max-ms", "4000"];
    let (_relays, cluster) = start_apart(&[&timeouts[..], &["--cache", "256mb"]].concat());
    cluster.wait_ready();
    let proxy = start_proxy(&cluster, &[]);
    let leader = cluster.leader_of("k");
    let follower = &cluster.nodes[(leader + 1) % 3];
    let leader = &cluster.nodes[leader];
    let mut number = 0;
    for (filled_at, read_at) in [(leader, leader), (leader, follower), (&proxy, leader), (&proxy, &proxy)] {
        for (requests, expected) in [
            ("GETRANGE KEY 0 -1", "v"),
            ("READONLY ; GETRANGE KEY 0 -1", "OK ; v"),
            ("MGET KEY other", "v (nil)"),
            ("SCAN 0 MATCH KEY COUNT 100000", "0 KEY"),
            ("DBSIZE", "1"),
            ("RANDOMKEY", "KEY"),
            ("EVAL_RO return(redis.call('get',KEYS[1])) 1 KEY 0", "v"),
            ("MULTI ; APPEND KEY w ; EXEC", "OK ; QUEUED ; 2"),
            ("WATCH KEY other ; MULTI ; APPEND KEY w ; EXEC", "OK ; OK ; QUEUED ; 2"),
            ("SET KEY w NX", "(nil)"),
            ("DEL KEY other", "1"),
        ] {
            number += 1;
            let key = format!("key{number}");
            // The fill is ordinary if it meets an entry of the node's own, such as one that logs the time.
            eventually(
                LONG_WAIT,
                || leader.log_tail(),
                || {
                    assert_eq!(say(&mut connect(leader), "FLUSHALL"), "OK");
                    run(filled_at, leader, "SET KEY v", &key) == ("OK".to_owned(), 1)
                },
            );
            assert_eq!(run(read_at, leader, requests, &key).0, expected.replace("KEY", &key), "{requests}");
        }
    }
}

#[test]
#[ignore = "ci"]
fn ci_wait_vouches_for_no_write_from_before_a_failover() {
    let mut cluster = Cluster::start(3, &[EARLY, EVICTING].concat());
    let leader = cluster.leader_of("k");
    let [mut unsure, mut sure] = [1, 2].map(|offset| connect(&cluster.nodes[(leader + offset) % 3]));
    assert_eq!(say(&mut sure, "SET a v ; WAIT 2 0"), "OK ; 2");
    assert_eq!(say(&mut unsure, "SET b v"), "OK");
    cluster.nodes[leader].kill();
    assert_eq!(say(&mut unsure, "WAIT 1 0"), "0");
    wait_for_reply(&cluster.nodes[(leader + 2) % 3], "GET a", "v");
    assert_eq!([&mut unsure, &mut sure].map(|client| say(client, "SET c v ; WAIT 1 0")), ["OK ; 1"; 2]);
}
