//! Publishing a message on this node and on its peers. Hot path.
//!
//! Between nodes a message is the body of one record (`raft/transport/messages.rs`):
//!
//! ```text
//! kind u8 (0 plain, 1 shard) | channel length u32, little-endian | channel | message
//! ```
//! That may follow the byte 128 and an id of 20 bytes (`server/pubsub/seen_messages.rs`).
//! A stamp comes first (`server/pubsub/numbers/`).

use std::time::Duration;

use kvorum_command::{ChannelKind, PubsubError, WireError};
use kvorum_protocol::slot::KeySlot;
use kvorum_raft::{PUBLISHED_BYTES_MAX, reserve_message};
use kvorum_runtime::ledger::Reservation;
use kvorum_topology::NodeId;

use crate::pubsub::messaging::Messaging;
use crate::pubsub::numbers::Addressees;
use crate::pubsub::seen_messages::MessageId;
use crate::pubsub::shards::ReplicaNodes;
use crate::pubsub::subscriptions::NAME_BYTES_MAX;

/// The largest message.
const MESSAGE_BYTES_MAX: usize = 64 << 20;
const PLAIN: u8 = 0;
const SHARD: u8 = 1;
const WITH_ID: u8 = 128;
/// Peers' messages are delivered on the thread of the peer links, so in bursts this much shorter than a client's.
pub(super) const RELAY_BURST_DIVISOR: usize = 16;
/// More than a stamp, an id, the kind and the length take together.
const HEAD_BYTES_MAX: usize = 64;

const _: () = assert!(HEAD_BYTES_MAX + NAME_BYTES_MAX + MESSAGE_BYTES_MAX <= PUBLISHED_BYTES_MAX);

/// The peers' messages that have been delivered since other tasks last ran.
#[derive(Debug, Default)]
pub struct Burst {
    message_count: usize,
}

/// Publishes a message for the client with the id `publisher`, and returns the number of its receivers on this node.
/// After an error nobody has got it.
///
/// § The caller must wait until the writes that precede the message on its connection have committed.
pub fn publish(
    publisher: u64,
    messaging: &Messaging<'_>,
    kind: ChannelKind,
    channel: &[u8],
    message: &[u8],
) -> Result<usize, WireError> {
    let _reservation = reserve_record(messaging, channel, message)?;
    let count = messaging.subscriptions.deliver(kind, channel, message, messaging.local.control.replicas.ledger())?;
    send_to_peers(None, Some(publisher), messaging, kind, channel, message);
    Ok(count)
}

/// The same for a message whose publisher cannot be told of an error, so that a loss is a gap.
pub fn publish_answered(messaging: &Messaging<'_>, kind: ChannelKind, channel: &[u8], message: &[u8]) {
    publish_as(None, None, messaging, kind, channel, message);
}

/// Like [`publish_answered`], for a message that may have an id, and a client that waits for its receipts.
pub fn publish_as(
    id: Option<MessageId>,
    publisher: Option<u64>,
    messaging: &Messaging<'_>,
    kind: ChannelKind,
    channel: &[u8],
    message: &[u8],
) {
    match reserve_record(messaging, channel, message) {
        Ok(_reservation) => {
            deliver_once(id, messaging, kind, channel, message);
            send_to_peers(id, publisher, messaging, kind, channel, message);
        }
        Err(error) => {
            messaging.subscriptions.metrics.messages_dropped.increment(1);
            messaging.lose_messages(&error.to_string());
        }
    }
}

/// Checks a message, and reserves the one copy of it that all peers' queues share.
fn reserve_record(messaging: &Messaging<'_>, channel: &[u8], message: &[u8]) -> Result<Reservation, WireError> {
    check_message(channel, message)?;
    let bytes = HEAD_BYTES_MAX + channel.len() + message.len();
    reserve_message(bytes, messaging.local.control.replicas.ledger()).ok_or(WireError::NoMemoryLeft)
}

/// Delivers a message to this node's subscribers, unless they have had one with this id.
pub fn deliver_once(
    id: Option<MessageId>,
    messaging: &Messaging<'_>,
    kind: ChannelKind,
    channel: &[u8],
    message: &[u8],
) {
    let ledger = messaging.local.control.replicas.ledger();
    if messaging.seen_messages.admit(id) && messaging.subscriptions.deliver(kind, channel, message, ledger).is_err() {
        messaging.subscriptions.metrics.messages_dropped.increment(1);
        messaging.note_missed_messages(Duration::ZERO, "the patterns took too long to match a channel");
    }
}

fn send_to_peers(
    id: Option<MessageId>,
    publisher: Option<u64>,
    messaging: &Messaging<'_>,
    kind: ChannelKind,
    channel: &[u8],
    message: &[u8],
) {
    messaging.subscriptions.metrics.messages_published.increment(1);
    let [tag, id]: [&[u8]; 2] = id.as_ref().map_or([&[], &[]], |id| [&[WITH_ID], &id.0]);
    let length = (channel.len() as u32).to_le_bytes();
    let (kind_byte, skipped) = match kind {
        ChannelKind::Plain => (PLAIN, Vec::new()),
        ChannelKind::Shard => (SHARD, servers_without(channel, messaging)),
    };
    let uninterested = messaging.remote_listeners.origins_without(kind, channel);
    let addressees = Addressees { publisher, skipped, uninterested };
    messaging.send_message(&[tag, id, &[kind_byte], &length, channel, message], &addressees);
}

/// The servers that do not serve this shard channel. § A server in plain mode serves all, also while it has no feed.
fn servers_without(channel: &[u8], messaging: &Messaging<'_>) -> Vec<NodeId> {
    if !messaging.local.config.cluster_enabled {
        return Vec::new();
    }
    let topology = messaging.local.control.replicas.topology();
    let replica_nodes = ReplicaNodes::of(KeySlot::of_key(channel), messaging.local);
    let origins = messaging.remote_listeners.origins();
    let is_plain = |node| topology.plain_nodes().contains(node) || origins.contains(node);
    topology.nodes().keys().filter(|node| !replica_nodes.contains(**node) && !is_plain(*node)).copied().collect()
}

/// Checks the sizes of a message that is to be published.
pub fn check_message(channel: &[u8], message: &[u8]) -> Result<(), PubsubError> {
    if channel.len() > NAME_BYTES_MAX {
        return Err(PubsubError::NameTooLong(NAME_BYTES_MAX));
    }
    if message.len() > MESSAGE_BYTES_MAX {
        return Err(PubsubError::MessageTooLarge(MESSAGE_BYTES_MAX));
    }
    Ok(())
}

impl Burst {
    /// Counts one message, and lets other tasks run if the burst is long enough.
    pub async fn count(&mut self, channel: &[u8], message: &[u8], messaging: &Messaging<'_>) {
        messaging.clients.budget.wait_to_push().await;
        self.message_count += 1;
        if self.message_count * RELAY_BURST_DIVISOR > messaging.burst_max(channel, message) {
            self.message_count = 0;
            tokio::task::yield_now().await;
        }
    }
}

/// The id at the start of a record's body, if there is one, and the rest.
pub fn split_id(body: &[u8]) -> (Option<MessageId>, &[u8]) {
    let split = body.strip_prefix(&[WITH_ID]).and_then(<[u8]>::split_first_chunk);
    split.map_or((None, body), |(id, rest)| (Some(MessageId(*id)), rest))
}

/// `None` for anything but a published message.
pub fn decode(body: &[u8]) -> Option<(ChannelKind, &[u8], &[u8])> {
    let (kind, rest) = match body.split_first()? {
        (&PLAIN, rest) => (ChannelKind::Plain, rest),
        (&SHARD, rest) => (ChannelKind::Shard, rest),
        (_, _) => return None,
    };
    let (length, rest) = rest.split_first_chunk()?;
    let (channel, message) = rest.split_at_checked(u32::from_le_bytes(*length) as usize)?;
    Some((kind, channel, message))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_body_that_is_cut_or_of_an_unknown_kind_is_no_message() {
        assert_eq!(decode(b"\x01\x02\0\0\0abc"), Some((ChannelKind::Shard, &b"ab"[..], &b"c"[..])));
        for body in [&b""[..], b"\0\x02", b"\0\x02\0\0\0a", b"\x02\0\0\0\0"] {
            assert_eq!(decode(body), None);
        }
    }
}
