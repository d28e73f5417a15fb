//! Nodes with `--cluster-enabled no` forward their clients' requests to the leader.

use kvorum_protocol::slot::KeySlot;

use crate::harness::flags::PLAIN;
use crate::harness::pushes::{next, send, subscriber};
use crate::harness::queries::wait_for_reply;
use crate::harness::requests::{connect, receive, say};
use crate::harness::{Cluster, Connection, LONG_WAIT, Node, Reply, WAIT, encode, eventually};

/// Three nodes with one group: the leader's index, and the two others'.
fn start() -> (Cluster, usize, [usize; 2]) {
    let cluster = Cluster::start(3, &["--cluster-enabled", "no", "--groups", "1", "--park-ms-max", "30000"]);
    let leader = cluster.leader_of("k");
    (cluster, leader, [(leader + 1) % 3, (leader + 2) % 3])
}

fn wait_for_line(node: &Node, line: &str) {
    let info = || node.ask(&["INFO", "everything"]).text();
    eventually(WAIT, || format!("{line} in {}", info()), || info().lines().any(|shown| shown.starts_with(line)));
}

#[test]
#[ignore = "long"]
fn a_pipeline_over_three_leaders_is_answered_in_order_at_every_node() {
    let cluster = Cluster::start(3, &["--cluster-enabled", "no", "--groups", "3", "--park-ms-max", "30000"]);
    for (round, node) in cluster.nodes.iter().enumerate() {
        let mut requests = vec!["SELECT 3".to_owned()];
        let mut expected = vec!["OK".to_owned()];
        for step in 0..1500 {
            let key = step % 50;
            let count = round * 30 + step / 50 + 1;
            requests.extend([format!("INCR k{key}"), format!("GET k{key}")]);
            expected.extend([count.to_string(), count.to_string()]);
            if step % 400 == 0 {
                requests.extend(["PING".to_owned(), format!("GET k{key} extra")]);
                expected.extend(["PONG", "ERR wrong number of arguments for 'get' command"].map(str::to_owned));
            }
        }
        assert_eq!(say(&mut node.connect(), &requests.join(" ; ")), expected.join(" ; "));
        assert_eq!(node.ask(&["GET", "k1"]).text(), "(nil)", "database 0 is another");
    }
}

#[test]
#[ignore = "ci"]
fn ci_each_command_of_a_forwarded_pipeline_is_checked_and_may_block() {
    let (cluster, _, [origin, _]) = start();
    let client = &mut cluster.nodes[origin].connect();
    assert_eq!(say(client, "ACL SETUSER app on >secret ~own:* +@all -del ; AUTH app secret"), "OK ; OK");
    let replies = say(client, "SET own:a 1 ; GET other ; DEL own:a ; INCR own:a ; BLPOP own:b 0.01 ; GET own:a");
    let words: Vec<_> = replies.split(" ; ").filter_map(|reply| reply.split(' ').next()).collect();
    assert_eq!(words, ["OK", "NOPERM", "NOPERM", "2", "(nil)", "2"]);
}

#[test]
#[ignore = "ci"]
fn ci_large_values_pass_in_both_directions_and_reads_see_the_writes_before_them() {
    let (cluster, _, [origin, _]) = start();
    let client = &mut cluster.nodes[origin].connect();
    let value = |letter: &str| letter.repeat(1_500_000);
    let mut requests = Vec::new();
    for letter in ["a", "b", "c"] {
        requests.extend(encode(&["SET", "k", &value(letter)]));
        requests.extend(encode(&["GET", "k"]).repeat(4));
    }
    client.send_raw(&requests).expect("sends");
    for letter in ["a", "b", "c"] {
        assert_eq!(receive(client), "OK");
        (0..4).for_each(|_| assert!(receive(client) == value(letter), "{letter}"));
    }
    assert_eq!(say(client, "HSET h f v"), "1");
    let mut resp3 = cluster.nodes[origin].connect();
    resp3.send_raw(b"HELLO 3\r\nHGETALL h\r\nQUIT\r\n").expect("sends");
    let replies = std::io::read_to_string(resp3.reader()).expect("answers");
    assert!(replies.ends_with("%1\r\n$1\r\nf\r\n$1\r\nv\r\n+OK\r\n"), "{replies}");
}

/// The leader of `b` answers the large read on its own, so the batch needs a second call for `INCR b`. By then the
/// second `LRANGE` was left for the next batch, together with the long reply that the leader of `c` has begun to send.
#[test]
#[ignore = "ci"]
fn ci_a_long_forwarded_reply_is_dropped_with_a_step_that_is_left_for_the_next_batch() {
    let cluster = Cluster::start(3, &[PLAIN, &["--groups", "3"]].concat());
    let tag_led_by = |node: usize| {
        let mut found = None;
        let is_found = || {
            found = (0..30).map(|tag| format!("{{{tag}}}")).find(|tag| cluster.leader_of(tag) == node);
            found.is_some()
        };
        eventually(LONG_WAIT, || format!("node {node} leads a group"), is_found);
        found.expect("it was found")
    };
    let [a, b, c] = [0, 1, 2].map(tag_led_by);
    let client = &mut connect(&cluster.nodes[0]);
    let small = "s".repeat(10_000);
    let large = "l".repeat(600_000);
    let elements = vec!["e".repeat(1000); 1200].join(" ");
    assert_eq!(say(client, &format!("SET {b} {small} ; SET {c} {large} ; RPUSH {a} {elements}")), "OK ; OK ; 1200");

    let pipeline = format!("GET {b} ; INCR {b}n ; INCR {a}n ; LRANGE {a} 0 -1 ; LRANGE {a} 0 -1 ; GET {c}");
    for count in 1..=2 {
        let replies = say(client, &pipeline);
        assert!(replies == format!("{small} ; {count} ; {count} ; {elements} ; {elements} ; {large}"), "{replies:.99}");
    }
}

#[test]
#[ignore = "long"]
fn json_mset_with_more_parts_than_one_round_takes_reaches_all_leaders_in_the_order_of_its_pipeline() {
    let cluster = Cluster::start(3, &[PLAIN, &["--groups", "3"]].concat());
    let client = &mut connect(&cluster.nodes[0]);
    let large = format!("\"{}\"", "l".repeat(1 << 20));
    let triples: String = (0..1200).map(|number| format!(" k{number} $ {number}")).collect();
    let requests = format!("JSON.SET k7 $ 0 ; JSON.MSET large $ {large}{triples} ; JSON.NUMINCRBY k7 . 1 ; DBSIZE");
    assert_eq!(say(client, &requests), "OK ; OK ; 8 ; 1201");
    assert_eq!(say(client, "JSON.MGET k0 k1199 . ; JSON.STRLEN large"), format!("0 1199 ; {}", 1 << 20));
}

#[test]
#[ignore = "ci"]
fn ci_a_wrong_path_in_a_slow_json_mset_holds_no_other_document_back() {
    let cluster = Cluster::start(1, &[PLAIN, &["--groups", "3", "--park-ms-max", "20"]].concat());
    wait_for_reply(&cluster.nodes[0], "FLUSHALL", "OK");
    let client = &mut connect(&cluster.nodes[0]);
    // The wrong path's key slot is 0, so its part is sent first. No other key lies there.
    let keys = (0..).map(|number| format!("k{number}")).filter(|key| KeySlot::of_key(key.as_bytes()).get() > 0);
    let triples: String = keys.take(5000).map(|key| format!(" {key} $ 1")).collect();
    let reply = say(client, &format!("JSON.MSET {{06S}} $.x 1{triples}"));
    assert!(reply.contains("only some of its keys") && reply.contains("at the root"), "{reply}");
    assert_eq!(say(client, "DBSIZE"), "5000");
}

#[test]
#[ignore = "long"]
fn a_json_mset_that_is_given_up_says_whether_any_part_has_happened() {
    let mut cluster =
        Cluster::start(3, &[PLAIN, &["--groups", "3", "--replicas", "1", "--park-ms-max", "300"]].concat());
    let keys: Vec<String> = (0..300).map(|number| format!("k{number}")).collect();
    let triples: String = keys.iter().map(|key| format!(" {key} $ 1")).collect();
    let lost = cluster.leader_of("{06S}");
    let kept: Vec<&String> = keys.iter().filter(|key| cluster.leader_of(key) != lost).collect();
    cluster.nodes[lost].kill();
    let client = &mut connect(&cluster.nodes[(lost + 1) % 3]);
    let is_missed = || say(client, "GET {06S}").starts_with("CLUSTERDOWN");
    eventually(WAIT, || "the node is missed".to_owned(), is_missed);

    for first in ["{06S}", kept[0]] {
        let reply = say(client, &format!("JSON.MSET {first} $ 1{triples}"));
        let has_written = kept.iter().any(|key| say(client, &format!("DEL {key}")) == "1");
        assert!(reply.contains("CLUSTERDOWN"), "{reply}");
        assert_eq!(reply.contains("only some of its keys"), has_written, "{reply}");
        kept.iter().for_each(|key| drop(say(client, &format!("DEL {key}"))));
    }
}

#[test]
#[ignore = "ci"]
fn ci_transactions_and_scripts_run_once_at_the_leader_and_count_at_the_origin() {
    let (cluster, leader, [origin, _]) = start();
    let client = &mut cluster.nodes[origin].connect();
    let replies = say(client, "MULTI ; SET a 1 ; CLIENT SETNAME me ; INCR b ; EXEC ; CLIENT GETNAME");
    assert_eq!(replies, "OK ; QUEUED ; QUEUED ; QUEUED ; OK OK 1 ; me");
    let script = "redis.call('incr', 'b'); return redis.error_reply('MOVED 1 127.0.0.1:1')";
    assert_eq!(client.call(&["EVAL", script, "0"]).expect("answers"), Reply::Error("MOVED 1 127.0.0.1:1".into()));
    assert_eq!(cluster.nodes[leader].ask(&["GET", "b"]).text(), "2", "a script's error is no reason to run it again");
    wait_for_line(&cluster.nodes[origin], "cmdstat_incr:calls=2,");
    let replies = say(client, "CONFIG SET maxmemory 1 ; MULTI ; GET a ; SET c 1 ; EXEC");
    assert!(replies.starts_with("OK ; OK ; QUEUED ; OOM") && replies.contains("EXECABORT"), "{replies}");
}

#[test]
#[ignore = "ci"]
fn ci_a_watch_sees_the_writes_of_all_nodes_and_fails_after_a_failover() {
    let (mut cluster, leader, [origin, other]) = start();
    let client = &mut cluster.nodes[origin].connect();
    let exec = |client: &mut Connection| say(client, "MULTI ; INCR n ; EXEC").replace("OK ; QUEUED ; ", "");
    for (watch, written, expected) in [
        ("WATCH a", "b", "1"),
        ("WATCH a", "a", "(nil)"),
        ("WATCH a ; WATCH b", "a", "(nil)"),
        ("WATCH a ; UNWATCH", "a", "2"),
        ("WATCH a ; UNWATCH ; WATCH b", "a", "3"),
        ("WATCH a ; MULTI ; DISCARD ; WATCH b", "b", "(nil)"),
    ] {
        say(client, watch);
        assert_eq!(cluster.nodes[other].ask(&["SET", written, "x"]).text(), "OK");
        assert_eq!(exec(client), expected, "{watch}, then SET {written}");
    }
    assert_eq!(say(client, "WATCH a"), "OK");
    cluster.nodes[leader].kill();
    let is_served = || cluster.nodes[origin].ask(&["GET", "n"]).text() == "3";
    eventually(WAIT, || "a new leader serves".to_owned(), is_served);
    assert_eq!(say(client, "WATCH b"), "OK");
    assert_eq!([exec(client), exec(client)], ["(nil)", "4"]);
}

#[test]
#[ignore = "ci"]
fn ci_waiters_of_all_nodes_are_served_in_arrival_order_and_nothing_is_taken_for_one_that_left() {
    let (cluster, leader, [origin, other]) = start();
    let block = |node: usize, count: usize| {
        let mut client = cluster.nodes[node].connect();
        let id = say(&mut client, "CLIENT ID");
        client.send(&["BLPOP", "q", "0"]).expect("sends");
        wait_for_line(&cluster.nodes[node], &format!("blocked_clients:{count}"));
        (client, id)
    };
    let (gone, _) = block(other, 1);
    let (mut unblocked, id) = block(origin, 1);
    let mut served = [block(origin, 2).0, block(leader, 1).0, block(other, 2).0];
    wait_for_line(&cluster.nodes[origin], "total_blocking_keys:1");
    drop(gone);
    wait_for_line(&cluster.nodes[other], "blocked_clients:1");
    assert_eq!(cluster.nodes[origin].ask(&["CLIENT", "UNBLOCK", &id]).text(), "1");
    assert_eq!(receive(&mut unblocked), "(nil)");
    assert_eq!(say(&mut unblocked, "BLPOP none 0.05 ; RPUSH q 1 2 3 4"), "(nil) ; 4");
    assert_eq!(served.each_mut().map(receive), ["q 1", "q 2", "q 3"]);
    assert_eq!(say(&mut unblocked, "LRANGE q 0 -1"), "4");
    drop((served, unblocked));
    let metrics = || cluster.nodes[leader].ask_http("/metrics");
    let has_none = || metrics().lines().any(|line| line == "kvorum_remote_sessions 0");
    eventually(WAIT, || format!("remote sessions end with their clients:\n{}", metrics()), has_none);
}

/// Publishes rounds of numbers through one connection, and checks their order at every node. A round has a script for
/// each key, and then a plain PUBLISH.
fn check_order_of_messages(cluster: &Cluster, origin: usize, keys: &[String]) {
    let mut subscribers: Vec<Connection> = cluster.nodes.iter().map(Node::connect).collect();
    subscribers.iter_mut().for_each(|subscriber| assert_eq!(say(subscriber, "SUBSCRIBE c"), "subscribe c 1"));
    // Two followers can be ready before they have a link, and messages without a link are dropped.
    let are_linked = || cluster.nodes.iter().all(|node| node.ask(&["PUBSUB", "NUMSUB", "c"]).text() == "c 3");
    eventually(WAIT, || "every node counts all subscribers".to_owned(), are_linked);
    let script = "redis.call('set',KEYS[1],1)redis.call('publish','c',ARGV[1])";
    let request = |number: usize| match keys.get(number % (keys.len() + 1)) {
        Some(key) => format!("EVAL {script} 1 {key} {number}"),
        None => format!("PUBLISH c {number}"),
    };
    let numbers = 0..100 * (keys.len() + 1);
    say(&mut cluster.nodes[origin].connect(), &numbers.clone().map(request).collect::<Vec<_>>().join(" ; "));
    for subscriber in &mut subscribers {
        numbers.clone().for_each(|number| assert_eq!(receive(subscriber), format!("message c {number}")));
    }
}

#[test]
#[ignore = "long"]
fn a_plain_message_does_not_overtake_one_of_the_same_connections_forwarded_script() {
    let (cluster, _, [origin, _]) = start();
    check_order_of_messages(&cluster, origin, &["k".to_owned()]);
}

#[test]
#[ignore = "long"]
fn the_messages_of_one_connections_scripts_stay_in_order_across_leaders() {
    let cluster = Cluster::start(3, &["--cluster-enabled", "no", "--groups", "3", "--park-ms-max", "30000"]);
    let keys: Vec<String> = (0..7).map(|number| format!("k{number}")).collect();
    check_order_of_messages(&cluster, 0, &keys);
}

#[test]
#[ignore = "long"]
fn a_pipeline_of_pops_beyond_the_output_limit_loses_no_element() {
    let cluster = Cluster::start(3, &["--cluster-enabled", "no", "--client-output-limit", "1mb"]);
    let client = &mut cluster.nodes[(cluster.leader_of("k") + 1) % 3].connect();
    let element = "e".repeat(100_000);
    (1..=30).for_each(|count| assert_eq!(say(client, &format!("RPUSH k {element}")), count.to_string()));
    assert!(say(client, &["LPOP k"; 30].join(" ; ")) == [&element[..]; 30].join(" ; "));
}

/// An EXEC right behind a swap often finds its buckets still busy, so the leader has to be asked twice.
#[test]
#[ignore = "long"]
fn a_watch_outlasts_an_attempt_at_exec_that_has_to_be_repeated() {
    let cluster = Cluster::start(2, &[PLAIN, &["--replicas", "1"]].concat());
    for places in [[0, 1], [1, 0]] {
        let [client, other] = &mut places.map(|place| connect(&cluster.nodes[place]));
        for _ in 0..40 {
            assert_eq!(say(client, "EVAL return(redis.call('get','j')) 0 ; SWAPDB 0 1 ; WATCH k"), "(nil) ; OK ; OK");
            send(other, "MULTI ; SWAPDB 2 3 ; EXEC ; MULTI ; SWAPDB 2 3 ; EXEC");
            assert_eq!(say(client, "MULTI ; EXISTS x ; EXEC"), "OK ; QUEUED ; 0");
            assert_eq!([(); 6].map(|()| next(other)), ["OK", "QUEUED", "OK", "OK", "QUEUED", "OK"]);
        }
        let replies = say(client, "WATCH k ; SET k 1 ; MULTI ; DEL k ; EXEC ; WATCH k ; MULTI ; DEL k ; EXEC");
        assert_eq!(replies, "OK ; OK ; OK ; QUEUED ; (nil) ; OK ; OK ; QUEUED ; 1");
    }
}

#[test]
#[ignore = "ci"]
fn ci_messages_of_commands_and_scripts_keep_their_order_in_transactions_and_pipelines() {
    const WAYS: [&str; 3] =
        ["PUBLISH c #", "EVAL redis.call('publish','c',#) 0", "EVAL redis.call('publish','c',#) 1 k"];
    let cluster = Cluster::start(2, &[PLAIN, &["--replicas", "1"]].concat());
    for node in &cluster.nodes {
        let client = &mut connect(node);
        let listener = &mut subscriber(node, "subscribe", "c");
        for choice in 0..27 {
            let [a, b, c] = [1, 3, 9].map(|place| WAYS[choice / place % 3].replace('#', &place.to_string()));
            for lines in [format!("MULTI ; {a} ; {b} ; {c} ; EXEC"), format!("{a} ; MULTI ; {b} ; EXEC ; {c}")] {
                say(client, &lines);
                assert_eq!([(); 3].map(|()| next(listener)), ["message c 1", "message c 3", "message c 9"], "{lines}");
            }
        }
    }
}
