//! Notes that travel with a chunk, unlogged, so that the node's observer hears of them in log order.

use bytes::Bytes;

#[derive(Debug)]
pub enum TrackingNotice {
    /// A tracking client is about to read these keys.
    Read { client: u64, keys: Vec<Bytes> },
    /// Somebody is about to read these keys, and those that are missing get a `keymiss` event.
    Lookup { database: u8, keys: Vec<Bytes> },
    /// The next op is from this client, which does not want to be notified of its own writes.
    Author(u64),
    /// Some notices were dropped because they took too much memory, so tracking clients must drop all keys.
    Overflowed,
    /// Something that must happen only once the ops ahead of it are committed, and in the order of the log.
    Action(Action),
}

pub struct Action(pub Box<dyn FnOnce() + Send + Sync>);

impl std::fmt::Debug for Action {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.write_str("Action(..)")
    }
}

impl TrackingNotice {
    /// The approximate memory that the notice takes.
    pub fn bytes(&self) -> usize {
        let keys = match self {
            Self::Read { keys, .. } | Self::Lookup { keys, .. } => &keys[..],
            Self::Author(_) | Self::Overflowed | Self::Action(_) => &[],
        };
        size_of::<Self>() + keys.iter().map(|key| size_of::<Bytes>() + key.len()).sum::<usize>()
    }
}
