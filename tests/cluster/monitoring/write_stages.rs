//! The stages of sampled writes, in LATENCY and the metrics.

use std::time::Duration;

use crate::harness::shim::Shim;
use crate::harness::{Cluster, Connection, LONG_WAIT, Node, Reply, eventually};

/// Of this many writes on one connection, one is sampled.
const PERIOD: usize = 101;
const STAGES: [&str; 5] = ["queue", "sync", "peers", "apply", "reply"];
const PLAIN: [&str; 4] = ["--groups", "1", "--cluster-enabled", "no"];

/// Sends commands that are separated by semicolons, in one pipeline.
fn send(connection: &mut Connection, lines: &str) {
    connection.send_raw(format!("{}\r\n", lines.replace(';', "\r\n")).as_bytes()).expect("sends");
}

fn receive(connection: &mut Connection, lines: &str) {
    for _ in lines.split(';') {
        let reply = connection.receive().expect("answers");
        assert!(!matches!(reply, Reply::Error(_)), "{lines}: {reply:?}");
    }
}

/// The names in a reply to LATENCY HISTOGRAM, each with its number of calls.
fn histograms(node: &Node, names: &[&str]) -> Vec<(String, String)> {
    let reply = node.ask(&[&["LATENCY", "HISTOGRAM"], names].concat());
    reply.items().chunks(2).map(|pair| (pair[0].text(), pair[1].items()[1].text())).collect()
}

/// Repeats the pipeline for one period, and returns the number of samples that this has given the leader.
fn samples_of(lines: &str, node: &Node, leader: &Node) -> usize {
    assert_eq!(leader.ask(&["CONFIG", "RESETSTAT"]).text(), "OK");
    let mut connection = node.connect();
    // A sample is recorded after its reply is sent, and before the connection's next request runs.
    for lines in std::iter::repeat_n(lines, PERIOD).chain(["GET k"]) {
        send(&mut connection, lines);
        receive(&mut connection, lines);
    }
    histograms(leader, &["write|total"]).first().map_or(0, |(_, calls)| calls.parse().expect("a number"))
}

fn metric(scrape: &str, series: &str) -> f64 {
    let value = scrape.lines().find_map(|line| line.strip_prefix(series)?.strip_prefix(' ')?.parse().ok());
    value.unwrap_or_else(|| panic!("no {series} in {scrape}"))
}

#[test]
#[ignore = "ci"]
fn ci_one_write_in_a_hundred_is_sampled_and_its_stages_add_up() {
    let cluster = Cluster::start(1, &["--storage", "memory"]);
    let node = &cluster.nodes[0];
    for (lines, expected) in [
        ("GET k", 0),
        ("SET k v;BLPOP list 0.001", 0),
        ("EVAL \"return redis.call('GET', KEYS[1])\" 1 k", 0),
        ("SET k v", 1),
        ("MULTI;INCR n;EXEC", 1),
        ("EVAL \"return redis.call('INCR', KEYS[1])\" 1 n", 1),
        ("SET k v;DBSIZE;SET k w", 1),
    ] {
        assert_eq!(samples_of(lines, node, node), expected, "{lines}");
    }
    let names = STAGES.iter().chain(&["total"]).map(|stage| (format!("write|{stage}"), "1".to_owned()));
    assert_eq!(histograms(node, &["write"]), names.collect::<Vec<_>>());
    assert!(histograms(node, &[]).iter().all(|(name, _)| !name.starts_with("write")), "they are not commands");
    assert!(node.ask(&["LATENCY", "DOCTOR"]).text().contains("Stages of 1 sampled writes"));
    let scrape = node.ask_http("/metrics");
    let of_stages = |part: &str| -> f64 {
        STAGES
            .iter()
            .map(|stage| metric(&scrape, &format!("kvorum_write_stage_seconds_{part}{{stage=\"{stage}\"}}")))
            .sum()
    };
    assert!((of_stages("count") - 20.0).abs() < 0.5, "{scrape}");
    let total = metric(&scrape, "kvorum_write_seconds_sum");
    assert!(total > 0.0 && (of_stages("sum") - total).abs() < 1e-7, "{scrape}");
}

/// Writes on many connections at once, until the leader has recorded a spike of the event.
fn write_until_spike(leader: &Node, event: &str) {
    leader.ask(&["LATENCY", "RESET"]);
    let mut connections: Vec<Connection> = (0..PERIOD).map(|_| leader.connect()).collect();
    let has_spike = || {
        for step in [send, receive] {
            connections.iter_mut().for_each(|connection| step(connection, "SET k v"));
        }
        !leader.ask(&["LATENCY", "HISTORY", event]).items().is_empty()
    };
    eventually(LONG_WAIT, || format!("{event} has a spike\n{}", leader.ask(&["LATENCY", "DOCTOR"]).text()), has_spike);
    assert!(leader.ask(&["LATENCY", "LATEST"]).items().iter().any(|spike| spike.items()[0].text() == event));
}

#[test]
#[ignore = "long"]
fn slow_disks_show_as_peers_or_as_sync_and_forwarded_writes_count_at_the_leader() {
    let mut cluster = Cluster::prepare(3, &[&PLAIN[..], &["--latency-monitor-threshold", "100"]].concat());
    let shims: Option<Vec<Shim>> = ["a", "b", "c"].iter().map(|name| Shim::build(cluster.directory(), name)).collect();
    let Some(shims) = shims else { return };
    for (shim, node) in shims.iter().zip(&mut cluster.nodes) {
        shim.load_into(node);
        node.start();
    }
    cluster.wait_ready();
    let first = cluster.leader_of("k");
    let leader = &cluster.nodes[first];
    let follower = &cluster.nodes[(first + 1) % 3];
    assert_eq!(samples_of("SET k v", follower, leader), 1);
    assert_eq!(histograms(follower, &["write"]), []);
    let delay = Duration::from_millis(150);
    [1, 2].iter().for_each(|offset| shims[(first + offset) % 3].slow_syncs(delay));
    write_until_spike(leader, "write-peers");
    shims[first].slow_syncs(delay);
    write_until_spike(leader, "write-sync");
}
