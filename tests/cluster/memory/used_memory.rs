//! What INFO, MEMORY, /metrics and the cluster's status say about a real node's memory and hit ratio.

use crate::harness::membership::operate;
use crate::harness::proxies::start_proxy;
use crate::harness::queries::setting;
use crate::harness::{Cluster, LIMIT, Node, eventually};

fn info(node: &Node, name: &str) -> f64 {
    let text = node.ask(&["INFO"]).text();
    let value = text.lines().find_map(|line| line.strip_prefix(name)?.strip_prefix(':')?.parse().ok());
    value.unwrap_or_else(|| panic!("{name} in {text}"))
}

/// The sum over all labels.
fn metric(node: &Node, name: &str) -> f64 {
    let text = node.ask_http("/metrics");
    let samples = text.lines().filter_map(|line| line.strip_prefix(name)?.rsplit_once(' ')?.1.parse::<f64>().ok());
    samples.sum()
}

#[test]
#[ignore = "long"]
fn used_memory_follows_the_data_on_every_replica_and_its_peak_stays() {
    let cluster = Cluster::start(3, &["--maxmemory", "100mb"]);
    let mut client = cluster.client();
    let value = "x".repeat(100_000);
    for number in 0..100 {
        assert_eq!(client.call(&["SET", &format!("key:{number}"), &value]).unwrap().text(), "OK");
    }
    for node in &cluster.nodes {
        eventually(LIMIT, || node.log(), || (10e6..13e6).contains(&info(node, "used_memory")));
        eventually(LIMIT, || node.log(), || metric(node, "kvorum_memory_keyspace_bytes") == info(node, "used_memory"));
        assert_eq!([info(node, "maxmemory"), metric(node, "kvorum_memory_max_bytes")], [104_857_600.0; 2]);
        assert!(info(node, "mem_aof_buffer") > 0.0 && metric(node, "kvorum_memory_log_bytes") > 0.0);
    }
    let status = operate(&cluster.nodes[0], &["status"]).unwrap();
    assert_eq!(status.matches(" of 100.0 MB (1").count(), 3, "{status}");

    for number in 1..100 {
        assert_eq!(client.call(&["DEL", &format!("key:{number}")]).unwrap().text(), "1");
    }
    for node in &cluster.nodes {
        eventually(LIMIT, || node.log(), || info(node, "used_memory") < 1e6);
        assert!(info(node, "used_memory_peak") >= 10e6);
    }
}

#[test]
fn a_node_without_maxmemory_shows_its_limit_and_where_its_memory_is() {
    let cluster = Cluster::start(1, &["--memory-limit", "256mb"]);
    let node = &cluster.nodes[0];
    let limit = f64::from(256 << 20);
    assert_eq!(info(node, "memory_limit"), limit);
    for name in ["charge", "capacity", "free"] {
        assert!((1.0..limit).contains(&info(node, &format!("memory_{name}"))), "{name}");
        let is_sampled = || (1.0..limit).contains(&metric(node, &format!("kvorum_memory_{name}_bytes")));
        eventually(LIMIT, || name.to_owned(), is_sampled);
    }
    let mut connection = node.connect();
    connection.call(&["MULTI"]).unwrap();
    connection.call(&["SET", "k", &"x".repeat(2_000_000)]).unwrap();
    let granted = || metric(node, "kvorum_memory_granted_bytes{part=\"clients\"}").min(info(node, "memory_clients"));
    eventually(LIMIT, || node.ask(&["INFO", "memory"]).text(), || granted() >= 2e6);
    assert!(node.ask_http("/api/v1/cluster").contains("\"limit_bytes\":268435456"));
    assert!(operate(node, &["status"]).unwrap().contains(" MB (0%)"));
}

#[test]
#[ignore = "ci"]
fn ci_a_store_that_refuses_writes_looks_full_in_info_also_through_a_proxy() {
    let flags = ["--memory-limit", "64mb", "--storage", "memory", "--cluster-enabled", "no"];
    let cluster = Cluster::start(1, &flags);
    let node = &cluster.nodes[0];
    let proxy = &start_proxy(&cluster, &[]);
    let fullness = |asked| info(asked, "used_memory") / info(asked, "maxmemory");
    assert!(fullness(node) < 0.1 && fullness(proxy) < 0.1);
    let mut client = node.connect();
    let value = "x".repeat(100_000);
    let mut replies = (0..1000).map(|number| client.call(&["SET", &format!("key:{number}"), &value]).unwrap().text());
    assert!(replies.find(|reply| reply != "OK").unwrap().starts_with("OOM"));
    for asked in [node, proxy] {
        assert!((0.9..1.2).contains(&fullness(asked)), "{}", asked.ask(&["INFO", "memory"]).text());
        assert_eq!(setting(asked, "maxmemory"), "0");
    }
    assert_eq!(metric(node, "kvorum_memory_max_bytes"), 0.0);
    assert_eq!(node.ask(&["CONFIG", "SET", "maxmemory", "1000000"]).text(), "OK");
    eventually(LIMIT, || proxy.log(), || [node, proxy].map(|asked| info(asked, "maxmemory")) == [1e6; 2]);
}

#[test]
#[ignore = "long"]
fn a_proxy_shows_the_memory_of_the_fullest_server() {
    let mut cluster = Cluster::prepare(3, &["--memory-limit", "1gb", "--groups", "auto"]);
    cluster.nodes[1].replace_flag("--memory-limit", "128mb");
    cluster.nodes.iter_mut().for_each(Node::start);
    cluster.wait_ready();
    let proxy = &start_proxy(&cluster, &[]);
    assert_eq!(proxy.ask(&["SET", "k", &"x".repeat(1_000_000)]).text(), "OK");
    let is_shown = || info(proxy, "used_memory") > 1e6 && (50e6..128e6).contains(&info(proxy, "maxmemory"));
    eventually(LIMIT, || proxy.ask(&["INFO", "memory"]).text(), is_shown);
}

#[test]
fn resetstat_resets_the_hit_ratio_but_not_the_metrics() {
    let cluster = Cluster::start(1, &[]);
    let node = &cluster.nodes[0];
    let mut connection = node.connect();
    connection.call(&["SET", "a", "1"]).unwrap();
    for key in ["a", "a", "a", "b"] {
        connection.call(&["GET", key]).unwrap();
    }
    assert_eq!(info(node, "keyspace_hit_ratio"), 0.75);
    assert!(node.ask(&["MEMORY", "DOCTOR"]).text().contains("Hit ratio: 75.0 %"));
    assert_eq!(node.ask(&["CONFIG", "RESETSTAT"]).text(), "OK");
    assert_eq!(info(node, "keyspace_hit_ratio"), 0.0);
    let counted = || ["kvorum_keyspace_hits_total", "kvorum_keyspace_misses_total"].map(|name| metric(node, name));
    eventually(LIMIT, || format!("{:?}", counted()), || counted() == [3.0, 1.0]);
    assert!(metric(node, "kvorum_memory_clients_bytes") > 0.0);
}
