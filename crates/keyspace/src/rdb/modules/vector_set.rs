//! Vector sets as values of a module.
//!
//! ```text
//! vectorset 0   dimensions | elements | M << 8 + quantization | flags | [input dimensions | matrix] | element...
//! element       name | [attributes] | components | count of the numbers that follow
//!               id | version << 24 + level | layer... | range << 32 + norm              both as the bits of an f32
//! layer         links | capacity for links | id... | [the farthest link, from version 1 on]
//! ```
//! Links are skipped when a set is read, and made anew when it is written (`vector_links.rs`). They are written in
//! version 0, which every Redis 8 reads.

use crate::rdb::error::DumpError;
use crate::rdb::input::{Input, require};
use crate::rdb::modules::items::{END, begin, begin_string, string, unsigned, write_unsigned};
use crate::rdb::modules::vector_links::Linker;
use crate::rdb::output::Output;
use crate::types::vector_set::{M_DEFAULT, Quantization, Settings, StoredVector, VectorSet};
use crate::{Collection, MemberHasher, ValueType};

pub const VECTOR_SET: u64 = 0xBDE7_2DA2_BB1E_B400;
const HAS_MATRIX: u64 = 1;
const HAS_ATTRIBUTES: u64 = 2;
const VERSION_MAX: u64 = 1;
/// The id, the level, the two counts of layer 0, and the norm.
const NUMBER_COUNT_MIN: u64 = 5;

pub fn write_vector_set(set: &VectorSet, key: Option<&[u8]>, output: &mut Output) -> Option<()> {
    let settings = set.settings();
    let has_attributes = set.attributed_count() > 0;
    let Settings { quantization, m, dimensions, input_dimensions } = settings;
    // A set that cannot fit is refused before it is linked.
    output.check_capacity(set.len() * settings.component_bytes())?;
    begin(VECTOR_SET, key, output)?;
    let flags = u64::from(input_dimensions > 0) * HAS_MATRIX + u64::from(has_attributes) * HAS_ATTRIBUTES;
    write_unsigned(&[dimensions as u64, set.len() as u64, (m as u64) << 8 | quantization as u64, flags], output);
    if input_dimensions > 0 {
        write_unsigned(&[input_dimensions as u64], output);
        begin_string(settings.weight_count() * size_of::<f32>(), output)?;
        let projection = set.projection();
        (0..dimensions).try_for_each(|row| output.raw(&projection.row(row)))?;
    }
    let stored = set.vectors();
    let vectors: Vec<_> = stored.range(0..set.len()).map(|(_, vector)| vector).collect();
    let linker = Linker::new(&vectors, settings);
    let early_count = linker.early_count() as u64;
    for (id, ((label, vector), layers)) in (1..).zip(set.labels().zip(&vectors).zip(linker)) {
        let strings = [Some(label.name), has_attributes.then_some(label.attributes), Some(vector.components())];
        for bytes in strings.into_iter().flatten() {
            begin_string(bytes.len(), output)?;
            output.raw(bytes)?;
        }
        let mut numbers = vec![id, layers.len() as u64 - 1];
        for (layer, neighbours) in layers.iter().enumerate() {
            let available = neighbours.len().max(if layer == 0 { 2 * m } else { m });
            numbers.extend([neighbours.len() as u64, available as u64]);
            numbers.extend(neighbours.iter().map(|rank| u64::from(*rank) + 1));
        }
        numbers.push(u64::from(vector.range().to_bits()) << 32 | u64::from(vector.norm().to_bits()));
        write_unsigned(&[numbers.len() as u64], output);
        write_unsigned(&numbers, output);
        if id <= early_count {
            output.flush()?;
        }
    }
    output.length(END);
    Some(())
}

pub fn read_vector_set(input: &mut Input<'_>, hasher: MemberHasher) -> Result<VectorSet, DumpError> {
    let dimensions: usize = unsigned(input)?;
    let len: u32 = unsigned(input)?;
    let configuration: usize = unsigned(input)?;
    let flags: u64 = unsigned(input)?;
    let has_matrix = flags & HAS_MATRIX != 0;
    let settings = Settings {
        quantization: Quantization::of_code(configuration as u8).ok_or(DumpError::Format)?,
        // The first releases did not save M.
        m: Some(configuration >> 8).filter(|m| *m != 0).unwrap_or(M_DEFAULT),
        dimensions,
        input_dimensions: if has_matrix { unsigned(input)? } else { 0 },
    };
    require(settings.is_within_limits() && len > 0 && flags <= HAS_MATRIX | HAS_ATTRIBUTES)?;
    let mut set = VectorSet::from(Collection::new(ValueType::VectorSet, hasher));
    set.create(settings);
    if has_matrix {
        let weights = string(input)?;
        require(!weights.is_empty() && weights.len() == settings.weight_count() * size_of::<f32>())?;
        set.adopt_matrix(&weights);
    }
    for _ in 0..len {
        let name = string(input)?;
        let attributes = if flags & HAS_ATTRIBUTES == 0 { None } else { Some(string(input)?) };
        let components = string(input)?;
        require(components.len() == settings.component_bytes())?;
        let last = last_number(input)?;
        // Redis leaves the range of the other quantizations uninitialized.
        let range = if settings.quantization == Quantization::Int8 { f32::from_bits((last >> 32) as u32) } else { 0.0 };
        let vector = StoredVector::encode(f32::from_bits(last as u32), range, &components);
        require(set.put(&name, StoredVector(&vector), attributes.as_deref()))?;
    }
    Ok(set)
}

/// Whether a module's value, behind its type byte, is a vector set.
pub fn is_vector_set(body: &[u8]) -> bool {
    Input::new(body, 0).length().is_ok_and(|id| id == VECTOR_SET)
}

/// Skips an element's place in the graph, and returns the number behind it.
fn last_number(input: &mut Input<'_>) -> Result<u64, DumpError> {
    let count: u64 = unsigned(input)?;
    let _id: u64 = unsigned(input)?;
    let level: u64 = unsigned(input)?;
    require(count >= NUMBER_COUNT_MIN && level >> 24 <= VERSION_MAX)?;
    (2..count).try_fold(0, |_, _| unsigned(input))
}
