//! `redis-cli --cluster backup`, which fetches one file from each node.

use std::fs;
use std::io::{BufRead, Read};
use std::process::Command;

use crate::harness::transfer::keys_in;
use crate::harness::{Cluster, LONG_WAIT, Node, eventually, skip};

/// Three nodes, and their keys in ascending order.
fn filled() -> (Cluster, Vec<String>) {
    let cluster = Cluster::start(3, &[]);
    let mut client = cluster.client();
    let keys = (10..50).map(|number| format!("key{number}")).collect::<Vec<_>>();
    keys.iter().for_each(|key| assert_eq!(client.call(&["SET", key, "v"]).expect("answers").text(), "OK"));
    (cluster, keys)
}

#[test]
#[ignore = "long"]
fn the_files_of_redis_cli_have_every_key_once() {
    let help = Command::new("redis-cli").args(["--cluster", "help"]).output();
    if !help.is_ok_and(|help| String::from_utf8_lossy(&[help.stdout, help.stderr].concat()).contains("backup")) {
        return skip("`redis-cli` in release 6.0 or later");
    }
    let (cluster, keys) = filled();
    let mut command = Command::new("redis-cli");
    command.args(["--cluster", "backup", &cluster.nodes[0].address().to_string()]).arg(cluster.directory());
    let output = command.output().unwrap();
    assert!(output.status.success(), "{output:?}");
    let paths = fs::read_dir(cluster.directory()).unwrap().map(|entry| entry.unwrap().path());
    let files = paths.filter(|path| path.extension().is_some_and(|extension| extension == "rdb"));
    let mut saved: Vec<_> = files.flat_map(|path| keys_in(&fs::read(path).unwrap()).into_keys()).collect();
    saved.sort();
    assert_eq!(saved, keys);
}

#[test]
#[ignore = "long"]
fn a_failover_between_two_files_loses_no_key_and_a_replica_gets_no_file() {
    let (cluster, keys) = filled();
    let mut connections: Vec<_> = cluster.nodes.iter().map(Node::connect).collect();
    for connection in &mut connections {
        connection.call(&["CLUSTER", "NODES"]).unwrap();
    }
    let mut saved = Vec::new();
    for mut connection in connections {
        let mut head = String::new();
        let mut file = Vec::new();
        connection.send(&["SYNC"]).unwrap();
        connection.reader().read_line(&mut head).unwrap();
        let mark = head.trim_end().strip_prefix("$EOF:").expect(&head);
        connection.reader().read_to_end(&mut file).unwrap();
        saved.extend(keys_in(file.strip_suffix(mark.as_bytes()).unwrap()).into_keys());
        eventually(LONG_WAIT, || "a failover".into(), || cluster.nodes[0].ask(&["CLUSTER", "FAILOVER"]).text() == "OK");
    }
    saved.sort();
    assert_eq!(saved, keys);
    let mut replica = cluster.nodes[0].connect();
    replica.call(&["CLUSTER", "NODES"]).unwrap();
    replica.call(&["REPLCONF", "capa", "eof"]).unwrap();
    assert!(replica.call(&["SYNC"]).unwrap().text().contains("cannot feed a Redis replica"));
}
