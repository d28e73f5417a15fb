//! The transcripts of `tests/transcripts` over a socket: against a Kvorum node and against Redis 7.4.

#[path = "../../transcripts/format.rs"]
mod format;

use std::cell::RefCell;
use std::time::{Duration, Instant};

use self::format::{Runner, TRANSCRIPTS, check, print_reply};
use crate::harness::builds::{Build, start_cluster};
use crate::harness::oracle::Oracle;
use crate::harness::spilling::{figure, start_cold, wait_until_cold};
use crate::harness::{Cluster, Connection, eventually};

/// Runs every transcript, each from an empty keyspace.
fn run_all(runner: Runner, port: u16, before_request: &dyn Fn()) {
    let advance = |_: &mut Connection, ms| {
        let start = Instant::now();
        // What the transcript asks for: time itself is the condition.
        eventually(
            Duration::from_secs(60),
            || "time passes".to_owned(),
            || start.elapsed() >= Duration::from_millis(ms),
        );
    };
    let call = |connection: &mut Connection, words: &[Vec<u8>]| {
        before_request();
        connection.send(words).expect("sends");
        print_reply(connection.reader()).expect("answers")
    };
    for (name, text) in TRANSCRIPTS {
        let mut connection = Connection::open(port).expect("it accepts");
        assert_eq!(connection.call(&["FLUSHALL"]).expect("answers").text(), "OK");
        check(name, text, runner, &mut connection, advance, call);
    }
}

#[test]
#[ignore = "ci"]
fn ci_a_node_answers_the_transcripts_as_the_command_table_does() {
    let cluster = Cluster::start(1, &[]);
    run_all(Runner::Kvorum, cluster.nodes[0].port, &|| ());
}

#[test]
#[ignore = "long"]
fn an_arm_node_answers_the_transcripts() {
    let cluster = start_cluster(&[Build::Arm]);
    run_all(Runner::Kvorum, cluster.nodes[0].port, &|| ());
}

#[test]
#[ignore = "long"]
fn a_node_answers_the_transcripts_with_every_string_cold() {
    let Some(cluster) = start_cold(1, &["--storage", "memory"]) else { return };
    let node = &cluster.nodes[0];
    let connection = RefCell::new(cluster.nodes[0].connect());
    run_all(Runner::Kvorum, node.port, &|| wait_until_cold(node, &mut connection.borrow_mut()));
    assert!(figure(node, "spill_reads") > 100);
}

#[test]
fn a_real_redis_answers_the_transcripts() {
    let Some(redis) = Oracle::start_known("redis-server-7.4", &["--cluster-enabled", "yes"]) else { return };
    let mut connection = redis.connect();
    connection.call(&["CLUSTER", "ADDSLOTSRANGE", "0", "16383"]).expect("answers");
    let is_ok = || connection.call(&["CLUSTER", "INFO"]).expect("answers").text().contains("cluster_state:ok");
    eventually(Duration::from_secs(20), || "Redis owns all slots".to_owned(), is_ok);
    run_all(Runner::Redis, redis.port(), &|| ());
}
