//! How many replicas of a group hold its log up to an index: the figures behind WAIT and WAITAOF.

use kvorum_group::{Group, NoLeader};
use kvorum_raft::MembershipStatus;
use kvorum_topology::ReplicaId;
use serde::{Deserialize, Serialize};

/// When a replica counts as holding an entry.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
pub enum Durability {
    /// It has acknowledged the entry, as its fsync mode allows.
    Acknowledged,
    /// It has synced the entry to its disk.
    Synced,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
pub struct Progress {
    /// A committed index, so later leaders can be asked about it too.
    pub index: u64,
    pub is_at_leader: bool,
    /// The other members that hold the log up to `index`.
    pub replicas: i64,
}

/// Without an `index`, chooses one that covers every write acknowledged so far.
pub async fn progress_of(group: &Group, index: Option<u64>, durability: Durability) -> Result<Progress, NoLeader> {
    if !group.leads() {
        return Err(NoLeader);
    }
    let index = match index {
        Some(index) => index,
        None => {
            if durability == Durability::Synced {
                group.sync_log().await?;
            }
            // § A chunk is answered before its entry counts as applied. After a ReadIndex, the applied index covers it.
            group.read_index().await?;
            group.applied_index()
        }
    };
    Ok(progress_in(&group.membership(), group.replica(), index))
}

fn progress_in(status: &MembershipStatus, leader: ReplicaId, index: u64) -> Progress {
    let holds = |member: ReplicaId| status.matched.get(&member).is_some_and(|matched| *matched >= index);
    let replicas = status.members.keys().filter(|member| **member != leader && holds(**member)).count();
    Progress { index, is_at_leader: holds(leader), replicas: i64::try_from(replicas).expect("few replicas") }
}

#[cfg(test)]
mod tests {
    use kvorum_topology::NodeId;

    use super::*;

    #[test]
    fn only_other_members_whose_log_reaches_the_write_count() {
        let node = NodeId::default();
        let status = MembershipStatus {
            members: [(ReplicaId(1), node), (ReplicaId(2), node), (ReplicaId(3), node)].into(),
            // Replica 4 is no member any more.
            matched: [(ReplicaId(1), 9), (ReplicaId(2), 9), (ReplicaId(3), 8), (ReplicaId(4), 9)].into(),
            ..MembershipStatus::default()
        };
        for (index, is_at_leader, replicas) in [(8, true, 2), (9, true, 1), (10, false, 0)] {
            assert_eq!(progress_in(&status, ReplicaId(1), index), Progress { index, is_at_leader, replicas });
        }
    }
}
