//! Bounds the responses that a leader has queued for other nodes. Hot path.
//!
//! § Remote sessions wait when the queue is long, but the connection to the peer never does, so heartbeats get through.
//! An origin that reads nothing holds up only its own clients.

use std::sync::Arc;
use std::sync::atomic::{AtomicUsize, Ordering::Relaxed};
use std::time::Duration;

use bytes::Bytes;
use kvorum_raft::{Channel, ChannelLoad};

use crate::clients::budget::account::Budget;

/// The responses queued for all origins together may take the clients' share divided by this. A smaller queue makes
/// remote sessions wait sooner, and a larger one takes memory from the node's own clients.
const QUEUED_PART: usize = 4;
/// The bytes that may be queued for each origin, however much is queued for the others. Less would let one stalled
/// origin throttle the others, and more weakens the bound in a large cluster.
const ASSURED_BYTES: usize = 128 << 10;
/// How often a waiting session checks whether the share has grown, or its channel has ended. A draining queue wakes the
/// sessions itself, so this interval can be long.
const POLL: Duration = Duration::from_millis(200);

/// A response that counts as queued until the connection to the peer has written it or has closed.
struct Queued {
    message: Bytes,
    load: Arc<ChannelLoad>,
    node_bytes: Arc<AtomicUsize>,
}

impl Budget {
    /// Queues a response and counts its bytes. A failure to send is ignored, since an origin that is gone needs no
    /// response.
    pub fn respond(&self, channel: &Channel, mut message: Bytes) {
        if message.len() >= ChannelLoad::COUNTED_BYTES_MIN {
            let load = channel.load().clone();
            let node_bytes = self.response_bytes.clone();
            load.response_bytes.fetch_add(message.len(), Relaxed);
            node_bytes.fetch_add(message.len(), Relaxed);
            message = Bytes::from_owner(Queued { message, load, node_bytes });
        }
        channel.sender().send(message);
    }

    #[inline]
    pub(crate) fn is_backed_up(&self, channel: &Channel) -> bool {
        channel.load().response_bytes.load(Relaxed) > ASSURED_BYTES
            && self.response_bytes.load(Relaxed) > self.pool.share_bytes() / QUEUED_PART
    }

    /// Cancel-safe.
    pub(crate) async fn wait_to_respond(&self, channel: &Channel) {
        while self.is_backed_up(channel) && !channel.is_closed() {
            let _ = tokio::time::timeout(POLL, channel.load().drained.notified()).await;
        }
        // Wake the next waiting session now: this session's response may be too small to be counted, and then wakes
        // nobody.
        channel.load().drained.notify_one();
    }
}

impl AsRef<[u8]> for Queued {
    fn as_ref(&self) -> &[u8] {
        &self.message
    }
}

impl Drop for Queued {
    fn drop(&mut self) {
        self.node_bytes.fetch_sub(self.message.len(), Relaxed);
        self.load.response_bytes.fetch_sub(self.message.len(), Relaxed);
        self.load.drained.notify_one();
    }
}
