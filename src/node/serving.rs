//! The tasks that serve requests: those of this node's clients, and those that other nodes forward.

use std::sync::Arc;
use std::time::Duration;

use kvorum_control::bootstrap::OpenPort;
use kvorum_runtime::task;
use kvorum_server::{Listener, SentinelListener, Shared, serve_peers};
use tokio::runtime::Handle;
use tokio::sync::watch;
use tokio::task::JoinHandle;

pub struct Serving {
    stop: watch::Sender<bool>,
    clients: JoinHandle<std::io::Result<()>>,
    peers: JoinHandle<()>,
    sentinel: JoinHandle<()>,
}

impl Serving {
    /// At the stop, clients get `drain_max` to read their last replies.
    pub fn start(
        shared: &Arc<Shared>,
        port: OpenPort,
        runtimes: &[Handle],
        drain_max: Duration,
    ) -> std::io::Result<Self> {
        let listener = Listener::take_over(port, shared.clone(), runtimes.to_vec())?;
        let sentinel = SentinelListener::bind(shared.clone(), runtimes.to_vec())?;
        let (stop, mut stopped) = watch::channel(false);
        let clients = task::spawn(listener.run(stopped.clone(), drain_max));
        let sentinel = task::spawn(sentinel.run(stopped.clone()));
        let stopped = async move { drop(stopped.wait_for(|stop| *stop).await) };
        Ok(Self {
            stop,
            clients,
            sentinel,
            peers: task::spawn(serve_peers(shared.clone(), runtimes.to_vec(), stopped)),
        })
    }

    /// Returns when every connection and remote session has ended.
    pub async fn stop(&mut self) {
        self.stop.send_replace(true);
        let _ = tokio::join!(&mut self.clients, &mut self.peers, &mut self.sentinel);
    }
}
