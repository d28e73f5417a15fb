//! Reading the bytes of a snapshot's piece or a move's page. Damaged bytes give errors, never panics.

use kvorum_protocol::slot::KeySlot;

use crate::shape::Shape;

#[derive(Debug, Clone, Copy, PartialEq, Eq, thiserror::Error)]
pub enum ImportError {
    #[error("a bucket's piece is cut short")]
    Truncated,
    #[error("a bucket's piece goes on for {0} bytes after its last record")]
    Trailing(usize),
    #[error("there is no key slot {0}")]
    KeySlot(u16),
    #[error("there is no slot state {0}")]
    State(u8),
    #[error("a record has unknown flags {0}")]
    Flags(u8),
    #[error("a key of another key slot than {0}")]
    WrongKeySlot(KeySlot),
    #[error("a key of key slot {0}, which is in another slot")]
    WrongSlot(KeySlot),
}

/// The bytes that are left. Integers are little-endian.
pub struct Cursor<'a>(pub &'a [u8]);

impl<'a> Cursor<'a> {
    pub fn take(&mut self, length: usize) -> Result<&'a [u8], ImportError> {
        self.0.split_off(..length).ok_or(ImportError::Truncated)
    }

    pub fn array<const N: usize>(&mut self) -> Result<[u8; N], ImportError> {
        let (taken, rest) = self.0.split_first_chunk().ok_or(ImportError::Truncated)?;
        self.0 = rest;
        Ok(*taken)
    }

    /// A record's flags, and the shape that they begin.
    pub fn flags(&mut self) -> Result<(u8, Shape), ImportError> {
        let [flags] = self.array()?;
        let shape = Shape::of_stored(flags, || self.array().map(u8::from_le_bytes))?;
        Ok((flags, shape.ok_or(ImportError::Flags(flags))?))
    }

    pub fn u32(&mut self) -> Result<u32, ImportError> {
        self.array().map(u32::from_le_bytes)
    }

    pub fn u64(&mut self) -> Result<u64, ImportError> {
        self.array().map(u64::from_le_bytes)
    }

    /// Bytes behind their length as a u32.
    pub fn counted(&mut self) -> Result<&'a [u8], ImportError> {
        let length = self.u32()?;
        self.take(length as usize)
    }
}
