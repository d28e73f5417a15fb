//! The commands and fields of Redis 7.4 with which tools inspect and control a server.

use crate::harness::flags::PLAIN;
use crate::harness::pushes::{check, next, send};
use crate::harness::queries::{say, wait_for_info};
use crate::harness::{Cluster, WAIT, eventually};

#[test]
fn questions_about_modules_roles_and_versions_get_true_answers() {
    let cluster = Cluster::start(1, PLAIN);
    let node = &cluster.nodes[0];
    check(&mut node.connect(), "SELECT 3 ; SET a 1", &["OK", "OK"]);
    for (line, expected) in [
        ("MODULE LIST", "name ReJSON ver 80800"),
        ("HELLO", "name bf ver 80800"),
        ("MODULE LIST", "name search ver 80800"),
        ("MODULE HELP", "MODULE <subcommand>"),
        ("MODULE LOAD x.so", "ERR Kvorum cannot load or unload modules"),
        ("LOLWUT VERSION 5", "Redis ver. 7.4"),
        ("LOLWUT VERSION x", "ERR value is not an integer"),
        ("REPLICAOF no one", "OK"),
        ("SLAVEOF 127.0.0.1 0", "ERR this cluster has keys"),
        ("STANDBY PROMOTE", "ERR this cluster is not a standby"),
        ("FAILOVER", "send CLUSTER FAILOVER"),
        ("MEMORY STATS", " db.3 "),
        ("CONFIG GET jemalloc-bg-thread", "jemalloc-bg-thread no"),
        ("CLIENT KILL MAXAGE 0", "ERR maxage should be greater than 0"),
        ("CLIENT KILL MAXAGE x", "ERR maxage is not an integer"),
    ] {
        let answer = say(node, line);
        assert!(answer.contains(expected), "{line}: {answer}");
    }
}

#[test]
#[ignore = "ci"]
fn ci_client_kill_maxage_closes_old_clients_on_every_node() {
    let cluster = Cluster::start(3, PLAIN);
    let node = &cluster.nodes[0];
    assert_eq!(say(node, "ACL SETUSER app on nopass +ping"), "OK");
    let mut clients: Vec<_> = cluster.nodes.iter().map(|node| node.connect()).collect();
    for client in &mut clients {
        eventually(WAIT, || "the user".into(), || client.call(&["AUTH", "app", "x"]).unwrap().text() == "OK");
    }
    let is_old = |line: &&str| line.contains(" user=app ") && !line.contains(" age=0 ");
    eventually(WAIT, || "three old clients".into(), || say(node, "CLIENT LIST").lines().filter(is_old).count() == 3);
    assert_eq!(say(node, "CLIENT KILL USER app MAXAGE 3600"), "0");
    assert_eq!(say(node, "CLIENT KILL USER app MAXAGE 1"), "3");
    eventually(WAIT, || "closed connections".into(), || clients.iter().all(|client| client.is_closed()));
}

#[test]
fn watches_are_counted_until_they_end() {
    let cluster = Cluster::start(1, &[]);
    let node = &cluster.nodes[0];
    let first = &mut node.connect();
    let second = &mut node.connect();
    check(first, "WATCH a", &["OK"]);
    for (end, replies) in [
        ("UNWATCH", &["OK"][..]),
        ("MULTI ; EXEC", &["OK", ""]),
        ("MULTI ; DISCARD", &["OK"; 2]),
        ("RESET", &["RESET"]),
    ] {
        check(second, "WATCH a b b ; CLIENT INFO", &["OK"]);
        assert!(next(second).contains(" watch=2 "));
        wait_for_info(node, "watching_clients:2");
        wait_for_info(node, "total_watched_keys:2");
        check(second, end, replies);
        wait_for_info(node, "watching_clients:1");
        wait_for_info(node, "total_watched_keys:1");
    }
}

#[test]
fn expired_fields_flushed_keys_and_oversized_requests_are_counted_until_a_reset() {
    let cluster = Cluster::start(1, &["--client-query-buffer-limit", "1mb"]);
    let node = &cluster.nodes[0];
    check(&mut node.connect(), "MSET a 1 b 2 ; FLUSHALL ASYNC", &["OK", "OK"]);
    wait_for_info(node, "lazyfreed_objects:2");
    wait_for_info(node, "lazyfree_pending_objects:0");
    let client = &mut node.connect();
    check(client, "HSET h a 1 b 2 c 3 ; HPEXPIRE h 50 FIELDS 2 a b", &["3", "1 1"]);
    wait_for_info(node, "expired_subkeys:2");
    check(client, "HPEXPIRE h 50 FIELDS 1 c", &["1"]);
    wait_for_info(node, "expired_subkeys:3");
    client.send_raw(b"*2\r\n$4\r\nECHO\r\n$2000000\r\n").unwrap();
    wait_for_info(node, "client_query_buffer_limit_disconnections:1");
    say(node, "CONFIG RESETSTAT");
    for field in ["lazyfreed_objects:0", "expired_subkeys:0", "client_query_buffer_limit_disconnections:0"] {
        wait_for_info(node, field);
    }
}

#[test]
fn a_pause_of_writes_lets_scripts_pass_that_declare_no_writes() {
    const SCRIPT: &str = "#!lua\tflags=no-writes\nreturn(1)";
    const LIBRARY: &str = "#!lua name=l\n\
        redis.register_function{function_name='f', callback=function() return 2 end, flags={'no-writes'}}";
    let cluster = Cluster::start(1, &[]);
    let node = &cluster.nodes[0];
    let client = &mut node.connect();
    let sha = node.ask(&["SCRIPT", "LOAD", SCRIPT]).text();
    assert_eq!(node.ask(&["FUNCTION", "LOAD", LIBRARY]).text(), "l");
    check(client, "CLIENT PAUSE 600000 WRITE", &["OK"]);
    check(client, &format!("EVAL {SCRIPT} 0 ; EVALSHA {sha} 0 ; FCALL f 0"), &["1", "1", "2"]);
    check(client, "MULTI ; FCALL f 0 ; EXEC", &["OK", "QUEUED", "2"]);
    send(client, "EVAL #!lua\nreturn(3) 0");
    wait_for_info(node, "blocked_clients:1");
    say(node, "CLIENT UNPAUSE");
    assert_eq!(next(client), "3");
}

#[test]
fn the_slow_log_has_a_transactions_commands_without_keys() {
    let cluster = Cluster::start(1, &["--slowlog-log-slower-than", "0"]);
    check(&mut cluster.nodes[0].connect(), "MULTI ; DEBUG SLEEP 0 ; EXEC", &["OK", "QUEUED", "OK"]);
    assert!(say(&cluster.nodes[0], "SLOWLOG GET").contains("DEBUG SLEEP 0"));
}
