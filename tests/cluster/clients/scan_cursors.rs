//! SCAN as a client runs it that keeps the cursor in a double.

use std::collections::BTreeSet;

use crate::harness::moves::{place, start_move};
use crate::harness::{Cluster, LONG_WAIT, Node, Reply, eventually};

/// One call: the next cursor and the keys, or the error.
fn scan(node: &Node, cursor: f64) -> Result<(f64, Vec<String>), String> {
    match node.ask(&["SCAN", &format!("{cursor:.0}"), "COUNT", "7"]) {
        Reply::Array(reply) => {
            let next: u64 = reply[0].text().parse().expect("a number");
            assert!(next < 1 << 53, "cursor {next}");
            Ok((next as f64, reply[1].items().iter().map(Reply::text).collect()))
        }
        other => Err(other.text()),
    }
}

/// The keys from `cursor` to the end, sorted.
fn scan_on(node: &Node, mut cursor: f64, mut keys: Vec<String>) -> Result<Vec<String>, String> {
    loop {
        let (next, more) = scan(node, cursor)?;
        keys.extend(more);
        if next == 0.0 {
            keys.sort();
            return Ok(keys);
        }
        cursor = next;
    }
}

/// Half of the keys share a key slot, so that cursors also stop inside one.
fn fill(cluster: &Cluster) -> Vec<String> {
    let keys: BTreeSet<String> =
        (0..150).flat_map(|index| [format!("key:{index}"), format!("{{tag}}{index}")]).collect();
    let mut client = cluster.client();
    keys.iter().for_each(|key| assert_eq!(client.call(&["SET", key, "v"]).expect("answers").text(), "OK"));
    keys.into_iter().collect()
}

#[test]
#[ignore = "long"]
fn after_a_move_new_scans_are_complete_and_an_older_one_is_refused() {
    let cluster = Cluster::start(3, &[]);
    let keys = fill(&cluster);
    let (slot, from) = place(&cluster, 0, "{tag}").expect("answers");
    let (begun, _) = scan(&cluster.nodes[cluster.leader_of("{tag}")], 0.0).expect("begins");
    let to = if from == "1" { "2" } else { "1" };
    start_move(&cluster, &slot, to);
    let has_moved = |node: usize| {
        place(&cluster, node, "{tag}").is_some_and(|(_, owner)| owner == to)
            && cluster.nodes[node].ask(&["CLUSTER", "KVORUM", "STATUS"]).text().contains("\"moves\":[]")
    };
    eventually(LONG_WAIT, || "the slot moves".to_owned(), || (0..3).all(has_moved));
    for node in &cluster.nodes {
        assert!(scan(node, begun).is_err(), "no node has all that the older scan began with");
    }
    // A scan is refused, or a group passed twice, if a leadership moves meanwhile.
    let scan_all = || {
        let parts: Result<Vec<_>, _> = cluster.nodes.iter().map(|node| scan_on(node, 0.0, Vec::new())).collect();
        let mut found = parts.unwrap_or_default().concat();
        found.sort();
        found == keys
    };
    eventually(LONG_WAIT, || "the nodes' scans return each key once".to_owned(), scan_all);
}

#[test]
#[ignore = "ci"]
fn ci_a_scan_of_many_groups_goes_on_after_a_restart() {
    let mut cluster = Cluster::start(1, &["--groups", "9"]);
    let keys = fill(&cluster);
    let (cursor, first) = scan(&cluster.nodes[0], 0.0).expect("begins");
    cluster.nodes[0].kill();
    cluster.nodes[0].start();
    cluster.wait_ready();
    assert_eq!(scan_on(&cluster.nodes[0], cursor, first), Ok(keys));
}
