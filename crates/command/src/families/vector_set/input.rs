//! The arguments that VADD and VSIM share: a vector, and numbers within bounds. Hot path.

use std::ops::RangeInclusive;

use kvorum_keyspace::types::vector_set::{DIMENSIONS_MAX, Projection, Settings};

use crate::errors::VectorSetError;
use crate::parse::{Argv, parse_double, parse_integer};

pub const EFFORTS: RangeInclusive<usize> = 1..=1_000_000;

/// Parses `FP32 blob` or `VALUES count value...`.
pub fn parse_values(args: &mut Argv<'_>) -> Result<Vec<f32>, VectorSetError> {
    let (form, word) = args.keyword().zip(args.next()).ok_or(VectorSetError::Vector)?;
    let values = match form.as_bytes() {
        b"fp32" => match word.as_chunks() {
            (floats, []) if (1..=DIMENSIONS_MAX).contains(&floats.len()) => {
                Some(floats.iter().map(|bytes| f32::from_le_bytes(*bytes)).collect())
            }
            _ => None,
        },
        b"values" => within(word, 1..=DIMENSIONS_MAX.min(args.len()))
            .and_then(|count| args.take(count).map(|word| Some(parse_double(word)? as f32)).collect()),
        _ => None,
    };
    values.ok_or(VectorSetError::Vector)
}

pub fn within(word: &[u8], range: RangeInclusive<usize>) -> Option<usize> {
    usize::try_from(parse_integer(word)?).ok().filter(|number| range.contains(number))
}

/// The work of projecting one vector.
pub fn projection_bytes(settings: Settings) -> usize {
    settings.weight_count() * size_of::<f32>()
}

pub fn project(values: &[f32], settings: Settings, projection: &Projection) -> Result<Vec<f32>, VectorSetError> {
    if values.len() != settings.input_dimensions {
        return Err(VectorSetError::InputDimensions { got: values.len(), expected: settings.input_dimensions });
    }
    Ok(projection.apply(values))
}
