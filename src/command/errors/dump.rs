//! The error replies of DUMP and RESTORE.

#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
pub enum DumpError {}
