//! The parts of a node that publishing, tracking and MONITOR use.

use std::time::Duration;

use crate::clients::Clients;
use crate::local_node::LocalNode;
use crate::pubsub::events::KeyEvents;
use crate::pubsub::feeds::{Relay, RemoteListeners};
use crate::pubsub::monitors::Monitors;
use crate::pubsub::numbers::{CutOff, SentNumbers};
use crate::pubsub::seen_messages::SeenMessages;
use crate::pubsub::subscriptions::{MessageSize, Subscriptions};
use crate::pubsub::tracker::Tracker;

/// The service that delivers pushes: messages, invalidations and MONITOR lines.
#[derive(Debug, Clone, Copy)]
pub struct Messaging<'a> {
    pub(crate) local: &'a LocalNode,
    pub(crate) clients: &'a Clients,
    pub(crate) subscriptions: &'a Subscriptions,
    pub(crate) monitors: &'a Monitors,
    pub(crate) tracker: &'a Tracker,
    pub(crate) key_events: &'a KeyEvents,
    pub(crate) relay: &'a Relay,
    pub(crate) remote_listeners: &'a RemoteListeners,
    pub(crate) seen_messages: &'a SeenMessages,
    pub(crate) sent_numbers: &'a SentNumbers,
}

impl Messaging<'_> {
    /// To be called between the messages of the client with the id `publisher` and their replies. Cancel-safe.
    pub(crate) async fn finish_publishing(&self, publisher: u64) -> Result<(), CutOff> {
        self.await_receipts(publisher).await?;
        self.clients.budget.wait_to_push().await;
        Ok(())
    }

    /// How many messages like this one a task may deliver before it lets other tasks run, and waits for the readers if
    /// the mailboxes are full.
    pub(crate) fn burst_max(&self, channel: &[u8], message: &[u8]) -> usize {
        let size = MessageSize { channel_bytes: channel.len(), message_bytes: message.len() };
        self.subscriptions.burst_max(size, self.clients.budget.burst_bytes_max())
    }

    /// A feed whose echoes are later than this counts as interrupted.
    pub(crate) fn feed_lag_max(&self) -> Duration {
        self.local.config.election_timeout_max() + Relay::INTERVAL
    }
}
