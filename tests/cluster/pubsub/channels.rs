//! Publish/subscribe on real nodes: both protocols, order, limits, and leaders and slots that move.

use std::io::Read;

use crate::harness::flags::PLAIN;
use crate::harness::membership::wait_linked;
use crate::harness::moves::{place, start_move};
use crate::harness::pushes::{check, next, send, subscriber};
use crate::harness::queries::{say, wait_for_info};
use crate::harness::{Cluster, Connection, Node, Reply, WAIT, eventually};

fn connect_resp3(node: &Node) -> Connection {
    let mut connection = node.connect();
    send(&mut connection, "HELLO 3");
    assert!(next(&mut connection).contains("proto 3"));
    connection
}

fn start_linked(flags: &[&str]) -> Cluster {
    let cluster = Cluster::start(3, flags);
    wait_linked(&cluster);
    cluster
}

/// Publishes at whichever node leads the shard channel's group.
fn publish_to_shard(cluster: &Cluster, channel: &str, message: &str) {
    let reply = cluster.client().call(&["SPUBLISH", channel, message]).expect("answers");
    assert!(matches!(reply, Reply::Integer(_)), "{reply:?}");
}

#[test]
fn a_resp2_subscriber_runs_only_a_few_commands_until_it_unsubscribes_or_resets() {
    let cluster = Cluster::start(1, &[]);
    let node = &cluster.nodes[0];
    let refusal = "ERR Can't execute 'get': only (P|S)SUBSCRIBE / (P|S)UNSUBSCRIBE / PING / QUIT / RESET are allowed in this context";
    let client = &mut node.connect();
    check(
        client,
        "SUBSCRIBE a b a ; PSUBSCRIBE a*",
        &["subscribe a 1", "subscribe b 2", "subscribe a 2", "psubscribe a* 3"],
    );
    check(client, "SSUBSCRIBE a ; GET k ; PING ; PING x", &["ssubscribe a 1", refusal, "pong ", "pong x"]);
    assert_eq!([say(node, "PUBLISH a 1"), say(node, "SPUBLISH a 2"), say(node, "PUBLISH c 3")], ["2", "1", "0"]);
    check(client, "PING", &["message a 1", "pmessage a* a 1", "smessage a 2", "pong "]);
    for (line, expected) in [
        ("PUBSUB CHANNELS", "a b"),
        ("PUBSUB CHANNELS [b-z]", "b"),
        ("PUBSUB NUMSUB a c", "a 1 c 0"),
        ("PUBSUB NUMPAT", "1"),
        ("PUBSUB SHARDCHANNELS", "a"),
        ("PUBSUB SHARDNUMSUB a b", "a 1 b 0"),
    ] {
        assert_eq!(say(node, line), expected, "{line}");
    }
    assert!(say(node, "CLIENT LIST TYPE pubsub").contains(" flags=P db=0 sub=2 psub=1 ssub=1 "));
    assert!(!say(node, "CLIENT LIST TYPE normal").contains("flags=P"));
    check(client, "UNSUBSCRIBE ; UNSUBSCRIBE", &["unsubscribe a 2", "unsubscribe b 1", "unsubscribe (nil) 1"]);
    check(client, "PUNSUBSCRIBE a* ; SUNSUBSCRIBE ; GET k", &["punsubscribe a* 0", "sunsubscribe a 0", "(nil)"]);
    check(client, "CLIENT REPLY OFF ; SUBSCRIBE a ; PING ; RESET ; PING", &["subscribe a 1", "RESET", "PONG"]);
    assert_eq!(say(node, "PUBLISH a 4"), "0");
}

#[test]
fn subscribers_outlive_the_idle_timeout_and_end_with_their_connection() {
    let cluster = Cluster::start(1, &["--timeout", "1"]);
    let node = &cluster.nodes[0];
    let mut kept = subscriber(node, "subscribe", "a");
    let gone = subscriber(node, "psubscribe", "*");
    let idle = node.connect();
    eventually(WAIT, || "the idle client is closed".to_owned(), || idle.is_closed());
    wait_for_info(node, "pubsub_clients:2");
    drop(gone);
    wait_for_info(node, "pubsub_patterns:0");
    assert_eq!((say(node, "PUBLISH a m"), next(&mut kept)), ("1".into(), "message a m".into()));
    assert_eq!(say(node, "CLIENT KILL TYPE pubsub"), "1");
    wait_for_info(node, "pubsub_channels:0");
}

#[test]
fn a_resp3_subscriber_gets_pushes_between_replies_and_while_it_waits() {
    let cluster = Cluster::start(1, &[]);
    let node = &cluster.nodes[0];
    let client = &mut connect_resp3(node);
    check(
        client,
        "SUBSCRIBE a ; SET k v ; PUBLISH a own ; GET k",
        &[">subscribe a 1", "OK", "1", ">message a own", "v"],
    );
    for (wait, end, reply) in [("BLPOP q 0", "RPUSH q job", "q job"), ("WAIT 1 0", "CLIENT UNBLOCK {id}", "0")] {
        let id = client.call(&["CLIENT", "ID"]).unwrap().text();
        send(client, wait);
        wait_for_info(node, "blocked_clients:1");
        assert_eq!((say(node, "PUBLISH a m"), next(client)), ("1".into(), ">message a m".into()), "{wait}");
        assert_eq!((say(node, &end.replace("{id}", &id)), next(client)), ("1".into(), reply.into()));
    }
}

#[test]
#[ignore = "ci"]
fn ci_a_stream_of_messages_never_lands_inside_a_reply_or_outside_a_subscription() {
    let cluster = Cluster::start(1, &[]);
    let node = &cluster.nodes[0];
    let value = "v".repeat(600_000);
    assert_eq!(node.ask(&["SET", "k", &value]).text(), "OK");
    std::thread::scope(|scope| {
        let reader = scope.spawn(|| {
            let mut resp2 = node.connect();
            let mut resp3 = connect_resp3(node);
            check(&mut resp3, "SUBSCRIBE a", &[">subscribe a 1"]);
            let skip_messages = |client: &mut Connection| loop {
                let reply = next(client);
                if reply.trim_start_matches('>') != "message a m" {
                    return reply;
                }
            };
            for _ in 0..50 {
                check(&mut resp2, "SUBSCRIBE a", &["subscribe a 1", "message a m"]);
                send(&mut resp2, "UNSUBSCRIBE");
                assert_eq!(skip_messages(&mut resp2), "unsubscribe a 0");
                check(&mut resp2, "PING", &["PONG"]);
                send(&mut resp3, "GET k ; GET k");
                assert!(skip_messages(&mut resp3) == value && skip_messages(&mut resp3) == value);
            }
        });
        let mut publisher = node.connect();
        while !reader.is_finished() {
            send(&mut publisher, &["PUBLISH a m"; 20].join(" ; "));
            (0..20).for_each(|_| drop(next(&mut publisher)));
        }
    });
}

#[test]
fn a_subscriber_that_does_not_read_is_closed_by_the_hard_or_the_soft_limit() {
    let cluster = Cluster::start(1, &[]);
    let node = &cluster.nodes[0];
    let message = "m".repeat(100_000);
    for (limit, closed) in [("pubsub 1mb 0 0", 1), ("pubsub 0 1mb 0", 2)] {
        assert_eq!(node.ask(&["CONFIG", "SET", "client-output-buffer-limit", limit]).text(), "OK");
        wait_for_info(node, "pubsub_clients:0");
        let [mut slow, mut fast] = [(); 2].map(|()| subscriber(node, "subscribe", "a"));
        let mut publisher = node.connect();
        let is_alone = (0..500).any(|_| {
            let count = publisher.call(&["PUBLISH", "a", &message]).unwrap().text();
            assert!(next(&mut fast).ends_with(&message));
            count == "1"
        });
        assert!(is_alone, "{limit}");
        slow.reader().read_to_end(&mut Vec::new()).expect("the connection ends");
        wait_for_info(node, &format!("client_output_buffer_limit_disconnections:{closed}"));
    }
}

#[test]
#[ignore = "ci"]
fn ci_a_request_beyond_a_limit_is_refused_and_changes_nothing() {
    let cluster = Cluster::start(1, &[]);
    let node = &cluster.nodes[0];
    let client = &mut node.connect();
    let long = "a".repeat(64 << 10);
    let too_long = "ERR channel name or pattern exceeds 65536 bytes";
    check(client, &format!("SUBSCRIBE b {long}a ; PUBLISH {long}a m ; PING"), &[too_long, too_long, "PONG"]);
    for (command, count, error) in [
        ("SUBSCRIBE", 250_001, "ERR too many subscriptions: a connection may have 250000"),
        ("PSUBSCRIBE", 65_537, "ERR too many patterns: a node may have 65536"),
    ] {
        let names: Vec<String> = (0..count).map(|number| number.to_string()).collect();
        check(client, &format!("{command} {} ; PING", names.join(" ")), &[error, "PONG"]);
    }
    let _costly = subscriber(node, "psubscribe", &format!("*{}b", &long[..1000]));
    let mut direct = subscriber(node, "subscribe", &long);
    let error = "ERR message not published: matching the channel against this node's patterns takes too long";
    check(client, &format!("PUBLISH {long} m ; PUBLISH short m"), &[error, "0"]);
    check(&mut direct, "PING", &["pong "]);
}

#[test]
#[ignore = "long"]
fn messages_reach_all_nodes_in_each_publishers_order() {
    const COUNT: usize = 2000;
    let cluster = start_linked(&[]);
    let mut subscribers: Vec<_> = cluster.nodes.iter().map(|node| subscriber(node, "psubscribe", "from-*")).collect();
    // Some are larger than a frame between nodes.
    let message = |number: usize| format!("{number}{}", "x".repeat(if number % 500 == 7 { 300_000 } else { 0 }));
    std::thread::scope(|scope| {
        for (index, node) in cluster.nodes.iter().enumerate() {
            let lines: Vec<String> =
                (0..COUNT).map(|number| format!("PUBLISH from-{index} {}", message(number))).collect();
            scope.spawn(move || check(&mut node.connect(), &lines.join(" ; "), &["1"; COUNT]));
        }
    });
    for subscriber in &mut subscribers {
        let mut expected = [0; 3];
        for _ in 0..3 * COUNT {
            let push = subscriber.receive().unwrap();
            let publisher: usize = push.items()[2].text()["from-".len()..].parse().unwrap();
            assert!(push.items()[3].text() == message(expected[publisher]), "{expected:?}");
            expected[publisher] += 1;
        }
        check(subscriber, "PING", &["pong "]);
    }
}

#[test]
#[ignore = "ci"]
fn ci_a_message_behind_a_write_waits_for_its_commit() {
    // In cluster mode, PUBLISH would wait for the paused followers too.
    let cluster = start_linked(PLAIN);
    let leader = cluster.leader_of("k");
    let node = &cluster.nodes[leader];
    let mut listener = subscriber(node, "subscribe", "a");
    let mut writer = node.connect();
    let followers = || cluster.nodes.iter().filter(|other| other.port != node.port);
    followers().for_each(|follower| follower.signal("STOP"));
    followers().for_each(Node::wait_stopped);
    send(&mut writer, "PUBLISH a before ; SET k v ; PUBLISH a behind");
    assert_eq!(next(&mut listener), "message a before");
    assert_eq!((say(node, "PUBLISH a other"), next(&mut listener)), ("1".into(), "message a other".into()));
    followers().for_each(|follower| follower.signal("CONT"));
    assert_eq!(next(&mut writer), "1");
    // If the pause has cost the leadership, the write's outcome is unknown and the connection is closed.
    if writer.receive().is_ok() {
        assert_eq!(next(&mut listener), "message a behind");
    }
}

#[test]
#[ignore = "long"]
fn messages_flow_while_a_node_is_dead_and_reach_it_when_it_is_back() {
    let mut cluster = start_linked(&[]);
    let mut listener = subscriber(&cluster.nodes[1], "subscribe", "a");
    cluster.nodes[2].kill();
    assert_eq!((say(&cluster.nodes[0], "PUBLISH a 1"), next(&mut listener)), ("0".into(), "message a 1".into()));
    cluster.nodes[2].start();
    wait_linked(&cluster);
    let mut returned = subscriber(&cluster.nodes[2], "subscribe", "a");
    assert_eq!(say(&cluster.nodes[0], "PUBLISH a 2"), "0");
    assert_eq!([next(&mut listener), next(&mut returned)], ["message a 2"; 2]);
}

#[test]
#[ignore = "long"]
fn shard_channels_are_routed_by_slot_and_survive_a_hand_over() {
    let cluster = start_linked(&[]);
    let leader = cluster.leader_of("news");
    let follower = &cluster.nodes[(leader + 1) % 3];
    let moved = say(follower, "GET news");
    assert!(moved.starts_with("MOVED "), "{moved}");
    let mut at_follower = follower.connect();
    let cross_slot = "CROSSSLOT Keys in request don't hash to the same slot";
    check(&mut at_follower, "SPUBLISH news m ; SSUBSCRIBE news ; SSUBSCRIBE a b", &[&moved, &moved, cross_slot]);
    check(&mut at_follower, "READONLY ; SSUBSCRIBE news", &["OK", "ssubscribe news 1"]);
    let mut at_leader = subscriber(&cluster.nodes[leader], "ssubscribe", "news");
    publish_to_shard(&cluster, "news", "1");
    assert_eq!([next(&mut at_leader), next(&mut at_follower)], ["smessage news 1"; 2]);
    assert_eq!(say(follower, "CLUSTER FAILOVER"), "OK");
    eventually(WAIT, || "another node leads".to_owned(), || cluster.leader_of("news") != leader);
    publish_to_shard(&cluster, "news", "2");
    assert_eq!([next(&mut at_leader), next(&mut at_follower)], ["smessage news 2"; 2]);
    check(&mut at_leader, "SUNSUBSCRIBE news", &["sunsubscribe news 0"]);
}

#[test]
#[ignore = "ci"]
fn ci_a_shard_subscription_ends_when_its_slot_leaves_the_node() {
    let cluster = start_linked(&["--replicas", "1"]);
    let owner = cluster.leader_of("news");
    let elsewhere = (0..).map(|number| format!("key{number}")).find(|key| cluster.leader_of(key) != owner).unwrap();
    let mut listener = subscriber(&cluster.nodes[owner], "ssubscribe", "news");
    check(&mut listener, "SUBSCRIBE news", &["subscribe news 1"]);
    let (slot, _) = place(&cluster, 0, "news").unwrap();
    let (_, group) = place(&cluster, 0, &elsewhere).unwrap();
    start_move(&cluster, &slot, &group);
    listener.set_timeout(WAIT);
    assert_eq!(next(&mut listener), "sunsubscribe news 0");
    let mut again = subscriber(&cluster.nodes[cluster.leader_of("news")], "ssubscribe", "news");
    publish_to_shard(&cluster, "news", "1");
    assert_eq!(next(&mut again), "smessage news 1");
    assert_eq!(say(&cluster.nodes[owner], "PUBLISH news 2"), "1");
    assert_eq!(next(&mut listener), "message news 2");
}
