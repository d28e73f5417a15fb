//! One small test of each main promise, for `cargo test`. None depends on speed; the slower tiers test each in depth.

use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;

use crate::harness::moves::{place, start_move, wait_moved};
use crate::harness::writers::{Written, check_nothing_lost, wait_for_writes, write_at_ease};
use crate::harness::{Cluster, Node};

/// Runs `disturb` while clients write, and checks that every acknowledged write is there afterwards.
fn under_writes(cluster: &mut Cluster, disturb: impl FnOnce(&mut Cluster)) -> Vec<Written> {
    let stop = Arc::new(AtomicBool::new(false));
    let clients = write_at_ease(&stop, &cluster.ports(), Duration::from_millis(40));
    wait_for_writes(cluster);
    disturb(cluster);
    wait_for_writes(cluster);
    stop.store(true, Ordering::Relaxed);
    let written: Vec<Written> = clients.into_iter().map(|client| client.join().expect("no panic")).collect();
    check_nothing_lost(cluster, &written);
    written
}

#[test]
fn acknowledged_writes_survive_a_killed_leader_and_a_kill_of_all_nodes() {
    let mut cluster = Cluster::start(3, &["--groups", "1"]);
    let written = under_writes(&mut cluster, |cluster| {
        let leader = cluster.leader_of("c0:1");
        cluster.nodes[leader].kill();
        assert_ne!(cluster.leader_of("c0:1"), leader);
        cluster.nodes[leader].start();
        cluster.wait_ready();
    });
    cluster.nodes.iter_mut().for_each(Node::kill);
    cluster.nodes.iter_mut().for_each(Node::start);
    cluster.wait_ready();
    check_nothing_lost(&cluster, &written);
}

#[test]
fn acknowledged_writes_move_with_their_slot() {
    let mut cluster = Cluster::start(3, &["--groups", "2"]);
    under_writes(&mut cluster, |cluster| {
        let (slot, group) = place(cluster, 0, "c0:1").expect("the node answers");
        let other = if group == "1" { "2" } else { "1" };
        start_move(cluster, &slot, other);
        wait_moved(cluster, &["c0:1"], other);
    });
}
