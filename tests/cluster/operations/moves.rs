//! Slots move between groups while clients write, and while leaders are killed: clients see MOVED and nothing else, no key is lost, none is there twice.

use std::collections::BTreeSet;
use std::io::{Read, Write};
use std::net::TcpStream;
use std::process::Command;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;

use crate::harness::host::VIOLATION;
use crate::harness::moves::{MOVES_WAIT, check_each_once, place, start_move, wait_moved};
use crate::harness::writers::{Written, check_nothing_lost, write_until};
use crate::harness::{Cluster, KVORUM, eventually};

/// Of the first client's keys; see `write_until`.
const MOVING_KEYS: [&str; 6] = ["c0:1", "c0:2", "c0:3", "c0:4", "c0:5", "c0:6"];

fn slots_of(cluster: &Cluster, keys: &[&str]) -> String {
    let slots: BTreeSet<String> = keys.iter().map(|key| place(cluster, 0, key).expect("the node answers").0).collect();
    slots.into_iter().collect::<Vec<_>>().join(",")
}

fn finish(cluster: &Cluster, stop: &AtomicBool, clients: Vec<std::thread::JoinHandle<Written>>) -> Vec<Written> {
    stop.store(true, Ordering::Relaxed);
    let written: Vec<Written> = clients.into_iter().map(|client| client.join().expect("no panic")).collect();
    check_nothing_lost(cluster, &written);
    let errors: Vec<&String> = written.iter().flat_map(|written| &written.errors).collect();
    assert!(errors.is_empty(), "{errors:?}");
    written
}

#[test]
#[ignore = "long"]
fn slots_move_back_and_forth_under_load_with_all_they_hold_and_clients_see_moved_at_most() {
    let cluster = Cluster::start(3, &[]);
    let mut client = cluster.client();
    let large = "x".repeat(3_000_000);
    assert_eq!(client.call(&["SET", "{c0:1}large", &large]).unwrap().text(), "OK");
    client.call(&["APPEND", "{c0:1}large", "end"]).unwrap();
    let long_key = format!("{{c0:1}}{}", "k".repeat(1_000_000));
    assert_eq!(client.call(&["SET", &long_key, &large]).unwrap().text(), "OK");
    client.call(&["SET", "{c0:1}ttl", "v", "PX", "9000000"]).unwrap();
    for number in 0..500 {
        client.call(&["SET", &format!("{{c0:1}}{number}"), &number.to_string()]).unwrap();
    }
    let stop = Arc::new(AtomicBool::new(false));
    let clients = write_until(&stop, &cluster.ports());
    let slots = slots_of(&cluster, &MOVING_KEYS);
    for group in ["1", "2", "3"] {
        start_move(&cluster, &slots, group);
        wait_moved(&cluster, &MOVING_KEYS, group);
    }
    let node = format!("127.0.0.1:{}", cluster.nodes[1].port);
    let program = Command::new(KVORUM)
        .args(["cluster", "move-slots", "--slots", &slots, "--to", "1", "--node", &node])
        .output()
        .expect("runs");
    let told = String::from_utf8_lossy(&program.stdout).into_owned();
    assert!(program.status.success() && told.contains("to group 1"), "{told}{program:?}");
    wait_moved(&cluster, &MOVING_KEYS, "1");
    let written = finish(&cluster, &stop, clients);
    let unknown: usize = written.iter().map(|written| written.unknown).sum();
    assert_eq!(unknown, 0, "no connection was closed");

    assert!(client.call(&["GET", &long_key]).unwrap().text() == large, "{VIOLATION}{long_key}");
    assert!(client.call(&["GET", "{c0:1}large"]).unwrap().text() == large + "end", "{VIOLATION}the large value");
    let left: i64 = client.call(&["PTTL", "{c0:1}ttl"]).unwrap().text().parse().unwrap();
    assert!((8_800_000..=9_000_000).contains(&left), "{left} ms to live");
    let keys: usize = written.iter().map(|written| written.keys.len()).sum();
    check_each_once(&cluster, keys + 503);
    let refused = cluster.nodes[0].ask(&["CLUSTER", "KVORUM", "MOVE", "1024", "1"]).text();
    assert!(refused.starts_with("ERR slots are given as"), "{refused}");
    let refused = cluster.nodes[0].ask(&["CLUSTER", "KVORUM", "MOVE", "7", "9"]).text();
    assert_eq!(refused, "ERR there is no group 9");
}

#[test]
#[ignore = "long"]
fn leaders_killed_while_slots_move_cost_no_key_and_no_error() {
    let mut cluster = Cluster::start(3, &[]);
    let stop = Arc::new(AtomicBool::new(false));
    let clients = write_until(&stop, &cluster.ports());
    let slots = slots_of(&cluster, &MOVING_KEYS);
    for group in ["2", "3", "1"] {
        let first = place(&cluster, 0, MOVING_KEYS[0]).expect("the node answers").1;
        start_move(&cluster, &slots, group);
        // One slot has moved, or is about to: the source's leader, or the target's.
        let moved = || (0..3).any(|node| place(&cluster, node, MOVING_KEYS[0]).is_some_and(|(_, now)| now != first));
        if group != first {
            eventually(MOVES_WAIT, || "the first slot moves".to_owned(), moved);
        }
        let victim = cluster.leader_of(MOVING_KEYS[if group == "3" { 0 } else { 5 }]);
        cluster.nodes[victim].kill();
        cluster.nodes[victim].start();
        cluster.wait_ready();
        wait_moved(&cluster, &MOVING_KEYS, group);
    }
    let written = finish(&cluster, &stop, clients);
    check_each_once(&cluster, written.iter().map(|written| written.keys.len()).sum());
}

/// Slots that wait to be moved, and the groups they are to go to, oldest first.
fn waiting(cluster: &Cluster) -> Vec<(String, String)> {
    let status = cluster.nodes[0].ask(&["CLUSTER", "KVORUM", "STATUS"]).text();
    let moves = status.split("\"slot\":").skip(1).filter_map(|text| {
        let (slot, text) = text.split_once(",\"from\":")?;
        let (to, rest) = text.split_once(",\"to\":")?.1.split_once(',')?;
        rest.starts_with("\"state\":\"waiting\"").then(|| (slot.to_owned(), to.to_owned()))
    });
    moves.collect()
}

#[test]
#[ignore = "long"]
fn an_operators_move_overtakes_the_schedulers_and_no_other_operators() {
    let cluster = Cluster::start(3, &["--move-rate-max", "1mb"]);
    let keys: Vec<String> = (0..80).map(|number| format!("k:{number}")).collect();
    let keys: Vec<&str> = keys.iter().map(String::as_str).collect();
    start_move(&cluster, &slots_of(&cluster, &keys), "2");
    wait_moved(&cluster, &keys, "2");
    let mut client = cluster.client();
    let large = "x".repeat(250_000);
    for key in &keys {
        assert_eq!(client.call(&["SET", key, &large]).unwrap().text(), "OK");
    }
    let slots: Vec<String> = keys.iter().map(|key| slots_of(&cluster, &[*key])).collect();
    // The others get slots of group 2 now, which takes a while; and of a batch the last comes last.
    assert_eq!(cluster.nodes[0].ask(&["CLUSTER", "KVORUM", "EVEN"]).text(), "OK");
    let mut found = None;
    let seek = || {
        let last = waiting(&cluster).into_iter().rev().find(|(slot, _)| slots.contains(slot));
        found =
            last.map(|(slot, to)| (keys[slots.iter().position(|known| *known == slot).expect("it is one")], slot, to));
        found.is_some()
    };
    eventually(MOVES_WAIT, || "the scheduler moves slots".to_owned(), seek);
    let (key, slot, to) = found.expect("it was found");
    let other = if to == "1" { "3" } else { "1" };
    let asked = |to: &str| cluster.nodes[1].ask(&["CLUSTER", "KVORUM", "MOVE", &slot, to]).text();
    assert_eq!(asked(other), "OK", "at once");
    assert_eq!(asked(other), "OK", "the same again");
    for to in [&to, "2"] {
        let refused = asked(to);
        assert!(refused.contains("is moving already"), "{to}: {refused}");
    }
    let there = || (0..3).all(|node| place(&cluster, node, key).is_some_and(|(_, owner)| owner == other));
    eventually(MOVES_WAIT, || format!("slot {slot} is in group {other}"), there);
    assert!(client.call(&["GET", key]).unwrap().text() == large, "{VIOLATION}{key}");
}

/// What the node sends until it holds `text`.
fn read_until(stream: &mut TcpStream, text: &str) -> String {
    let mut read = String::new();
    let mut bytes = [0; 4096];
    while !read.contains(text) {
        let count = stream.read(&mut bytes).unwrap_or_else(|error| panic!("{error}; until now {read}"));
        assert!(count > 0, "closed after {read}");
        read.push_str(&String::from_utf8_lossy(&bytes[..count]));
    }
    read
}

#[test]
#[ignore = "ci"]
fn ci_clients_that_asked_for_it_are_told_of_slots_that_move() {
    let cluster = Cluster::start(3, &[]);
    let key = MOVING_KEYS[0];
    let (slot, from) = place(&cluster, 0, key).expect("the node answers");
    let to = if from == "1" { "2" } else { "1" };
    let mut stream = TcpStream::connect(("127.0.0.1", cluster.nodes[2].port)).expect("it listens");
    stream.set_read_timeout(Some(MOVES_WAIT)).expect("a time-out");
    stream.write_all(b"CLIENT MAINT_NOTIFICATIONS ON\r\n").expect("written");
    read_until(&mut stream, "-ERR CLIENT MAINT_NOTIFICATIONS ON needs RESP3: send HELLO 3 first\r\n");
    stream.write_all(b"HELLO 3\r\nCLIENT MAINT_NOTIFICATIONS ON moving-endpoint-type none\r\n").expect("written");
    read_until(&mut stream, "+OK\r\n");
    start_move(&cluster, &slot, to);
    let told = read_until(&mut stream, "+SMIGRATED\r\n");
    assert!(told.contains(">3\r\n+SMIGRATING\r\n:"), "{told}");
    // The connection goes on as ever.
    stream.write_all(b"PING\r\n").expect("written");
    let told = told + &read_until(&mut stream, "+PONG\r\n");
    let ports = cluster.ports().iter().filter(|port| told.contains(&format!("127.0.0.1:{port}\r\n"))).count();
    assert_eq!(ports, 2, "where it was and where it is: {told}");
}

#[test]
#[ignore = "long"]
fn a_key_that_is_read_while_its_slot_is_sent_arrives_with_that_time() {
    let cluster = Cluster::start(3, &["--move-rate-max", "1mb"]);
    let mut client = cluster.client();
    let keys: Vec<String> = (0..50).map(|number| format!("{{t}}{number}")).collect();
    for key in &keys {
        assert_eq!(client.call(&["SET", key, &"x".repeat(120_000)]).unwrap().text(), "OK");
    }
    let (slot, from) = place(&cluster, 0, "t").expect("the node answers");
    let to = if from == "1" { "2" } else { "1" };
    start_move(&cluster, &slot, to);
    // Half of them are there by then, and the idle times of read and unread keys differ by whole seconds.
    std::thread::sleep(Duration::from_secs(3));
    keys[1..].iter().for_each(|key| drop(client.call(&["STRLEN", key]).unwrap()));
    wait_moved(&cluster, &["t"], to);
    let mut idle = |key: &String| client.call(&["OBJECT", "IDLETIME", key]).unwrap().text().parse::<u64>().unwrap();
    let read: Vec<u64> = keys[1..].iter().map(&mut idle).collect();
    let unread = idle(&keys[0]);
    assert!(read.iter().all(|read| read + 2 <= unread), "{read:?} beside {unread}");
}

#[test]
#[ignore = "long"]
fn a_slot_that_is_written_faster_than_moves_may_send_arrives() {
    let cluster = Cluster::start(3, &["--move-rate-max", "1mb"]);
    let mut client = cluster.client();
    let value = "x".repeat(100_000);
    let mut write_all = || {
        for number in 0..60 {
            client.call(&["SET", &format!("{{hot}}{number}"), &value]).expect("answers");
            // Ten times the rate at which a move may send, at most.
            std::thread::sleep(Duration::from_millis(10));
        }
    };
    write_all();
    let (slot, from) = place(&cluster, 0, "hot").expect("the node answers");
    let to = if from == "1" { "2" } else { "1" };
    start_move(&cluster, &slot, to);
    let has_arrived = || {
        write_all();
        place(&cluster, 0, "hot").is_some_and(|(_, group)| group == to)
    };
    eventually(MOVES_WAIT, || "6 MB arrive".to_owned(), has_arrived);
    wait_moved(&cluster, &["hot"], to);
    check_each_once(&cluster, 60);
    let events = cluster.nodes[0].ask(&["CLUSTER", "KVORUM", "EVENTS"]).text();
    assert!(events.contains(&format!("an operator named slot(s) {slot}")), "{events}");
}
