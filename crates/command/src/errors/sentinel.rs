//! The error replies that only the Sentinel port gives.

#[derive(Debug, thiserror::Error)]
pub enum SentinelError {
    #[error("ERR No such master with that name")]
    UnknownName,
    #[error("ERR max number of clients reached")]
    MaxClients,
    #[error("ERR Protocol error: a request to the Sentinel port may have {0} bytes")]
    RequestTooLarge(usize),
    #[error("ERR this port only tells addresses; use `kvorum cluster` to inspect or change the cluster")]
    AddressesOnly,
}
