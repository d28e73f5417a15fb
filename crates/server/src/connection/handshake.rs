//! Turns an accepted socket into a client's stream, with a TLS handshake if TLS is on.
//!
//! A client counts towards `maxclients` during its handshake. The Unix socket never uses TLS.

use std::io;
use std::sync::atomic::Ordering;

use kvorum_config::tls::{Tls, TlsSocket};
use kvorum_runtime::metrics::NodeMetrics;
use tokio::io::AsyncWriteExt;
use tokio::net::{TcpStream, UnixStream};
use tokio::sync::OwnedSemaphorePermit;

use crate::clients::Client;
use crate::session::{Accepted, Stream};

/// How many refused clients at a time are sent the reason over TLS. Further clients are closed without a reason.
pub const REFUSAL_COUNT_MAX: usize = 16;
const REFUSAL_TIME_MAX: std::time::Duration = std::time::Duration::from_secs(2);

/// `None` if the handshake fails, or the client is killed first.
pub async fn open(accepted: Accepted, client: &Client, tls: &Tls) -> Option<Stream> {
    let stream = match accepted {
        Accepted::Unix(socket) => return UnixStream::from_std(socket).ok().map(Stream::Unix),
        Accepted::Tcp(socket) if !tls.is_on() => return TcpStream::from_std(socket).ok().map(Stream::Tcp),
        Accepted::Tcp(socket) => tokio::select! {
            outcome = tls.accept(TcpStream::from_std(socket).ok()?) => {
                outcome.inspect_err(|error| report(error, client)).ok()?
            }
            () = client.killed() => return None,
        },
        Accepted::Encrypted(stream) => stream,
    };
    client.has_verified_certificate.store(stream.has_verified_certificate(), Ordering::Relaxed);
    Some(Stream::Tls(Box::new(TlsSocket::new(stream)?)))
}

fn report(error: &io::Error, client: &Client) {
    NodeMetrics::limit_reached("tls-handshake-time").increment(u64::from(error.kind() == io::ErrorKind::TimedOut));
    tracing::debug!(client = %client.addr, %error, "a TLS handshake failed");
}

/// Sends an error reply, over TLS if that is on, and closes. `_place` is one of the [`REFUSAL_COUNT_MAX`] permits.
pub async fn refuse(socket: std::net::TcpStream, reply: String, tls: Tls, _place: OwnedSemaphorePermit) {
    let tell = async {
        let mut stream = tls.accept(TcpStream::from_std(socket)?).await?;
        stream.write_all(reply.as_bytes()).await?;
        stream.shutdown().await?;
        // Closing a socket with an unread request resets it, which may discard the reply.
        tokio::io::copy(&mut stream, &mut tokio::io::sink()).await
    };
    let _ = tokio::time::timeout(REFUSAL_TIME_MAX, tell).await;
}
