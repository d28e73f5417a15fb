//! The errors of connections and requests between nodes.

use std::io;

use thiserror::Error;

/// Why a connection was closed. These errors affect only the connection: the peer is dialled again.
#[derive(Debug, Error)]
pub enum LinkError {
    #[error("{0}")]
    Io(#[from] io::Error),
    #[error("the peer closed the connection")]
    Closed,
    #[error("nothing heard from the peer for {0} ms")]
    Silent(u128),
    #[error("frame of {0} bytes is outside the limits")]
    FrameLength(u32),
    #[error("unknown frame kind {0}")]
    FrameKind(u8),
    #[error("damaged frame: {0}")]
    Damaged(&'static str),
    #[error("message of {0} bytes is too large to assemble")]
    MessageLength(u64),
    #[error("the peer does not read its replies: the queue for it is full")]
    QueueFull,
    #[error("the other side did not prove the cluster key, or is not the node that was dialled")]
    NoProof,
    #[error(
        "the peer has a cluster key and this node has none yet. If its data directory was restored from before the upgrade, \
         move it away and start with --join"
    )]
    NoKey,
    #[error("refused: {0}")]
    Refused(String),
    #[error("refused by the peer: {0}")]
    RefusedByPeer(String),
    #[error("the peer's release does not know the cluster's feature level: upgrade it")]
    Outdated,
    #[error("a node that starts has only asked where it is registered")]
    Inquiry,
    #[error("no handshake within {0} ms")]
    HandshakeTimedOut(u128),
    #[error("replaced by a newer connection of the same peer")]
    Replaced,
    #[error("the peer was removed")]
    Removed,
    #[error("this node is stopping")]
    Stopping,
}

/// Why a request has no answer. `NotConnected`, `QueueFull`, `TooLarge` mean that it was never sent.
#[derive(Debug, Clone, PartialEq, Eq, Error)]
pub enum CallError {
    #[error("not connected")]
    NotConnected,
    #[error("the queue to the peer is full")]
    QueueFull,
    #[error("body is too large")]
    TooLarge,
    #[error("no answer in time")]
    TimedOut,
    #[error("the connection broke before the answer came")]
    Lost,
    #[error("refused by the peer: {0}")]
    Refused(Refusal),
    #[error("the answer cannot be read: {0}")]
    Unreadable(&'static str),
    #[error("the replica is too far behind to be sent entries")]
    Behind,
    /// The replica has refused an append. It could hold a snapshot of data that takes this much memory.
    #[error("the replica has no memory for its entries")]
    Stalled { data_bytes_max: u64 },
}

/// The peer's reason for refusing a request. It is sent as one byte.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Error)]
#[repr(u8)]
pub enum Refusal {
    #[error("no such replica there")]
    NoSuchReplica = 1,
    #[error("busy")]
    Busy = 2,
    #[error("stopped before it could answer")]
    Stopped = 3,
    /// As the answer to an append: the replica lacks its keys, and needs a snapshot. As the answer to the beginning of
    /// a transfer: the replica needs a smaller snapshot.
    #[error("no such snapshot transfer")]
    NoTransfer = 4,
    #[error("snapshot length or checksum do not match")]
    SnapshotDamaged = 5,
    #[error("storage error")]
    Storage = 6,
    #[error("no space on the disk there")]
    NoSpace = 7,
    /// A heartbeat's answer, since protocol 8: the replica follows the sender, but its log is not yet synced.
    #[error("the disk there is still writing")]
    Syncing = 8,
}

impl Refusal {
    pub fn from_byte(byte: u8) -> Option<Self> {
        Some(match byte {
            1 => Self::NoSuchReplica,
            2 => Self::Busy,
            3 => Self::Stopped,
            4 => Self::NoTransfer,
            5 => Self::SnapshotDamaged,
            6 => Self::Storage,
            7 => Self::NoSpace,
            8 => Self::Syncing,
            _ => return None,
        })
    }
}
