//! The structure under every collection: a sequence of byte strings in a copy-on-write B+tree.
//!
//! Inner nodes count their elements, so access by rank takes O(log n). A sequence that its owner keeps in bytewise
//! order can also be searched in O(log n). Cloning takes O(1), and a write then copies one path.
//!
//! § Where one leaf ends and the next begins depends on how the tree was built, and differs between a replica that
//! replayed the log and one that loaded a snapshot. Nothing replicated may depend on that, or on `memory_bytes`.

mod diff;
mod iter;
mod leaf;
mod node;
mod relocate;
mod search;
#[cfg(test)]
mod tests;
mod write;

pub use diff::ChangedRun;
pub use iter::Elements;
pub(crate) use leaf::{Leaf, Packed};
pub use node::Tree;
pub(crate) use search::Path;
