//! `kvorum redis.conf` beside the files that Redis has left.

use std::fs;
use std::path::{Path, PathBuf};

use crate::harness::flags::PLAIN;
use crate::harness::requests::commands;
use crate::harness::sample::{LIBRARY, ask, assert_same, contents, fill};
use crate::harness::transfer::{rdb, rdb_string, start_oracle, string_record, succeed};
use crate::harness::{Cluster, Connection, LONG_WAIT, Node, Reply, WAIT, eventually};

/// A node that is not started, with a redis.conf that ends in `lines`, beside `dump`.
fn prepare(lines: &str, dump: &[u8]) -> Cluster {
    let mut cluster = Cluster::prepare(1, &[]);
    let directory = cluster.directory().to_owned();
    let node = &mut cluster.nodes[0];
    let file = directory.join("redis.conf");
    let text = format!("port {}\ndir {directory:?}\n{lines}", node.port);
    fs::write(&file, text).and_then(|()| fs::write(directory.join("dump.rdb"), dump)).expect("they are written");
    node.flags = vec![file.display().to_string()];
    cluster
}

/// A library, and keys of 100 bytes.
fn records(count: usize) -> Vec<u8> {
    let keys = (0..count).flat_map(|number| string_record(&format!("key{number}"), &format!("{number:0100}")));
    [0xF5].into_iter().chain(rdb_string(LIBRARY)).chain(keys).collect()
}

fn start(node: &mut Node) {
    node.start();
    eventually(LONG_WAIT, || node.log(), || node.ask_http("/readyz").starts_with("HTTP/1.0 200"));
}

#[test]
#[ignore = "ci"]
fn ci_the_dump_of_a_real_redis_is_loaded_once_and_left_alone() {
    let mut cluster = prepare("", &rdb(b""));
    let directory = cluster.directory().to_owned();
    let node = &mut cluster.nodes[0];
    let Some(redis) = start_oracle("redis-server-7.4", &["--dir", directory.to_str().unwrap()]) else { return };
    fill(&mut redis.connect());
    ask(&mut redis.connect(), "SAVE");
    let expected = contents(&[redis.port()]);
    let dump = fs::read(directory.join("dump.rdb")).unwrap();
    for which in ["the first start", "a restart"] {
        start(node);
        assert_same(&contents(&[node.port]), &expected, which);
        node.kill();
    }
    assert!(fs::read(directory.join("dump.rdb")).unwrap() == dump);
}

#[test]
#[ignore = "long"]
fn no_setting_gets_in_the_way_and_flushed_keys_stay_away() {
    let dump = rdb(&[&records(100), &b"\xfe\x09"[..], &string_record("large", &"x".repeat(3 << 20))].concat());
    for lines in [
        "requirepass secret\nmaxmemory 1mb\nproto-max-bulk-len 1mb\nappendonly yes\nappendfsync no",
        "user default off\ncluster-enabled yes\ngroups 3",
        "save \"\"\nappendonly no\nrename-command RESTORE \"\"\nrename-command TIME clock",
    ] {
        let mut cluster = prepare(&format!("user app on >word ~* +@all -restore\n{lines}"), &dump);
        let node = &mut cluster.nodes[0];
        for expected in ["OK 100 OK 3145728 OK", "OK 0 OK 0 OK"] {
            start(node);
            let client = &mut node.connect();
            let commands = ["AUTH app word", "DBSIZE", "SELECT 9", "STRLEN large", "FLUSHALL"];
            let replies = commands.map(|line| client.call(&line.split(' ').collect::<Vec<_>>()).unwrap().text());
            assert_eq!(replies.join(" "), expected, "{lines}");
            assert!(ask(client, "FUNCTION LIST").text().contains("answer"), "{lines}");
            node.kill();
        }
    }
}

#[test]
#[ignore = "ci"]
fn ci_maxmemory_applies_once_the_dump_is_loaded() {
    let mut cluster = prepare("maxmemory 1mb\nmaxmemory-policy allkeys-lru", &rdb(&records(12_000)));
    let node = &mut cluster.nodes[0];
    start(node);
    assert!(node.log().contains("exceed maxmemory"), "{}", node.log());
    eventually(LONG_WAIT, || node.log(), || matches!(node.ask(&["DBSIZE"]), Reply::Integer(1..11_000)));
}

#[test]
#[ignore = "long"]
fn an_interrupted_load_leaves_nothing_and_clients_never_see_a_part() {
    let mut cluster = prepare("log-segment-bytes 1mb\nlog-bytes-max 4mb", &rdb(&records(100_000)));
    let directory = cluster.directory().to_owned();
    let node = &mut cluster.nodes[0];
    let segment_count = || fs::read_dir(directory.join("kvorum-data/log")).map_or(0, Iterator::count);
    node.start();
    eventually(LONG_WAIT, || node.log(), || segment_count() > 4 || node.log().contains("loaded 100,000"));
    let reply = node.connect().call(&["DBSIZE"]).unwrap().text();
    assert!(reply.starts_with("LOADING") || reply == "100000", "{reply}");
    node.kill();
    // On a busy machine the kill may come too late.
    let expected = if directory.join("kvorum-data/first-load").exists() { 5000 } else { 100_000 };
    println!("expecting {expected} keys");
    fs::write(directory.join("dump.rdb"), rdb(&records(5000))).unwrap();
    node.start();
    eventually(LONG_WAIT, || node.log(), || Connection::open(node.port).is_ok());
    let mut client = node.connect();
    let mut reply = String::new();
    let has_loaded = || {
        reply = client.call(&["DBSIZE"]).unwrap().text();
        !reply.starts_with("LOADING")
    };
    eventually(LONG_WAIT, || node.log(), has_loaded);
    assert_eq!(reply, expected.to_string());
}

#[test]
#[ignore = "ci"]
fn ci_data_that_cannot_be_loaded_stops_every_start_until_it_is_moved_away() {
    let sound = rdb(&records(3));
    let aof = b"*1\r\n$8\r\nFLUSH".to_vec();
    for (name, file, advice, count) in [
        ("dump.rdb", sound[..sound.len() - 3].to_vec(), "cut off", 0),
        ("dump.rdb", rdb(&[&records(3), &b"\xfe\x10\0\x01k\x01v"[..]].concat()), "import --skip-unsupported", 0),
        ("appendonlydir/appendonly.aof.1.incr.aof", aof.clone(), "appendonly.aof.manifest", 3),
        ("appendonly.aof", aof, "redis-check-aof", 3),
    ] {
        let mut cluster = prepare("appendonly yes\naof-load-truncated no", &sound);
        let path = cluster.directory().join(name);
        let node = &mut cluster.nodes[0];
        fs::create_dir_all(path.parent().unwrap()).and_then(|()| fs::write(&path, &file)).unwrap();
        for _ in 0..2 {
            node.start();
            assert!(node.wait(LONG_WAIT) == Some(1) && node.log().contains(advice), "{}", node.log());
        }
        assert_eq!(fs::read(&path).unwrap(), file);
        fs::remove_file(path).unwrap();
        start(node);
        assert_eq!(node.ask(&["DBSIZE"]), Reply::Integer(count));
    }
}

#[test]
#[ignore = "ci"]
fn ci_nodes_found_no_cluster_beside_the_data_of_redis() {
    for (name, file) in [("dump.rdb", rdb(&string_record("count", "7"))), ("appendonly.aof", commands("SET count 7"))] {
        // The first node writes the founding plan.
        for place in [0, 1] {
            let mut cluster = Cluster::prepare(2, PLAIN);
            let path = leave_file(&cluster.nodes[place], name, &file);
            cluster.nodes.iter_mut().for_each(Node::start);
            check_refuses(&mut cluster.nodes[place], &path);
            assert!(cluster.nodes[1 - place].ask(&["INCR", "count"]).text().starts_with("LOADING"));

            fs::rename(&path, cluster.directory().join(name)).unwrap();
            cluster.nodes[place].start();
            cluster.wait_ready();
            succeed(&cluster, &["import", name]);
            assert_eq!(cluster.nodes[place].ask(&["INCR", "count"]), Reply::Integer(8));
        }
    }
}

#[test]
#[ignore = "ci"]
fn ci_a_new_node_neither_joins_nor_becomes_a_standby_beside_a_dump() {
    let mut cluster = Cluster::start(1, &[]);
    let member = cluster.nodes[0].address().to_string();
    for flags in [["--join", &member], ["--standby-of", &format!("redis://{member}")]] {
        let index = cluster.add(&flags);
        let node = &mut cluster.nodes[index];
        let path = leave_file(node, "dump.rdb", &rdb(&records(3)));
        node.start();
        check_refuses(node, &path);
    }
}

#[test]
fn a_node_that_has_run_before_starts_beside_a_dump_without_loading_it() {
    let mut cluster = Cluster::start(1, &[]);
    let node = &mut cluster.nodes[0];
    assert_eq!(node.stop(), Some(0));
    leave_file(node, "dump.rdb", &rdb(&records(3)));
    start(node);
    assert!(node.ask(&["DBSIZE"]) == Reply::Integer(0) && node.log().contains("not loaded"), "{}", node.log());
}

fn leave_file(node: &Node, name: &str, bytes: &[u8]) -> PathBuf {
    let path = node.directory.join(name);
    fs::create_dir_all(&node.directory).and_then(|()| fs::write(&path, bytes)).expect("it is written");
    path
}

fn check_refuses(node: &mut Node, path: &Path) {
    assert_eq!(node.wait(WAIT), Some(1), "{}", node.log());
    let log = node.log();
    assert!(log.contains(&format!("Move {} away", path.display())) && log.contains("`kvorum import`"), "{log}");
}

#[test]
#[ignore = "long"]
fn clients_can_log_in_during_the_load_and_info_tells_them_when_it_is_over() {
    let mut cluster = prepare("requirepass overridden\nuser default on >right ~* +@all", &rdb(&records(50_000)));
    let node = &mut cluster.nodes[0];
    node.start();
    let mut client = node.connect();
    let mut say = |words: &[&str]| client.call(words).unwrap().text();
    assert!(say(&["AUTH", "overridden"]).starts_with("WRONGPASS"));
    assert!(say(&["HELLO", "2", "AUTH", "default", "right"]).contains("proto 2"));
    assert_eq!(say(&["SELECT", "0"]), "OK");
    eventually(LONG_WAIT, || node.log(), || say(&["INFO"]).contains("\nloading:0"));
    assert_eq!(say(&["DBSIZE"]), "50000");
}

#[test]
fn the_marker_of_another_nodes_load_erases_nothing() {
    let mut failed = prepare("", b"REDIS0011");
    let mut other = prepare("", &rdb(b""));
    let [stale, marker] = [&failed, &other].map(|cluster| cluster.directory().join("kvorum-data/first-load"));
    failed.nodes[0].start();
    assert_eq!(failed.nodes[0].wait(LONG_WAIT), Some(1));
    let node = &mut other.nodes[0];
    start(node);
    assert_eq!(node.ask(&["SET", "k", "v"]).text(), "OK");
    node.kill();
    fs::copy(stale, &marker).unwrap();
    node.start();
    assert!(node.wait(LONG_WAIT) == Some(1) && node.log().contains("into an empty directory"), "{}", node.log());
    fs::remove_file(marker).unwrap();
    start(node);
    assert_eq!(node.ask(&["GET", "k"]).text(), "v");
}

#[test]
#[ignore = "ci"]
fn ci_flags_that_do_not_say_whether_the_append_only_file_is_current_stop_the_start() {
    let dump = rdb(&string_record("k", "dump"));
    for (dump, appendonly, expected) in
        [(Some(&dump), "no", "dump"), (Some(&dump), "yes", "log"), (None, "no", "(nil)")]
    {
        let mut cluster = Cluster::prepare(1, &[]);
        let directory = cluster.directory().to_owned();
        let node = &mut cluster.nodes[0];
        fs::write(directory.join("appendonly.aof"), commands("SET k log")).unwrap();
        if let Some(dump) = dump {
            fs::write(directory.join("dump.rdb"), dump).unwrap();
        }
        node.flags.extend(["--dir".to_owned(), directory.display().to_string()]);
        node.start();
        assert_eq!(node.wait(LONG_WAIT), Some(1), "{}", node.log());
        let log = node.log();
        assert!(
            log.contains("appendonly.aof, or --appendonly no") && log.contains("dump.rdb") == dump.is_some(),
            "{log}"
        );
        node.flags.extend(["--appendonly".to_owned(), appendonly.to_owned()]);
        start(node);
        assert_eq!(node.ask(&["GET", "k"]).text(), expected);
    }
}

#[test]
#[ignore = "ci"]
fn ci_no_save_passes_for_good_while_the_dump_of_redis_lies_in_its_place() {
    let dump = rdb(&records(3));
    let mut cluster = prepare("", &dump);
    let path = cluster.directory().join("dump.rdb");
    start(&mut cluster.nodes[0]);
    let node = &cluster.nodes[0];
    let info = || node.ask(&["INFO", "persistence"]).text();
    assert!(info().contains("rdb_last_bgsave_status:err"));
    assert!(succeed(&cluster, &["cluster", "status"]).contains("dump.rdb is not a Kvorum backup"));
    assert!(node.ask(&["SHUTDOWN", "SAVE"]).text().contains("move it away or change dbfilename"));
    assert_eq!(fs::read(&path).unwrap(), dump);

    fs::rename(&path, path.with_extension("old")).unwrap();
    eventually(LONG_WAIT, info, || info().contains("rdb_last_bgsave_status:ok"));
    assert!(succeed(&cluster, &["cluster", "status"]).contains("all well"));
    assert!(node.connect().call(&["SHUTDOWN", "SAVE"]).is_err());
    assert_eq!(cluster.nodes[0].wait(LONG_WAIT), Some(0));
}
