//! One node of three has a slow disk: its clients notice nothing, and its view of the cluster stays current.

use std::time::{Duration, Instant};

use crate::harness::flags::{DEFAULT_TIMERS, PLAIN};
use crate::harness::membership::{address, homes, status, take_leadership};
use crate::harness::moves::{place, start_move};
use crate::harness::queries::{say, wait_for_reply, wait_node_ready};
use crate::harness::shim::Shim;
use crate::harness::standby::write_mib;
use crate::harness::{Cluster, LIMIT, Node, Reply, WAIT, eventually};

/// Several times as long as a request waits for a leader.
const SLOW_SYNC: Duration = Duration::from_secs(6);
/// How long the slow node's client goes on after a change.
const WATCH_TIME: Duration = Duration::from_secs(4);
const ONE_GROUP: &[&str] = &["--groups", "1"];

/// Three nodes in plain mode, and what slows each node's disk.
fn start(flags: &[&str]) -> Option<(Cluster, Vec<Shim>)> {
    let mut cluster = Cluster::prepare(3, &[PLAIN, DEFAULT_TIMERS, flags].concat());
    let shims = ["a", "b", "c"].iter().map(|name| Shim::build(cluster.directory(), name));
    let shims = shims.collect::<Option<Vec<_>>>()?;
    for (shim, node) in shims.iter().zip(&mut cluster.nodes) {
        shim.load_into(node);
        node.start();
    }
    cluster.wait_ready();
    cluster.nodes.iter().for_each(wait_node_ready);
    assert_eq!(say(&cluster.nodes[0], "SET k 0"), "OK");
    Some((cluster, shims))
}

fn meta_leader(cluster: &Cluster) -> usize {
    let status = status(&cluster.nodes[0]);
    let nodes = status["nodes"].as_array().expect("nodes");
    let leader = nodes.iter().find(|node| node["id"] == status["groups"][0]["leader"]).expect("a leader");
    cluster.nodes.iter().position(|node| leader["address"] == address(node)).expect("a member")
}

/// Makes every node write its node file.
fn change_setting(at: &Node, slow: &Node) {
    assert_eq!(say(at, "CONFIG SET maxmemory 1gb"), "OK");
    wait_for_reply(slow, "CONFIG GET maxmemory", "maxmemory 1073741824");
}

/// Writes and reads the key `k` at `node`, from before `change` until well after it.
fn check_is_served(node: &Node, change: impl FnOnce() + Send) {
    std::thread::scope(|scope| {
        let changing = scope.spawn(change);
        let mut changed = None;
        for count in 1.. {
            let replies = [say(node, "INCR k"), say(node, "GET k")];
            assert_eq!(replies, [count.to_string(), count.to_string()], "{}", node.log());
            if changing.is_finished() && changed.get_or_insert_with(Instant::now).elapsed() > WATCH_TIME {
                break;
            }
        }
    });
}

#[test]
#[ignore = "long"]
fn a_follower_that_is_storing_a_setting_finds_the_next_leader() {
    let Some((cluster, shims)) = start(ONE_GROUP) else { return };
    let first = cluster.leader_of("k");
    let [leader, slow, next] = [0, 1, 2].map(|offset| &cluster.nodes[(first + offset) % 3]);
    shims[(first + 1) % 3].slow_syncs(SLOW_SYNC);
    change_setting(leader, slow);
    check_is_served(slow, || take_leadership(next));
}

#[test]
#[ignore = "long"]
fn a_leader_that_is_storing_its_vote_finds_its_successor() {
    let Some((cluster, shims)) = start(ONE_GROUP) else { return };
    let first = cluster.leader_of("k");
    shims[first].slow_syncs(SLOW_SYNC);
    check_is_served(&cluster.nodes[first], || take_leadership(&cluster.nodes[(first + 1) % 3]));
}

#[test]
#[ignore = "long"]
fn a_leader_whose_disk_falls_too_far_behind_hands_over() {
    // Under this limit, the log's queue holds less than half of what is written.
    let Some((cluster, shims)) = start(&[ONE_GROUP, &["--memory-limit", "256mb"]].concat()) else { return };
    let first = cluster.leader_of("k");
    let slow = &cluster.nodes[first];
    shims[first].slow_syncs(10 * SLOW_SYNC);
    let value = "x".repeat(500_000);
    for _ in 0..100 {
        assert_eq!(slow.ask(&["SET", "k", &value]).text(), "OK", "{}", slow.log());
    }
    assert_ne!(cluster.leader_of("k"), first);
}

#[test]
#[ignore = "long"]
fn a_node_whose_log_is_held_up_follows_a_slot_to_its_new_group() {
    let Some((mut cluster, shims)) = start(&["--groups", "2"]) else { return };
    let first = meta_leader(&cluster);
    let slow = (first + 2) % 3;
    let (slot, group) = place(&cluster, slow, "k").expect("the node answers");
    let target = if group == "1" { "2" } else { "1" };
    take_leadership(&cluster.nodes[(first + 1) % 3]);
    shims[slow].slow_syncs(2 * SLOW_SYNC);
    change_setting(&cluster.nodes[first], &cluster.nodes[slow]);
    // The slow node's replica of the meta group has to store a vote for the next leader.
    cluster.nodes[first].kill();
    cluster.nodes[first].start();
    wait_node_ready(&cluster.nodes[first]);
    check_is_served(&cluster.nodes[slow], || {
        start_move(&cluster, &slot, target);
        let has_moved = || place(&cluster, first, "k").is_some_and(|(_, group)| group == target);
        eventually(WAIT, || cluster.nodes[first].log(), has_moved);
    });
}

#[test]
#[ignore = "long"]
fn a_follower_that_is_storing_a_setting_is_not_ready_once_it_is_cut_off() {
    let Some((cluster, shims)) = start(ONE_GROUP) else { return };
    let first = cluster.leader_of("k");
    let [leader, slow, other] = [0, 1, 2].map(|offset| &cluster.nodes[(first + offset) % 3]);
    shims[(first + 1) % 3].slow_syncs(2 * SLOW_SYNC);
    change_setting(leader, slow);
    wait_node_ready(slow);
    leader.signal("STOP");
    other.signal("STOP");
    let is_cut_off = || slow.ask_http("/readyz/node").contains("cut off");
    eventually(Duration::from_secs(10), || slow.ask_http("/readyz/node"), is_cut_off);
}

#[test]
#[ignore = "long"]
fn a_node_with_a_slow_disk_receives_a_snapshot() {
    let Some((cluster, shims)) =
        start(&[ONE_GROUP, &["--log-bytes-max", "1mb", "--log-segment-bytes", "1mb"]].concat())
    else {
        return;
    };
    let [leader, _, slow] = &cluster.nodes[..] else { unreachable!("there are three") };
    take_leadership(leader);
    slow.signal("STOP");
    eventually(LIMIT, || leader.log_tail(), || leader.log().contains("peer disconnected"));
    write_mib(leader, 0..24);
    shims[2].slow_syncs(SLOW_SYNC);
    slow.signal("CONT");
    eventually(LIMIT, || slow.log_tail(), || slow.log().contains("installed a snapshot"));
    assert!(!slow.log().contains("broken off"), "{}", slow.log_tail());
}

#[test]
#[ignore = "long"]
fn a_node_with_a_slow_disk_becomes_a_voter_under_constant_writes() {
    let Some((cluster, shims)) = start(&[ONE_GROUP, &["--replicas", "2"]].concat()) else { return };
    let leader = &cluster.nodes[cluster.leader_of("k")];
    let voters = || homes(leader, 1, true);
    let slow = cluster.nodes.iter().position(|node| !voters().contains(&address(node))).expect("two have replicas");
    let leaving = voters().into_iter().find(|voter| *voter != address(leader)).expect("the group has a follower");
    shims[slow].slow_syncs(Duration::from_secs(1));
    let mut client = leader.connect();
    let began = Instant::now();
    std::thread::scope(|scope| {
        let moving = scope.spawn(|| {
            assert_eq!(say(leader, &format!("CLUSTER KVORUM REMOVE {leaving}")), "OK");
            eventually(LIMIT, || leader.log_tail(), || voters().contains(&address(&cluster.nodes[slow])));
        });
        while !moving.is_finished() {
            assert!(matches!(client.call(&["INCR", "k"]), Ok(Reply::Integer(_))), "after {:?}", began.elapsed());
        }
    });
}
