//! Looking through a range of bits: BITCOUNT and BITPOS.

use std::ops::Range;

use fearless_simd::{Level, dispatch};
use kvorum_keyspace::SharedValue;
use kvorum_protocol::Reply;

use crate::errors::WireError;
use crate::parse::{Argv, Keyword, integer_argument};
use crate::spec::{Db, commands};

commands! { [Bitmap]
    "bitcount" -2 [Readonly] key(1, Read) long_read(bitcount);
    "bitpos"   -3 [Readonly] key(1, Read) long_read(bitpos);
}

/// An inclusive range as a client gives it: a negative bound counts from the string's end.
#[derive(Debug, Clone, Copy)]
struct Bounds {
    start: i64,
    end: i64,
    /// 8 for bounds in bytes, 1 for bounds in bits.
    unit_bits: i64,
}

fn bitcount(mut args: Argv<'_>, db: &mut Db<'_>, reply: &mut Reply) -> Result<(), WireError> {
    let key = args.word()?;
    let bounds = match args.len() {
        0 => Bounds { start: 0, end: -1, unit_bits: 8 },
        2 | 3 => Bounds { start: args.integer()?, end: args.integer()?, unit_bits: unit_bits(args.keyword())? },
        _ => return Err(WireError::Syntax),
    };
    // Clamping could turn a reversed range of negative bounds into the first unit.
    let is_reversed = bounds.end < bounds.start && bounds.start < 0;
    let Some(string) = db.string(key)?.filter(|_| !is_reversed) else {
        reply.integer(0);
        return Ok(());
    };
    let bits = bounds.bits(string.len());
    let string = string.into_shared();
    db.compute(bytes_of(&bits).len(), reply, move |reply| reply.integer(count_ones(&string, &bits) as i64));
    Ok(())
}

fn bitpos(mut args: Argv<'_>, db: &mut Db<'_>, reply: &mut Reply) -> Result<(), WireError> {
    let key = args.word()?;
    let wanted @ (0 | 1) = args.integer()? else { return Err(WireError::BitArgument) };
    if args.len() > 3 {
        return Err(WireError::Syntax);
    }
    let start = args.next().map_or(Ok(0), integer_argument)?;
    let end = args.next();
    let unit_bits = unit_bits(args.keyword())?;
    let bounds = Bounds { start, end: end.map_or(Ok(-1), integer_argument)?, unit_bits };
    let Some(string) = db.string(key)? else {
        reply.integer(if wanted == 1 { -1 } else { 0 });
        return Ok(());
    };
    let bits = bounds.bits(string.len());
    let string = string.into_shared();
    // Without an end, the zeros behind the string belong to the range.
    let behind = (wanted == 0 && end.is_none() && !bits.is_empty()).then_some(bits.end);
    let unwanted_byte = if wanted == 1 { 0x00 } else { 0xFF };
    db.compute(bytes_of(&bits).len(), reply, move |reply| {
        reply.integer(first_other_bit(&string, &bits, unwanted_byte).or(behind).map_or(-1, |at| at as i64));
    });
    Ok(())
}

fn unit_bits(keyword: Option<Keyword>) -> Result<i64, WireError> {
    match keyword.as_ref().map(Keyword::as_bytes) {
        None | Some(b"byte") => Ok(8),
        Some(b"bit") => Ok(1),
        Some(_) => Err(WireError::Syntax),
    }
}

impl Bounds {
    /// The bits within the bounds, in a string of `string_bytes` bytes.
    fn bits(self, string_bytes: usize) -> Range<u64> {
        let length = string_bytes as i64 * 8 / self.unit_bits;
        let absolute = |bound: i64| if bound < 0 { (length + bound).max(0) } else { bound };
        let start = absolute(self.start);
        let end = absolute(self.end).min(length - 1);
        if start > end { 0..0 } else { (start * self.unit_bits) as u64..((end + 1) * self.unit_bits) as u64 }
    }
}

/// The bytes that hold any of these bits.
fn bytes_of(bits: &Range<u64>) -> Range<usize> {
    (bits.start / 8) as usize..bits.end.div_ceil(8) as usize
}

/// Which bits of the byte at `index` are among `bits`.
fn mask(bits: &Range<u64>, index: usize) -> u8 {
    let from = |bit: u64| (0xFFu16 >> bit.saturating_sub(index as u64 * 8).min(8)) as u8;
    from(bits.start) & !from(bits.end)
}

fn count_ones(string: &SharedValue, bits: &Range<u64>) -> u64 {
    let level = Level::new();
    let mut count = 0;
    let mut at = bytes_of(bits).start;
    for slice in string.slices(bytes_of(bits)) {
        let masked = |index: usize| (slice[index] & mask(bits, at + index)).count_ones();
        // Only a slice's first and last byte can lie partly outside the range.
        count += u64::from(match slice {
            [] => 0,
            [_] => masked(0),
            [_, inner @ .., _] => masked(0) + dispatch!(level, _simd => ones_in(inner)) + masked(slice.len() - 1),
        });
        at += slice.len();
    }
    count
}

/// Inlined into `dispatch!`, which enables the processor's vector instructions.
#[inline(always)]
fn ones_in(bytes: &[u8]) -> u32 {
    let (words, rest) = bytes.as_chunks();
    let mut count = 0;
    for word in words {
        count += u64::from(u64::from_ne_bytes(*word).count_ones());
    }
    count as u32 + rest.iter().map(|byte| byte.count_ones()).sum::<u32>()
}

/// The first of `bits` that differs from the bits of `filler`, which is 0x00 or 0xFF.
fn first_other_bit(string: &SharedValue, bits: &Range<u64>, filler: u8) -> Option<u64> {
    let mut at = bytes_of(bits).start;
    for slice in string.slices(bytes_of(bits)) {
        let skipped = 16 * slice.as_chunks::<16>().0.iter().take_while(|chunk| **chunk == [filler; 16]).count();
        for (index, byte) in (at + skipped..).zip(&slice[skipped..]).filter(|(_, byte)| **byte != filler) {
            let others = (byte ^ filler) & mask(bits, index);
            if others != 0 {
                return Some(index as u64 * 8 + u64::from(others.leading_zeros()));
            }
        }
        at += slice.len();
    }
    None
}
