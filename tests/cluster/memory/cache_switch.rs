//! `--cache`: what it founds, and that it turns no store into a cache.

use crate::harness::flags::PLAIN;
use crate::harness::membership::{address, group_count, status};
use crate::harness::queries::{setting, wait_for_reply, wait_ready};
use crate::harness::requests::{connect, say};
use crate::harness::spilling::figure;
use crate::harness::standby::write_mib;
use crate::harness::{Cluster, LONG_WAIT, Node};

const CACHE: &[&str] = &["--cache", "128mb"];
const IN_MEMORY: &[&str] = &["--storage", "memory"];

fn check_refused(node: &mut Node, reason: &str) {
    node.start();
    assert_eq!(node.wait(LONG_WAIT), Some(1), "{}", node.log_tail());
    assert!(node.log().contains(reason), "{}", node.log_tail());
}

#[test]
#[ignore = "ci"]
fn ci_every_node_of_a_cache_serves_any_keys_and_evicts() {
    let cluster = Cluster::start(3, &[CACHE, &["--maxmemory", "4mb"]].concat());
    for (node, number) in cluster.nodes.iter().zip(0..) {
        let settings = ["maxmemory-policy", "storage", "early-fills", "cache"].map(|name| setting(node, name));
        assert_eq!(settings, ["allkeys-weighted", "memory", "yes", "128mb"]);
        assert_eq!(say(&mut connect(node), "MSET a 1 b 2 ; RENAME a c ; MGET b c"), "OK ; OK ; 2 1");
        write_mib(node, 3 * number..3 * (number + 1));
    }
    assert_eq!(group_count(&cluster.nodes[0]), 1);
    assert!(figure(&cluster.nodes[cluster.leader_of("a")], "evicted_keys") > 0);
}

#[test]
#[ignore = "ci"]
fn ci_a_store_refuses_a_node_that_restarts_or_joins_as_a_cache() {
    for (storage, reason) in [(&[][..], "If this node has --cache"), (IN_MEMORY, "its cluster is a store")] {
        let mut cluster = Cluster::start(1, &[PLAIN, storage].concat());
        let join = address(&cluster.nodes[0]);
        let mut joiner = Cluster::prepare(1, &[CACHE, &["--join", &join]].concat());
        check_refused(&mut joiner.nodes[0], "its cluster is a store");
        assert_eq!(status(&cluster.nodes[0])["nodes"].as_array().unwrap().len(), 1);

        let node = &mut cluster.nodes[0];
        assert_eq!(node.stop(), Some(0));
        node.flags.extend(CACHE.iter().map(|word| (*word).to_owned()));
        check_refused(node, reason);
        // A founder that has lost its record does not found the settings again.
        std::fs::remove_file(node.directory.join("last-settings")).unwrap();
        node.flags.extend(["--storage", if storage.is_empty() { "disk" } else { "memory" }].map(str::to_owned));
        node.start();
        wait_ready(node);
        assert_eq!(["maxmemory-policy", "early-fills"].map(|name| setting(node, name)), ["noeviction", "no"]);
    }
}

#[test]
#[ignore = "ci"]
fn ci_the_switch_overrides_no_later_choice_and_the_refusals_advice_works() {
    let mut cluster = Cluster::start(1, &[PLAIN, IN_MEMORY].concat());
    let node = &mut cluster.nodes[0];
    wait_for_reply(node, "CONFIG SET evict-only none maxmemory-policy allkeys-lru early-fills yes", "OK");
    node.flags.extend(CACHE.iter().map(|word| (*word).to_owned()));
    for expected in [["allkeys-lru", "yes"], ["noeviction", "no"]] {
        assert_eq!(node.stop(), Some(0));
        node.start();
        wait_ready(node);
        assert_eq!(["maxmemory-policy", "early-fills"].map(|name| setting(node, name)), expected);
        wait_for_reply(node, "CONFIG SET maxmemory-policy noeviction early-fills no", "OK");
    }
}
