//! A broken cluster shows no green light: not in the probes, the page, `kvorum cluster status` or the alerts' gauges.

use std::thread;
use std::time::Duration;

use serde_json::Value;

use crate::harness::flags::PLAIN;
use crate::harness::http_client::get;
use crate::harness::launch::{kvorum, outcome};
use crate::harness::membership::{address, operate};
use crate::harness::proxies::{prepare_proxy, start_proxy};
use crate::harness::queries::{say, wait_for_page, wait_for_reply, wait_ready};
use crate::harness::requests::connect;
use crate::harness::{Cluster, LIMIT, LONG_WAIT, Node, eventually, eventually_with_backoff};

/// Waits until the table has `text`, and the page and the JSON form have `severity`.
fn wait_for_verdict(node: &Node, severity: Option<&str>, text: &str) {
    let status = |words: &[&str]| operate(node, words).unwrap_or_else(|error| error);
    let agrees = |report: Value| report["health"].is_object() && report["health"]["severity"].as_str() == severity;
    let is_shown = || {
        status(&["status"]).contains(text)
            && agrees(status(&["status", "--json"]).parse().unwrap_or_default())
            && agrees(get(node, "/api/v1/cluster").json())
    };
    eventually_with_backoff(LONG_WAIT, || format!("{severity:?} {text}\n{}", status(&["status"])), is_shown);
}

fn wait_for_gauge(node: &Node, sample: &str) {
    wait_for_page(node, "/metrics", &format!("\nkvorum_{sample}\n"));
}

fn check_split(cluster: &Cluster, node: &Node) {
    wait_for_page(node, "/readyz", "is in another cluster");
    wait_for_page(node, "/readyz/node", "move their data directories away");
    wait_for_verdict(node, Some("critical"), "move their data directories away");
    wait_for_gauge(node, "cluster_split 1");
    assert!(say(node, "GET own").starts_with("CLUSTERDOWN the listed node"));
    let (code, text) = outcome(kvorum(cluster.directory()).args(["health", "--node", &address(node)]));
    assert_eq!(code, Some(1), "{text}");
}

/// Nodes that have each founded a cluster of one.
fn start_apart(count: usize) -> Cluster {
    let mut cluster = Cluster::prepare(1, PLAIN);
    for _ in 1..count {
        cluster.add(PLAIN);
    }
    cluster.nodes.iter_mut().for_each(Node::start);
    // A node without keys would join another cluster by itself.
    cluster.nodes.iter().for_each(|node| wait_for_reply(node, "SET own 1", "OK"));
    cluster
}

fn restart_with(node: &mut Node, flags: [&str; 2]) {
    node.stop();
    node.flags.extend(flags.map(str::to_owned));
    node.start();
}

#[test]
#[ignore = "long"]
fn nodes_that_were_each_started_alone_are_unready_until_the_advice_is_followed() {
    let mut cluster = start_apart(3);
    wait_for_reply(&cluster.nodes[0], "SET kept 1", "OK");
    let list = cluster.nodes.iter().map(address).collect::<Vec<_>>().join(",");
    cluster.nodes.iter_mut().for_each(|node| restart_with(node, ["--initial-cluster", &list]));
    let mut proxy = prepare_proxy(&cluster, &[]);
    *proxy.flags.iter_mut().find(|flag| flag.contains(',')).expect("the list") = address(&cluster.nodes[0]);
    proxy.start();
    cluster.nodes.iter().chain([&proxy]).for_each(|node| check_split(&cluster, node));

    cluster.nodes[1..].iter_mut().for_each(Node::kill);
    cluster.nodes[1..].iter_mut().for_each(Node::wipe);
    cluster.nodes[1..].iter_mut().for_each(Node::start);
    for node in cluster.nodes.iter().chain([&proxy]) {
        wait_for_verdict(node, None, "all well");
        wait_ready(node);
        wait_for_reply(node, "GET kept", "1");
    }
}

#[test]
#[ignore = "ci"]
fn ci_a_lone_node_or_a_proxy_whose_join_names_another_cluster_is_unready() {
    let mut cluster = start_apart(2);
    let mut proxy = prepare_proxy(&cluster, &[]);
    proxy.start();
    check_split(&cluster, &proxy);
    let member = address(&cluster.nodes[0]);
    restart_with(&mut cluster.nodes[1], ["--join", &member]);
    check_split(&cluster, &cluster.nodes[1]);
    wait_ready(&cluster.nodes[0]);
}

#[test]
#[ignore = "ci"]
fn ci_a_proxy_names_no_leader_without_a_quorum_and_is_never_away_for_itself() {
    let mut cluster = Cluster::start(3, PLAIN);
    let proxy = start_proxy(&cluster, &[]);
    let report = || get(&proxy, "/api/v1/cluster").json();
    let is_leaderless = || report()["groups"].as_array().unwrap().iter().all(|group| group["leader"].is_null());
    assert!(!is_leaderless());
    cluster.nodes[1..].iter_mut().for_each(Node::kill);
    eventually(LONG_WAIT, || report().to_string(), is_leaderless);

    cluster.nodes[0].kill();
    let are_all_down = || report()["nodes"].as_array().unwrap().iter().all(|node| node["state"] == "down");
    eventually(LONG_WAIT, || report().to_string(), are_all_down);
    assert!(is_leaderless());
    assert_eq!(report()["proxies"][0]["connected"], true);
}

#[test]
#[ignore = "long"]
fn the_time_that_a_node_was_away_is_not_blamed_on_its_disk() {
    let mut cluster = Cluster::start(3, PLAIN);
    cluster.nodes[2].kill();
    wait_for_reply(&cluster.nodes[0], "SET missed 1", "OK");
    // This is twice the time after which a connected replica counts as stalled.
    thread::sleep(Duration::from_secs(10));
    let counts_it = |node: &Node| !node.ask_http("/metrics").contains("\nkvorum_replicas_stalled 0\n");
    assert!(cluster.nodes[..2].iter().any(counts_it), "the gauge counts the replicas of absent nodes too");
    let report = get(&cluster.nodes[0], "/api/v1/cluster").json();
    let mut replicas =
        report["groups"].as_array().unwrap().iter().flat_map(|group| group["replicas"].as_array().unwrap());
    assert!(replicas.all(|replica| replica["stalled_seconds"].is_null()), "{report}");

    cluster.nodes[2].start();
    let table = || operate(&cluster.nodes[0], &["status"]).unwrap_or_else(|error| error);
    eventually(LONG_WAIT, table, || {
        let shown = table();
        assert!(!shown.contains("check that node's disk"), "{shown}");
        shown.contains("all well")
    });
}

#[test]
#[ignore = "long"]
fn a_store_at_maxmemory_is_critical_and_a_full_cache_is_well() {
    let cluster = Cluster::start(3, &[PLAIN, &["--maxmemory", "2mb"]].concat());
    let node = &cluster.nodes[0];
    let value = "v".repeat(50_000);
    assert!((0..200).any(|key| say(node, &format!("SET {key} {value}")).starts_with("OOM")));
    for (setting, severity, text, sample) in [
        ("maxmemory-policy noeviction", Some("critical"), "3 node(s) with FULL MEMORY", "memory_full 1"),
        ("maxmemory 2200kb", Some("warning"), "3 node(s) NEARLY FULL", "memory_nearly_full 1"),
        ("maxmemory 2mb maxmemory-policy volatile-lru", Some("critical"), "FULL MEMORY", "memory_full 1"),
        ("maxmemory-policy allkeys-lru", None, "all well", "memory_nearly_full 0"),
    ] {
        wait_for_reply(node, &format!("CONFIG SET {setting}"), "OK");
        wait_for_verdict(node, severity, text);
        wait_for_gauge(node, sample);
    }
}

#[test]
#[ignore = "ci"]
fn ci_a_store_at_its_capacity_is_critical_without_maxmemory() {
    let cluster = Cluster::start(1, &[PLAIN, &["--memory-limit", "128mb", "--threads", "2"]].concat());
    let node = &cluster.nodes[0];
    let value = "v".repeat(250_000);
    let mut client = connect(node);
    let mut keys = 0..10_000;
    let table = || operate(node, &["status"]).unwrap_or_else(|error| error);
    // The capacity may rise after a refusal, so the writes go on.
    eventually(LIMIT, table, || {
        keys.any(|key| client.call(&["SET", &key.to_string(), &value]).unwrap().text().starts_with("OOM"))
            && node.ask_http("/metrics").contains("\nkvorum_memory_full 1\n")
            && table().contains("FULL MEMORY")
    });
    wait_for_reply(node, "FLUSHALL", "OK");
    wait_for_verdict(node, None, "all well");
}
