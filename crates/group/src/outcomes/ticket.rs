//! What an origin sends with a call that may write, so that it can ask for the outcome later.

use kvorum_raft::LeaderId;
use kvorum_topology::{Ballot, GroupId, ReplicaId};
use serde::{Deserialize, Serialize};

#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
pub struct CallTicket {
    pub id: CallId,
    /// § The call is proposed in this group under the floor's ballot, or nowhere. So an entry of a later ballot proves
    /// that the call will not come any more.
    pub group: GroupId,
    pub floor: Floor,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub struct CallId {
    /// A random id, drawn each time the origin starts.
    pub origin: u64,
    /// Replicas keep one outcome for each cell of an origin. By using a cell again, the origin says that it no longer
    /// needs the outcome of the cell's last call.
    pub cell: u32,
    /// Increases with each call of the origin.
    pub number: u64,
}

/// A leader's ballot, and a committed index up to which the log has no outcome of the call.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub struct Floor {
    pub ballot: Ballot,
    pub index: u64,
}

pub fn ballot_of(leader: LeaderId) -> Ballot {
    Ballot { term: leader.term, replica: ReplicaId(leader.node_id) }
}

#[cfg(test)]
impl CallTicket {
    pub(crate) fn example(origin: u64, number: u64, index: u64) -> Self {
        let floor = Floor { ballot: Ballot::default(), index };
        Self { id: CallId { origin, cell: 0, number }, group: GroupId(1), floor }
    }
}
