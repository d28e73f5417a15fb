//! Removing a node at an operator's request. Any member can take the request.

use std::collections::BTreeSet;
use std::time::Duration;

use kvorum_config::Storage;
use kvorum_runtime::collections::SortedMap;
use kvorum_topology::{Address, NodeId, NodeMemory, Order, Topology};
use tokio::time::Instant;

use crate::plane::failure::Failure;
use crate::plane::members::handle::Members;

/// How long an operator's request waits for disconnected members before it is refused.
const CONNECT_WAIT_MAX: Duration = Duration::from_secs(5);
const CONNECT_PAUSE: Duration = Duration::from_millis(100);
/// The fewest hex digits of an id that can name a node.
const ID_PREFIX_MIN: usize = 4;
/// A node's data may pass its capacity by that capacity divided by this, as that of a full store does for a moment.
/// Without this allowance, no node of a full store could be replaced.
const EXCESS_PART: u64 = 32;

impl Members {
    /// Finds the member that an operator names by its id, a prefix of its id, or its address.
    pub fn member_named(&self, name: &str) -> Result<NodeId, Failure> {
        let topology = self.replicas.newest_topology();
        if let Some(node) = Address::parse(name).and_then(|address| topology.node_at(&address)) {
            return Ok(node);
        }
        let matches = |node: &&NodeId| name.len() >= ID_PREFIX_MIN && node.to_string().starts_with(name);
        let found: Vec<&NodeId> = topology.nodes().keys().filter(matches).collect();
        match found[..] {
            [node] => Ok(*node),
            [] => Err(Failure(format!(
                "no node of this cluster is named {name}: give its id, the beginning of it, or its HOST:PORT"
            ))),
            _ => Err(Failure(format!("{} nodes of this cluster have ids that begin with {name}", found.len()))),
        }
    }

    /// Proposes that the node leaves, which it then does step by step. `gone` means that it is down for good.
    pub async fn drain(&self, node: NodeId, successor: Option<NodeId>, gone: bool) -> Result<(), Failure> {
        self.check_not_paused()?;
        let asked = Instant::now();
        while let Err(refusal) = self.check_leaving(node, successor, gone) {
            // Wait and retry: a node that has just joined or restarted is a member before it is connected.
            let all_connected =
                self.replicas.newest_topology().nodes().keys().all(|member| self.peers.reachable().contains(member));
            if all_connected || asked.elapsed() >= CONNECT_WAIT_MAX {
                return Err(refusal);
            }
            tokio::time::sleep(CONNECT_PAUSE).await;
        }
        // A cache evicts for the replicas that it receives. A successor takes them all, so no other node grows.
        let is_store = self.replicas.memory_accounts().policy().is_none();
        if is_store && !gone && successor.is_none() {
            check_data_fits(&self.replicas.newest_topology(), node, &self.reports.memory_everywhere().await)?;
        }
        let gone = gone && !self.peers.reachable().contains(&node);
        if gone {
            self.check_groups_go_on(node).await?;
        }
        self.meta.propose_order(Order::Drain { node, successor, gone }).await
    }

    /// `remove-node --force`. With storage in memory, groups that have no quorum without the node are then reset.
    pub async fn drain_by_force(&self, node: NodeId) -> Result<(), Failure> {
        if self.replicas.topology().storage() == Storage::Disk || self.peers.reachable().contains(&node) {
            return self.drain(node, None, true).await;
        }
        self.check_not_paused()?;
        self.meta.propose_order(Order::WriteOff { node }).await
    }

    fn check_not_paused(&self) -> Result<(), Failure> {
        if self.replicas.newest_topology().is_paused() {
            return Err(Failure("rebalancing is paused: first run `kvorum cluster resume-rebalance`".to_owned()));
        }
        Ok(())
    }

    /// Checks that each group on the `dead` node still has a quorum. A group needs a quorum of its current replicas to
    /// change them, so otherwise the removal would wait for nodes that are not coming back.
    async fn check_groups_go_on(&self, dead: NodeId) -> Result<(), Failure> {
        let led = self.reports.led_everywhere().await;
        let topology = self.replicas.newest_topology();
        let reachable = self.peers.reachable();
        for (group, _) in topology.replicas_on(dead).filter(|(group, _)| topology.is_in_use(*group)) {
            // Only the leader knows which replicas are voters. Without a leader, assume that all are.
            let voters = led.get(&group).map(|led| &led.voters);
            let replicas =
                topology.group(group).into_iter().flat_map(|info| info.replicas.iter().chain(&info.departing));
            let voting = replicas.filter(|(replica, _)| voters.is_none_or(|voters| voters.contains(replica)));
            let homes = voting.map(|(_, home)| *home);
            let (there, away): (Vec<NodeId>, Vec<NodeId>) = homes.partition(|home| reachable.contains(home));
            if !away.is_empty() && away.len() >= there.len() {
                let names: Vec<String> = away.into_iter().map(|node| topology.name_of(node)).collect();
                let remedy = match topology.storage() {
                    Storage::Disk => {
                        "first start a node again with its data directory, at any address, or see `kvorum cluster reset-groups`"
                    }
                    Storage::Memory => "if the node is dead, `kvorum cluster remove-node --force` gives up these keys",
                };
                return Err(Failure(format!(
                    "group {group} has no quorum without {}, and cannot be rebuilt without one: {remedy}",
                    names.join(" and ")
                )));
            }
        }
        Ok(())
    }

    fn check_leaving(&self, node: NodeId, successor: Option<NodeId>, gone: bool) -> Result<(), Failure> {
        let topology = self.replicas.newest_topology();
        let reachable = self.peers.reachable();
        let name = topology.name_of(node);
        if !reachable.contains(&node) && !gone {
            return Err(Failure(format!("{name} is not connected: start it, or use --force if it will not come back")));
        }
        if let Some(new) = successor.filter(|new| !reachable.contains(new)) {
            return Err(Failure(format!("{} is not connected: it cannot take over", topology.name_of(new))));
        }
        self.check_places_without(&topology, node, &reachable)?;
        let left = topology.staying().filter(|other| *other != node).count();
        let replicas = topology.settings().replicas;
        let loses_copies = left < replicas as usize && topology.counting_on(node).next().is_some();
        if loses_copies && !gone && topology.draining(node).is_none() {
            return Err(Failure(format!(
                "{left} node(s) would be left for {replicas} replicas of each group: `kvorum cluster remove-node --force` gives up a copy all the same"
            )));
        }
        Ok(())
    }

    /// Cancels a node's removal. Fails if the node is not leaving.
    pub async fn stay(&self, node: NodeId) -> Result<(), Failure> {
        let topology = self.replicas.newest_topology();
        if topology.draining(node).is_none() {
            return Err(Failure(format!("{} is not to leave", topology.name_of(node))));
        }
        self.meta.propose_order(Order::Stay { node }).await
    }

    /// Checks that the other nodes can take this node's replicas. Otherwise the removal would wait for them silently.
    fn check_places_without(
        &self,
        topology: &Topology,
        node: NodeId,
        reachable: &BTreeSet<NodeId>,
    ) -> Result<(), Failure> {
        let trouble = |other: NodeId| {
            let own = other == self.replicas.node();
            let full =
                if own { self.replicas.space().is_crammed() } else { self.replicas.space().is_crammed_at(other) };
            match (reachable.contains(&other), topology.is_given_up(other), full) {
                (false, ..) => Some("is not connected"),
                (true, true, _) => Some("has only just come back"),
                (true, false, true) => Some("has no disk space left"),
                (true, false, false) => None,
            }
        };
        topology.check_places_without(node, |other| trouble(other).is_none()).map_err(|error| {
            let others = topology.staying().filter(|other| *other != node);
            let reasons = others.filter_map(|other| Some(format!("{} {}", topology.name_of(other), trouble(other)?)));
            let leaving = topology.counting_on(node).filter(|other| *other != node);
            let leaving = leaving.map(|other| leaves_already(&topology.name_of(other)));
            let reasons: Vec<String> = reasons.chain(leaving).chain([error.to_string()]).collect();
            Failure(reasons.join("; "))
        })
    }
}

pub(super) fn leaves_already(name: &str) -> String {
    format!("{name} is leaving already (`kvorum cluster remove-node {name} --cancel` keeps it)")
}

/// § The nodes that stay must hold the data of the one that leaves. They would otherwise stop halfway, and wait for
/// memory. `memories` come from the nodes that answered.
fn check_data_fits(
    topology: &Topology,
    leaving: NodeId,
    memories: &SortedMap<NodeId, NodeMemory>,
) -> Result<(), Failure> {
    let heirs: Vec<NodeId> = topology.staying().filter(|node| *node != leaving).collect();
    let group_count = topology.groups().len();
    let replica_count = group_count * topology.settings().replicas as usize;
    if heirs.len() < topology.settings().replicas as usize || topology.draining(leaving).is_some() {
        return Ok(());
    }
    let replica_bytes = memories.values().map(|memory| memory.used_bytes).sum::<u64>() / replica_count as u64;
    let needed_bytes = replica_bytes * replica_count.div_ceil(heirs.len()) as u64;
    let bounds = heirs.iter().filter_map(|heir| Some((memories.get(heir)?.max_bytes, *heir)));
    match bounds.filter(|(bytes, _)| *bytes > 0).min() {
        Some((max_bytes, heir)) if needed_bytes > max_bytes + max_bytes / EXCESS_PART => Err(Failure(format!(
            "{} would have to hold about {needed_bytes} bytes, and has room for {max_bytes}: add a node, raise maxmemory \
             or the memory limit, or delete keys first",
            topology.name_of(heir)
        ))),
        Some(_) | None => Ok(()),
    }
}
