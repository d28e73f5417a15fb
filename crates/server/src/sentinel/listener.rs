//! Accepts the clients of the Sentinel port, and owns their tasks and the monitor's.

use std::io;
use std::net::IpAddr;
use std::sync::Arc;

use futures_util::future::select_all;
use kvorum_command::SentinelError;
use kvorum_config::TCP_BACKLOG;
use kvorum_runtime::metrics::NodeMetrics;
use kvorum_runtime::platform;
use kvorum_runtime::task::Spawn;
use socket2::SockRef;
use tokio::net::TcpListener;
use tokio::runtime::Handle;
use tokio::sync::{Semaphore, watch};
use tokio::task::JoinSet;

use crate::access::Access;
use crate::commands::PROTECTED_MODE_TEXT;
use crate::connection::{ACCEPT_PAUSE, REFUSAL_COUNT_MAX, refuse, tune};
use crate::sentinel::{connection, monitor};
use crate::shared::Shared;

pub struct SentinelListener {
    /// Empty if the port is off.
    sockets: Vec<TcpListener>,
    shared: Arc<Shared>,
    runtimes: Vec<Handle>,
}

impl SentinelListener {
    pub fn bind(shared: Arc<Shared>, runtimes: Vec<Handle>) -> io::Result<Self> {
        let addresses = shared.config.sentinel_port().into_iter().flat_map(|port| shared.config.listen_addresses(port));
        let listen = |address| {
            platform::listen(address, TCP_BACKLOG).and_then(TcpListener::from_std).map_err(|error| {
                io::Error::new(error.kind(), format!("cannot listen on {address} (sentinel-port): {error}"))
            })
        };
        let sockets = addresses.map(listen).collect::<io::Result<_>>()?;
        Ok(Self { sockets, shared, runtimes })
    }

    /// Serves until `stop` turns true. All connections are closed when this returns.
    pub async fn run(mut self, mut stop: watch::Receiver<bool>) {
        if self.sockets.is_empty() {
            return;
        }
        let (sender, views) = watch::channel(None);
        let mut connections = JoinSet::new();
        let mut others = JoinSet::new();
        let refusals = Arc::new(Semaphore::new(REFUSAL_COUNT_MAX));
        others.start(self.shared.local.control.settings.clone().follow_source_master());
        if self.shared.config.is_proxy {
            sender.send_replace(Some(monitor::proxy_view(&self.shared.local)));
            others.start(monitor::keep_proxy_view(self.shared.local.clone(), sender));
        } else {
            let shared = self.shared.clone();
            others.start(async move { monitor::keep_view(&shared.local, &shared.clients, sender).await });
        }
        for (id, runtime) in (1..).zip(self.runtimes.iter().cycle()) {
            // The first socket that is ready wins, so the sockets take turns at being first.
            self.sockets.rotate_left(1);
            let accepted = tokio::select! {
                _ = stop.wait_for(|stop| *stop) => break,
                (accepted, ..) = select_all(self.sockets.iter().map(|socket| Box::pin(socket.accept()))) => accepted,
            };
            let (socket, client) = match accepted.and_then(|(socket, client)| Ok((socket.into_std()?, client))) {
                Ok(accepted) => accepted,
                Err(error) => {
                    tracing::warn!(%error, "accepting a connection at the Sentinel port failed");
                    tokio::time::sleep(ACCEPT_PAUSE).await;
                    continue;
                }
            };
            while connections.try_join_next().or_else(|| others.try_join_next()).is_some() {}
            if let Some(error) = refusal(client.ip(), connections.len(), &self.shared.access()) {
                if let Ok(place) = refusals.clone().try_acquire_owned() {
                    others.start_on(
                        refuse(socket, format!("-{error}\r\n"), self.shared.local.tls().clone(), place),
                        runtime,
                    );
                }
            } else {
                tune(&SockRef::from(&socket), self.shared.parameters.tunables().tcp_keepalive_s);
                connections.start_on(connection::serve(socket, id, self.shared.local.clone(), views.clone()), runtime);
            }
        }
        connections.shutdown().await;
        others.shutdown().await;
    }
}

/// The error for a client that is not admitted.
fn refusal(client: IpAddr, connection_count: usize, access: &Access<'_>) -> Option<String> {
    // The data port's password lifts protected mode here too, because most clients send no password to a Sentinel.
    let has_password = access.local.config.sentinel_password().is_some() || access.has_password();
    if !has_password && !access.is_open_to(client) {
        Some(PROTECTED_MODE_TEXT.to_owned())
    } else if connection_count >= access.local.parameters.tunables().maxclients {
        NodeMetrics::limit_reached("sentinel-clients").increment(1);
        Some(SentinelError::MaxClients.to_string())
    } else {
        None
    }
}
