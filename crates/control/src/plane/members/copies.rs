//! Keeps a copy of a data directory from running beside its original.

use std::collections::BTreeSet;

use futures_util::StreamExt;
use futures_util::stream::FuturesUnordered;
use kvorum_config::tls::Tls;
use kvorum_raft::{Membership, NodeRecord, inquire};
use kvorum_runtime::collections::CollectTree;
use kvorum_topology::{Address, NodeId, NodeInfo};

use crate::plane::peers::CALL_WAIT_MAX;

const INQUIRIES_MAX: usize = 64;

/// Fails if this node is already running, either at the address in this directory's topology or at the address that a
/// peer has registered for it. Call this before the node starts listening.
///
/// § A copy of a data directory has the original node's id, and so does a directory that was left behind when a node
/// moved. Running beside the original, the copy would vote and acknowledge as the same replicas, and each process would
/// lack what the other had promised. If the original does not answer, a copy cannot be told from a node that has moved.
pub async fn check_no_copy(record: &NodeRecord) -> Result<(), String> {
    check_no_copy_over(&Tls::default(), record).await
}

/// [`check_no_copy`] for a node that may use TLS.
pub async fn check_no_copy_over(tls: &Tls, record: &NodeRecord) -> Result<(), String> {
    let (Membership::Member { topology, .. }, Some(info)) = (&record.membership, record.info()) else { return Ok(()) };
    let (cluster, own) = (topology.cluster_id(), record.node);
    let peer_address = |info: &NodeInfo| Address { host: info.host.clone(), port: info.peer_port };
    let ask = |expected: NodeId, at: Address| async move {
        let inquiry = async {
            let mut stream = tls.connect(&at.host, at.port).await.ok()?;
            inquire(&mut stream, record.key.map(|key| (key, expected)), cluster, own).await
        };
        tokio::time::timeout(CALL_WAIT_MAX, inquiry).await.ok()?
    };
    let peers = topology.nodes().iter().filter(|(node, peer)| **node != own && peer.is_known());
    let asked: FuturesUnordered<_> =
        peers.take(INQUIRIES_MAX).map(|(node, peer)| ask(*node, peer_address(peer))).collect();
    // Take the first answer, so that a hung peer does not delay the start.
    let told = asked.filter_map(|answer| std::future::ready(answer.and_then(|(_, told)| told))).next().await;
    for address in told.into_iter().chain([peer_address(info)]).collect_tree::<BTreeSet<_>>() {
        if ask(own, address.clone()).await.is_some_and(|(found, _)| found == own) {
            return Err(format!(
                "node {own} runs already, at peer address {address}, and this data directory is a copy of its own: start a further node with an empty directory and --join"
            ));
        }
    }
    Ok(())
}
