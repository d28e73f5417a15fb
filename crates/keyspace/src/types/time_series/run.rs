//! A run: up to a few hundred consecutive samples, compressed into one element. Hot path.
//!
//! ```text
//! first time u64, big-endian | last time u64 | last step u64 | last value f64 | last coded value f64 |
//! count u16 | bits u16 | scale u8 | codes                                       little-endian, lowest bit first
//! ```
//! Each sample but the first adds two codes: the value of the sample before it, and then its own time. The last value
//! is therefore only in the head, where it can be replaced without decoding anything.
//!
//! ```text
//! value   0                                  the same as before; at first that is 0
//!         10 number                          a decimal of the current scale: the change in units of 10^-scale
//!         110 scale:3 number                 the same, with a new scale
//!         111 shift:6 length-1:6 bits        the bits that differ from the previous value's
//! time    0 | 1 number                       the change of the step between two times
//! number  0 n:4 | 10 n:8 | 110 n:14 | 1110 n:20 | 11110 n:32 | 11111 n:64      zigzag-coded
//! ```
//! Measurements mostly have a few decimal places, whose binary forms share few bits. Coding them as integers takes a
//! third of the space that their bits would.

use bytes::{Buf, BufMut};

/// Times are sent as signed integers.
pub const TIME_MS_MAX: u64 = i64::MAX as u64;
/// The longest codes of one sample.
pub const SAMPLE_BYTES_MAX: usize = 20;
/// Changing a sample decodes its whole run, so this bounds the work of that.
pub(super) const RUN_SAMPLES_MAX: usize = 512;
/// Eight runs fill a leaf.
const RUN_BYTES_MAX: usize = 504;
const HEAD_BYTES: usize = 45;
/// Bits are read and written through a window of this size.
const WINDOW_BYTES: usize = size_of::<u128>();
const NUMBER_BITS: [u32; 6] = [4, 8, 14, 20, 32, 64];
const SCALE_FACTORS: [f64; 8] = [1.0, 1e1, 1e2, 1e3, 1e4, 1e5, 1e6, 1e7];

#[derive(Debug, Clone, Copy, PartialEq)]
pub struct Sample {
    pub time_ms: u64,
    pub value: f64,
}

/// All that is needed to append to a run, or to skip it.
#[derive(Debug, Clone, Copy)]
pub struct Head {
    pub first_ms: u64,
    pub last: Sample,
    pub count: u16,
    bit_count: u16,
    coder: Coder,
}

/// What the next codes are relative to.
#[derive(Debug, Clone, Copy, Default)]
struct Coder {
    step_ms: u64,
    value: f64,
    scale: u8,
}

/// A run that is being changed.
pub(super) struct Run {
    head: Head,
    /// The element. Its head is written by [`Self::element`], and all bits behind the codes are zero.
    bytes: [u8; RUN_BYTES_MAX + WINDOW_BYTES],
}

struct BitReader<'a> {
    codes: &'a [u8],
    position: usize,
}

/// § The sign and payload of a computed NaN depend on the processor, so one fixed NaN is stored for all of them.
pub(super) fn stored_bits(value: f64) -> u64 {
    if value.is_nan() { 0x7FF8 << 48 } else { value.to_bits() }
}

impl Head {
    #[inline]
    pub(super) fn of(mut element: &[u8]) -> Self {
        let first_ms = element.get_u64();
        let time_ms = element.get_u64_le();
        let step_ms = element.get_u64_le();
        let last = Sample { time_ms, value: element.get_f64_le() };
        let value = element.get_f64_le();
        let count = element.get_u16_le();
        let bit_count = element.get_u16_le();
        Self { first_ms, last, count, bit_count, coder: Coder { step_ms, value, scale: element.get_u8() } }
    }

    /// Whether one more sample might not fit.
    pub(super) fn is_full(&self) -> bool {
        usize::from(self.count) == RUN_SAMPLES_MAX || self.element_bytes() + SAMPLE_BYTES_MAX > RUN_BYTES_MAX
    }

    pub fn element_bytes(&self) -> usize {
        HEAD_BYTES + usize::from(self.bit_count).div_ceil(8)
    }
}

impl Run {
    pub(super) fn new(first: Sample) -> Self {
        let head = Head { first_ms: first.time_ms, last: first, count: 1, bit_count: 0, coder: Coder::default() };
        Self { head, bytes: [0; _] }
    }

    pub(super) fn of(element: &[u8]) -> Self {
        let mut run = Self { head: Head::of(element), bytes: [0; _] };
        run.bytes[..element.len()].copy_from_slice(element);
        run
    }

    /// `None` if there are no samples, or too many.
    pub(super) fn of_samples(samples: &[Sample]) -> Option<Self> {
        let (first, others) = samples.split_first()?;
        let mut run = Self::new(*first);
        others.iter().all(|sample| run.push(*sample)).then_some(run)
    }

    /// False if the run is full. The sample must be later than the last.
    pub(super) fn push(&mut self, sample: Sample) -> bool {
        assert!(sample.time_ms > self.head.last.time_ms, "samples are appended in order");
        if self.head.is_full() {
            return false;
        }
        self.put_value(f64::from_bits(stored_bits(self.head.last.value)));
        let step_ms = sample.time_ms - self.head.last.time_ms;
        let change = step_ms.wrapping_sub(std::mem::replace(&mut self.head.coder.step_ms, step_ms));
        self.put(u64::from(change != 0), 1);
        if change != 0 {
            self.put_number(change.cast_signed());
        }
        self.head.last = sample;
        self.head.count += 1;
        true
    }

    pub(super) fn set_last_value(&mut self, value: f64) {
        self.head.last.value = value;
    }

    pub(super) fn element(&mut self) -> &[u8] {
        let Head { first_ms, last, count, bit_count, coder } = self.head;
        let mut head = &mut self.bytes[..];
        head.put_u64(first_ms);
        for field in [last.time_ms, coder.step_ms, stored_bits(last.value), coder.value.to_bits()] {
            head.put_u64_le(field);
        }
        head.put_u16_le(count);
        head.put_u16_le(bit_count);
        head.put_u8(coder.scale);
        &self.bytes[..self.head.element_bytes()]
    }

    fn put_value(&mut self, value: f64) {
        let Coder { value: previous, scale: old_scale, .. } = self.head.coder;
        self.head.coder.value = value;
        let differing = value.to_bits() ^ previous.to_bits();
        if differing == 0 {
            return self.put(0, 1);
        }
        let is_exact = |scale: &u8| from_units(to_units(value, *scale), *scale).to_bits() == value.to_bits();
        let Some(scale) = std::iter::once(old_scale).chain(0..SCALE_FACTORS.len() as u8).find(is_exact) else {
            let shift = differing.trailing_zeros();
            let length = u64::BITS - differing.leading_zeros() - shift;
            self.put(u64::from(0b111 | shift << 3 | (length - 1) << 9), 15);
            return self.put(differing >> shift, length);
        };
        if scale == old_scale {
            self.put(0b01, 2);
        } else {
            self.put(0b011 | u64::from(scale) << 3, 6);
        }
        self.head.coder.scale = scale;
        self.put_number(to_units(value, scale).wrapping_sub(to_units(previous, scale)));
    }

    fn put_number(&mut self, number: i64) {
        let zigzag = (number << 1 ^ number >> 63).cast_unsigned();
        let class = NUMBER_BITS.partition_point(|bits| *bits < u64::BITS - zigzag.leading_zeros());
        self.put((1 << class) - 1, (class + 1).min(NUMBER_BITS.len() - 1) as u32);
        self.put(zigzag, NUMBER_BITS[class]);
    }

    #[inline]
    fn put(&mut self, bits: u64, count: u32) {
        let position = usize::from(self.head.bit_count);
        let window = self.bytes[HEAD_BYTES + position / 8..].first_chunk_mut().expect("the buffer has room to spare");
        *window = (u128::from(window[0]) | u128::from(bits) << (position % 8)).to_le_bytes();
        self.head.bit_count += count as u16;
    }
}

/// The samples of a run, oldest first.
pub(super) fn decode(element: &[u8]) -> Vec<Sample> {
    let head = Head::of(element);
    let mut reader = BitReader { codes: &element[HEAD_BYTES..], position: 0 };
    let mut samples = Vec::with_capacity(usize::from(head.count) + 1);
    let mut coder = Coder::default();
    let mut time_ms = head.first_ms;
    for _ in 1..head.count {
        match reader.ones(3) {
            0 => (),
            3 => {
                let shift = reader.take(6);
                let length = reader.take(6) + 1;
                coder.value = f64::from_bits(coder.value.to_bits() ^ reader.take(length as u32) << shift);
            }
            ones => {
                coder.scale = if ones == 2 { reader.take(3) as u8 } else { coder.scale };
                coder.value = from_units(to_units(coder.value, coder.scale).wrapping_add(reader.number()), coder.scale);
            }
        }
        samples.push(Sample { time_ms, value: coder.value });
        if reader.take(1) == 1 {
            coder.step_ms = coder.step_ms.wrapping_add_signed(reader.number());
        }
        time_ms += coder.step_ms;
    }
    samples.push(head.last);
    samples
}

impl BitReader<'_> {
    /// The next 64 bits, with zeros behind the end.
    #[inline]
    fn peek(&self) -> u64 {
        let rest = &self.codes[self.position / 8..];
        let window = rest.first_chunk().copied().unwrap_or_else(|| {
            let mut padded = [0; WINDOW_BYTES];
            padded[..rest.len()].copy_from_slice(rest);
            padded
        });
        (u128::from_le_bytes(window) >> (self.position % 8)) as u64
    }

    /// `count` is 1 to 64.
    #[inline]
    fn take(&mut self, count: u32) -> u64 {
        let bits = self.peek() & u64::MAX >> (u64::BITS - count);
        self.position += count as usize;
        bits
    }

    /// Counts ones up to a zero, which is skipped, or up to `max` of them.
    #[inline]
    fn ones(&mut self, max: usize) -> usize {
        let count = max.min(self.peek().trailing_ones() as usize);
        self.position += max.min(count + 1);
        count
    }

    #[inline]
    fn number(&mut self) -> i64 {
        let class = self.ones(NUMBER_BITS.len() - 1);
        let zigzag = self.take(NUMBER_BITS[class]);
        (zigzag >> 1).cast_signed() ^ -(zigzag & 1).cast_signed()
    }
}

/// The nearest multiple of 10^-scale. The cast saturates, and turns NaN into 0.
#[inline]
fn to_units(value: f64, scale: u8) -> i64 {
    (value * SCALE_FACTORS[usize::from(scale)] + 0.5_f64.copysign(value)) as i64
}

#[inline]
fn from_units(units: i64, scale: u8) -> f64 {
    units as f64 / SCALE_FACTORS[usize::from(scale)]
}
