//! What a value will add to an index, judged before it is written. Every word and tag counts as new to the index.

use super::content::FieldValue;
use super::definition::{Definition, KeyType};
use super::dictionary::new_term_bytes;
use super::field::{Field, FieldKind, Flag};
use super::memory::{Allowance, Shortage, tree_bytes};
use super::prepared::{
    VECTORS_PER_DOCUMENT_MAX, elements, for_each_term, pay_for_splitting, strings, text_bytes, vector_count,
};

/// A text of distinct words of two letters takes this much for each of its bytes.
const TERMS_PER_BYTE: usize = 64;
/// Derived: a number in a JSON array takes at least a digit and a comma.
const JSON_NUMBER_BYTES_MIN: usize = 2;
/// Limit on the bitmap that tells terms apart. It counts up to about ten times as many terms.
const SKETCH_BITS_MAX: usize = 1 << 23;
/// Stemming is slow and other writes wait for the estimate, so one stem stands for so many.
const TERMS_PER_STEM: usize = 61;

impl Definition {
    /// A bound for a value, or a JSON text, of this length.
    pub fn entry_bytes_max(&self, field: &Field, length: usize) -> usize {
        match &field.kind {
            _ if field.has(Flag::NoIndex) => 0,
            FieldKind::Tag { .. } | FieldKind::Text { .. } => (length + 2) * TERMS_PER_BYTE,
            FieldKind::Numeric | FieldKind::Geo => {
                let count = if self.key_type == KeyType::Json { length / JSON_NUMBER_BYTES_MIN } else { 1 };
                tree_bytes::<(u64, u32)>(count)
            }
            FieldKind::Vector(spec) if self.key_type == KeyType::Json && may_match_several(&field.identifier) => {
                let count = length / (spec.dimensions * JSON_NUMBER_BYTES_MIN);
                count.clamp(1, VECTORS_PER_DOCUMENT_MAX) * spec.stored_bytes()
            }
            FieldKind::Vector(spec) => spec.stored_bytes(),
        }
    }

    /// An estimate that reads the whole value.
    pub fn entry_bytes(&self, field: &Field, value: &FieldValue, memory: &dyn Allowance) -> Result<usize, Shortage> {
        pay_for_splitting(field, value, memory)?;
        Ok(match (&field.kind, value) {
            _ if field.has(Flag::NoIndex) => 0,
            (FieldKind::Tag { .. } | FieldKind::Text { .. }, _) => {
                strings(field, value).map_or(0, |strings| self.terms_bytes(field, &strings))
            }
            (FieldKind::Numeric | FieldKind::Geo, FieldValue::Json(matches)) => {
                tree_bytes::<(u64, u32)>(elements(matches).count())
            }
            (FieldKind::Numeric | FieldKind::Geo, FieldValue::Bytes(_)) => self.entry_bytes_max(field, 0),
            (FieldKind::Vector(spec), _) => vector_count(value).min(VECTORS_PER_DOCUMENT_MAX) * spec.stored_bytes(),
        })
    }

    /// Counts distinct terms by linear counting: a term that sets a new bit also stands for those that have collided.
    fn terms_bytes(&self, field: &Field, strings: &[&[u8]]) -> usize {
        let bit_count = text_bytes(strings).next_power_of_two().clamp(64, SKETCH_BITS_MAX);
        let mut seen = vec![0_u64; bit_count / 64];
        let mut clear_count = bit_count;
        let mut bytes = 0;
        let hasher = ahash::RandomState::with_seeds(1, 2, 3, 4);
        for_each_term(self, field, strings, |term| {
            let bit = hasher.hash_one(&term[..]) as usize % bit_count;
            if seen[bit / 64] & 1 << (bit % 64) == 0 {
                seen[bit / 64] |= 1 << (bit % 64);
                let is_sampled = clear_count.is_multiple_of(TERMS_PER_STEM);
                let language = (is_sampled && field.is_stemmed()).then_some(self.language);
                let term_bytes = new_term_bytes(None, &term);
                let stems_bytes = TERMS_PER_STEM * (new_term_bytes(language, &term) - term_bytes);
                bytes += (term_bytes + stems_bytes) * bit_count / clear_count;
                clear_count -= 1;
            }
        });
        bytes
    }
}

/// Whether a JSON path may have a wildcard, a filter, a union, a slice or a descent.
fn may_match_several(path: &[u8]) -> bool {
    path.iter().any(|byte| b"*?,:".contains(byte)) || path.windows(2).any(|pair| pair == b"..")
}
