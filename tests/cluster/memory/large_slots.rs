//! Moves of one very large slot, whose source is full.

use std::sync::atomic::{AtomicBool, Ordering::Relaxed};

use super::full_node_clients::{WAIT, call, connect, fill, info};
use crate::harness::cgroup::{check_within_limit, start_limited};
use crate::harness::moves::place;
use crate::harness::requests::say;
use crate::harness::{Cluster, Connection, eventually, holds_within};

/// Stores keys of one slot, which do not expire.
fn start(flags: &[&str], key_count: usize, value_bytes: usize) -> Cluster {
    let own = ["--cluster-enabled", "no", "--storage", "memory", "--park-ms-max", "30000", "--groups", "2"];
    let cluster = start_limited(1, 256, &[&own[..], flags].concat());
    let client = &mut connect(&cluster.nodes[0]);
    (0..key_count).step_by(200).for_each(|first| store(client, first..first + 200, value_bytes));
    cluster
}

fn store(client: &mut Connection, numbers: impl Iterator<Item = usize>, value_bytes: usize) {
    let keys: Vec<_> = numbers.map(|number| format!("{{t}}{number}")).collect();
    let value = "v".repeat(value_bytes);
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
fn a_slot_that_is_written_all_over_leaves_a_full_node() {
    const KEY_COUNT: usize = 160_000;
    let flags = ["--cluster-enabled", "no", "--storage", "memory", "--groups", "2", "--replicas", "1"];
    let mut cluster = start_limited(2, 128, &[&flags[..], &["--park-ms-max", "30000"]].concat());
    let source = cluster.leader_of("{t}");
    cluster.nodes.swap(0, source);
    let client = &mut connect(&cluster.nodes[0]);
    let value = "v".repeat(100_000);
    (0..KEY_COUNT).step_by(200).for_each(|first| store(client, first..first + 200, 200));
    let group_of = |key: &str| place(&cluster, 0, key).expect("the key has a slot").1;
    let tag = (0..).map(|number| format!("{{{number}}}")).find(|tag| group_of(tag) == group_of("{t}")).unwrap();
    assert!((0..2000).any(|number| call(client, &["SET", &format!("{tag}{number}"), &value]) != "OK"));
    // Each round writes to nearly all sub-tables of the slot, which a full store allows.
    let keys = |round: usize| (round % 400..KEY_COUNT).step_by(400).map(|number| format!("{{t}}{number}"));
    let expiry = |round: usize| (4_000_000_000 + round).to_string();
    let is_done = AtomicBool::new(false);
    let (is_moved, round_count) = std::thread::scope(|scope| {
        let writer = scope.spawn(|| {
            let write = |round: &usize| {
                let requests: Vec<_> = keys(*round).map(|key| format!("EXPIREAT {key} {}", expiry(*round))).collect();
                assert!(say(client, &requests.join(" ; ")).split(" ; ").all(|reply| reply == "1"));
                std::thread::sleep(std::time::Duration::from_millis(50));
            };
            (0..).take_while(|_| !is_done.load(Relaxed)).inspect(write).count()
        });
        let target = begin_move(&cluster);
        let has_failed = || cluster.nodes[0].log().contains("a slot cannot be moved now");
        let is_moved = holds_within(WAIT, || has_failed() || group_of("{t}") == target) && !has_failed();
        is_done.store(true, Relaxed);
        (is_moved, writer.join().expect("all writes succeed"))
    });
    assert!(is_moved, "{}", cluster.nodes[0].log());
    for round in round_count.saturating_sub(400)..round_count {
        let requests: Vec<_> = keys(round).map(|key| format!("EXPIRETIME {key}")).collect();
        assert!(say(client, &requests.join(" ; ")).split(" ; ").all(|reply| reply == expiry(round)), "round {round}");
    }
    cluster.nodes.iter_mut().for_each(check_within_limit);
}
