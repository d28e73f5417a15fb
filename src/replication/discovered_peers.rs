//! Peers that this node has heard of but that its topology lacks, or lists at another address.

use std::collections::BTreeMap;

use serde::{Deserialize, Serialize};

use crate::cluster::{Address, Epoch, NodeId, NodeInfo};

/// The answer to `CLUSTER KVORUM MEMBERS`, in postcard.
#[derive(Debug, Serialize, Deserialize)]
pub(super) struct Members {
    pub epoch: Epoch,
    pub nodes: BTreeMap<NodeId, NodeInfo>,
}

/// A node that may have a newer topology than this one.
#[derive(Debug)]
pub(super) struct Witness {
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
    pub news: Option<Members>,
    /// Whether the witness that reported `news` is trusted.
    pub is_trusted: bool,
}

impl Hearsay {
    /// The client addresses of the members in `news`.
    pub fn addresses(&self) -> impl Iterator<Item = Address> + '_ {
        self.news.iter().flat_map(|members| members.nodes.values()).map(NodeInfo::address)
    }

    /// A later report replaces `news` only if it ranks higher. Trust ranks first, since an outsider can claim any
    /// epoch.
    pub fn rank(&self) -> Option<(bool, Epoch)> {
        self.news.as_ref().map(|members| (self.is_trusted, members.epoch))
    }
}
