//! Databases 0 to 15, and commands whose keys lie in several slots.

use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;

use crate::harness::launch::restart;
use crate::harness::moves::{place, start_move};
use crate::harness::{Cluster, Connection, Node, eventually};

fn check(connection: &mut Connection, table: &[(&str, &str)]) {
    for (line, expected) in table {
        assert_eq!(connection.call(&line.split(' ').collect::<Vec<_>>()).expect("answers").text(), *expected, "{line}");
    }
}

#[test]
fn swapdb_of_a_database_with_itself_keeps_its_keys() {
    let mut cluster = Cluster::start(1, &[]);
    check(
        &mut cluster.nodes[0].connect(),
        &[
            ("SET k zero", "OK"),
            ("SWAPDB 0 0", "OK"),
            ("EVAL return(redis.call('SWAPDB',0,0)) 0", "OK"),
            ("SELECT 1", "OK"),
            ("SET k one", "OK"),
            ("MULTI", "OK"),
            ("SWAPDB 1 1", "QUEUED"),
            ("GET k", "QUEUED"),
            ("EXEC", "OK one"),
        ],
    );
    restart(&mut cluster.nodes[0]);
    check(&mut cluster.nodes[0].connect(), &[("GET k", "zero"), ("SELECT 1", "OK"), ("GET k", "one")]);
}

#[test]
#[ignore = "ci"]
fn ci_databases_keep_their_keys_apart_also_after_a_restart() {
    let mut cluster = Cluster::start(1, &[]);
    check(
        &mut cluster.nodes[0].connect(),
        &[
            ("SET k zero", "OK"),
            ("SELECT 16", "ERR DB index is out of range"),
            ("SELECT 3", "OK"),
            ("GET k", "(nil)"),
            ("RANDOMKEY", "(nil)"),
            ("RPUSH k three", "1"),
            ("MOVE k 0", "0"),
            ("COPY k copied DB 5", "1"),
            ("SET moved v EX 1000", "OK"),
            ("MOVE moved 15", "1"),
            ("DBSIZE", "1"),
            ("KEYS *", "k"),
            ("SCAN 0 TYPE list COUNT 1000", "0 k"),
            ("SWAPDB 0 3", "OK"),
            ("GET k", "zero"),
            ("SELECT 5", "OK"),
            ("RANDOMKEY", "copied"),
            ("FLUSHDB", "OK"),
            ("SET brief v PX 1", "OK"),
        ],
    );
    let expected = "# Keyspace\r\ndb0:keys=1,expires=0,avg_ttl=0\r\ndb3:keys=1,expires=0,avg_ttl=0\r\n\
                    db15:keys=1,expires=1,avg_ttl=0\r\n";
    for _ in 0..2 {
        let info = || cluster.nodes[0].ask(&["INFO", "keyspace"]).text();
        eventually(Duration::from_secs(30), info, || info() == expected);
        cluster.nodes[0].kill();
        cluster.nodes[0].start();
        cluster.wait_ready();
    }
    let table = [("LRANGE k 0 -1", "three"), ("FLUSHALL", "OK"), ("SELECT 15", "OK"), ("DBSIZE", "0")];
    check(&mut cluster.nodes[0].connect(), &table);
}

#[test]
#[ignore = "long"]
fn with_several_groups_databases_move_with_their_slot_and_slots_do_not_mix() {
    let cluster = Cluster::start(3, &[]);
    let at_leader = |table: &[(&str, &str)]| check(&mut cluster.nodes[cluster.leader_of("k")].connect(), table);
    at_leader(&[
        ("MGET k other", "CROSSSLOT Keys in request don't hash to the same slot"),
        ("SWAPDB 0 1", "ERR SWAPDB is not allowed in cluster mode"),
        ("SELECT 7", "OK"),
        ("RPUSH k a b", "2"),
    ]);
    let (slot, group) = place(&cluster, 0, "k").unwrap();
    let other = if group == "1" { "2" } else { "1" };
    start_move(&cluster, &slot, other);
    let has_moved = || (0..3).all(|node| place(&cluster, node, "k").is_some_and(|(_, group)| group == other));
    eventually(Duration::from_secs(30), || "the slot has moved".to_owned(), has_moved);
    at_leader(&[("EXISTS k", "0"), ("SELECT 7", "OK"), ("LRANGE k 0 -1", "a b")]);
}

#[test]
#[ignore = "long"]
fn with_one_group_a_command_may_have_keys_of_several_slots() {
    let mut cluster = Cluster::start(3, &["--groups", "1"]);
    check(
        &mut cluster.nodes[cluster.leader_of("a")].connect(),
        &[
            ("MSET a 1 b 2 c", "ERR wrong number of arguments for 'mset' command"),
            ("MSET a 1 b 2", "OK"),
            ("MSETNX b 3 c 3", "0"),
            ("RENAME a c", "OK"),
            ("RENAMENX b c", "0"),
            ("COPY b d", "1"),
            ("MGET a b c d", "(nil) 2 1 2"),
            ("RPUSH from x y", "2"),
            ("LMOVE from to LEFT RIGHT", "x"),
            ("EXISTS a b to from", "3"),
            ("DEL a b from", "2"),
        ],
    );
    cluster.nodes.iter_mut().for_each(Node::kill);
    cluster.nodes.iter_mut().for_each(Node::start);
    cluster.wait_ready();
    let table = [("MGET a b c d", "(nil) (nil) 1 2"), ("LRANGE to 0 -1", "x")];
    check(&mut cluster.nodes[cluster.leader_of("a")].connect(), &table);
}

#[test]
#[ignore = "long"]
fn a_reader_sees_all_of_a_write_to_several_slots_or_none() {
    let cluster = Cluster::start(1, &["--threads", "2"]);
    let keys = (0..50).map(|number| format!("key{number}")).collect::<Vec<_>>();
    let is_done = AtomicBool::new(false);
    std::thread::scope(|scope| {
        scope.spawn(|| {
            let mut writer = cluster.nodes[0].connect();
            for round in (0..300).map(|round| round.to_string()) {
                let pairs = keys.iter().flat_map(|key| [key.as_str(), &round]);
                writer.call(&["MSET"].into_iter().chain(pairs).collect::<Vec<_>>()).unwrap();
            }
            is_done.store(true, Ordering::Relaxed);
        });
        let request: Vec<&str> = ["MGET"].into_iter().chain(keys.iter().map(String::as_str)).collect();
        let mut reader = cluster.nodes[0].connect();
        while !is_done.load(Ordering::Relaxed) {
            let values = reader.call(&request).unwrap();
            assert!(values.items().windows(2).all(|pair| pair[0] == pair[1]), "{}", values.text());
        }
        assert_eq!(reader.call(&request).unwrap().items()[49].text(), "299");
    });
}
