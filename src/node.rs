//! One node from start to stop, in order.
//!
//! Start: log files, worker threads, HTTP, data directory, write-ahead log, formation, transport, replicas, clients.
//! A directory of an earlier release rises before the transport starts (`node/earlier.rs`).
//! Stop: hand leadership over, send the clients after it, accept no more, finish what is in flight, flush, and exit
//! within the time limit.
//!
//! # Tasks
//!
//! These are the node's own long-lived tasks. The others are listed in `server/lib.rs`, `group/replica/mod.rs` and
//! `control/plane/mod.rs`.
//!
//! | task | wakes on | does | in |
//! |---|---|---|---|
//! | main | signals, SHUTDOWN, failures | starts and stops the rest | this file, `node/stopping.rs` |
//! | usher, per worker | a crowd of ready connections | lets them in; ends with its worker | `runtime/queueing.rs` |
//! | log level | CONFIG SET | applies the new level | this file |
//! | certificates | 1 s, SIGHUP | reloads changed certificates | `node/certificates.rs` |
//! | ACL users (two) | topologies, a timer | puts them into force; logs this start's file | `node/users.rs` |
//! | resident size | a timer | returns free memory, defragments | `node/resident.rs` |
//! | strangers (two) | the start, a claim, a split | holds the first clients; rejoins | `node/strangers.rs` |
//! | history | a timer | deletes old files of `--history` | `node/history.rs` |
//! | node file | a timer | stores a deleted `node.kvn` again | `node/node_file.rs` |
//! | HTTP | sockets | serves the pages and the API | `web/http.rs` |
//! | health, metrics | timers | refreshes the HTTP pages | `web/node_pages.rs` |
//! | link to Redis | leaderships, REPLICAOF | runs the link's two threads on a leader | `transfer/follow/` |
//! | standby | topologies, leaderships | logs roles, runs links and promotions | `standby/supervisor.rs` |
//! | scheduler | a timer | plans, if this node leads the meta group | `rebalance/scheduler.rs` |
//! | resets | a timer, a fenced group | replaces groups without a quorum, likewise | `rebalance/resets.rs` |
//! | membership driver | a timer | changes the groups that this node leads | `rebalance/driver.rs` |
//! | move driver, per busy group | topologies, a timer | moves slots | `rebalance/moves.rs` |
//! | transport, per peer | frames | accepts, dials, carries messages | `raft/transport/tasks.rs` |
//! | floors | a timer | lifts them after a damaged last write | `damaged_tail/catching_up.rs` |
//! | starts | a peer's new start | stores it | `raft/log/starts.rs` |
//! | log writer (thread) | its queue | writes and syncs | `raft/log/writer.rs` |
//! | log sync (thread) | files to sync | syncs for `everysec` | `raft/log/background_sync.rs` |
//! | file removal (thread) | unlinked files | frees them in steps | `raft/log/removal.rs` |
//! | sweep (thread) | a timer | spills strings, compacts their files | `group/state_machine/sweep.rs` |
//! | spill disk (17 threads) | their queue | read cold strings; notice a hung disk | `spill/disk.rs` |
//! | disk space | a timer | notices a shortage | `raft/log/space.rs` |
//!
//! The log is written by a thread, not by asynchronous I/O from the workers. That would halve the context switches but
//! is no faster, and a submission can wait for the file system's journal, which would hold up heartbeats.

mod assembly;
mod bind_file;
mod certificates;
mod cluster_flags;
mod earlier;
mod error;
mod fatal_entries;
mod file_modes;
mod files_in_memory;
mod first_load;
mod following;
mod history;
mod losses;
mod meeting;
mod mode;
mod node_file;
mod open_files;
mod opening;
mod password;
mod password_files;
mod proxy;
mod redis_files;
mod resident;
mod rollback;
mod serving;
mod spilling;
mod standby_of;
mod stopping;
mod strangers;
mod surroundings;
mod users;

use std::sync::{Arc, OnceLock};
use std::time::Duration;

pub use assembly::{Ground, formation_config, start_replication};
use assembly::{host_towards, warn_of_loopback};
use cluster_flags::ClusterFlags;
pub use error::NodeError;
use kvorum_config::daemon::{LogControl, Service, init_node_logging, watch_shutdown};
use kvorum_config::{Config, ConfigTable, LoadedConfig, Storage};
use kvorum_control::bootstrap::FormationConfig;
use kvorum_control::rebalance;
use kvorum_control::standby::{Site, dial_by_tcp};
use kvorum_raft::RealDisk;
use kvorum_runtime::clock::until_tick;
use kvorum_runtime::metrics::Rendered;
use kvorum_runtime::platform;
use kvorum_runtime::task::{self, Spawn};
use kvorum_runtime::workers::{Workers, new_runtime};
use kvorum_server::{Shared, end_moved_subscriptions, notify_clients, relay_messages};
use losses::Aftermath;
use opening::{check_settings, find_unless_stopped, open_log, open_unless_stopped};
use stopping::{RunningNode, wait_for_end};
use tokio::sync::{mpsc, watch};
use tokio::task::JoinSet;
use tokio::time::Instant;

use self::serving::Serving;
use crate::web::{Health, keep_metrics, responder, serve_pages, watch_health};

/// Reasons to stop that wait to be heard.
const FAILURES_MAX: usize = 16;
/// Part of the stop during which clients' last replies are sent.
const DRAIN_MAX: Duration = Duration::from_secs(2);

/// For the binary to run before anything is allocated; see `platform/huge_pages.rs`.
pub extern "C" fn prepare_memory() {
    platform::disable_automatic_huge_pages();
    platform::use_one_libc_arena();
    platform::spare_address_space();
    platform::return_free_memory_promptly();
}

/// Runs a node until it is told to stop, or must.
pub fn run(mut loaded: LoadedConfig) -> Result<(), NodeError> {
    let logs = init_node_logging(&loaded.config)?;
    abort_on_panic();
    platform::restore_process_name();
    loaded.warnings.iter().for_each(|warning| tracing::warn!("{warning}"));
    if cfg!(debug_assertions) {
        tracing::info!("this is a debug build, up to ten times slower than one from `cargo build --release`");
    }
    surroundings::settle(&mut loaded)?;
    history::recall_span(&mut loaded);
    password_files::settle(&mut loaded.config)?;
    let rendered = kvorum_runtime::metrics::install();
    let workers = Workers::start(loaded.config.thread_count())?;
    let runtime = new_runtime()?;
    let result = if loaded.config.is_proxy {
        runtime.block_on(proxy::serve(loaded, logs, rendered, &workers))
    } else {
        runtime.block_on(serve(loaded, logs, rendered, &workers))
    };
    workers.stop();
    // Blocking work that outlives its deadline must not hold the exit up.
    runtime.shutdown_background();
    match result {
        Ok(End::Stop) => Ok(()),
        Ok(End::StartAgain(owed)) => Err(meeting::start_again(owed).into()),
        Err(error) if error.is::<rollback::RolledBack>() => Err(meeting::start_again(None).into()),
        Err(error) => Err(error),
    }
}

/// What the process does when the node has stopped.
enum End {
    Stop,
    /// It is a member of another cluster now, or has to take up its own again.
    StartAgain(Option<meeting::Owed>),
}

/// § Makes a panic end the process. A panic while applying or logging leaves a replica that may have diverged, and a
/// node that lost one of its tasks would only look alive.
fn abort_on_panic() {
    let report = std::panic::take_hook();
    std::panic::set_hook(Box::new(move |panic| {
        report(panic);
        std::process::abort();
    }));
}

async fn serve(
    loaded: LoadedConfig,
    logs: LogControl,
    rendered: Rendered,
    workers: &Workers,
) -> Result<End, NodeError> {
    let mut config = loaded.config.clone();
    let started = Instant::now();
    let parameters = Arc::new(parameters_of(&mut config)?);
    let (health, health_seen) = watch::channel(Health { ready: false, reason: "starting".to_owned() });
    let (stop, stopped) = watch::channel(false);
    let mut signal = Box::pin(watch_shutdown(config.exit_with_parent)?);
    let mut from_start = JoinSet::new();
    let tls = certificates::start(&config, &mut from_start)?;

    check_ports(&config)?;
    let user_file = users::read_given(&config)?;
    let node = Arc::new(OnceLock::new());
    let responder = responder(node.clone(), rendered.clone(), health_seen, workers);
    serve_pages(&config, &tls, &responder, &stopped, &mut from_start)?;

    earlier::inquire(&config, &tls).await?;
    let Some(opened) = open_unless_stopped(&config, &mut signal).await? else { return Ok(End::Stop) };
    let mut service = begin_service(&loaded, &opened.1.record)?;
    let is_restart = opened.1.record.is_member();
    let mut formation = FormationConfig { tls: tls.clone(), ..formation_config(&config, opened.1.record.info()) };
    let first_load = first_load::FirstLoad::plan(&loaded, &opened.1.record, &mut formation)?;
    let found = find_unless_stopped(&config, &loaded, opened, &formation, &health, &mut signal).await?;
    let Some((log, file, topology, open_port, aftermath)) = found else { return Ok(End::Stop) };
    let flags = adopt_settings(&mut config, &loaded, &parameters, &formation, &file, &topology, is_restart)?;

    let (failed, mut failures) = mpsc::channel(FAILURES_MAX);
    let runtimes = workers.handles().to_vec();
    let wire = Arc::new(tls.clone());
    let disk = Arc::new(RealDisk);
    let ground = {
        let parameters = parameters.clone();
        let log = log.clone();
        Ground { file, is_restart, parameters, topology, log, failed, started, runtimes, wire, tls, disk }
    };
    let (coordinator, control, transport, mut background) = start_replication(&config, ground).await?;
    rollback::check_at_start(&config, aftermath, &control, &transport, &log).await?;
    if is_restart {
        control.members.learn_ended_groups().await;
    }
    flags.start(&control, &mut background).await;
    background.start(node_file::keep_node_file(coordinator.node_file(), log.starts().clone(), log.room()));
    let coordinating = task::spawn(coordinator.run(stopped.clone()));
    let shared = Arc::new(Shared::new(control.clone(), config.clone(), loaded.file.clone(), parameters));
    shared.observe_groups();
    background.start(resident::keep_small(shared.clone(), Some(log.clone()), workers.handles().to_vec()));
    if is_restart {
        control.settings.catch_up_config().await;
    }
    mode::check_at_start(&config, &control).await?;
    users::StartingUsers { file: user_file, is_restart }.start(&shared, &mut background).await?;
    password::settle_removal(&loaded, &shared)?;
    first_load.announce(&shared);
    strangers::start(&shared, &formation, is_restart, &mut background)?;
    // § Before the first client, so that a publisher waits for the other nodes.
    background.start(relay_messages(shared.clone()));
    kvorum_server::look_for_foreign_dump(&shared.local).await;
    control.peers.wait_for_running_nodes().await;
    kvorum_server::copy_pause(&shared).await;
    let serving = Serving::start(&shared, open_port, workers.handles(), DRAIN_MAX)?;
    let Some(()) = first_load.run_unless_stopped(&shared, &health, &mut signal).await? else { return Ok(End::Stop) };
    node.get_or_init(|| Arc::downgrade(&shared));
    start_upkeep(&mut background, &shared, &formation, aftermath);
    start_reporting(&mut background, &shared, health, rendered, logs);
    tracing::info!(port = config.port, address = %control.peers.address(), "serving clients");
    service.report_started();

    let outcome = wait_for_end(&shared, &mut signal, &mut failures, &log).await;
    let running = RunningNode { shared, coordinating, serving, background, stop, transport, log };
    let alone = running.stop(outcome.is_ok(), &config).await;
    let Some(meeting) = outcome? else { return Ok(End::Stop) };
    tokio::select! {
        owed = meeting::meet(&config, &formation, meeting, alone) => Ok(End::StartAgain(owed)),
        _ = &mut signal => Ok(End::Stop),
    }
}

/// Compares this node's settings with its cluster's, and takes those that the cluster decides.
fn adopt_settings(
    config: &mut Config,
    loaded: &LoadedConfig,
    parameters: &Arc<ConfigTable>,
    formation: &FormationConfig,
    file: &kvorum_raft::NodeFile,
    topology: &kvorum_topology::Topology,
    is_restart: bool,
) -> Result<ClusterFlags, NodeError> {
    mode::take_from_cluster(config, parameters, file, topology);
    check_settings(config, formation, topology)?;
    opening::log_surprising_settings(config, formation, topology);
    parameters.show_storage(topology.storage());
    parameters.show_spread(topology.spread().prefixes());
    Ok(ClusterFlags::read(loaded, parameters, file, topology, is_restart)?)
}

/// The steps that need the data directory locked, and come before the node talks to any other.
fn begin_service(loaded: &LoadedConfig, record: &kvorum_raft::NodeRecord) -> Result<Service, NodeError> {
    let config = &loaded.config;
    password::check(loaded, record)?;
    spilling::open_directory(config)?;
    loaded.names_bind.then(|| bind_file::keep(config)).transpose()?;
    let mut service = Service::begin(config);
    // The node may have to wait for others, which a script starts only after this start has returned.
    if config.names_peers() || earlier::waits_for_peers(record) {
        service.report_started();
    }
    Ok(service)
}

/// The settings as CONFIG shows them, within what the operating system allows.
fn parameters_of(config: &mut Config) -> Result<ConfigTable, NodeError> {
    let clients_max = open_files::make_room_for_clients(config)?;
    files_in_memory::lower_defaults(config);
    let memory_bytes = platform::memory_bytes_max().unwrap_or_else(|| {
        tracing::warn!("the size of this machine's memory is unknown, so a percentage in maxmemory means no limit");
        0
    });
    let memory_bytes =
        Some(config.memory_limit.0).filter(|set| (1..memory_bytes).contains(set)).unwrap_or(memory_bytes);
    Ok(ConfigTable::new(config).with_clients_max(clients_max).with_memory_bytes(memory_bytes))
}

/// Starts the background tasks that keep the health check, the metrics and the log level current.
fn start_reporting(
    background: &mut JoinSet<()>,
    shared: &Arc<Shared>,
    health: watch::Sender<Health>,
    rendered: Rendered,
    logs: LogControl,
) {
    background.start(watch_health(shared.clone(), health));
    background.start(keep_metrics(rendered, shared.clone()));
    background.start(kvorum_server::record_traffic(shared.clone()));
    background.start(follow_log_level(shared.parameters.clone(), logs));
}

/// Starts the background tasks that need nothing but the running node.
fn start_upkeep(background: &mut JoinSet<()>, shared: &Arc<Shared>, formation: &FormationConfig, aftermath: Aftermath) {
    let control = &shared.local.control;
    let config = &shared.config;
    background.start(rebalance::drive(control.clone()));
    background.start(rebalance::drive_moves(control.clone(), config.move_rate_max.0, config.park_time_max()));
    background.start(control.members.clone().watch_membership());
    background.start(control.members.clone().find_peers(formation.intent.addresses.clone()));
    background.start(rebalance::schedule(control.clone(), config.node_down_after()));
    background.start(rebalance::reset_lost_groups(control.clone(), config.election_timeout_max()));
    if control.replicas.topology().storage() == Storage::Disk {
        background.start(control.members.clone().watch_ended_groups());
        background.start(history::keep_history(shared.local.clone()));
        background.start(kvorum_raft::watch_space(
            control.replicas.space().clone(),
            config.data_dir.clone(),
            config.disk_free_min.0,
        ));
    }
    background.start(warn_of_loopback(config.clone(), control.clone()));
    background.start(control.reports.clone().watch_stalls());
    background.start(control.reports.clone().watch_distances(assembly::timers(config)));
    background.start(control.members.clone().report_rollbacks());
    if aftermath.has_only_copy {
        background.start(control.members.clone().report_cut());
    }
    background.start(kvorum_control::plane::roll_out_key(control.clone()));
    background.start(control.members.clone().forget_absent_proxies());
    background.start(control.members.clone().record_outage());
    background.start(end_moved_subscriptions(shared.clone()));
    background.start(meeting::answer(shared.clone()));
    background.start(notify_clients(shared.clone()));
    background.start(kvorum_server::close_clients_on_demotion(shared.clone()));
    background.start(kvorum_server::follow_pause(shared.clone()));
    background.start(kvorum_server::run_saves(shared.clone()));
    background.start(kvorum_transfer::keep_link(shared.clone()));
    background.start(control.settings.clone().keep_cursors());
    background.start(Site::new(control.clone(), config, dial_by_tcp(config)).supervise());
    background.start(kvorum_server::answer_peers(shared.clone()));
    let is_plain = !config.cluster_enabled;
    background.start(control.members.clone().record_mode(is_plain));
    background.start(control.settings.clone().record_zone());
}

/// § Checks the ports before the node founds or joins a cluster, where a node that cannot serve would become a member
/// that is down. The ports are released afterwards.
fn check_ports(config: &Config) -> Result<(), NodeError> {
    if config.serves_nobody() {
        tracing::warn!(
            "without a password only clients on the loopback address are served, and --bind has none: set --requirepass, or \
             --protected-mode no"
        );
    }
    let peer_port = (!config.is_proxy).then(|| (config.peer_port(), "peer-port"));
    let sentinel = config.sentinel_port().map(|port| (port, "sentinel-port"));
    for (port, flag) in [(config.port, "port")].into_iter().chain(peer_port).chain(sentinel) {
        for address in config.listen_addresses(port) {
            platform::check_listen(address).map_err(|error| format!("cannot listen on {address} ({flag}): {error}"))?;
        }
    }
    Ok(())
}

async fn follow_log_level(parameters: Arc<ConfigTable>, logs: LogControl) {
    let mut level = parameters.tunables().log_level;
    loop {
        tokio::time::sleep(until_tick(Duration::from_millis(500))).await;
        let now = parameters.tunables().log_level;
        if now != level {
            logs.set_level(now);
            level = now;
        }
    }
}
