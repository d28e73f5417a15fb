//! Records an event when the cluster comes back from an outage.
//!
//! Nothing can be logged while a majority is down, so the meta group's next leader tells of it afterwards. A node was
//! down if it is still away, or if this leader is the first that it has seen since its start.

use std::collections::BTreeSet;
use std::sync::Arc;
use std::time::Duration;

use kvorum_raft::Ask;
use kvorum_runtime::clock::until_tick;
use kvorum_runtime::collections::CollectTree;
use kvorum_runtime::feature::Feature;
use kvorum_topology::{GroupId, MetaOp, MetaRole, NodeId};

use crate::plane::members::handle::Members;

const LOOK_INTERVAL: Duration = Duration::from_millis(500);

impl Members {
    /// Runs until aborted.
    pub async fn record_outages(self: Arc<Self>) {
        let mut judged_term = 0;
        loop {
            tokio::time::sleep(until_tick(LOOK_INTERVAL)).await;
            self.first_term();
            if let Some(term) = self.meta_term().filter(|term| *term > judged_term && self.meta.leads())
                && self.record_outage_before(term).await
            {
                judged_term = term;
            }
        }
    }

    pub(in crate::plane) fn first_term(&self) -> Option<u64> {
        self.first_term.get().copied().or_else(|| self.meta_term().map(|term| *self.first_term.get_or_init(|| term)))
    }

    fn meta_term(&self) -> Option<u64> {
        self.routes.hints().leader(GroupId::META).filter(|_| self.routes.is_led(GroupId::META)).map(|hint| hint.term)
    }

    /// False if it has to be tried again.
    async fn record_outage_before(&self, term: u64) -> bool {
        if self.replicas.newest_topology().level() < Feature::IncidentEvents.level() {
            return true;
        }
        let first_terms = self.reports.ask_all_nodes(Ask::FirstTerm, self.first_term()).await;
        let topology = self.replicas.newest_topology();
        let members = topology.meta_members().into_values();
        let voters: Vec<NodeId> = members.filter(|(_, role)| *role == MetaRole::Voter).map(|(node, _)| node).collect();
        let was_down = |node: &NodeId| first_terms.get(node).copied().flatten().is_none_or(|first| first >= term);
        let down: BTreeSet<NodeId> = voters.iter().copied().filter(was_down).collect_tree();
        let had_quorum = 2 * (voters.len() - down.len()) > voters.len();
        had_quorum || self.meta.propose(&MetaOp::EndOutage { epoch: topology.epoch(), down }).await.is_ok()
    }
}
