//! Whole nodes on the fallbacks that replace Linux's own features on macOS (`crates/runtime/src/platform/linux.rs`).

use crate::harness::{Cluster, Node, skip};

#[test]
#[ignore = "long"]
fn a_cluster_on_the_portable_fallbacks_keeps_its_data_through_a_crash() {
    if !cfg!(debug_assertions) {
        return skip("a build with debug assertions, to switch to the fallbacks");
    }
    let mut cluster = Cluster::prepare(3, &["--log-segment-bytes", "1mb"]);
    cluster.nodes.iter_mut().for_each(|node| node.set_environment("_KVORUM_PORTABLE", "1"));
    cluster.nodes.iter_mut().for_each(Node::start);
    cluster.wait_ready();
    // Larger than the send buffer, and together more than one segment.
    let keys = ["a", "b", "c", "d"];
    let value = "x".repeat(600_000);
    let mut client = cluster.client();
    for key in keys {
        assert_eq!(client.call(&["SET", key, &value]).unwrap().text(), "OK");
    }
    let memory = cluster.nodes[0].ask(&["INFO", "memory"]).text();
    assert!(memory.contains("used_memory_rss:0\r\n"), "the node does not read /proc: {memory}");

    cluster.nodes.iter_mut().for_each(Node::kill);
    cluster.nodes.iter_mut().for_each(Node::start);
    cluster.wait_ready();
    let mut client = cluster.client();
    for key in keys {
        assert!(client.call(&["GET", key]).unwrap().text() == value, "{key}");
    }
}
