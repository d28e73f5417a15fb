//! Early fills between distant nodes: which writes are early, and that every later request sees them.

use std::time::{Duration, Instant};

use crate::harness::metrics::metric_at;
use crate::harness::proxies::start_proxy;
use crate::harness::pushes::{self, EVERYTHING, next, subscriber, tracker};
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
    let (_relays, cluster) = start_apart(&[&timeouts[..], &["--cache", "256mb", "--early-fills", "yes"]].concat());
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
    let mut scripting = connect(&cluster.nodes[(leader + 1) % 3]);
    assert_eq!(say(&mut scripting, "SET d v"), "OK");
    cluster.nodes[leader].kill();
    assert_eq!(say(&mut unsure, "WAIT 1 0"), "0");
    wait_for_reply(&cluster.nodes[(leader + 2) % 3], "GET a", "v");
    assert_eq!(say(&mut unsure, "WAIT 1 0 ; GET a ; WAIT 1 0"), "0 ; v ; 0");
    assert_eq!([&mut unsure, &mut sure].map(|client| say(client, "SET c v ; WAIT 1 0")), ["OK ; 1"; 2]);
    let script = "WAIT 1 0 ; EVAL return(redis.call('incr',KEYS[1])) 1 e ; WAIT 1 0";
    assert_eq!(say(&mut scripting, script), "0 ; 1 ; 1");
}

#[test]
#[ignore = "long"]
fn a_leader_that_outlasts_a_stall_of_its_followers_keeps_its_fills() {
    let timeouts = ["--election-timeout-min-ms", "500", "--election-timeout-max-ms", "1000"];
    let cluster = Cluster::start(3, &[EARLY, EVICTING, &timeouts].concat());
    let metric = |node: &Node, name| metric_at(node.address(), name).expect("the node serves its metrics");
    let has_outlasted = (0..20).any(|round| {
        let leader = &cluster.nodes[cluster.leader_of("k")];
        let followers = || cluster.nodes.iter().filter(|node| node.port != leader.port);
        let [mut filling, mut watching, mut counting] = [(); 3].map(|()| connect(leader));
        let keys: Vec<String> = (0..6).map(|number| format!("fill{round}-{number}")).collect();
        assert_eq!(say(&mut watching, &format!("WATCH {}", keys.join(" "))), "OK");
        let leaderships = metric(leader, "kvorum_leader_changes_total");
        followers().for_each(|node| node.signal("STOP"));
        followers().for_each(Node::wait_stopped);
        let began = Instant::now();
        for key in &keys {
            filling.send(&["SET", key, "v"]).unwrap();
            std::thread::sleep(Duration::from_millis(10));
        }
        // By then openraft refuses the entry of the fills, which the INCR closes.
        std::thread::sleep(Duration::from_millis(1200).saturating_sub(began.elapsed()));
        counting.send(&["INCR", "counter"]).unwrap();
        std::thread::sleep(Duration::from_millis(100));
        followers().for_each(|node| node.signal("CONT"));
        let is_acknowledged = keys.iter().all(|_| filling.receive().is_ok_and(|reply| reply.text() == "OK"));
        let has_stayed = is_acknowledged
            && say(&mut filling, "WAIT 2 5000") == "2"
            && metric(leader, "kvorum_leader_changes_total") == leaderships;
        if has_stayed {
            assert_eq!(say(&mut filling, &format!("EXISTS {}", keys.join(" "))), "6");
            assert_eq!(say(&mut watching, "MULTI ; INCR counter ; EXEC"), "OK ; QUEUED ; (nil)");
        }
        has_stayed
    });
    assert!(has_outlasted, "every stall has ended the leadership");
}

/// A client-side cache holds misses too. Its owner must hear of a fill no later than of any other write.
fn check_invalidations(node: &Node, leader: &Node, name: &str) {
    let before = early_count(leader);
    let mut caching = tracker(node, "");
    for is_own in [true, false] {
        let key = format!("cached-{name}-{is_own}");
        pushes::send(&mut caching, &format!("GET {key}"));
        while next(&mut caching) != "(nil)" {}
        let mut heard = Vec::new();
        if is_own {
            pushes::send(&mut caching, &format!("SET {key} v"));
            heard.extend(std::iter::repeat_with(|| next(&mut caching)).take_while(|push| push != "OK"));
        } else {
            assert_eq!(say(&mut connect(node), &format!("SET {key} v")), "OK");
        }
        heard.extend(pushes::pushes(&mut caching));
        // A lease that lapses on a slow machine invalidates everything.
        assert!(heard.iter().any(|push| *push == format!(">invalidate {key}") || push == EVERYTHING), "{heard:?}");
    }
    assert_eq!(early_count(leader), before);

    drop(caching);
    let mut keys = (0..).map(|number| format!("untracked-{name}-{number}"));
    eventually(LONG_WAIT, || leader.log_tail(), || run(node, leader, "SET KEY v", &keys.next().unwrap()).1 == 1);
}

/// A fill's notification is published at its commit, so the connection's later messages must follow it.
fn check_messages(node: &Node, leader: &Node, name: &str) {
    wait_for_reply(leader, "CONFIG SET notify-keyspace-events E$", "OK");
    let mut listening = subscriber(leader, "subscribe", "__keyevent@0__:set");
    pushes::check(&mut listening, "SUBSCRIBE news", &["subscribe news 2"]);
    let mut keys = (0..).map(|number| format!("{name}{number}"));
    for publishing in [
        "PUBLISH news filled",
        "GET other ; PUBLISH news filled",
        "MULTI ; PUBLISH news filled ; EXEC",
        "EVAL return(redis.call('publish','news','filled')) 0",
        "EVAL return(redis.call('publish','news','filled')) 1 other",
    ] {
        for is_one_pipeline in [false, true] {
            let key = keys.next().unwrap();
            let client = &mut connect(node);
            if is_one_pipeline {
                say(client, &format!("SET {key} v ; {publishing}"));
            } else {
                assert_eq!(say(client, &format!("SET {key} v")), "OK");
                say(client, publishing);
            }
            let heard = [next(&mut listening), next(&mut listening)];
            let expected = [format!("message __keyevent@0__:set {key}"), "message news filled".to_owned()];
            assert_eq!(heard, expected, "{publishing}, {is_one_pipeline}");
        }
    }
}

#[test]
#[ignore = "ci"]
fn ci_invalidations_and_messages_come_as_without_early_fills() {
    for mode in ["no", "yes"] {
        let cluster = Cluster::start(1, &[&["--cluster-enabled", mode, "--early-fills", "yes"], EVICTING].concat());
        let node = &cluster.nodes[0];
        check_invalidations(node, node, "lone");
        let before = early_count(node);
        check_messages(node, node, "lone");
        assert!(early_count(node) > before, "no fill was early");
    }
}

#[test]
#[ignore = "long"]
fn invalidations_and_messages_come_as_without_early_fills_between_distant_nodes() {
    let timeouts = ["--election-timeout-min-ms", "2000", "--election-timeout-max-ms", "4000"];
    let (_relays, cluster) = start_apart(&[&timeouts[..], &["--early-fills", "yes"], EVICTING].concat());
    cluster.wait_ready();
    let proxy = start_proxy(&cluster, &[]);
    let leader = cluster.leader_of("k");
    let follower = &cluster.nodes[(leader + 1) % 3];
    let leader = &cluster.nodes[leader];
    for (node, name) in [(leader, "leader"), (follower, "follower"), (&proxy, "proxy")] {
        check_invalidations(node, leader, name);
        check_messages(node, leader, name);
    }
}
