//! The error replies of the HyperLogLog commands.

#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
pub enum HyperLogLogError {
    #[error("WRONGTYPE Key is not a valid HyperLogLog string value.")]
    NotASketch,
    #[error("INVALIDOBJ Corrupted HLL object detected")]
    Damaged,
    #[error("ERR The specified key does not exist")]
    NoKey,
    #[error("ERR HLL encoding is not sparse")]
    NotSparse,
    #[error("ERR Unknown PFDEBUG subcommand '{0}'")]
    UnknownDebugForm(String),
}
