//! The error replies of the set commands.

#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
pub enum SetError {}
