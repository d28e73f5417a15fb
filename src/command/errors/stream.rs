//! The error replies of the stream commands.

#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
pub enum StreamError {}
