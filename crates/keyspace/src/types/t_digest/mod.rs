//! A t-digest (Dunning and Ertl, 2019): a distribution of numbers, summarised as weighted *centroids* that are small
//! near its ends. New numbers wait in a buffer, and are merged into the centroids when that is full. The capacity, the
//! scale function and the estimates are Redis's.

mod digest;
mod estimates;
mod summary;
#[cfg(test)]
mod tests;

pub use digest::TDigest;
pub use estimates::Distribution;
pub(crate) use summary::Centroid;
pub use summary::{COMPRESSION_MAX, Figures, Summary, WEIGHT_MAX};
