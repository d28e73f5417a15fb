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

use kvorum_topology::{Address, GroupId, NodeId, NodeInfo};

use crate::bootstrap::Reporter;
use crate::plane::members::handle::Members;
use crate::plane::peers::{CALL_ANSWER_WAIT_MAX, MemberList, Witness};

/// The pause between two questions.
const DOUBT_INTERVAL: Duration = Duration::from_secs(2);

impl Members {
    /// Runs until aborted, or until this node is known to have been removed.
    pub async fn watch_membership(self: Arc<Self>) {
        let mut reporter = Reporter::default();
        for round in 0.. {
            tokio::time::sleep(DOUBT_INTERVAL).await;
            self.peers.drop_old_hearsay();
            let Some(Witness { address, is_trusted }) = self.whom_to_ask(round) else { continue };
            let cluster = self.replicas.topology().cluster_id().to_string();
            let own = self.replicas.node().to_string();
            match ask(&self, &address, &[b"STANDING", cluster.as_bytes(), own.as_bytes()]).await {
                Some(Ok(answer)) if answer == b"removed" && is_trusted => return self.mark_removed(),
                Some(Ok(answer)) if answer == b"removed" => reporter.note(&format!(
                    "{address} says that this node was removed, and is not believed in protected mode: if it is a member, name it in --join"
                )),
                Some(Ok(answer)) if answer == b"member" => {
                    if let Some(Ok(answer)) = ask(&self, &address, &[b"MEMBERS"]).await
                        && let Ok(members) = postcard::from_bytes(&answer)
                    {
                        self.peers.hear_members(members, is_trusted);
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

    /// Answers the calls by which members find each other. `None` for any other call. `is_trusted` is true if the
    /// caller is allowed to send any command.
    pub fn answer_discovery(&self, words: &[&[u8]], is_trusted: bool) -> Option<Result<Vec<u8>, String>> {
        Some(match words {
            [b"HERE", caller] => {
                self.peers.exchange_presence(caller, is_trusted).map_err(|error| format!("ERR {error}"))
            }
            [b"MEMBERS"] => Ok(self.encoded_members()),
            [b"STANDING", cluster, node] => Ok(self.standing_of(cluster, node).into()),
            _ => return None,
        })
    }

    /// The answer to a node that asks for its own standing: "member", "removed" or "unknown".
    fn standing_of(&self, cluster: &[u8], node: &[u8]) -> &'static str {
        let topology = self.replicas.newest_topology();
        match NodeId::parse(node) {
            Some(_) if cluster != topology.cluster_id().to_string().as_bytes() => "unknown",
            Some(node) if topology.was_forgotten(node) => "removed",
            Some(node) if topology.node(node).is_some() => "member",
            Some(_) | None => "unknown",
        }
    }

    /// The encoded list of members, for a node that may have missed changes to it.
    fn encoded_members(&self) -> Vec<u8> {
        let topology = self.replicas.newest_topology();
        let members = MemberList { epoch: topology.epoch(), nodes: topology.nodes().clone() };
        postcard::to_vec(&members).expect("addresses encode")
    }

    /// The node to ask in this round. `None` if all peers and the meta leader are reachable.
    fn whom_to_ask(&self, round: usize) -> Option<Witness> {
        let stranger = self.peers.take_stranger();
        let topology = self.replicas.topology();
        let peers = self.peers.states();
        let misses_peer = peers.iter().any(|peer| peer.lost_for.is_some_and(|lost_for| lost_for > DOUBT_INTERVAL));
        let hears_leader =
            self.routes.hints().leader(GroupId::META).is_some_and(|hint| self.peers.reachable().contains(&hint.node));
        let known: Vec<&NodeInfo> = peers.iter().filter_map(|peer| topology.node(peer.node)).collect();
        let next =
            known.get(round % known.len().max(1)).map(|info| Witness { address: info.address(), is_trusted: true });
        stranger.or(next).filter(|_| misses_peer || !hears_leader)
    }
}

async fn ask(members: &Members, address: &Address, question: &[&[u8]]) -> Option<Result<Vec<u8>, String>> {
    let answer = tokio::time::timeout(CALL_ANSWER_WAIT_MAX, members.peers.caller().call(address, question)).await;
    Some(answer.ok()?.ok()?.body)
}
