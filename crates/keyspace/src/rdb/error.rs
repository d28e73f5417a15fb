//! The error replies of DUMP and RESTORE.

#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
pub enum DumpError {
    #[error("BUSYKEY Target key name already exists.")]
    KeyExists,
    #[error("ERR Invalid TTL value, must be >= 0")]
    Ttl,
    #[error("ERR Invalid IDLETIME value, must be >= 0")]
    IdleTime,
    #[error("ERR Invalid FREQ value, must be >= 0 and <= 255")]
    Frequency,
    #[error("ERR DUMP payload version or checksum are wrong")]
    Trailer,
    /// The value is damaged, or of a type that Kvorum does not have.
    #[error("ERR Bad data format")]
    Format,
    /// Our own: Redis takes as much memory as a payload asks for.
    #[error("ERR DUMP payload exceeds maximum allowed size (2147483648 bytes when expanded, 536870912 for one string)")]
    TooLarge,
}
