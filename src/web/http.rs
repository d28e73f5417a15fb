//! The HTTP port's connections: accepting them, TLS, their limits, and the headers that every response carries.
//!
//! The responses come from `http_pages.rs` and `web/`.

use std::convert::Infallible;
use std::io;
use std::sync::Arc;
use std::time::Duration;

use futures_util::future::BoxFuture;
use http_body_util::combinators::UnsyncBoxBody;
use http_body_util::{BodyExt, Full};
use hyper::body::{Bytes, Incoming};
use hyper::header::{CONTENT_TYPE, HeaderValue};
use hyper::server::conn::http1;
use hyper::service::service_fn;
use hyper::{Request, Response, StatusCode};
use hyper_util::rt::{TokioIo, TokioTimer};
use kvorum_config::daemon::stopped;
use kvorum_config::tls::Tls;
use kvorum_runtime::metrics::NodeMetrics;
use kvorum_runtime::task::Spawn;
use kvorum_server::GatewayPeer;
use parking_lot::Mutex;
use tokio::net::{TcpListener, TcpStream};
use tokio::sync::watch;
use tokio::task::{AbortHandle, JoinSet};
use tokio::time::Instant;

use crate::web::key_client::SpareClient;

/// Connections served at a time. A further one takes the place of an idle one.
pub const HTTP_CONNECTIONS_MAX: usize = 64;
/// A connection has this long to send its request before it can be closed to admit another connection.
const IDLE_TIME_MIN: Duration = Duration::from_millis(25);
const HEADER_TIME_MAX: Duration = Duration::from_secs(5);
/// How long open connections may take to finish after a stop.
const DRAIN_TIME_MAX: Duration = Duration::from_secs(1);
/// Pause after a failed accept (out of file descriptors), which would otherwise fail again at once.
const ACCEPT_PAUSE: Duration = Duration::from_millis(100);

/// § A browser must not guess a response's type, run it, cache it or hand it to another origin.
const HEADERS: [(&str, &str); 4] = [
    ("x-content-type-options", "nosniff"),
    ("content-security-policy", "default-src 'none'; frame-ancestors 'none'"),
    ("cache-control", "no-store"),
    ("cross-origin-resource-policy", "same-origin"),
];

pub type HttpBody = UnsyncBoxBody<Bytes, io::Error>;
pub type HttpResponse = Response<HttpBody>;
pub type HttpResponder = Arc<dyn Fn(Request<Incoming>, GatewayPeer) -> BoxFuture<'static, HttpResponse> + Send + Sync>;

/// Since when a connection has been waiting for its client; `None` while a response is being computed.
type IdleSince = Arc<Mutex<Option<Instant>>>;

struct OpenConnection {
    task: AbortHandle,
    idle_since: IdleSince,
}

pub fn http_response(status: StatusCode, content_type: &'static str, body: impl Into<Bytes>) -> HttpResponse {
    let mut response = Response::new(Full::new(body.into()).map_err(|never| match never {}).boxed_unsync());
    *response.status_mut() = status;
    response.headers_mut().insert(CONTENT_TYPE, HeaderValue::from_static(content_type));
    for (name, value) in HEADERS {
        response.headers_mut().insert(name, HeaderValue::from_static(value));
    }
    response
}

/// Serves until `stop` turns true or its sender is gone, then finishes open requests within a second.
pub async fn serve_requests(
    listener: TcpListener,
    tls: Tls,
    responder: HttpResponder,
    mut stop: watch::Receiver<bool>,
) {
    let mut connections = JoinSet::new();
    let mut open = Vec::new();
    loop {
        let stream = tokio::select! {
            () = stopped(&mut stop) => break,
            stream = accept(&listener, &mut open) => stream,
        };
        while connections.try_join_next().is_some() {}
        let idle_since = Arc::new(Mutex::new(Some(Instant::now())));
        let task = connections.start(serve_connection(
            stream,
            tls.clone(),
            responder.clone(),
            idle_since.clone(),
            stop.clone(),
        ));
        open.push(OpenConnection { task, idle_since });
    }
    drop(listener);
    let drained = async { while connections.join_next().await.is_some() {} };
    // Whatever is still open after that is aborted when the set is dropped.
    let _ = tokio::time::timeout(DRAIN_TIME_MAX, drained).await;
}

/// The next connection, once the limit on open connections allows it.
async fn accept(listener: &TcpListener, open: &mut Vec<OpenConnection>) -> TcpStream {
    loop {
        match listener.accept().await {
            Ok((stream, _)) => {
                close_longest_idle(open).await;
                return stream;
            }
            Err(error) => {
                tracing::warn!(%error, "cannot accept a connection on the HTTP port");
                tokio::time::sleep(ACCEPT_PAUSE).await;
            }
        }
    }
}

/// At the limit, closes the connection that has been idle longest, so that idle connections cannot hold up a probe.
async fn close_longest_idle(open: &mut Vec<OpenConnection>) {
    loop {
        open.retain(|connection| !connection.task.is_finished());
        if open.len() < HTTP_CONNECTIONS_MAX {
            return;
        }
        let idle = open.iter().enumerate().filter_map(|(index, open)| Some(((*open.idle_since.lock())?, index)));
        if let Some((_, index)) = idle.min().filter(|(since, _)| since.elapsed() >= IDLE_TIME_MIN) {
            open.swap_remove(index).task.abort();
            NodeMetrics::limit_reached("http_connections").increment(1);
            return;
        }
        tokio::time::sleep(IDLE_TIME_MIN).await;
    }
}

async fn serve_connection(
    stream: TcpStream,
    tls: Tls,
    responder: HttpResponder,
    idle_since: IdleSince,
    mut stop: watch::Receiver<bool>,
) {
    let (Ok(remote), Ok(local)) = (stream.peer_addr(), stream.local_addr()) else { return };
    // A streamed body follows its head in a write of its own, which must not wait for an acknowledgement.
    let _ = stream.set_nodelay(true);
    let Ok(stream) = tls.accept(stream).await else { return };
    let spare_client = SpareClient::default();
    let service = service_fn(move |mut request: Request<Incoming>| {
        request.extensions_mut().insert(spare_client.clone());
        let responder = responder.clone();
        let idle_since = idle_since.clone();
        async move {
            *idle_since.lock() = None;
            let response = responder(request, GatewayPeer { remote, local }).await;
            *idle_since.lock() = Some(Instant::now());
            Ok::<_, Infallible>(response)
        }
    });
    let mut http = http1::Builder::new();
    http.timer(TokioTimer::new()).header_read_timeout(HEADER_TIME_MAX).max_buf_size(16 << 10);
    let connection = http.serve_connection(TokioIo::new(stream), service);
    tokio::pin!(connection);
    // A client that goes away or sends nonsense is its own affair.
    tokio::select! {
        _ = connection.as_mut() => {}
        _ = stopped(&mut stop) => {
            connection.as_mut().graceful_shutdown();
            let _ = connection.await;
        }
    }
}
