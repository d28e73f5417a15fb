//! A client's connection. It sends while it reads, at the client's pace, and notices a reply that takes too long.

use std::io::{self, BufReader, ErrorKind, Read, Write};
use std::net::{SocketAddr, TcpStream};
use std::time::{Duration, Instant};

use super::shared::Shared;
use crate::harness::host::{Stopwatch, VIOLATION};
use crate::harness::random_commands::reply::Reply;
use crate::harness::random_commands::template::Request;
use crate::harness::{LIMIT, WAIT, encode};

/// How often a waiting client looks at the clock, and at the state of the run.
const READ_WAIT: Duration = Duration::from_millis(200);
/// The pause of a client that can neither send nor receive.
const IDLE_PAUSE: Duration = Duration::from_micros(300);
/// A slow reader takes so many bytes between two such pauses.
const SLOW_PIECE: (usize, Duration) = (8 << 10, Duration::from_millis(10));

pub struct Wire<'a> {
    pub address: SocketAddr,
    pub own_address: SocketAddr,
    reader: BufReader<Socket<'a>>,
}

/// How a client deals with one pipeline. The default sends and reads as fast as it can.
#[derive(Debug, Clone, Copy, Default)]
pub struct Pace {
    /// Nothing is read for this long.
    pub deaf: Duration,
    /// The replies are then read slowly for this long.
    pub slow: Duration,
    /// The requests are sent in pieces of this size.
    pub piece_bytes: Option<usize>,
    /// The client leaves once it has read this much, unless it has all replies by then.
    pub leave_after_bytes: Option<usize>,
    leaves_at_fault: bool,
}

/// Why replies are missing.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum End {
    /// By the client's own choice, or because the run has failed elsewhere.
    Left,
    Closed,
}

struct Socket<'a> {
    stream: TcpStream,
    shared: &'a Shared<'a>,
    /// [`Shared::fault_mark`] before the connection's last complete exchange.
    mark: u64,
    unsent: Vec<u8>,
    sent_bytes: usize,
    pace: Pace,
    began: Instant,
}

impl<'a> Wire<'a> {
    pub fn open(address: SocketAddr, shared: &'a Shared<'a>) -> io::Result<Self> {
        let mark = shared.fault_mark();
        let stream = TcpStream::connect_timeout(&address, WAIT)?;
        stream.set_nodelay(true)?;
        stream.set_read_timeout(Some(READ_WAIT))?;
        let own_address = stream.local_addr()?;
        let unsent = Vec::new();
        let pace = Pace::default();
        let began = Instant::now();
        let socket = Socket { stream, shared, mark, unsent, sent_bytes: 0, pace, began };
        Ok(Self { address, own_address, reader: BufReader::with_capacity(64 << 10, socket) })
    }

    /// Returns the replies that came, without any pushes between them.
    pub fn exchange(&mut self, requests: &[&Request], pace: Pace) -> (Vec<Reply>, Option<End>) {
        let mark = self.reader.get_ref().shared.fault_mark();
        self.queue(requests, pace);
        let mut replies = Vec::new();
        while replies.len() < requests.len() {
            match self.receive() {
                Ok(Reply { kind: b'>', .. }) => (),
                Ok(reply) => replies.push(reply),
                Err(end) => return (replies, Some(end)),
            }
        }
        self.reader.get_mut().mark = mark;
        (replies, None)
    }

    /// Sends a small request without waiting for its reply.
    pub fn send(&mut self, request: &Request) -> Result<(), End> {
        self.queue(&[], Pace::default());
        self.reader.get_mut().stream.write_all(&encode(request)).map_err(|_| End::Closed)
    }

    /// The next message or invalidation. Those can be lost in a fault, so the client leaves when a fault begins.
    pub fn receive_unless_disturbed(&mut self) -> Result<Reply, End> {
        self.reader.get_mut().pace.leaves_at_fault = true;
        self.receive()
    }

    /// The next reply or push.
    pub fn receive(&mut self) -> Result<Reply, End> {
        Reply::try_read(&mut self.reader).map_err(|error| match error.kind() {
            ErrorKind::InvalidData => panic!("{VIOLATION}{} has sent {error}", self.address),
            ErrorKind::Other => End::Left,
            _ => End::Closed,
        })
    }

    /// Whether a fault may have reached this connection since its last complete exchange began.
    pub fn is_disturbed(&self) -> bool {
        let socket = self.reader.get_ref();
        socket.shared.has_fault_since(socket.mark)
    }

    fn queue(&mut self, requests: &[&Request], pace: Pace) {
        let socket = self.reader.get_mut();
        socket.unsent = requests.iter().map(|request| encode(request)).collect::<Vec<_>>().concat();
        socket.sent_bytes = 0;
        socket.pace = pace;
        socket.began = Instant::now();
    }
}

impl Socket<'_> {
    /// Returns whether the socket took any bytes. A closed socket may still have replies to read.
    fn send_some(&mut self) -> bool {
        let unsent = &self.unsent[self.sent_bytes..];
        let piece = &unsent[..self.pace.piece_bytes.map_or(unsent.len(), |bytes| bytes.min(unsent.len()))];
        let sent = self.stream.write(piece);
        match sent {
            Ok(count) => self.sent_bytes += count,
            Err(ref error) if error.kind() == ErrorKind::WouldBlock => (),
            Err(_) => self.sent_bytes = self.unsent.len(),
        }
        sent.is_ok()
    }

    /// `stopwatch` knows how much of the processor the machine's host has taken during the wait.
    fn check_wait(&self, wait: Duration, stopwatch: &Stopwatch) {
        let mut limit = LIMIT;
        if !self.shared.has_fault_since(self.mark) {
            limit = self.shared.plan.reply_wait_max();
            let wait_max = &mut self.shared.tally.lock().wait_max;
            *wait_max = wait.max(*wait_max);
        }
        let is_late = wait > limit && wait > stopwatch.stretched(limit);
        assert!(!is_late, "{VIOLATION}no reply for {wait:.1?} at {:?}", self.stream.peer_addr());
    }

    fn receive_some(&mut self, buffer: &mut [u8]) -> io::Result<usize> {
        let mut len = buffer.len().min(self.pace.leave_after_bytes.unwrap_or(usize::MAX));
        if len == 0 {
            return Err(io::Error::other("the client leaves"));
        }
        if self.began.elapsed() < self.pace.deaf + self.pace.slow {
            len = len.min(SLOW_PIECE.0);
            std::thread::sleep(SLOW_PIECE.1);
        }
        let count = self.stream.read(&mut buffer[..len])?;
        if let Some(bytes) = &mut self.pace.leave_after_bytes {
            *bytes -= count;
        }
        Ok(count)
    }
}

impl Read for Socket<'_> {
    fn read(&mut self, buffer: &mut [u8]) -> io::Result<usize> {
        let mut since = Instant::now();
        let mut stopwatch = None;
        while !(self.shared.has_failed() || (self.pace.leaves_at_fault && self.shared.has_fault_since(self.mark))) {
            let is_sending = self.sent_bytes < self.unsent.len();
            self.stream.set_nonblocking(is_sending)?;
            let has_sent = is_sending && self.send_some();
            let is_deaf = self.began.elapsed() < self.pace.deaf;
            let received = if is_deaf { Err(ErrorKind::WouldBlock.into()) } else { self.receive_some(buffer) };
            match received {
                Err(error) if matches!(error.kind(), ErrorKind::WouldBlock | ErrorKind::Interrupted) => (),
                done => {
                    self.stream.set_nonblocking(false)?;
                    return done;
                }
            }
            if has_sent || is_deaf {
                since = Instant::now();
                stopwatch = None;
            } else {
                self.check_wait(since.elapsed(), stopwatch.get_or_insert_with(Stopwatch::start));
            }
            if !has_sent && (is_deaf || is_sending) {
                std::thread::sleep(IDLE_PAUSE);
            }
        }
        Err(io::Error::other("the client gives up"))
    }
}
