//! Vector fields: their definition, distances, and the search for near vectors.
//!
//! | Files | Subject |
//! |---|---|
//! | `spec`, `vamana`, `error` | The attributes of a vector field, their limits, and the error replies |
//! | `element`, `distance`, `kernel` | Component types, metrics, and the arithmetic in vector instructions |
//! | `table`, `slab` | The stored vectors |
//! | `graph`, `walk` | The HNSW graph and the search through it |
//! | `hnsw`, `link`, `sweep` | The graph's upkeep, in steps that the caller runs in the background |
//! | `index`, `query`, `candidates` | Puts, removals and queries; the walk for vector sets |
//!
//! The slab and the graph know nothing of commands, keys or documents. The same calls build the same graph on every
//! machine: nothing here reads a clock or draws a random number.

mod candidates;
mod distance;
mod element;
mod error;
mod graph;
mod hnsw;
mod index;
mod kernel;
mod link;
mod query;
mod slab;
mod spec;
mod sweep;
mod table;
#[cfg(test)]
mod tests;
mod vamana;
mod walk;

pub use candidates::Demand;
pub use distance::{Metric, Vector};
pub use element::Element;
pub(crate) use error::VectorError;
pub(crate) use hnsw::VectorUpkeep;
pub use index::VectorIndex;
pub use spec::{Algorithm, VectorSpec};
