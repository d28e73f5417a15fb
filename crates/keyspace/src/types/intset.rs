//! The members of a small set of integers, packed into one byte string. Hot path.
//!
//! ```text
//! width u8 | integers in ascending order, little-endian, of `width` bytes each
//! ```
//! The width is that of the widest integer that the set has held, from 1 to 8. A set without members has no bytes.

use std::ops::Range;

use smallvec::SmallVec;

/// The length of `-9223372036854775808`.
const TEXT_BYTES_MAX: usize = 20;

pub type Packed = SmallVec<u8, 256>;

#[derive(Debug, Clone, Copy)]
pub struct Intset<'a> {
    width: usize,
    integers: &'a [u8],
}

/// An integer in decimal.
#[derive(Debug, Clone, Copy)]
pub struct Digits {
    bytes: [u8; TEXT_BYTES_MAX],
    start: u8,
}

impl<'a> Intset<'a> {
    pub fn new(packed: &'a [u8]) -> Self {
        let (width, integers) = packed.split_first().unwrap_or((&1, &[]));
        Self { width: usize::from(*width).clamp(1, 8), integers }
    }

    pub fn len(self) -> usize {
        self.integers.len() / self.width
    }

    /// Panics unless `rank` is below the length.
    pub fn get(self, rank: usize) -> i64 {
        let end = (rank + 1) * self.width;
        // A read of eight bytes needs no call to `memcpy`. The shift drops those of earlier integers.
        let bytes = self.integers[..end].last_chunk().copied().unwrap_or_else(|| {
            let mut bytes = [0; 8];
            bytes[8 - end..].copy_from_slice(&self.integers[..end]);
            bytes
        });
        i64::from_le_bytes(bytes) >> (64 - 8 * self.width)
    }

    /// The integer's rank, or else the rank at which it belongs.
    pub fn find(self, integer: i64) -> Result<usize, usize> {
        let mut low = 0;
        let mut high = self.len();
        while low < high {
            let middle = low.midpoint(high);
            if self.get(middle) < integer { low = middle + 1 } else { high = middle }
        }
        if low < self.len() && self.get(low) == integer { Ok(low) } else { Err(low) }
    }

    /// The set with further integers. They are in ascending order, and each has the rank that [`Self::find`] gave.
    pub fn with(self, added: &[(i64, usize)]) -> Packed {
        let width = added.iter().map(|(integer, _)| width_of(*integer)).fold(self.width, usize::max);
        let copy = |ranks: Range<usize>, packed: &mut Packed| {
            if width == self.width {
                packed.extend_from_slice_copy(&self.integers[ranks.start * width..ranks.end * width]);
            } else {
                ranks.for_each(|rank| packed.extend_from_slice_copy(&self.get(rank).to_le_bytes()[..width]));
            }
        };
        let mut packed = Packed::with_capacity(1 + width * (self.len() + added.len()));
        packed.push(width as u8);
        let mut start = 0;
        for &(integer, rank) in added {
            copy(start..rank, &mut packed);
            packed.extend_from_slice_copy(&integer.to_le_bytes()[..width]);
            start = rank;
        }
        copy(start..self.len(), &mut packed);
        packed
    }

    /// The set without the integer at `rank`.
    pub fn without(self, rank: usize) -> Packed {
        let mut packed = Packed::with_capacity(self.integers.len());
        if self.len() > 1 {
            packed.push(self.width as u8);
            packed.extend_from_slice_copy(&self.integers[..rank * self.width]);
            packed.extend_from_slice_copy(&self.integers[(rank + 1) * self.width..]);
        }
        packed
    }
}

impl Digits {
    pub fn new(integer: i64) -> Self {
        let mut bytes = [b'-'; TEXT_BYTES_MAX];
        let mut start = TEXT_BYTES_MAX;
        let mut rest = integer.unsigned_abs();
        while rest > 0 || start == TEXT_BYTES_MAX {
            start -= 1;
            bytes[start] = b'0' + (rest % 10) as u8;
            rest /= 10;
        }
        Self { bytes, start: start as u8 - u8::from(integer < 0) }
    }

    pub fn as_bytes(&self) -> &[u8] {
        &self.bytes[usize::from(self.start)..]
    }
}

fn width_of(integer: i64) -> usize {
    let sign_bits = if integer < 0 { integer.leading_ones() } else { integer.leading_zeros() };
    (65 - sign_bits as usize).div_ceil(8)
}

/// The integer that prints exactly as `text`.
pub fn parse(text: &[u8]) -> Option<i64> {
    let is_canonical = matches!(text, [b'0'] | [b'1'..=b'9', ..] | [b'-', b'1'..=b'9', ..]);
    if is_canonical && text.len() <= TEXT_BYTES_MAX { str::from_utf8(text).ok()?.parse().ok() } else { None }
}
