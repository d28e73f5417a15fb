//! The attributes of a field that is defined as `SVS-VAMANA`. Its index is an HNSW graph, and nothing is compressed.

use super::error::VectorError;
use super::spec::{Algorithm, EF_CONSTRUCTION_MAX, EF_RUNTIME_MAX, M_MAX, M_MIN, integer, named};

/// Redis describes every compression as the last of these on a processor that lacks the others.
const COMPRESSIONS: [&str; 7] = ["LVQ8", "LVQ4", "LVQ4x4", "LVQ4x8", "LeanVec4x8", "LeanVec8x8", "GlobalSQ8"];
const TRAINING_THRESHOLD_DEFAULT: usize = 10_240;
/// FT.INFO shows the stored numbers as integers of the protocol.
const STORED_MAX: usize = u32::MAX as usize;

/// What FT.INFO gives back, and the graph's own attributes cannot tell.
#[derive(Debug, Clone, PartialEq)]
pub struct Vamana {
    pub(crate) degree_max: usize,
    pub(crate) compression: Option<&'static str>,
    training_threshold: Option<usize>,
    reduced_dimensions: Option<usize>,
}

impl Vamana {
    pub(super) const NAME: &str = "SVS-VAMANA";
    pub(super) const DEFAULTS: Self =
        Self { degree_max: 32, compression: None, training_threshold: None, reduced_dimensions: None };

    /// Reads an attribute in upper case into this or into the graph's attributes. False if it is none of SVS-VAMANA's.
    pub(super) fn read(&mut self, attribute: &[u8], value: &[u8], graph: &mut Algorithm) -> Result<bool, VectorError> {
        let Algorithm::Hnsw { m, ef_construction, ef_runtime, .. } = graph else { return Ok(false) };
        match attribute {
            b"GRAPH_MAX_DEGREE" => {
                self.degree_max = integer("GRAPH_MAX_DEGREE", value, 1..=2 * M_MAX)?;
                *m = self.degree_max.div_ceil(2).max(M_MIN);
            }
            b"CONSTRUCTION_WINDOW_SIZE" => {
                *ef_construction = integer("CONSTRUCTION_WINDOW_SIZE", value, 1..=EF_CONSTRUCTION_MAX)?;
            }
            b"SEARCH_WINDOW_SIZE" => *ef_runtime = integer("SEARCH_WINDOW_SIZE", value, 1..=EF_RUNTIME_MAX)?,
            b"COMPRESSION" => {
                let expected = "LVQ8, LVQ4, LVQ4x4, LVQ4x8, LeanVec4x8 or LeanVec8x8";
                let error = VectorError::BadValue { attribute: "COMPRESSION", expected };
                self.compression = Some(named(value, COMPRESSIONS, |name| name).ok_or(error)?);
            }
            b"TRAINING_THRESHOLD" => {
                self.training_threshold = Some(integer("TRAINING_THRESHOLD", value, 1..=STORED_MAX)?);
            }
            // Redis shows 0 for a default that it has yet to choose, and an import passes that on.
            b"REDUCE" => {
                self.reduced_dimensions = Some(integer("REDUCE", value, 0..=STORED_MAX)?).filter(|count| *count > 0);
            }
            _ => return Ok(false),
        }
        Ok(true)
    }

    /// Refuses what the compression has no use for, as Redis does, and fills in the defaults of the rest.
    pub(super) fn complete(mut self, dimensions: usize) -> Result<Self, VectorError> {
        if self.compression.is_some() {
            self.training_threshold.get_or_insert(TRAINING_THRESHOLD_DEFAULT);
        } else if self.training_threshold.is_some() {
            return Err(VectorError::BadValue { attribute: "TRAINING_THRESHOLD", expected: "a COMPRESSION with it" });
        }
        if self.compression.is_some_and(|name| name.starts_with("LeanVec")) {
            self.reduced_dimensions.get_or_insert((dimensions / 2).max(1));
        } else if self.reduced_dimensions.is_some() {
            return Err(VectorError::BadValue { attribute: "REDUCE", expected: "a LeanVec COMPRESSION with it" });
        }
        Ok(self)
    }

    /// The numbers that belong to the compression, each with its attribute and its name in FT.INFO.
    pub(crate) fn compression_numbers(&self) -> impl Iterator<Item = (&'static str, &'static str, usize)> {
        let threshold = self.training_threshold.map(|count| ("TRAINING_THRESHOLD", "training_threshold", count));
        threshold.into_iter().chain(self.reduced_dimensions.map(|count| ("REDUCE", "reduced_dim", count)))
    }
}
