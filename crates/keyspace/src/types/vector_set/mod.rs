//! A vector set: named vectors with optional attributes. Vectors are normalized and quantized as Redis does it, so sets
//! move between the two without loss. No graph is stored; a replica derives its own.

mod distance;
mod projection;
mod set;
mod settings;

pub use distance::Metric;
pub use projection::Projection;
pub use set::{Label, VectorSet, Vectors};
pub use settings::{DIMENSIONS_MAX, M_DEFAULT, M_RANGE, Quantization, Settings, StoredVector, WEIGHT_COUNT_MAX};
