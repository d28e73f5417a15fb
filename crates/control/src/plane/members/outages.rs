//! Records an event when the cluster comes back from an outage.
//!
//! Nothing can be logged while a majority is down, so the meta group's next leader tells of it afterwards. A node was
//! down if it is still away, or if this leader is the first that it has seen since its start.

use std::collections::BTreeSet;
use std::sync::{Arc, OnceLock};
use std::time::Duration;

use kvorum_raft::Ask;
use kvorum_runtime::collections::CollectTree;
use kvorum_runtime::feature::Feature;
use kvorum_topology::{GroupId, MetaOp, MetaRole, NodeId};
use tokio::time::Instant;

use crate::plane::members::handle::Members;

const TRY_COUNT_MAX: usize = 10;
const RETRY_PAUSE: Duration = Duration::from_millis(200);

/// When this process has first seen a leader of the meta group.
#[derive(Debug)]
pub(super) struct FirstLeader {
    started: Instant,
    /// With the leader's term.
    seen: OnceLock<(u64, Instant)>,
}

impl FirstLeader {
    /// A new node has missed nothing, so it counts as having seen the term 0.
    pub fn new(is_restart: bool) -> Self {
        let started = Instant::now();
        Self { started, seen: if is_restart { OnceLock::new() } else { OnceLock::from((0, started)) } }
    }
}

impl Members {
    /// Runs until aborted. § It judges a term at once, because a node that stops later was not down in between.
    pub async fn record_outages(self: Arc<Self>) {
        let mut changes = self.routes.changes();
        let mut judged_term = 0;
        loop {
            self.first_term();
            if let Some(term) = self.meta_term().filter(|term| *term > judged_term && self.meta.leads()) {
                judged_term = term;
                if let Some(down) = self.majority_down_before(term).await {
                    self.record_outage(down).await;
                }
            } else if changes.changed().await.is_err() {
                return;
            }
        }
    }

    /// The term of the first leader that this process has seen, and how long ago that was.
    pub(in crate::plane) fn first_term(&self) -> Option<(u64, Duration)> {
        if let Some(term) = self.meta_term() {
            self.first_leader.seen.get_or_init(|| (term, Instant::now()));
        }
        self.first_leader.seen.get().map(|(term, at)| (*term, at.elapsed()))
    }

    fn meta_term(&self) -> Option<u64> {
        self.routes.hints().leader(GroupId::META).filter(|_| self.routes.is_led(GroupId::META)).map(|hint| hint.term)
    }

    /// The voters that were down, if the others were no quorum.
    async fn majority_down_before(&self, term: u64) -> Option<BTreeSet<NodeId>> {
        let topology = self.replicas.newest_topology();
        if topology.level() < Feature::IncidentEvents.level() {
            return None;
        }
        let reachable = self.peers.reachable();
        let first_terms = self.reports.ask_all_nodes(Ask::FirstTerm, self.first_term()).await;
        let members = topology.meta_members().into_values();
        let voters: Vec<NodeId> = members.filter(|(_, role)| *role == MetaRole::Voter).map(|(node, _)| node).collect();
        // A leader that restarts quickly keeps its term, so the term alone does not tell.
        let is_this = |(first, ago): (u64, Duration)| first >= term && ago <= self.first_leader.started.elapsed();
        let is_fresh = |node| first_terms.get(node).is_some_and(|first| first.is_none_or(is_this));
        let down: BTreeSet<NodeId> =
            voters.iter().filter(|node| !reachable.contains(node) || is_fresh(node)).copied().collect_tree();
        (2 * (voters.len() - down.len()) <= voters.len()).then_some(down)
    }

    /// The op fails if another one has raised the epoch meanwhile.
    async fn record_outage(&self, down: BTreeSet<NodeId>) {
        for _ in 0..TRY_COUNT_MAX {
            let op = MetaOp::EndOutage { epoch: self.replicas.newest_topology().epoch(), down: down.clone() };
            if self.meta.propose(&op).await.is_ok() {
                return;
            }
            tokio::time::sleep(RETRY_PAUSE).await;
        }
    }
}
