//! The origin's end of a long response, whose bytes it pulls from the leader piece by piece.
//!
//! § One piece at most is under way, and only if the origin has memory for it. A client that reads slowly therefore
//! puts nothing on the connection between the nodes that other clients or Raft would have to wait behind.

use std::collections::VecDeque;
use std::sync::atomic::Ordering;

use bytes::{Bytes, BytesMut};
use kvorum_raft::Channel;

use crate::clients::{Account, Buffer, Client};
use crate::forward::messages::{Call, PIECE_BYTES_MAX, PIECE_BYTES_MIN, Pull};

/// All methods are cancel-safe. The connection to a leader that falls silent is closed, which ends every wait here.
#[derive(Debug)]
pub struct Incoming {
    /// Bytes that have not arrived.
    missing_bytes: usize,
    taken_bytes: usize,
    arrived: VecDeque<Bytes>,
    is_pulling: bool,
    is_parked: bool,
}

impl Incoming {
    pub fn open(bytes: usize, channel: &Channel, client: &Client) -> Self {
        if client.switches.no_evict.load(Ordering::Relaxed) {
            channel.sender().send(Call::Pull(Pull::NoEvict).alone());
        }
        Self { missing_bytes: bytes, taken_bytes: 0, arrived: VecDeque::new(), is_pulling: false, is_parked: false }
    }

    /// The next bytes, `bytes_max` at most. `None` if the leader has gone, or has evicted the client.
    ///
    /// Large pieces save round trips, but a client that stops reading keeps its last piece. So large pieces are pulled
    /// only while the node holds little memory for its clients, or once this client has read much.
    pub async fn take(&mut self, bytes_max: usize, channel: &mut Channel, account: &Account) -> Option<Bytes> {
        let budget = account.budget();
        let spare_bytes = (budget.bytes_max() / 16).saturating_sub(budget.bytes());
        let piece_bytes = (spare_bytes / 8).max(self.taken_bytes / 32).clamp(PIECE_BYTES_MIN, PIECE_BYTES_MAX);
        account.set(Buffer::Reserved, piece_bytes);
        let piece = self.pull(bytes_max, Pull::Next { bytes: piece_bytes }, channel).await;
        account.set(Buffer::Reserved, 0);
        piece
    }

    async fn pull(&mut self, bytes_max: usize, next: Pull, channel: &mut Channel) -> Option<Bytes> {
        if self.arrived.is_empty() {
            if !std::mem::replace(&mut self.is_pulling, true) {
                // A leader that is stopping takes no pull, and sends the rest by itself.
                channel.sender().send(Call::Pull(next).alone());
            }
            self.receive(channel).await?;
        }
        let first = self.arrived.front_mut()?;
        let piece = first.split_to(first.len().min(bytes_max).min(PIECE_BYTES_MAX));
        self.arrived.pop_front_if(|first| first.is_empty());
        self.taken_bytes += piece.len();
        Some(piece)
    }

    /// Appends to `data` until it has `length` bytes.
    pub async fn fill(&mut self, data: &mut BytesMut, length: usize, channel: &mut Channel) -> Option<()> {
        data.reserve(length - data.len());
        while data.len() < length {
            let piece = self.pull(length - data.len(), Pull::Next { bytes: PIECE_BYTES_MAX }, channel).await?;
            data.extend_from_slice(&piece);
            tokio::task::yield_now().await;
        }
        Some(())
    }

    /// Ends when it is certain that the response will stay incomplete.
    pub async fn broken(&mut self, channel: &mut Channel) {
        while self.missing_bytes > 0 {
            if self.receive(channel).await.is_none() {
                return;
            }
        }
        std::future::pending().await
    }

    /// Tells the leader that this node, and not the client, is the reason for the delay until the next pull.
    pub fn park(&mut self, channel: &Channel) {
        if !std::mem::replace(&mut self.is_parked, true) {
            channel.sender().send(Call::Pull(Pull::Park).alone());
        }
    }

    /// Lets the leader drop what was not pulled. False if the channel cannot be used again.
    pub fn close(self, channel: &Channel) -> bool {
        !self.is_pulling && (self.missing_bytes == 0 || channel.sender().send(Call::Pull(Pull::Discard).alone()))
    }

    async fn receive(&mut self, channel: &mut Channel) -> Option<()> {
        let piece = channel.receive().await?;
        self.missing_bytes = self.missing_bytes.checked_sub(piece.len())?;
        self.arrived.push_back(piece);
        self.is_pulling = false;
        self.is_parked = false;
        Some(())
    }
}
