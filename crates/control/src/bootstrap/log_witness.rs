//! How a member tells a node whose log is in doubt (`damaged_tail/`) where its own logs end. A member answers whether
//! it serves or still waits at its start, so that no two nodes wait for each other.

use std::collections::BTreeMap;
use std::io;
use std::path::Path;
use std::sync::Arc;

use futures_util::future::try_join_all;
use kvorum_group::LogEnd;
use kvorum_raft::{Disk, GroupLog, NodeLog, PeerStarts, Starts};
use kvorum_topology::{Address, ClusterId, Epoch, NodeId, NodeInfo, Topology};
use parking_lot::Mutex;
use serde::{Deserialize, Serialize};

/// The argument of the question [`LogQuestion::WORD`], in postcard. It begins like the argument of `HERE`.
#[derive(Debug, Serialize, Deserialize)]
pub struct LogQuestion {
    pub(super) asker: Asker,
    /// The epoch of the asker's newest topology.
    pub(super) epoch: Epoch,
}

#[derive(Debug, Serialize, Deserialize)]
pub(super) struct Asker {
    pub cluster: ClusterId,
    pub node: NodeId,
    pub info: NodeInfo,
}

/// The answer, in postcard. From release 0.9 on, [`Acquaintance`] follows it.
#[derive(Debug, Serialize, Deserialize)]
pub(super) struct LogReport {
    pub node: NodeId,
    pub ends: Vec<LogEnd>,
    /// The encoded topology, if it is newer than the asker's.
    pub topology: Option<Vec<u8>>,
}

/// What the answering node knows of the asker, and of other nodes that ask.
#[derive(Debug, Default, Serialize, Deserialize)]
pub(super) struct Acquaintance {
    pub starts: PeerStarts,
    /// Nodes that have moved together need each other's answers before any of them can register its new address.
    pub callers: BTreeMap<NodeId, Address>,
}

/// Where a server keeps its replicas.
#[derive(Clone)]
pub struct ReplicaStorage {
    pub log: NodeLog,
    pub disk: Arc<dyn Disk>,
    pub data_directory: Arc<Path>,
    /// The members that have called, at the addresses that they announce now.
    callers: Arc<Mutex<BTreeMap<NodeId, Address>>>,
}

/// One member's logs. It does not keep the node's log open.
pub struct LogWitness {
    pub(super) node: NodeId,
    pub(super) topology: Arc<Topology>,
    pub(super) callers: Arc<Mutex<BTreeMap<NodeId, Address>>>,
    starts: Starts,
    logs: Vec<GroupLog>,
    disk: Arc<dyn Disk>,
    data_directory: Arc<Path>,
}

impl LogQuestion {
    pub const WORD: &[u8] = b"LOGS";
}

impl ReplicaStorage {
    pub fn new(log: NodeLog, disk: Arc<dyn Disk>, data_directory: &Path) -> Self {
        Self { log, disk, data_directory: data_directory.into(), callers: Arc::default() }
    }
}

impl LogWitness {
    pub fn new(node: NodeId, topology: Arc<Topology>, storage: &ReplicaStorage) -> Self {
        let ReplicaStorage { log, disk, data_directory, callers } = storage.clone();
        Self { node, topology, callers, starts: log.starts().clone(), logs: log.logs_on_disk(), disk, data_directory }
    }

    /// Answers an encoded [`LogQuestion`].
    pub async fn answer(&self, question: &[u8]) -> Result<Vec<u8>, String> {
        let question: LogQuestion = postcard::from_bytes(question).map_err(|_| "the question does not decode")?;
        if question.asker.cluster != self.topology.cluster_id() {
            return Err("this node is a member of another cluster".to_owned());
        }
        self.note_caller(&question.asker);
        let ends = self.ends().await.map_err(|error| error.to_string())?;
        let topology = (self.topology.epoch() > question.epoch).then(|| self.topology.encode());
        let known =
            Acquaintance { starts: self.starts.of_peer(question.asker.node), callers: self.callers.lock().clone() };
        Ok(postcard::to_vec(&(LogReport { node: self.node, ends, topology }, known)).expect("numbers encode"))
    }

    pub(super) fn note_caller(&self, caller: &Asker) {
        if self.topology.node(caller.node).is_some() {
            self.callers.lock().insert(caller.node, caller.info.address());
        }
    }

    pub(super) async fn ends(&self) -> io::Result<Vec<LogEnd>> {
        let read = |log: &GroupLog| LogEnd::read(log.clone(), self.disk.clone(), &self.data_directory);
        try_join_all(self.logs.iter().map(read)).await
    }
}
