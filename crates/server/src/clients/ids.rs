//! Client ids. In cluster mode they count from 1 on each node, as in Redis. With `--cluster-enabled no` they are unique
//! in the cluster and name their node:
//!
//! ```text
//! bits 52..37  the node's tag, never 0        bits 36..0  a counter
//! ```
//! § Ids stay below 2^53, because JavaScript and Lua hold them in doubles.
//!
//! The topology keeps the tags unique (`topology/proxies.rs`). The counter starts at a value from the wall clock, so a
//! restarted node repeats no recent id unless it has averaged more than 8,000 connections a second. That value wraps
//! every 199 days.

use kvorum_runtime::clock::Timestamp;
use kvorum_topology::{ClientTag, NodeId, Topology};

use crate::local_node::LocalNode;

const COUNTER_BITS: u32 = 37;
const _: () = assert!(ClientTag::BITS + COUNTER_BITS == 53);
const IDS_PER_MS: u64 = 8;

/// Hands out one node's ids. The default is for cluster mode.
#[derive(Debug, Default)]
pub struct ClientIds {
    tag: u64,
    counter: u64,
}

impl ClientIds {
    pub fn unique(tag: ClientTag, now: Timestamp) -> Self {
        Self { tag: tag.into(), counter: now.as_ms().cast_unsigned().wrapping_mul(IDS_PER_MS) }
    }

    /// The next id that is neither 0 nor in use.
    pub fn draw(&mut self, is_in_use: impl Fn(u64) -> bool) -> u64 {
        loop {
            self.counter = self.counter.wrapping_add(1) % (1 << COUNTER_BITS);
            let id = self.tag << COUNTER_BITS | self.counter;
            if id != 0 && !is_in_use(id) {
                return id;
            }
        }
    }
}

/// The member that handed out the id. An id of cluster mode names no node, and is taken for one of `own`.
fn node_of(id: u64, own: NodeId, topology: &Topology) -> Option<NodeId> {
    let tag = ClientTag::try_from(id >> COUNTER_BITS).ok()?;
    if tag == 0 || topology.client_tag(own) == Some(tag) { Some(own) } else { topology.node_with_tag(tag) }
}

/// The node that the client with this id connected to. `None` if no member hands out such ids.
pub fn node_of_client(id: u64, local: &LocalNode) -> Option<NodeId> {
    let replicas = &local.control.replicas;
    // A new proxy can connect as soon as the newest topology lists it.
    node_of(id, replicas.node(), &replicas.topology())
        .or_else(|| node_of(id, replicas.node(), &replicas.newest_topology()))
}

#[cfg(test)]
mod tests {
    use kvorum_topology::{fixture_node, fixture_topology};

    use super::*;

    #[test]
    fn an_id_names_its_node() {
        let topology = fixture_topology(3, 3, 3);
        let own = fixture_node(1);
        for node in topology.nodes().keys() {
            let mut ids = ClientIds::unique(topology.client_tag(*node).unwrap(), Timestamp(1_800_000_000_000));
            assert_eq!(node_of(ids.draw(|_| false), own, &topology), Some(*node));
        }
        assert_eq!([7, 9 << COUNTER_BITS, u64::MAX].map(|id| node_of(id, own, &topology)), [Some(own), None, None]);
    }

    #[test]
    fn the_counter_wraps_below_2_to_the_53_and_skips_ids_in_use() {
        let first = u64::from(ClientTag::MAX) << COUNTER_BITS;
        let mut ids = ClientIds { counter: (1 << COUNTER_BITS) - 2, ..ClientIds::unique(ClientTag::MAX, Timestamp(0)) };
        assert_eq!([(); 2].map(|()| ids.draw(|id| id == first)), [(1 << 53) - 1, first + 1]);
    }
}
