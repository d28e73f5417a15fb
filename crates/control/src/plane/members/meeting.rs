//! Adding a running node at an operator's request: the member's invitation, and how the lone node checks and follows
//! it.

use std::collections::BTreeSet;
use std::time::Duration;

use kvorum_config::Storage;
use kvorum_raft::NodeRecord;
use kvorum_topology::{Address, KeyState, MetaOp, NodeId, Probe, WantedSettings, WantedSpread};

use crate::bootstrap::{
    ASK_TERMS, Caller, FormationConfig, JoinFailure, Newcomer, check_spread, check_terms, formation,
};
use crate::plane::failure::Failure;
use crate::plane::members::handle::Members;
use crate::plane::members::joins::check_given_up;
use crate::plane::members::removal::leaves_already;
use crate::plane::peers::CALL_ANSWER_WAIT_MAX;
use crate::plane::polling::{CHANGE_WAIT_MAX, wait_until};

/// The call by which a stranger asks whether it could rejoin now. The second word is its client address.
pub const ADMITS: &[u8] = b"ADMITS";

/// How many times a node that was told to join tries before it gives up.
const JOIN_ATTEMPTS: u32 = 20;
const JOIN_PAUSE: Duration = Duration::from_millis(500);

impl Members {
    /// Asks the node at `address` to join this cluster, unless it is already a member. It must be alone and empty.
    /// Returns its id if it gave one, since it may be registered under another host name.
    pub async fn take_in(&self, address: &Address) -> Result<Option<NodeId>, Failure> {
        // Ask who answers there, because another node may have replaced the one registered at that address.
        let found = self.peers.node_answering(address).await;
        let topology = self.replicas.newest_topology();
        match &found {
            Some((node, _)) if topology.draining(*node).is_some() => {
                return Err(Failure(leaves_already(&topology.name_of(*node))));
            }
            Some((node, _)) if topology.node(*node).is_some() => return Ok(Some(*node)),
            // Refuse now. Otherwise the node would retry for a few seconds and then go back to being its own cluster.
            Some((node, announced)) => check_given_up(&topology, announced, *node).map_err(|error| {
                Failure(format!(
                    "{error}. Start the new node with an empty directory and --join: it then waits for that"
                ))
            })?,
            None => (),
        }
        let own = self.peers.address().to_string();
        let words: [&[u8]; 2] = [b"MEET", own.as_bytes()];
        ask_at(address, &self.peers.outside_caller(), &words).await.map(|_| found.map(|(node, _)| node))
    }

    /// Whether this node may leave its own cluster, of which it is the only node, for the one at `address`.
    pub async fn check_meeting(&self, address: &Address) -> Result<(), Failure> {
        // A node takes commands before it has replayed its log.
        wait_until(CHANGE_WAIT_MAX, || self.replicas.newest_topology().nodes().len() > 1 || self.has_replayed()).await;
        self.check_alone()?;
        let words: [&[u8]; 1] = [b"PROBE"];
        let answer = ask_at(address, &self.peers.outside_caller(), &words).await?;
        match postcard::from_bytes(&answer) {
            Ok(Probe::Member { cluster }) if cluster == self.replicas.topology().cluster_id() => {
                Err(Failure(format!("{address} is this node itself")))
            }
            Ok(Probe::Member { .. }) => Ok(()),
            Ok(_) | Err(_) => Err(Failure(format!("{address} is not in a cluster"))),
        }
    }

    /// Whether the cluster of `member` could admit a node at the address `own` now.
    pub async fn check_admission_at(&self, member: &Address, own: &Address) -> Result<(), Failure> {
        ask_at(member, &self.peers.outside_caller(), &[ADMITS, own.to_string().as_bytes()]).await.map(drop)
    }

    /// Whether the cluster at `address` would accept this node, which was started with these flags.
    pub async fn check_terms_and_storage_at(
        &self,
        address: &Address,
        groups: Option<u32>,
        replicas: Option<u32>,
        storage: Option<Storage>,
        spread: &WantedSpread,
    ) -> Result<(), Failure> {
        let wanted = WantedSettings { groups, replicas, hash_check: self.replicas.topology().settings().hash_check };
        // A cluster that does not report its terms checks them itself when the node joins.
        let Ok(terms) = ask_at(address, &self.peers.outside_caller(), &ASK_TERMS).await else { return Ok(()) };
        check_spread(&terms, spread).map_err(Failure)?;
        check_terms(&terms, wanted, storage, self.replicas.election_timeout()).map(drop).map_err(Failure)
    }

    /// § Fails if this node has other members or any keys, which it would lose by joining another cluster.
    pub fn check_alone(&self) -> Result<(), Failure> {
        let topology = self.replicas.newest_topology();
        if topology.nodes().len() > 1 {
            return Err(Failure(format!(
                "{} is in a cluster of {} nodes",
                self.peers.address(),
                topology.nodes().len()
            )));
        }
        // § A replica that has not replayed its log looks empty.
        if !self.has_replayed() {
            return Err(Failure(format!("{} is starting", self.peers.address())));
        }
        match self.replicas.groups().iter().map(|group| group.keyspace().counters().keys).sum::<u64>() {
            0 => Ok(()),
            keys => Err(Failure(format!(
                "{} holds {keys} keys: it joins no other cluster until it is empty (FLUSHALL)",
                self.peers.address()
            ))),
        }
    }

    /// Whether this node has a replica of every group, and each has replayed its log.
    fn has_replayed(&self) -> bool {
        let groups = self.replicas.groups();
        groups.len() >= self.replicas.newest_topology().groups().len()
            && groups.iter().all(|group| group.state().has_replayed())
    }
}

async fn ask_at(address: &Address, caller: &Caller, words: &[&[u8]]) -> Result<Vec<u8>, Failure> {
    let answer = tokio::time::timeout(CALL_ANSWER_WAIT_MAX, caller.call(address, words)).await;
    let answer = answer.map_err(|_| Failure(format!("{address} does not answer")))?;
    let answer = answer.map_err(|error| Failure(format!("{address} cannot be reached: {error}")))?;
    answer.body.map_err(|text| Failure(format!("{address} answers: {}", text.strip_prefix("ERR ").unwrap_or(&text))))
}

/// Joins the cluster at `address`, after this node has given up its own single-node cluster. `replicas` is the replica
/// count that the operator set, if any, which the next start compares with the cluster's.
///
/// The node keeps its id, as in Redis, whose tools rely on that. § It takes a new id if the cluster already knows the
/// old one. A copy of this directory has then joined before, and that copy's votes and entries are not here.
pub async fn join_other(
    config: &FormationConfig,
    own: NodeId,
    newcomer: Newcomer,
    replicas: Option<u32>,
    address: &Address,
) -> Result<NodeRecord, String> {
    if is_unknown_at(address, &config.caller(KeyState::Missing), own).await {
        let record = join_as(own, newcomer, config, replicas, address).await?;
        // Two copies may join at once. Keep the id only if it was registered with this node's address.
        if record.info() == Some(&config.info) {
            return Ok(record);
        }
    }
    join_as(NodeId::random(), newcomer, config, replicas, address).await
}

/// Whether the member at `address` reports that its cluster has never had this node.
async fn is_unknown_at(address: &Address, caller: &Caller, node: NodeId) -> bool {
    let probe = ask_at(address, caller, &[b"PROBE"]).await.unwrap_or_default();
    let Ok(Probe::Member { cluster }) = postcard::from_bytes(&probe) else { return false };
    let cluster = cluster.to_string();
    let node = node.to_string();
    let words: [&[u8]; 3] = [b"STANDING", cluster.as_bytes(), node.as_bytes()];
    ask_at(address, caller, &words).await.is_ok_and(|standing| standing == b"unknown")
}

async fn join_as(
    node: NodeId,
    newcomer: Newcomer,
    config: &FormationConfig,
    replicas: Option<u32>,
    address: &Address,
) -> Result<NodeRecord, String> {
    let settings = WantedSettings { groups: config.groups, replicas, ..config.intent.settings };
    let op = MetaOp::Join { node, info: config.info.clone(), settings };
    let mut last = String::new();
    for _ in 0..JOIN_ATTEMPTS {
        match formation::join(&op, newcomer, &BTreeSet::new(), config, KeyState::Missing, address).await {
            Ok((topology, key)) => return Ok(NodeRecord::of_joiner(node, topology, key)),
            Err(JoinFailure::Refused(reason)) => return Err(reason),
            Err(JoinFailure::Later(reason)) => last = reason,
        }
        tokio::time::sleep(JOIN_PAUSE).await;
    }
    Err(last)
}
