//! Nodes that spill. In a debug build a worker that waits for the spill disk ends its node, so every test notices that.

use super::copies::field;
use super::host::Stopwatch;
use super::queries::call;
use super::{Cluster, Connection, LIMIT, Node, skip};

/// The usual directory for temporary files may be in memory.
pub const DIRECTORY: &str = env!("CARGO_TARGET_TMPDIR");

/// Lets a node that has not started spill up to `size`.
pub fn let_spill(node: &mut Node, size: &str) {
    node.flags.extend(["--spill-max", size, "--spill-dir", DIRECTORY].map(str::to_owned));
}

/// Nodes on which every string spills at once, however short. `None` if this build cannot do that.
pub fn prepare_cold(count: usize, flags: &[&str]) -> Option<Cluster> {
    if !cfg!(all(debug_assertions, target_os = "linux")) {
        skip("a build for Linux with debug assertions, to spill every string");
        return None;
    }
    let mut cluster = Cluster::prepare(count, flags);
    for node in &mut cluster.nodes {
        let_spill(node, "1gb");
        node.set_environment("_KVORUM_SPILL_ALL", "1");
    }
    Some(cluster)
}

pub fn start_cold(count: usize, flags: &[&str]) -> Option<Cluster> {
    let mut cluster = prepare_cold(count, flags)?;
    cluster.nodes.iter_mut().for_each(Node::start);
    cluster.wait_ready();
    Some(cluster)
}

/// Asks without a pause, since tests wait thousands of times.
pub fn wait_until_cold(node: &Node, connection: &mut Connection) {
    let waited = Stopwatch::start();
    while !connection.call(&["INFO", "memory"]).is_ok_and(|info| info.text().contains("spill_hot_bytes:0\r")) {
        assert!(!connection.is_closed() && !waited.is_over(LIMIT), "some strings stay hot:\n{}", node.log_tail());
    }
}

/// A number of INFO.
pub fn figure(node: &Node, name: &str) -> u64 {
    field(&call(node, &["INFO", "memory", "stats"]), name).parse().expect("a number")
}
