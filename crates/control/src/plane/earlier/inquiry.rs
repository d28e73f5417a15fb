//! Finds out whether a member still runs below the floor level, before this node changes its data directory.

use futures_util::future::join_all;
use kvorum_config::tls::Tls;
use kvorum_raft::{Membership, NodeRecord};
use kvorum_runtime::feature::FLOOR_LEVEL;
use kvorum_topology::LATEST_LEVEL;

use crate::plane::members::inquire_at;

/// Fails if the record is below the floor, and a member that answers is too. This node could not link to that member,
/// and the operator can still go back to the old release. § Every answer is awaited, or its timeout.
pub async fn check_no_old_member(tls: &Tls, record: &NodeRecord) -> Result<(), String> {
    let topology = match &record.membership {
        Membership::Member { topology, .. } if topology.level() < FLOOR_LEVEL => topology,
        Membership::Member { .. } | Membership::Planned(_) | Membership::Empty => return Ok(()),
    };
    let peers = topology.nodes().iter().filter(|(node, info)| **node != record.node && info.is_known());
    let inquiries = peers.map(async |(node, info)| {
        let found = inquire_at(tls, record, topology.cluster_id(), *node, info.peer_address()).await?;
        (found.level < FLOOR_LEVEL).then(|| (info.address(), found.level))
    });
    match join_all(inquiries).await.into_iter().flatten().next() {
        Some((address, level)) => Err(format!(
            "{address} runs at feature level {level}. Finish upgrading to 0.{FLOOR_LEVEL}, or stop all nodes and start \
             them on 0.{LATEST_LEVEL}. Nothing was changed."
        )),
        None => Ok(()),
    }
}
