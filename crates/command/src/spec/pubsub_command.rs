//! The publish/subscribe commands, as the server layer matches them.

/// Subscribing, unsubscribing and the subcommands of `PUBSUB`.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum PubsubCommand {
    Subscribe(SubscriptionKind),
    Unsubscribe(SubscriptionKind),
    Channels(ChannelKind),
    Numsub(ChannelKind),
    Numpat,
}

/// The two kinds of channels have separate names and subscribers.
#[derive(Debug, Clone, Copy, PartialEq, Eq, serde::Serialize, serde::Deserialize)]
pub enum ChannelKind {
    /// Its messages go to all nodes.
    Plain,
    /// It belongs to the slot of its name, like a key.
    Shard,
}

/// Whom the count of a channel includes.
#[derive(Debug, Clone, Copy, PartialEq, Eq, serde::Serialize, serde::Deserialize)]
pub enum Audience {
    /// The subscribers of exactly that channel.
    Subscribers,
    /// Also those of the patterns that match it.
    Receivers,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum SubscriptionKind {
    Channel,
    /// To all plain channels that match a glob pattern.
    Pattern,
    Shard,
}

impl SubscriptionKind {
    pub const ALL: [Self; 3] = [Self::Channel, Self::Pattern, Self::Shard];

    /// The first word of a confirmation.
    pub fn subscribe_word(self) -> &'static str {
        match self {
            Self::Channel => "subscribe",
            Self::Pattern => "psubscribe",
            Self::Shard => "ssubscribe",
        }
    }

    pub fn unsubscribe_word(self) -> &'static str {
        match self {
            Self::Channel => "unsubscribe",
            Self::Pattern => "punsubscribe",
            Self::Shard => "sunsubscribe",
        }
    }
}

impl From<ChannelKind> for SubscriptionKind {
    fn from(kind: ChannelKind) -> Self {
        match kind {
            ChannelKind::Plain => Self::Channel,
            ChannelKind::Shard => Self::Shard,
        }
    }
}
