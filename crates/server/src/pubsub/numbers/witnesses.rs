//! Which of this node's waivers a majority of the servers has confirmed. Pure.
//!
//! § A publisher whose message may not have reached some node is answered only once a majority of the servers holds a
//! waiver for it. A node that is cut off finds no such majority, so its publishers are closed instead.

use std::collections::BTreeSet;

use kvorum_runtime::collections::SortedMap;
use kvorum_topology::NodeId;

/// Waivers have *versions*, because a later one may spare fewer nodes for the same message.
#[derive(Debug, Default)]
pub(super) struct Witnesses {
    /// The last message for which some node's receipt is not awaited, although that node may have subscribers.
    pub number: u64,
    /// Rises whenever a receipt is waived.
    pub version: u64,
    /// The last version that was sent, and the last that a majority has confirmed.
    pub asked: u64,
    pub witnessed: u64,
    confirmed: SortedMap<NodeId, u64>,
}

impl Witnesses {
    pub fn waive(&mut self, number: u64) {
        self.number = self.number.max(number);
        self.version += 1;
    }

    pub fn confirm(&mut self, server: NodeId, version: u64) {
        let confirmed = self.confirmed.entry(server).or_default();
        *confirmed = version.max(*confirmed);
    }

    /// Updates `witnessed`.
    ///
    /// § The survivor of two servers is no majority either. A firewall can reset and refuse connections exactly as the
    /// kernel of an ended process does, and the other server may have subscribers behind it.
    pub fn count(&mut self, own: NodeId, servers: &BTreeSet<NodeId>) {
        self.confirmed.retain(|node, _| servers.contains(node));
        let version_at = |server: &NodeId| match *server == own {
            true => self.asked,
            false => self.confirmed.get(server).copied().unwrap_or(0),
        };
        let mut versions: Vec<u64> = servers.iter().map(version_at).collect();
        versions.sort_unstable();
        let of_majority = versions.iter().rev().nth(servers.len() / 2).copied().unwrap_or(0);
        self.witnessed = self.witnessed.max(of_majority);
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_waiver_needs_a_majority_of_the_servers() {
        const PROXY: u8 = 9;
        let node = |number: u8| NodeId([number; 20]);
        for (case, server_count, own, confirming, is_witnessed) in [
            ("a lone server", 1, 0, &[][..], true),
            ("its proxy, cut off", 1, PROXY, &[], false),
            ("one of two", 2, 0, &[], false),
            ("one of three", 3, 0, &[], false),
            ("two of three", 3, 0, &[2], true),
            ("a proxy with one of three", 3, PROXY, &[2], false),
            ("a proxy with two of three", 3, PROXY, &[0, 2], true),
            ("two of four", 4, 0, &[1], false),
        ] {
            let mut witnesses = Witnesses { asked: 7, ..Witnesses::default() };
            confirming.iter().for_each(|server| witnesses.confirm(node(*server), 7));
            witnesses.count(node(own), &(0..server_count).map(node).collect());
            assert_eq!(witnesses.witnessed == 7, is_witnessed, "{case}");
        }
    }
}
