//! Keeps a copy of a data directory from running beside its original.

use std::collections::BTreeSet;

use futures_util::StreamExt;
use futures_util::stream::FuturesUnordered;
use kvorum_config::tls::Tls;
use kvorum_raft::{Inquired, Membership, NodeRecord, inquire};
use kvorum_runtime::collections::CollectTree;
use kvorum_topology::{Address, ClusterId, NodeId};

use crate::plane::peers::CALL_WAIT_MAX;

const INQUIRIES_MAX: usize = 64;

/// Fails if this node is already running, either at the address in this directory's topology or at the address that a
/// peer has registered for it. Call this before the node starts listening.
///
/// § A copy of a data directory has the original node's id, and so does a directory that was left behind when a node
/// moved. Running beside the original, the copy would vote and acknowledge as the same replicas, and each process would
/// lack what the other had promised. If the original does not answer, a copy cannot be told from a node that has moved.
pub async fn check_no_copy(tls: &Tls, record: &NodeRecord) -> Result<(), String> {
    let (Membership::Member { topology, .. }, Some(info)) = (&record.membership, record.info()) else { return Ok(()) };
    let own = record.node;
    let ask = |expected: NodeId, at: Address| inquire_at(tls, record, topology.cluster_id(), expected, at);
    let peers = topology.nodes().iter().filter(|(node, peer)| **node != own && peer.is_known());
    let asked: FuturesUnordered<_> =
        peers.take(INQUIRIES_MAX).map(|(node, peer)| ask(*node, peer.peer_address())).collect();
    // Take the first answer, so that a hung peer does not delay the start.
    let told = asked.filter_map(|answer| std::future::ready(answer.and_then(|found| found.registered))).next().await;
    for address in told.into_iter().chain([info.peer_address()]).collect_tree::<BTreeSet<_>>() {
        if ask(own, address.clone()).await.is_some_and(|found| found.node == own) {
            return Err(format!(
                "node {own} runs already, at peer address {address}, and this data directory is a copy of its own: start a further node with an empty directory and --join"
            ));
        }
    }
    Ok(())
}

/// Sends the handshake's inquiry to the peer port at which the member `expected` should be. `None` without an answer.
pub(in crate::plane) async fn inquire_at(
    tls: &Tls,
    record: &NodeRecord,
    cluster: ClusterId,
    expected: NodeId,
    at: Address,
) -> Option<Inquired> {
    let inquiry = async {
        let mut stream = tls.connect(&at.host, at.port).await.ok()?;
        inquire(&mut stream, record.key.map(|key| (key, expected)), cluster, record.node).await
    };
    tokio::time::timeout(CALL_WAIT_MAX, inquiry).await.ok()?
}
