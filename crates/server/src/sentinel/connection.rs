//! One connection to the Sentinel port. It holds at most one request and its reply at a time.
//!
//! § A node without a view closes the connection and sends no error. Clients try the next Sentinel after a connection
//! error, but hand an error reply to the application.

use std::io;
use std::sync::Arc;
use std::time::Duration;

use bytes::{Buf, BufMut, BytesMut};
use kvorum_command::SentinelError;
use kvorum_config::tls::Stream;
use kvorum_protocol::{ProtocolError, ReadLimits, Reply, RequestReader, Requests};
use kvorum_runtime::metrics::NodeMetrics;
use tokio::io::{AsyncReadExt, AsyncWriteExt};
use tokio::net::TcpStream;
use tokio::sync::watch;
use tokio::time::timeout;

use crate::local_node::LocalNode;
use crate::sentinel::session::Session;
use crate::sentinel::view::View;
use crate::session::Flow;

/// Enough for a HELLO with the longest password.
const REQUEST_BYTES_MAX: usize = 20 << 10;
/// How long a client may leave its socket full.
const WRITE_TIME_MAX: Duration = Duration::from_secs(10);
/// How long a client is given to read its last reply.
const FAREWELL_TIME_MAX: Duration = Duration::from_secs(1);

pub async fn serve(socket: std::net::TcpStream, id: i64, local: Arc<LocalNode>, views: watch::Receiver<Option<View>>) {
    let served = async {
        let mut stream = local.tls().accept(TcpStream::from_std(socket)?).await?;
        converse(&mut stream, id, &local, views).await?;
        // Closing a socket with an unread request resets it, which may discard the last reply.
        let farewell = async {
            stream.shutdown().await?;
            tokio::io::copy(&mut stream, &mut tokio::io::sink()).await
        };
        timeout(FAREWELL_TIME_MAX, farewell).await?
    };
    if let Err(error) = served.await {
        tracing::debug!(%error, "a connection to the Sentinel port broke");
    }
}

async fn converse(
    stream: &mut Stream,
    id: i64,
    local: &LocalNode,
    mut views: watch::Receiver<Option<View>>,
) -> io::Result<()> {
    let reached = stream.socket().local_addr()?.ip().to_canonical();
    // Behind a port mapping, an announced loopback address is right and the socket's address is not.
    let adapt = |view: View| if local.config.announce_host.is_some() { view } else { view.reached_at(reached) };
    let Some(view) = views.borrow_and_update().clone() else { return Ok(()) };
    let mut session = Session::new(id, local, adapt(view));
    let mut reply = Reply::default();
    let limits = ReadLimits { request_bytes_max: REQUEST_BYTES_MAX, requests_max: 1, ..ReadLimits::default() };
    let mut reader = RequestReader::new(limits);
    let mut buffer = BytesMut::new();
    // The limit above is as strict as the data port's limit before AUTH.
    reader.set_authenticated(true);
    loop {
        let mut requests = Requests::default();
        let flow = match reader.decode(&buffer, &mut requests) {
            Ok(0) if buffer.len() < REQUEST_BYTES_MAX => {
                let available_bytes = REQUEST_BYTES_MAX - buffer.len();
                let mut available = (&mut buffer).limit(available_bytes);
                tokio::select! {
                    biased;
                    Ok(()) = views.changed() => {
                        let Some(view) = views.borrow_and_update().clone() else { return Ok(()) };
                        session.follow(adapt(view), &mut reply);
                        Flow::Continue
                    }
                    count = stream.read_buf(&mut available) => if count? == 0 { Flow::Close } else { Flow::Continue },
                }
            }
            Ok(0) | Err(ProtocolError::RequestTooBig) => {
                NodeMetrics::limit_reached("sentinel-request-bytes").increment(1);
                reply.error(&SentinelError::RequestTooLarge(REQUEST_BYTES_MAX).to_string());
                Flow::Close
            }
            Ok(consumed) => {
                let is_blank = requests.is_empty();
                let flow =
                    if is_blank { Flow::Continue } else { session.answer(&requests.get(0, &buffer), &mut reply) };
                buffer.advance(consumed);
                flow
            }
            Err(error) => {
                reply.error(&format!("ERR {error}"));
                Flow::Close
            }
        };
        send(stream, &reply.take()).await?;
        if flow == Flow::Close {
            return Ok(());
        }
    }
}

async fn send(stream: &mut Stream, bytes: &[u8]) -> io::Result<()> {
    let write = async {
        stream.write_all(bytes).await?;
        stream.flush().await
    };
    timeout(WRITE_TIME_MAX, write)
        .await
        .inspect_err(|_| NodeMetrics::limit_reached("sentinel-write-time").increment(1))?
}
