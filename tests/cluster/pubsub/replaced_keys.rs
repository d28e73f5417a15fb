//! Keys that a copy or a reset replaces have no events, so the subscribers to keyspace events have a gap.

use std::time::Duration;

use crate::harness::copies::{await_copy, follow};
use crate::harness::flags::PLAIN;
use crate::harness::key_events::gap_count;
use crate::harness::membership::wait_linked;
use crate::harness::oracle::Oracle;
use crate::harness::proxies::start_proxy;
use crate::harness::pushes::{check, check_closed, next, subscriber};
use crate::harness::queries::{say, wait_for_reply};
use crate::harness::relay::Relay;
use crate::harness::standby::{FORGETFUL, ONE_COPY, catch_up, start_standby, url_of, wait_for_trouble, write_mib};
use crate::harness::{Cluster, copies};

const EVENTS: &[&str] = &["--notify-keyspace-events", "K$"];
const CHANNEL: &str = "__keyspace@0__:k";
const HEARD: &str = "message __keyspace@0__:k set";

fn check_new_copy(mode: &[&str]) {
    let source = Cluster::start(1, FORGETFUL);
    let writer = &source.nodes[0];
    let relay = Relay::start(writer, Duration::ZERO);
    let standby = start_standby(1, &url_of([relay.address]), &[mode, EVENTS].concat());
    let nodes = [&standby.nodes[0], &start_proxy(&standby, &[])];
    let mut listeners = nodes.map(|node| subscriber(node, "subscribe", CHANNEL));
    let mut bystander = subscriber(nodes[1], "subscribe", "news");
    assert_eq!(say(writer, "SET k heard"), "OK");
    assert_eq!(listeners.each_mut().map(next), [HEARD; 2]);

    relay.cut();
    wait_for_trouble(nodes[0], "cannot reach");
    assert_eq!(say(writer, "SET k copied"), "OK");
    (0..8).for_each(|_| write_mib(writer, 0..1));
    relay.lead_to(writer);
    assert_eq!(catch_up(nodes[0]), 2 * ONE_COPY);
    listeners.into_iter().for_each(check_closed);
    assert!(nodes.iter().all(|node| gap_count(node.address()) > 0));
    check(&mut bystander, "PING", &["pong "]);

    let mut listeners = nodes.map(|node| subscriber(node, "subscribe", CHANNEL));
    assert_eq!(say(writer, "SET k again"), "OK");
    assert_eq!(listeners.each_mut().map(next), [HEARD; 2]);
}

#[test]
#[ignore = "ci"]
fn ci_a_new_copy_of_a_standby_in_plain_mode_is_a_gap() {
    check_new_copy(PLAIN);
}

#[test]
#[ignore = "long"]
fn a_new_copy_of_a_standby_in_cluster_mode_is_a_gap() {
    check_new_copy(&[]);
}

#[test]
#[ignore = "ci"]
fn ci_a_new_snapshot_of_a_followed_redis_is_a_gap_for_events_and_messages_but_a_reconnection_is_not() {
    let start = || Oracle::start_known("redis-server-7.4", &["--repl-diskless-sync-delay", "0"]);
    let Some(source) = start() else { return };
    let cluster = Cluster::start(1, &[PLAIN, EVENTS].concat());
    let node = &cluster.nodes[0];
    let redis = &mut source.connect();
    follow(node, source.port());
    await_copy(node, redis);
    let mut listeners = [CHANNEL, "news"].map(|channel| subscriber(node, "subscribe", channel));
    copies::say(redis, "CLIENT KILL TYPE replica;SET k heard;PUBLISH news heard");
    await_copy(node, redis);
    assert_eq!(listeners.each_mut().map(next), [HEARD, "message news heard"]);

    node.signal("STOP");
    node.wait_stopped();
    copies::say(redis, "CONFIG SET repl-backlog-size 16384;CLIENT KILL TYPE replica;DEL k;PUBLISH news missed");
    (0..20).for_each(|_| drop(redis.call(&["SET", "filler", &"f".repeat(100_000)])));
    node.signal("CONT");
    await_copy(node, redis);
    assert_eq!(copies::field(&copies::say(redis, "INFO stats"), "sync_full"), "2");
    listeners.into_iter().for_each(check_closed);
}

#[test]
#[ignore = "long"]
fn the_reset_of_a_group_is_a_gap_at_the_other_servers_in_cluster_mode() {
    let mut cluster =
        Cluster::start(3, &[EVENTS, &["--storage", "memory", "--replicas", "1", "--groups", "3"]].concat());
    wait_linked(&cluster);
    let owner = cluster.leader_of("k");
    assert_eq!(say(&cluster.nodes[owner], "SET k lost"), "OK");
    let listener = subscriber(&cluster.nodes[(owner + 1) % 3], "subscribe", CHANNEL);
    cluster.nodes[owner].kill();
    cluster.nodes[owner].start();
    wait_for_reply(&start_proxy(&cluster, &[]), "EXISTS k", "0");
    check_closed(listener);
}
