//! The error replies of the geo commands.

#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
pub enum GeoError {}
