//! Blocking sockets with their unread bytes, and the wait for any of them.

use std::io;
use std::net::{Ipv4Addr, TcpStream};
use std::os::fd::{AsFd, OwnedFd};
use std::time::{Duration, Instant};

use rustix::buffer::spare_capacity;
use rustix::event::{Timespec, epoll};

const READ_BYTES_MIN: usize = 128 << 10;
const EVENTS_MAX: usize = 1024;
/// A follower listens only after it has filled its log's file.
const CONNECT_WAIT_MAX: Duration = Duration::from_secs(60);

pub struct Socket {
    pub stream: TcpStream,
    pub input: Vec<u8>,
}

pub struct Poller(OwnedFd);

pub fn connect(port: u16) -> io::Result<Socket> {
    let began = Instant::now();
    loop {
        match TcpStream::connect((Ipv4Addr::LOCALHOST, port)) {
            Err(_) if began.elapsed() < CONNECT_WAIT_MAX => std::thread::sleep(Duration::from_millis(50)),
            stream => return Socket::new(stream?),
        }
    }
}

impl Socket {
    pub fn new(stream: TcpStream) -> io::Result<Self> {
        stream.set_nodelay(true)?;
        Ok(Self { stream, input: Vec::new() })
    }

    /// Reads once. The end of the stream is an error.
    pub fn fill(&mut self) -> io::Result<()> {
        self.input.reserve(READ_BYTES_MIN);
        match rustix::io::read(&self.stream, spare_capacity(&mut self.input))? {
            0 => Err(io::ErrorKind::UnexpectedEof.into()),
            _ => Ok(()),
        }
    }
}

impl Poller {
    pub fn new() -> io::Result<Self> {
        Ok(Self(epoll::create(epoll::CreateFlags::CLOEXEC)?))
    }

    pub fn add(&self, source: impl AsFd, token: u64) -> io::Result<()> {
        Ok(epoll::add(&self.0, source, epoll::EventData::new_u64(token), epoll::EventFlags::IN)?)
    }

    /// Replaces `events` by those of the sources that can be read.
    pub fn wait(&self, events: &mut Vec<epoll::Event>, deadline: Option<Instant>) -> io::Result<()> {
        let left = deadline.and_then(|at| Timespec::try_from(at.saturating_duration_since(Instant::now())).ok());
        events.clear();
        events.reserve(EVENTS_MAX);
        match epoll::wait(&self.0, spare_capacity(events), left.as_ref()) {
            Ok(_) | Err(rustix::io::Errno::INTR) => Ok(()),
            Err(error) => Err(error.into()),
        }
    }
}
