//! A blocking RESP2 connection to Kvorum or to Redis. Every wait and every reply is bounded.

use std::io::{self, BufRead, BufReader, Read, Write};
use std::net::{TcpStream, ToSocketAddrs};
use std::time::Duration;

use kvorum_command::parse_integer;
use kvorum_config::{HostPort, Secret};
use kvorum_protocol::{FRAME_BYTES_MAX, Frame, LINE_BYTES_MAX, decode_frame, encode_command};

use crate::client::access::Access;

const CONNECT_WAIT_MAX: Duration = Duration::from_secs(5);
const BUFFER_BYTES: usize = 256 << 10;
/// A reply that is one string, such as DUMP's. Other replies are limited to [`FRAME_BYTES_MAX`].
const STRING_BYTES_MAX: u64 = 8 << 30;

#[derive(Debug, thiserror::Error)]
pub enum ClientError {
    #[error("cannot resolve {0}")]
    Unresolved(HostPort),
    #[error("{address}: {source}")]
    Io { address: HostPort, source: std::io::Error },
    #[error("{address} closed the connection")]
    Closed { address: HostPort },
    #[error("{address} sent something that is not a Redis reply")]
    Malformed { address: HostPort },
    #[error("--node {0} is not a Kvorum node")]
    NotKvorum(HostPort),
    /// The node's own error reply.
    #[error("{address} answered: {message}")]
    Refused { address: HostPort, message: String },
}

pub trait Duplex: Read + Write {}

impl<T: Read + Write> Duplex for T {}

pub struct Connection {
    pub address: HostPort,
    pub stream: BufReader<Box<dyn Duplex>>,
    database: u64,
}

impl Connection {
    /// Connects and, if there is a user or a password, authenticates. `wait_max` bounds each read and write.
    pub fn open(address: &HostPort, access: &Access, wait_max: Duration) -> Result<Self, ClientError> {
        Self::open_with_socket(address, access, wait_max).map(|(connection, _)| connection)
    }

    /// Like [`Self::open`]. The socket is for changing the timeouts.
    pub(crate) fn open_with_socket(
        address: &HostPort,
        access: &Access,
        wait_max: Duration,
    ) -> Result<(Self, TcpStream), ClientError> {
        let io = |source| ClientError::Io { address: address.clone(), source };
        let opening_max = wait_max.min(CONNECT_WAIT_MAX);
        let mut socket = Err(ClientError::Unresolved(address.clone()));
        for resolved in (address.host.as_str(), address.port).to_socket_addrs().map_err(io)? {
            socket = socket.or_else(|_| TcpStream::connect_timeout(&resolved, opening_max).map_err(io));
        }
        let socket = socket?;
        let limit_waits = |wait| socket.set_read_timeout(Some(wait)).and(socket.set_write_timeout(Some(wait)));
        limit_waits(opening_max).and(socket.set_nodelay(true)).map_err(io)?;
        let stream = socket.try_clone().and_then(|socket| access.tls.secure(&address.host, socket)).map_err(io)?;
        let mut connection = Self::over(Box::new(stream), address);
        connection.authenticate(access)?;
        limit_waits(wait_max).map_err(io)?;
        Ok((connection, socket))
    }

    /// Whether the server refuses clients that do not log in. `access` supplies only the TLS settings.
    pub(crate) fn needs_login(address: &HostPort, access: &Access) -> Result<bool, ClientError> {
        let anonymous = Access { tls: access.tls.clone(), ..Access::default() };
        match Self::open(address, &anonymous, CONNECT_WAIT_MAX)?.call(&[b"PING"]) {
            Err(ClientError::Refused { message, .. }) => Ok(message.starts_with("NOAUTH")),
            reply => reply.map(|_| false),
        }
    }

    fn authenticate(&mut self, access: &Access) -> Result<(), ClientError> {
        let user = access.user.as_deref();
        match self.log_in(user, access.password.as_ref()) {
            Err(ClientError::Refused { .. }) if let Some(password) = &access.password_without_strays => {
                self.log_in(user, Some(password))
            }
            outcome => outcome,
        }
    }

    fn log_in(&mut self, user: Option<&str>, password: Option<&Secret>) -> Result<(), ClientError> {
        match (user, password.map(|password| password.0.as_str())) {
            (None, None) => Ok(()),
            (None, Some(password)) => self.request(&["AUTH", password]).map(drop),
            // A user with `nopass` accepts any password.
            (Some(user), password) => self.request(&["AUTH", user, password.unwrap_or_default()]).map(drop),
        }
    }

    /// `address` names the other side in errors.
    pub(crate) fn over(stream: Box<dyn Duplex>, address: &HostPort) -> Self {
        Self { address: address.clone(), stream: BufReader::with_capacity(BUFFER_BYTES, stream), database: 0 }
    }

    /// § During a migration the old Redis often listens at the default address, and must not be taken for the cluster.
    /// A user who may not run INFO is taken at their word.
    pub(crate) fn require_kvorum(&mut self) -> Result<(), ClientError> {
        match self.try_call(&[b"INFO", b"server"])? {
            Some(Frame::Bulk(info)) if !String::from_utf8_lossy(&info).contains("\nkvorum_version:") => {
                Err(ClientError::NotKvorum(self.address.clone()))
            }
            Some(_) | None => Ok(()),
        }
    }

    /// § Waits for the reply, because commands behind a refused SELECT would reach the wrong database.
    pub(crate) fn select(&mut self, database: u64) -> Result<(), ClientError> {
        if self.database != database {
            self.call(&[b"SELECT", database.to_string().as_bytes()])?;
            self.database = database;
        }
        Ok(())
    }

    pub(crate) fn call(&mut self, words: &[&[u8]]) -> Result<Frame, ClientError> {
        self.send(&encoded(words))?;
        self.receive()
    }

    /// Like `call`, but an error reply is `None`.
    pub(crate) fn try_call(&mut self, words: &[&[u8]]) -> Result<Option<Frame>, ClientError> {
        match self.call(words) {
            Err(ClientError::Refused { .. }) => Ok(None),
            reply => reply.map(Some),
        }
    }

    /// For commands whose words and reply are text, such as INFO.
    pub fn request(&mut self, words: &[&str]) -> Result<String, ClientError> {
        let reply = self.call(&words.iter().map(|word| word.as_bytes()).collect::<Vec<_>>());
        // That error repeats the arguments, which may hold a password.
        if matches!(&reply, Err(ClientError::Refused { message, .. }) if message.starts_with("ERR unknown command")) {
            let advice = "this tool needs it, so no rename-command may hide it";
            return Err(self.refused(&format!("ERR unknown command '{}'; {advice}", words[0])));
        }
        match reply? {
            Frame::Simple(text) | Frame::Bulk(text) => Ok(String::from_utf8_lossy(&text).into_owned()),
            Frame::Integer(number) => Ok(number.to_string()),
            Frame::Null => Ok(String::new()),
            Frame::Error(_) | Frame::Array(_) => Err(self.malformed()),
        }
    }

    pub(crate) fn send(&mut self, commands: &[u8]) -> Result<(), ClientError> {
        let stream = self.stream.get_mut();
        stream.write_all(commands).and_then(|()| stream.flush()).map_err(|error| self.failed(error))
    }

    /// An error reply is [`ClientError::Refused`], after which the connection can still be used.
    pub(crate) fn receive(&mut self) -> Result<Frame, ClientError> {
        let mut bytes = Vec::new();
        let mut lines_left = 1_u64;
        // Collects exactly one reply, so that it is decoded once.
        while lines_left > 0 {
            let line = self.read_line()?;
            let is_first = bytes.is_empty();
            // An import gets millions of these.
            match line.split_first().filter(|_| is_first) {
                Some((b'+', text)) => return Ok(Frame::Simple(text.to_vec())),
                Some((b':', digits)) if let Some(number) = parse_integer(digits) => return Ok(Frame::Integer(number)),
                _ => (),
            }
            let size = line.get(1..).and_then(parse_integer).and_then(|size| u64::try_from(size).ok());
            bytes.extend(line.iter().chain(b"\r\n"));
            lines_left -= 1;
            match (line.first(), size) {
                (Some(b'$'), Some(len)) if is_first => return self.read_string(len, STRING_BYTES_MAX).map(Frame::Bulk),
                _ if bytes.len() > FRAME_BYTES_MAX => return Err(self.malformed()),
                (Some(b'$'), Some(len)) => {
                    bytes.extend(self.read_string(len, FRAME_BYTES_MAX as u64)?.iter().chain(b"\r\n"));
                }
                (Some(b'*'), Some(count)) => lines_left = lines_left.saturating_add(count),
                (_, _) => (),
            }
        }
        match decode_frame(&bytes) {
            Ok(Some((Frame::Error(message), _))) => Err(self.refused(&message)),
            Ok(Some((frame, _))) => Ok(frame),
            Ok(None) | Err(_) => Err(self.malformed()),
        }
    }

    /// The next line, without its line break.
    pub(crate) fn read_line(&mut self) -> Result<Vec<u8>, ClientError> {
        let mut line = Vec::new();
        let read = self.stream.by_ref().take(LINE_BYTES_MAX as u64).read_until(b'\n', &mut line);
        match read.map_err(|error| self.failed(error))? {
            _ if line.ends_with(b"\n") => Ok(line.trim_ascii_end().to_vec()),
            LINE_BYTES_MAX => Err(self.malformed()),
            _ => Err(ClientError::Closed { address: self.address.clone() }),
        }
    }

    pub(crate) fn malformed(&self) -> ClientError {
        ClientError::Malformed { address: self.address.clone() }
    }

    pub(crate) fn refused(&self, message: &str) -> ClientError {
        ClientError::Refused { address: self.address.clone(), message: message.replace(char::is_control, " ") }
    }

    fn read_string(&mut self, len: u64, len_max: u64) -> Result<Vec<u8>, ClientError> {
        if len > len_max {
            return Err(self.malformed());
        }
        let mut string = Vec::new();
        self.stream.by_ref().take(len).read_to_end(&mut string).map_err(|error| self.failed(error))?;
        if self.read_line()?.is_empty() { Ok(string) } else { Err(self.malformed()) }
    }

    fn failed(&self, error: io::Error) -> ClientError {
        let source = if error.kind() == io::ErrorKind::WouldBlock { io::ErrorKind::TimedOut.into() } else { error };
        ClientError::Io { address: self.address.clone(), source }
    }
}

pub fn encoded(words: &[&[u8]]) -> Vec<u8> {
    let mut bytes = Vec::new();
    encode_command(words, &mut bytes);
    bytes
}
