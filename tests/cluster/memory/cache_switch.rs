//! `--cache`: what it founds, and that it turns no store into a cache.

use std::time::Duration;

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
        assert_eq!(settings, ["allkeys-weighted", "memory", "no", "128mb"]);
        assert_eq!(say(&mut connect(node), "MSET a 1 b 2 ; RENAME a c ; MGET b c"), "OK ; OK ; 2 1");
        write_mib(node, 3 * number..3 * (number + 1));
    }
    assert_eq!(group_count(&cluster.nodes[0]), 1);
    assert!(figure(&cluster.nodes[cluster.leader_of("a")], "evicted_keys") > 0);
}

/// Bentocache, Cacheable and MediaWiki invalidate in this way.
#[test]
#[ignore = "ci"]
fn ci_the_set_of_an_absent_key_outlives_the_leader_that_acknowledged_it() {
    let mut cluster = Cluster::start(3, CACHE);
    let leader = cluster.leader_of("tag:0");
    let followers = [1, 2].map(|offset| (leader + offset) % 3);
    let mut client = connect(&cluster.nodes[leader]);
    // Nothing is committed while the followers stand still.
    for follower in followers {
        cluster.nodes[follower].signal("STOP");
        cluster.nodes[follower].wait_stopped();
    }
    client.set_timeout(Duration::from_millis(100));
    assert!(client.call(&["SET", "tag:0", "purged"]).is_err(), "the write is acknowledged without a quorum");
    for follower in followers {
        cluster.nodes[follower].signal("CONT");
    }

    let leader = cluster.leader_of("tag:1");
    assert_eq!(say(&mut connect(&cluster.nodes[leader]), "SET tag:1 purged"), "OK");
    cluster.nodes[leader].kill();
    wait_for_reply(&cluster.nodes[(leader + 1) % 3], "GET tag:1", "purged");
}

#[test]
#[ignore = "ci"]
fn ci_a_store_refuses_a_node_that_restarts_or_joins_as_a_cache() {
    for (storage, reason) in [(&[][..], "If this node has --cache"), (IN_MEMORY, "its cluster is a store")] {
        let mut cluster = Cluster::start(1, &[PLAIN, storage].concat());
        let join = address(&cluster.nodes[0]);
        let mut joiner = Cluster::prepare(1, &[CACHE, &["--join", &join]].concat());
        check_refused(&mut joiner.nodes[0], "its cluster is a store");
        assert!(!joiner.nodes[0].log().contains("early-fills"), "{}", joiner.nodes[0].log_tail());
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
        assert_eq!(setting(node, "maxmemory-policy"), "noeviction");
    }
}

#[test]
#[ignore = "ci"]
fn ci_the_switch_overrides_no_later_choice_and_the_refusals_advice_works() {
    let mut cluster = Cluster::start(1, &[PLAIN, IN_MEMORY].concat());
    let node = &mut cluster.nodes[0];
    wait_for_reply(node, "CONFIG SET evict-only none maxmemory-policy allkeys-lru", "OK");
    node.flags.extend(CACHE.iter().map(|word| (*word).to_owned()));
    for expected in ["allkeys-lru", "noeviction"] {
        assert_eq!(node.stop(), Some(0));
        node.start();
        wait_ready(node);
        assert_eq!(setting(node, "maxmemory-policy"), expected);
        wait_for_reply(node, "CONFIG SET maxmemory-policy noeviction", "OK");
    }
}
