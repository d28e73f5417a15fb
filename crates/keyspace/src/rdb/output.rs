//! Writes RDB's lengths and strings, as `input.rs` draws them. Strings are written as they are, without compression.

use kvorum_runtime::clock::{ClockOffset, Timestamp};

use crate::rdb::kinds::Version;

/// A streaming output hands its bytes on when it has this many.
const PIECE_BYTES: usize = 256 << 10;

type Sink = Box<dyn FnMut(Vec<u8>) -> Option<()>>;

pub struct Output {
    pub bytes: Vec<u8>,
    /// The oldest version whose readers understand the bytes.
    pub version: Version,
    /// Converts the expiry times of a hash's fields to wall time.
    pub offset: ClockOffset,
    bytes_max: usize,
    sink: Option<Sink>,
}

impl Output {
    pub fn new(bytes_max: usize) -> Self {
        Self { bytes: Vec::new(), version: Version::REDIS_2_6, offset: ClockOffset::NONE, bytes_max, sink: None }
    }

    /// An output without a limit, which hands its bytes to `sink` in pieces. Writing fails once that returns `None`.
    pub(crate) fn streaming(sink: impl FnMut(Vec<u8>) -> Option<()> + 'static) -> Self {
        Self { sink: Some(Box::new(sink)), ..Self::new(usize::MAX) }
    }

    /// Hands the bytes to the sink, if there is one.
    pub(crate) fn flush(&mut self) -> Option<()> {
        self.sink.as_mut().map_or(Some(()), |sink| sink(std::mem::take(&mut self.bytes)))
    }

    /// Writes a type byte, and in a file the key that follows it.
    pub(crate) fn begin_value(&mut self, kind: u8, key: Option<&[u8]>) -> Option<()> {
        self.bytes.push(kind);
        key.map_or(Some(()), |key| self.string(key))
    }

    pub(crate) fn need(&mut self, version: Version) {
        self.version = self.version.max(version);
    }

    /// `None` if `bytes` more would pass the limit.
    pub(crate) fn check_capacity(&self, bytes: usize) -> Option<()> {
        (self.bytes.len().saturating_add(bytes) <= self.bytes_max).then_some(())
    }

    pub(crate) fn length(&mut self, length: u64) {
        match length {
            ..0x40 => self.bytes.push(length as u8),
            0x40..0x4000 => self.bytes.extend((0x4000 | length as u16).to_be_bytes()),
            0x4000..=0xFFFF_FFFF => self.bytes.extend([0x80].into_iter().chain((length as u32).to_be_bytes())),
            _ => self.bytes.extend([0x81].into_iter().chain(length.to_be_bytes())),
        }
    }

    pub(crate) fn count(&mut self, count: usize) {
        self.length(count as u64);
    }

    pub(crate) fn time(&mut self, time: Timestamp) {
        self.bytes.extend(time.as_ms().to_le_bytes());
    }

    /// `None` if the string would pass the limit.
    pub fn string(&mut self, string: &[u8]) -> Option<()> {
        self.check_capacity(string.len())?;
        self.count(string.len());
        self.raw(string)
    }

    /// Writes bytes without a length. The caller has checked the limit.
    pub(crate) fn raw(&mut self, mut bytes: &[u8]) -> Option<()> {
        while self.sink.is_some()
            && let Some(piece) = bytes.split_off(..PIECE_BYTES.saturating_sub(self.bytes.len()))
        {
            self.bytes.extend_from_slice(piece);
            self.flush()?;
        }
        self.bytes.extend_from_slice(bytes);
        Some(())
    }
}
