//! A blocking connection for pipelines of binary commands, to Kvorum or to Redis.

use std::io::{self, BufRead, BufReader, Read, Write};
use std::time::Duration;

use crate::client::access::Access;
use crate::client::node_client::{ClientError, NodeClient};
use crate::command::parse_integer;
use crate::config::HostPort;
use crate::protocol::{FRAME_BYTES_MAX, Frame, LINE_BYTES_MAX, decode_frame, encode_command};
use crate::transfer::TransferError;

const CONNECT_WAIT_MAX: Duration = Duration::from_secs(5);
const BUFFER_BYTES: usize = 256 << 10;
/// A reply that is one string, such as DUMP's. Other replies are limited to [`FRAME_BYTES_MAX`].
const STRING_BYTES_MAX: u64 = 8 << 30;

pub trait Duplex: Read + Write {}

impl<T: Read + Write> Duplex for T {}

pub struct Connection {
    pub address: HostPort,
    pub stream: BufReader<Box<dyn Duplex>>,
    database: u64,
}

impl Connection {
    /// `wait_max` bounds each read and write.
    pub fn open(address: &HostPort, access: &Access, wait_max: Duration) -> Result<Self, ClientError> {
        let stream = NodeClient::connect(address, access, CONNECT_WAIT_MAX)?.into_stream();
        let socket = stream.socket();
        let set = socket.set_read_timeout(Some(wait_max)).and_then(|()| socket.set_write_timeout(Some(wait_max)));
        set.map_err(|source| ClientError::Io { address: address.clone(), source })?;
        Ok(Self::over(Box::new(stream), address))
    }

    /// `address` names the other side in errors.
    pub fn over(stream: Box<dyn Duplex>, address: &HostPort) -> Self {
        Self { address: address.clone(), stream: BufReader::with_capacity(BUFFER_BYTES, stream), database: 0 }
    }

    /// § During a migration the old Redis often listens at the default address, and must not be taken for the cluster.
    /// A user who may not run INFO is taken at their word.
    pub fn require_kvorum(&mut self) -> Result<(), TransferError> {
        match self.try_call(&[b"INFO", b"server"])? {
            Some(Frame::Bulk(info)) if !String::from_utf8_lossy(&info).contains("\nkvorum_version:") => {
                Err(TransferError::NotKvorum(self.address.clone()))
            }
            Some(_) | None => Ok(()),
        }
    }

    /// § Waits for the reply, because commands behind a refused SELECT would reach the wrong database.
    pub fn select(&mut self, database: u64) -> Result<(), ClientError> {
        if self.database != database {
            self.call(&[b"SELECT", database.to_string().as_bytes()])?;
            self.database = database;
        }
        Ok(())
    }

    pub fn call(&mut self, words: &[&[u8]]) -> Result<Frame, ClientError> {
        self.send(&encoded(words))?;
        self.receive()
    }

    /// Like `call`, but an error reply is `None`.
    pub fn try_call(&mut self, words: &[&[u8]]) -> Result<Option<Frame>, ClientError> {
        match self.call(words) {
            Err(ClientError::Refused { .. }) => Ok(None),
            reply => reply.map(Some),
        }
    }

    /// For commands that reply with text, such as INFO.
    pub fn call_for_text(&mut self, words: &[&[u8]]) -> Result<String, ClientError> {
        let Frame::Bulk(text) = self.call(words)? else { return Err(self.malformed()) };
        Ok(String::from_utf8_lossy(&text).into_owned())
    }

    pub fn send(&mut self, commands: &[u8]) -> Result<(), ClientError> {
        let stream = self.stream.get_mut();
        stream.write_all(commands).and_then(|()| stream.flush()).map_err(|error| self.failed(error))
    }

    /// An error reply is [`ClientError::Refused`], after which the connection can still be used.
    pub fn receive(&mut self) -> Result<Frame, ClientError> {
        let (mut bytes, mut lines_left) = (Vec::new(), 1_u64);
        // Collects exactly one reply, so that it is decoded once.
        while lines_left > 0 {
            let (line, is_first) = (self.read_line()?, bytes.is_empty());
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
    pub fn read_line(&mut self) -> Result<Vec<u8>, ClientError> {
        let mut line = Vec::new();
        let read = self.stream.by_ref().take(LINE_BYTES_MAX as u64).read_until(b'\n', &mut line);
        match read.map_err(|error| self.failed(error))? {
            _ if line.ends_with(b"\n") => Ok(line.trim_ascii_end().to_vec()),
            LINE_BYTES_MAX => Err(self.malformed()),
            _ => Err(ClientError::Closed { address: self.address.clone() }),
        }
    }

    pub fn malformed(&self) -> ClientError {
        ClientError::Malformed { address: self.address.clone() }
    }

    pub fn refused(&self, message: &str) -> ClientError {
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
