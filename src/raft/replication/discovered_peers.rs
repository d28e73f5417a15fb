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

/// A node that may know more.
#[derive(Debug)]
pub(super) struct Witness {
    /// For clients.
    pub address: Address,
    /// False: it is known of only by the call of one that protected mode keeps out.
    pub is_trusted: bool,
}

/// What this node has heard of members that its topology lacks, or has at another address.
#[derive(Debug, Default)]
pub(super) struct Hearsay {
    /// The last one that was met, until it is asked.
    pub stranger: Option<Witness>,
    /// Those of a newer topology.
    pub news: Option<Members>,
    /// Of the witness that has told them.
    pub is_trusted: bool,
}

impl Hearsay {
    /// For clients.
    pub fn addresses(&self) -> impl Iterator<Item = Address> + '_ {
        self.news.iter().flat_map(|members| members.nodes.values()).map(NodeInfo::address)
    }

    /// What is heard next takes the place of the news if it ranks higher. An outsider may claim any epoch.
    pub fn rank(&self) -> Option<(bool, Epoch)> {
        self.news.as_ref().map(|members| (self.is_trusted, members.epoch))
    }
}
