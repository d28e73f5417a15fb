//! Steps through the bytes of an RDB file. Values carry no size, so finding a value's end means walking its outline.
//!
//! § Memory is spent only on bytes that have been read, never on a size that the file announces.

use std::io::{ErrorKind, Read};

use super::format::{FileError, VALUE_BYTES_MAX};
use crate::rdb::crc::extend_crc64;
use crate::rdb::input::Input;
use crate::rdb::kinds::{self, Version};

const READ_BYTES_MAX: u64 = 64 << 10;

pub struct Cursor<R> {
    source: R,
    pub offset: u64,
    pub checksum: u64,
    /// False if nobody reads the checksum, which takes most of a walk's time.
    pub(crate) is_summed: bool,
    /// The bytes since the last call of `keep`; after `discard`, only those of the last read.
    pub kept: Vec<u8>,
    /// The size of the kept bytes once their strings are decompressed.
    pub expanded_bytes: u64,
    /// `None` while bytes are discarded.
    expanded_bytes_max: Option<u64>,
}

/// The parts that the outlines of values consist of.
#[derive(Debug, Clone, Copy)]
pub enum Part {
    Text,
    Lengths(u8),
    Raw(u64),
    /// A count, and then these parts that many times.
    Each(&'static [Part]),
}
use Part::{Each, Lengths, Raw, Text};

impl<R: Read> Cursor<R> {
    pub(crate) fn new(source: R) -> Self {
        Self {
            source,
            offset: 0,
            checksum: 0,
            is_summed: true,
            kept: Vec::new(),
            expanded_bytes: 0,
            expanded_bytes_max: None,
        }
    }

    /// Starts to collect the bytes that are read.
    pub(crate) fn keep(&mut self) {
        self.kept.clear();
        self.expanded_bytes = 0;
        self.expanded_bytes_max = Some(VALUE_BYTES_MAX);
    }

    pub(crate) fn discard(&mut self) {
        self.expanded_bytes_max = None;
    }

    pub(crate) fn array<const N: usize>(&mut self) -> Result<[u8; N], FileError> {
        self.advance(N as u64)?;
        Ok(*self.kept.last_chunk().expect("so few bytes are read at once"))
    }

    pub(crate) fn byte(&mut self) -> Result<u8, FileError> {
        self.array().map(u8::from_le_bytes)
    }

    pub(crate) fn length(&mut self) -> Result<u64, FileError> {
        let first = self.byte()?;
        self.length_after(first)
    }

    /// Reads and decompresses a string. Bytes are discarded afterwards.
    pub(crate) fn string(&mut self) -> Result<Vec<u8>, FileError> {
        self.keep();
        self.pass_string()?;
        self.discard();
        let string = Input::new(&self.kept, VALUE_BYTES_MAX).string();
        string.map(|string| string.into_owned()).map_err(|error| FileError::located(&error, self.offset))
    }

    pub(crate) fn pass(&mut self, parts: &[Part]) -> Result<(), FileError> {
        parts.iter().try_for_each(|part| match *part {
            Text => self.pass_string(),
            Lengths(count) => (0..count).try_for_each(|_| self.length().map(drop)),
            Raw(bytes) => self.advance(bytes),
            Each(parts) => (0..self.length()?).try_for_each(|_| self.pass(parts)),
        })
    }

    /// Passes a value of a type that `read_value` reads.
    pub(crate) fn pass_value(&mut self, kind: u8, version: Version) -> Result<(), FileError> {
        match kind {
            kinds::STRING
            | kinds::LIST_ZIPLIST
            | kinds::SET_INTSET
            | kinds::SET_LISTPACK
            | kinds::ZSET_ZIPLIST
            | kinds::ZSET_LISTPACK
            | kinds::HASH_ZIPLIST
            | kinds::HASH_LISTPACK => self.pass(&[Text]),
            kinds::LIST | kinds::SET | kinds::LIST_OF_ZIPLISTS => self.pass(&[Each(&[Text])]),
            kinds::LIST_OF_LISTPACKS => self.pass(&[Each(&[Lengths(1), Text])]),
            kinds::ZSET => self.pass(&[Each(&[Text, Raw(8)])]),
            kinds::ZSET_TEXT_SCORES => (0..self.length()?).try_for_each(|_| {
                self.pass_string()?;
                // The three highest lengths stand for NaN and the infinities.
                let len = self.byte()?;
                self.advance(if len < 253 { len.into() } else { 0 })
            }),
            kinds::HASH => self.pass(&[Each(&[Text, Text])]),
            kinds::HASH_EXPIRING_VALKEY if version == Version::VALKEY_9 => self.pass(&[Each(&[Text, Text, Raw(8)])]),
            kinds::HASH_EXPIRING => self.pass(&[Raw(8), Each(&[Lengths(1), Text, Text])]),
            kinds::HASH_EXPIRING_LISTPACK => self.pass(&[Raw(8), Text]),
            kinds::STREAM
            | kinds::STREAM_COUNTERS
            | kinds::STREAM_ACTIVE_TIMES
            | kinds::STREAM_PRODUCERS
            | kinds::STREAM_RELEASED => self.pass_stream(kind),
            kinds::MODULE => self.length().and_then(|_| self.pass_module_items()),
            _ => Err(FileError::UnknownRecord { kind, offset: self.offset }),
        }
    }

    pub(crate) fn pass_key_metadata(&mut self) -> Result<(), FileError> {
        (0..self.length()?).try_for_each(|_| self.advance(4).and_then(|()| self.pass_module_items()))
    }

    pub(crate) fn pass_module_items(&mut self) -> Result<(), FileError> {
        loop {
            let item = match self.length()? {
                0 => return Ok(()),
                1 | 2 => Lengths(1),
                3 => Raw(4),
                4 => Raw(8),
                5 => Text,
                _ => return Err(self.damaged()),
            };
            self.pass(&[item])?;
        }
    }

    /// Passes an array of Redis 8.8: a count, an optional insert position, and an index and a tagged item per element.
    pub(crate) fn pass_array(&mut self) -> Result<(), FileError> {
        let count = self.length()?;
        let has_position = self.length()? != 0;
        self.pass(&[Lengths(has_position.into())])?;
        (0..count).try_for_each(|_| match (self.length()?, self.length()?) {
            (_, 0 | 3) => self.pass_string(),
            (_, 1 | 2) => self.advance(8),
            (_, _) => Err(self.damaged()),
        })
    }

    /// `read_stream.rs` draws the format.
    fn pass_stream(&mut self, kind: u8) -> Result<(), FileError> {
        const RAW_IDS: Part = Each(&[Raw(16)]);
        let has_counters = kind >= kinds::STREAM_COUNTERS;
        let consumers: &[Part] =
            if kind >= kinds::STREAM_ACTIVE_TIMES { &[Text, Raw(16), RAW_IDS] } else { &[Text, Raw(8), RAW_IDS] };
        self.pass(&[Each(&[Text, Text]), Lengths(if has_counters { 8 } else { 3 })])?;
        for _group in 0..self.length()? {
            self.pass(&[Text, Lengths(2 + u8::from(has_counters)), Each(&[Raw(24), Lengths(1)]), Each(consumers)])?;
            if kind >= kinds::STREAM_RELEASED {
                self.pass(&[RAW_IDS])?;
            }
        }
        if kind >= kinds::STREAM_PRODUCERS {
            self.pass(&[Lengths(2), Each(&[Text, Each(&[Text, Lengths(2)])]), Lengths(2)])?;
        }
        Ok(())
    }

    fn pass_string(&mut self) -> Result<(), FileError> {
        let stored_bytes = match self.byte()? {
            form @ 0xC0..=0xC2 => 1 << (form - 0xC0),
            0xC3 => {
                let compressed_len = self.length()?;
                let len = self.length()?;
                self.charge(len.saturating_sub(compressed_len))?;
                compressed_len
            }
            first => self.length_after(first)?,
        };
        self.advance(stored_bytes)
    }

    fn length_after(&mut self, first: u8) -> Result<u64, FileError> {
        match first {
            ..0x40 => Ok(first.into()),
            0x40..0x80 => Ok(u16::from_be_bytes([first & 0x3F, self.byte()?]).into()),
            0x80 => Ok(u32::from_be_bytes(self.array()?).into()),
            0x81 => self.array().map(u64::from_be_bytes),
            _ => Err(self.damaged()),
        }
    }

    fn advance(&mut self, mut bytes: u64) -> Result<(), FileError> {
        self.charge(bytes)?;
        while bytes > 0 {
            let start = if self.expanded_bytes_max.is_some() { self.kept.len() } else { 0 };
            let step = bytes.min(READ_BYTES_MAX);
            self.kept.resize(start + step as usize, 0);
            self.source.read_exact(&mut self.kept[start..]).map_err(|error| match error.kind() {
                ErrorKind::UnexpectedEof => FileError::Truncated { offset: self.offset },
                _ => FileError::Io(error),
            })?;
            if self.is_summed {
                self.checksum = extend_crc64(self.checksum, &self.kept[start..]);
            }
            self.offset += step;
            bytes -= step;
        }
        Ok(())
    }

    fn charge(&mut self, bytes: u64) -> Result<(), FileError> {
        self.expanded_bytes = self.expanded_bytes.saturating_add(bytes);
        if self.expanded_bytes_max.is_some_and(|max| self.expanded_bytes > max) {
            return Err(FileError::TooLarge { offset: self.offset });
        }
        Ok(())
    }

    pub(crate) fn damaged(&self) -> FileError {
        FileError::Damaged { offset: self.offset }
    }
}
