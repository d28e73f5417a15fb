//! Chooses the op that raises the cluster's feature level, since a rise may change a setting.
//!
//! § The rise to level 9 turns `early-fills` off, unless some node was started with `yes`. Under release 0.8, `--cache`
//! gave that value to clusters whose applications cannot bear to lose a fill, and the topology does not say where a
//! value came from.

use std::time::Duration;

use futures_util::future::join_all;
use kvorum_raft::Ask;
use kvorum_topology::{MetaOp, NodeId};

use crate::plane::settings::ClusterSettings;

/// The rise is tried again if a node does not answer in this time.
const ANSWER_WAIT_MAX: Duration = Duration::from_secs(2);

impl ClusterSettings {
    /// `None` if no rise is due, or if a node has not said how it was started.
    pub async fn next_rise(&self) -> Option<MetaOp> {
        let level = self.peers.next_level()?;
        let topology = self.replicas.newest_topology();
        if !topology.has_unasked_fills() {
            return Some(MetaOp::RaiseLevel { level });
        }
        let answers = join_all(topology.nodes().keys().map(|node| self.asks_for_early_fills(*node))).await;
        let is_asked = answers.into_iter().collect::<Option<Vec<bool>>>()?.contains(&true);
        Some(if is_asked { MetaOp::RaiseLevelWithFills { level } } else { MetaOp::RaiseLevel { level } })
    }

    async fn asks_for_early_fills(&self, node: NodeId) -> Option<bool> {
        if node == self.replicas.node() {
            return Some(self.replicas.parameters().asks_for_early_fills());
        }
        postcard::from_bytes(&self.peers.ask(node, Ask::EarlyFills, &[], ANSWER_WAIT_MAX).await.ok()?).ok()
    }
}
