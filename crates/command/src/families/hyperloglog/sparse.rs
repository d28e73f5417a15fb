//! The sparse encoding: runs of registers with equal values. Hot path.
//!
//! ```text
//! 00nnnnnn             n + 1 registers that are 0
//! 01nnnnnn nnnnnnnn    the same, with 14 bits for n
//! 1vvvvvnn             n + 1 registers that are v + 1
//! ```
//! The runs cover all registers exactly.

use smallvec::SmallVec;

use crate::errors::HyperLogLogError;
use crate::families::hyperloglog::registers::{Observation, REGISTER_COUNT, Registers};

/// No valid body is longer: two bytes for each register.
pub const BODY_BYTES_MAX: usize = 2 * REGISTER_COUNT;
pub const EMPTY_BODY: [u8; 2] = [0x7F, 0xFF];
/// A higher value needs the dense encoding.
pub const VALUE_MAX: u8 = 32;

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Run {
    pub value: u8,
    pub len: usize,
}

/// The runs of a body, each with the number of its bytes. A run that is cut short comes out longer than any sketch.
pub fn runs(mut body: &[u8]) -> impl Iterator<Item = (Run, usize)> {
    std::iter::from_fn(move || {
        let (value, len, bytes) = match *body {
            [] => return None,
            [code @ 0x80..=0xFF, ..] => ((code >> 2 & 31) + 1, usize::from(code & 3), 1),
            [code @ 0..0x40, ..] => (0, usize::from(code), 1),
            [high, low, ..] => (0, usize::from(u16::from_be_bytes([high & 63, low])), 2),
            [_] => (0, REGISTER_COUNT, 1),
        };
        body = &body[bytes..];
        Some((Run { value, len: len + 1 }, bytes))
    })
}

/// Shows `visit` each run and the index of its first register. Fails unless the runs cover all registers exactly.
pub fn for_each_run(body: &[u8], mut visit: impl FnMut(usize, Run)) -> Result<(), HyperLogLogError> {
    let mut index = 0;
    for (run, _) in runs(body) {
        if index + run.len > REGISTER_COUNT {
            return Err(HyperLogLogError::Damaged);
        }
        visit(index, run);
        index += run.len;
    }
    if index == REGISTER_COUNT { Ok(()) } else { Err(HyperLogLogError::Damaged) }
}

/// No register may be above [`VALUE_MAX`].
pub fn encode(registers: &Registers, out: &mut Vec<u8>) {
    for equal in registers.0.chunk_by(u8::eq) {
        Run { value: equal[0], len: equal.len() }.encode(out);
    }
}

/// Raises one register of the body that starts at `sketch[start]`, and says whether the register has changed. The value
/// must not be above [`VALUE_MAX`].
pub fn raise(sketch: &mut Vec<u8>, start: usize, seen: Observation) -> Result<bool, HyperLogLogError> {
    let mut rest = runs(&sketch[start..]);
    let mut offset = start;
    let mut skipped = seen.index;
    let mut before = None;
    let (old, old_bytes) = loop {
        let (run, bytes) = rest.next().filter(|(run, _)| run.len <= REGISTER_COUNT).ok_or(HyperLogLogError::Damaged)?;
        if skipped < run.len {
            break (run, bytes);
        }
        offset += bytes;
        skipped -= run.len;
        before = Some((run, bytes));
    };
    if old.value >= seen.value {
        return Ok(false);
    }
    // The run is cut in three, and a neighbour with the new value is joined with the middle part.
    let mut replaced = offset..offset + old_bytes;
    let mut raised = Run { value: seen.value, len: 1 };
    let lower = Run { len: skipped, ..old };
    let upper = Run { len: old.len - skipped - 1, ..old };
    if let Some((run, bytes)) = before.filter(|(run, _)| lower.len == 0 && run.value == seen.value) {
        replaced.start -= bytes;
        raised.len += run.len;
    }
    if let Some((run, bytes)) = rest.next().filter(|(run, _)| upper.len == 0 && run.value == seen.value) {
        replaced.end += bytes;
        raised.len += run.len;
    }
    drop(rest);
    let mut codes = SmallVec::<u8, 8>::new();
    [lower, raised, upper].into_iter().for_each(|run| run.encode(&mut codes));
    sketch.splice(replaced, codes);
    Ok(true)
}

impl Run {
    fn encode(self, out: &mut impl Extend<u8>) {
        match self {
            Self { len: 0, .. } => (),
            Self { value: 0, len: len @ ..=64 } => out.extend([len as u8 - 1]),
            Self { value: 0, len } => out.extend((0x4000 | (len as u16 - 1)).to_be_bytes()),
            Self { value, len } => {
                let lens = (0..len).step_by(4).map(|done| (len - done).min(4) as u8);
                out.extend(lens.map(|len| 0x80 | (value - 1) << 2 | (len - 1)));
            }
        }
    }
}
