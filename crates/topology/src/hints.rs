//! Leader hints: which replica leads each group, as far as this node has heard.
//!
//! Hints travel on peer traffic and never through a log, so that a data group's failover does not wait for the meta
//! group. A hint may be stale, so it is used to direct clients and requests, and never to decide which node may serve.
//! Merging keeps the higher of two ballots, so nodes end up with the same hints however often and in whatever order
//! they exchange them.

use std::collections::{BTreeMap, BTreeSet};
use std::net::IpAddr;

use kvorum_runtime::clock::Timestamp;
use serde::{Deserialize, Serialize};

use super::{CodecError, Epoch, GroupId, NodeId, ReplicaId, Topology};

/// The most entries that a peer's hints may have: at most one data group per slot, plus the meta group.
const HINT_COUNT_MAX: usize = kvorum_protocol::slot::SLOT_COUNT + 1;

/// Orders the leaderships of one group. The replica id is compared too: with openraft's advanced leader ids, two
/// replicas may lead one after the other in the same term, and the greater id leads later.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Hash, PartialOrd, Ord, Default, Serialize, Deserialize)]
pub struct Ballot {
    pub term: u64,
    pub replica: ReplicaId,
}

/// The most recent leader that this node has heard of.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Hash, Serialize, Deserialize)]
pub struct LeaderHint {
    pub term: u64,
    pub replica: ReplicaId,
    pub node: NodeId,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq, Default, Serialize, Deserialize)]
struct Heard {
    /// The last known leader. It is kept during an election, because clients must find a node for every key slot at all
    /// times.
    leader: Option<LeaderHint>,
    /// The greatest ballot that any replica is known to have voted for, whether or not it won.
    election: Ballot,
}

#[derive(Debug, Clone, PartialEq, Eq, Default, Serialize, Deserialize)]
pub struct Hints {
    groups: BTreeMap<GroupId, Heard>,
}

/// How much free space a node's disk has.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Default, Serialize, Deserialize)]
pub enum DiskSpace {
    #[default]
    Enough,
    /// Free space is below the minimum, but writes still succeed.
    Low,
    /// The log accepts no more entries.
    Ended,
    /// Free space is above the minimum, but a replica that the node is to receive does not fit. The node leads and
    /// writes normally.
    Tight,
}

/// The state that a node sends to its peers, on every change and periodically.
#[derive(Debug, Clone, PartialEq, Eq, Default, Serialize, Deserialize)]
pub struct News {
    pub hints: Hints,
    pub space: DiskSpace,
    /// The highest feature level that the sender supports.
    pub level: u16,
    /// The time on the sender's wall clock.
    pub wall: Timestamp,
    /// The sender is about to stop, and must not be given leaderships.
    pub leaving: bool,
    /// The peers that the sender is connected to.
    pub connected: BTreeSet<NodeId>,
    /// Groups whose replica on the sender has yet to apply its log, and so could not serve at once if it became leader.
    pub late: BTreeSet<GroupId>,
}

/// What follows the [`News`] on the wire.
#[derive(Debug, Clone, PartialEq, Eq, Default, Serialize, Deserialize)]
pub struct Postscript {
    /// The epoch of the sender's topology, which tells a proxy or a lagging server to copy it.
    pub epoch: Epoch,
    /// Where the sender is connected to the servers that are registered by name.
    pub ips: BTreeMap<NodeId, IpAddr>,
}

#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
pub enum HintsError {
    #[error("leader hints cannot be decoded: {0}")]
    Codec(#[from] CodecError),
    #[error("{0} leader hints, at most {HINT_COUNT_MAX} are possible")]
    Count(usize),
}

impl LeaderHint {
    pub fn ballot(&self) -> Ballot {
        Ballot { term: self.term, replica: self.replica }
    }
}

impl Hints {
    /// Records a leader that this node has observed or been told of. Returns whether the hints changed.
    pub fn learn(&mut self, group: GroupId, hint: LeaderHint) -> bool {
        let heard = self.groups.entry(group).or_default();
        let newer = heard.leader.is_none_or(|known| known.ballot() < hint.ballot());
        if newer {
            heard.leader = Some(hint);
        }
        newer
    }

    /// Records that a replica has voted for this ballot, which may or may not have won. The group's leader then counts
    /// as unknown until a leader with this or a later ballot is heard of. Returns whether the hints changed.
    pub fn learn_election(&mut self, group: GroupId, ballot: Ballot) -> bool {
        let heard = self.groups.entry(group).or_default();
        let newer = heard.election < ballot;
        if newer {
            heard.election = ballot;
        }
        newer
    }

    /// Merges a peer's hints into these. Returns whether the hints changed.
    pub fn merge(&mut self, peer: &Self) -> bool {
        let mut changed = false;
        for (group, heard) in &peer.groups {
            changed |= heard.leader.is_some_and(|hint| self.learn(*group, hint));
            changed |= heard.election > Ballot::default() && self.learn_election(*group, heard.election);
        }
        changed
    }

    /// Drops the hints of dissolved groups. § Otherwise peers would pass them on for ever, and news with more than
    /// `HINT_COUNT_MAX` hints is refused.
    pub fn forget_dissolved(&mut self, topology: &Topology) {
        let is_known = |group: GroupId| group >= topology.next_group() || topology.group(group).is_some();
        self.groups.retain(|group, _| *group == GroupId::META || is_known(*group));
    }

    /// The current leader or, during an election, the last one.
    pub fn leader(&self, group: GroupId) -> Option<LeaderHint> {
        self.groups.get(&group)?.leader
    }

    /// Whether the group has had a leader, or an election that may have produced a leader.
    pub fn has_begun(&self, group: GroupId) -> bool {
        self.groups.get(&group).is_some_and(|heard| heard.leader.is_some() || heard.election > Ballot::default())
    }

    /// Whether the group's known leader is current, meaning that no later election has been heard of.
    pub fn is_current(&self, group: GroupId) -> bool {
        self.groups
            .get(&group)
            .is_some_and(|heard| heard.leader.is_some_and(|leader| leader.ballot() >= heard.election))
    }
}

impl News {
    pub fn encode(&self, postscript: &Postscript) -> Vec<u8> {
        postcard::to_vec(&(self, postscript)).expect("hints hold nothing that postcard cannot encode")
    }

    /// Never panics on damaged bytes.
    pub fn decode(bytes: &[u8]) -> Result<(Self, Postscript), HintsError> {
        let (news, postscript): (Self, Postscript) = postcard::from_bytes(bytes)?;
        let count = news.hints.groups.len();
        if count > HINT_COUNT_MAX { Err(HintsError::Count(count)) } else { Ok((news, postscript)) }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const GROUP: GroupId = GroupId(1);

    fn hint(term: u64, replica: u64) -> LeaderHint {
        LeaderHint { term, replica: ReplicaId(replica), node: NodeId([replica as u8; 20]) }
    }

    fn ballot(term: u64, replica: u64) -> Ballot {
        Ballot { term, replica: ReplicaId(replica) }
    }

    #[test]
    fn the_highest_ballot_wins_in_any_order() {
        let heard = [hint(1, 3), hint(2, 1), hint(2, 2), hint(1, 9)];
        for first in 0..heard.len() {
            let mut hints = Hints::default();
            for offset in 0..heard.len() {
                hints.learn(GROUP, heard[(first + offset) % heard.len()]);
            }
            assert_eq!(hints.leader(GROUP), Some(hint(2, 2)));
        }
    }

    #[test]
    fn learning_the_same_or_older_changes_nothing() {
        let mut hints = Hints::default();
        assert!(hints.learn(GROUP, hint(2, 1)));
        assert!(!hints.learn(GROUP, hint(2, 1)));
        assert!(!hints.learn(GROUP, hint(1, 5)));
    }

    #[test]
    fn the_last_leader_is_kept_during_an_election_but_is_not_current() {
        let mut hints = Hints::default();
        assert!(!hints.is_current(GROUP));
        hints.learn(GROUP, hint(4, 1));
        assert!(hints.is_current(GROUP));
        assert!(hints.learn_election(GROUP, ballot(5, 2)));
        assert_eq!(hints.leader(GROUP), Some(hint(4, 1)));
        assert!(!hints.is_current(GROUP));
        assert!(hints.learn(GROUP, hint(5, 2)));
        assert!(hints.is_current(GROUP));
    }

    #[test]
    fn peers_that_exchange_hints_end_with_the_same_ones() {
        let mut a = Hints::default();
        let mut b = Hints::default();
        a.learn(GROUP, hint(4, 1));
        a.learn(GroupId(2), hint(7, 2));
        b.learn(GROUP, hint(3, 2));
        b.learn_election(GROUP, ballot(5, 3));
        assert!(a.merge(&b.clone()));
        assert!(b.merge(&a));
        assert!(!a.merge(&b));
        assert_eq!(a, b);
        assert!(!a.is_current(GROUP) && a.is_current(GroupId(2)));
    }

    #[test]
    fn hints_survive_encoding_and_damage_is_refused() {
        let mut hints = Hints::default();
        hints.learn(GROUP, hint(4, 1));
        hints.learn_election(GROUP, ballot(5, 3));
        let news = News {
            hints,
            space: DiskSpace::Low,
            level: 1,
            wall: Timestamp(5),
            leaving: true,
            connected: [NodeId([7; 20])].into(),
            late: [GROUP].into(),
        };
        let postscript = Postscript { epoch: Epoch(3), ips: [(NodeId([7; 20]), [127, 0, 0, 1].into())].into() };
        let bytes = news.encode(&postscript);
        assert_eq!(News::decode(&bytes), Ok((news, postscript)));
        for length in 0..bytes.len() {
            assert!(News::decode(&bytes[..length]).is_err());
        }
        let mut crowd = News::default();
        for group in 0..=HINT_COUNT_MAX as u32 {
            crowd.hints.learn(GroupId(group), hint(1, 1));
        }
        assert_eq!(News::decode(&crowd.encode(&Postscript::default())), Err(HintsError::Count(HINT_COUNT_MAX + 1)));
    }

    #[test]
    fn hints_of_dissolved_groups_are_forgotten_and_those_of_groups_to_come_are_kept() {
        let mut topology = crate::fixture_topology(3, 0, 3);
        let epoch = topology.epoch();
        let homes = topology.nodes().keys().copied().collect();
        topology.apply(&crate::MetaOp::MakeGroup { epoch, homes, why: String::new() }).unwrap();
        let op = crate::MetaOp::Dissolve { epoch: topology.epoch(), group: GroupId(4), why: String::new() };
        topology.apply(&op).unwrap();
        let mut hints = Hints::default();
        let hint = LeaderHint { term: 1, replica: ReplicaId(1), node: NodeId([1; 20]) };
        for group in [0, 1, 4, 5].map(GroupId) {
            hints.learn(group, hint);
        }
        hints.forget_dissolved(&topology);
        assert_eq!([0, 1, 4, 5].map(|group| hints.leader(GroupId(group)).is_some()), [true, true, false, true]);
    }
}
