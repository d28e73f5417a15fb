//! Moves of one very large slot between two groups of a full node.

use super::full_node_clients::{WAIT, call, connect, fill, info};
use crate::harness::cgroup::{check_within_limit, start_limited};
use crate::harness::moves::place;
use crate::harness::{Cluster, Connection, eventually};

/// Stores keys of one slot, which do not expire.
fn start(flags: &[&str], key_count: usize, value_bytes: usize) -> Cluster {
    let own = ["--cluster-enabled", "no", "--storage", "memory", "--park-ms-max", "30000", "--groups", "2"];
    let cluster = start_limited(1, 256, &[&own[..], flags].concat());
    let client = &mut connect(&cluster.nodes[0]);
    (0..key_count).step_by(200).for_each(|first| store(client, first..first + 200, value_bytes));
    cluster
}

fn store(client: &mut Connection, numbers: impl Iterator<Item = usize>, value_bytes: usize) {
    let (keys, value): (Vec<_>, _) =
        (numbers.map(|number| format!("{{t}}{number}")).collect(), "v".repeat(value_bytes));
    let words: Vec<_> = ["MSET"].into_iter().chain(keys.iter().flat_map(|key| [&key[..], &value])).collect();
    assert_eq!(call(client, &words), "OK");
}

/// Returns the target group.
fn begin_move(cluster: &Cluster) -> &'static str {
    let (slot, group) = place(cluster, 0, "{t}").expect("the key has a slot");
    let target = if group == "1" { "2" } else { "1" };
    assert_eq!(call(&mut connect(&cluster.nodes[0]), &["CLUSTER", "KVORUM", "MOVE", &slot, target]), "OK");
    target
}

#[test]
#[ignore = "long"]
fn a_slot_that_does_not_fit_twice_stays_and_displaces_nothing() {
    for policy in ["allkeys-lru", "noeviction"] {
        let mut cluster = start(&["--maxmemory-policy", policy], 28_000, 4000);
        fill(&cluster.nodes[0]);
        begin_move(&cluster);
        let node = &mut cluster.nodes[0];
        eventually(WAIT, || node.log(), || node.log().contains("its nodes have no memory for the slot"));
        assert!(info(node, "used_memory") > 140_000_000);
        check_within_limit(node);
    }
}

#[test]
#[ignore = "long"]
fn a_cache_evicts_for_an_arriving_slot() {
    let mut cluster = start(&["--maxmemory-policy", "volatile-lru"], 2800, 20_000);
    fill(&cluster.nodes[0]);
    let target = begin_move(&cluster);
    let is_moved = || place(&cluster, 0, "{t}").is_some_and(|(_, group)| group == target);
    eventually(WAIT, || cluster.nodes[0].log(), is_moved);
    let node = &mut cluster.nodes[0];
    // The topology names the target first. The slot counts as used again once the target serves it.
    assert_eq!(call(&mut connect(node), &["STRLEN", "{t}0"]), "20000");
    assert!(info(node, "used_memory") > 100_000_000, "{}", node.ask(&["INFO", "memory"]).text());
    check_within_limit(node);
}

#[test]
#[ignore = "long"]
fn one_write_to_all_tables_of_a_moving_slot_ends_the_attempt_instead_of_the_node() {
    let mut cluster = start(&["--maxmemory-policy", "volatile-lru", "--move-rate-max", "1mb"], 280_000, 200);
    begin_move(&cluster);
    let node = &mut cluster.nodes[0];
    let is_sent = |line: &str| line.starts_with("kvorum_moved_bytes_total") && !line.ends_with(" 0");
    eventually(WAIT, || node.log(), || node.ask_http("/metrics").lines().any(is_sent));
    fill(node);
    store(&mut connect(node), (0..280_000).step_by(100), 200);
    eventually(WAIT, || node.log(), || node.log().contains("a slot cannot be moved now"));
    check_within_limit(node);
}
