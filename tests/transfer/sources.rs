//! Running sources that hide their INFO, or are moving slots.

use crate::harness::oracle::Oracle;
use crate::harness::sample::ask;
use crate::harness::transfer::{backed_up, fail, start_oracle, succeed};
use crate::harness::{Cluster, ClusterClient, LONG_WAIT, eventually, free_ports};

/// Two primaries with 20 keys.
fn start_pair(program: &str) -> Option<[Oracle; 2]> {
    let buses = free_ports(2);
    let flags = ["--enable-debug-command", "yes", "--cluster-enabled", "yes", "--cluster-port"];
    let start = |bus: u16| start_oracle(program, &[&flags[..], &[&bus.to_string()]].concat());
    let pair = [start(buses[0])?, start(buses[1])?];
    ask(&mut pair[0].connect(), "CLUSTER ADDSLOTSRANGE 0 7999");
    ask(&mut pair[1].connect(), "CLUSTER ADDSLOTSRANGE 8000 16383");
    ask(&mut pair[0].connect(), &format!("CLUSTER MEET 127.0.0.1 {} {}", pair[1].port(), buses[1]));
    for primary in &pair {
        let info = || ask(&mut primary.connect(), "CLUSTER INFO").text();
        eventually(LONG_WAIT, info, || info().contains("cluster_state:ok"));
    }
    add_keys(pair[0].port());
    Some(pair)
}

fn add_keys(port: u16) {
    let mut client = ClusterClient::new(&[port]);
    for number in 0..20 {
        assert_eq!(client.call(&["SET", &format!("key{number}"), "v"]).expect("it answers").text(), "OK");
    }
}

#[test]
fn every_database_is_copied_from_a_server_whose_info_is_forbidden_or_has_no_keyspace() {
    // As INFO, ECHO answers `INFO keyspace` with a text that has no sections.
    let without_sections = ["--rename-command", "INFO", "HIDDEN", "--rename-command", "ECHO", "INFO"];
    let cluster = Cluster::start(1, &[]);
    for (flags, rules) in [(&[][..], "-info"), (&[], "-@dangerous"), (&without_sections, "-sync")] {
        let Some(source) = start_oracle("redis-server", flags) else { return };
        let (redis, url) = (&mut source.connect(), format!("redis://127.0.0.1:{}", source.port()));
        let lines = format!("SET first 0;SELECT 15;SET last 15;ACL SETUSER default {rules}");
        lines.split(';').for_each(|line| drop(ask(redis, line)));
        assert!(succeed(&cluster, &["import", &url]).ends_with("Imported 2 keys.\n"), "{rules}");
        let node = &mut cluster.nodes[0].connect();
        let replies = ["GET first", "SELECT 15", "GET last", "FLUSHALL"].map(|line| ask(node, line).text());
        assert_eq!(replies, ["0", "OK", "15", "OK"], "{rules}");
    }
}

#[test]
#[ignore = "long"]
fn a_cluster_whose_info_is_forbidden_is_copied_whole_and_once() {
    let cluster = Cluster::start(1, &[]);
    let kvorum = Cluster::start(2, &[]);
    let import = |port: u16| succeed(&cluster, &["import", &format!("redis://u:p@127.0.0.1:{port}"), "--replace"]);
    add_keys(kvorum.nodes[0].port);
    ask(&mut kvorum.nodes[0].connect(), "ACL SETUSER u on >p ~* +@all -info");
    assert_eq!(import(kvorum.nodes[0].port), "Imported 20 keys.\n");
    let Some(pair) = start_pair("redis-server-8.8") else { return };
    pair.iter().for_each(|primary| drop(ask(&mut primary.connect(), "ACL SETUSER u on >p ~* +@all -@dangerous")));
    assert!(import(pair[0].port()).ends_with("key by key.\nImported 20 keys.\n"));
}

#[test]
fn an_import_during_an_atomic_slot_move_of_valkey_says_to_wait() {
    let Some([from, to]) = start_pair("valkey-server") else { return };
    let cluster = Cluster::start(1, &[]);
    let url = format!("redis://127.0.0.1:{}", from.port());
    let id = ask(&mut to.connect(), "CLUSTER MYID").text();
    let moves = |server: &Oracle| ask(&mut server.connect(), "CLUSTER GETSLOTMIGRATIONS").text();
    let wait_for = |server, state| eventually(LONG_WAIT, || moves(server), || moves(server).contains(state));
    ask(&mut from.connect(), "DEBUG SLOTMIGRATION PREVENT-PAUSE 1");
    ask(&mut from.connect(), &format!("CLUSTER MIGRATESLOTS SLOTSRANGE 0 4000 NODE {id}"));
    wait_for(&from, "waiting-to-pause");
    fail(&cluster, &["import", &url], "is moving slots");
    ask(&mut to.connect(), "SAVE");
    let directory = ask(&mut to.connect(), "CONFIG GET dir").items()[1].text();
    fail(&cluster, &["import", &format!("{directory}/dump.rdb")], "Valkey was moving slots");
    ask(&mut from.connect(), "DEBUG SLOTMIGRATION PREVENT-PAUSE 0");
    wait_for(&from, "success");
    wait_for(&to, "success");
    succeed(&cluster, &["import", &url]);
    assert_eq!(backed_up(&cluster).len(), 20);
}
