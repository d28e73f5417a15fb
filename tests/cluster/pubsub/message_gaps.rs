//! With default settings, a subscriber that is still connected has missed no message, and a failover closes none.

use std::time::Duration;

use crate::harness::builds::{Build, start_as, wait_all_ready, wait_for_latest_level};
use crate::harness::flags::PLAIN;
use crate::harness::host::VIOLATION;
use crate::harness::launch::failpoints_of;
use crate::harness::membership::{take_leadership, wait_linked};
use crate::harness::messages::{MessageWitnesses, message_gap_count};
use crate::harness::metrics::metric_at;
use crate::harness::proxies::{start_pair, start_proxy};
use crate::harness::pushes::{EVERYTHING, check, check_closed, next, send, subscriber, tracker};
use crate::harness::queries::{say, wait_for_reply, wait_ready};
use crate::harness::{Cluster, LIMIT, Node, WAIT, eventually, holds_within};

const PUBLISHER_PAUSE: Duration = Duration::from_millis(2);
/// Well below the two seconds after which a silent node loses its links.
const SHORT_PAUSE: Duration = Duration::from_millis(300);

fn start_linked(flags: &[&str]) -> Cluster {
    let cluster = Cluster::start(3, flags);
    wait_linked(&cluster);
    cluster
}

/// Pauses `node` until `other` has dropped its link, and calls `meanwhile` then.
fn stand_still(node: &Node, other: &Node, meanwhile: impl FnOnce()) {
    let count_losses = || other.log().matches("peer disconnected").count();
    let before = count_losses();
    node.signal("STOP");
    eventually(WAIT, || other.log_tail(), || count_losses() > before);
    meanwhile();
    node.signal("CONT");
}

#[test]
#[ignore = "ci"]
fn ci_a_proxy_that_has_stood_still_closes_its_subscribers_and_drops_its_clients_caches() {
    let cluster = Cluster::start(1, &[PLAIN, &["--notify-keyspace-events", "E$"]].concat());
    let server = &cluster.nodes[0];
    let proxy = start_proxy(&cluster, &[]);
    let subscriptions =
        [("subscribe", "news"), ("psubscribe", "ne*"), ("ssubscribe", "news"), ("subscribe", "__keyevent@0__:set")];
    let closed = subscriptions.map(|(command, name)| subscriber(&proxy, command, name));
    let mut at_server = subscriber(server, "subscribe", "news");
    let mut cache = tracker(&proxy, "BCAST");

    stand_still(&proxy, server, || {
        ["PUBLISH news missed", "SPUBLISH news missed", "SET missed 1"].iter().for_each(|line| drop(say(server, line)));
    });
    closed.into_iter().for_each(check_closed);
    assert_eq!(next(&mut cache), EVERYTHING);
    assert_eq!(next(&mut at_server), "message news missed");
    assert!(message_gap_count(proxy.address()) > 0 && message_gap_count(server.address()) == 0);

    assert_eq!(say(&proxy, "GET missed"), "1");
    let mut again = subscriber(&proxy, "subscribe", "again");
    wait_for_reply(server, "PUBSUB NUMSUB again", "again 1");
    assert_eq!(say(server, "PUBLISH again heard"), "1");
    assert_eq!(next(&mut again), "message again heard");
}

#[test]
#[ignore = "ci"]
fn ci_a_message_that_has_waited_at_a_paused_proxy_reaches_the_other_nodes_and_closes_nobody_there() {
    let cluster = Cluster::start(1, PLAIN);
    let server = &cluster.nodes[0];
    let [paused, other] = start_pair(&cluster);
    let mut listeners = [server, &other].map(|node| subscriber(node, "subscribe", "news"));
    let mut publisher = paused.connect();
    check(&mut publisher, "PING", &["PONG"]);
    stand_still(&paused, server, || send(&mut publisher, "PUBLISH news late"));
    next(&mut publisher);
    assert_eq!(listeners.each_mut().map(next), ["message news late"; 2]);
}

#[test]
#[ignore = "long"]
fn a_proxy_notices_the_messages_of_a_proxy_that_has_come_and_gone_during_its_pause() {
    let cluster = Cluster::start(1, PLAIN);
    let proxy = start_proxy(&cluster, &[]);
    let listener = subscriber(&proxy, "subscribe", "news");
    stand_still(&proxy, &cluster.nodes[0], || drop(say(&start_proxy(&cluster, &[]), "PUBLISH news missed")));
    check_closed(listener);
}

#[test]
#[ignore = "ci"]
fn ci_a_server_in_cluster_mode_that_has_stood_still_closes_its_subscribers_and_the_others_do_not() {
    let cluster = start_linked(&["--groups", "1"]);
    let leader = cluster.leader_of("news");
    let [leader, paused, other] = [0, 1, 2].map(|step| &cluster.nodes[(leader + step) % 3]);
    let [closed, mut kept] = [paused, other].map(|node| {
        let mut sharded = node.connect();
        check(&mut sharded, "READONLY ; SSUBSCRIBE news", &["OK", "ssubscribe news 1"]);
        [subscriber(node, "subscribe", "news"), sharded]
    });
    stand_still(paused, leader, || {
        check(&mut leader.connect(), "PUBLISH news 1 ; SPUBLISH news 2", &["0", "0"]);
    });
    closed.into_iter().for_each(check_closed);
    wait_linked(&cluster);
    assert_eq!(say(paused, "PUBLISH news 3"), "0");
    assert_eq!(kept.each_mut().map(next), ["message news 1", "smessage news 2"]);
    assert_eq!(next(&mut kept[0]), "message news 3");
}

#[test]
#[ignore = "long"]
fn a_message_that_a_full_queue_drops_closes_the_subscribers_without_any_later_message() {
    let mut cluster = Cluster::prepare(3, PLAIN);
    for node in &mut cluster.nodes {
        std::fs::create_dir(failpoints_of(node)).unwrap();
        node.set_environment("_KVORUM_HALTS", &failpoints_of(node).display().to_string());
        node.start();
    }
    cluster.wait_ready();
    wait_linked(&cluster);
    let receiver = &cluster.nodes[0];
    let publisher = &mut cluster.nodes[1].connect();
    let listener = subscriber(receiver, "subscribe", "news");
    let halt = failpoints_of(receiver).join("messages");
    std::fs::write(&halt, "").unwrap();
    eventually(WAIT, || "delivery is held".to_owned(), || halt.with_extension("reached").exists());
    // The queue takes 128 MiB, so only the last message is dropped.
    publisher.set_timeout(WAIT);
    let count_dropped = || metric_at(receiver.address(), "kvorum_pubsub_messages_dropped_total");
    let dropped_before = count_dropped();
    for (channel, mib) in [("other", 50), ("other", 50), ("news", 30)] {
        publisher.call(&["PUBLISH", channel, &"m".repeat(mib << 20)]).unwrap();
    }
    eventually(LIMIT, || "a message is dropped".to_owned(), || count_dropped() > dropped_before);
    std::fs::remove_file(&halt).unwrap();
    check_closed(listener);
    assert!(receiver.log().contains("some have not arrived"), "{}", receiver.log_tail());
}

#[test]
#[ignore = "ci"]
fn ci_a_message_that_another_nodes_patterns_take_too_long_to_match_is_a_gap_there() {
    let cluster = Cluster::start(1, PLAIN);
    let server = &cluster.nodes[0];
    let proxy = start_proxy(&cluster, &[]);
    let channel = "a".repeat(64 << 10);
    let _costly = subscriber(&proxy, "psubscribe", &format!("*{}b", &channel[..1000]));
    let listener = subscriber(&proxy, "subscribe", &channel);
    say(server, &format!("PUBLISH {channel} m"));
    check_closed(listener);
}

#[test]
#[ignore = "ci"]
fn ci_a_publisher_gets_its_reply_only_when_the_subscribers_node_has_the_message() {
    let cluster = Cluster::start(1, PLAIN);
    let server = &cluster.nodes[0];
    let [paused, other] = start_pair(&cluster);
    let mut listener = subscriber(&paused, "subscribe", "news");
    let script = "EVAL return(redis.call('publish','news','m')) 1 k";
    for (node, line) in [(server, "PUBLISH news m"), (server, script), (&other, "PUBLISH news m"), (&other, script)] {
        let mut publisher = node.connect();
        // A node waits only for the peers that have answered its first tally.
        let waits = || {
            paused.signal("STOP");
            paused.wait_stopped();
            check(&mut publisher, "PUBLISH unheard m", &["0"]);
            send(&mut publisher, line);
            let has_reply = holds_within(SHORT_PAUSE, || publisher.is_readable());
            paused.signal("CONT");
            assert_eq!([next(&mut publisher), next(&mut listener)], ["1", "message news m"]);
            !has_reply
        };
        eventually(WAIT, || format!("{line} waits at port {}", node.port), waits);
    }
}

#[test]
#[ignore = "ci"]
fn ci_the_shard_messages_that_a_server_is_spared_are_no_gap() {
    let cluster = start_linked(&["--replicas", "1"]);
    let mut listeners: Vec<_> = cluster.nodes.iter().map(|node| subscriber(node, "subscribe", "news")).collect();
    let owner = &cluster.nodes[cluster.leader_of("shard")];
    check(&mut owner.connect(), "SPUBLISH shard 1 ; PUBLISH news 2 ; SPUBLISH shard 3", &["0", "1", "0"]);
    check(&mut owner.connect(), "SPUBLISH shard 4 ; PUBLISH news 5", &["0", "1"]);
    for listener in &mut listeners {
        assert_eq!([next(listener), next(listener)], ["message news 2", "message news 5"]);
    }
}

/// The survivor cannot tell that end from a firewall that rejects connections, behind which subscribers may live.
#[test]
#[ignore = "long"]
fn the_survivor_of_two_servers_answers_no_publisher_until_the_other_is_back_and_keeps_its_subscribers() {
    let mut cluster = Cluster::start(2, &[]);
    wait_linked(&cluster);
    let mut listener = subscriber(&cluster.nodes[0], "subscribe", "news");
    cluster.nodes[1].kill();
    assert!(cluster.nodes[0].connect().call(&["PUBLISH", "news", "unconfirmed"]).is_err());
    assert_eq!(next(&mut listener), "message news unconfirmed");
    cluster.nodes[1].start();
    wait_linked(&cluster);
    assert_eq!(say(&cluster.nodes[0], "PUBLISH news m"), "1");
    assert_eq!(next(&mut listener), "message news m");
}

/// Each process in turn is killed or stopped while its clients publish, and while it leads all groups if it can.
fn check_deaths_and_restarts(flags: &[&str]) {
    let mut cluster = start_linked(flags);
    let mut proxies = start_pair(&cluster);
    let addresses: Vec<_> = cluster.nodes.iter().chain(&proxies).map(Node::address).collect();
    let mut witnesses = MessageWitnesses::start(&addresses, PUBLISHER_PAUSE);
    for end in [Node::kill, |node: &mut Node| assert_eq!(node.stop(), Some(0))] {
        for number in 0..4 {
            witnesses.wait_for_all();
            let node = if number < 3 { &mut cluster.nodes[number] } else { &mut proxies[0] };
            if number < 3 {
                take_leadership(node);
            }
            end(node);
            node.start();
            wait_ready(node);
            let address = node.address();
            wait_linked(&cluster);
            witnesses.wait_for_all();
            let others: Vec<_> = witnesses.take_closed().into_iter().filter(|closed| *closed != address).collect();
            assert_eq!(others, [], "{VIOLATION}the restart of {address} has closed subscribers elsewhere");
        }
    }
    witnesses.check();
}

#[test]
#[ignore = "long"]
fn in_plain_mode_the_death_of_a_node_loses_no_message_and_closes_no_other_subscriber() {
    check_deaths_and_restarts(PLAIN);
}

#[test]
#[ignore = "long"]
fn in_cluster_mode_the_death_of_a_node_loses_no_message_and_closes_no_other_subscriber() {
    check_deaths_and_restarts(&["--groups", "3"]);
}

#[test]
#[ignore = "long"]
fn a_subscriber_lives_through_the_upgrade_of_the_other_nodes_and_is_then_closed_by_a_gap() {
    let mut cluster = Cluster::prepare(3, PLAIN);
    cluster.nodes.iter_mut().for_each(|node| start_as(node, Build::Release08));
    let mut listener = None;
    for number in 0..3 {
        wait_all_ready(&cluster);
        cluster.nodes[number].stop();
        start_as(&mut cluster.nodes[number], Build::Current);
        wait_all_ready(&cluster);
        wait_linked(&cluster);
        if number == 2 {
            wait_for_latest_level(&cluster);
        }
        let listener = listener.get_or_insert_with(|| subscriber(&cluster.nodes[0], "subscribe", "news"));
        for node in &cluster.nodes {
            say(node, &format!("PUBLISH news {}", node.port));
            assert_eq!(next(listener), format!("message news {}", node.port));
        }
    }
    stand_still(&cluster.nodes[0], &cluster.nodes[1], || ());
    check_closed(listener.unwrap());
}
