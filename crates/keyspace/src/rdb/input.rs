//! Reads RDB's lengths and strings, and keeps count of what they expand to.
//!
//! ```text
//! length   00nnnnnn   or   01nnnnnn nnnnnnnn   or   0x80 | u32   or   0x81 | u64                  big-endian
//! string   length | bytes
//!          0xC0 | i8   or   0xC1 | i16   or   0xC2 | i32         the integer in decimal           little-endian
//!          0xC3 | compressed length | length | LZF bytes
//! ```

use std::borrow::Cow;

use kvorum_protocol::{IntegerText, STRING_BYTES_MAX};
use kvorum_runtime::clock::ClockOffset;

use crate::rdb::error::DumpError;
use crate::rdb::lzf;

/// What an element counts for beside its bytes.
const ELEMENT_BYTES: u64 = 16;

#[derive(Debug)]
pub struct Input<'a> {
    rest: &'a [u8],
    /// What decompressed strings and restored elements may still add up to.
    available_bytes: u64,
    /// § Streams are read as release 0.2 reads them, for a RESTORE that was logged below feature level 3.
    pub has_level_2_streams: bool,
    /// Converts the expiry times of a hash's fields from wall time.
    pub offset: ClockOffset,
}

impl<'a> Input<'a> {
    pub fn new(bytes: &'a [u8], expanded_bytes_max: u64) -> Self {
        Self { rest: bytes, available_bytes: expanded_bytes_max, has_level_2_streams: false, offset: ClockOffset::NONE }
    }

    pub fn is_empty(&self) -> bool {
        self.rest.is_empty()
    }

    /// Counts an element or a decompressed string of `bytes` bytes against the limit.
    pub(crate) fn charge(&mut self, bytes: usize) -> Result<(), DumpError> {
        let bytes = Some(bytes as u64).filter(|bytes| *bytes <= STRING_BYTES_MAX).ok_or(DumpError::TooLarge)?;
        self.available_bytes = self.available_bytes.checked_sub(bytes + ELEMENT_BYTES).ok_or(DumpError::TooLarge)?;
        Ok(())
    }

    pub(crate) fn bytes(&mut self, len: u64) -> Result<&'a [u8], DumpError> {
        usize::try_from(len).ok().and_then(|len| self.rest.split_off(..len)).ok_or(DumpError::Format)
    }

    pub(crate) fn array<const N: usize>(&mut self) -> Result<[u8; N], DumpError> {
        self.bytes(N as u64)?.try_into().map_err(|_| DumpError::Format)
    }

    pub fn byte(&mut self) -> Result<u8, DumpError> {
        self.array().map(u8::from_le_bytes)
    }

    /// A little-endian integer of 1 to 8 bytes.
    pub(crate) fn signed(&mut self, width: u8) -> Result<i64, DumpError> {
        let bytes = self.bytes(width.into())?;
        let mut wide = [0; 8];
        wide[8 - bytes.len()..].copy_from_slice(bytes);
        Ok(i64::from_le_bytes(wide) >> (64 - 8 * width))
    }

    pub(crate) fn length(&mut self) -> Result<u64, DumpError> {
        match self.byte()? {
            short @ ..0x40 => Ok(short.into()),
            high @ 0x40..0x80 => Ok(u16::from_be_bytes([high & 0x3F, self.byte()?]).into()),
            0x80 => Ok(u32::from_be_bytes(self.array()?).into()),
            0x81 => self.array().map(u64::from_be_bytes),
            _ => Err(DumpError::Format),
        }
    }

    pub fn string(&mut self) -> Result<Cow<'a, [u8]>, DumpError> {
        if self.rest.first().is_some_and(|first| *first < 0xC0) {
            let len = self.length()?;
            return self.bytes(len).map(Cow::Borrowed);
        }
        match self.byte()? {
            form @ 0xC0..=0xC2 => Ok(IntegerText::new(self.signed(1 << (form - 0xC0))?).as_bytes().to_vec().into()),
            0xC3 => {
                let compressed_len = self.length()?;
                let len = usize::try_from(self.length()?).unwrap_or(usize::MAX);
                let compressed = self.bytes(compressed_len)?;
                self.charge(len)?;
                lzf::decompress(compressed, len).map(Cow::Owned).ok_or(DumpError::Format)
            }
            _ => Err(DumpError::Format),
        }
    }
}

/// Refuses the input unless `condition` holds.
pub fn require(condition: bool) -> Result<(), DumpError> {
    if condition { Ok(()) } else { Err(DumpError::Format) }
}
