//! Keyspace notifications on real nodes. The differential test compares each command's events with Redis's.

use std::time::Duration;

use crate::harness::pushes::{check, next, send};
use crate::harness::queries::say;
use crate::harness::{Cluster, Connection, Node, WAIT, eventually};

fn subscriber(node: &Node, pattern: &str) -> Connection {
    let mut connection = node.connect();
    connection.set_timeout(WAIT);
    check(&mut connection, &format!("PSUBSCRIBE {pattern}"), &[&format!("psubscribe {pattern} 1")]);
    connection
}

/// The next notification's channel and message.
fn event(subscriber: &mut Connection) -> String {
    next(subscriber).splitn(3, ' ').last().expect("a message").to_owned()
}

/// All notifications that have been published so far.
fn events(subscriber: &mut Connection) -> Vec<String> {
    send(subscriber, "PING end");
    std::iter::repeat_with(|| event(subscriber)).take_while(|event| event != "end").collect()
}

#[test]
fn the_letters_choose_the_channels_and_the_classes() {
    let cluster = Cluster::start(1, &["--notify-keyspace-events", "KA"]);
    let node = &cluster.nodes[0];
    let listener = &mut subscriber(node, "__key*");
    let client = &mut node.connect();
    assert_eq!(say(node, "CONFIG GET notify-keyspace-events"), "notify-keyspace-events AK");
    for (letters, expected) in [
        ("AK", &["__keyspace@0__:k set", "__keyspace@0__:k del"][..]),
        ("Eg", &["__keyevent@0__:del k"]),
        ("KEn", &["__keyspace@0__:k new", "__keyevent@0__:new k"]),
        ("Em", &["__keyevent@0__:keymiss k"; 3]),
        ("A", &[]),
    ] {
        assert_eq!(say(node, &format!("CONFIG SET notify-keyspace-events {letters}")), "OK");
        check(
            client,
            "GET k ; SET k v ; GET k ; DEL k ; GET k ; GETDEL k",
            &["(nil)", "OK", "v", "1", "(nil)", "(nil)"],
        );
        assert_eq!(events(listener), expected, "{letters}");
    }
    assert!(say(node, "CONFIG SET notify-keyspace-events Kq").contains("Invalid event class character"));
}

#[test]
fn each_letter_of_redis_8_8_is_accepted_or_refused_as_missing_and_listed() {
    let cluster = Cluster::start(1, &[]);
    let page = include_str!("../../../docs/reference/compatibility.md").replace('\n', " ");
    let listed = page.split_once("Some keyspace notifications").unwrap().1.split_once("| From |").unwrap().0;
    for letter in "Ag$lshzxeKEtmdnocaSTIV".chars() {
        let reply = say(&cluster.nodes[0], &format!("CONFIG SET notify-keyspace-events K{letter}"));
        let is_missing = reply.contains(&format!("Kvorum does not publish the events of '{letter}'"));
        assert!(reply == "OK" || is_missing, "{letter}: {reply}");
        assert_eq!(listed.contains(&format!("`{letter}`")), is_missing, "{letter}");
    }
}

#[test]
fn events_name_their_databases_and_cover_keys_of_several_slots() {
    let cluster = Cluster::start(1, &["--notify-keyspace-events", "EA"]);
    let listener = &mut subscriber(&cluster.nodes[0], "__key*");
    let client = &mut cluster.nodes[0].connect();
    let lines = "MSET a 1 b 2 ; RENAME a c ; COPY c d DB 2 ; MOVE b 3 ; DEL a c ; FLUSHALL";
    check(client, lines, &["OK", "OK", "1", "1", "1", "OK"]);
    let expected = [
        "0__:set a",
        "0__:set b",
        "0__:rename_from a",
        "0__:rename_to c",
        "2__:copy_to d",
        "0__:move_from b",
        "3__:move_to b",
        "0__:del c",
    ];
    assert_eq!(events(listener), expected.map(|event| format!("__keyevent@{event}")));
}

#[test]
fn a_transaction_publishes_its_events_once_and_a_stopped_script_none() {
    let cluster = Cluster::start(1, &["--notify-keyspace-events", "EA", "--script-time-limit-ms", "50"]);
    let listener = &mut subscriber(&cluster.nodes[0], "__key*");
    let client = &mut cluster.nodes[0].connect();
    check(client, "MULTI ; RPUSH k a ; LPOP k ; EXEC", &["OK", "QUEUED", "QUEUED", "1 a"]);
    client.call(&["EVAL", "redis.call('set', KEYS[1], 1) while true do end", "1", "k"]).unwrap();
    assert_eq!(events(listener), ["rpush", "lpop", "del"].map(|event| format!("__keyevent@0__:{event} k")));
}

#[test]
#[ignore = "ci"]
fn ci_expiry_and_eviction_are_published_without_a_command() {
    let cluster = Cluster::start(3, &["--groups", "1", "--notify-keyspace-events", "Exehg"]);
    let leader = &cluster.nodes[cluster.leader_of("k")];
    let listener = &mut subscriber(leader, "__keyevent@0__:*");
    let client = &mut leader.connect();
    let mut expect = |lines: &str, replies: &[&str], events: &[&str]| {
        check(client, lines, replies);
        events.iter().for_each(|expected| assert_eq!(event(listener), format!("__keyevent@0__:{expected}")));
    };
    expect("SET k v PX 500", &["OK"], &["expire k", "expired k"]);
    expect("SET k v PXAT 1", &["OK"], &["expire k", "expired k"]);
    expect("HSET h f v ; HPEXPIRE h 500 FIELDS 1 f", &["1", "1"], &["hset h", "hexpire h", "hexpired h", "del h"]);
    expect("SET k v ; CONFIG SET maxmemory 1 maxmemory-policy allkeys-lru", &["OK", "OK"], &["evicted k"]);
}

#[test]
#[ignore = "ci"]
fn ci_only_the_leader_publishes_and_the_setting_holds_on_every_node() {
    let cluster = Cluster::start(3, &["--groups", "1"]);
    let first = cluster.leader_of("k");
    let second = (first + 1) % 3;
    let mut listeners: Vec<_> = cluster.nodes.iter().map(|node| subscriber(node, "__keyspace@0__:k")).collect();
    assert_eq!(say(&cluster.nodes[(first + 2) % 3], "CONFIG SET notify-keyspace-events K$"), "OK");
    assert_eq!(say(&cluster.nodes[first], "SET k 1"), "OK");
    eventually(WAIT, || "a hand-over".to_owned(), || say(&cluster.nodes[second], "CLUSTER FAILOVER") == "OK");
    assert_eq!(cluster.client().call(&["INCR", "k"]).unwrap().text(), "2");
    assert_eq!(events(&mut listeners[first]), ["__keyspace@0__:k set"]);
    // The new leader has applied the SET too, as a follower.
    assert_eq!(events(&mut listeners[second]), ["__keyspace@0__:k incrby"]);
    assert_eq!(events(&mut listeners[(first + 2) % 3]), [""; 0]);
}

#[test]
fn a_script_that_is_started_again_reports_its_miss_once() {
    let cluster = Cluster::start(1, &["--notify-keyspace-events", "Em"]);
    let node = &cluster.nodes[0];
    let listener = &mut subscriber(node, "__key*");
    // KEYS makes the worker give the script up. It tries only those that are compiled, and not the group's first.
    let script = "redis.call('get', KEYS[1]) return #redis.call('keys', '*')";
    assert_eq!(node.ask(&["EVAL", "return 1", "1", "k"]).text(), "1");
    let sha = node.ask(&["SCRIPT", "LOAD", script]).text();
    // After long work, the worker evaluates nothing itself for a moment. No reply shows when that ends.
    std::thread::sleep(Duration::from_millis(150));
    assert_eq!(node.ask(&["EVALSHA", &sha, "1", "k"]).text(), "0");
    assert_eq!(events(listener), ["__keyevent@0__:keymiss k"]);
}
