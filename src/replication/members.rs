//! Adding and removing nodes at an operator's request. Any member can take the request.

use std::collections::BTreeSet;
use std::time::Duration;

use tokio::time::Instant;

use crate::bootstrap::Caller;
use crate::bootstrap::{ASK_TERMS, FormationConfig, JoinFailure, Newcomer, Terms, check_terms, formation};
use crate::cluster::{Address, KeyState, MetaOp, NodeId, Order, Probe, Topology, WantedSettings};
use crate::config::Storage;
use crate::raft::NodeRecord;
use crate::replication::handle::Replication;
use crate::replication::peers::check_given_up;

/// How long to wait for a node that is asked at its client port.
pub(super) const ANSWER_WAIT_MAX: Duration = Duration::from_secs(3);
/// How many times a node that was told to join tries before it gives up.
const JOIN_ATTEMPTS: u32 = 20;
const JOIN_PAUSE: Duration = Duration::from_millis(500);
/// How long an operator's request waits for disconnected members before it is refused.
const CONNECT_WAIT_MAX: Duration = Duration::from_secs(5);
const CONNECT_PAUSE: Duration = Duration::from_millis(100);
/// The fewest hex digits of an id that can name a node.
const ID_PREFIX_MIN: usize = 4;

impl Replication {
    /// The answer to [`ASK_TERMS`].
    pub fn terms(&self) -> Vec<u8> {
        let topology = self.newest_topology();
        let terms = Terms {
            level: topology.level(),
            settings: topology.settings(),
            election_timeouts: self.transport.election_timeouts(),
            is_group_count_set: topology.is_group_count_set(),
        };
        terms.encode()
    }

    /// Finds the member that an operator names by its id, a prefix of its id, or its address.
    pub fn member_named(&self, name: &str) -> Result<NodeId, String> {
        let topology = self.newest_topology();
        if let Some(node) = Address::parse(name).and_then(|address| topology.node_at(&address)) {
            return Ok(node);
        }
        let matches = |node: &&NodeId| name.len() >= ID_PREFIX_MIN && node.to_string().starts_with(name);
        let found: Vec<&NodeId> = topology.nodes().keys().filter(matches).collect();
        match found[..] {
            [node] => Ok(*node),
            [] => Err(format!(
                "no node of this cluster is named {name}: give its id, the beginning of it, or its HOST:PORT"
            )),
            _ => Err(format!("{} nodes of this cluster have ids that begin with {name}", found.len())),
        }
    }

    /// Proposes that the node leaves, which it then does step by step. `gone` means that it is down for good.
    pub async fn drain(&self, node: NodeId, successor: Option<NodeId>, gone: bool) -> Result<(), String> {
        self.check_not_paused()?;
        let asked = Instant::now();
        while let Err(refusal) = self.check_leaving(node, successor, gone) {
            // Wait and retry: a node that has just joined or restarted is a member before it is connected.
            let all_connected = self.newest_topology().nodes().keys().all(|member| self.reachable().contains(member));
            if all_connected || asked.elapsed() >= CONNECT_WAIT_MAX {
                return Err(refusal);
            }
            tokio::time::sleep(CONNECT_PAUSE).await;
        }
        let gone = gone && !self.reachable().contains(&node);
        if gone {
            self.check_groups_go_on(node).await?;
        }
        self.propose_order(Order::Drain { node, successor, gone }).await
    }

    /// `remove-node --force`. With storage in memory, groups that have no quorum without the node are then reset.
    pub async fn drain_by_force(&self, node: NodeId) -> Result<(), String> {
        if self.topology().storage() == Storage::Disk || self.reachable().contains(&node) {
            return self.drain(node, None, true).await;
        }
        self.check_not_paused()?;
        self.propose_order(Order::WriteOff { node }).await
    }

    fn check_not_paused(&self) -> Result<(), String> {
        if self.newest_topology().is_paused() {
            return Err("rebalancing is paused: first run `kvorum cluster resume-rebalance`".to_owned());
        }
        Ok(())
    }

    /// Checks that each group on the `dead` node still has a quorum. A group needs a quorum of its current replicas to
    /// change them, so otherwise the removal would wait for nodes that are not coming back.
    async fn check_groups_go_on(&self, dead: NodeId) -> Result<(), String> {
        let (led, topology, reachable) = (self.led_everywhere().await, self.newest_topology(), self.reachable());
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
                return Err(format!(
                    "group {group} has no quorum without {}, and cannot be rebuilt without one: {remedy}",
                    names.join(" and ")
                ));
            }
        }
        Ok(())
    }

    fn check_leaving(&self, node: NodeId, successor: Option<NodeId>, gone: bool) -> Result<(), String> {
        let (topology, reachable) = (self.newest_topology(), self.reachable());
        let name = topology.name_of(node);
        if !reachable.contains(&node) && !gone {
            return Err(format!("{name} is not connected: start it, or use --force if it will not come back"));
        }
        if let Some(new) = successor.filter(|new| !reachable.contains(new)) {
            return Err(format!("{} is not connected: it cannot take over", topology.name_of(new)));
        }
        self.check_places_without(&topology, node, &reachable)?;
        let (left, replicas) =
            (topology.staying().filter(|other| *other != node).count(), topology.settings().replicas);
        let loses_copies = left < replicas as usize && topology.counting_on(node).next().is_some();
        if loses_copies && !gone && topology.draining(node).is_none() {
            return Err(format!(
                "{left} node(s) would be left for {replicas} replicas of each group: `kvorum cluster remove-node --force` gives up a copy all the same"
            ));
        }
        Ok(())
    }

    /// Cancels a node's removal. Fails if the node is not leaving.
    pub async fn stay(&self, node: NodeId) -> Result<(), String> {
        let topology = self.newest_topology();
        if topology.draining(node).is_none() {
            return Err(format!("{} is not to leave", topology.name_of(node)));
        }
        self.propose_order(Order::Stay { node }).await
    }

    /// Checks that the other nodes can take this node's replicas. Otherwise the removal would wait for them silently.
    fn check_places_without(
        &self,
        topology: &Topology,
        node: NodeId,
        reachable: &BTreeSet<NodeId>,
    ) -> Result<(), String> {
        let trouble = |other: NodeId| {
            let own = other == self.node();
            let full = if own { self.space().is_crammed() } else { self.space().is_crammed_at(other) };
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
            reasons.join("; ")
        })
    }

    /// Asks the node at `address` to join this cluster, unless it is already a member. It must be alone and empty.
    /// Returns its id if it gave one, since it may be registered under another host name.
    pub async fn take_in(&self, address: &Address) -> Result<Option<NodeId>, String> {
        // Ask who answers there, because another node may have replaced the one registered at that address.
        let (found, topology) = (self.node_answering(address).await, self.newest_topology());
        match &found {
            Some((node, _)) if topology.draining(*node).is_some() => {
                return Err(leaves_already(&topology.name_of(*node)));
            }
            Some((node, _)) if topology.node(*node).is_some() => return Ok(Some(*node)),
            // Refuse now. Otherwise the node would retry for a few seconds and then go back to being its own cluster.
            Some((node, announced)) => check_given_up(&topology, announced, *node).map_err(|error| {
                format!("{error}. Start the new node with an empty directory and --join: it then waits for that")
            })?,
            None => (),
        }
        let own = self.address().to_string();
        let words: [&[u8]; 2] = [b"MEET", own.as_bytes()];
        ask_at(address, &self.outside_caller(), &words).await.map(|_| found.map(|(node, _)| node))
    }

    /// Whether this node may leave its own cluster, of which it is the only node, for the one at `address`.
    pub async fn check_meeting(&self, address: &Address) -> Result<(), String> {
        self.check_alone()?;
        let words: [&[u8]; 1] = [b"PROBE"];
        let answer = ask_at(address, &self.joining_caller(), &words).await?;
        match postcard::from_bytes(&answer) {
            Ok(Probe::Member { cluster }) if cluster == self.topology().cluster_id() => {
                Err(format!("{address} is this node itself"))
            }
            Ok(Probe::Member { .. }) => Ok(()),
            Ok(_) | Err(_) => Err(format!("{address} is not in a cluster")),
        }
    }

    /// Whether the cluster at `address` would accept this node, which was started with these `groups` and `replicas`.
    pub async fn check_terms_at(
        &self,
        address: &Address,
        groups: Option<u32>,
        replicas: Option<u32>,
    ) -> Result<(), String> {
        self.check_terms_and_storage_at(address, groups, replicas, None).await
    }

    /// Like `check_terms_at`, for a node that may also have been started with `--storage`.
    pub async fn check_terms_and_storage_at(
        &self,
        address: &Address,
        groups: Option<u32>,
        replicas: Option<u32>,
        storage: Option<Storage>,
    ) -> Result<(), String> {
        let wanted = WantedSettings { groups, replicas, hash_check: self.topology().settings().hash_check };
        // A cluster that does not report its terms checks them itself when the node joins.
        let Ok(terms) = ask_at(address, &self.joining_caller(), &ASK_TERMS).await else { return Ok(()) };
        check_terms(&terms, wanted, storage, self.election_timeout).map(drop)
    }

    /// A node that is alone and empty may join a cluster of release 0.1, as with `--join`.
    fn joining_caller(&self) -> Caller {
        Caller { may_call_0_1: true, ..self.outside_caller() }
    }

    /// § Fails if this node has other members or any keys, which it would lose by joining another cluster.
    pub fn check_alone(&self) -> Result<(), String> {
        let topology = self.newest_topology();
        if topology.nodes().len() > 1 {
            return Err(format!("{} is in a cluster of {} nodes", self.address(), topology.nodes().len()));
        }
        let groups = self.groups();
        if groups.len() < topology.groups().len() {
            return Err(format!("{} is starting", self.address()));
        }
        match groups.iter().map(|group| group.keyspace().counters().keys).sum::<u64>() {
            0 => Ok(()),
            keys => Err(format!(
                "{} holds {keys} keys: it joins no other cluster until it is empty (FLUSHALL)",
                self.address()
            )),
        }
    }
}

fn leaves_already(name: &str) -> String {
    format!("{name} is leaving already (`kvorum cluster remove-node {name} --cancel` keeps it)")
}

async fn ask_at(address: &Address, caller: &Caller, words: &[&[u8]]) -> Result<Vec<u8>, String> {
    let answer = tokio::time::timeout(ANSWER_WAIT_MAX, caller.call(address, words)).await;
    let answer = answer.map_err(|_| format!("{address} does not answer"))?;
    let answer = answer.map_err(|error| format!("{address} cannot be reached: {error}"))?;
    answer.body.map_err(|text| format!("{address} answers: {}", text.strip_prefix("ERR ").unwrap_or(&text)))
}

/// Joins the cluster at `address`, after this node has given up its own single-node cluster. `replicas` is the replica
/// count that the operator set, if any, which the next start compares with the cluster's.
///
/// The node keeps its id, as in Redis, whose tools rely on that. § It takes a new id if the cluster already knows the
/// old one. A copy of this directory has then joined before, and that copy's votes and entries are not here.
pub async fn join_other(
    config: &FormationConfig,
    own: NodeId,
    replicas: Option<u32>,
    address: &Address,
) -> Result<NodeRecord, String> {
    if is_unknown_at(address, &config.caller(KeyState::Missing), own).await {
        let record = join_as(own, config, replicas, address).await?;
        // Two copies may join at once. Keep the id only if it was registered with this node's address.
        if record.info() == Some(&config.info) {
            return Ok(record);
        }
    }
    join_as(NodeId::random(), config, replicas, address).await
}

/// Whether the member at `address` reports that its cluster has never had this node.
async fn is_unknown_at(address: &Address, caller: &Caller, node: NodeId) -> bool {
    let probe = ask_at(address, caller, &[b"PROBE"]).await.unwrap_or_default();
    let Ok(Probe::Member { cluster }) = postcard::from_bytes(&probe) else { return false };
    let (cluster, node) = (cluster.to_string(), node.to_string());
    let words: [&[u8]; 3] = [b"STANDING", cluster.as_bytes(), node.as_bytes()];
    ask_at(address, caller, &words).await.is_ok_and(|standing| standing == b"unknown")
}

async fn join_as(
    node: NodeId,
    config: &FormationConfig,
    replicas: Option<u32>,
    address: &Address,
) -> Result<NodeRecord, String> {
    let settings = WantedSettings { groups: config.groups, replicas, ..config.intent.settings };
    let op = MetaOp::Join { node, info: config.info.clone(), settings };
    let mut last = String::new();
    for _ in 0..JOIN_ATTEMPTS {
        match formation::join(&op, Newcomer::Stranger, &BTreeSet::new(), config, KeyState::Missing, address).await {
            Ok((topology, key)) => return Ok(NodeRecord::of_joiner(node, topology, key)),
            Err(JoinFailure::Refused(reason)) => return Err(reason),
            Err(JoinFailure::Later(reason)) => last = reason,
        }
        tokio::time::sleep(JOIN_PAUSE).await;
    }
    Err(last)
}
