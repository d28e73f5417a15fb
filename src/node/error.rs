//! Why a node could not start, or had to stop.

pub type NodeError = Box<dyn std::error::Error + Send + Sync>;
