//! Admits a node that asks to join. Any member takes the request; `bootstrap/formation.rs` is the joining node's side.

use std::collections::BTreeSet;
use std::net::IpAddr;
use std::sync::Arc;
use std::time::Duration;

use futures_util::future::join_all;
use kvorum_config::Storage;
use kvorum_group::ProposeError;
use kvorum_raft::{Ask, PeerState};
use kvorum_runtime::collections::CollectTree;
use kvorum_topology::{Address, GroupId, MetaError, MetaOp, NodeId, NodeInfo, Probe, Topology};

use crate::bootstrap::{JoinFailure, Newcomer, Terms};
use crate::plane::failure::Failure;
use crate::plane::members::handle::Members;
use crate::plane::peers::check_reachable;

/// How many groups are asked for a commit at a time.
const COMMITS_AT_ONCE: usize = 16;
/// Shorter than the joining node's timeout for the whole join.
const JOIN_WAIT_MAX: Duration = Duration::from_secs(5);
const COMMIT_WAIT_MAX: Duration = Duration::from_secs(2);

impl Members {
    /// The answer to a forming node's probe: a cluster exists.
    pub fn probe(&self) -> Vec<u8> {
        let probe = Probe::Member { cluster: self.replicas.topology().cluster_id() };
        postcard::to_vec(&probe).expect("a probe's answer encodes")
    }

    /// The answer to [`ASK_TERMS`].
    pub fn terms(&self) -> Vec<u8> {
        let topology = self.replicas.newest_topology();
        let terms = Terms {
            level: topology.level(),
            settings: topology.settings(),
            election_timeouts: self.peers.transport().election_timeouts(),
            is_group_count_set: topology.is_group_count_set(),
        };
        terms.encode_with(&topology, self.replicas.accounts().policy().is_none_or(|policy| policy.is_cache_only))
    }

    /// Admits a new node, here or through the meta leader, and returns the encoded topology that it starts with. `held`
    /// is the encoded set of groups whose replicas the node is about to discard.
    pub async fn join(&self, op: &[u8], newcomer: Newcomer, held: Option<&[u8]>) -> Result<Vec<u8>, JoinFailure> {
        let decoded = self.check_join(op, newcomer)?;
        let MetaOp::Join { node, info, .. } = &decoded else {
            return Err(JoinFailure::Refused("not a join".to_owned()));
        };
        if let Some(held) = held {
            let held = postcard::from_bytes(held).map_err(JoinFailure::refused)?;
            self.check_spared(&held, "this node").await?;
        }
        // Skip the check for a returning node with storage in memory, whose replicas ended with its process.
        if newcomer == Newcomer::Stranger || self.replicas.topology().storage() == Storage::Disk {
            self.check_holder_spared(&info.address(), Some(*node)).await?;
        }
        match self.admit(&decoded).await {
            Some(outcome) => outcome?,
            None => self.admit_elsewhere(op, newcomer).await?,
        }
        let mut topologies = self.replicas.newest_topologies();
        let knows =
            |topology: &Option<Arc<Topology>>| topology.as_ref().is_some_and(|known| known.node(*node).is_some());
        match tokio::time::timeout(COMMIT_WAIT_MAX, topologies.wait_for(knows)).await {
            Ok(Ok(_)) => Ok(self.replicas.newest_topology().encode()),
            Ok(Err(_)) | Err(_) => {
                Err(JoinFailure::Later("this node has not heard yet that it is a member".to_owned()))
            }
        }
    }

    /// Whether a node that returns at `address` could be admitted now. It asks before it stops in order to join.
    pub async fn check_admission(&self, address: &Address) -> Result<(), JoinFailure> {
        // § Two clusters that list each other must not both give themselves up.
        if self.reports.is_stranger() {
            Err(JoinFailure::later("it does not serve its own cluster either"))
        } else if !self.routes.is_led(GroupId::META) {
            Err(JoinFailure::later("the meta group has no leader now"))
        } else if self.replicas.topology().storage() == Storage::Disk {
            self.check_holder_spared(address, None).await
        } else {
            Ok(())
        }
    }

    /// Admits a node on behalf of the member that it contacted. That member has already checked the node's old replicas
    /// and its source address.
    pub(in crate::plane) async fn answer_join(&self, body: &[u8]) -> Result<(), JoinFailure> {
        let (op, newcomer): (Vec<u8>, Newcomer) = postcard::from_bytes(body).map_err(JoinFailure::later)?;
        let op = self.check_join(&op, newcomer)?;
        match self.admit(&op).await {
            Some(outcome) => outcome,
            None => Err(JoinFailure::Later("the meta group has no leader now".to_owned())),
        }
    }

    fn check_join(&self, op: &[u8], newcomer: Newcomer) -> Result<MetaOp, JoinFailure> {
        let op = MetaOp::decode(op).map_err(JoinFailure::refused)?;
        let MetaOp::Join { node, info, .. } = &op else { return Err(JoinFailure::Refused("not a join".to_owned())) };
        check_reachable(info)?;
        check_same_side(info, self.peers.announced())?;
        if let Some(holder) = self.holder_that_is_up(&info.address(), *node) {
            return Err(JoinFailure::Later(format!("{} belongs to node {holder}, which is up", info.address())));
        }
        if newcomer == Newcomer::Stranger {
            check_given_up(&self.replicas.newest_topology(), &info.address(), *node).map_err(JoinFailure::later)?;
        }
        Ok(op)
    }

    /// Proposes a join. Returns `None` if this node does not lead the meta group.
    async fn admit(&self, op: &MetaOp) -> Option<Result<(), JoinFailure>> {
        match self.meta.propose(op).await {
            Ok(_) => Some(Ok(())),
            Err(ProposeError::Refused(error @ MetaError::NotFounded)) => Some(Err(JoinFailure::later(error))),
            Err(ProposeError::Refused(error)) => Some(Err(JoinFailure::refused(error))),
            Err(ProposeError::Unknown) => Some(Err(JoinFailure::later(ProposeError::Unknown))),
            Err(ProposeError::NotLeader) => None,
        }
    }

    /// Forwards a join to the meta leader over the peer connection. § At its client port, the leader would see this
    /// node's address as the source, not the newcomer's.
    async fn admit_elsewhere(&self, op: &[u8], newcomer: Newcomer) -> Result<(), JoinFailure> {
        let leader = self.routes.hints().leader(GroupId::META).filter(|leader| leader.node != self.replicas.node());
        let Some(leader) = leader else {
            return Err(JoinFailure::Later("the meta group has no leader now".to_owned()));
        };
        let body = postcard::to_vec(&(op, newcomer)).expect("bytes encode");
        let answer = self.peers.ask(leader.node, Ask::Join, &body, JOIN_WAIT_MAX).await;
        let unanswered = |error: &dyn std::fmt::Display| {
            JoinFailure::Later(format!("the leader of the meta group does not answer: {error}"))
        };
        let answer = answer.map_err(|error| unanswered(&error))?;
        postcard::from_bytes::<Result<(), String>>(&answer)
            .map_err(|error| unanswered(&error))?
            .map_err(JoinFailure::decode)
    }

    /// § Checks that the groups in `held` can do without a node's replicas, which may be the only ones or part of the
    /// quorum. A replica is no longer needed once its group commits an entry without it, because every member of that
    /// entry's quorum also has all earlier committed entries.
    async fn check_spared(&self, held: &BTreeSet<GroupId>, whose: &str) -> Result<(), JoinFailure> {
        let topology = self.replicas.newest_topology();
        // The caller is not trusted to name only groups that exist.
        if held.iter().any(|group| *group >= topology.next_group()) {
            return Err(JoinFailure::Later("it has copies of groups that are not known here".to_owned()));
        }
        // The replicas of a dissolved group are not needed.
        let all: Vec<GroupId> = held.iter().copied().filter(|group| topology.group(*group).is_some()).collect();
        let mut stuck = Vec::new();
        for some in all.chunks(COMMITS_AT_ONCE) {
            let commits = join_all(some.iter().map(|group| self.commits(*group))).await;
            stuck.extend(some.iter().zip(commits).filter(|(_, commits)| !commits).map(|(group, _)| group.to_string()));
        }
        match stuck.join(", ") {
            none if none.is_empty() => Ok(()),
            groups => {
                Err(JoinFailure::Later(format!("without the copies of {whose} no quorum goes on in group {groups}")))
            }
        }
    }

    /// § Checks that the member whose address the newcomer takes can be spared. That member is forgotten at once, with
    /// its votes and its data, and even a member that was given up may hold a group's only replica.
    async fn check_holder_spared(&self, address: &Address, joiner: Option<NodeId>) -> Result<(), JoinFailure> {
        let topology = self.replicas.newest_topology();
        let Some(holder) = topology.node_at(address).filter(|holder| Some(*holder) != joiner) else { return Ok(()) };
        let held = topology.replicas_on(holder).map(|(group, _)| group).collect_tree();
        let spared = self.check_spared(&held, &format!("node {holder}, whose address this is,")).await;
        spared.map_err(|reason| JoinFailure::Later(format!("{reason}; bring it back, or join at another address")))
    }

    async fn commits(&self, group: GroupId) -> bool {
        let body = postcard::to_vec(&group).expect("a number encodes");
        match self.routes.hints().leader(group) {
            Some(leader) if leader.node == self.replicas.node() => self.answer_commit(&body).await.is_ok(),
            Some(leader) => {
                let answer = self.peers.ask(leader.node, Ask::Commit, &body, COMMIT_WAIT_MAX).await;
                answer.is_ok_and(|answer| matches!(postcard::from_bytes::<Result<(), String>>(&answer), Ok(Ok(()))))
            }
            None => false,
        }
    }

    pub(in crate::plane) async fn answer_commit(&self, body: &[u8]) -> Result<(), String> {
        let group: GroupId = postcard::from_bytes(body).map_err(|error| error.to_string())?;
        match self.replicas.group(group) {
            Some(led) if led.leads() && led.stamp().await => Ok(()),
            Some(_) | None => Err(format!("group {group} commits nothing here")),
        }
    }

    /// The member at `address`, if it is up. § A node that joins at a registered address replaces the member there, so
    /// that member must be down. Two running nodes can appear to share an address if one announces the wrong one.
    fn holder_that_is_up(&self, address: &Address, joiner: NodeId) -> Option<NodeId> {
        let holder = self.replicas.newest_topology().node_at(address).filter(|holder| *holder != joiner)?;
        let is_up = |peer: &PeerState| peer.node == holder && peer.connected_for.is_some();
        (holder == self.replicas.node() || self.peers.states().iter().any(is_up)).then_some(holder)
    }
}

/// Fails if `address` belongs to another member, which is down, and the cluster has not given that member up yet.
pub(super) fn check_given_up(topology: &Topology, address: &Address, joiner: NodeId) -> Result<(), Failure> {
    let holder = topology.node_at(address).filter(|holder| *holder != joiner);
    match holder.filter(|holder| !topology.is_given_up(*holder)) {
        Some(holder) => Err(Failure(format!(
            "{address} belongs to node {holder}, which is away and not given up yet: it is replaced when it has been away for the cluster's \
             node-down-after, or, where there are nodes enough without it, after `kvorum cluster remove-node {holder} --force`"
        ))),
        None => Ok(()),
    }
}

/// Requires that both nodes announce a loopback address or that neither does, since 127.0.0.1 means a different machine
/// on every host.
fn check_same_side(newcomer: &NodeInfo, own: &NodeInfo) -> Result<(), JoinFailure> {
    let is_loopback = |info: &NodeInfo| info.host.parse::<IpAddr>().ok().map(|ip| ip.is_loopback());
    let (Some(new), Some(known)) = (is_loopback(newcomer), is_loopback(own)) else { return Ok(()) };
    if new == known {
        return Ok(());
    }
    let (far, near) = if new { (own, newcomer) } else { (newcomer, own) };
    Err(JoinFailure::Refused(format!(
        "{} could not reach {}: start the node there with --announce-host and the address at which the others reach it",
        far.address(),
        near.address()
    )))
}

#[cfg(test)]
mod tests {
    use kvorum_topology::{fixture_info, fixture_node, fixture_topology};

    use super::*;

    #[test]
    fn only_the_place_of_a_member_that_is_given_up_goes_to_a_stranger() {
        let mut topology = fixture_topology(3, 3, 3);
        let check = |topology: &Topology, joiner, at| {
            check_given_up(topology, &fixture_info(at).address(), fixture_node(joiner)).is_ok()
        };
        assert!(check(&topology, 4, 4) && !check(&topology, 4, 3));
        assert!(check(&topology, 3, 3), "one that asks again");
        for (given_up, expected) in [(false, false), (true, true)] {
            topology.apply(&MetaOp::Absent { node: fixture_node(3), counted_ms: 1, given_up }).unwrap();
            assert_eq!(check(&topology, 4, 3), expected);
        }
    }
}
