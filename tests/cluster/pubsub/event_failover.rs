//! Keyspace notifications at proxies and at servers in plain mode, while leaders, slots and settings change.

use std::process::Command;
use std::time::Duration;

use crate::harness::flags::{PLAIN, REPLICAS_FOR_MANY_MOVES};
use crate::harness::host::VIOLATION;
use crate::harness::key_events::{ALL_EVENTS, Listener, Order, WitnessWriters, assert_no_gap, gap_count};
use crate::harness::length::ByLength;
use crate::harness::membership::{group_count, operate, take_leadership, wait_even, wait_linked};
use crate::harness::moves::{place, start_move, wait_moved};
use crate::harness::proxies::start_proxy;
use crate::harness::pushes::{check, check_closed, next, subscriber};
use crate::harness::queries::{say, wait_for_reply};
use crate::harness::requests::connect;
use crate::harness::{Cluster, Connection, Node, WAIT, eventually, holds_within};

const FAULT_COUNT: usize = 20;
/// The writes that must succeed during a fault, and again after it.
const WRITE_COUNT: usize = 200;
const WRITER_PAUSE: Duration = Duration::from_millis(20);
/// Outlasts the five seconds after which a node gives up missing events.
const GAP_WAIT: Duration = Duration::from_secs(7);
/// A leader takes the writes that arrive for this long, which is less than its lease.
const UNCOMMITTED_TIME: Duration = Duration::from_millis(300);
/// Longer than a subscription waits for a silent peer, and shorter than a link outlasts silence.
const LAG: Duration = Duration::from_millis(1200);
/// A node begins to store a changed topology within half of this time.
const NODE_FILE_DELAY: Duration = Duration::from_secs(1);
const SET_CHANNEL: &str = "__keyevent@0__:set";

#[derive(Debug, Clone, Copy)]
enum Fault {
    Kill,
    Pause,
    SlotMove,
}

/// Servers in plain mode that publish all events, and a proxy.
fn start_plain(count: usize, flags: &[&str]) -> (Cluster, Node) {
    let cluster = Cluster::start(count, &[PLAIN, &["--notify-keyspace-events", ALL_EVENTS], flags].concat());
    wait_linked(&cluster);
    let proxy = start_proxy(&cluster, &[]);
    (cluster, proxy)
}

fn set_gaps(node: &Node, value: &str) {
    wait_for_reply(node, &format!("CONFIG SET notify-keyspace-gaps {value}"), "OK");
}

fn stems() -> Vec<String> {
    (0..6).map(|number| format!("{{stem{number}}}")).collect()
}

/// The first server has a subscriber, so the faults spare it. The others take turns as the victim, which
/// leads every group in two rounds of three.
fn check_twenty_faults(group_count: usize, faults: &[Fault]) {
    let (mut cluster, proxy) = start_plain(3, &["--groups", &group_count.to_string()]);
    let addresses = [proxy.address(), cluster.nodes[0].address()];
    let stems = stems();
    let listeners = addresses.map(Listener::start);
    let mut writers = WitnessWriters::start(&addresses, &stems, WRITER_PAUSE);
    for (number, fault) in faults.iter().cycle().take(FAULT_COUNT).enumerate() {
        let round = number / faults.len();
        let victim = 1 + round % 2;
        let other = 2 - round % 2;
        let leader = if round % 3 == 2 { other } else { victim };
        println!("fault {number}: {fault:?}, with node {victim} as the victim and node {leader} as the leader");
        take_leadership(&cluster.nodes[leader]);
        writers.wait_for_writes(WRITE_COUNT);
        match fault {
            Fault::Kill => {
                cluster.nodes[victim].kill();
                writers.wait_for_writes(WRITE_COUNT);
                cluster.nodes[victim].start();
            }
            Fault::Pause => {
                cluster.nodes[victim].signal("STOP");
                writers.wait_for_writes(WRITE_COUNT);
                cluster.nodes[victim].signal("CONT");
            }
            Fault::SlotMove => {
                let stem = &stems[round % stems.len()];
                let (slot, group) = place(&cluster, 0, stem).expect("the node answers");
                let target = (group.parse::<usize>().expect("a group's number") % group_count + 1).to_string();
                start_move(&cluster, &slot, &target);
                wait_moved(&cluster, &[stem], &target);
            }
        }
        wait_linked(&cluster);
        writers.wait_for_writes(WRITE_COUNT);
        listeners.iter().for_each(assert_no_gap);
    }
    writers.check(&listeners, Order::Kept);
    listeners.iter().for_each(assert_no_gap);
    println!("each subscriber has heard {} events", listeners[0].event_count());
}

#[test]
#[ignore = "long"]
fn twenty_faults_of_one_group_lose_and_repeat_no_event() {
    check_twenty_faults(1, &[Fault::Kill, Fault::Pause]);
}

#[test]
#[ignore = "long"]
fn twenty_faults_of_three_groups_lose_and_repeat_no_event() {
    check_twenty_faults(3, &[Fault::Kill, Fault::SlotMove, Fault::Pause]);
}

#[test]
#[ignore = "ci"]
fn ci_a_proxy_hears_the_writes_that_the_successor_of_a_killed_leader_commits() {
    let (mut cluster, proxy) = start_plain(3, &["--groups", "1"]);
    let listeners = [Listener::start(proxy.address())];
    let stems = stems();
    let mut writers = WitnessWriters::start(&[proxy.address()], &stems, Duration::ZERO);
    writers.wait_for_writes(WRITE_COUNT);
    let leader = cluster.leader_of(&stems[0]);
    let followers = [(leader + 1) % 3, (leader + 2) % 3];

    // The leader's last entries wait in the followers' sockets, so the leader never applies them. No reply shows when
    // they have been sent.
    followers.iter().for_each(|follower| cluster.nodes[*follower].signal("STOP"));
    std::thread::sleep(UNCOMMITTED_TIME);
    cluster.nodes[leader].kill();
    followers.iter().for_each(|follower| cluster.nodes[*follower].signal("CONT"));

    writers.wait_for_writes(WRITE_COUNT);
    writers.check(&listeners, Order::Kept);
    assert!(listeners[0].is_open(), "{VIOLATION}the proxy has closed its subscriber");
}

#[test]
#[ignore = "long"]
fn the_death_of_a_server_is_no_gap_while_the_others_wait_for_their_node_files() {
    let (mut cluster, proxy) = start_plain(3, &["--groups", "1"]);
    let listeners = [proxy.address(), cluster.nodes[0].address()].map(Listener::start);
    for node in [&cluster.nodes[0], &cluster.nodes[2]] {
        // A named pipe makes the next write of the node file hang. This fails during a write.
        let make_pipe = || Command::new("mkfifo").arg(node.directory.join("node.kvn.new")).status().unwrap().success();
        eventually(WAIT, || "the pipe is made".to_owned(), make_pipe);
    }
    // A new proxy changes the topology. No reply shows when the writes have begun.
    let _other_proxy = start_proxy(&cluster, &[]);
    std::thread::sleep(NODE_FILE_DELAY);
    cluster.nodes[1].kill();

    holds_within(2 * GAP_WAIT, || !listeners.iter().all(Listener::is_open));
    listeners.iter().for_each(assert_no_gap);
}

/// Pauses the proxy until the server has stopped reporting to it, and sets the key `missed` meanwhile.
fn cause_gap(server: &Node, proxy: &Node) {
    let count_subscribers = format!("PUBSUB NUMSUB {SET_CHANNEL}");
    assert_eq!(say(server, &count_subscribers), format!("{SET_CHANNEL} 1"));
    proxy.signal("STOP");
    wait_for_reply(server, &count_subscribers, &format!("{SET_CHANNEL} 0"));
    assert_eq!(say(server, "SET missed 1"), "OK");
    proxy.signal("CONT");
    wait_for_reply(server, &count_subscribers, &format!("{SET_CHANNEL} 1"));
}

fn patient_subscriber(node: &Node, command: &str, name: &str) -> Connection {
    let connection = subscriber(node, command, name);
    connection.set_timeout(WAIT);
    connection
}

#[test]
#[ignore = "ci"]
fn ci_with_count_a_proxy_that_was_paused_too_long_counts_the_gap_and_goes_on() {
    let (cluster, proxy) = start_plain(1, &[]);
    let server = &cluster.nodes[0];
    set_gaps(&proxy, "count");
    let listener = &mut patient_subscriber(&proxy, "subscribe", SET_CHANNEL);

    cause_gap(server, &proxy);
    assert_eq!(say(server, "SET held 1"), "OK");
    assert_eq!(next(listener), format!("message {SET_CHANNEL} held"));
    assert_eq!(say(server, "SET later 1"), "OK");
    assert_eq!(next(listener), format!("message {SET_CHANNEL} later"));
    assert_eq!(gap_count(proxy.address()), 1);
    let is_warning = |line: &str| line.contains(" WARN ") && line.contains("may have missed keyspace notifications");
    eventually(WAIT, || proxy.log(), || proxy.log().lines().any(is_warning));
}

#[test]
#[ignore = "long"]
fn a_new_subscription_at_a_proxy_that_lags_costs_the_other_subscribers_no_event() {
    let (cluster, proxy) = start_plain(3, &[]);
    let listeners = [Listener::start(proxy.address())];
    let mut writers = WitnessWriters::start(&[cluster.nodes[0].address()], &stems(), WRITER_PAUSE);
    for round in 0..4 {
        let mut newcomer = proxy.connect();
        let channel = format!("__keyspace@0__:new{round}");
        check(&mut newcomer, "PING", &["PONG"]);
        proxy.signal("STOP");
        newcomer.send(&["SUBSCRIBE", &channel]).unwrap();
        std::thread::sleep(LAG);
        proxy.signal("CONT");
        assert_eq!(next(&mut newcomer), format!("subscribe {channel} 1"));
        writers.wait_for_writes(WRITE_COUNT);
    }
    writers.check(&listeners, Order::Kept);
    assert_no_gap(&listeners[0]);
}

#[test]
#[ignore = "ci"]
fn ci_an_event_that_the_patterns_take_too_long_to_match_closes_only_the_keyspace_subscribers() {
    let (_cluster, proxy) = start_plain(1, &[]);
    let closed = [("subscribe", SET_CHANNEL), ("psubscribe", "__key*"), ("psubscribe", "*")];
    let closed = closed.map(|(command, name)| subscriber(&proxy, command, name));
    let mut kept =
        [("subscribe", "news"), ("psubscribe", "ne*")].map(|(command, name)| subscriber(&proxy, command, name));
    check(&mut proxy.connect(), "CONFIG SET notify-keyspace-events K$", &["OK"]);
    let _others: Vec<_> =
        (0..200).map(|number| subscriber(&proxy, "psubscribe", &format!("__keyspace@0__:*:user{number}"))).collect();
    assert_eq!(say(&proxy, &format!("SET {} 1", "k".repeat(100_000))), "OK");
    closed.into_iter().for_each(check_closed);
    assert_eq!(gap_count(proxy.address()), 1);
    assert_eq!(say(&proxy, "PUBLISH news x"), "2");
    assert_eq!(kept.each_mut().map(next), ["message news x", "pmessage ne* news x"]);
}

/// Changes the letters at each server and proxy in turn, while a proxy has a subscriber.
fn check_write_behind_new_letters(mode: &[&str]) {
    let cluster = Cluster::start(3, &[mode, &["--groups", "1"]].concat());
    wait_linked(&cluster);
    let [proxy, other_proxy] = [(); 2].map(|()| start_proxy(&cluster, &[]));
    let listener = &mut patient_subscriber(&proxy, "subscribe", SET_CHANNEL);
    let mut writer = cluster.client();
    // The notifications are first off, and then on for another class.
    for before in ["", "El"].repeat(ByLength { short: 1, long: 20 }.get()) {
        for (number, node) in cluster.nodes.iter().chain([&proxy, &other_proxy]).enumerate() {
            let mut operator = connect(node);
            for (letters, key) in [(before, "{k}unheard"), ("E$", "{k}heard")] {
                let reply = operator.call(&["CONFIG", "SET", "notify-keyspace-events", letters]);
                assert_eq!(reply.expect("the node answers").text(), "OK");
                assert_eq!(writer.call(&["SET", key, "1"]).expect("the leader answers").text(), "OK");
            }
            let heard = listener.receive().ok().map(|message| message.text());
            let expected = format!("message {SET_CHANNEL} {{k}}heard");
            assert_eq!(heard, Some(expected), "{VIOLATION}after a change from {before:?} at node {number}");
        }
    }
    assert_eq!(gap_count(proxy.address()), 0);
}

#[test]
#[ignore = "ci"]
fn ci_in_plain_mode_a_proxy_hears_the_write_right_behind_new_letters() {
    check_write_behind_new_letters(PLAIN);
}

#[test]
#[ignore = "ci"]
fn ci_in_cluster_mode_a_proxy_hears_the_write_right_behind_new_letters() {
    check_write_behind_new_letters(&[]);
}

#[test]
#[ignore = "long"]
fn raising_and_lowering_the_number_of_groups_leaves_no_gap() {
    let (cluster, proxy) = start_plain(3, &[["--groups", "1"], REPLICAS_FOR_MANY_MOVES.get()].concat());
    let server = &cluster.nodes[0];
    let addresses = [proxy.address(), cluster.nodes[0].address()];
    let listeners = addresses.map(Listener::start);
    let mut writers = WitnessWriters::start(&addresses, &stems(), 3 * WRITER_PAUSE);
    for count in [2, 1] {
        operate(server, &["set-groups", &count.to_string()]).unwrap();
        wait_even(server, count);
        assert_eq!(group_count(server), count);
        writers.wait_for_writes(WRITE_COUNT);
    }
    writers.check(&listeners, Order::Any);
    holds_within(GAP_WAIT, || !listeners.iter().all(Listener::is_open));
    listeners.iter().for_each(assert_no_gap);
}
