//! How a node that was away learns what has changed: that it was removed, or that other nodes have joined or moved.
//!
//! The topology comes from the meta leader, over a connection that each side makes only to nodes that it knows. So a
//! node that cannot reach a peer or the meta leader asks other nodes in turn, at their client ports. It asks the
//! members that it knows, and any nodes of its cluster that it has met at an unexpected address (`addresses.rs`).
//!
//! § The answers only add nodes and addresses to connect to, until the node's own topology has caught up. Only the logs
//! change who votes and what clients are told.
//!
//! § A report of this node's removal is not believed if it comes from a caller that protected mode keeps out. Otherwise
//! anybody could stop the node.

use std::sync::Arc;
use std::time::Duration;

use crate::bootstrap::Reporter;
use crate::cluster::{Address, GroupId, NodeId, NodeInfo};
use crate::replication::addresses::check_reachable;
use crate::replication::discovered_peers::{Members, Witness};
use crate::replication::handle::Replication;
use crate::replication::members::ANSWER_WAIT_MAX;

/// The pause between two questions.
const DOUBT_INTERVAL: Duration = Duration::from_secs(2);
/// Limit on the nodes that are dialled because another node has reported them.
const HEARD_NODES_MAX: usize = 1024;

/// Runs until aborted, or until this node is known to have been removed.
pub async fn watch_membership(replication: Arc<Replication>) {
    let mut reporter = Reporter::default();
    for round in 0.. {
        tokio::time::sleep(DOUBT_INTERVAL).await;
        replication.drop_old_hearsay();
        let Some(Witness { address, is_trusted }) = replication.whom_to_ask(round) else { continue };
        let (cluster, own) = (replication.topology().cluster_id().to_string(), replication.node().to_string());
        match ask(&replication, &address, &[b"STANDING", cluster.as_bytes(), own.as_bytes()]).await {
            Some(Ok(answer)) if answer == b"removed" && is_trusted => return replication.mark_removed(),
            Some(Ok(answer)) if answer == b"removed" => reporter.note(&format!(
                "{address} says that this node was removed, and is not believed in protected mode: if it is a member, name it in --join"
            )),
            Some(Ok(answer)) if answer == b"member" => {
                // An older release does not answer `MEMBERS`.
                if let Some(Ok(answer)) = ask(&replication, &address, &[b"MEMBERS"]).await
                    && let Ok(members) = postcard::from_bytes(&answer)
                {
                    replication.hear_members(members, is_trusted);
                }
            }
            Some(Err(text)) => {
                reporter.note(&format!("{address} does not say whether this node is still a member: {text}"));
            }
            // Without a definite answer, nothing is concluded.
            Some(Ok(_)) | None => (),
        }
    }
}

async fn ask(replication: &Replication, address: &Address, question: &[&[u8]]) -> Option<Result<Vec<u8>, String>> {
    let answer = tokio::time::timeout(ANSWER_WAIT_MAX, replication.caller().call(address, question)).await;
    Some(answer.ok()?.ok()?.body)
}

impl Replication {
    /// The answer to a node that asks for its own standing: "member", "removed" or "unknown".
    pub fn standing_of(&self, cluster: &[u8], node: &[u8]) -> &'static str {
        let topology = self.newest_topology();
        match NodeId::parse(node) {
            Some(_) if cluster != topology.cluster_id().to_string().as_bytes() => "unknown",
            Some(node) if topology.was_forgotten(node) => "removed",
            Some(node) if topology.node(node).is_some() => "member",
            Some(_) | None => "unknown",
        }
    }

    /// The encoded list of members, for a node that may have missed changes to it.
    pub fn encoded_members(&self) -> Vec<u8> {
        let topology = self.newest_topology();
        let members = Members { epoch: topology.epoch(), nodes: topology.nodes().clone() };
        postcard::to_stdvec(&members).expect("addresses encode")
    }

    /// The node to ask in this round. `None` if all peers and the meta leader are reachable.
    fn whom_to_ask(&self, round: usize) -> Option<Witness> {
        let stranger = self.hearsay.lock().stranger.take();
        let (topology, peers) = (self.topology(), self.peers());
        let misses_peer = peers.iter().any(|peer| peer.lost_for.is_some_and(|lost_for| lost_for > DOUBT_INTERVAL));
        let hears_leader = self.hints().leader(GroupId::META).is_some_and(|hint| self.reachable().contains(&hint.node));
        let known: Vec<&NodeInfo> = peers.iter().filter_map(|peer| topology.node(peer.node)).collect();
        let next =
            known.get(round % known.len().max(1)).map(|info| Witness { address: info.address(), is_trusted: true });
        stranger.or(next).filter(|_| misses_peer || !hears_leader)
    }

    fn hear_members(&self, Members { epoch, nodes }: Members, is_trusted: bool) {
        let topology = self.newest_topology();
        if epoch <= topology.epoch() || Some((is_trusted, epoch)) <= self.hearsay.lock().rank() {
            return;
        }
        let sound = nodes.into_iter().filter(|(_, info)| check_reachable(info).is_ok());
        let nodes = sound.filter(|(node, info)| topology.node(*node) != Some(info)).take(HEARD_NODES_MAX).collect();
        self.set_news(Some(Members { epoch, nodes }), is_trusted);
    }

    fn drop_old_hearsay(&self) {
        let heard = self.hearsay.lock().news.as_ref().map(|members| members.epoch);
        if heard.is_some_and(|heard| heard <= self.topology().epoch()) {
            self.set_news(None, false);
        }
    }

    /// Replaces the reported members. Peers that only the previous report listed are dropped, unless they are members.
    fn set_news(&self, news: Option<Members>, is_trusted: bool) {
        let (mut hearsay, topology) = (self.hearsay.lock(), self.newest_topology());
        hearsay.is_trusted = is_trusted;
        let before = std::mem::replace(&mut hearsay.news, news);
        let now = hearsay.news.as_ref().map(|members| &members.nodes);
        for node in before.into_iter().flat_map(|members| members.nodes.into_keys()) {
            if topology.node(node).is_none() && !now.is_some_and(|nodes| nodes.contains_key(&node)) {
                self.transport.remove_peer(node);
            }
        }
        // Add only unknown nodes. A known node reports its new address itself when it is called there (`addresses.rs`).
        for (node, info) in now.into_iter().flatten().filter(|(node, _)| topology.node(**node).is_none()) {
            self.transport.set_peer(*node, &info.host, info.peer_port);
        }
    }
}
