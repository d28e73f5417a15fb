//! Reads Redis's commands in *units*: one command, or all those between MULTI and EXEC. Hot path.
//!
//! Unlike a client's requests they are always arrays, and any deviation is damage. Between two commands there may be an
//! empty line, which keeps a link alive, or a line that starts with `#`, which annotates an append-only file.
//!
//! § Memory is spent only on bytes that have been read, never on an announced size.

use std::io::{BufRead, Read};

use kvorum_protocol::{ArgRange, Args, Requests, STRING_BYTES_MAX, parse_integer};

use super::error::ReplayError;

/// As it is sent. A unit becomes one entry, which must fit one message to a follower.
const UNIT_BYTES_MAX: u64 = 528 << 20;
const LINE_BYTES_MAX: u64 = 1024;
const KEPT_BYTES_MAX: usize = 1 << 20;

pub struct CommandReader<R> {
    pub source: R,
    /// The bytes up to the end of the last whole unit.
    pub offset: u64,
    unit_bytes: u64,
    line: Vec<u8>,
    words: Vec<u8>,
    commands: Requests,
}

impl<R: BufRead> CommandReader<R> {
    pub fn new(source: R) -> Self {
        Self { source, offset: 0, unit_bytes: 0, line: Vec::new(), words: Vec::new(), commands: Requests::default() }
    }

    /// Reads the next unit. False if the source has ended between two units.
    pub fn advance(&mut self) -> Result<bool, ReplayError> {
        self.words.clear();
        self.words.shrink_to(KEPT_BYTES_MAX);
        self.commands.clear();
        if self.source.fill_buf()?.is_empty() {
            return Ok(false);
        }
        self.read_command()?;
        if self.ends_with(b"multi") {
            while !self.ends_with(b"exec") {
                self.read_command()?;
            }
        }
        self.offset += std::mem::take(&mut self.unit_bytes);
        Ok(true)
    }

    /// The commands of the unit, without MULTI and EXEC.
    pub fn unit(&self) -> impl ExactSizeIterator<Item = Args<'_>> {
        let count = self.commands.len();
        (if count > 1 { 1..count - 1 } else { 0..count }).map(|index| self.commands.get(index, &self.words))
    }

    fn ends_with(&self, name: &[u8]) -> bool {
        let last = self.commands.len().checked_sub(1);
        last.is_some_and(|last| self.commands.get(last, &self.words)[0].eq_ignore_ascii_case(name))
    }

    fn read_command(&mut self) -> Result<(), ReplayError> {
        self.read_line(b"*#\n")?;
        if self.line[0] != b'*' {
            return Ok(());
        }
        for _ in 0..self.number(1..=UNIT_BYTES_MAX)? {
            self.read_line(b"$")?;
            self.read_word(self.number(0..=STRING_BYTES_MAX)? as usize)?;
        }
        self.commands.finish(self.words.len());
        Ok(())
    }

    fn read_word(&mut self, length: usize) -> Result<(), ReplayError> {
        self.charge(length + 2)?;
        let start = self.words.len();
        let end = self.words.len() + length;
        while self.words.len() < end + 2 {
            let buffered = self.source.fill_buf()?;
            let count = buffered.len().min(end + 2 - self.words.len());
            if count == 0 {
                return Err(ReplayError::CutOff);
            }
            self.words.extend_from_slice(&buffered[..count]);
            self.source.consume(count);
        }
        self.commands.push_word(ArgRange { start: start as u32, end: end as u32 });
        if self.words.ends_with(b"\r\n") { Ok(()) } else { Err(self.damaged()) }
    }

    /// Reads a line that starts with one of these bytes.
    fn read_line(&mut self, starts: &[u8]) -> Result<(), ReplayError> {
        self.line.clear();
        let count = self.source.by_ref().take(LINE_BYTES_MAX).read_until(b'\n', &mut self.line)?;
        if count as u64 == LINE_BYTES_MAX || self.line.first().is_some_and(|first| !starts.contains(first)) {
            return Err(self.damaged());
        }
        if self.line.ends_with(b"\n") { self.charge(count) } else { Err(ReplayError::CutOff) }
    }

    fn number(&self, allowed: std::ops::RangeInclusive<u64>) -> Result<u64, ReplayError> {
        let number = self.line[1..].strip_suffix(b"\r\n").and_then(parse_integer).map(i64::cast_unsigned);
        number.filter(|number| allowed.contains(number)).ok_or_else(|| self.damaged())
    }

    fn charge(&mut self, bytes: usize) -> Result<(), ReplayError> {
        self.unit_bytes += bytes as u64;
        if self.unit_bytes <= UNIT_BYTES_MAX { Ok(()) } else { Err(ReplayError::TooLarge) }
    }

    fn damaged(&self) -> ReplayError {
        ReplayError::Damaged { offset: self.offset }
    }
}
