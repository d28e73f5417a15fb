//! The error replies of the top-k commands. As in Redis, most have no error code.

use kvorum_keyspace::types::top_k::{CELL_COUNT_MAX, DEPTH_MAX, K_MAX};

#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
pub enum TopKError {
    #[error("TopK: key does not exist")]
    NotFound,
    #[error("TopK: key already exists")]
    Exists,
    #[error("TopK: invalid {0}")]
    Dimension(&'static str),
    #[error("TopK: invalid decay value. must be '<= 1' & '> 0'")]
    Decay,
    /// Redis's text, with our reason behind it.
    #[error(
        "ERR Insufficient memory to create topk data structure: k may be at most {K_MAX}, depth {DEPTH_MAX}, and width \
         times depth {CELL_COUNT_MAX}"
    )]
    TooLarge,
    /// Redis's text has these spaces.
    #[error("TopK: increment must be an integer greater or equal to 0{:28}and smaller or equal to 100,000", "")]
    Increment,
    #[error("WITHCOUNT keyword expected")]
    WithCount,
    /// Our own.
    #[error("ERR an item of this top-k may have at most {0} bytes")]
    ItemTooLong(usize),
    /// Our own.
    #[error("ERR too much work for one command on this top-k; send fewer items at a time")]
    TooManyItems,
}
