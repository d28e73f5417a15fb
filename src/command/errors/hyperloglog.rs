//! The error replies of the HyperLogLog commands.

#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
pub enum HyperLogLogError {}
