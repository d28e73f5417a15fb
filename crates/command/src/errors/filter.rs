//! The error replies to the filters of CLIENT LIST, CLIENT KILL, CLUSTERSCAN and CLUSTER SLOT-STATS.

#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
pub enum FilterError {
    // Clients.
    #[error("ERR {0} is not an integer or out of range")]
    NotAnInteger(&'static str),
    #[error("ERR idle should be greater than 0")]
    IdleNotPositive,
    #[error("ERR {filter} number should be between 0 and {last}")]
    NoSuchDatabase { filter: &'static str, last: usize },
    #[error("ERR Unknown {field} found in the {filter} filter: {letters}")]
    UnknownLetters { field: &'static str, filter: &'static str, letters: String },

    // Key slots.
    #[error("ERR SLOT option can only be specified once")]
    SlotRepeated,
    #[error("ERR Cursor slot mismatch with SLOT argument")]
    CursorOfOtherSlot,
    #[error("ERR Unrecognized sort metric for ORDERBY.")]
    UnknownMetric,
    #[error("ERR Limit has to lie in between 1 and 16384 (maximum number of slots).")]
    Limit,
    #[error("ERR Multiple filters of the same type are disallowed.")]
    Repeated,
}
