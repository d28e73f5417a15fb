//! Sends a command to another node's client port and reads the reply: for joining a cluster, and for a standby's link.
//!
//! Those commands are answered with one string or an error. § Any other reply is refused at its first line, before it
//! takes memory. Operator commands use the blocking client in `transfer/client/`.

use std::io;
use std::time::Duration;

use kvorum_config::tls::Stream;
use kvorum_protocol::{LINE_BYTES_MAX, encode_command};
use tokio::io::{AsyncBufReadExt, AsyncReadExt, AsyncWriteExt, BufReader};

pub(crate) struct RespClient {
    stream: BufReader<Stream>,
    reply_bytes_max: usize,
    /// How long the other side may send nothing while a reply is due.
    silence_max: Duration,
}

impl RespClient {
    pub fn new(stream: Stream, reply_bytes_max: usize, silence_max: Duration) -> Self {
        Self { stream: BufReader::new(stream), reply_bytes_max, silence_max }
    }

    /// Returns the reply's string, or the text of its error.
    pub async fn request(&mut self, words: &[&[u8]]) -> io::Result<Result<Vec<u8>, String>> {
        let stream = &mut self.stream;
        let mut command = Vec::new();
        let mut line = Vec::new();
        encode_command(words, &mut command);
        let first_line = async {
            stream.write_all(&command).await?;
            stream.flush().await?;
            (&mut *stream).take(LINE_BYTES_MAX as u64).read_until(b'\n', &mut line).await
        };
        in_time(self.silence_max, first_line).await?;
        let closed = || io::Error::new(io::ErrorKind::UnexpectedEof, "the connection was closed");
        let (kind, rest) = line.split_first().ok_or_else(closed)?;
        // § The text appears in INFO, where a line break would forge a field.
        let text = String::from_utf8_lossy(rest.trim_ascii_end()).replace(char::is_control, " ");
        let length = match (kind, text.parse::<usize>()) {
            _ if !line.ends_with(b"\n") && line.len() < LINE_BYTES_MAX => return Err(closed()),
            (b'+', _) => return Ok(Ok(text.into_bytes())),
            (b'-', _) => return Ok(Err(text)),
            (b'$', Ok(length)) if length <= self.reply_bytes_max => length,
            (_, _) => return Err(io::Error::other("the answer is not that of a Kvorum node")),
        };
        let mut reply = vec![0; length + 2];
        let mut filled = 0;
        while filled < reply.len() {
            let count = in_time(self.silence_max, stream.read(&mut reply[filled..])).await?;
            filled += Some(count).filter(|count| *count > 0).ok_or_else(closed)?;
        }
        reply.truncate(length);
        Ok(Ok(reply))
    }
}

pub(crate) async fn in_time<T>(wait_max: Duration, work: impl Future<Output = io::Result<T>>) -> io::Result<T> {
    tokio::time::timeout(wait_max, work).await.unwrap_or_else(|_| Err(io::ErrorKind::TimedOut.into()))
}
