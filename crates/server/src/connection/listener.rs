//! Accepts clients: one loop per bound address, one task per client, on the worker that `placement` chooses.

use std::io;
use std::net::{IpAddr, Ipv4Addr, SocketAddr};
use std::os::fd::{AsFd, AsRawFd};
use std::sync::Arc;
use std::time::Duration;

use kvorum_command::WireError;
use kvorum_config::TCP_BACKLOG;
use kvorum_config::tls;
use kvorum_control::bootstrap::{EarlyClient, OpenPort};
use kvorum_runtime::clock::until_tick;
use kvorum_runtime::metrics::NodeMetrics;
use kvorum_runtime::platform::{self, SocketFile};
use kvorum_runtime::task::Spawn;
use socket2::{SockRef, TcpKeepalive};
use tokio::net::{TcpListener, UnixListener};
use tokio::runtime::Handle;
use tokio::sync::{OwnedSemaphorePermit, Semaphore, watch};
use tokio::task::JoinSet;

use crate::clients::{Eviction, Signal};
use crate::commands::{PROTECTED_MODE_TEXT, QUESTIONERS_MAX, node_questions};
use crate::connection::handshake;
use crate::connection::lifetime::{self, Registered};
use crate::connection::placement::Placement;
use crate::session::Accepted;
use crate::shared::Shared;

/// Pause after accept failed, usually for want of file descriptors.
pub const ACCEPT_PAUSE: Duration = Duration::from_millis(100);
const SWEEP_INTERVAL: Duration = Duration::from_secs(1);
/// The address of every client of the Unix socket. § It is a loopback address, so protected mode lets them in.
const UNIX_CLIENT: SocketAddr = SocketAddr::new(IpAddr::V4(Ipv4Addr::LOCALHOST), 0);

#[derive(Debug)]
pub struct Listener {
    sockets: Vec<std::net::TcpListener>,
    early_clients: Vec<EarlyClient>,
    unix_socket: Option<(SocketFile, std::os::unix::net::UnixListener)>,
    shared: Arc<Shared>,
    runtimes: Vec<Handle>,
}

enum ListeningSocket {
    Tcp(TcpListener),
    Unix { _file: SocketFile, listener: UnixListener },
}

impl Listener {
    /// Binds all addresses of the configuration; clients can connect from now on, and are served once `run` is called.
    pub fn bind(shared: Arc<Shared>, runtimes: Vec<Handle>) -> io::Result<Self> {
        Self::take_over(OpenPort::default(), shared, runtimes)
    }

    /// Like [`Self::bind`], but takes over the port and the clients that the node had while it formed its cluster.
    pub fn take_over(port: OpenPort, shared: Arc<Shared>, runtimes: Vec<Handle>) -> io::Result<Self> {
        assert!(!runtimes.is_empty(), "connections need a runtime");
        let config = &shared.config;
        let sockets: Vec<_> = match port.listeners.is_empty() {
            true => config.listen_addresses(config.port).into_iter().map(bind_one).collect::<io::Result<_>>()?,
            false => port.listeners.into_iter().map(TcpListener::into_std).collect::<io::Result<_>>()?,
        };
        if let Some(bytes) = config.client_socket_bytes() {
            sockets.iter().try_for_each(|socket| platform::bound_buffers(socket, bytes))?;
        }
        let listen_unix = |path| platform::listen_unix(path, config.unixsocketperm, TCP_BACKLOG);
        let unix_socket = config.unixsocket.as_deref().map(listen_unix).transpose()?;
        Ok(Self { sockets, early_clients: port.clients, unix_socket, shared, runtimes })
    }

    /// The bound TCP addresses, which tell the port if port 0 was asked for.
    pub fn addresses(&self) -> io::Result<Vec<SocketAddr>> {
        self.sockets.iter().map(std::net::TcpListener::local_addr).collect()
    }

    /// Serves until `stop` turns true (or its sender is gone), then sends the replies under way for at most
    /// `drain_max`. All connections are closed when this returns.
    pub async fn run(self, mut stop: watch::Receiver<bool>, drain_max: Duration) -> io::Result<()> {
        let connections = Arc::new(AcceptedBy {
            placement: Arc::new(Placement::new(self.runtimes)),
            questioners: Arc::new(Semaphore::new(QUESTIONERS_MAX)),
            refusals: Arc::new(Semaphore::new(handshake::REFUSAL_COUNT_MAX)),
        });
        let mut loops = JoinSet::new();
        let mut tasks = JoinSet::new();
        for arrival in self.early_clients.into_iter().filter_map(|client| Arrival::of_early(client, &self.shared)) {
            connections.welcome(arrival, &self.shared, &stop, &mut tasks);
        }
        for socket in self.sockets {
            let listener = ListeningSocket::Tcp(TcpListener::from_std(socket)?);
            loops.start(accept(listener, self.shared.clone(), connections.clone(), stop.clone()));
        }
        if let Some((file, socket)) = self.unix_socket {
            let listener = ListeningSocket::Unix { _file: file, listener: UnixListener::from_std(socket)? };
            loops.start(accept(listener, self.shared.clone(), connections.clone(), stop.clone()));
        }
        let mut sweep = tokio::time::interval(SWEEP_INTERVAL);
        let mut eviction = Eviction::default();
        let mut next_review = Duration::ZERO;
        loop {
            tokio::select! {
                () = stopped(&mut stop) => break,
                () = tokio::time::sleep(next_review) => next_review = eviction.review(&self.shared.clients, &self.shared.stats),
                _ = sweep.tick() => {
                    sweep.reset_after(until_tick(SWEEP_INTERVAL));
                    let timeout_s = self.shared.parameters.tunables().timeout_s;
                    self.shared.clients.sweep(u64::from(timeout_s) * 1000);
                    let groups = self.shared.local.control.replicas.groups();
                    connections.placement.review(groups.iter().filter(|group| group.leads()).map(|group| group.id()));
                    self.shared.sample_rates();
                    self.shared.hot_keys.end_due();
                    self.shared.searches.expire_cursors();
                }
            }
        }
        // The loops hand back their connections' tasks once they have stopped accepting.
        while let Some(accepted) = loops.join_next().await {
            if let Ok(mut accepted) = accepted {
                tasks.start(async move { while accepted.join_next().await.is_some() {} });
            }
        }
        let all_closed = async { while tasks.join_next().await.is_some() {} };
        tokio::pin!(all_closed);
        self.shared.clients.send_all(Signal::Drain);
        if tokio::time::timeout(drain_max, &mut all_closed).await.is_err() {
            self.shared.clients.send_all(Signal::Kill);
            all_closed.await;
        }
        Ok(())
    }
}

/// Completes when the node stops, or the sender of `stop` is dropped. Cancel-safe.
async fn stopped(stop: &mut watch::Receiver<bool>) {
    let _ = stop.wait_for(|stop| *stop).await;
}

fn bind_one(address: SocketAddr) -> io::Result<std::net::TcpListener> {
    platform::listen(address, TCP_BACKLOG)
        .map_err(|error| io::Error::new(error.kind(), format!("cannot listen on {address}: {error}")))
}

impl ListeningSocket {
    /// The next connection and its client's address. Cancel-safe.
    async fn accept(&self) -> io::Result<(Accepted, SocketAddr)> {
        match self {
            Self::Tcp(listener) => {
                let (stream, addr) = listener.accept().await?;
                Ok((Accepted::Tcp(stream.into_std()?), addr))
            }
            Self::Unix { listener, .. } => Ok((Accepted::Unix(listener.accept().await?.0.into_std()?), UNIX_CLIENT)),
        }
    }

    /// Accepts a connection from the backlog without waiting. This asks the kernel, because tokio may not know of the
    /// connection yet.
    fn accept_waiting(&self) -> Option<(Accepted, SocketAddr)> {
        let accept =
            |listener: SockRef<'_>| listener.accept().ok().filter(|(socket, _)| socket.set_nonblocking(true).is_ok());
        match self {
            Self::Tcp(listener) => {
                let (socket, address) = accept(listener.into())?;
                Some((Accepted::Tcp(socket.into()), address.as_socket()?))
            }
            Self::Unix { listener, .. } => Some((Accepted::Unix(accept(listener.into())?.0.into()), UNIX_CLIENT)),
        }
    }
}

/// A connection that is about to be admitted.
struct Arrival {
    stream: Accepted,
    addr: SocketAddr,
    has_logged_in: bool,
    /// Whether the node has memory for it.
    has_capacity: bool,
}

impl Arrival {
    fn of_early(EarlyClient { stream, has_logged_in }: EarlyClient, shared: &Shared) -> Option<Self> {
        // § The login was checked against `requirepass` alone, and the cluster may have closed the default user.
        if has_logged_in && !shared.users.is_default_open() {
            return None;
        }
        let addr = stream.socket().peer_addr().ok()?;
        let stream = match stream {
            tls::Stream::Plain(socket) => Accepted::Tcp(socket.into_std().ok()?),
            encrypted @ tls::Stream::Tls(_) => Accepted::Encrypted(encrypted),
        };
        Some(Self { stream, addr, has_logged_in, has_capacity: true })
    }
}

/// The state that the accept loops share: the runtime for the next connection, and the limits on connections that are
/// not admitted as clients.
struct AcceptedBy {
    placement: Arc<Placement>,
    /// Permits for connections that protected mode admits only as possible nodes; see
    /// `server/commands/cluster/node_questions.rs`.
    questioners: Arc<Semaphore>,
    /// Permits for [`handshake::refuse`].
    refusals: Arc<Semaphore>,
}

/// Accepts until `stop`; returns the tasks of the connections that are still open.
async fn accept(
    listener: ListeningSocket,
    shared: Arc<Shared>,
    accepted_by: Arc<AcceptedBy>,
    mut stop: watch::Receiver<bool>,
) -> JoinSet<()> {
    let mut tasks = JoinSet::new();
    loop {
        tokio::select! {
            () = stopped(&mut stop) => break,
            Some(_) = tasks.join_next() => (),
            accepted = listener.accept() => match accepted {
                Ok((stream, addr)) => {
                    let has_capacity = shared.local.control.replicas.ledger().admits_connection().await;
                    accepted_by.welcome(Arrival { stream, addr, has_logged_in: false, has_capacity }, &shared, &stop, &mut tasks);
                }
                Err(error) => {
                    tracing::warn!(%error, "accepting a connection failed");
                    tokio::time::sleep(ACCEPT_PAUSE).await;
                }
            }
        }
    }
    // Clients in the backlog are connected and may have sent requests.
    for _ in 0..TCP_BACKLOG {
        let Some((stream, addr)) = listener.accept_waiting() else { break };
        accepted_by.welcome(
            Arrival { stream, addr, has_logged_in: false, has_capacity: true },
            &shared,
            &stop,
            &mut tasks,
        );
    }
    tasks
}

impl AcceptedBy {
    /// Starts a connection's task, or tells the client why it is refused.
    fn welcome(
        &self,
        Arrival { stream, addr, has_logged_in, has_capacity }: Arrival,
        shared: &Arc<Shared>,
        stop: &watch::Receiver<bool>,
        tasks: &mut JoinSet<()>,
    ) {
        let runtime = self.placement.next_runtime();
        let admission = if has_capacity { self.admit(&stream, addr, shared) } else { reject(shared) };
        match (admission, stream) {
            (Admission::Client(client), stream) => {
                let password_needed = shared.access().has_password() && !has_logged_in;
                let registered = Registered { client, shared: shared.clone() };
                let placement = self.placement.clone();
                tasks.start_on(lifetime::serve(stream, registered, password_needed, Some(placement)), runtime);
            }
            (Admission::PerhapsNode(place), Accepted::Tcp(stream)) => {
                tasks.start_on(node_questions::serve(stream, shared.clone(), stop.clone(), place), runtime);
            }
            // The password has just changed, or the node has just started. The client has to connect again.
            (Admission::PerhapsNode(_), Accepted::Unix(_)) | (_, Accepted::Encrypted(_)) => (),
            (Admission::Refused(text), stream) => {
                NodeMetrics::limit_reached("maxclients").increment(u64::from(text != PROTECTED_MODE_TEXT));
                let reply = format!("-{text}\r\n");
                match stream {
                    Accepted::Tcp(socket) if shared.local.tls().is_on() => {
                        if let Ok(place) = self.refusals.clone().try_acquire_owned() {
                            tasks
                                .start_on(handshake::refuse(socket, reply, shared.local.tls().clone(), place), runtime);
                        }
                    }
                    // Best effort: the socket's buffer is empty, so the reply fits unless the client is gone.
                    plain => drop(SockRef::from(&plain).send(reply.as_bytes())),
                }
            }
        }
    }

    fn admit(&self, stream: &Accepted, addr: SocketAddr, shared: &Shared) -> Admission {
        if !shared.access().has_password() && !shared.access().is_open_to(addr.ip()) {
            return match self.questioners.clone().try_acquire_owned() {
                Ok(place) => Admission::PerhapsNode(place),
                Err(_) => {
                    node_questions::count_refused(shared);
                    Admission::Refused(PROTECTED_MODE_TEXT.to_owned())
                }
            };
        }
        admit_client(stream, addr, shared)
    }
}

/// Serves a client that was let in before the node started again.
pub async fn serve_again(stream: std::net::TcpStream, shared: Arc<Shared>) {
    let Ok(addr) = stream.peer_addr() else { return };
    let stream = Accepted::Tcp(stream);
    if let Admission::Client(client) = admit_client(&stream, addr, &shared) {
        // The cluster that this node has joined may have closed the default user.
        let password_needed = !shared.users.is_default_open();
        lifetime::serve(stream, Registered { client, shared }, password_needed, None).await;
    }
}

enum Admission {
    Client(Arc<crate::clients::Client>),
    /// Protected mode refuses this address as a client, but the connection may come from another node.
    PerhapsNode(OwnedSemaphorePermit),
    /// The text to send before closing.
    Refused(String),
}

fn admit_client(stream: &Accepted, addr: SocketAddr, shared: &Shared) -> Admission {
    let config = &shared.config;
    let tunables = shared.parameters.tunables();
    let (laddr, socket_path) = match stream {
        Accepted::Tcp(_) | Accepted::Encrypted(_) => {
            let socket = SockRef::from(stream);
            tune(&socket, tunables.tcp_keepalive_s);
            (socket.local_addr().ok().and_then(|local| local.as_socket()).unwrap_or(addr), None)
        }
        Accepted::Unix(_) => (SocketAddr::new(config.local_host(), config.port), config.unixsocket.as_deref()),
    };
    match shared.clients.register(addr, laddr, stream.as_fd().as_raw_fd(), tunables.maxclients) {
        Some(client) => {
            if let Some(path) = socket_path {
                client.socket_path.get_or_init(|| path.into());
            }
            shared.stats.node.connections.increment(1.0);
            shared.stats.node.connections_total.increment(1);
            Admission::Client(client)
        }
        None => reject(shared),
    }
}

fn reject(shared: &Shared) -> Admission {
    shared.stats.node.connections_rejected.increment(1);
    Admission::Refused(WireError::MaxClients.to_string())
}

/// Sets TCP_NODELAY and keepalive. Errors are ignored: a socket that is gone already is noticed by its first read.
pub fn tune(socket: &SockRef<'_>, keepalive_s: u32) {
    let _ = socket.set_tcp_nodelay(true);
    if keepalive_s > 0 {
        let time = Duration::from_secs(u64::from(keepalive_s));
        let interval = (time / 3).max(Duration::from_secs(1));
        let keepalive = TcpKeepalive::new().with_time(time).with_interval(interval).with_retries(3);
        let _ = socket.set_tcp_keepalive(&keepalive);
    }
}
