//! Blocking connections with or without TLS, for the command line.

use std::io::{self, Read, Write};
use std::net::TcpStream;
use std::path::{Path, PathBuf};
use std::sync::Arc;

use rustls::{ClientConfig, ClientConnection, DEFAULT_VERSIONS, StreamOwned};

use super::error::{TlsError, explain};
use super::files::{IdentityFiles, read_authorities};
use super::handle::{server_name, within_time_limit};
use super::stream::Stream;
use super::trust::{HostCheck, Trust};

/// Where Debian, Red Hat, SUSE, and Alpine or macOS keep their lists of public authorities.
const SYSTEM_AUTHORITIES: [&str; 4] = [
    "/etc/ssl/certs/ca-certificates.crt",
    "/etc/pki/tls/certs/ca-bundle.crt",
    "/etc/ssl/ca-bundle.pem",
    "/etc/ssl/cert.pem",
];

/// Cheap to clone. The default has TLS off.
#[derive(Debug, Clone, Default)]
pub struct Connector(Option<Arc<ClientConfig>>);

#[derive(Debug)]
pub enum BlockingStream {
    Plain(TcpStream),
    Tls(Box<StreamOwned<ClientConnection, TcpStream>>),
}

impl Connector {
    /// Turns TLS on. Without `authorities` the system's are trusted. § Those sign for anybody, so the host is then
    /// always checked, whatever `verify_host` says.
    pub fn new(
        authorities: Option<&Path>,
        identity: Option<&IdentityFiles>,
        verify_host: bool,
    ) -> Result<Self, TlsError> {
        let (path, host_check) = match authorities {
            Some(path) => (path.to_owned(), HostCheck::of_setting(verify_host)),
            None => (system_authorities().ok_or(TlsError::NoAuthorities)?, HostCheck::Always),
        };
        let listed = read_authorities(&[&path])?;
        let trust = Trust::new(&listed, &path, host_check)?;
        let identity = identity.map(|files| files.load(&listed)).transpose()?.map(|identity| identity.certified);
        Ok(Self(Some(Arc::new(trust.client_config(identity, DEFAULT_VERSIONS)))))
    }

    /// True if the identity can be read, and a server with these authorities would accept it from a client.
    pub fn can_present(identity: &IdentityFiles, authorities: &Path) -> bool {
        let Ok(listed) = read_authorities(&[authorities]) else { return false };
        let loaded = (Trust::new(&listed, authorities, HostCheck::Never), identity.load(&listed));
        matches!(loaded, (Ok(trust), Ok(identity)) if trust.check_client(&identity.certified).is_ok())
    }

    pub fn is_on(&self) -> bool {
        self.0.is_some()
    }

    /// Like [`Self::secure`], for a node that is another cluster's client.
    pub async fn secure_without_blocking(&self, host: &str, socket: tokio::net::TcpStream) -> io::Result<Stream> {
        let Some(config) = &self.0 else { return Ok(Stream::Plain(socket)) };
        within_time_limit(tokio_rustls::TlsConnector::from(config.clone()).connect(server_name(host)?, socket)).await
    }

    /// Shakes hands on a socket that is connected to `host`. The socket's timeouts apply.
    pub fn secure(&self, host: &str, mut socket: TcpStream) -> io::Result<BlockingStream> {
        let Some(config) = &self.0 else { return Ok(BlockingStream::Plain(socket)) };
        let mut session = ClientConnection::new(config.clone(), server_name(host)?).map_err(io::Error::other)?;
        while session.is_handshaking() {
            session.complete_io(&mut socket).map_err(|error| match error.kind() {
                io::ErrorKind::WouldBlock | io::ErrorKind::UnexpectedEof => {
                    io::Error::new(error.kind(), "no answer to the TLS handshake; does the server use TLS?")
                }
                _ => explain(error),
            })?;
        }
        Ok(BlockingStream::Tls(Box::new(StreamOwned::new(session, socket))))
    }
}

fn system_authorities() -> Option<PathBuf> {
    let named = std::env::var_os("SSL_CERT_FILE").filter(|path| !path.is_empty()).map(PathBuf::from);
    named.or_else(|| SYSTEM_AUTHORITIES.iter().map(PathBuf::from).find(|path| path.exists()))
}

impl BlockingStream {
    /// For timeouts and other socket options.
    pub fn socket(&self) -> &TcpStream {
        match self {
            Self::Plain(socket) => socket,
            Self::Tls(stream) => &stream.sock,
        }
    }
}

impl Read for BlockingStream {
    fn read(&mut self, buffer: &mut [u8]) -> io::Result<usize> {
        match self {
            Self::Plain(socket) => socket.read(buffer),
            Self::Tls(stream) => match stream.read(buffer) {
                // A close without TLS's goodbye is an ordinary end, because replies are delimited.
                Err(error) if error.kind() == io::ErrorKind::UnexpectedEof => Ok(0),
                other => other.map_err(explain),
            },
        }
    }
}

impl Write for BlockingStream {
    fn write(&mut self, bytes: &[u8]) -> io::Result<usize> {
        match self {
            Self::Plain(socket) => socket.write(bytes),
            Self::Tls(stream) => stream.write(bytes).map_err(explain),
        }
    }

    fn flush(&mut self) -> io::Result<()> {
        match self {
            Self::Plain(socket) => socket.flush(),
            Self::Tls(stream) => stream.flush().map_err(explain),
        }
    }
}
