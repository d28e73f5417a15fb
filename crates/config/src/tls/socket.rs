//! A client's TLS connection, with the readiness interface of a TCP socket. Hot path.
//!
//! A client's task writes without waiting, and reads and writes through separate references. tokio-rustls offers
//! neither, so this file moves the bytes between rustls and the socket once the handshake is over.

use std::io::{self, BufRead, ErrorKind, IoSlice, Read, Write};
use std::os::fd::AsFd;
use std::task::{Context, Poll, ready};

use parking_lot::Mutex;
use rustls::ServerConnection;
use tokio::io::ReadBuf;
use tokio::net::TcpStream;
use tokio_rustls::TlsStream;

use super::stream::Stream;

/// rustls refuses to read on while it holds more decrypted bytes than this.
const DECRYPTED_BYTES_MAX: usize = 16 << 10;

#[derive(Debug)]
pub struct TlsSocket {
    socket: TcpStream,
    /// Never contended: one task owns the connection.
    state: Mutex<State>,
}

#[derive(Debug)]
struct State {
    session: ServerConnection,
    /// How many of the caller's bytes are encrypted, but not yet reported as written.
    unreported_bytes: usize,
}

/// The socket as rustls wants it. Calls fail with `WouldBlock` instead of waiting.
struct NonBlocking<'a>(&'a TcpStream);

impl TlsSocket {
    /// `None` unless the stream was accepted with TLS.
    pub fn new(stream: Stream) -> Option<Self> {
        let Stream::Tls(stream) = stream else { return None };
        let TlsStream::Server(stream) = *stream else { return None };
        let (socket, session) = stream.into_inner();
        Some(Self { socket, state: Mutex::new(State { session, unreported_bytes: 0 }) })
    }

    /// Makes the current runtime watch the socket, in place of the runtime that did so far.
    pub fn move_here(mut self) -> io::Result<Self> {
        // A copy of the descriptor stands in meanwhile. If there is none to spare, the former runtime keeps watching.
        let Ok(copy) = self.socket.as_fd().try_clone_to_owned() else { return Ok(self) };
        let own = std::mem::replace(&mut self.socket, TcpStream::from_std(copy.into())?);
        self.socket = TcpStream::from_std(own.into_std()?)?;
        Ok(self)
    }

    pub fn socket(&self) -> &TcpStream {
        &self.socket
    }

    /// True if a read would return without any more bytes from the socket.
    pub fn has_decrypted(&self) -> bool {
        !self.state.lock().session.wants_read()
    }

    /// Reads all that has arrived and fits, so that a pipeline is not cut into one turn per TLS record.
    pub fn poll_read(&self, context: &mut Context<'_>, buffer: &mut ReadBuf<'_>) -> Poll<io::Result<()>> {
        let before = buffer.filled().len();
        let outcome = self.fill(context, buffer);
        // After an error, the next read fails or finds the end.
        if buffer.filled().len() > before { Poll::Ready(Ok(())) } else { outcome }
    }

    fn fill(&self, context: &mut Context<'_>, buffer: &mut ReadBuf<'_>) -> Poll<io::Result<()>> {
        let session = &mut self.state.lock().session;
        while buffer.remaining() > 0 {
            session.process_new_packets().map_err(io::Error::other)?;
            let mut reader = session.reader();
            match reader.fill_buf() {
                Err(error) if error.kind() == ErrorKind::WouldBlock => {
                    ready!(self.poll_receive(context, session))?;
                }
                // Many clients close without TLS's goodbye. A request that was cut short is never run.
                Ok([]) | Err(_) => break,
                Ok(bytes) => {
                    let count = bytes.len().min(buffer.remaining());
                    buffer.put_slice(&bytes[..count]);
                    reader.consume(count);
                }
            }
        }
        Poll::Ready(Ok(()))
    }

    /// Moves bytes from the socket to the session. Returns 0 at the end of the stream.
    fn poll_receive(&self, context: &mut Context<'_>, session: &mut ServerConnection) -> Poll<io::Result<usize>> {
        loop {
            ready!(self.socket.poll_read_ready(context))?;
            match session.read_tls(&mut NonBlocking(&self.socket)) {
                Err(error) if error.kind() == ErrorKind::WouldBlock => (),
                outcome => return Poll::Ready(outcome),
            }
        }
    }

    /// Ends when the client has ended the session. Some clients then keep the socket open until they are answered.
    /// Requests stay to be read, and a goodbye behind more than `DECRYPTED_BYTES_MAX` of them is not seen. Cancel-safe.
    pub async fn ended(&self) {
        std::future::poll_fn(|context| {
            let session = &mut self.state.lock().session;
            while let Ok(state) = session.process_new_packets()
                && !state.peer_has_closed()
            {
                if state.plaintext_bytes_to_read() >= DECRYPTED_BYTES_MAX {
                    return Poll::Pending;
                }
                let Ok(1..) = ready!(self.poll_receive(context, session)) else { break };
            }
            Poll::Ready(())
        })
        .await;
    }

    /// Reports bytes as written only when the socket has taken them, so there is nothing to flush.
    ///
    /// § After `WouldBlock`, the next call must start with the same bytes, because some may be encrypted already.
    pub fn try_write(&self, bytes: &[u8]) -> io::Result<usize> {
        let State { session, unreported_bytes } = &mut *self.state.lock();
        assert!(*unreported_bytes <= bytes.len(), "a write that would block is repeated");
        if *unreported_bytes == 0 {
            *unreported_bytes = session.writer().write(bytes)?;
        }
        while session.wants_write() {
            if session.write_tls(&mut NonBlocking(&self.socket))? == 0 {
                return Err(ErrorKind::WriteZero.into());
            }
        }
        Ok(std::mem::take(unreported_bytes))
    }
}

impl Drop for TlsSocket {
    /// Sends TLS `close_notify` if the socket's send buffer has space. OpenSSL reports a close without that alert as an
    /// error.
    fn drop(&mut self) {
        let session = &mut self.state.get_mut().session;
        session.send_close_notify();
        let _ = session.write_tls(&mut NonBlocking(&self.socket));
    }
}

impl Read for NonBlocking<'_> {
    fn read(&mut self, buffer: &mut [u8]) -> io::Result<usize> {
        self.0.try_read(buffer)
    }
}

impl Write for NonBlocking<'_> {
    fn write(&mut self, bytes: &[u8]) -> io::Result<usize> {
        self.0.try_write(bytes)
    }

    fn write_vectored(&mut self, parts: &[IoSlice<'_>]) -> io::Result<usize> {
        self.0.try_write_vectored(parts)
    }

    fn flush(&mut self) -> io::Result<()> {
        Ok(())
    }
}
