//! The RESP client behind HTTP requests. Long values stream through it in both directions, so only the server holds
//! them whole.

use std::io;
use std::sync::Arc;
use std::time::Duration;

use bytes::{Bytes, BytesMut};
use futures_util::stream;
use http_body_util::{BodyExt, StreamBody};
use hyper::body::Frame;
use kvorum_server::{GatewayConnection, GatewayEnd};
use parking_lot::Mutex;
use tokio::io::{AsyncBufReadExt, AsyncReadExt, AsyncWriteExt, BufStream};
use tokio::net::UnixStream;
use tokio::time::timeout;

use super::error::ApiError;
use crate::web::http::HttpBody;

/// How long the server may take to accept more of a command, or to reply.
const WAIT_MAX: Duration = Duration::from_secs(30);
pub const PIECE_BYTES_MAX: usize = 64 << 10;

pub struct KeyClient {
    socket: BufStream<UnixStream>,
    server_end: GatewayEnd,
}

/// The client that has answered an HTTP connection's last request. Each request carries this in its extensions.
#[derive(Clone, Default)]
pub struct SpareClient(Arc<Mutex<Option<(KeyClient, ClientState)>>>);

/// What a request leaves behind on its client connection.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct ClientState {
    pub has_login: bool,
    pub has_selected: bool,
}

/// A reply other than an error.
#[derive(Debug, Clone, Copy)]
pub enum Answer {
    /// OK, or a count above zero.
    Done,
    /// Nil, or a count of zero.
    Nothing,
    /// A value of this many bytes follows.
    Value(usize),
}

impl SpareClient {
    /// § Only a request that replaces all of the last one's `state` gets its client. Any other would run as the last
    /// user, or in the last database.
    pub fn take(&self, state: ClientState) -> Option<KeyClient> {
        self.0.lock().take().filter(|(client, last)| *last == state && client.is_open()).map(|(client, _)| client)
    }

    /// § Every reply must have been read whole.
    pub fn keep(&self, client: KeyClient, state: ClientState) {
        *self.0.lock() = Some((client, state));
    }
}

impl KeyClient {
    pub fn new(connection: GatewayConnection) -> Self {
        Self { socket: BufStream::new(connection.socket), server_end: connection.server_end }
    }

    /// Runs a command that writes no key.
    pub async fn call(&mut self, words: &[&[u8]]) -> Result<Answer, ApiError> {
        self.begin(words.len(), words).await?;
        self.answer().await.unwrap_or_else(|| Err(not_run()))
    }

    /// Sends the first words of a command that has `word_count` of them.
    pub async fn begin(&mut self, word_count: usize, words: &[&[u8]]) -> Result<(), ApiError> {
        self.send(format!("*{word_count}\r\n").as_bytes()).await?;
        for word in words {
            self.send_word(word).await?;
        }
        Ok(())
    }

    pub async fn send_word(&mut self, word: &[u8]) -> Result<(), ApiError> {
        self.send(format!("${}\r\n", word.len()).as_bytes()).await?;
        self.send(word).await?;
        self.send(b"\r\n").await
    }

    /// After an error the server lacks the end of the command, so the command does not run.
    pub async fn send(&mut self, bytes: &[u8]) -> Result<(), ApiError> {
        timeout(WAIT_MAX, self.socket.write_all(bytes)).await.ok().and_then(Result::ok).ok_or_else(not_run)
    }

    /// § The server closes a connection when it cannot tell what became of a write, so no reply means an unknown
    /// outcome.
    pub async fn finish_write(&mut self) -> Result<Answer, ApiError> {
        self.answer().await.unwrap_or(Err(ApiError::OutcomeUnknown))
    }

    /// False once the server has closed the connection, as it does for `timeout`, or is about to.
    fn is_open(&self) -> bool {
        !self.server_end.is_killed()
            && self.socket.get_ref().try_read(&mut [0]).is_err_and(|error| error.kind() == io::ErrorKind::WouldBlock)
    }

    /// The value that [`Answer::Value`] has announced.
    pub async fn read_value(&mut self, length: usize) -> Result<Vec<u8>, ApiError> {
        let mut value = vec![0; length + b"\r\n".len()];
        timeout(WAIT_MAX, self.socket.read_exact(&mut value)).await.ok().and_then(Result::ok).ok_or_else(not_run)?;
        value.truncate(length);
        Ok(value)
    }

    /// Like [`Self::read_value`], piece by piece.
    pub fn into_body(self, length: usize) -> HttpBody {
        StreamBody::new(stream::try_unfold((self, length), |(mut client, left)| async move {
            if left == 0 {
                return Ok(None);
            }
            let mut piece = BytesMut::zeroed(left.min(PIECE_BYTES_MAX));
            let count = client.socket.read_exact(&mut piece).await?;
            io::Result::Ok(Some((Frame::data(Bytes::from(piece)), (client, left - count))))
        }))
        .boxed_unsync()
    }

    /// `None` if no reply comes.
    async fn answer(&mut self) -> Option<Result<Answer, ApiError>> {
        let mut line = Vec::new();
        let exchange = async {
            self.socket.flush().await?;
            self.socket.read_until(b'\n', &mut line).await
        };
        timeout(WAIT_MAX, exchange).await.ok()?.ok()?;
        match line.strip_suffix(b"\r\n")? {
            b"$-1" | b":0" => Some(Ok(Answer::Nothing)),
            [b'+' | b':', ..] => Some(Ok(Answer::Done)),
            [b'$', length @ ..] => Some(Ok(Answer::Value(str::from_utf8(length).ok()?.parse().ok()?))),
            [b'-', error @ ..] => Some(Err(ApiError::of_reply(String::from_utf8_lossy(error).into_owned()))),
            _ => None,
        }
    }
}

fn not_run() -> ApiError {
    ApiError::Unavailable("the node did not complete the request; nothing was written".to_owned())
}
