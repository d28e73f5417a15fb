//! The error replies of publish/subscribe and MONITOR.

#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
pub enum PubsubError {
    #[error(
        "ERR Can't execute '{0}': only (P|S)SUBSCRIBE / (P|S)UNSUBSCRIBE / PING / QUIT / RESET are allowed in this \
         context"
    )]
    SubscriberMode(&'static str),
    /// Redis treats a monitor as a replica.
    #[error("ERR Replica can't interact with the keyspace")]
    MonitorMode,
    #[error("ERR MONITOR isn't allowed for DENY BLOCKING client")]
    MonitorInTransaction,
    #[error("ERR SSUBSCRIBE isn't allowed for a DENY BLOCKING client")]
    ShardSubscriptionInTransaction,
    #[error("ERR channel name or pattern exceeds {0} bytes")]
    NameTooLong(usize),
    #[error("ERR message exceeds {0} bytes")]
    MessageTooLarge(usize),
    #[error("ERR too many subscriptions: a connection may have {0}")]
    TooManySubscriptions(usize),
    #[error("ERR too many patterns: a node may have {0}")]
    TooManyPatterns(usize),
    #[error("ERR too many subscriptions: those of a node may take {0} bytes")]
    SubscriptionsTooLarge(usize),
    #[error("ERR reply exceeds what client-output-buffer-limit and other clients leave: use a narrower pattern")]
    TooManyChannels,
    #[error("ERR message not published: matching the channel against this node's patterns takes too long")]
    PatternsTooSlow,
}
