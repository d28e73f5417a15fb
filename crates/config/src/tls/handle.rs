//! A node's TLS: handshakes in both directions, with certificates that can be replaced while the node runs.
//!
//! A reload affects new connections only. § Files that cannot be used never replace the certificates in force.

use std::net::SocketAddr;
use std::sync::Arc;
use std::time::{Duration, Instant};
use std::{fmt, io};

use arc_swap::ArcSwap;
use parking_lot::Mutex;
use rustls::pki_types::ServerName;
use rustls::server::Acceptor;
use tokio::net::TcpStream;
use tokio::sync::Semaphore;
use tokio_rustls::{LazyConfigAcceptor, TlsAcceptor, TlsConnector, TlsStream};

use super::credentials::{Credentials, Expiry, NODE_PROTOCOL, fingerprint};
use super::error::{TlsError, explain, needs_reissue};
use super::stream::Stream;
use crate::Config;

const HANDSHAKE_TIME_MAX: Duration = Duration::from_secs(10);
/// Handshakes in progress at the client and HTTP ports. Further callers wait, within their time limit.
const HANDSHAKE_COUNT_MAX: usize = 1024;
/// Anybody can cause a failed handshake, so warnings about them are this far apart.
const ADVICE_INTERVAL: Duration = Duration::from_secs(60);
const PLAINTEXT_REFUSAL: &[u8] = b"-ERR this port accepts only TLS connections\r\n";

/// Cheap to clone. The default has TLS off.
#[derive(Clone, Default)]
pub struct Tls(Option<Arc<Enabled>>);

struct Enabled {
    config: Config,
    credentials: ArcSwap<Credentials>,
    /// The fingerprint of the files that are in force. Locked during a reload.
    loaded: Mutex<[u8; 32]>,
    handshakes: Semaphore,
    advised_at: Mutex<Option<Instant>>,
}

impl Tls {
    /// Reads the certificate files, if TLS is on. Blocks.
    pub fn new(config: &Config) -> Result<Self, TlsError> {
        if !config.tls {
            return Ok(Self::default());
        }
        let loaded = Mutex::new(fingerprint(config));
        let credentials = Credentials::load(config, &own_name(config))?;
        match credentials.objection {
            Some(objection) if config.names_peers() => return Err(objection),
            Some(ref objection) => tracing::warn!("this node can serve only on its own, because {objection}"),
            None => (),
        }
        let credentials = ArcSwap::from_pointee(credentials);
        let handshakes = Semaphore::new(HANDSHAKE_COUNT_MAX);
        let advised_at = Mutex::default();
        Ok(Self(Some(Arc::new(Enabled { config: config.clone(), credentials, loaded, handshakes, advised_at }))))
    }

    pub fn is_on(&self) -> bool {
        self.0.is_some()
    }

    /// Of the certificates in force. Empty if TLS is off.
    pub fn expiries(&self) -> Vec<Expiry> {
        self.0.as_ref().map(|tls| tls.credentials.load().expiries.clone()).unwrap_or_default()
    }

    /// True if the files differ from the certificates in force. Blocks.
    pub fn have_files_changed(&self) -> bool {
        self.0.as_ref().is_some_and(|tls| fingerprint(&tls.config) != *tls.loaded.lock())
    }

    /// Reads the files again. On an error the old certificates stay in force. Blocks.
    pub fn reload(&self) -> Result<(), TlsError> {
        let Some(tls) = &self.0 else { return Ok(()) };
        let mut loaded = tls.loaded.lock();
        // Taken first, so that a change during the reload is noticed afterwards.
        let current = fingerprint(&tls.config);
        let mut next = Credentials::load(&tls.config, &own_name(&tls.config))?;
        if let Some(objection) = next.objection.take_if(|_| tls.credentials.load().objection.is_none()) {
            return Err(objection);
        }
        tls.credentials.store(Arc::new(next));
        *loaded = current;
        Ok(())
    }

    /// The handshake at the client or HTTP port, under `tls-auth-clients`. It may take seconds, so call it in the
    /// connection's own task, not in the loop that accepts.
    pub async fn accept(&self, socket: TcpStream) -> io::Result<Stream> {
        let Some(tls) = &self.0 else { return Ok(Stream::Plain(socket)) };
        within_time_limit(async {
            // Before the permit, so that silent connections cannot keep others from their handshakes.
            refuse_plaintext(&socket).await?;
            let _permit = tls.handshakes.acquire().await.map_err(io::Error::other)?;
            let client = socket.peer_addr()?;
            let start = LazyConfigAcceptor::new(Acceptor::default(), socket).await?;
            let is_node = start.client_hello().alpn().is_some_and(|mut names| names.any(|name| name == NODE_PROTOCOL));
            let credentials = tls.credentials.load_full();
            let config = if is_node { &credentials.for_nodes } else { &credentials.for_clients };
            start.into_stream(config.clone()).await.inspect_err(|error| tls.advise(client, error))
        })
        .await
    }

    /// The handshake at the peer port, which always demands a certificate. The caller limits how many run at once.
    pub async fn accept_node(&self, socket: TcpStream) -> io::Result<Stream> {
        let Some(tls) = &self.0 else { return Ok(Stream::Plain(socket)) };
        let acceptor = TlsAcceptor::from(tls.credentials.load().for_nodes.clone());
        within_time_limit(acceptor.accept(socket)).await
    }

    /// Connects to another node: verifies its certificate and presents ours. If that node refuses ours, the first read
    /// fails.
    pub async fn connect(&self, host: &str, port: u16) -> io::Result<Stream> {
        let socket = TcpStream::connect((host, port)).await?;
        socket.set_nodelay(true)?;
        self.secure(host, socket).await
    }

    /// Like `connect`, on a socket that is connected already.
    pub async fn secure(&self, host: &str, socket: TcpStream) -> io::Result<Stream> {
        let Some(tls) = &self.0 else { return Ok(Stream::Plain(socket)) };
        let connector = TlsConnector::from(tls.credentials.load().to_nodes.clone());
        within_time_limit(connector.connect(server_name(host)?, socket)).await
    }
}

impl Enabled {
    /// The client sees only a TLS alert, so the log has to say why a certificate that worked with Redis is refused.
    fn advise(&self, client: SocketAddr, error: &io::Error) {
        let Some(advice) = needs_reissue(error) else { return };
        let mut advised_at = self.advised_at.lock();
        if advised_at.is_none_or(|at| at.elapsed() >= ADVICE_INTERVAL) {
            *advised_at = Some(Instant::now());
            tracing::warn!(%client, "refused a client: {advice}");
        }
    }
}

impl fmt::Debug for Tls {
    fn fmt(&self, formatter: &mut fmt::Formatter<'_>) -> fmt::Result {
        formatter.write_str(if self.is_on() { "Tls(on)" } else { "Tls(off)" })
    }
}

pub(super) fn server_name(host: &str) -> io::Result<ServerName<'static>> {
    ServerName::try_from(host.to_owned()).map_err(|error| io::Error::new(io::ErrorKind::InvalidInput, error))
}

/// The host that this node's certificate must name. A restarted member may be known by a host that no flag gives, so
/// without such a flag this is the loopback address, which is not checked.
fn own_name(config: &Config) -> ServerName<'static> {
    let named = config.named_host().and_then(|host| server_name(&host).ok());
    named.unwrap_or_else(|| std::net::Ipv4Addr::LOCALHOST.into())
}

/// Boxes the handshake, which takes kilobytes, to keep the callers' futures small when TLS is off.
pub(super) fn within_time_limit<S: Into<TlsStream<TcpStream>>>(
    handshake: impl Future<Output = io::Result<S>>,
) -> impl Future<Output = io::Result<Stream>> {
    Box::pin(async {
        match tokio::time::timeout(HANDSHAKE_TIME_MAX, handshake).await {
            Ok(outcome) => Ok(Stream::Tls(Box::new(outcome.map_err(explain)?.into()))),
            Err(_) => Err(io::Error::new(io::ErrorKind::TimedOut, "the TLS handshake timed out")),
        }
    })
}

/// Waits for the first byte. A Redis client that was not set up for TLS gets an error that it can show.
async fn refuse_plaintext(socket: &TcpStream) -> io::Result<()> {
    let mut first = [0];
    socket.peek(&mut first).await?;
    if first != *b"*" {
        return Ok(());
    }
    socket.writable().await?;
    // Closing a socket with unread bytes resets it, which may discard the reply.
    socket.try_read(&mut [0; 4096])?;
    socket.try_write(PLAINTEXT_REFUSAL)?;
    Err(io::Error::new(io::ErrorKind::InvalidData, "the client does not use TLS"))
}
