//! How a cluster that follows a Redis describes its link to that server, the *source*.

use std::fmt;

use serde::{Deserialize, Serialize};

#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct FollowStatus {
    pub host: String,
    pub port: u16,
    /// The source's replication id; empty until its snapshot is loaded.
    pub replication_id: String,
    /// How much of the source's stream is committed, as the source counts it.
    pub offset: u64,
    /// The number of keys, including expired keys that are not deleted yet, as in the source's own count.
    pub key_count: u64,
    pub link: LinkStatus,
}

/// One shard of a source that is followed in streams.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct StreamStatus {
    pub id: u64,
    pub primary: String,
    /// Such as `0-99,200-200`.
    pub key_slots: String,
    /// Empty while its link has committed nothing of the stream.
    pub replication_id: String,
    pub offset: u64,
    pub link: LinkStatus,
}

/// The link's state, which only the node that holds the link knows.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct LinkStatus {
    pub state: LinkState,
    /// Bytes that were received and are not yet committed.
    pub lag_bytes: u64,
    pub silent_seconds: u64,
    /// Why the link is down, held up or stopped.
    pub trouble: Option<String>,
}

#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "lowercase")]
pub enum LinkState {
    #[default]
    Connecting,
    /// A snapshot is awaited, received or loaded.
    Sync,
    Connected,
    /// The source has sent something that Kvorum cannot apply. Only another REPLICAOF starts the link again.
    Stopped,
}

impl LinkState {
    /// The state's name in the reply to ROLE.
    pub fn name(self) -> &'static str {
        match self {
            Self::Connecting => "connecting",
            Self::Sync => "sync",
            Self::Connected => "connected",
            Self::Stopped => "stopped",
        }
    }
}

impl fmt::Display for StreamStatus {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let Self { primary, key_slots, link: LinkStatus { state, lag_bytes, trouble, .. }, .. } = self;
        write!(f, "{primary}, key slots {key_slots:.60}: {}, {lag_bytes} bytes to apply", state.name())?;
        trouble.iter().try_for_each(|trouble| write!(f, "; {trouble}"))
    }
}

impl fmt::Display for FollowStatus {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let Self { host, port, offset, link: LinkStatus { state, lag_bytes, trouble, .. }, .. } = self;
        write!(f, "follows the Redis at {host}:{port}: {}, offset {offset}, {lag_bytes} bytes to apply", state.name())?;
        trouble.iter().try_for_each(|trouble| write!(f, "; {trouble}"))
    }
}
