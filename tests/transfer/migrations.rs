//! From real Redis and Valkey servers into Kvorum, and back.

use std::fs;

use crate::harness::sample::{LIBRARY, ask, assert_same, contents, fill, fill_collections};
use crate::harness::transfer::{backed_up, fail, start_oracle, succeed};
use crate::harness::{Cluster, ClusterClient, LONG_WAIT, eventually, free_ports};

#[test]
#[ignore = "long"]
fn dumps_of_every_type_arrive_whole_in_three_nodes_and_their_backup_loads_whole_in_redis() {
    let cluster = Cluster::start(3, &[]);
    let directory = cluster.directory().to_str().unwrap();
    for (writer, reader, policy) in [
        ("redis-server", "redis-server", "allkeys-lru"),
        ("redis-server", "valkey-server", "noeviction"),
        ("redis-server-7.4", "redis-server-8.8", "allkeys-lfu"),
        ("redis-server-8.8", "redis-server-7.4", "noeviction"),
        ("valkey-server", "redis-server-8.8", "noeviction"),
    ] {
        let Some(source) = start_oracle(writer, &["--dir", directory, "--maxmemory-policy", policy]) else { continue };
        fill(&mut source.connect());
        if writer == "redis-server-8.8" {
            // Too large for one RESTORE each.
            fill_collections(&mut source.connect(), "large", 80, 30_000);
        }
        ask(&mut source.connect(), "SAVE");
        let expected = contents(&[source.port()]);
        let said = succeed(&cluster, &["import", "dump.rdb"]);
        assert_eq!(said, format!("Imported {} keys and 1 function library.\n", expected.len() - 1));
        assert_same(&contents(&cluster.ports()), &expected, writer);

        fail(&cluster, &["backup", "dump.rdb"], "is not a Kvorum backup");
        fs::remove_file(cluster.directory().join("dump.rdb")).unwrap();
        succeed(&cluster, &["backup", "dump.rdb"]);
        if let Some(loaded) = start_oracle(reader, &["--dir", directory, "--sanitize-dump-payload", "yes"]) {
            eventually(
                LONG_WAIT,
                || format!("{reader} loads"),
                || loaded.connect().call(&["PING"]).unwrap().text() == "PONG",
            );
            assert_same(&contents(&[loaded.port()]), &expected, reader);
        }
        fs::remove_file(cluster.directory().join("dump.rdb")).unwrap();
        ask(&mut cluster.nodes[0].connect(), "FUNCTION FLUSH");
        cluster.nodes.iter().for_each(|node| drop(ask(&mut node.connect(), "FLUSHALL")));
    }
}

#[test]
#[ignore = "ci"]
fn ci_a_running_server_is_copied_with_sync_or_else_key_by_key() {
    let Some(source) = start_oracle("redis-server", &[]) else { return };
    let cluster = Cluster::start(1, &["--cluster-enabled", "no"]);
    let redis = &mut source.connect();
    let node = &mut cluster.nodes[0].connect();
    fill(redis);
    let mut expected = contents(&[source.port()]);
    ask(redis, "ACL SETUSER hosted on >secret ~* +@all -sync -psync -replconf");
    ask(redis, "CONFIG SET requirepass p@ss/word");
    let url = |login: &str, database: &str| format!("redis://{login}@127.0.0.1:{}{database}", source.port());
    assert!(!fail(&cluster, &["import", &url(":hunter2", "")], "WRONGPASS").contains("hunter2"));
    assert!(!fail(&cluster, &["import", &url(":hunter2", "/x")], "must have the form").contains("hunter2"));
    for is_diskless in ["yes", "no"] {
        ask(redis, &format!("CONFIG SET repl-diskless-sync {is_diskless}"));
        assert!(succeed(&cluster, &["import", &url(":p%40ss%2Fword", "")]).starts_with("Imported"));
        assert_same(&contents(&cluster.ports()), &expected, "SYNC");
        ask(node, "FLUSHALL");
        ask(node, "FUNCTION FLUSH");
    }
    assert!(succeed(&cluster, &["import", &url("hosted:secret", "/3")]).contains("key by key"));
    expected.retain(|key, _| key.starts_with("3 ") || key == "function");
    let mut found = contents(&cluster.ports());
    // These expiries travel as times to live, which makes their last digits inexact.
    for value in found.values_mut().chain(expected.values_mut()).filter(|value| value.starts_with("40000000")) {
        value.replace_range(8..13, "");
    }
    assert_same(&found, &expected, "SCAN");
}

#[test]
fn every_primary_of_a_redis_cluster_is_copied_unless_slots_are_moving() {
    let buses = free_ports(2);
    let start =
        |bus: u16| start_oracle("redis-server-8.8", &["--cluster-enabled", "yes", "--cluster-port", &bus.to_string()]);
    let (Some(first), Some(second)) = (start(buses[0]), start(buses[1])) else { return };
    ask(&mut first.connect(), "CLUSTER ADDSLOTSRANGE 0 7999");
    ask(&mut second.connect(), "CLUSTER ADDSLOTSRANGE 8000 16383");
    ask(&mut first.connect(), &format!("CLUSTER MEET 127.0.0.1 {} {}", second.port(), buses[1]));
    let cluster = Cluster::start(1, &[]);
    for primary in [&first, &second] {
        let info = || ask(&mut primary.connect(), "CLUSTER INFO").text();
        eventually(LONG_WAIT, info, || info().contains("cluster_state:ok"));
        primary.connect().call(&["FUNCTION", "LOAD", LIBRARY]).unwrap();
    }
    let mut client = ClusterClient::new(&[first.port()]);
    let expected = (0..50).map(|number| (format!("key{number}"), number.to_string()));
    expected.clone().for_each(|(key, value)| assert_eq!(client.call(&["SET", &key, &value]).unwrap().text(), "OK"));
    client.call(&["ARINSERT", "sparse", "x", "12", "1.5", "a longer element"]).unwrap();

    let url = format!("redis://127.0.0.1:{}", first.port());
    let id = ask(&mut first.connect(), "CLUSTER MYID").text();
    ask(&mut second.connect(), &format!("CLUSTER SETSLOT 9000 MIGRATING {id}"));
    fail(&cluster, &["import", &url], "moving slots");
    ask(&mut second.connect(), "CLUSTER SETSLOT 9000 STABLE");
    let named = "  1 key of the type array, such as \"sparse\"\n";
    fail(&cluster, &["import", &url], named);
    let said = succeed(&cluster, &["import", &url, "--skip-unsupported"]);
    assert!(said.starts_with("Imported 50 keys and 1 function library.") && said.contains(named), "{said}");
    assert_eq!(backed_up(&cluster), expected.collect());
}

#[test]
fn a_running_valkey_is_a_source_unless_it_has_lost_its_primary_and_is_never_a_target() {
    let Some(source) = start_oracle("valkey-server", &["--repl-diskless-sync-delay", "0"]) else { return };
    let mut cluster = Cluster::start(1, &[]);
    let url = format!("redis://127.0.0.1:{}", source.port());
    fill(&mut source.connect());
    succeed(&cluster, &["import", &url]);
    assert_same(&contents(&cluster.ports()), &contents(&[source.port()]), "SYNC");
    ask(&mut source.connect(), &format!("REPLICAOF 127.0.0.1 {}", free_ports(1)[0]));
    fail(&cluster, &["import", &url, "--scan"], "has lost its primary");
    cluster.nodes[0].port = source.port();
    for command in ["import", "backup"] {
        fail(&cluster, &[command, "b.rdb"], "is not a Kvorum node");
    }
}
