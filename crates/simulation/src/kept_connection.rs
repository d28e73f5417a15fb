//! A client's connection that lasts for several requests, owned by a task on the client's node.

use bytes::BytesMut;
use kvorum_protocol::encode_command;
use kvorum_server::SimulatedConnection;
use tokio::sync::{mpsc, oneshot};

use crate::node::Machine;

/// Closed without a reply if the connection is closed or its node ends.
pub type Replies = oneshot::Receiver<BytesMut>;

pub struct KeptConnection(mpsc::Sender<(Vec<u8>, oneshot::Sender<BytesMut>)>);

impl KeptConnection {
    /// `None` if the node is down.
    pub fn open(machine: &Machine) -> Option<Self> {
        let shared = machine.shared()?;
        let (sender, mut requests) = mpsc::channel::<(Vec<u8>, oneshot::Sender<BytesMut>)>(1);
        machine.spawn(async move {
            let mut connection = SimulatedConnection::open(shared);
            while let Some((bytes, sender)) = requests.recv().await {
                let Some(replies) = connection.pipeline(&bytes).await else { return };
                drop(sender.send(replies));
            }
        });
        Some(Self(sender))
    }

    pub fn is_closed(&self) -> bool {
        self.0.is_closed()
    }

    /// Sends one pipeline. The connection must have answered the one before.
    pub fn send(&self, commands: &[Vec<String>]) -> Replies {
        let mut bytes = Vec::new();
        let (sender, replies) = oneshot::channel();
        for words in commands {
            encode_command(&words.iter().map(String::as_bytes).collect::<Vec<_>>(), &mut bytes);
        }
        let sent = self.0.try_send((bytes, sender));
        assert!(sent.is_ok() || self.is_closed(), "the connection is idle");
        replies
    }
}
