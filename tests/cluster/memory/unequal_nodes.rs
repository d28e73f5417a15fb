//! Caches whose nodes have different memory limits.

use crate::harness::cgroup::{Cgroup, check_within_limit};
use crate::harness::copies::field;
use crate::harness::host::VIOLATION;
use crate::harness::queries::{say, wait_for_page};
use crate::harness::standby::write_mib;
use crate::harness::{Cluster, LONG_WAIT, Node, eventually};

const SMALL_MIB: u64 = 96;

fn used_mib(node: &Node) -> u64 {
    field(&node.ask(&["INFO"]).text(), "used_memory").parse::<u64>().unwrap() >> 20
}

/// The last node is the small one. It is stopped while the others grow beyond its limit, and has just started again.
fn outgrow_small_node(large_mib: u64, flags: &[&str]) -> Cluster {
    let mut cluster = Cluster::prepare(3, &[&["--cluster-enabled", "no", "--threads", "2"], flags].concat());
    for (node, limit_mib) in cluster.nodes.iter_mut().zip([large_mib, large_mib, SMALL_MIB]) {
        node.cgroup = Some(Cgroup::new(limit_mib));
        node.start();
    }
    cluster.wait_ready();
    write_mib(&cluster.nodes[0], 0..10);
    assert_eq!(cluster.nodes[2].stop(), Some(0));
    let mut written_mib = 10;
    while used_mib(&cluster.nodes[0]) < 90 {
        write_mib(&cluster.nodes[0], written_mib..written_mib + 1);
        written_mib += 1;
    }
    cluster.nodes[2].start();
    cluster
}

#[test]
#[ignore = "long"]
fn a_cache_evicts_for_a_small_node_that_it_has_outgrown() {
    // The largest nodes are never half full.
    for (large_mib, layout) in [(160, ["--groups", "1"]), (400, ["--groups", "3"]), (160, ["--storage", "memory"])] {
        let mut cluster =
            outgrow_small_node(large_mib, &[&layout[..], &["--maxmemory-policy", "allkeys-lru"]].concat());
        let [large, _, small] = &cluster.nodes[..] else { unreachable!("there are three") };
        let is_ready = || small.ask_http("/readyz/node").contains(" 200 ");
        let is_back = || is_ready() && say(large, "DEBUG DIGEST") == say(small, "DEBUG DIGEST");
        eventually(LONG_WAIT, || format!("{VIOLATION}{layout:?}: {}", small.log()), is_back);
        assert!(used_mib(large) > 30, "{layout:?}: the cache is down to {} MiB", used_mib(large));
        cluster.nodes.iter_mut().for_each(check_within_limit);
    }
}

#[test]
#[ignore = "long"]
fn a_node_that_is_too_small_for_the_protected_keys_costs_the_others_nothing() {
    let mut cluster = outgrow_small_node(160, &["--evict-only", "cache:"]);
    let [large, _, small] = &cluster.nodes[..] else { unreachable!("there are three") };
    assert_eq!(say(large, "SET cache:page kept"), "OK");
    wait_for_page(small, "/readyz/node", "waits for memory");
    assert_eq!(say(large, "SET session new"), "OK");
    assert_eq!(say(large, "GET cache:page"), "kept");
    cluster.nodes.iter_mut().for_each(check_within_limit);
}
