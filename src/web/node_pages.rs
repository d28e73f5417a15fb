//! What a node shows of itself on the HTTP port, from its start on.
//!
//! `/readyz/node` answers 503 while the node is starting, joining, catching up or stopping. It does so too when the
//! node has reached no group's leader for five election timeouts, or has lacked one group's leader for that long and is
//! cut off from most of the cluster. A restarted node that finds one of several groups without a leader is ready after
//! five election timeouts, unless it reaches less than half of the cluster: there may then be leaders that it cannot
//! see.
//!
//! § Waiting for the snapshot of a followed Redis fails `/readyz`, but never `/readyz/node`. All nodes wait together,
//! and `REPLICAOF NO ONE` must still get through a load balancer.

use std::sync::atomic::Ordering;
use std::sync::{Arc, OnceLock, Weak};
use std::time::Duration;

use kvorum_config::tls::Tls;
use kvorum_config::{Config, TCP_BACKLOG};
use kvorum_runtime::clock::until_tick;
use kvorum_runtime::metrics::Rendered;
use kvorum_runtime::platform;
use kvorum_runtime::task::Spawn;
use kvorum_runtime::workers::Workers;
use kvorum_server::Shared;
use tokio::sync::watch;
use tokio::task::JoinSet;
use tokio::time::Instant;

use crate::web::http::{HttpResponder, serve_requests};
use crate::web::http_pages::{Health, HttpPages};
use crate::web::public::public_status;
use crate::web::routes::Routes;

/// For so many election timeouts a replica that is behind waits for a leader, before its node is ready without one.
const LEADER_WAIT_ELECTIONS: u32 = 5;
const SAMPLE_INTERVAL: Duration = Duration::from_secs(1);
const HEALTH_INTERVAL: Duration = Duration::from_millis(100);

/// What the node waits for until it belongs to a cluster. Never returns.
pub async fn tell_waits(mut waits: watch::Receiver<String>, health: &watch::Sender<Health>) {
    loop {
        let reason = format!("forming or joining the cluster: {}", *waits.borrow_and_update());
        health.send_replace(Health { ready: false, reason });
        if waits.changed().await.is_err() {
            return std::future::pending().await;
        }
    }
}

/// The routes of the HTTP port. `node` is set once the node serves clients.
pub fn responder(
    node: Arc<OnceLock<Weak<Shared>>>,
    rendered: Rendered,
    health: watch::Receiver<Health>,
    workers: &Workers,
) -> HttpResponder {
    let counted = node.clone();
    let asked = node.clone();
    let pages = HttpPages {
        health,
        metrics: Box::new(move || {
            let mut text = rendered.text();
            if let Some(shared) = counted.get().and_then(Weak::upgrade) {
                shared.stats.commands.render(&mut text);
                if shared.access().has_password() {
                    shared.stats.errors.render_own_words(&mut text);
                } else {
                    shared.stats.errors.render(&mut text);
                }
            }
            text
        }),
        status: Box::new(move || {
            let shared = asked.get().and_then(Weak::upgrade)?;
            Some(Box::pin(async move { public_status(&shared).await }))
        }),
    };
    let routes = Arc::new(Routes::new(pages, node, workers.handles().to_vec()));
    Arc::new(move |request, peer| Box::pin(routes.clone().respond(request, peer)))
}

/// Opens the HTTP port. This comes first, so that probes are answered while the node replays its log or waits for
/// others.
pub fn serve_pages(
    config: &Config,
    tls: &Tls,
    responder: &HttpResponder,
    stopped: &watch::Receiver<bool>,
    serving: &mut JoinSet<()>,
) -> Result<(), String> {
    let Some(port) = config.http_port() else { return Ok(()) };
    let socket_bytes = config.client_socket_bytes();
    let bound =
        |listener| socket_bytes.map_or(Ok(()), |bytes| platform::bound_buffers(&listener, bytes)).map(|()| listener);
    for address in config.listen_addresses(port) {
        let listener = platform::listen(address, TCP_BACKLOG)
            .and_then(bound)
            .and_then(tokio::net::TcpListener::from_std)
            .map_err(|error| format!("cannot listen on {address} (http-port): {error}"))?;
        serving.start(serve_requests(listener, tls.clone(), responder.clone(), stopped.clone()));
    }
    Ok(())
}

/// A node is ready when it knows a current leader for every group, and its own replicas have started and caught up. A
/// stopping node is not ready: it still serves connected clients, but load balancers should send it no new clients.
pub async fn watch_health(shared: Arc<Shared>, health: watch::Sender<Health>) {
    let mut stopping = shared.stop_requested.subscribe();
    loop {
        // The first readiness has its own conditions, which must not depend on when the first probe comes.
        if !shared.local.control.readiness.has_been_ready() {
            let _ = node_readiness(&shared);
        }
        let now = if *stopping.borrow() {
            Err("stopping".to_owned())
        } else if shared.local.is_loading.load(Ordering::Acquire) {
            Err(format!(
                "{} is not in force yet",
                if shared.config.replica_of().is_some() { "replicaof" } else { "standby-of" }
            ))
        } else {
            shared.local.control.readiness.cluster_readiness().map_err(|reason| reason.to_string())
        };
        let now = Health { ready: now.is_ok(), reason: now.err().unwrap_or_else(|| "ok".to_owned()) };
        health.send_if_modified(|known| {
            let changed = *known != now;
            *known = now;
            changed
        });
        // Whoever could say that the node stops is gone only when this task is, too.
        let _ = tokio::time::timeout(until_tick(HEALTH_INTERVAL), stopping.changed()).await;
    }
}

/// The answer of `/readyz/node`.
pub(super) fn node_readiness(shared: &Shared) -> Result<(), String> {
    if *shared.stop_requested.borrow() {
        return Err("stopping".to_owned());
    }
    let leader_wait = LEADER_WAIT_ELECTIONS * shared.config.election_timeout_max();
    shared.local.control.readiness.node_readiness(leader_wait).map_err(|reason| reason.to_string())
}

/// Samples what is a state rather than an event, and keeps the histograms' memory bounded.
pub async fn keep_metrics(rendered: Rendered, shared: Arc<Shared>) {
    let mut collected = Instant::now();
    loop {
        tokio::time::sleep(until_tick(SAMPLE_INTERVAL)).await;
        shared.sample_metrics();
        if collected.elapsed() >= Rendered::COLLECT_INTERVAL {
            rendered.collect();
            collected = Instant::now();
        }
    }
}
