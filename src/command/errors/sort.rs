//! The error replies of SORT.

#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
pub enum SortError {}
