//! With `--cluster-enabled no`, any node answers for all keys of the cluster, however slots and leaderships move.

use std::collections::BTreeSet;
use std::sync::atomic::{AtomicBool, AtomicUsize, Ordering};
use std::time::Duration;

use crate::harness::flags::REPLICAS_FOR_MANY_MOVES;
use crate::harness::length::ByLength;
use crate::harness::membership::operate;
use crate::harness::moves::place;
use crate::harness::pushes::{check, next, send};
use crate::harness::queries::say;
use crate::harness::requests::call;
use crate::harness::{Cluster, Connection, LONG_WAIT, Node, Reply, encode, eventually};

/// The number of moves and hand-overs that a test under churn lives through.
const CHURN_STEPS: usize = 12;

fn start(nodes: usize, groups: usize, flags: &[&str]) -> Cluster {
    // Debug builds on a busy machine may leave a group without a leader for longer than the default.
    let plain = ["--cluster-enabled", "no", "--groups", &groups.to_string(), "--park-ms-max", "8000"];
    Cluster::start(nodes, &[&plain, flags].concat())
}

fn sorted(reply: &Reply) -> Vec<String> {
    let mut keys: Vec<String> = reply.items().iter().map(Reply::text).collect();
    keys.sort();
    keys
}

/// Writes 300 keys and returns them sorted. Half of them share a key slot, so that cursors also stop inside one.
fn fill(connection: &mut Connection) -> Vec<String> {
    let keys: BTreeSet<String> =
        (0..150).flat_map(|index| [format!("key:{index}"), format!("{{tag}}{index}")]).collect();
    connection.send_raw(&keys.iter().flat_map(|key| encode(&["SET", key, key])).collect::<Vec<_>>()).expect("sends");
    keys.iter().for_each(|_| assert_eq!(next(connection), "OK"));
    keys.into_iter().collect()
}

/// A whole scan, sorted. `ask` makes each call, so it may choose the node or disturb the cluster.
fn scan(options: &str, mut ask: impl FnMut(&str) -> Reply) -> Vec<String> {
    let mut cursor = 0u64;
    let mut keys = Vec::new();
    loop {
        let reply = ask(&format!("SCAN {cursor} {options}"));
        cursor = reply.items()[0].text().parse().expect("a number");
        assert!(cursor < 1 << 53, "cursor {cursor} does not fit a double");
        keys.extend(sorted(&reply.items()[1]));
        if cursor == 0 {
            keys.sort();
            return keys;
        }
    }
}

/// Scans as through a TCP balancer that sends each call to another node.
fn scan_in_turns(nodes: &[Node], options: &str) -> Vec<String> {
    let mut turns = nodes.iter().cycle();
    scan(options, |line| call(&mut turns.next().expect("a node").connect(), line))
}

/// One key of each group, in the order of the groups.
fn key_of_each_group(cluster: &Cluster, groups: usize) -> Vec<String> {
    let is_in = |key: &String, group: usize| place(cluster, 0, key).expect("answers").1 == group.to_string();
    (1..=groups).map(|group| (0..).map(|n| format!("k{n}")).find(|key| is_in(key, group)).expect("a key")).collect()
}

/// Repeats `round` while the slots of `keys` go from group to group and the nodes take leaderships from each other.
fn under_churn(cluster: &Cluster, groups: usize, keys: &[&str], mut round: impl FnMut(usize)) {
    let slots: BTreeSet<String> = keys.iter().map(|key| place(cluster, 0, key).expect("answers").0).collect();
    let slots = slots.into_iter().collect::<Vec<_>>().join(",");
    let steps = AtomicUsize::new(0);
    let has_failed = AtomicBool::new(false);
    std::thread::scope(|scope| {
        let churn = scope.spawn(|| {
            for step in (0..CHURN_STEPS).take_while(|_| !has_failed.load(Ordering::Relaxed)) {
                let node = &cluster.nodes[step % cluster.nodes.len()];
                let group = (step % groups + 1).to_string();
                let is_there = |key: &&str| place(cluster, 0, key).is_some_and(|(_, owner)| owner == group);
                let starts =
                    || keys.iter().all(is_there) || say(node, &format!("CLUSTER KVORUM MOVE {slots} {group}")) == "OK";
                eventually(LONG_WAIT, || format!("a move to group {group} starts"), starts);
                // A hand-over that is refused changes nothing.
                say(node, "CLUSTER FAILOVER");
                eventually(
                    LONG_WAIT,
                    || "the moves end".to_owned(),
                    || say(node, "CLUSTER KVORUM STATUS").contains("\"moves\":[]"),
                );
                steps.fetch_add(1, Ordering::Relaxed);
            }
        });
        let rounds = std::panic::AssertUnwindSafe(|| (0..).take_while(|_| !churn.is_finished()).for_each(&mut round));
        if let Err(panic) = std::panic::catch_unwind(rounds) {
            has_failed.store(true, Ordering::Relaxed);
            std::panic::resume_unwind(panic);
        }
    });
    assert_eq!(steps.into_inner(), CHURN_STEPS);
}

fn check_all_keys_at_every_node(cluster: &Cluster) {
    let mut digests = BTreeSet::new();
    for node in &cluster.nodes {
        let client = &mut node.connect();
        check(client, "SELECT 3 ; SET other 1 EX 1000 ; SELECT 0", &["OK", "OK", "OK"]);
        let keys = fill(client);
        assert_eq!(call(client, "DBSIZE"), Reply::Integer(300));
        assert_eq!(sorted(&call(client, "KEYS *")), keys);
        assert_eq!(sorted(&call(client, "KEYS key:14?")).len(), 10);
        assert_eq!(scan_in_turns(&cluster.nodes, "COUNT 20"), keys);
        assert_eq!(scan_in_turns(&cluster.nodes, "COUNT 100 MATCH key:14? TYPE string").len(), 10);
        assert!(keys.contains(&call(client, "RANDOMKEY").text()));
        let info = || say(node, "INFO keyspace");
        let expected = "db0:keys=300,expires=0,avg_ttl=0\r\ndb3:keys=1,expires=1,avg_ttl=0\r\n";
        eventually(LONG_WAIT, info, || info().ends_with(expected));
        let everywhere: BTreeSet<String> = cluster.nodes.iter().map(|node| say(node, "DEBUG DIGEST")).collect();
        assert_eq!(everywhere.len(), 1, "{everywhere:?}");
        digests.extend(everywhere);

        check(client, "FLUSHDB ; DBSIZE ; KEYS * ; RANDOMKEY ; GET key:1", &["OK", "0", "", "(nil)", "(nil)"]);
        check(client, "SET a 1 ; SELECT 3 ; DBSIZE ; KEYS * ; RANDOMKEY", &["OK", "OK", "1", "other", "other"]);
        check(client, "FLUSHALL ASYNC ; DBSIZE ; SELECT 0 ; DBSIZE", &["OK", "0", "OK", "0"]);
        check(client, "FLUSHALL NOW ; SCAN x ; SCAN -1", &["ERR syntax error", "ERR invalid cursor", "0 "]);
        assert!(!digests.contains(&say(node, "DEBUG DIGEST")));
    }
}

#[test]
fn one_node_answers_for_all_its_groups() {
    check_all_keys_at_every_node(&start(1, 3, &[]));
}

#[test]
#[ignore = "long"]
fn every_node_answers_for_the_only_group() {
    check_all_keys_at_every_node(&start(3, 1, &[]));
}

#[test]
#[ignore = "long"]
fn every_node_answers_for_groups_of_which_it_has_no_replica() {
    check_all_keys_at_every_node(&start(3, 3, &["--replicas", "1"]));
}

#[test]
fn keys_returns_more_than_one_round_can_hold() {
    let cluster = start(1, 2, &[]);
    let client = &mut cluster.nodes[0].connect();
    let keys: BTreeSet<String> = (0..3000).map(|index| format!("{{{}}}{index:01500}", index % 2)).collect();
    keys.iter().for_each(|key| client.send(&["SET", key, ""]).expect("sends"));
    keys.iter().for_each(|_| assert_eq!(next(client), "OK"));
    assert!(sorted(&call(client, "KEYS *")).iter().eq(&keys));
}

fn check_counts_under_churn(nodes: usize) {
    let cluster = start(nodes, 3, &[]);
    let keys = fill(&mut cluster.nodes[0].connect());
    under_churn(&cluster, 3, &["{tag}", "key:1", "key:2", "key:3"], |round| {
        let client = &mut cluster.nodes[round % nodes].connect();
        (0..10).for_each(|_| assert_eq!(call(client, "DBSIZE"), Reply::Integer(300)));
        assert_eq!(sorted(&call(client, "KEYS *")), keys);
        assert_eq!(scan_in_turns(&cluster.nodes, "COUNT 100"), keys);
    });
}

#[test]
#[ignore = "long"]
fn no_key_is_missed_or_counted_twice_while_slots_move_within_a_node() {
    check_counts_under_churn(1);
}

#[test]
#[ignore = "long"]
fn no_key_is_missed_or_counted_twice_while_slots_and_leaders_move() {
    check_counts_under_churn(3);
}

/// A counter that is incremented all the while starts again exactly once for each flush.
fn check_flushes_under_churn(nodes: usize) {
    let cluster = start(nodes, 3, &[]);
    under_churn(&cluster, 3, &["counter", "key:1", "key:2"], |round| {
        let client = &mut cluster.nodes[round % nodes].connect();
        let counter = &mut cluster.nodes[0].connect();
        check(client, "SET key:1 v ; SET key:2 v ; SET counter 1000000", &["OK", "OK", "OK"]);
        let mut counts = vec![1_000_000];
        let mut count = || counts.push(call(counter, "INCR counter").text().parse().expect("a number"));
        std::thread::scope(|scope| {
            let flush = scope.spawn(|| check(client, "FLUSHALL ; GET key:1 ; GET key:2", &["OK", "(nil)", "(nil)"]));
            while !flush.is_finished() {
                count();
            }
        });
        count();
        assert_eq!(counts.windows(2).filter(|pair| pair[1] != pair[0] + 1).count(), 1, "{counts:?}");
    });
}

#[test]
#[ignore = "long"]
fn a_flush_empties_each_key_once_while_slots_move_within_a_node() {
    check_flushes_under_churn(1);
}

#[test]
#[ignore = "long"]
fn a_flush_empties_each_key_once_while_slots_and_leaders_move() {
    check_flushes_under_churn(3);
}

#[test]
fn a_flush_outlives_a_crash() {
    let mut cluster = start(1, 2, &[]);
    let client = &mut cluster.nodes[0].connect();
    fill(client);
    check(client, "SELECT 1 ; SET kept 1 ; SELECT 0 ; FLUSHDB ; SET later 1", &["OK"; 5]);
    cluster.nodes[0].kill();
    cluster.nodes[0].start();
    cluster.wait_ready();
    check(&mut cluster.nodes[0].connect(), "KEYS * ; SELECT 1 ; KEYS *", &["later", "OK", "kept"]);
}

#[test]
#[ignore = "ci"]
fn ci_a_scan_goes_on_through_a_failover_and_info_answers_without_a_quorum() {
    let mut cluster = start(3, 1, &[]);
    let keys = fill(&mut cluster.nodes[0].connect());
    let leader = leader(&cluster);
    let mut calls = 0;
    let other = (leader + 1) % 3;
    let last = (leader + 2) % 3;
    let found = scan("COUNT 20", |line| {
        calls += 1;
        if calls == 5 {
            cluster.nodes[leader].kill();
        }
        call(&mut cluster.nodes[if calls < 5 { other } else { last }].connect(), line)
    });
    assert_eq!(found, keys);
    cluster.nodes[other].signal("STOP");
    let client = &mut cluster.nodes[last].connect();
    // Less than a request waits for a leader.
    client.set_timeout(Duration::from_secs(6));
    assert!(call(client, "INFO").text().contains("db0:keys=300,"));
    client.set_timeout(LONG_WAIT);
    cluster.nodes[other].kill();
    let client_error = |reply: Reply| matches!(reply, Reply::Error(text) if text.starts_with("CLUSTERDOWN"));
    // If this node leads, it answers until its lease has run out.
    eventually(LONG_WAIT, || "DBSIZE fails".to_owned(), || client_error(call(client, "DBSIZE")));
}

/// The node that leads the only group.
fn leader(cluster: &Cluster) -> usize {
    let find = || cluster.nodes.iter().position(|node| say(node, "INFO kvorum").contains("groups_led:1"));
    let mut leader = None;
    eventually(
        LONG_WAIT,
        || "the group has a leader".to_owned(),
        || {
            leader = find();
            leader.is_some()
        },
    );
    leader.expect("found")
}

#[test]
#[ignore = "ci"]
fn ci_wait_counts_the_replicas_of_a_forwarded_write() {
    let cluster = start(3, 1, &["--appendfsync", "no"]);
    let leader = leader(&cluster);
    let client = &mut cluster.nodes[(leader + 1) % 3].connect();
    let absent = &cluster.nodes[(leader + 2) % 3];
    check(client, "WAIT 2 0 ; SET k 1 ; WAIT 2 0 ; WAITAOF 1 2 0", &["2", "OK", "2", "1 2"]);
    absent.signal("STOP");
    absent.wait_stopped();
    check(client, "SET k 2 ; WAIT 1 0 ; WAITAOF 1 1 0", &["OK", "1", "1 1"]);
    check(client, "WAIT 2 200 ; WAITAOF 0 2 200", &["1", "1 1"]);
    check(client, "MULTI ; WAIT 2 0 ; WAITAOF 0 0 0 ; EXEC", &["OK", "QUEUED", "QUEUED"]);
    assert!(next(client).starts_with("1 "));
    send(client, "WAIT 2 0");
    absent.signal("CONT");
    assert_eq!(next(client), "2");
}

#[test]
fn waitaof_works_in_cluster_mode_too() {
    let cluster = Cluster::start(1, &["--appendfsync", "no"]);
    check(&mut cluster.nodes[0].connect(), "SET k v ; WAITAOF 1 0 0 ; WAITAOF 1 1 20", &["OK", "1 0", "1 0"]);
}

#[test]
#[ignore = "ci"]
fn ci_transactions_and_scripts_over_all_keys_work_through_a_node_that_does_not_lead() {
    let cluster = start(3, 1, &[]);
    let client = &mut cluster.nodes[(leader(&cluster) + 1) % 3].connect();
    check(client, "MSET a 1 b 2 ; SWAPDB 0 1 ; DBSIZE ; SELECT 1 ; DEL b", &["OK", "OK", "0", "OK", "1"]);
    for (line, expected) in [("DBSIZE", "1"), ("KEYS *", "a"), ("SCAN 0", "0 a"), ("RANDOMKEY", "a")] {
        check(client, &format!("MULTI ; {line} ; EXEC"), &["OK", "QUEUED", expected]);
        check(client, &format!("EVAL return(redis.call(unpack(ARGV))) 0 {line}"), &[expected]);
    }
    assert!(call(client, "EVAL return(redis.call('INFO')) 0").text().contains("# Keyspace"));
    check(client, "MULTI ; FLUSHALL ; EXEC ; DBSIZE", &["OK", "QUEUED", "OK", "0"]);
    check(client, "SET a 1 ; EVAL return(redis.call('FLUSHDB')) 0 ; DBSIZE", &["OK", "OK", "0"]);
}

#[test]
#[ignore = "ci"]
fn ci_commands_with_keys_of_several_groups_are_split_and_merged() {
    let cluster = start(3, 3, &["--replicas", "1"]);
    let [a, b, c] = &key_of_each_group(&cluster, 3)[..] else { panic!("three groups") };
    for (node, protocol) in cluster.nodes.iter().zip([2, 3, 2]) {
        let client = &mut node.connect();
        send(client, &format!("HELLO {protocol}"));
        next(client);
        check(client, &format!("SELECT 2 ; MSET {c} 0 {a} 1 {b} 2 {c} 3 {{{a}}}x 4 ; GET {c}"), &["OK", "OK", "3"]);
        check(client, &format!("SET {b} 5 ; MGET {c} none {a} {b} {{{a}}}x {c}"), &["OK", "3 (nil) 1 5 4 3"]);
        check(client, &format!("EXISTS {a} {b} {a} none ; TOUCH {c} {b} none"), &["3", "2"]);
        check(client, &format!("MSET {a} 7 {b} ; GET {a}"), &["ERR wrong number of arguments for 'mset' command", "1"]);
        check(client, &format!("CLIENT REPLY SKIP ; MSET {a} 8 {b} 9 ; MGET {b} {a}"), &["9 8"]);
        check(client, &format!("DEL {a} {b} {a} none ; UNLINK {c} {{{a}}}x {b} ; DBSIZE"), &["2", "2", "0"]);
        check(client, &format!("RPUSH {a} x ; SET {b} 1 PX 1 ; SET {c} 1"), &["1", "OK", "OK"]);
        let has_expired = || call(client, &format!("EXISTS {a} {b} {c}")) == Reply::Integer(2);
        eventually(LONG_WAIT, || "a key expires".to_owned(), has_expired);
        check(client, &format!("MGET {a} {b} {c} ; FLUSHALL"), &["(nil) (nil) 1", "OK"]);
    }
}

#[test]
#[ignore = "ci"]
fn ci_json_mget_is_split_like_mget() {
    let cluster = start(3, 3, &["--replicas", "1"]);
    let [a, b, c] = &key_of_each_group(&cluster, 3)[..] else { panic!("three groups") };
    // A part with this document is too long to be answered under the lock.
    let long = "x".repeat(300_000);
    let lines = format!(r#"JSON.SET {a} $ [1] ; JSON.SET {b} $ [2,"{long}"] ; SET {c} 3"#);
    check(&mut cluster.nodes[0].connect(), &lines, &["OK", "OK", "OK"]);
    for (node, protocol) in cluster.nodes.iter().zip([2, 3, 2]) {
        let client = &mut node.connect();
        send(client, &format!("HELLO {protocol}"));
        next(client);
        check(client, &format!("JSON.MGET {b} none {a} {c} {b} $[0]"), &["[2] (nil) [1] (nil) [2]"]);
        assert!(call(client, &format!("JSON.MGET {a} {b} $[")).text().contains("position 3 of the path"));
        // A key that is due sends its part through the log.
        check(client, &format!("SET {{{b}}}due 1 PX 1"), &["OK"]);
        let read = format!("JSON.MGET {a} {{{b}}}due {b} [1]");
        check(client, &format!("{read} ; {read}"), &[&format!("(nil) (nil) \"{long}\"")[..]; 2]);
    }
}

#[test]
fn other_requests_across_slots_are_refused_with_advice_that_cluster_mode_does_not_give() {
    const CROSS_SLOT: &str = "CROSSSLOT Keys in request don't hash to the same slot";
    const ADVICE: &str = "; to allow this, use one group: kvorum cluster set-groups 1";
    let plain = start(1, 2, &[]);
    let advised = &format!("{CROSS_SLOT}{ADVICE}");
    let client = &mut plain.nodes[0].connect();
    for line in ["RENAME a b", "MSETNX a 1 b 2", "BLPOP a b 1", "WATCH a b", "EVAL return(1) 2 a b"] {
        check(client, line, &[advised]);
    }
    check(client, "MULTI ; GET a ; GET b ; EXEC", &["OK", "QUEUED", "QUEUED", advised]);
    check(client, "MULTI ; DEL a b ; DISCARD", &["OK", advised, "OK"]);
    for line in ["SWAPDB 0 1", "EVAL return(redis.call('DEL','a','b')) 0", "EVAL return(redis.call('DBSIZE')) 0"] {
        assert!(call(client, line).text().contains(ADVICE), "{line}");
    }
    let cluster = Cluster::start(1, &["--groups", "2"]);
    check(&mut cluster.nodes[0].connect(), "MGET a b ; RENAME a b", &[CROSS_SLOT, CROSS_SLOT]);
}

#[test]
fn a_write_that_is_refused_in_part_says_so() {
    const OOM: &str = "OOM command not allowed when used memory > 'maxmemory'.";
    let cluster = start(1, 2, &["--maxmemory", "2mb"]);
    let [a, b] = &key_of_each_group(&cluster, 2)[..] else { panic!("two groups") };
    let client = &mut cluster.nodes[0].connect();
    let large = "x".repeat(3 << 20);
    assert_eq!(call(client, &format!("MSET {a} {large} {b} {large}")).text(), OOM);
    check(client, "DBSIZE", &["0"]);
    let partly = format!("ERR 'mset' was applied to only some of its keys; the others were refused: {OOM}");
    assert_eq!(call(client, &format!("MSET {a} {large} {b} small")).text(), partly);
    check(client, &format!("MGET {a} {b}"), &["(nil) small"]);
}

#[test]
#[ignore = "ci"]
fn ci_a_part_whose_outcome_is_unknown_closes_the_connection() {
    let mut cluster = start(2, 2, &["--replicas", "1"]);
    let [a, b] = &key_of_each_group(&cluster, 2)[..] else { panic!("two groups") };
    let client = &mut cluster.nodes[0].connect();
    check(client, &format!("MSET {a} 1 {b} 1"), &["OK"]);
    cluster.nodes[1].signal("STOP");
    cluster.nodes[1].wait_stopped();
    let has_local_part = |node: &Node| say(node, "INFO keyspace").contains("keys=2,");
    send(client, &format!("MSET {{{a}}}2 1 {{{b}}}2 1"));
    eventually(LONG_WAIT, || "the local part is done".to_owned(), || has_local_part(&cluster.nodes[0]));
    client.set_timeout(LONG_WAIT);
    cluster.nodes[1].kill();
    assert_eq!(client.receive().expect_err("no reply is true").kind(), std::io::ErrorKind::UnexpectedEof);
}

#[test]
#[ignore = "ci"]
fn ci_each_part_of_a_split_read_is_tracked() {
    let cluster = start(3, 3, &[]);
    let keys = key_of_each_group(&cluster, 3);
    let client = &mut cluster.nodes[0].connect();
    let all = keys.join(" ");
    send(client, "HELLO 3");
    next(client);
    check(client, "CLIENT TRACKING ON", &["OK"]);
    // A lease that lapses on a busy machine invalidates everything instead, and the round is repeated.
    let is_invalidated_by_name = |client: &mut Connection, key: &String| {
        send(client, &format!("MGET {all}"));
        while next(client).starts_with('>') {}
        assert_eq!(say(&cluster.nodes[1], &format!("SET {key} v")), "OK");
        next(client) == format!(">invalidate {key}")
    };
    for key in &keys {
        eventually(LONG_WAIT, || format!("{key} is invalidated"), || is_invalidated_by_name(client, key));
    }
}

/// One pipeline whose replies show whether a part was lost, repeated or overtaken.
fn check_split_pipeline(client: &mut Connection, round: usize) {
    let keys = (0..12).map(|index| format!("key:{index}")).collect::<Vec<_>>().join(" ");
    let pairs = keys.split(' ').map(|key| format!("{key} {round}")).collect::<Vec<_>>().join(" ");
    let values = format!("{}{}", round + 1, format!(" {round}").repeat(11));
    let lines = format!("MSET {pairs} ; INCR key:0 ; MGET {keys} ; PING ; DEL {keys} ; EXISTS {keys}");
    check(client, &lines, &["OK", &(round + 1).to_string(), &values, "PONG", "12", "0"]);
}

#[test]
#[ignore = "long"]
fn split_commands_happen_once_and_in_order_while_slots_and_leaders_move() {
    let cluster = start(3, 3, &[]);
    let mut clients: Vec<Connection> = cluster.nodes.iter().map(Node::connect).collect();
    under_churn(&cluster, 3, &["key:0", "key:1", "key:2"], |round| {
        check_split_pipeline(&mut clients[round % 3], round)
    });
}

#[test]
#[ignore = "long"]
fn split_commands_go_on_while_the_number_of_groups_changes() {
    let cluster = start(3, 1, &REPLICAS_FOR_MANY_MOVES.get());
    let pause = Duration::from_millis(ByLength { short: 40, long: 0 }.get());
    let is_over = AtomicBool::new(false);
    std::thread::scope(|scope| {
        // The clients share their keys, so one thread takes turns at the nodes.
        let clients = scope.spawn(|| {
            let mut clients: Vec<Connection> = cluster.nodes.iter().map(Node::connect).collect();
            let mut round = 0;
            while !is_over.load(Ordering::Relaxed) {
                check_split_pipeline(&mut clients[round % 3], round);
                round += 1;
                std::thread::sleep(pause);
            }
            round
        });
        let changes = ["2", "1"].map(|count| operate(&cluster.nodes[0], &["set-groups", count]));
        is_over.store(true, Ordering::Relaxed);
        assert!(changes.iter().all(Result::is_ok), "{changes:?}");
        assert!(clients.join().expect("no panic") > 0);
    });
}
