//! Vector fields: their definition, distances, and the search for near vectors.

mod distance;
mod element;
mod error;
mod index;
mod spec;

pub(crate) use distance::Vector;
pub(crate) use error::VectorError;
pub(crate) use index::{VectorIndex, VectorUpkeep};
pub(crate) use spec::{Algorithm, VectorSpec};
