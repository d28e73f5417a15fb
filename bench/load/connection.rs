//! One client connection: requests out, the kinds of the replies in. It never blocks.

use std::collections::VecDeque;
use std::io::{self, ErrorKind, Read, Write};
use std::net::TcpStream;

#[derive(Clone, Copy, PartialEq, Debug)]
pub enum Command {
    Set,
    /// A GET, with its key's number.
    Get(u32),
    Mget,
    /// The command of `--after-pipeline`.
    Other,
}

#[derive(Clone, PartialEq, Debug)]
pub enum Outcome {
    Done,
    /// A GET found no value.
    Missing,
    Moved,
    Failed(String),
}

/// A request that has no reply yet: what it was, and from when its latency counts, in nanoseconds of the run.
pub struct Waiting {
    pub command: Command,
    pub since: u64,
}

pub struct Connection {
    pub stream: TcpStream,
    /// Index of the node that it goes to.
    pub node: usize,
    pub waiting: VecDeque<Waiting>,
    /// The numbers of the keys that GETs have missed, and that `--fill-misses` has yet to set.
    pub missed: VecDeque<u32>,
    pub out: Vec<u8>,
    written: usize,
    replies: ReplyScanner,
}

impl Connection {
    pub fn open(address: &str, node: usize) -> io::Result<Connection> {
        let stream = TcpStream::connect(address)?;
        stream.set_nodelay(true)?;
        stream.set_nonblocking(true)?;
        let replies = ReplyScanner::default();
        Ok(Connection {
            stream,
            node,
            waiting: VecDeque::new(),
            missed: VecDeque::new(),
            out: Vec::new(),
            written: 0,
            replies,
        })
    }

    /// The nulls within arrays so far, which are the keys that MGETs have missed.
    pub fn null_element_count(&self) -> u64 {
        self.replies.null_element_count
    }

    /// Writes what the socket takes. True if nothing is left.
    pub fn flush(&mut self) -> io::Result<bool> {
        while self.written < self.out.len() {
            match self.stream.write(&self.out[self.written..]) {
                Ok(count) => self.written += count,
                Err(error) if error.kind() == ErrorKind::WouldBlock => return Ok(false),
                Err(error) => return Err(error),
            }
        }
        self.out.clear();
        self.written = 0;
        Ok(true)
    }

    /// Reads once, and tells each request that is now answered, with its outcome.
    pub fn receive(&mut self, buffer: &mut [u8], mut each: impl FnMut(Waiting, Outcome)) -> io::Result<()> {
        let count = match self.stream.read(buffer) {
            Ok(0) => return Err(io::Error::new(ErrorKind::UnexpectedEof, "a node closed a connection")),
            Ok(count) => count,
            Err(error) if error.kind() == ErrorKind::WouldBlock => return Ok(()),
            Err(error) => return Err(error),
        };
        let waiting = &mut self.waiting;
        self.replies.scan(&buffer[..count], |outcome| match waiting.pop_front() {
            Some(request) => {
                each(request, outcome);
                Ok(())
            }
            None => Err(io::Error::other("a reply to no request")),
        })
    }
}

/// Finds the ends of replies, wherever reads cut them; values are skipped, not kept.
#[derive(Default)]
pub struct ReplyScanner {
    /// The beginning of a line whose end has not arrived.
    line: Vec<u8>,
    /// Bytes of a value, and the line end after it, that have not arrived.
    value_rest: usize,
    /// Elements of an array, nested ones included, that have not ended.
    elements_rest: usize,
    /// The first error among the elements, which is then the array's outcome.
    failure: Option<Outcome>,
    null_element_count: u64,
}

impl ReplyScanner {
    pub fn scan(&mut self, mut bytes: &[u8], mut each: impl FnMut(Outcome) -> io::Result<()>) -> io::Result<()> {
        while !bytes.is_empty() {
            if self.value_rest > 0 {
                let taken = self.value_rest.min(bytes.len());
                self.value_rest -= taken;
                bytes = &bytes[taken..];
                if self.value_rest == 0 {
                    self.end_element(Outcome::Done).map_or(Ok(()), &mut each)?;
                }
                continue;
            }
            let Some(end) = bytes.iter().position(|byte| *byte == b'\n') else {
                self.line.extend_from_slice(bytes);
                return Ok(());
            };
            let (line, rest) = bytes.split_at(end + 1);
            bytes = rest;
            let parsed = if self.line.is_empty() {
                first_line(line)?
            } else {
                self.line.extend_from_slice(line);
                first_line(&self.line)?
            };
            self.line.clear();
            match parsed {
                Line::Whole(outcome) => self.end_element(outcome).map_or(Ok(()), &mut each)?,
                Line::Value(size) => self.value_rest = size,
                Line::Array(count) => self.elements_rest = self.elements_rest.saturating_sub(1).saturating_add(count),
            }
        }
        Ok(())
    }

    /// Returns the reply's outcome if the reply ends with this element.
    fn end_element(&mut self, outcome: Outcome) -> Option<Outcome> {
        if self.elements_rest == 0 {
            return Some(outcome);
        }
        self.null_element_count += u64::from(matches!(outcome, Outcome::Missing));
        if matches!(outcome, Outcome::Failed(_)) {
            self.failure.get_or_insert(outcome);
        }
        self.elements_rest -= 1;
        (self.elements_rest == 0).then(|| self.failure.take().unwrap_or(Outcome::Done))
    }
}

enum Line {
    Whole(Outcome),
    /// So many bytes follow, the line end among them.
    Value(usize),
    /// So many elements follow, at least one.
    Array(usize),
}

fn first_line(line: &[u8]) -> io::Result<Line> {
    let text = || String::from_utf8_lossy(line).trim_end().to_owned();
    let unexpected = || io::Error::other(format!("unexpected reply {}", text()));
    Ok(match line {
        b"$-1\r\n" | b"*-1\r\n" | b"_\r\n" => Line::Whole(Outcome::Missing),
        [b'+' | b':', ..] | b"*0\r\n" => Line::Whole(Outcome::Done),
        [b'-', b'M', b'O', b'V', b'E', b'D', ..] => Line::Whole(Outcome::Moved),
        [b'-', ..] => Line::Whole(Outcome::Failed(text())),
        // memcached.
        b"EN\r\n" => Line::Whole(Outcome::Missing),
        [b'V', b'A', b' ', rest @ ..] | [b'$', rest @ ..] => {
            Line::Value(length(rest).ok_or_else(unexpected)?.saturating_add(2))
        }
        [b'*', rest @ ..] => Line::Array(length(rest).ok_or_else(unexpected)?),
        _ => return Err(unexpected()),
    })
}

/// The decimal number that fills the rest of a line.
fn length(rest: &[u8]) -> Option<usize> {
    let digits = rest.strip_suffix(b"\r\n").filter(|digits| !digits.is_empty())?;
    digits.iter().try_fold(0usize, |length, digit| {
        length.checked_mul(10)?.checked_add(char::from(*digit).to_digit(10)? as usize)
    })
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn replies_are_found_wherever_reads_cut_them() {
        let bytes = b"+OK\r\n$3\r\na\nb\r\n$-1\r\n-MOVED 1 a:1\r\n$0\r\n\r\n-ERR no\r\n+OK\r\n\
            *2\r\n-ERR in\r\n:1\r\n*3\r\n*1\r\n$-1\r\n*0\r\n$1\r\na\r\n*-1\r\n";
        let expected = [
            Outcome::Done,
            Outcome::Done,
            Outcome::Missing,
            Outcome::Moved,
            Outcome::Done,
            Outcome::Failed("-ERR no".to_owned()),
            Outcome::Done,
            Outcome::Failed("-ERR in".to_owned()),
            Outcome::Done,
            Outcome::Missing,
        ];
        for cut in 0..bytes.len() {
            let mut scanner = ReplyScanner::default();
            let mut found = Vec::new();
            for part in [&bytes[..cut], &bytes[cut..]] {
                scanner
                    .scan(part, |outcome| {
                        found.push(outcome);
                        Ok(())
                    })
                    .unwrap();
            }
            assert_eq!(found, expected, "cut at {cut}");
            assert_eq!(scanner.null_element_count, 1, "cut at {cut}");
        }
    }

    #[test]
    fn a_length_is_digits_and_a_line_end() {
        assert_eq!(length(b"1024\r\n"), Some(1024));
        for wrong in ["\r\n", "-2\r\n", "1x\r\n", "1\n", "99999999999999999999\r\n"] {
            assert_eq!(length(wrong.as_bytes()), None, "{wrong:?}");
        }
    }
}
