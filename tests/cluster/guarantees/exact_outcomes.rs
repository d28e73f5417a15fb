//! A leader stops between the commit of a forwarded write and its reply. The client gets the true reply all the same.

use std::fs;

use crate::harness::membership::{take_leadership, wait_linked};
use crate::harness::plain_load::WAIT_MAX;
use crate::harness::pushes::{check, next, send, subscriber};
use crate::harness::queries::say;
use crate::harness::{Cluster, Connection, Node, eventually};

const LEADER: usize = 0;
const ORIGIN: usize = 1;

fn start() -> (Cluster, Connection) {
    let mut cluster = Cluster::prepare(3, &["--cluster-enabled", "no", "--park-ms-max", "30000"]);
    let halts = cluster.directory().display().to_string();
    cluster.nodes[LEADER].set_environment("_KVORUM_HALTS", &halts);
    cluster.nodes.iter_mut().for_each(Node::start);
    wait_linked(&cluster);
    let client = cluster.nodes[ORIGIN].connect();
    client.set_timeout(WAIT_MAX);
    (cluster, client)
}

/// Sends `requests`, and pauses the leader before it applies them. It stays paused while `meanwhile` runs.
fn lose_reply(cluster: &Cluster, client: &mut Connection, requests: &str, meanwhile: impl FnOnce(&mut Connection)) {
    let leader = &cluster.nodes[LEADER];
    let halt = cluster.directory().join("apply-1");
    take_leadership(leader);
    check(client, "DEL nothing", &["0"]);
    fs::write(&halt, "").expect("writes");
    send(client, requests);
    eventually(
        WAIT_MAX,
        || format!("{requests} is committed"),
        || fs::remove_file(halt.with_extension("reached")).is_ok(),
    );
    leader.signal("STOP");
    leader.wait_stopped();
    fs::remove_file(&halt).expect("exists");
    meanwhile(client);
    leader.signal("CONT");
    // The old leader answers only when it has heard of its successor.
    assert_eq!(say(leader, "EXISTS nothing"), "0");
    wait_linked(cluster);
}

fn counter(node: &Node, name: &str) -> u64 {
    let metrics = node.ask_http("/metrics");
    metrics.lines().find_map(|line| line.strip_prefix(name)?.trim().parse().ok()).expect("is exported")
}

#[test]
#[ignore = "long"]
fn each_kind_of_write_happens_once_and_gets_its_reply() {
    let (cluster, mut client) = start();
    let large = "x".repeat(1 << 20);
    check(&mut client, &format!("SELECT 2 ; RPUSH q a {large} c ; SET n 0"), &["OK", "3", "OK"]);
    let many = ["e"; 20_000].join(" ");
    check(&mut client, &format!("RPUSH many {many}"), &["20000"]);
    for (requests, expected) in [
        (
            "GET n ; SET n a b ; INCR n ; MGET n q ; INCR n ; GET n",
            &["0", "ERR syntax error", "1", "1 (nil)", "2", "2"][..],
        ),
        (
            "MULTI ; INCR n ; INCR q ; EXEC",
            &["OK", "QUEUED", "QUEUED", "3 WRONGTYPE Operation against a key holding the wrong kind of value"],
        ),
        ("WATCH n ; MULTI ; INCR n ; PING ; EXEC", &["OK", "OK", "QUEUED", "QUEUED", "4 PONG"]),
        ("EVAL return(redis.call('INCR','n')) 0 ; GET n", &["5", "5"]),
        ("BLPOP q 0", &["q a"]),
        ("LPOP q ; LLEN q", &[&large, "1"]),
        ("LRANGE many 0 -1 ; DEL many", &[&many, "1"]),
        ("FLUSHDB ; DBSIZE", &["OK", "0"]),
    ] {
        lose_reply(&cluster, &mut client, requests, |client| {
            expected.iter().for_each(|expected| assert_eq!(next(client), *expected, "{requests}"));
        });
    }
    assert!(counter(&cluster.nodes[ORIGIN], "kvorum_recovered_outcomes_total") >= 7);
    assert_eq!(counter(&cluster.nodes[ORIGIN], "kvorum_unknown_outcomes_total"), 0);
}

#[test]
#[ignore = "ci"]
fn ci_the_message_of_a_recovered_transaction_is_delivered_once() {
    let (cluster, mut client) = start();
    let mut subscribers = [ORIGIN, 2].map(|node| subscriber(&cluster.nodes[node], "subscribe", "c"));
    lose_reply(&cluster, &mut client, "MULTI ; INCR n ; PUBLISH c first ; EXEC", |client| {
        assert_eq!([(); 4].map(|()| next(client)), ["OK", "QUEUED", "QUEUED", "1 2"]);
        subscribers.iter_mut().for_each(|subscriber| assert_eq!(next(subscriber), "message c first"));
    });
    // To lead again, the old leader has to apply its entry, and then it publishes the message too.
    take_leadership(&cluster.nodes[LEADER]);
    say(&cluster.nodes[LEADER], "PUBLISH c second");
    subscribers.iter_mut().for_each(|subscriber| assert_eq!(next(subscriber), "message c second"));
}

#[test]
#[ignore = "ci"]
fn ci_a_reply_that_is_too_large_to_keep_closes_the_connection_and_is_counted() {
    let (cluster, mut client) = start();
    check(&mut client, &format!("RPUSH q {} b", "x".repeat(5 << 20)), &["2"]);
    lose_reply(&cluster, &mut client, "INCR n ; LPOP q", |client| {
        assert_eq!(next(client), "1");
        assert!(client.receive().is_err(), "an unknown outcome has no reply");
    });
    assert_eq!(say(&cluster.nodes[ORIGIN], "LRANGE q 0 -1"), "b");
    assert_eq!(counter(&cluster.nodes[ORIGIN], "kvorum_unknown_outcomes_total"), 1);
}
