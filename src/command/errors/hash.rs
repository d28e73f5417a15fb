//! The error replies of the hash commands.

#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
pub enum HashError {}
