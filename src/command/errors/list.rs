//! The error replies of the list commands.

#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
pub enum ListError {}
