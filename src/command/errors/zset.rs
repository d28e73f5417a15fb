//! The error replies of the sorted set commands.

#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
pub enum SortedSetError {}
