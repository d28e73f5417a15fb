//! Changes what decides the number of groups (`topology/group_count.rs`): the operator's setting, and this node's mode.

use std::sync::Arc;
use std::time::Duration;

use kvorum_raft::Ask;
use kvorum_runtime::collections::SortedMap;
use kvorum_runtime::ledger::limit_for_replicas;
use kvorum_runtime::random;
use kvorum_topology::{GroupCount, MetaError, MetaOp, NodeId, NodeMemory, Topology};

use crate::plane::failure::Failure;
use crate::plane::members::handle::Members;
use crate::plane::polling::{CHANGE_WAIT_MAX, wait_until};

/// The leader may have to look through millions of series.
const RULES_WAIT_MAX: Duration = Duration::from_secs(5);
const RETRY_PAUSE: Duration = Duration::from_millis(200);
/// A refusal advises a count that is lower than the greatest by this part, because the capacity varies.
const ADVICE_MARGIN_PART: u64 = 10;

impl Members {
    /// Returns when the new count is logged and known here. The scheduler then makes or dissolves groups.
    pub async fn set_groups(&self, count: GroupCount) -> Result<(), Failure> {
        let topology = self.replicas.newest_topology();
        if !topology.is_primary() {
            return Err(Failure(MetaError::NotPrimary.to_string()));
        } else if self.settings.follow_status().await.is_some() {
            return Err(Failure(MetaError::Following.to_string()));
        }
        if topology.is_paused() {
            return Err(Failure("rebalancing is paused: run `kvorum cluster resume-rebalance` first".to_owned()));
        }
        let request = random::draw_u64();
        let op = MetaOp::SetGroups { request, count };
        let mut planned = Topology::clone(&topology);
        planned.apply(&op).map_err(|error| Failure(error.to_string()))?;
        check_memory(&planned, &self.reports.memory_everywhere().await.into_values().collect::<Vec<_>>())?;
        self.check_servers_answer(&planned).await?;
        check_replica_counts(&planned, self.reports.replica_counts_max().await)?;
        let no_quorum =
            |reason| Failure(format!("this needs a quorum of the meta group; nothing was changed ({reason})"));
        self.settings.check_meta_quorum().await.map_err(no_quorum)?;
        // If the leader does not answer now, the scheduler asks it later.
        if planned.target_group_count() > 1
            && let Ok(Some(rules)) = self.rules_across_slots().await
        {
            return Err(Failure(format!("{rules}; delete them, or rename each rule's keys to share a hash tag")));
        }
        let unknown = |reason| {
            Failure(format!("the meta group did not confirm the change, so it may or may not happen ({reason})"))
        };
        self.meta.propose_anywhere(&op).await.map_err(unknown)?;
        // A timeout is ignored: the change is committed even if this node's replica of the meta group is slow.
        wait_until(CHANGE_WAIT_MAX, || self.replicas.stored_topology().has_set_groups(request)).await;
        Ok(())
    }

    /// § A server that is away cannot say whether its memory holds further replicas. Every node has room for a few.
    async fn check_servers_answer(&self, planned: &Topology) -> Result<(), Failure> {
        let count = planned.target_group_count();
        let takes_memory =
            count > planned.groups().len() && limit_for_replicas(planned.replicas_per_node(count) as u64) > 0;
        let absent = || planned.staying().find(|server| takes_memory && !self.peers.reachable().contains(server));
        // A server that has just started is a member before it is connected.
        wait_until(CHANGE_WAIT_MAX, || absent().is_none()).await;
        match absent() {
            Some(server) => Err(Failure(format!(
                "{count} groups may not fit into the memory of {}, which is not connected: start or remove it first",
                planned.name_of(server)
            ))),
            None => Ok(()),
        }
    }

    /// Names the compaction rules that a second group would break, if there are any. § No group is added unless the
    /// leader of the only group has found none.
    pub(crate) async fn rules_across_slots(&self) -> Result<Option<String>, Failure> {
        let topology = self.replicas.newest_topology();
        let may_have_rules = topology.groups().len() == 1;
        let Some(group) = topology.groups().keys().next().filter(|_| may_have_rules) else { return Ok(None) };
        let leader = self.routes.hints().leader(*group).map(|leader| leader.node);
        let answer = match leader.filter(|node| *node != self.replicas.node()) {
            Some(node) => {
                let answer = self.peers.ask(node, Ask::RulesAcrossSlots, &[], RULES_WAIT_MAX).await;
                answer.ok().and_then(|answer| postcard::from_bytes(&answer).ok()?)
            }
            None => self.rules_across_slots_here().await,
        };
        answer.ok_or_else(|| Failure(format!("no leader of group {group} answers")))
    }

    /// The answer to [`Ask::RulesAcrossSlots`]. `None` unless this node leads.
    pub(in crate::plane) async fn rules_across_slots_here(&self) -> Option<Option<String>> {
        let group = self.replicas.led_groups().into_iter().next()?;
        tokio::time::timeout(RULES_WAIT_MAX, group.read_index()).await.ok()?.ok()?;
        Some(group.rules_across_slots().await)
    }

    /// Keeps the topology's record of this node's `--cluster-enabled` up to date. Runs until aborted.
    pub async fn record_mode(self: Arc<Self>, is_plain: bool) {
        let node = self.replicas.node();
        let mut topologies = self.replicas.newest_topologies();
        let is_wrong = |known: &Topology| known.lacks_mode(node, is_plain);
        while topologies.wait_for(|known| known.as_deref().is_some_and(is_wrong)).await.is_ok() {
            if let Err(reason) = self.meta.propose_anywhere(&MetaOp::SetMode { node, is_plain }).await {
                tracing::debug!(%reason, "the meta group has not logged this node's cluster-enabled yet");
            }
            tokio::time::sleep(RETRY_PAUSE).await;
        }
    }
}

/// § With more nodes than replicas, a different group count can put more data on one node, and that must not evict
/// keys. `planned` has the new count but still the old groups. `memories` come from the nodes that answered.
fn check_memory(planned: &Topology, memories: &[NodeMemory]) -> Result<(), Failure> {
    let nodes = planned.staying().count().max(1);
    let copies = nodes.min(planned.settings().replicas as usize);
    // The fraction of all data that the fullest node holds.
    let share = |groups: usize| planned.replicas_per_node(groups) as f64 / groups as f64;
    let before = share(planned.groups().len());
    let after = share(planned.target_group_count());
    let mean_bytes = memories.iter().map(|memory| memory.used_bytes as f64).sum::<f64>() / memories.len() as f64;
    let needed_bytes = (mean_bytes * nodes as f64 / copies as f64 * after) as u64;
    match memories.iter().map(|memory| memory.max_bytes).filter(|bytes| *bytes > 0).min() {
        Some(max_bytes) if after > before && needed_bytes > max_bytes => Err(Failure(format!(
            "with {} group(s) a node would hold about {needed_bytes} bytes, and has room for {max_bytes}: raise \
             maxmemory or the memory limit, or delete keys first",
            planned.target_group_count()
        ))),
        Some(_) | None => Ok(()),
    }
}

/// § Each replica takes memory even without keys, so a count is refused if some server could not hold its share of
/// them. `counts_max` come from the nodes that answered. A replica on any other node waits for its memory.
fn check_replica_counts(planned: &Topology, counts_max: SortedMap<NodeId, u64>) -> Result<(), Failure> {
    let servers = counts_max.into_iter().filter(|(node, _)| planned.staying().any(|server| server == *node));
    let Some((node, count_max)) = servers.min_by_key(|(_, count)| *count) else { return Ok(()) };
    let fits = |groups: usize, count_max: u64| {
        groups <= planned.groups().len() || planned.replicas_per_node(groups) as u64 <= count_max
    };
    let wanted = planned.target_group_count();
    if fits(wanted, count_max) {
        return Ok(());
    }
    let groups = (1..wanted).rev().find(|groups| fits(*groups, count_max - count_max / ADVICE_MARGIN_PART));
    Err(Failure(format!(
        "{wanted} groups do not fit into the memory of {}, but {} would: choose at most that many, raise the memory \
         limit, or delete keys first",
        planned.name_of(node),
        groups.unwrap_or(1)
    )))
}

#[cfg(test)]
mod tests {
    use kvorum_topology::fixture_topology;

    use super::*;

    #[test]
    fn a_count_is_refused_if_it_puts_more_than_maxmemory_on_a_node() {
        for (nodes, count, used_bytes, max_bytes, fits) in [
            (6, 1, 60, 100, false),
            (6, 1, 40, 100, true),
            (6, 1, 60, 0, true),
            (6, 2, 99, 100, true),
            // Every node holds all data anyway, and a full cache stays as full as it was.
            (3, 1, 101, 100, true),
        ] {
            let mut planned = fixture_topology(nodes, 0, 3);
            planned.apply(&MetaOp::SetGroups { request: 1, count: GroupCount::Fixed(count) }).unwrap();
            let memories = vec![NodeMemory { used_bytes, max_bytes }; nodes];
            assert_eq!(check_memory(&planned, &memories).is_ok(), fits, "{nodes} nodes, {count} groups, {used_bytes}");
        }
    }
}
