//! A client's connection, over any of the transports that a node accepts. Hot path.
//!
//! The enums are closed, so a read or write costs one branch and no virtual call.

use std::io;
use std::os::fd::{AsFd, BorrowedFd};
use std::pin::Pin;
use std::task::{Context, Poll};

use kvorum_config::tls::{self, TlsSocket};
use tokio::io::{AsyncRead, Interest, ReadBuf, Ready};
use tokio::net::{TcpStream, UnixStream, tcp, unix};

/// A non-blocking socket that can move to any thread.
#[derive(Debug)]
pub enum Accepted {
    Tcp(std::net::TcpStream),
    Unix(std::os::unix::net::UnixStream),
    /// Its TLS handshake took place while the node formed its cluster. It stays registered with the main runtime.
    Encrypted(tls::Stream),
}

#[derive(Debug)]
pub enum Stream {
    Tcp(TcpStream),
    Unix(UnixStream),
    Tls(Box<TlsSocket>),
}

#[derive(Debug)]
pub enum ReadHalf<'a> {
    Tcp(tcp::ReadHalf<'a>),
    Unix(unix::ReadHalf<'a>),
    Tls(&'a TlsSocket),
}

#[derive(Debug)]
pub enum WriteHalf<'a> {
    Tcp(tcp::WriteHalf<'a>),
    Unix(unix::WriteHalf<'a>),
    Tls(&'a TlsSocket),
}

impl AsFd for Accepted {
    fn as_fd(&self) -> BorrowedFd<'_> {
        match self {
            Self::Tcp(socket) => socket.as_fd(),
            Self::Unix(socket) => socket.as_fd(),
            Self::Encrypted(stream) => stream.socket().as_fd(),
        }
    }
}

impl Stream {
    pub fn split(&mut self) -> (ReadHalf<'_>, WriteHalf<'_>) {
        match self {
            Self::Tcp(stream) => {
                let (read, write) = stream.split();
                (ReadHalf::Tcp(read), WriteHalf::Tcp(write))
            }
            Self::Unix(stream) => {
                let (read, write) = stream.split();
                (ReadHalf::Unix(read), WriteHalf::Unix(write))
            }
            Self::Tls(tls) => (ReadHalf::Tls(tls), WriteHalf::Tls(tls)),
        }
    }

    /// Makes the current runtime watch the socket, in place of the runtime that did so far.
    pub fn move_here(self) -> io::Result<Self> {
        Ok(match self {
            Self::Tcp(stream) => Self::Tcp(TcpStream::from_std(stream.into_std()?)?),
            Self::Unix(stream) => Self::Unix(UnixStream::from_std(stream.into_std()?)?),
            Self::Tls(tls) => Self::Tls(Box::new(tls.move_here()?)),
        })
    }

    /// True for TCP without TLS.
    pub fn is_tcp(&self) -> bool {
        matches!(self, Self::Tcp(_))
    }

    pub fn into_tcp(self) -> Option<std::net::TcpStream> {
        match self {
            Self::Tcp(stream) => stream.into_std().ok(),
            Self::Unix(_) | Self::Tls(_) => None,
        }
    }
}

impl ReadHalf<'_> {
    /// Cancel-safe.
    pub async fn readable(&self) -> io::Result<()> {
        match self {
            Self::Tcp(half) => half.readable().await,
            Self::Unix(half) => half.readable().await,
            Self::Tls(tls) if tls.has_decrypted() => Ok(()),
            Self::Tls(tls) => tls.socket().readable().await,
        }
    }

    /// True if bytes have arrived that were not read yet.
    pub fn has_unread(&self) -> bool {
        matches!(self, Self::Tls(tls) if tls.has_decrypted()) || self.socket_bytes() > 0
    }

    /// The bytes that wait in the socket.
    pub fn socket_bytes(&self) -> usize {
        let socket = match self {
            Self::Tcp(half) => half.as_ref().as_fd(),
            Self::Unix(half) => half.as_ref().as_fd(),
            Self::Tls(tls) => tls.socket().as_fd(),
        };
        rustix::io::ioctl_fionread(socket).map_or(0, |bytes| bytes as usize)
    }
}

impl AsyncRead for ReadHalf<'_> {
    #[inline]
    fn poll_read(self: Pin<&mut Self>, context: &mut Context<'_>, buffer: &mut ReadBuf<'_>) -> Poll<io::Result<()>> {
        match self.get_mut() {
            Self::Tcp(half) => Pin::new(half).poll_read(context, buffer),
            Self::Unix(half) => Pin::new(half).poll_read(context, buffer),
            Self::Tls(tls) => tls.poll_read(context, buffer),
        }
    }
}

impl WriteHalf<'_> {
    /// § Bytes that were not taken must be the first of the next call; TLS may have encrypted them already.
    #[inline]
    pub fn try_write(&self, bytes: &[u8]) -> io::Result<usize> {
        match self {
            Self::Tcp(half) => half.try_write(bytes),
            Self::Unix(half) => half.try_write(bytes),
            Self::Tls(tls) => tls.try_write(bytes),
        }
    }

    /// Limits what the kernel queues beyond the bytes in flight. A Unix socket queues little anyway.
    #[cfg(target_os = "linux")]
    pub fn limit_unsent(&self, bytes: usize) {
        let socket = match self {
            Self::Tcp(half) => half.as_ref().as_fd(),
            Self::Unix(_) => return,
            Self::Tls(tls) => tls.socket().as_fd(),
        };
        let socket = socket2::SockRef::from(&socket);
        // `client-socket-buffer` may have set a lower limit. 0 is none.
        if !socket.tcp_notsent_lowat().is_ok_and(|set| (1..bytes as u32).contains(&set)) {
            let _ = socket.set_tcp_notsent_lowat(bytes as u32);
        }
    }

    #[cfg(not(target_os = "linux"))]
    pub fn limit_unsent(&self, _bytes: usize) {}

    /// Cancel-safe.
    pub async fn ready(&self, interest: Interest) -> io::Result<Ready> {
        match self {
            Self::Tcp(half) => half.ready(interest).await,
            Self::Unix(half) => half.ready(interest).await,
            Self::Tls(tls) => tls.socket().ready(interest).await,
        }
    }

    /// Ends when the client has ended its TLS session; never without TLS. Cancel-safe.
    pub async fn session_ended(&self) {
        match self {
            Self::Tcp(_) | Self::Unix(_) => std::future::pending().await,
            Self::Tls(tls) => tls.ended().await,
        }
    }

    /// Cancel-safe.
    pub async fn writable(&self) -> io::Result<()> {
        self.ready(Interest::WRITABLE).await.map(drop)
    }
}

impl<'a> From<tcp::WriteHalf<'a>> for WriteHalf<'a> {
    fn from(half: tcp::WriteHalf<'a>) -> Self {
        Self::Tcp(half)
    }
}
