//! A sketch as a string. Hot path.
//!
//! ```text
//! "HYLL" | encoding u8: 0 dense, 1 sparse | 3 unused bytes | cached estimate u64 | body
//! ```
//! The cached estimate is little-endian, and its highest bit says that it is stale. § Every change sets that bit, or
//! Redis would answer with the old estimate. Kvorum uses a cached estimate that Redis has left, but never writes one,
//! because PFCOUNT is a read here.

use kvorum_keyspace::Value;

use crate::errors::HyperLogLogError;
use crate::families::hyperloglog::estimate::Histogram;
use crate::families::hyperloglog::registers::Registers;
use crate::families::hyperloglog::{dense, recent, sparse};

pub const HEADER_BYTES: usize = 16;
/// The offset of the byte that holds [`STALE_BIT`].
pub const STALE_AT: usize = 15;
pub const STALE_BIT: u8 = 0x80;
/// A longer sparse sketch becomes dense. § This is Redis's default `hll-sparse-max-bytes`, and a constant because
/// replicas must agree on it.
pub const SPARSE_BYTES_MAX: usize = 3000;
/// Reading a sketch takes about as long as copying this many bytes.
pub const WORK_BYTES: usize = 32 << 10;
const ENCODING_AT: usize = 4;

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Layout {
    Dense = 0,
    Sparse = 1,
}

/// A string with a valid header. A dense body has the right length, and a sparse body may still be damaged.
#[derive(Debug, Clone, Copy)]
pub struct Sketch<'a> {
    pub header: [u8; HEADER_BYTES],
    pub layout: Layout,
    pub body: &'a [u8],
}

impl<'a> Sketch<'a> {
    pub const EMPTY: Self =
        Self { header: *b"HYLL\x01\0\0\0\0\0\0\0\0\0\0\0", layout: Layout::Sparse, body: &sparse::EMPTY_BODY };

    pub fn of(string: &'a Value<'_>) -> Result<Self, HyperLogLogError> {
        let mut header = [0; HEADER_BYTES];
        string.read_at(0, &mut header);
        let layout = match (header, string.len().checked_sub(HEADER_BYTES)) {
            ([b'H', b'Y', b'L', b'L', 0, ..], Some(dense::BODY_BYTES)) => Layout::Dense,
            ([b'H', b'Y', b'L', b'L', 1, ..], Some(_)) => Layout::Sparse,
            _ => return Err(HyperLogLogError::NotASketch),
        };
        // An overlong body is not looked at. The empty body that stands in for it is just as damaged.
        let body = string.as_slice().map(|bytes| &bytes[HEADER_BYTES..]);
        Ok(Self { header, layout, body: body.filter(|body| body.len() <= sparse::BODY_BYTES_MAX).unwrap_or_default() })
    }

    /// A missing key counts as the empty sketch.
    pub fn or_empty(string: Option<&'a Value<'_>>) -> Result<Self, HyperLogLogError> {
        string.map_or(Ok(Self::EMPTY), Self::of)
    }

    pub fn estimate(self) -> Result<i64, HyperLogLogError> {
        if let Some(cached @ 0..) = self.header.last_chunk().copied().map(i64::from_le_bytes) {
            return Ok(cached);
        }
        if self.layout == Layout::Dense {
            return Ok(recent::estimate_of(self.body, || Histogram::of_quads(dense::quads(self.body)).estimate()));
        }
        let mut histogram = Histogram([0; 64]);
        sparse::for_each_run(self.body, |_, run| histogram.0[usize::from(run.value)] += run.len as u32)?;
        Ok(histogram.estimate())
    }

    pub fn registers(self) -> Result<Registers, HyperLogLogError> {
        let mut registers = Registers::new();
        self.merge_into(&mut registers).map(|()| registers)
    }

    /// Raises each of `union`'s registers to this sketch's.
    pub fn merge_into(self, union: &mut Registers) -> Result<(), HyperLogLogError> {
        match self.layout {
            Layout::Dense => {
                dense::merge_into(self.body, union);
                Ok(())
            }
            Layout::Sparse => sparse::for_each_run(self.body, |index, run| {
                if run.value > 0 {
                    union.0[index..][..run.len].iter_mut().for_each(|into| *into = run.value.max(*into));
                }
            }),
        }
    }
}

/// The string for these registers, with the rest of `header`. It is dense if `layout` says so or if it must be.
pub fn encode(header: [u8; HEADER_BYTES], layout: Layout, registers: &Registers) -> Vec<u8> {
    let mut string = header.to_vec();
    string[ENCODING_AT] = Layout::Sparse as u8;
    if layout == Layout::Sparse && registers.0.iter().fold(0, |most, value| most.max(*value)) <= sparse::VALUE_MAX {
        sparse::encode(registers, &mut string);
        if string.len() <= SPARSE_BYTES_MAX {
            return string;
        }
    }
    string.truncate(HEADER_BYTES);
    string[ENCODING_AT] = Layout::Dense as u8;
    dense::encode(registers, &mut string);
    string
}

/// What the string has counted, apart from its encoding; `None` if it is no HyperLogLog.
pub fn hyperloglog_registers(string: &Value<'_>) -> Option<Box<[u8]>> {
    Some(Sketch::of(string).ok()?.registers().ok()?.0)
}
