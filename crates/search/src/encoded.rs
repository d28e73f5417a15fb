//! A [`Part`] on its way from a leader into a reply, without a decoded copy of its fields at either end.
//!
//! A decoded field takes two allocations and 64 bytes, which is many times the size of a short one. § The bytes are
//! postcard's encoding of a `Part`, which release 0.4 reads and writes:
//!
//! ```text
//! part:  total | best score | row count | rows
//! row:   key | score | field count | (name | value)... | sort value | distance
//! ```

use serde::Deserialize;

use super::memory::{Allowance, Shortage};
use super::part::{Part, Row};

/// Writes the rows of a part as they are loaded.
pub(super) struct PartWriter {
    bytes: Vec<u8>,
    row_count: usize,
    written_count: usize,
    available_bytes: usize,
}

/// The names and values of one row, behind their count.
#[derive(Debug, Clone, Copy)]
pub struct EncodedFields<'a>(&'a [u8]);

pub type EncodedPart<'a> = Part<&'a [u8], EncodedFields<'a>>;
pub(super) type EncodedRow<'a> = Row<&'a [u8], EncodedFields<'a>>;
type Field<'a> = (&'a [u8], &'a [u8]);

impl PartWriter {
    /// The buffer grows to the expected size of all rows, but not beyond `available_bytes` on a mere estimate.
    pub fn new((total, best_score, row_count): (u64, f64, usize), available_bytes: usize) -> Self {
        let bytes = postcard::to_vec(&(total, best_score, row_count)).expect("plain data encodes");
        Self { bytes, row_count, written_count: 0, available_bytes }
    }

    pub fn push(&mut self, row: &Row, memory: &dyn Allowance) -> Result<(), Shortage> {
        let start = self.bytes.len();
        let row_bytes = postcard::serialized_size(row).expect("plain data");
        let end = start + row_bytes;
        self.written_count += 1;
        if end > self.bytes.capacity() {
            let rest_bytes = (end / self.written_count * 9 / 8).saturating_mul(self.row_count - self.written_count);
            let capacity =
                end.saturating_add(rest_bytes).min(self.available_bytes).min(end.saturating_mul(16)).max(end);
            memory.reserve(capacity)?;
            self.bytes.reserve(capacity - start);
        }
        memory.spend(row_bytes)?;
        self.bytes.resize(end, 0);
        postcard::to_slice(row, &mut self.bytes[start..]).expect("it was measured");
        Ok(())
    }

    pub fn finish(self) -> Vec<u8> {
        assert_eq!(self.written_count, self.row_count, "a part has the rows that it announces");
        self.bytes
    }
}

impl<'a> EncodedPart<'a> {
    /// `None` if the bytes are malformed.
    pub fn read(mut bytes: &'a [u8]) -> Option<Self> {
        Self::take(&mut bytes)
    }

    /// Like [`Self::read`], and leaves what follows the part in `bytes`.
    pub(super) fn take(bytes: &mut &'a [u8]) -> Option<Self> {
        let (total, best_score, row_count): (_, _, usize) = take(bytes)?;
        let mut rows = Vec::with_capacity(row_count.min(bytes.len() / size_of::<f64>()));
        for _ in 0..row_count {
            let (key, score) = take(bytes)?;
            let fields = EncodedFields(bytes);
            for _ in 0..take::<usize>(bytes)? {
                take::<Field<'_>>(bytes)?;
            }
            let (sort_value, distance) = take(bytes)?;
            rows.push(Row { key, score, fields, sort_value, distance });
        }
        Some(Self { total, best_score, rows })
    }
}

impl<'a> EncodedFields<'a> {
    pub(super) fn iter(self) -> impl ExactSizeIterator<Item = Field<'a>> {
        let mut bytes = self.0;
        let count: usize = take(&mut bytes).expect("they were read before");
        (0..count).map(move |_| take(&mut bytes).expect("they were read before"))
    }
}

fn take<'a, T: Deserialize<'a>>(bytes: &mut &'a [u8]) -> Option<T> {
    let value;
    (value, *bytes) = postcard::take_from_bytes(bytes).ok()?;
    Some(value)
}
