//! How a node that was away hears what has become of its cluster: that it is no member any more, or who has joined or moved meanwhile.
//!
//! The topology comes from the meta group's leader, by a connection that both make only to nodes that they know. So a node that misses a peer, or that leader,
//! asks one node after the other at its client port: the members that it knows, and nodes of its cluster that it has met where its topology has none
//! of them (`addresses.rs`).
//! § What it hears is only whom else to connect to, and where, until its own topology is as new. Who votes, and what clients are told, changes by the logs alone.
//! § That it was removed it does not believe of one that protected mode serves nothing else: anybody could stop it so.

use std::sync::Arc;
use std::time::Duration;

use crate::cluster::{Address, GroupId, NodeId, NodeInfo};
use crate::raft::bootstrap::Reporter;
use crate::raft::replication::addresses::check_reachable;
use crate::raft::replication::discovered_peers::{Members, Witness};
use crate::raft::replication::handle::Replication;
use crate::raft::replication::members::ANSWER_WAIT_MAX;

/// Between two questions.
const DOUBT_INTERVAL: Duration = Duration::from_secs(2);
/// Nodes that are connected to on another's word.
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
                // An older version does not tell them.
                if let Some(Ok(answer)) = ask(&replication, &address, &[b"MEMBERS"]).await
                    && let Ok(members) = postcard::from_bytes(&answer)
                {
                    replication.hear_members(members, is_trusted);
                }
            }
            Some(Err(text)) => {
                reporter.note(&format!("{address} does not say whether this node is still a member: {text}"));
            }
            // No answer says nothing.
            Some(Ok(_)) | None => (),
        }
    }
}

async fn ask(replication: &Replication, address: &Address, question: &[&[u8]]) -> Option<Result<Vec<u8>, String>> {
    let answer = tokio::time::timeout(ANSWER_WAIT_MAX, replication.caller().call(address, question)).await;
    Some(answer.ok()?.ok()?.body)
}

impl Replication {
    /// What this node knows of the membership of another, for that node: "member", "removed" or "unknown".
    pub fn standing_of(&self, cluster: &[u8], node: &[u8]) -> &'static str {
        let topology = self.newest_topology();
        match NodeId::parse(node) {
            Some(_) if cluster != topology.cluster_id().to_string().as_bytes() => "unknown",
            Some(node) if topology.was_forgotten(node) => "removed",
            Some(node) if topology.node(node).is_some() => "member",
            Some(_) | None => "unknown",
        }
    }

    /// The answer to a node that may have missed some of them.
    pub fn encoded_members(&self) -> Vec<u8> {
        let topology = self.newest_topology();
        let members = Members { epoch: topology.epoch(), nodes: topology.nodes().clone() };
        postcard::to_stdvec(&members).expect("addresses encode")
    }

    /// `None`: nothing is in doubt.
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

    /// Of those heard of before, only members stay peers.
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
        // One that is known says itself where it is, when it is asked there (`addresses.rs`).
        for (node, info) in now.into_iter().flatten().filter(|(node, _)| topology.node(**node).is_none()) {
            self.transport.set_peer(*node, &info.host, info.peer_port);
        }
    }
}
