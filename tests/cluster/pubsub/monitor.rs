//! MONITOR on a real node: what it shows and hides, and its limit.

use std::io::Read;

use crate::harness::pushes::{check, next, send};
use crate::harness::queries::{say, wait_for_info};
use crate::harness::{Cluster, Connection, Node};

fn monitor(node: &Node) -> Connection {
    let mut connection = node.connect();
    check(&mut connection, "MONITOR", &["OK"]);
    connection
}

/// The next line's database and command, after checking its time and address.
fn next_line(monitor: &mut Connection) -> String {
    let line = next(monitor);
    let [time, database, address, command] = line.splitn(4, ' ').collect::<Vec<_>>()[..] else { panic!("{line}") };
    let (seconds, micros) = time.split_once('.').expect("a time with a fraction");
    assert!(seconds.parse::<u64>().is_ok() && micros.len() == 6 && micros.parse::<u32>().is_ok(), "{line}");
    assert!(database.starts_with('[') && address.starts_with("127.0.0.1:") && address.ends_with(']'), "{line}");
    format!("{} {command}", &database[1..])
}

#[test]
fn a_monitor_sees_commands_in_order_without_secrets_refusals_or_administration() {
    let cluster = Cluster::start(1, &[]);
    let node = &cluster.nodes[0];
    let mut monitor = monitor(node);
    let mut client = node.connect();
    send(&mut client, "SET k a\"\n ; GET k ; GET ; NOSUCH ; CONFIG GET requirepass ; SELECT 3 ; AUTH user secret");
    send(&mut client, "HELLO 2 AUTH user secret ; PUBLISH a m ; BLPOP q 0");
    for expected in [
        r#"0 "SET" "k" "a\"\n""#,
        r#"0 "GET" "k""#,
        r#"3 "SELECT" "3""#,
        r#"3 "AUTH" "(redacted)" "(redacted)""#,
        r#"3 "HELLO" "2" "AUTH" "(redacted)" "(redacted)""#,
        r#"3 "PUBLISH" "a" "m""#,
        r#"3 "BLPOP" "q" "0""#,
    ] {
        assert_eq!(next_line(&mut monitor), expected);
    }
    assert!(say(node, "CLIENT LIST").contains(" flags=O "));
    check(&mut monitor, "GET k ; RESET", &["ERR Replica can't interact with the keyspace", "RESET"]);
    assert_eq!(say(node, "SET k v"), "OK");
    check(&mut monitor, "GET k", &["v"]);
}

#[test]
fn a_monitor_sees_the_end_of_an_aborted_transaction() {
    let cluster = Cluster::start(1, &[]);
    let mut monitor = monitor(&cluster.nodes[0]);
    let mut client = cluster.nodes[0].connect();
    send(&mut client, "MULTI ; SET k v ; NOSUCH ; EXEC");
    assert_eq!([next_line(&mut monitor), next_line(&mut monitor)], [r#"0 "MULTI""#, r#"0 "EXEC""#]);
}

#[test]
fn a_monitor_that_does_not_read_is_closed() {
    let cluster = Cluster::start(1, &[]);
    let node = &cluster.nodes[0];
    let text = "m".repeat(100_000);
    assert_eq!(node.ask(&["CONFIG", "SET", "client-output-buffer-limit", "pubsub 1mb 0 0"]).text(), "OK");
    let mut monitor = monitor(node);
    let mut client = node.connect();
    let is_closed = (0..500).any(|_| {
        assert_eq!(client.call(&["ECHO", &text]).unwrap().text(), text);
        !client.call(&["CLIENT", "LIST"]).unwrap().text().contains(" flags=O ")
    });
    assert!(is_closed);
    monitor.reader().read_to_end(&mut Vec::new()).expect("the connection ends");
    wait_for_info(node, "client_output_buffer_limit_disconnections:1");
}
