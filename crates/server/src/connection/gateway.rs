//! An ordinary client connection on behalf of a client that speaks another protocol, such as HTTP.
//!
//! § The connection runs over a socket pair but is registered under the real client's address. Protected mode, users,
//! `maxclients` and every size limit therefore apply as on the client port.

use std::io;
use std::net::SocketAddr;
use std::os::fd::AsRawFd;
use std::sync::atomic::Ordering;
use std::sync::{Arc, Weak};

use kvorum_runtime::task::Spawn;
use tokio::net::UnixStream;
use tokio::runtime::Handle;
use tokio::task::JoinSet;

use crate::clients::Client;
use crate::connection::lifetime::{self, Registered};
use crate::session::Accepted;
use crate::shared::Shared;

/// A client connection over a socket pair. Dropping this value ends the connection.
pub struct GatewayConnection {
    /// Speaks RESP2. Commands for another node's keys are forwarded, also in cluster mode.
    pub socket: UnixStream,
    pub server_end: GatewayEnd,
}

/// The server's end of a [`GatewayConnection`].
pub struct GatewayEnd {
    client: Weak<Client>,
    _task: JoinSet<()>,
}

impl GatewayEnd {
    /// True as soon as CLIENT KILL or a change of its user has ended the client. The socket is closed only later.
    pub fn is_killed(&self) -> bool {
        self.client.upgrade().is_none_or(|client| client.is_killed())
    }
}

#[derive(Debug, thiserror::Error)]
pub enum GatewayError {
    #[error("protected mode: without a password, only clients on the loopback address are served")]
    Protected,
    #[error("the node has reached maxclients")]
    MaxClients,
    #[error("cannot open a connection: {0}")]
    Socket(#[from] io::Error),
}

impl GatewayConnection {
    /// False if protected mode keeps this peer out.
    pub fn admits(shared: &Shared, peer: GatewayPeer) -> bool {
        shared.access().has_password() || shared.access().is_open_to(peer.remote.ip())
    }

    /// Opens a connection whose commands run on `runtime`.
    pub fn open(shared: Arc<Shared>, peer: GatewayPeer, runtime: &Handle) -> Result<Self, GatewayError> {
        let password_needed = shared.access().has_password();
        if !Self::admits(&shared, peer) {
            return Err(GatewayError::Protected);
        }
        let (socket, served) = UnixStream::pair()?;
        let served = served.into_std()?;
        let clients_max = shared.parameters.tunables().maxclients;
        let Some(client) = shared.clients.register(peer.remote, peer.local, served.as_raw_fd(), clients_max) else {
            shared.stats.node.connections_rejected.increment(1);
            return Err(GatewayError::MaxClients);
        };
        shared.stats.node.connections.increment(1.0);
        shared.stats.node.connections_total.increment(1);
        client.switches.never_redirected.store(true, Ordering::Relaxed);
        let watched = Arc::downgrade(&client);
        // The guard is created outside the task, so that the client is unregistered even if its task is aborted before
        // it has started.
        let registered = Registered { client, shared };
        let mut task = JoinSet::new();
        task.start_on(lifetime::serve(Accepted::Unix(served), registered, password_needed, None), runtime);
        Ok(Self { socket, server_end: GatewayEnd { client: watched, _task: task } })
    }
}

/// The two ends of a request's connection.
#[derive(Debug, Clone, Copy)]
pub struct GatewayPeer {
    pub remote: SocketAddr,
    pub local: SocketAddr,
}
