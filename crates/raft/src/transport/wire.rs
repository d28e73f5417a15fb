//! Where connections between nodes come from: TCP, TLS, or the simulated network of the tests.

use std::any::Any;
use std::io::{self, IoSlice};
use std::net::{IpAddr, SocketAddr};
use std::os::fd::AsFd;
use std::pin::Pin;
use std::sync::Arc;
use std::task::{Context, Poll, ready};

use futures_util::future::BoxFuture;
use futures_util::{FutureExt, TryFutureExt};
use kvorum_config::tls::{self, Tls};
use kvorum_runtime::platform;
use tokio::io::{AsyncRead, AsyncWrite, ReadBuf};
use tokio::net::{TcpListener, TcpStream};

const LISTEN_BACKLOG: i32 = 256;
/// Limit on the kernel's unsent bytes per connection. A control frame waits behind at most this plus one write.
const UNSENT_BYTES_MAX: u32 = 256 * 1024;

pub trait Duplex: AsyncRead + AsyncWrite + Send + Unpin + Any {}

impl<S: AsyncRead + AsyncWrite + Send + Unpin + Any> Duplex for S {}

pub type Stream = Box<dyn Duplex>;

/// A connection being made. It yields the stream, and the address of its other end if the wire knows it.
pub type Connecting = BoxFuture<'static, io::Result<(Stream, Option<IpAddr>)>>;

pub trait Wire: Send + Sync + 'static {
    fn connect(&self, host: String, port: u16) -> BoxFuture<'static, io::Result<Stream>>;
    fn listen(&self, address: SocketAddr) -> io::Result<Arc<dyn Listener>>;

    /// Like `connect`, but goes to `ip`, if there is one, instead of resolving `host`.
    fn connect_at(&self, host: String, ip: Option<IpAddr>, port: u16) -> Connecting {
        match ip {
            Some(_) => Box::pin(std::future::ready(Err(io::ErrorKind::Unsupported.into()))),
            None => Box::pin(self.connect(host, port).map_ok(|stream| (stream, None))),
        }
    }
}

pub trait Listener: Send + Sync + 'static {
    /// The bound address, with port 0 resolved to the real port.
    fn local_address(&self) -> io::Result<SocketAddr>;
    fn accept(&self) -> BoxFuture<'_, io::Result<(Stream, SocketAddr)>>;
}

pub struct Tcp;

impl Wire for Tcp {
    fn connect(&self, host: String, port: u16) -> BoxFuture<'static, io::Result<Stream>> {
        Tls::default().connect_at(host, None, port).map_ok(|(stream, _)| stream).boxed()
    }

    fn connect_at(&self, host: String, ip: Option<IpAddr>, port: u16) -> Connecting {
        Tls::default().connect_at(host, ip, port)
    }

    fn listen(&self, address: SocketAddr) -> io::Result<Arc<dyn Listener>> {
        Ok(Arc::new(TcpListener::from_std(platform::listen(address, LISTEN_BACKLOG)?)?))
    }
}

impl Listener for TcpListener {
    fn local_address(&self) -> io::Result<SocketAddr> {
        self.local_addr()
    }

    fn accept(&self) -> BoxFuture<'_, io::Result<(Stream, SocketAddr)>> {
        Box::pin(async move {
            let (stream, from) = Self::accept(self).await?;
            Ok((boxed(stream)?, from))
        })
    }
}

impl Wire for Tls {
    fn connect(&self, host: String, port: u16) -> BoxFuture<'static, io::Result<Stream>> {
        self.connect_at(host, None, port).map_ok(|(stream, _)| stream).boxed()
    }

    fn connect_at(&self, host: String, ip: Option<IpAddr>, port: u16) -> Connecting {
        let tls = self.clone();
        Box::pin(async move {
            let socket = match ip {
                Some(ip) => TcpStream::connect((ip, port)).await?,
                None => TcpStream::connect((host.as_str(), port)).await?,
            };
            let reached = socket.peer_addr()?.ip();
            tune(&socket)?;
            // § The certificate must be valid for `host`, wherever the connection leads.
            let stream: Stream =
                if tls.is_on() { Box::new(tls.secure(&host, socket).await?) } else { Box::new(socket) };
            Ok((stream, Some(reached)))
        })
    }

    fn listen(&self, address: SocketAddr) -> io::Result<Arc<dyn Listener>> {
        if !self.is_on() {
            return Tcp.listen(address);
        }
        let listener = TcpListener::from_std(platform::listen(address, LISTEN_BACKLOG)?)?;
        Ok(Arc::new(TlsListener { listener, tls: self.clone() }))
    }
}

struct TlsListener {
    listener: TcpListener,
    tls: Tls,
}

impl Listener for TlsListener {
    fn local_address(&self) -> io::Result<SocketAddr> {
        self.listener.local_addr()
    }

    fn accept(&self) -> BoxFuture<'_, io::Result<(Stream, SocketAddr)>> {
        Box::pin(async move {
            let (socket, from) = self.listener.accept().await?;
            tune(&socket)?;
            let tls = self.tls.clone();
            let stream = Incoming::Handshaking(Box::pin(async move { tls.accept_node(socket).await }));
            Ok((Box::new(stream) as Stream, from))
        })
    }
}

/// An accepted connection whose TLS handshake runs at its first use. So a slow caller does not hold up the accept loop,
/// and the limits on the number and duration of greetings cover the handshake too.
enum Incoming {
    Handshaking(BoxFuture<'static, io::Result<tls::Stream>>),
    Open(tls::Stream),
    Failed,
}

impl Incoming {
    fn poll_open(&mut self, context: &mut Context<'_>) -> Poll<io::Result<Pin<&mut tls::Stream>>> {
        if let Self::Handshaking(handshake) = self {
            let outcome = ready!(handshake.as_mut().poll(context));
            *self = Self::Open(outcome.inspect_err(|_| *self = Self::Failed)?);
        }
        Poll::Ready(match self {
            Self::Open(stream) => Ok(Pin::new(stream)),
            Self::Handshaking(_) | Self::Failed => Err(io::ErrorKind::NotConnected.into()),
        })
    }
}

impl AsyncRead for Incoming {
    fn poll_read(self: Pin<&mut Self>, context: &mut Context<'_>, buffer: &mut ReadBuf<'_>) -> Poll<io::Result<()>> {
        ready!(self.get_mut().poll_open(context))?.poll_read(context, buffer)
    }
}

impl AsyncWrite for Incoming {
    fn poll_write(self: Pin<&mut Self>, context: &mut Context<'_>, bytes: &[u8]) -> Poll<io::Result<usize>> {
        ready!(self.get_mut().poll_open(context))?.poll_write(context, bytes)
    }

    fn poll_write_vectored(
        self: Pin<&mut Self>,
        context: &mut Context<'_>,
        parts: &[IoSlice<'_>],
    ) -> Poll<io::Result<usize>> {
        ready!(self.get_mut().poll_open(context))?.poll_write_vectored(context, parts)
    }

    fn poll_flush(self: Pin<&mut Self>, context: &mut Context<'_>) -> Poll<io::Result<()>> {
        ready!(self.get_mut().poll_open(context))?.poll_flush(context)
    }

    fn poll_shutdown(self: Pin<&mut Self>, context: &mut Context<'_>) -> Poll<io::Result<()>> {
        ready!(self.get_mut().poll_open(context))?.poll_shutdown(context)
    }

    fn is_write_vectored(&self) -> bool {
        true
    }
}

/// Makes the current runtime watch the socket of an accepted stream, in place of the runtime that accepted it.
pub fn move_here(stream: &mut Stream) -> io::Result<()> {
    let stream: &mut dyn Any = &mut **stream;
    let socket = if stream.is::<TcpStream>() {
        stream.downcast_mut::<TcpStream>()
    } else {
        match stream.downcast_mut::<Incoming>() {
            Some(Incoming::Open(tls::Stream::Plain(socket))) => Some(socket),
            Some(Incoming::Open(tls::Stream::Tls(secured))) => Some(secured.get_mut().0),
            Some(Incoming::Handshaking(_) | Incoming::Failed) | None => None,
        }
    };
    if let Some(socket) = socket {
        *socket = TcpStream::from_std(socket.as_fd().try_clone_to_owned()?.into())?;
    }
    Ok(())
}

fn tune(socket: &TcpStream) -> io::Result<()> {
    socket.set_nodelay(true)?;
    platform::limit_unsent_bytes(&socket.into(), UNSENT_BYTES_MAX)
}

fn boxed(stream: TcpStream) -> io::Result<Stream> {
    tune(&stream)?;
    Ok(Box::new(stream))
}
