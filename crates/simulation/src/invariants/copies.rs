//! Checks that a group never has fewer voters than configured, whatever moves, joins or leaves, and that the topology
//! knows every voter.

use kvorum_config::Storage;
use kvorum_topology::{ReplicaId, Topology};

use crate::invariants::Seen;

/// `newest`: of all that are seen.
pub fn look(seen: &Seen, replicas: usize, newest: &Topology) -> Result<(), String> {
    for group in seen.groups.iter().filter(|group| group.leads()) {
        let membership = group.membership();
        let voters = &membership.voters;
        // Before it is founded a group has none.
        if !voters.is_empty() && voters.len() < replicas {
            return Err(format!("group {} has {} voters on node {}: {voters:?}", group.id(), voters.len(), seen.node));
        }
        // Without a lease it may have been removed itself. A group that was dissolved is not there any more.
        let Some(info) = newest.group(group.id()).filter(|_| group.lease().is_some()) else { continue };
        // § Every voter has a home in the topology, so no node deletes it. The exception is a voter whose node lost all
        // its data and was replaced. With storage in memory, a restart loses as much.
        let is_member =
            |voter: &ReplicaId| newest.node(membership.members[voter]).is_some() && newest.storage() == Storage::Disk;
        let is_given_up = |voter: &&ReplicaId| info.home_of(**voter).is_none() && is_member(voter);
        if let Some(voter) = voters.iter().find(is_given_up) {
            let id = group.id();
            let node = seen.node;
            return Err(format!(
                "replica {voter:?} votes in group {id} of node {node}, and the topology has given it up"
            ));
        }
    }
    Ok(())
}
