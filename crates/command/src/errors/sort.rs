//! The error replies of SORT and SORT_RO.

#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
pub enum SortError {
    #[error("ERR One or more scores can't be converted into double")]
    NotADouble,
    /// The option is BY or GET.
    #[error("ERR {0} option of SORT denied in Cluster mode when keys formed by the pattern may be in different slots.")]
    OtherSlots(&'static str),
    #[error("ERR what the patterns of SORT look up exceeds maximum allowed size (1073741824 bytes)")]
    PatternsTooLarge,
    #[error("ERR what the patterns of SORT_RO look up exceeds maximum allowed size (67108864 bytes): use SORT")]
    TooLongForARead,
}
