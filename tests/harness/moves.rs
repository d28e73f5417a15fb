//! Starts slot moves in a cluster of three nodes, and waits for their end.

use std::time::Duration;

use super::host::VIOLATION;
use super::{Cluster, Reply, eventually};

pub const MOVES_WAIT: Duration = Duration::from_secs(60);

/// (slot, group) of a key as a node sees it; none if it does not answer.
pub fn place(cluster: &Cluster, node: usize, key: &str) -> Option<(String, String)> {
    match cluster.nodes[node].ask(&["CLUSTER", "HASHSLOT", key]) {
        Reply::Array(fields) => Some((fields[1].text(), fields[3].text())),
        _ => None,
    }
}

pub fn start_move(cluster: &Cluster, slots: &str, group: &str) {
    let mut node = 0;
    eventually(
        MOVES_WAIT,
        || format!("a move of {slots} to {group} starts"),
        || {
            node = (node + 1) % 3;
            cluster.nodes[node].ask(&["CLUSTER", "KVORUM", "MOVE", slots, group]) == Reply::Simple("OK".to_owned())
        },
    );
}

/// Every node names `group` for the keys, and no move is left.
pub fn wait_moved(cluster: &Cluster, keys: &[&str], group: &str) {
    let moved = |node: usize| {
        let named = |key: &&str| place(cluster, node, key).is_some_and(|(_, owner)| owner == group);
        keys.iter().all(named)
            && cluster.nodes[node].ask(&["CLUSTER", "KVORUM", "STATUS"]).text().contains("\"moves\":[]")
    };
    eventually(MOVES_WAIT, || format!("{keys:?} are in group {group}"), || (0..3).all(moved));
}

/// Every key is in one group's keyspace, and in no other's.
pub fn check_each_once(cluster: &Cluster, count: usize) {
    let sizes = || cluster.nodes.iter().map(|node| node.ask(&["DBSIZE"]).text().parse::<usize>().unwrap_or(0));
    let all = sizes().sum::<usize>();
    assert_eq!(all, count, "{VIOLATION}{:?}", sizes().collect::<Vec<_>>());
}
