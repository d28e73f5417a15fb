//! The definition of a vector field, its limits, and the decoding of vectors for it.

use bytes::Bytes;

use super::distance::{Metric, Space, Vector};
use super::element::Element;
use super::error::VectorError;
use super::vamana::Vamana;

pub(super) const DIMENSIONS_MAX: usize = 32_768;
pub(super) const M_MIN: usize = 2;
pub(super) const M_MAX: usize = 512;
pub(super) const EF_CONSTRUCTION_MAX: usize = 4_096;
pub(super) const EF_RUNTIME_MAX: usize = 1_000_000;
/// An error repeats at most this much of an unknown attribute.
const SHOWN_BYTES_MAX: usize = 64;

const HNSW_DEFAULTS: Algorithm = Algorithm::Hnsw { m: 16, ef_construction: 200, ef_runtime: 10, epsilon: 0.01 };

#[derive(Debug, Clone, PartialEq)]
pub struct VectorSpec {
    pub algorithm: Algorithm,
    pub element: Element,
    pub dimensions: usize,
    pub metric: Metric,
    /// Set if the HNSW graph was asked for as `SVS-VAMANA`.
    pub vamana: Option<Vamana>,
}

#[derive(Debug, Clone, Copy, PartialEq)]
pub enum Algorithm {
    Flat,
    Hnsw { m: usize, ef_construction: usize, ef_runtime: usize, epsilon: f64 },
}

impl VectorSpec {
    /// Parses the name of an algorithm, and the pairs of attribute and value that follow their count.
    pub(crate) fn parse(algorithm: &[u8], attributes: &[&[u8]]) -> Result<Self, VectorError> {
        let algorithms = [("FLAT", Algorithm::Flat), ("HNSW", HNSW_DEFAULTS), (Vamana::NAME, HNSW_DEFAULTS)];
        let (algorithm_name, mut algorithm) =
            named(algorithm, algorithms, |(name, _)| name).ok_or(VectorError::UnknownAlgorithm)?;
        let mut vamana = (algorithm_name == Vamana::NAME).then_some(Vamana::DEFAULTS);
        let (pairs, []) = attributes.as_chunks::<2>() else {
            return Err(VectorError::OddAttributeCount(attributes.len()));
        };
        let mut element = None;
        let mut dimensions = None;
        let mut metric = None;
        for &[attribute, value] in pairs {
            let attribute = &attribute[..attribute.len().min(SHOWN_BYTES_MAX)];
            let keyword = attribute.to_ascii_uppercase();
            if let Some(vamana) = &mut vamana
                && vamana.read(&keyword, value, &mut algorithm)?
            {
                continue;
            }
            match (keyword.as_slice(), &mut algorithm) {
                (b"TYPE", _) => {
                    let expected = "FLOAT16, BFLOAT16, FLOAT32, FLOAT64, INT8 or UINT8";
                    let error = VectorError::BadValue { attribute: "TYPE", expected };
                    element = Some(named(value, Element::ALL, Element::name).ok_or(error)?);
                }
                (b"DISTANCE_METRIC", _) => {
                    let error = VectorError::BadValue { attribute: "DISTANCE_METRIC", expected: "L2, IP or COSINE" };
                    metric = Some(named(value, Metric::ALL, Metric::name).ok_or(error)?);
                }
                (b"DIM", _) => dimensions = Some(integer("DIM", value, 1..=DIMENSIONS_MAX)?),
                // Hints for allocation, which change no result. The slab grows in small chunks without them.
                (b"INITIAL_CAP", _) => _ = integer("INITIAL_CAP", value, 0..=usize::MAX)?,
                (b"BLOCK_SIZE", _) => _ = integer("BLOCK_SIZE", value, 0..=usize::MAX)?,
                (b"M", Algorithm::Hnsw { m, .. }) if vamana.is_none() => *m = integer("M", value, M_MIN..=M_MAX)?,
                (b"EF_CONSTRUCTION", Algorithm::Hnsw { ef_construction, .. }) => {
                    *ef_construction = integer("EF_CONSTRUCTION", value, 1..=EF_CONSTRUCTION_MAX)?;
                }
                (b"EF_RUNTIME", Algorithm::Hnsw { ef_runtime, .. }) => *ef_runtime = check_ef_runtime(number(value))?,
                (b"EPSILON", Algorithm::Hnsw { epsilon, .. }) => *epsilon = check_epsilon(number(value))?,
                _ => {
                    let attribute = attribute.escape_ascii().to_string();
                    return Err(VectorError::UnknownAttribute { algorithm: algorithm_name, attribute });
                }
            }
        }
        let missing = |attribute| VectorError::MissingAttribute { algorithm: algorithm_name, attribute };
        let element = element.ok_or(missing("TYPE"))?;
        let dimensions = dimensions.ok_or(missing("DIM"))?;
        let metric = metric.ok_or(missing("DISTANCE_METRIC"))?;
        let vamana = vamana.map(|vamana| vamana.complete(dimensions)).transpose()?;
        Ok(Self { algorithm, element, dimensions, metric, vamana })
    }

    pub(crate) fn algorithm_name(&self) -> &'static str {
        match self.algorithm {
            Algorithm::Flat => "FLAT",
            Algorithm::Hnsw { .. } if self.vamana.is_some() => Vamana::NAME,
            Algorithm::Hnsw { .. } => "HNSW",
        }
    }

    /// The algorithm, the count of the words that follow, and the attributes.
    pub(crate) fn to_words(&self) -> Vec<Bytes> {
        let mut pairs = vec![
            ("TYPE", self.element.name().to_owned()),
            ("DIM", self.dimensions.to_string()),
            ("DISTANCE_METRIC", self.metric.name().to_owned()),
        ];
        if let Algorithm::Hnsw { m, ef_construction, ef_runtime, epsilon } = self.algorithm {
            let (names, degree) = match &self.vamana {
                Some(vamana) => {
                    (["GRAPH_MAX_DEGREE", "CONSTRUCTION_WINDOW_SIZE", "SEARCH_WINDOW_SIZE"], vamana.degree_max)
                }
                None => (["M", "EF_CONSTRUCTION", "EF_RUNTIME"], m),
            };
            pairs.extend(names.into_iter().zip([degree, ef_construction, ef_runtime].map(|number| number.to_string())));
            pairs.push(("EPSILON", epsilon.to_string()));
        }
        if let Some(vamana) = &self.vamana {
            pairs.extend(vamana.compression.map(|name| ("COMPRESSION", name.to_owned())));
            pairs.extend(vamana.compression_numbers().map(|(attribute, _, number)| (attribute, number.to_string())));
        }
        let mut words = vec![Bytes::from(self.algorithm_name()), Bytes::from((pairs.len() * 2).to_string())];
        words.extend(pairs.into_iter().flat_map(|(attribute, value)| [Bytes::from(attribute), Bytes::from(value)]));
        words
    }

    /// Decodes a hash value or a query parameter.
    pub fn decode(&self, blob: &[u8]) -> Result<Vector, VectorError> {
        self.space().decode(blob)
    }

    /// Converts a JSON array.
    pub(crate) fn of_numbers(&self, numbers: &[f64]) -> Result<Vector, VectorError> {
        self.space().of_numbers(numbers)
    }

    /// About the memory of one vector with its edges.
    pub(crate) fn stored_bytes(&self) -> usize {
        let m = if let Algorithm::Hnsw { m, .. } = self.algorithm { m } else { 0 };
        self.space().point_size() + 2 * m * size_of::<u32>()
    }

    pub(super) fn space(&self) -> Space {
        Space::new(self.element, self.dimensions, self.metric)
    }
}

pub(super) fn check_ef_runtime(ef: Option<usize>) -> Result<usize, VectorError> {
    ef.filter(|ef| (1..=EF_RUNTIME_MAX).contains(ef)).ok_or(VectorError::OutOfRange {
        attribute: "EF_RUNTIME",
        min: 1,
        max: EF_RUNTIME_MAX,
    })
}

pub(super) fn check_epsilon(epsilon: Option<f64>) -> Result<f64, VectorError> {
    epsilon
        .filter(|epsilon| epsilon.is_finite() && *epsilon > 0.0)
        .ok_or(VectorError::BadValue { attribute: "EPSILON", expected: "a positive number" })
}

pub(super) fn named<T: Copy, const N: usize>(word: &[u8], choices: [T; N], name: fn(T) -> &'static str) -> Option<T> {
    choices.into_iter().find(|&choice| word.eq_ignore_ascii_case(name(choice).as_bytes()))
}

fn number<T: std::str::FromStr>(word: &[u8]) -> Option<T> {
    std::str::from_utf8(word).ok()?.parse().ok()
}

pub(super) fn integer(
    attribute: &'static str,
    word: &[u8],
    range: std::ops::RangeInclusive<usize>,
) -> Result<usize, VectorError> {
    let error = VectorError::OutOfRange { attribute, min: *range.start(), max: *range.end() };
    number(word).filter(|number| range.contains(number)).ok_or(error)
}
