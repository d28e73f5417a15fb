//! Publishing a message. Hot path.

use crate::command::{ChannelKind, PubsubError};
use crate::server::state::{NAME_BYTES_MAX, Shared};

/// The largest message.
const MESSAGE_BYTES_MAX: usize = 64 << 20;

/// Publishes a message, and returns the number of its receivers on this node. After an error nobody has got it.
///
/// § The caller must wait until the writes that precede the message on its connection have committed.
pub fn publish(shared: &Shared, kind: ChannelKind, channel: &[u8], message: &[u8]) -> Result<usize, PubsubError> {
    check_message(channel, message)?;
    let count = shared.pubsub.deliver(kind, channel, message)?;
    shared.pubsub.metrics.messages_published.increment(1);
    Ok(count)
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
