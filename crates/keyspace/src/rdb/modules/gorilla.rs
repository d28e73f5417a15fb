//! The compressed chunks of Redis's time series, a variant of the code in Facebook's Gorilla paper.
//!
//! ```text
//! chunk    bytes | samples | bits | first value | first time | last time | last interval | last value |
//!          leading zeros | trailing zeros | string of so many bytes
//! sample   time | value             for each sample but the first; every field starts with its lowest bit
//! time     0                        the same interval as before
//!          n ones, 0 | change       n from 1 to 5; the interval's signed change in 5, 8, 11, 15 or 32 bits
//!          six ones | change        in 64 bits
//! value    0                        the same value as before
//!          1, 0 | XOR               the XOR with that value, within the same window as before
//!          1, 1 | leading zeros (5 bits) | width - 1 (6 bits) | XOR
//! ```

use crate::rdb::error::DumpError;
use crate::rdb::input::{Input, require};
use crate::rdb::modules::items::{begin_string, string, unsigned, write_unsigned};
use crate::rdb::output::Output;
use crate::types::time_series::Sample;

/// The width of an interval's change, by the number of ones ahead of it.
const CHANGE_WIDTHS: [u32; 7] = [0, 5, 8, 11, 15, 32, 64];
const LEADING_WIDTH: u32 = 5;
const WIDTH_WIDTH: u32 = 6;

/// What the next sample is coded against.
struct Previous {
    time_ms: u64,
    interval_ms: u64,
    value_bits: u64,
    /// The window of the XOR.
    leading: u32,
    trailing: u32,
}

struct BitReader<'a> {
    bytes: &'a [u8],
    position: usize,
}

#[derive(Default)]
struct BitWriter {
    words: Vec<u64>,
    position: usize,
}

/// Shows each sample to `visit`. `charge` gets their number first.
pub fn read_chunk(
    input: &mut Input<'_>,
    charge: impl FnOnce(&mut Input<'_>, usize) -> Result<(), DumpError>,
    mut visit: impl FnMut(Sample) -> Result<(), DumpError>,
) -> Result<(), DumpError> {
    let mut head = [0_u64; 10];
    for number in &mut head {
        *number = unsigned(input)?;
    }
    let [_, count, bit_count, value_bits, time_ms, ..] = head;
    let bytes = string(input)?;
    // Each sample but the first takes at least two bits.
    require(bit_count <= 8 * bytes.len() as u64 && count <= bit_count / 2 + 1)?;
    charge(input, count as usize)?;
    let mut previous = Previous::first(time_ms, value_bits);
    let mut bits = BitReader { bytes: &bytes, position: 0 };
    for index in 0..count {
        if index > 0 {
            previous.read_next(&mut bits).filter(|()| bits.position as u64 <= bit_count).ok_or(DumpError::Format)?;
        }
        visit(Sample { time_ms: previous.time_ms, value: f64::from_bits(previous.value_bits) })?;
    }
    Ok(())
}

/// The chunk has no spare capacity, so Redis puts the next sample into a new one.
pub fn write_chunk(mut samples: impl Iterator<Item = Sample>, output: &mut Output) -> Option<()> {
    let first = samples.next();
    let (time_ms, value_bits) = first.map_or((0, 0), |first| (first.time_ms, first.value.to_bits()));
    let mut last = Previous::first(time_ms, value_bits);
    let mut bits = BitWriter::default();
    let count = samples.map(|sample| last.write_next(sample, &mut bits)).count() + usize::from(first.is_some());
    // Redis refuses an empty string, and reads whole words.
    bits.words.resize(bits.position / 64 + 1, 0);
    let bytes: Vec<u8> = bits.words.iter().flat_map(|word| word.to_le_bytes()).collect();
    write_unsigned(&[bytes.len() as u64, count as u64, bits.position as u64, value_bits, time_ms], output);
    write_unsigned(
        &[last.time_ms, last.interval_ms, last.value_bits, last.leading.into(), last.trailing.into()],
        output,
    );
    begin_string(bytes.len(), output)?;
    output.raw(&bytes)
}

impl Previous {
    /// The first window is empty.
    fn first(time_ms: u64, value_bits: u64) -> Self {
        Self { time_ms, interval_ms: 0, value_bits, leading: 32, trailing: 32 }
    }

    fn width(&self) -> u32 {
        64 - self.leading - self.trailing
    }

    /// `None` if the window is impossible.
    fn read_next(&mut self, bits: &mut BitReader<'_>) -> Option<()> {
        let width = CHANGE_WIDTHS[(1..CHANGE_WIDTHS.len()).take_while(|_| bits.take(1) == 1).count()];
        self.interval_ms = self.interval_ms.wrapping_add(sign_extended(bits.take(width), width));
        self.time_ms = self.time_ms.wrapping_add(self.interval_ms);
        if bits.take(1) == 1 {
            if bits.take(1) == 1 {
                self.leading = bits.take(LEADING_WIDTH) as u32;
                self.trailing = (63 - self.leading).checked_sub(bits.take(WIDTH_WIDTH) as u32)?;
            }
            self.value_bits ^= bits.take(self.width()) << self.trailing;
        }
        Some(())
    }

    fn write_next(&mut self, sample: Sample, bits: &mut BitWriter) {
        let interval_ms = sample.time_ms - self.time_ms;
        let change = interval_ms.wrapping_sub(self.interval_ms);
        let ones = CHANGE_WIDTHS.iter().take_while(|width| sign_extended(change, **width) != change).count();
        bits.put((1 << ones) - 1, (ones + 1).min(CHANGE_WIDTHS.len() - 1) as u32);
        bits.put(change, CHANGE_WIDTHS[ones]);
        let xor = sample.value.to_bits() ^ self.value_bits;
        (self.time_ms, self.interval_ms, self.value_bits) = (sample.time_ms, interval_ms, sample.value.to_bits());
        bits.put(u64::from(xor != 0), 1);
        if xor == 0 {
            return;
        }
        let leading = xor.leading_zeros().min((1 << LEADING_WIDTH) - 1);
        let trailing = xor.trailing_zeros();
        let is_shorter_anew = LEADING_WIDTH + WIDTH_WIDTH + (64 - leading - trailing) <= self.width();
        let has_new_window = leading < self.leading || trailing < self.trailing || is_shorter_anew;
        bits.put(has_new_window.into(), 1);
        if has_new_window {
            self.leading = leading;
            self.trailing = trailing;
            bits.put(leading.into(), LEADING_WIDTH);
            bits.put((self.width() - 1).into(), WIDTH_WIDTH);
        }
        bits.put(xor >> self.trailing, self.width());
    }
}

impl BitReader<'_> {
    /// The bits behind the end are zeros.
    fn take(&mut self, width: u32) -> u64 {
        let rest = self.bytes.get(self.position / 8..).unwrap_or_default();
        let mut wide = [0; 16];
        let len = rest.len().min(wide.len());
        wide[..len].copy_from_slice(&rest[..len]);
        let bits = (u128::from_le_bytes(wide) >> (self.position % 8)) as u64;
        self.position += width as usize;
        lowest(bits, width)
    }
}

impl BitWriter {
    fn put(&mut self, bits: u64, width: u32) {
        let index = self.position / 64;
        let wide = u128::from(lowest(bits, width)) << (self.position % 64);
        self.words.resize(index + 2, 0);
        self.words[index] |= wide as u64;
        self.words[index + 1] = (wide >> 64) as u64;
        self.position += width as usize;
    }
}

fn lowest(bits: u64, width: u32) -> u64 {
    bits & u64::MAX.unbounded_shr(64 - width)
}

/// The lowest `width` bits as a signed number.
fn sign_extended(bits: u64, width: u32) -> u64 {
    bits.unbounded_shl(64 - width).cast_signed().unbounded_shr(64 - width).cast_unsigned()
}
