//! What a node with `--cluster-enabled no` asks the other nodes, so that commands about clients and scripts cover the
//! whole cluster. `peer_answers.rs` is the other side.
//!
//! Questions and answers are postcard, and must fit into one frame of 256 KiB. A peer that does not answer in time is
//! left out: these commands report on the nodes that can be reached, and never fail for one that cannot.

use std::time::Duration;

use bytes::Bytes;
use futures_util::future::join_all;
use kvorum_command::{Audience, ChannelKind};
use kvorum_runtime::feature::{FLOOR_LEVEL, Feature};
use kvorum_script::Origin;
use kvorum_topology::NodeId;
use serde::de::DeserializeOwned;
use serde::{Deserialize, Serialize};

use crate::clients::{ClientFilter, Unblocked};
use crate::commands::info::key_surveys::Survey;
use crate::local_node::LocalNode;
use crate::scripts::{FlushStamp, ScriptKind};

/// The longest that a paused peer delays a command. After that it counts as silent and is not asked again.
pub const ANSWER_WAIT_MAX: Duration = Duration::from_secs(1);
/// Bytes of a script's source or of a client list in one message.
pub const PIECE_BYTES_MAX: usize = 128 << 10;

/// Each with its answer. New variants go to the end: postcard numbers them in order.
#[derive(Debug, Serialize, Deserialize)]
pub enum Question {
    /// A `ClientPage` of the clients whose id is above `after`.
    ListClients { filter: ClientFilter, after: u64 },
    /// How many were killed.
    KillClients(ClientFilter),
    /// Whether the client was blocked.
    UnblockClient { id: u64, how: Unblocked },
    /// Whether such a script was running.
    KillScripts(ScriptKind),
    /// An `Option<RunningFunction>`.
    RunningFunction,
    /// Nothing.
    FlushScripts(FlushStamp),
    /// The peer's `FlushStamp`. The peer reads the rest of a long source from `holder`. Also asked in cluster mode.
    LoadScript { flushed: FlushStamp, holder: NodeId, start: ScriptStart },
    /// The peer's `FlushStamp`, and those of the SHA-1s that it has.
    FindScripts { flushed: FlushStamp, shas: Vec<String> },
    /// An `Option<ScriptStart>`.
    ReadScriptStart { sha: String },
    /// An `Option<Bytes>`: the next piece of the source.
    ReadScript { sha: String, offset: usize },
    /// A `NodeTraffic`, for the status page. Nodes in cluster mode ask this too.
    Traffic,
    /// Nothing, once the peer has put its stored ACL users into force. Also asked in cluster mode.
    UpdateUsers,
    /// An `Option<u16>`: the announced Sentinel port, if the peer has one for this master name.
    SentinelPort { name: String },
    /// What the survey says. Also asked in cluster mode.
    Keys(Survey),
    /// The `SampleDetails` that belong to the samples of `Traffic`.
    Commits,
    /// How many of the peer's own clients belong to it.
    Audience { audience: Audience, kind: ChannelKind, channel: Bytes },
    /// The next names that the peer's own clients subscribe to, or none. `kind` is the index of a `SubscriptionKind`.
    Names { kind: u8, pattern: Option<Bytes>, after: Option<Bytes> },
    /// An `Option<Option<ClientPause>>`: the cluster's pause, if the peer is the leader that tells it. Also asked in
    /// cluster mode.
    Pause,
    /// Nothing, once the peer has copied the cluster's pause.
    CopyPause,
}

impl Question {
    /// The feature level from which all nodes know the question.
    fn level(&self) -> u16 {
        if matches!(self, Self::Pause | Self::CopyPause) { Feature::ClusterPause.level() } else { FLOOR_LEVEL }
    }
}

/// A cached script, with the first piece of its source.
#[derive(Debug, Serialize, Deserialize)]
pub struct ScriptStart {
    pub sha: String,
    pub origin: Origin,
    pub source_bytes: usize,
    pub piece: Bytes,
}

/// The nodes that a command covers besides this one. In cluster mode there are none, since clients ask each node.
pub fn peers(local: &LocalNode) -> Vec<NodeId> {
    if local.config.cluster_enabled { Vec::new() } else { local.control.peers.responsive_peers() }
}

pub async fn ask<T: DeserializeOwned>(local: &LocalNode, node: NodeId, question: &Question) -> Option<T> {
    ask_within(local, node, question, ANSWER_WAIT_MAX).await
}

pub async fn ask_within<T: DeserializeOwned>(
    local: &LocalNode,
    node: NodeId,
    question: &Question,
    wait_max: Duration,
) -> Option<T> {
    if question.level() > local.control.replicas.topology().level().max(FLOOR_LEVEL) {
        return None;
    }
    postcard::from_bytes(&local.control.peers.ask_server(node, &encode(question), wait_max).await?).ok()
}

/// The answers of those [`peers`] that give one.
pub async fn ask_all<T: DeserializeOwned>(local: &LocalNode, question: &Question) -> Vec<T> {
    join_all(peers(local).into_iter().map(|node| ask(local, node, question))).await.into_iter().flatten().collect()
}

pub fn encode(message: &impl Serialize) -> Vec<u8> {
    postcard::to_vec(message).expect("numbers and texts encode")
}
