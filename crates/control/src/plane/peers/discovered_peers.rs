//! Peers that this node has heard of but that its topology lacks, or lists at another address.

use std::collections::BTreeMap;

use kvorum_runtime::collections::CollectTree;
use kvorum_topology::{Address, Epoch, NodeId, NodeInfo};
use serde::{Deserialize, Serialize};

use crate::plane::peers::handle::Peers;
use crate::plane::peers::presence::check_reachable;

/// Limit on the nodes that are dialled because another node has reported them.
const HEARD_NODES_MAX: usize = 1024;

/// The answer to the call `MEMBERS`, in postcard.
#[derive(Debug, Serialize, Deserialize)]
pub(in crate::plane) struct MemberList {
    pub epoch: Epoch,
    pub nodes: BTreeMap<NodeId, NodeInfo>,
}

/// A node that may have a newer topology than this one.
#[derive(Debug)]
pub(in crate::plane) struct Witness {
    /// Its client address.
    pub address: Address,
    /// False if the node is known only from a caller that protected mode keeps out.
    pub is_trusted: bool,
}

/// What this node has heard of members that its topology lacks, or has at another address.
#[derive(Debug, Default)]
pub(super) struct Hearsay {
    /// The last node met that the topology lacks or lists elsewhere. It is cleared when that node is asked.
    pub stranger: Option<Witness>,
    /// The members of a newer topology that differ from this node's.
    news: Option<MemberList>,
    /// Whether the witness that reported `news` is trusted.
    is_trusted: bool,
}

impl Hearsay {
    /// A later report replaces `news` only if it ranks higher. Trust ranks first, since an outsider can claim any
    /// epoch.
    fn rank(&self) -> Option<(bool, Epoch)> {
        self.news.as_ref().map(|members| (self.is_trusted, members.epoch))
    }
}

impl Peers {
    /// The last node met that the topology lacks or lists elsewhere. Each is returned once.
    pub(in crate::plane) fn take_stranger(&self) -> Option<Witness> {
        self.hearsay.lock().stranger.take()
    }

    /// The client addresses of the members that another node has reported.
    pub(in crate::plane) fn heard_addresses(&self) -> Vec<Address> {
        self.hearsay.lock().news.iter().flat_map(|members| members.nodes.values()).map(NodeInfo::address).collect()
    }

    /// Whether the node that reported them is trusted.
    pub(in crate::plane) fn trusts_hearsay(&self) -> bool {
        self.hearsay.lock().is_trusted
    }

    pub(in crate::plane) fn hear_members(&self, MemberList { epoch, nodes }: MemberList, is_trusted: bool) {
        let topology = self.replicas.newest_topology();
        if epoch <= topology.epoch() || Some((is_trusted, epoch)) <= self.hearsay.lock().rank() {
            return;
        }
        let sound = nodes.into_iter().filter(|(_, info)| check_reachable(info).is_ok());
        let nodes =
            sound.filter(|(node, info)| topology.node(*node) != Some(info)).take(HEARD_NODES_MAX).collect_tree();
        self.set_news(Some(MemberList { epoch, nodes }), is_trusted);
    }

    pub(in crate::plane) fn drop_old_hearsay(&self) {
        let heard = self.hearsay.lock().news.as_ref().map(|members| members.epoch);
        if heard.is_some_and(|heard| heard <= self.replicas.newest_topology().epoch()) {
            self.set_news(None, false);
        }
    }

    /// Replaces the reported members. Peers that only the previous report listed are dropped, unless they are members.
    fn set_news(&self, news: Option<MemberList>, is_trusted: bool) {
        let mut hearsay = self.hearsay.lock();
        let topology = self.replicas.newest_topology();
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
