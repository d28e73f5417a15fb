//! The Sentinel ports of the other nodes.
//!
//! The topology does not hold them. A peer's settings change only with a restart, so each peer is asked once for each
//! connection. The answer is kept while the peer is away, because clients may demand a minimum number of Sentinels.

use std::time::Duration;

use futures_util::future::join_all;
use kvorum_runtime::collections::SortedMap;
use kvorum_topology::NodeId;

use crate::commands::{Question, ask_within};
use crate::local_node::LocalNode;

/// The view is not updated during this wait. A peer that answers too late is asked again.
const ANSWER_WAIT_MAX: Duration = Duration::from_millis(500);

#[derive(Default)]
pub struct Directory(SortedMap<NodeId, Answer>);

struct Answer {
    /// `None` if the peer does not answer for our name.
    port: Option<u16>,
    /// Which of the connections to the peer carried the answer.
    connects: u64,
    /// False once the peer has connected again. It may then still be starting.
    is_current: bool,
}

impl Directory {
    pub async fn refresh(&mut self, local: &LocalNode) {
        let topology = local.control.replicas.topology();
        let responsive = local.control.peers.responsive_peers();
        self.0.retain(|node, _| topology.node(*node).is_some());
        let mut peers = local.control.peers.states();
        for peer in &peers {
            self.0.entry(peer.node).and_modify(|answer| answer.is_current &= answer.connects == peer.connects);
        }
        peers.retain(|peer| responsive.contains(&peer.node) && !self.is_current(peer.node));
        let question = Question::SentinelPort { name: local.config.sentinel_name.clone() };
        let answers = join_all(peers.iter().map(|peer| ask_within(local, peer.node, &question, ANSWER_WAIT_MAX))).await;
        for (peer, answer) in peers.iter().zip(answers) {
            self.0.extend(answer.map(|port| (peer.node, Answer { port, connects: peer.connects, is_current: true })));
        }
    }

    pub fn ports(&self) -> impl Iterator<Item = (NodeId, u16)> {
        self.0.iter().filter_map(|(node, answer)| Some((*node, answer.port?)))
    }

    /// Whether the peer has answered on its latest connection.
    pub fn is_current(&self, node: NodeId) -> bool {
        self.0.get(&node).is_some_and(|answer| answer.is_current)
    }
}
