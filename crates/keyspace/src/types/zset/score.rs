//! A score as 2 to 10 bytes that sort as the number does. No score's bytes begin with another's, so a member can follow
//! them without a length. Hot path.
//!
//! ```text
//! 1 | class, 7 bits      the first byte
//! 7 bits | more, 1 bit   one or more bytes: the payload from its highest bit down, without trailing zeros
//! ```
//! | class | magnitude | payload |
//! |---|---|---|
//! | 0 | below 2^-62, and zero | the double's exponent and fraction |
//! | 1 to 126 | from 2^(class - 63) to twice that | the double's fraction |
//! | 127 | from 2^64, and infinity | the double's exponent and fraction |
//!
//! A negative score is its magnitude with all bits inverted. Integers up to 255 take 2 bytes, and Unix times 6.
//! § -0 is stored as 0, because members with either score must be ordered by their names alone.

const BYTES_MAX: usize = 10;
const FRACTION_BITS: u32 = 52;
/// The biased exponent of a class is the class plus this.
const EXPONENT_OFFSET: u64 = 1023 - 63;
const CLASS_MAX: u8 = 127;

#[derive(Debug, Clone, Copy)]
pub struct ScoreBytes {
    bytes: [u8; BYTES_MAX],
    len: usize,
}

impl ScoreBytes {
    pub fn new(score: f64) -> Self {
        let magnitude = score.abs().to_bits();
        let class = (magnitude >> FRACTION_BITS).saturating_sub(EXPONENT_OFFSET).min(CLASS_MAX.into()) as u8;
        let mut payload =
            if matches!(class, 0 | CLASS_MAX) { magnitude << 1 } else { magnitude << (64 - FRACTION_BITS) };
        let inversion = if score < 0.0 { 0xFF } else { 0 };
        let mut encoded = Self { bytes: [(0x80 | class) ^ inversion; BYTES_MAX], len: 1 };
        loop {
            let bits = (payload >> 56) as u8 & 0xFE;
            payload <<= 7;
            encoded.bytes[encoded.len] = (bits | u8::from(payload != 0)) ^ inversion;
            encoded.len += 1;
            if payload == 0 {
                return encoded;
            }
        }
    }

    pub fn as_bytes(&self) -> &[u8] {
        &self.bytes[..self.len]
    }
}

/// What follows the score at the start of `element`, and the score.
pub fn split(element: &[u8]) -> (&[u8], f64) {
    let Some((&first, mut rest)) = element.split_first() else { return (element, 0.0) };
    let inversion = if first < 0x80 { 0xFF } else { 0 };
    let mut payload = 0;
    for (index, byte) in rest.iter().take(BYTES_MAX - 1).map(|byte| byte ^ inversion).enumerate() {
        payload |= u64::from(byte & 0xFE) << (56 - 7 * index);
        rest = &rest[1..];
        if byte & 1 == 0 {
            break;
        }
    }
    let magnitude = f64::from_bits(match (first ^ inversion) & CLASS_MAX {
        0 | CLASS_MAX => payload >> 1,
        class => (u64::from(class) + EXPONENT_OFFSET) << FRACTION_BITS | payload >> (64 - FRACTION_BITS),
    });
    (rest, if inversion == 0 { magnitude } else { -magnitude })
}
