//! Whom a node in doubt has to ask, and what follows from the answers.
//!
//! § A lost batch may have changed a membership, so the voters are those that this node's log or any answer names. A
//! replica without another voter asks all replicas of its group, because the lost batch may have promoted a learner.
//!
//! § A replica that the newest topology lacks is not asked. It left the topology only after its group had committed an
//! entry without it, so the remaining voters have all that it acknowledged. A replica that is newer than every topology
//! seen was added by a leader that has not answered yet.
//!
//! § An older copy may lack whole replicas, which have voted and acknowledged since. So a suspected node also asks
//! about the replicas that the newest topology gives it.
//!
//! A node that was moved must start although a voter is down. It can if a peer *vouches* for it: that peer's process
//! was linked to the start after whose orderly stop the files were copied, and has met no later start. A peer that has
//! restarted since may have missed one, and does not vouch. Only a later start that was cut off from the peer for its
//! whole life escapes this.

use std::collections::{BTreeMap, BTreeSet};
use std::io;
use std::sync::Arc;

use kvorum_config::Storage;
use kvorum_group::LogEnd;
use kvorum_raft::{LossBound, NodeFile, NodeLog, PeerStarts, Recovered, Suspicion};
use kvorum_runtime::collections::CollectTree;
use kvorum_runtime::planted::{self, Bug};
use kvorum_topology::{Address, GroupId, NodeId, NodeInfo, ReplicaId, Topology};

use crate::bootstrap::log_witness::{Acquaintance, Asker, LogQuestion, LogReport, LogWitness};

pub struct Inquiry {
    node: NodeId,
    /// This node's replicas on disk.
    own: BTreeSet<(GroupId, ReplicaId)>,
    /// The newest topology has added to `own`.
    has_forgotten: bool,
    suspicion: Option<Suspicion>,
    /// The newest topology that this node or an answer has.
    topology: Arc<Topology>,
    /// Where the logs of this node, and of each node that has answered, end.
    ends: BTreeMap<NodeId, Vec<LogEnd>>,
    /// What each node that has answered knows of this node's starts.
    starts: BTreeMap<NodeId, PeerStarts>,
    /// The addresses at which other members have called those nodes.
    callers: BTreeMap<NodeId, Address>,
}

impl Inquiry {
    /// `own` has this node's logs.
    pub async fn begin(own: &LogWitness, recovered: &Recovered) -> io::Result<Self> {
        // § No peer can vouch for a log that was damaged on its way.
        let weigh = |suspicion| match suspicion {
            Suspicion::Moved(_) if recovered.is_in_doubt => Suspicion::Copied,
            Suspicion::Moved(_) | Suspicion::Copied | Suspicion::Outdated => suspicion,
        };
        Ok(Self {
            suspicion: recovered.suspicion.map(weigh),
            ..Self::new(own.node, own.topology.clone(), own.ends().await?)
        })
    }

    fn new(node: NodeId, topology: Arc<Topology>, ends: Vec<LogEnd>) -> Self {
        Self {
            node,
            own: replicas_on_disk(&topology, node),
            has_forgotten: false,
            suspicion: None,
            topology,
            ends: [(node, ends)].into(),
            starts: BTreeMap::new(),
            callers: BTreeMap::new(),
        }
    }

    /// Further places to ask.
    pub fn callers(&self) -> impl Iterator<Item = &Address> {
        self.callers.iter().filter(|(node, _)| **node != self.node).map(|(_, address)| address)
    }

    pub fn topology(&self) -> &Topology {
        &self.topology
    }

    /// The encoded question. `info` is the address that this node announces.
    pub fn question(&self, info: NodeInfo) -> Vec<u8> {
        let asker = Asker { cluster: self.topology.cluster_id(), node: self.node, info };
        postcard::to_vec(&LogQuestion { asker, epoch: self.topology.epoch() }).expect("an address encodes")
    }

    /// Takes an encoded answer. Returns false if it does not decode, or is this node's own.
    pub fn hear(&mut self, answer: &[u8]) -> bool {
        let Ok((LogReport { node, ends, topology }, rest)) = postcard::take_from_bytes(answer) else { return false };
        let Ok(topology) = topology.as_deref().map(Topology::decode).transpose() else { return false };
        if node == self.node {
            return false;
        }
        if let Some(topology) = topology.filter(|topology| topology.epoch() > self.topology.epoch()) {
            if self.suspicion.is_some() && !planted::is(Bug::ForgottenReplicaIsNew) {
                for key in replicas_on_disk(&topology, self.node) {
                    self.has_forgotten |= self.own.insert(key);
                }
            }
            self.topology = Arc::new(topology);
        }
        self.ends.insert(node, ends);
        let Acquaintance { starts, callers } = postcard::from_bytes(rest).unwrap_or_default();
        self.starts.insert(node, starts);
        self.callers.extend(callers);
        true
    }

    /// The nodes that still have to answer.
    pub fn missing(&self) -> BTreeSet<NodeId> {
        let asked = |group: GroupId| {
            let voters = self.other_voters(group);
            if voters.is_empty() { self.other_replicas(group) } else { voters }
        };
        let nodes = self.own.iter().flat_map(|(group, _)| asked(*group).into_values());
        nodes.filter(|node| !self.ends.contains_key(node)).collect_tree()
    }

    /// Whether the node may start without the operator's word.
    pub fn is_settled(&self) -> bool {
        self.missing().is_empty() || self.is_vouched_for()
    }

    fn is_vouched_for(&self) -> bool {
        let Some(Suspicion::Moved(last)) = self.suspicion else { return false };
        let is_outdated = self.starts.values().filter_map(|known| known.remembered).any(|start| start.is_beyond(last));
        !is_outdated && self.starts.values().any(|known| known.linked == Some(last))
    }

    /// Stores what the answers demand, after which the replicas may start.
    pub async fn conclude(&self, log: &NodeLog, file: &mut NodeFile) -> io::Result<()> {
        // § A start deletes the votes and the floors of replicas that the node file lacks.
        if self.has_forgotten && self.topology.node(self.node).is_some() {
            file.update_topology(&self.topology)?;
        }
        log.end_doubt(&self.bounds()).await?;
        // § A voter that was not waited for may still know of a later start.
        if self.missing().is_empty() || !self.is_vouched_for() {
            log.starts().accept_all();
        }
        Ok(())
    }

    /// What the answers so far demand of each replica.
    ///
    /// § Only a voter's log sets a floor. A learner may be ahead of all voters, and could never be elected to bring
    /// them up to its log.
    fn bounds(&self) -> Vec<LossBound> {
        let bound = |key: &(GroupId, ReplicaId)| {
            let voters = self.other_voters(key.0);
            let of_voters = self.ends_of(key.0).filter(|end| voters.contains_key(&end.replica));
            let last = of_voters.filter_map(|end| end.last).max();
            LossBound { key: *key, vote: self.ends_of(key.0).filter_map(|end| end.vote).max(), last }
        };
        self.own.iter().map(bound).collect()
    }

    /// Whether this node is the only voter of a group, which then has no other copy of the cut write.
    pub fn has_only_copy(&self) -> bool {
        let votes = |group, replica| self.ends_of(group).any(|end| end.voters.contains(replica));
        let is_listed = |group| group == GroupId::META || self.topology.group(group).is_some();
        self.own
            .iter()
            .any(|(group, replica)| is_listed(*group) && votes(*group, replica) && self.other_voters(*group).is_empty())
    }

    fn ends_of(&self, group: GroupId) -> impl Iterator<Item = &LogEnd> {
        self.ends.values().flatten().filter(move |end| end.group == group)
    }

    fn other_voters(&self, group: GroupId) -> BTreeMap<ReplicaId, NodeId> {
        let mut replicas = self.other_replicas(group);
        replicas.retain(|replica, _| self.ends_of(group).any(|end| end.voters.contains(replica)));
        replicas
    }

    /// The group's replicas on other nodes, by the newest topology.
    fn other_replicas(&self, group: GroupId) -> BTreeMap<ReplicaId, NodeId> {
        let mut replicas: BTreeMap<ReplicaId, NodeId> = match self.topology.group(group) {
            Some(info) => info.replicas.iter().chain(&info.departing).map(|(id, node)| (*id, *node)).collect_tree(),
            None if group == GroupId::META => {
                self.topology.meta_members().into_iter().map(|(id, (node, _))| (id, node)).collect_tree()
            }
            None => BTreeMap::new(),
        };
        replicas.retain(|_, node| *node != self.node);
        replicas
    }
}

fn replicas_on_disk(topology: &Topology, node: NodeId) -> BTreeSet<(GroupId, ReplicaId)> {
    let meta = topology.meta_replica_on(node).map(|replica| (GroupId::META, replica));
    let data = topology.replicas_on(node).filter(|_| topology.storage() == Storage::Disk);
    meta.into_iter().chain(data).collect_tree()
}

#[cfg(test)]
mod tests {
    use kvorum_raft::{LeaderId, log_id_at};
    use kvorum_topology::{fixture_node, fixture_topology};

    use super::*;

    const GROUP: GroupId = GroupId(1);

    /// The end of a log of the only group of four replicas. Nodes are given by their numbers.
    fn end(topology: &Topology, node: u8, term: u64, last: u64, voters: &[u8]) -> Vec<LogEnd> {
        let replica = |node: &u8| topology.replicas_on(fixture_node(*node)).next().unwrap().1;
        let vote = Some(LeaderId { term, node_id: 1 });
        let voters = voters.iter().map(replica).collect();
        vec![LogEnd { group: GROUP, replica: replica(&node), vote, last: Some(log_id_at(last)), voters }]
    }

    fn begin(voters: &[u8]) -> Inquiry {
        let topology = Arc::new(fixture_topology(4, 1, 4));
        let mut inquiry = Inquiry::new(fixture_node(1), topology.clone(), end(&topology, 1, 2, 10, voters));
        inquiry.own.retain(|(group, _)| *group == GROUP);
        inquiry
    }

    fn hear(inquiry: &mut Inquiry, node: u8, term: u64, last: u64, voters: &[u8]) {
        let ends = end(&inquiry.topology, node, term, last, voters);
        assert!(
            inquiry.hear(&postcard::to_vec(&LogReport { node: fixture_node(node), ends, topology: None }).unwrap())
        );
    }

    fn check(inquiry: &Inquiry, missing: &[u8], term: u64, floor: Option<u64>) {
        assert_eq!(inquiry.missing(), missing.iter().copied().map(fixture_node).collect());
        let [bound] = inquiry.bounds()[..] else { panic!("there is one group") };
        assert_eq!((bound.vote.unwrap().term, bound.last), (term, floor.map(log_id_at)));
    }

    #[test]
    fn a_voter_that_only_an_answer_names_is_asked_too() {
        let mut inquiry = begin(&[1, 2, 3]);
        check(&inquiry, &[2, 3], 2, None);
        hear(&mut inquiry, 2, 3, 9, &[1, 2, 3]);
        hear(&mut inquiry, 3, 2, 11, &[1, 2, 3, 4]);
        check(&inquiry, &[4], 3, Some(11));
        hear(&mut inquiry, 4, 2, 12, &[1, 2, 3, 4]);
        check(&inquiry, &[], 3, Some(12));
        assert!(!inquiry.has_only_copy());
    }

    #[test]
    fn a_peer_vouches_for_a_moved_node_only_if_it_was_linked_to_its_last_start_and_nobody_knows_a_later_one() {
        let start = |count: u32, token: u32| postcard::from_bytes(&postcard::to_vec(&(count, token)).unwrap()).unwrap();
        let last = start(5, 1);
        let linked = PeerStarts { remembered: Some(last), linked: Some(last) };
        let restarted = |start| PeerStarts { remembered: Some(start), linked: None };
        for (suspicion, answers, expected) in [
            (Suspicion::Moved(last), [linked, restarted(start(4, 7))], true),
            (Suspicion::Moved(last), [restarted(last), PeerStarts::default()], false),
            (Suspicion::Moved(last), [linked, restarted(start(6, 7))], false),
            (Suspicion::Moved(last), [linked, restarted(start(5, 7))], false),
            (Suspicion::Copied, [linked, linked], false),
            (Suspicion::Outdated, [linked, linked], false),
        ] {
            let starts = [2, 3].map(fixture_node).into_iter().zip(answers).collect();
            let inquiry = Inquiry { suspicion: Some(suspicion), starts, ..begin(&[1, 2, 3, 4]) };
            assert_eq!(inquiry.is_settled(), expected, "{suspicion:?} {answers:?}");
        }
    }

    #[test]
    fn a_sole_voter_asks_its_learners_and_takes_a_floor_only_from_one_that_was_promoted() {
        let mut inquiry = begin(&[1]);
        check(&inquiry, &[2, 3, 4], 2, None);
        (2..=4).for_each(|node| hear(&mut inquiry, node, 2, 13, &[1]));
        check(&inquiry, &[], 2, None);
        assert!(inquiry.has_only_copy());
        hear(&mut inquiry, 3, 2, 14, &[1, 3]);
        check(&inquiry, &[], 2, Some(14));
        assert!(!inquiry.has_only_copy());
    }
}
