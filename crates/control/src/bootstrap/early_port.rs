//! The client port while a node forms or joins its cluster. `early_answers.rs` has the replies.
//!
//! The port stays open until the node serves: the server takes over the listeners and the clients' connections.
//! Requests that arrive during the hand-over wait in their sockets.

use std::io;
use std::net::SocketAddr;
use std::sync::Arc;
use std::time::Duration;

use kvorum_config::TCP_BACKLOG;
use kvorum_config::tls::Stream;
use kvorum_protocol::{Protocol, ReadLimits, Reply, RequestReader, Requests};
use kvorum_runtime::task::Spawn;
use kvorum_topology::{ClusterId, KeyState, Probe};
use parking_lot::Mutex;
use tokio::io::{AsyncReadExt, AsyncWriteExt};
use tokio::net::{TcpListener, TcpStream};
use tokio::sync::watch;
use tokio::task::JoinSet;
use tokio::time::{Instant, timeout_at};

use crate::bootstrap::calls::Origin;
use crate::bootstrap::early_answers::{EarlyAnswers, EarlyMember, Visitor};
use crate::bootstrap::settings::FormationConfig;

const CONNECTIONS_MAX: usize = 256;
const ACCEPT_PAUSE: Duration = Duration::from_millis(100);
/// When the early port stops, a connection has this long to finish the handshake or request that it has begun.
const FINISH_TIME_MAX: Duration = Duration::from_millis(500);
/// One request at a time, since AUTH lifts the limits for the next one.
const LIMITS: ReadLimits = ReadLimits { word_bytes_max: 1 << 20, request_bytes_max: 2 << 20, requests_max: 1 };

pub struct EarlyPort {
    /// Dropped to stop the tasks.
    running: watch::Sender<()>,
    tasks: JoinSet<(TcpListener, Vec<EarlyClient>)>,
}

/// What the server takes over. It is empty if the port was not opened early.
#[derive(Debug, Default)]
pub struct OpenPort {
    pub listeners: Vec<TcpListener>,
    pub clients: Vec<EarlyClient>,
}

/// A client connection that is idle between two requests.
#[derive(Debug)]
pub struct EarlyClient {
    /// Still a plain stream if the TLS handshake has not begun.
    pub stream: Stream,
    /// The client has sent the node's `requirepass`.
    pub has_logged_in: bool,
}

impl EarlyPort {
    pub fn open(answers: &Arc<EarlyAnswers>, addresses: &[SocketAddr]) -> io::Result<Self> {
        let running = watch::Sender::new(());
        let mut tasks = JoinSet::new();
        for address in addresses {
            let listener = kvorum_runtime::platform::listen(*address, TCP_BACKLOG)
                .and_then(TcpListener::from_std)
                .map_err(|error| io::Error::new(error.kind(), format!("cannot listen on {address}: {error}")))?;
            tasks.start(accept(listener, answers.clone(), running.subscribe()));
        }
        Ok(Self { running, tasks })
    }

    /// Opens the port of a member of `cluster`. Clients get the error that `refusal` returns.
    pub(crate) fn open_for(
        member: Arc<dyn EarlyMember>,
        (cluster, key): (ClusterId, KeyState),
        config: &FormationConfig,
        addresses: &[SocketAddr],
        refusal: impl Fn() -> String + Send + Sync + 'static,
    ) -> io::Result<Self> {
        let probe = Mutex::new((Probe::Member { cluster }, key.key()));
        let answers = EarlyAnswers { config: config.clone(), probe, others: Box::new(refusal), member: Some(member) };
        Self::open(&Arc::new(answers), addresses)
    }

    pub(crate) async fn stop(self) -> OpenPort {
        drop(self.running);
        let mut port = OpenPort::default();
        for (listener, clients) in self.tasks.join_all().await {
            port.listeners.push(listener);
            port.clients.extend(clients);
        }
        port
    }
}

async fn accept(
    listener: TcpListener,
    answers: Arc<EarlyAnswers>,
    mut stop: watch::Receiver<()>,
) -> (TcpListener, Vec<EarlyClient>) {
    let mut connections = JoinSet::new();
    loop {
        tokio::select! {
            biased;
            _ = stop.changed() => break,
            Some(_) = connections.join_next() => (),
            accepted = listener.accept(), if connections.len() < CONNECTIONS_MAX => match accepted {
                Ok((socket, _)) => drop(connections.start(serve(socket, answers.clone(), stop.clone()))),
                // File descriptors have probably run out. Pause, because the connection is still waiting.
                Err(_) => tokio::time::sleep(ACCEPT_PAUSE).await,
            }
        }
    }
    let mut clients = Vec::new();
    let deadline = Instant::now() + FINISH_TIME_MAX;
    while let Ok(Some(ended)) = timeout_at(deadline, connections.join_next()).await {
        clients.extend(ended.ok().flatten());
    }
    (listener, clients)
}

/// Answers requests until the early port stops. `None` if the connection has closed or cannot be handed over.
async fn serve(socket: TcpStream, answers: Arc<EarlyAnswers>, mut stop: watch::Receiver<()>) -> Option<EarlyClient> {
    tokio::select! {
        biased;
        _ = stop.changed() => return Some(EarlyClient { stream: Stream::Plain(socket), has_logged_in: false }),
        _ = socket.readable() => (),
    }
    let remote = socket.peer_addr().ok()?.ip();
    let local = socket.local_addr().ok()?.ip();
    let tls = &answers.config.tls;
    let mut stream = tls.accept(socket).await.ok()?;
    let lacks_certificate = tls.is_on() && !stream.has_verified_certificate();
    let mut visitor = Visitor::new(Origin { remote, local, lacks_certificate });
    let mut reader = RequestReader::new(LIMITS);
    let mut requests = Requests::default();
    let mut buffer = Vec::new();
    loop {
        if requests.is_empty() {
            tokio::select! {
                biased;
                _ = stop.changed(), if buffer.is_empty() => break,
                read = stream.read_buf(&mut buffer) => read.ok().filter(|count| *count > 0)?,
            };
        }
        requests.clear();
        reader.set_authenticated(answers.is_authenticated(&visitor));
        let consumed = reader.decode(&buffer, &mut requests).ok()?;
        if !requests.is_empty() {
            let mut reply = Reply::new(Protocol::Resp2);
            answers.answer(&requests.get(0, &buffer), &mut visitor, &mut reply).await;
            stream.write_all(reply.buffer()).await.ok()?;
            stream.flush().await.ok()?;
        }
        buffer.drain(..consumed);
    }
    visitor.can_be_served().then_some(EarlyClient { stream, has_logged_in: visitor.has_logged_in })
}
