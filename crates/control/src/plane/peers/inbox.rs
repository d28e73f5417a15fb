//! Takes the transport's events and queues them for the tasks that act on them.

use std::sync::Arc;

use bytes::Bytes;
use kvorum_raft::{AskReply, Receiver};
use kvorum_topology::NodeId;
use tokio::sync::mpsc;

/// One question of a peer.
pub struct Question {
    pub kind: u8,
    pub body: Bytes,
    pub reply: AskReply,
}

/// Forwards events from peers to the coordinator's channels. Never blocks.
pub struct PeerInbox {
    pub hints: mpsc::Sender<(NodeId, Bytes)>,
    pub questions: mpsc::Sender<Question>,
    pub connections: mpsc::Sender<(NodeId, bool)>,
    /// Tells whether a node is in the topology.
    pub known: Arc<dyn Fn(NodeId) -> bool + Send + Sync>,
}

impl Receiver for PeerInbox {
    fn knows(&self, node: NodeId) -> bool {
        (self.known)(node)
    }

    fn hint(&self, from: NodeId, hint: Bytes) {
        // If the channel is full, drop the hint: a newer one follows within half a second.
        let _ = self.hints.try_send((from, hint));
    }

    fn ask(&self, _from: NodeId, kind: u8, body: Bytes, reply: AskReply) {
        // If the channel is full, the dropped reply tells the asker that there is no answer.
        let _ = self.questions.try_send(Question { kind, body, reply });
    }

    fn connection_changed(&self, node: NodeId, connected: bool) {
        // If the channel is full, the event is dropped. `Coordinator::learn_missed_connections` makes up for it.
        let _ = self.connections.try_send((node, connected));
    }
}
