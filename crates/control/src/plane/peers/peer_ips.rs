//! Keeps the IP addresses of peers that are registered by name across a restart.
//!
//! In a rolling restart, all the names that a node resolves at its start may be stale, because their nodes have just
//! restarted too. No peer knows this node's new address either, so without the file nobody could dial until DNS had
//! caught up. The addresses are only hints (`raft/transport/whereabouts.rs`), so a missing or damaged file is no error.
//!
//! The file has a line for each peer: its id, a space, and the address.

use std::collections::BTreeMap;
use std::net::IpAddr;
use std::path::PathBuf;
use std::sync::Arc;

use kvorum_raft::{blocking, replace_file};
use kvorum_runtime::collections::CollectTree;
use kvorum_topology::NodeId;

use crate::plane::peers::handle::Peers;

const FILE_NAME: &str = "peer-ips";

impl Peers {
    /// Gives the stored addresses to the transport, and stores them again whenever they change. Runs until aborted.
    pub async fn keep_peer_ips(self: Arc<Self>, data_directory: PathBuf) {
        let path = data_directory.join(FILE_NAME);
        let mut changes = self.routes.changes();
        // The file is small and is read once, before the node serves.
        let mut stored = decode(&std::fs::read_to_string(&path).unwrap_or_default());
        self.transport.recall_ips(&stored);
        // Every new connection counts as a change.
        while changes.changed().await.is_ok() {
            let known = self.transport.proved_ips();
            if known != stored {
                let path = path.clone();
                let text = encode(&known);
                if let Err(error) = blocking(move || replace_file(&path, &[text.as_bytes()])).await.flatten() {
                    tracing::warn!(%error, "after a restart, this node may have to wait for DNS to find its peers");
                }
                stored = known;
            }
        }
    }
}

fn encode(ips: &BTreeMap<NodeId, IpAddr>) -> String {
    ips.iter().map(|(node, ip)| format!("{node} {ip}\n")).collect::<Vec<_>>().concat()
}

fn decode(text: &str) -> BTreeMap<NodeId, IpAddr> {
    let pairs = text.lines().filter_map(|line| line.split_once(' '));
    pairs.filter_map(|(node, ip)| Some((NodeId::parse(node.as_bytes())?, ip.parse().ok()?))).collect_tree()
}

#[cfg(test)]
mod tests {
    use kvorum_topology::fixture_node;

    use super::*;

    #[test]
    fn addresses_survive_encoding_and_damaged_lines_are_skipped() {
        let ips =
            [(fixture_node(1), "10.0.0.1".parse().unwrap()), (fixture_node(2), "fd00::2".parse().unwrap())].into();
        assert_eq!(decode(&format!("junk\n{} 10.0\n{}12 10.0.0.3", fixture_node(3), encode(&ips))), ips);
    }
}
