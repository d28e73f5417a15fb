//! A proxy from start to stop. It opens no directory and writes no file.
//!
//! Start: HTTP, joining, links to the servers, clients. Stop: finish what is in flight, and leave the cluster's list.

use std::sync::{Arc, OnceLock};
use std::time::Duration;

use kvorum_config::daemon::{LogControl, Service, watch_shutdown};
use kvorum_config::{Config, ConfigTable, LoadedConfig};
use kvorum_control::bootstrap::{FormationConfig, OpenPort, ProxyWelcome, join_as_proxy};
use kvorum_control::plane::{PeerInbox, ProxyRouter, ProxyStart, answer_questions};
use kvorum_raft::{RealDisk, Transport, TransportConfig};
use kvorum_runtime::metrics::Rendered;
use kvorum_runtime::platform;
use kvorum_runtime::task::Spawn;
use kvorum_runtime::workers::Workers;
use kvorum_server::{Shared, answer_peers, relay_messages};
use kvorum_topology::KeyState;
use tokio::sync::{mpsc, watch};
use tokio::task::JoinSet;

use super::assembly::{INBOX_MAX, formation_config, transport_config};
use super::serving::Serving;
use super::{DRAIN_MAX, End, NodeError, certificates, check_ports, parameters_of, resident, start_reporting, users};
use crate::web::{Health, responder, serve_pages, tell_waits};

pub(super) async fn serve(
    loaded: LoadedConfig,
    logs: LogControl,
    rendered: Rendered,
    workers: &Workers,
) -> Result<End, NodeError> {
    let mut config = loaded.config;
    let (health, health_seen) = watch::channel(Health { ready: false, reason: "starting".to_owned() });
    let (_stop, stopped) = watch::channel(false);
    let mut signal = Box::pin(watch_shutdown(config.exit_with_parent)?);
    let mut background = JoinSet::new();
    let node = Arc::new(OnceLock::new());
    let tls = certificates::start(&config, &mut background)?;
    check_ports(&config)?;
    config.unixsocket.iter().try_for_each(|path| platform::check_listen_unix(path, config.unixsocketperm))?;
    users::read_given(&config)?;
    let responder = responder(node.clone(), rendered.clone(), health_seen, workers);
    serve_pages(&config, &tls, &responder, &stopped, &mut background)?;
    let mut service = Service::begin(&config);

    let formation = FormationConfig { tls, ..formation_config(&config, None) };
    let welcome = tokio::select! {
        welcome = join_as_proxy(&formation) => welcome?,
        _ = &mut signal => return Ok(End::Stop),
        () = tell_waits(formation.waits.subscribe(), &health) => unreachable!("it tells for ever"),
    };
    config.election_timeout_max_ms = welcome.election_timeout_ms.map_or(config.election_timeout_max_ms, u64::from);
    let parameters = Arc::new(parameters_of(&mut config)?);
    parameters.show_storage(welcome.topology.storage());
    parameters.show_spread(welcome.topology.spread().prefixes());
    welcome.topology.spread().put_into_force()?;
    let (router, transport) = connect(&config, &formation, welcome, &parameters, workers, &mut background)?;
    let control = router.replication();
    let mut routing = JoinSet::new();
    routing.start(router.run(formation.intent.addresses.clone()));

    control.settings.start_config(None);
    let shared = Arc::new(Shared::new(control.clone(), config, loaded.file, parameters));
    // § Before the first client, or the proxy would admit anybody.
    shared.access().update_users();
    background.start(users::follow(shared.clone()));
    background.start(control.settings.clone().follow_config());
    background.start(relay_messages(shared.clone()));
    background.start(answer_peers(shared.clone()));
    background.start(kvorum_server::close_clients_on_demotion(shared.clone()));
    background.start(resident::keep_small(shared.clone(), None, workers.handles().to_vec()));
    control.proxy.wait_for_servers().await;
    kvorum_server::copy_pause(&shared).await;
    background.start(kvorum_server::follow_pause(shared.clone()));
    super::strangers::watch_list(&shared, &formation, Duration::ZERO, &mut background);
    let mut serving = Serving::start(&shared, OpenPort::default(), workers.handles(), DRAIN_MAX)?;
    node.get_or_init(|| Arc::downgrade(&shared));
    start_reporting(&mut background, &shared, health, rendered, logs);
    tracing::info!(port = shared.config.port, node = %control.replicas.node(), "serving clients as a proxy");
    service.report_started();

    let (end, reason) = await_end(&shared, &mut signal, &mut routing).await;
    tracing::info!(reason, "stopping");
    shared.stop_requested.send_replace(true);
    let orderly = async {
        serving.stop().await;
        // First, or the proxy would join again as soon as it has left.
        routing.shutdown().await;
        control.proxy.leave_as_proxy().await;
        background.shutdown().await;
        transport.shutdown().await;
    };
    if tokio::time::timeout(shared.config.shutdown_time_max(), orderly).await.is_err() {
        tracing::warn!("the time for an orderly stop is over");
    }
    end
}

/// What the process does after the proxy has stopped, and why it stops.
async fn await_end(
    shared: &Shared,
    signal: impl Future<Output = &'static str>,
    routing: &mut JoinSet<String>,
) -> (Result<End, NodeError>, &'static str) {
    let mut shutdown_command = shared.stop_requested.subscribe();
    tokio::select! {
        reason = signal => (Ok(End::Stop), reason),
        _ = shutdown_command.wait_for(|requested| *requested) => (Ok(End::Stop), "SHUTDOWN"),
        () = shared.local.control.proxy.password_withdrawn(|| shared.users.is_default_open()) => {
            (Err("the servers' password has changed: start the proxy with their --requirepass".into()), "a new password")
        }
        Some(Ok(reason)) = routing.join_next() => {
            tracing::warn!(reason, "this proxy closes its connections and joins anew");
            (Ok(End::StartAgain(None)), "a new start")
        }
    }
}

/// Starts the transport, which listens nowhere, and the task that answers the servers' questions.
fn connect(
    config: &Config,
    formation: &FormationConfig,
    ProxyWelcome { node, topology, key, .. }: ProxyWelcome,
    parameters: &Arc<ConfigTable>,
    workers: &Workers,
    background: &mut JoinSet<()>,
) -> Result<(ProxyRouter, Transport), NodeError> {
    let (hints, news) = mpsc::channel(INBOX_MAX);
    let (questions, questions_received) = mpsc::channel(INBOX_MAX);
    let (connections, connections_received) = mpsc::channel(INBOX_MAX);
    let inbox = PeerInbox { hints, questions, connections, known: Arc::new(|_| false) };
    let identity = (node, KeyState::Required(key));
    let peers = transport_config(config, parameters.clone(), Arc::default(), identity, &topology, Arc::new(RealDisk));
    let level = peers.level.clone();
    let tls = formation.tls.clone();
    let transport = {
        let _on_worker = workers.handles()[0].enter();
        let peers = TransportConfig { listen: Vec::new(), workers: workers.handles().to_vec(), ..peers };
        Transport::start(Arc::new(tls.clone()), peers, Arc::new(inbox))?
    };
    let router = ProxyRouter::new(ProxyStart {
        node,
        announced: formation.info.clone(),
        topology,
        transport: transport.clone(),
        tls,
        parameters: parameters.clone(),
        level,
        election_timeout: config.election_timeout_max(),
        news,
        connections: connections_received,
    });
    transport.use_ledger(router.replication().replicas.ledger());
    background.start(answer_questions(router.replication(), questions_received));
    Ok((router, transport))
}
