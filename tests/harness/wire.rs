//! Replies of the wire protocol, and small blocking clients: one for a node, and one that follows redirects.

use std::collections::HashMap;
use std::collections::hash_map::Entry;
use std::io::{BufRead, BufReader, ErrorKind, Write};
use std::net::{SocketAddr, TcpStream};
use std::time::Duration;

use super::host::Stopwatch;
use super::ports::LOOPBACK;
use super::waiting::note_data_read;

const CONNECT_WAIT: Duration = Duration::from_secs(10);
/// For the kernel's report of a request that met a closed connection.
const REPORT_WAIT: Duration = Duration::from_millis(200);
/// The commands whose replies show a node's state, which may lag on a busy machine, and none of its data.
const STATE_COMMANDS: [&str; 6] = ["CLIENT", "CLUSTER", "INFO", "PING", "ROLE", "SENTINEL"];
/// How the errors begin that say nothing about the data.
const TRANSIENT_ERRORS: [&str; 4] = ["CLUSTERDOWN ", "LOADING ", "MOVED ", "TRYAGAIN "];

/// One reply of the wire protocol.
#[derive(Debug, Clone, PartialEq)]
pub enum Reply {
    Simple(String),
    Error(String),
    Integer(i64),
    Bulk(Vec<u8>),
    Null,
    Array(Vec<Reply>),
}

impl Reply {
    pub fn text(&self) -> String {
        match self {
            Self::Simple(text) | Self::Error(text) => text.clone(),
            Self::Integer(number) => number.to_string(),
            Self::Bulk(bytes) => String::from_utf8_lossy(bytes).into_owned(),
            Self::Null => "(nil)".to_owned(),
            Self::Array(items) => items.iter().map(Self::text).collect::<Vec<_>>().join(" "),
        }
    }

    pub fn items(&self) -> &[Reply] {
        match self {
            Self::Array(items) => items,
            other => panic!("not an array: {other:?}"),
        }
    }
}

/// One connection to one node.
pub struct Connection {
    stream: BufReader<TcpStream>,
}

impl Connection {
    pub fn open(port: u16) -> std::io::Result<Self> {
        Self::open_at((LOOPBACK, port).into())
    }

    pub fn open_at(address: SocketAddr) -> std::io::Result<Self> {
        let stream = TcpStream::connect_timeout(&address, CONNECT_WAIT)?;
        stream.set_nodelay(true)?;
        stream.set_read_timeout(Some(Duration::from_secs(10)))?;
        Ok(Self { stream: BufReader::new(stream) })
    }

    pub fn set_timeout(&self, timeout: Duration) {
        self.stream.get_ref().set_read_timeout(Some(timeout)).expect("a timeout above zero");
    }

    /// Whether the other side has closed it, as far as is known here.
    pub fn is_closed(&self) -> bool {
        self.is_readable()
    }

    /// Whether the socket has bytes, or has ended.
    pub fn is_readable(&self) -> bool {
        let stream = self.stream.get_ref();
        stream.set_nonblocking(true).expect("an open socket");
        let seen = stream.peek(&mut [0]);
        stream.set_nonblocking(false).expect("an open socket");
        !matches!(seen, Err(error) if error.kind() == ErrorKind::WouldBlock)
    }

    /// After its end was read instead of a reply: whether the other side had closed it before it could read the request. The kernel then reports a broken pipe,
    /// see tcp_reset() in Linux's net/ipv4/tcp_input.c; of what was read it reports nothing.
    pub fn was_closed_before(&self) -> bool {
        let waited = Stopwatch::start();
        while !waited.is_over(REPORT_WAIT) {
            if matches!(self.stream.get_ref().take_error(), Ok(Some(_))) {
                return true;
            }
            std::thread::sleep(Duration::from_millis(1));
        }
        false
    }

    /// Closes at once. A dropped socket stays open while a child of another test, which has inherited it, is starting.
    pub fn close(mut self) {
        self.close_sending();
    }

    /// Half-closes: replies can still be read.
    pub fn close_sending(&mut self) {
        self.stream.get_ref().shutdown(std::net::Shutdown::Write).expect("an open socket");
    }

    pub fn send_raw(&mut self, bytes: &[u8]) -> std::io::Result<()> {
        self.stream.get_mut().write_all(bytes)
    }

    pub fn send<A: AsRef<[u8]>>(&mut self, words: &[A]) -> std::io::Result<()> {
        self.send_raw(&encode(words))
    }

    pub fn call<A: AsRef<[u8]>>(&mut self, words: &[A]) -> std::io::Result<Reply> {
        self.send(words)?;
        read_reply_to(words, &mut self.stream)
    }

    /// All replies so far must have been read.
    pub fn into_stream(self) -> TcpStream {
        assert!(self.stream.buffer().is_empty(), "a reply is unread");
        self.stream.into_inner()
    }

    /// For those who read replies themselves.
    pub fn reader(&mut self) -> &mut impl BufRead {
        &mut self.stream
    }

    pub fn receive(&mut self) -> std::io::Result<Reply> {
        read_reply(&mut self.stream)
    }
}

/// Follows MOVED, and reconnects; what a cluster client does.
pub struct ClusterClient {
    ports: Vec<u16>,
    connections: HashMap<u16, Connection>,
    /// Last port that answered for a first argument.
    leaders: HashMap<Vec<u8>, u16>,
}

impl ClusterClient {
    pub fn new(ports: &[u16]) -> Self {
        Self { ports: ports.to_vec(), connections: HashMap::new(), leaders: HashMap::new() }
    }

    /// One attempt chain: `Err` means the outcome is unknown, or no node could be reached.
    pub fn call<A: AsRef<[u8]>>(&mut self, words: &[A]) -> std::io::Result<Reply> {
        let key = words.get(1).map(|key| key.as_ref().to_vec()).unwrap_or_default();
        let mut port = self.leaders.get(&key).copied().unwrap_or(self.ports[0]);
        for attempt in 0..16 {
            let reply = match self.call_node(port, words) {
                Ok(reply) => reply,
                Err((sent, error)) => {
                    self.connections.remove(&port);
                    self.leaders.remove(&key);
                    if sent {
                        return Err(error);
                    }
                    // Never reached a node, so another may be asked.
                    std::thread::sleep(Duration::from_millis(20));
                    port = self.ports[attempt % self.ports.len()];
                    continue;
                }
            };
            match &reply {
                Reply::Error(text) if text.starts_with("MOVED ") => {
                    let address = text.split(' ').nth(2).expect("MOVED has three words");
                    port = address.rsplit(':').next().and_then(|port| port.parse().ok()).expect("MOVED names a port");
                }
                _ => {
                    self.leaders.insert(key, port);
                    return Ok(reply);
                }
            }
        }
        Err(std::io::Error::other("too many redirects"))
    }

    fn call_node<A: AsRef<[u8]>>(&mut self, port: u16, words: &[A]) -> Result<Reply, (bool, std::io::Error)> {
        // What is sent to a connection that was closed meanwhile has an unknown outcome, for nothing.
        if self.connections.get(&port).is_some_and(Connection::is_closed) {
            self.connections.remove(&port);
        }
        let connection = match self.connections.entry(port) {
            Entry::Occupied(known) => known.into_mut(),
            Entry::Vacant(place) => place.insert(Connection::open(port).map_err(|error| (false, error))?),
        };
        connection.call(words).map_err(|error| (true, error))
    }
}

/// Any reply but a transient error counts as data; see `waiting.rs`.
pub fn read_reply(stream: &mut impl BufRead) -> std::io::Result<Reply> {
    let reply = decode(stream)?;
    if !matches!(&reply, Reply::Error(text) if TRANSIENT_ERRORS.iter().any(|start| text.starts_with(start))) {
        note_data_read();
    }
    Ok(reply)
}

/// Like [`read_reply`], but the reply to a question about a node's state does not count as data.
pub(super) fn read_reply_to<A: AsRef<[u8]>>(words: &[A], stream: &mut impl BufRead) -> std::io::Result<Reply> {
    let is_word = |at: usize, text: &str| words.get(at).is_some_and(|word| word.as_ref() == text.as_bytes());
    let is_about_state = STATE_COMMANDS.iter().any(|name| is_word(0, name)) && !is_word(1, "keyspace");
    if is_about_state { decode(stream) } else { read_reply(stream) }
}

fn decode(stream: &mut impl BufRead) -> std::io::Result<Reply> {
    let mut line = Vec::new();
    stream.read_until(b'\n', &mut line)?;
    if line.len() < 3 {
        return Err(ErrorKind::UnexpectedEof.into());
    }
    let text = String::from_utf8_lossy(&line[1..line.len() - 2]).into_owned();
    let count = || text.parse::<i64>().map_err(std::io::Error::other);
    Ok(match line[0] {
        b'+' => Reply::Simple(text),
        b'-' => Reply::Error(text),
        b':' => Reply::Integer(count()?),
        b'$' => match count()? {
            -1 => Reply::Null,
            length => {
                let mut bytes = vec![0; length as usize + 2];
                stream.read_exact(&mut bytes)?;
                bytes.truncate(length as usize);
                Reply::Bulk(bytes)
            }
        },
        b'*' => match count()? {
            -1 => Reply::Null,
            length => Reply::Array((0..length).map(|_| decode(stream)).collect::<Result<_, _>>()?),
        },
        other => return Err(std::io::Error::other(format!("a reply starts with {other}"))),
    })
}

pub fn encode<A: AsRef<[u8]>>(words: &[A]) -> Vec<u8> {
    let mut bytes = format!("*{}\r\n", words.len()).into_bytes();
    for word in words {
        bytes.extend(format!("${}\r\n", word.as_ref().len()).as_bytes());
        bytes.extend(word.as_ref());
        bytes.extend(b"\r\n");
    }
    bytes
}
