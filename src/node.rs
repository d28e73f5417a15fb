//! One node from start to stop, in order.
//!
//! Start: log files, worker threads, HTTP, data directory, write-ahead log, formation, transport, replicas, clients.
//! Stop: hand leadership over, send the clients after it, accept no more, finish what is in flight, flush, and exit
//! within the time limit.
//!
//! # Tasks
//!
//! These are the node's own long-lived tasks. The others are listed in the `mod.rs` of `server`, `raft/group` and
//! `replication`.
//!
//! | task | wakes on | does | in |
//! |---|---|---|---|
//! | main | signals, SHUTDOWN, failures | starts and stops the rest | this file |
//! | log level | CONFIG SET | applies the new level | this file |
//! | certificates | 1 s, SIGHUP | reloads changed certificates | `node/certificates.rs` |
//! | ACL users (two) | topologies, a timer | puts them into force; logs this start's file | `node/users.rs` |
//! | resident size | a timer | returns free memory, defragments | `node/resident.rs` |
//! | history | a timer | deletes old files of `--history` | `node/history.rs` |
//! | HTTP | sockets | serves the pages and the API | `web/http.rs` |
//! | health, metrics | timers | refreshes the HTTP pages | `web/node_pages.rs` |
//! | link to Redis | leaderships, REPLICAOF | runs the link's two threads on a leader | `transfer/follow/` |
//! | scheduler | a timer | plans, if this node leads the meta group | `rebalance/scheduler.rs` |
//! | resets | a timer, a fenced group | replaces groups without a quorum, likewise | `rebalance/resets.rs` |
//! | membership driver | a timer | changes the groups that this node leads | `rebalance/driver.rs` |
//! | move driver, per busy group | topologies, a timer | moves slots | `rebalance/moves.rs` |
//! | transport, per peer | frames | accepts, dials, carries messages | `raft/transport/tasks.rs` |
//! | log writer (thread) | its queue | writes and syncs | `raft/log/writer.rs` |
//! | log sync (thread) | files to sync | syncs for `everysec` | `raft/log/background_sync.rs` |
//! | file removal (thread) | unlinked files | frees them in steps | `raft/log/removal.rs` |
//! | disk space | a timer | notices a shortage | `raft/log/space.rs` |
//!
//! The log is written by a thread, not by asynchronous I/O from the workers. That would halve the context switches but
//! is no faster, and a submission can wait for the file system's journal, which would hold up heartbeats.

mod assembly;
mod bind_file;
mod certificates;
mod cluster_flags;
mod error;
mod fatal_entries;
mod file_modes;
mod first_load;
mod following;
mod history;
mod meeting;
mod open_files;
mod password;
mod proxy;
mod redis_files;
mod resident;
mod rollback;
mod serving;
mod surroundings;
mod users;

use std::net::SocketAddr;
use std::sync::{Arc, OnceLock};
use std::time::Duration;

use futures_util::FutureExt;
use tokio::sync::{mpsc, watch};
use tokio::task::{JoinHandle, JoinSet};
use tokio::time::Instant;

use self::serving::Serving;
use crate::bootstrap::power_loss::{self, LOG_DIRECTORY, Resolution};
use crate::bootstrap::{FormationConfig, OpenPort, form_keeping_port};
use crate::clock::until_tick;
use crate::cluster::{GroupCount, NodeId, Topology, WantedSettings};
use crate::config::{Config, ConfigTable, LoadedConfig, Storage};
use crate::daemon::{LogControl, Service, init_node_logging, watch_shutdown};
use crate::metrics::Rendered;
use crate::platform;
use crate::raft::{self, JOIN_OR_SALVAGE, LogOptions, Membership, NodeFile, NodeLog, RealDisk, Recovered, Transport};
use crate::rebalance;
use crate::replication::{
    Replication, check_no_copy_over, find_peers, report_rollbacks, watch_membership, watch_stalls,
};
use crate::server::{Meeting, Shared, end_moved_subscriptions, notify_clients, relay_messages};
use crate::web::{Health, keep_metrics, responder, serve_pages, tell_waits, watch_health};
use crate::workers::Workers;

pub use assembly::{Ground, formation_config, start_replication};
use assembly::{fsync_of, host_towards, warn_of_loopback};
use cluster_flags::ClusterFlags;
pub use error::NodeError;

/// Reasons to stop that wait to be heard.
const FAILURES_MAX: usize = 16;
/// Part of the stop during which clients' last replies are sent.
const DRAIN_MAX: Duration = Duration::from_secs(2);
/// Part of the stop during which leaderships are handed over.
const HAND_OVER_MAX: Duration = Duration::from_secs(2);
/// Part of the stop during which clients are sent to the new leaders.
const LEAVE_MAX: Duration = Duration::from_secs(3);
/// For the entries of all replicas together. A follower that is further behind is fed from the log's files.
const LOG_MEMORY_BYTES: u64 = 16 << 20;

/// For the binary to run before anything is allocated; see `platform/huge_pages.rs`.
pub extern "C" fn prepare_memory() {
    platform::disable_automatic_huge_pages();
    platform::use_one_libc_arena();
}

/// Runs a node until it is told to stop, or must.
pub fn run(mut loaded: LoadedConfig) -> Result<(), NodeError> {
    let logs = init_node_logging(&loaded.config)?;
    abort_on_panic();
    loaded.warnings.iter().for_each(|warning| tracing::warn!("{warning}"));
    surroundings::settle(&mut loaded)?;
    let rendered = crate::metrics::install();
    let workers = Workers::start(loaded.config.thread_count())?;
    let runtime = tokio::runtime::Builder::new_current_thread().enable_all().build()?;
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

    let Some(opened) = open_unless_stopped(&config, &mut signal).await? else { return Ok(End::Stop) };
    let mut service = begin_service(&loaded, &opened.1.record).await?;
    let first_load = first_load::FirstLoad::plan(&loaded, &opened.1.record)?;
    let suspect = rollback::suspect(&config, &opened)?;
    let is_restart = opened.1.record.is_member();
    let formation = FormationConfig { tls: tls.clone(), ..formation_config(&config, opened.1.record.info()) };
    let found = find_unless_stopped(&config, opened, &formation, &health, &mut signal).await?;
    let Some((log, file, topology, open_port)) = found else { return Ok(End::Stop) };
    check_settings(&config, &formation, &topology)?;
    parameters.show_storage(topology.storage());
    let flags = ClusterFlags::read(&loaded, &parameters, &file, &topology)?;

    let (failed, mut failures) = mpsc::channel(FAILURES_MAX);
    let (runtimes, wire, disk) = (workers.handles().to_vec(), Arc::new(tls.clone()), Arc::new(RealDisk));
    let ground = {
        let (parameters, log) = (parameters.clone(), log.clone());
        Ground { file, is_restart, parameters, topology, log, failed, started, runtimes, wire, tls, disk }
    };
    let (coordinator, replication, transport, mut background) = start_replication(&config, ground).await?;
    rollback::check_at_start(&config, suspect, &replication, &transport, &log).await?;
    if is_restart {
        replication.learn_ended_groups().await;
    }
    flags.start(&replication, &mut background).await;
    let coordinating = tokio::spawn(coordinator.run(stopped.clone()));
    let shared = Arc::new(Shared::new(replication.clone(), config.clone(), loaded.file, parameters));
    shared.observe_groups();
    if is_restart {
        replication.catch_up_config().await;
    }
    users::StartingUsers { file: user_file, is_restart }.start(&shared, &mut background).await?;
    first_load.announce(&shared);
    let serving = Serving::start(&shared, open_port, workers.handles(), DRAIN_MAX)?;
    let Some(()) = first_load.run_unless_stopped(&shared, &health, &mut signal).await? else { return Ok(End::Stop) };
    node.get_or_init(|| Arc::downgrade(&shared));
    start_upkeep(&mut background, &shared, &formation);
    start_reporting(&mut background, &shared, health, rendered, logs);
    background.spawn(resident::keep_small(shared.clone(), Some(log.clone()), workers.handles().to_vec()));
    tracing::info!(port = config.port, address = %replication.address(), "serving clients");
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

/// Resolves when the node has to stop serving. `Some`: it is to join another cluster.
async fn wait_for_end(
    shared: &Shared,
    signal: impl Future<Output = &'static str>,
    failures: &mut mpsc::Receiver<String>,
    log: &NodeLog,
) -> Result<Option<Meeting>, NodeError> {
    tokio::select! {
        reason = signal => {
            tracing::info!(reason, "stopping");
            Ok(None)
        }
        outcome = must_stop(shared, failures, log) => outcome.map(|()| None),
        meeting = meeting::asked(shared) => Ok(Some(meeting)),
        error = rollback::reported(&shared.config, &shared.replication) => Err(error),
    }
}

/// The steps that need the data directory locked, and come before the node talks to any other.
async fn begin_service(loaded: &LoadedConfig, record: &raft::NodeRecord) -> Result<Service, NodeError> {
    let config = &loaded.config;
    password::check(loaded, record).await?;
    loaded.names_bind.then(|| bind_file::keep(config)).transpose()?;
    let mut service = Service::begin(config);
    // The node may have to wait for others, which a script starts only after this start has returned.
    if config.names_peers() {
        service.report_started();
    }
    Ok(service)
}

/// The settings as CONFIG shows them, within what the operating system allows.
fn parameters_of(config: &mut Config) -> Result<ConfigTable, NodeError> {
    let clients_max = open_files::make_room_for_clients(config)?;
    let memory_bytes = platform::memory_bytes_max().unwrap_or_else(|| {
        tracing::warn!("the size of this machine's memory is unknown, so a percentage in maxmemory means no limit");
        0
    });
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
    background.spawn(watch_health(shared.clone(), health));
    background.spawn(keep_metrics(rendered, shared.clone()));
    background.spawn(crate::server::record_traffic(shared.clone()));
    background.spawn(follow_log_level(shared.parameters.clone(), logs));
}

/// Starts the background tasks that need nothing but the running node.
fn start_upkeep(background: &mut JoinSet<()>, shared: &Arc<Shared>, formation: &FormationConfig) {
    let (replication, config) = (&shared.replication, &shared.config);
    background.spawn(rebalance::drive(replication.clone()));
    background.spawn(rebalance::drive_moves(replication.clone(), config.move_rate_max.0, config.park_time_max()));
    background.spawn(watch_membership(replication.clone()));
    background.spawn(find_peers(replication.clone(), formation.intent.addresses.clone()));
    background.spawn(rebalance::schedule(replication.clone(), config.node_down_after()));
    background.spawn(rebalance::reset_lost_groups(replication.clone(), config.election_timeout_max()));
    if replication.topology().storage() == Storage::Disk {
        background.spawn(replication.clone().watch_ended_groups());
        background.spawn(history::keep_history(shared.clone()));
        background.spawn(raft::watch_space(
            replication.space().clone(),
            config.data_dir.clone(),
            config.disk_free_min.0,
        ));
    }
    background.spawn(warn_of_loopback(config.clone(), replication.clone()));
    background.spawn(watch_stalls(replication.clone()));
    background.spawn(report_rollbacks(replication.clone()));
    background.spawn(replication.clone().roll_out_key());
    background.spawn(replication.clone().forget_absent_proxies());
    background.spawn(relay_messages(shared.clone()));
    background.spawn(end_moved_subscriptions(shared.clone()));
    background.spawn(meeting::answer(shared.clone()));
    background.spawn(notify_clients(shared.clone()));
    background.spawn(crate::server::run_saves(shared.clone()));
    background.spawn(crate::transfer::keep_link(shared.clone()));
    background.spawn(crate::server::answer_peers(shared.clone()));
    let is_plain = !config.cluster_enabled;
    background.spawn(replication.clone().record_mode(is_plain));
    background.spawn(replication.clone().record_zone(shared.parameters.clone()));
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

/// What has to be stopped in order.
struct RunningNode {
    shared: Arc<Shared>,
    coordinating: JoinHandle<()>,
    serving: Serving,
    background: JoinSet<()>,
    stop: watch::Sender<bool>,
    transport: Transport,
    log: NodeLog,
}

impl RunningNode {
    /// Its id, if it was the only node of its cluster, and empty, in the end.
    async fn stop(mut self, healthy: bool, config: &Config) -> Result<NodeId, String> {
        self.shared.stop_requested.send_replace(true);
        let deadline = Instant::now() + config.shutdown_time_max();
        let replication = self.shared.replication.clone();
        let orderly = async {
            // A hand-over needs a working log. Without it, the other nodes elect new leaders as soon as this node's
            // connections close.
            if self.log.failure().now_or_never().is_none() {
                leave(&replication, &self.shared, healthy, config).await;
            }
            self.serving.stop().await;
            // Nobody writes any more.
            let alone = replication.check_alone().map(|()| replication.node());
            self.background.shutdown().await;
            self.stop.send_replace(true);
            let _ = (&mut self.coordinating).await;
            self.transport.shutdown().await;
            alone
        };
        let alone = tokio::time::timeout_at(deadline, orderly).await.unwrap_or_else(|_| {
            tracing::warn!("the time for an orderly stop is over");
            Err("it did not stop in time".to_owned())
        });
        self.log.close();
        tracing::info!("stopped");
        alone
    }
}

/// Leadership first: clients that are still here follow a MOVED instead of seeing their connection close.
async fn leave(replication: &Replication, shared: &Shared, healthy: bool, config: &Config) {
    replication.announce_departure();
    replication.hand_over_leadership(Instant::now() + HAND_OVER_MAX).await;
    // They have nowhere to go if it could not be handed over, or if this node is broken.
    if healthy && replication.led_groups().is_empty() {
        shared.clients.leave(Instant::now() + LEAVE_MAX.min(config.shutdown_time_max() / 3)).await;
        // Another node may have handed its own over meanwhile.
        replication.hand_over_leadership(Instant::now() + HAND_OVER_MAX).await;
    }
}

/// SHUTDOWN, or a reason why this node cannot go on.
async fn must_stop(shared: &Shared, failures: &mut mpsc::Receiver<String>, log: &NodeLog) -> Result<(), NodeError> {
    let mut shutdown_command = shared.stop_requested.subscribe();
    let reason = tokio::select! {
        Ok(_) = shutdown_command.wait_for(|requested| *requested) => {
            tracing::info!(reason = "SHUTDOWN", "stopping");
            return Ok(());
        }
        () = shared.replication.removed() => {
            tracing::warn!(
                node = %shared.replication.node(),
                "this node was removed from its cluster and stops; its data directory can be deleted, and has to be before it joins anew"
            );
            return Ok(());
        }
        Err(error) = following::start_as_configured(shared) => error.to_string(),
        Some(reason) = failures.recv() => reason,
        reason = log.failure() => format!("the log cannot be written: {reason}"),
    };
    tracing::error!(%reason, "this node cannot go on");
    Err(reason.into())
}

/// Replays the log on another thread, so that this thread keeps answering probes and signals. `None` if the node is
/// told to stop first. The process then exits in the middle of the replay, which is as safe as a crash at that point.
async fn open_unless_stopped(
    config: &Config,
    signal: impl Future<Output = &'static str>,
) -> Result<Option<(NodeLog, NodeFile, Recovered)>, NodeError> {
    let config = config.clone();
    tokio::select! {
        biased;
        opened = raft::blocking(move || open_data(&config)) => opened?.map(Some),
        reason = signal => {
            tracing::info!(reason, "stopping before the log was replayed");
            Ok(None)
        }
    }
}

fn open_data(config: &Config) -> Result<(NodeLog, NodeFile, Recovered), NodeError> {
    let directory = &config.data_dir;
    // § First, so that nothing is changed in the directory of a newer release.
    NodeFile::check_version(directory)?;
    first_load::discard_unfinished(directory)?;
    power_loss::finish_set_aside(directory)?;
    let record = NodeFile::read(directory)?;
    let member = record.as_ref().is_some_and(raft::NodeRecord::is_member);
    // A new member whose old log was just set aside has none yet.
    let set_aside = power_loss::report(directory)?.is_some();
    if member && !set_aside && !NodeLog::is_in(&directory.join(LOG_DIRECTORY))? {
        // § The node's votes and acknowledgements are gone, so it must not return as the same replica. Fail before a
        // new log is created, so that the next start fails too.
        return Err(
            format!("the log is missing from {}: restore it, or, {JOIN_OR_SALVAGE}", directory.display()).into()
        );
    }
    let is_new = !directory.exists();
    let (log, recovered) = open_log(config, false)?;
    file_modes::settle(config, is_new);
    if record.is_none() && !recovered.replicas.is_empty() {
        // § As an empty node it would found a cluster, or join one, beside what it has acknowledged.
        return Err(format!(
            "{} is missing beside the log of its replicas: restore it, or, {JOIN_OR_SALVAGE}",
            NodeFile::path(directory).display()
        )
        .into());
    }
    if let Some(path) = &config.unixsocket {
        // Like the ports, before anything is founded or joined. The socket may lie in the directory, which exists now.
        platform::check_listen_unix(path, config.unixsocketperm)?;
    }
    let file = NodeFile::open(directory)?;
    tracing::info!(node = %file.record.node, directory = %directory.display(), "starting");
    fatal_entries::report(&log, directory);
    Ok((log, file, recovered))
}

/// Like [`find_cluster`], and reports what the node waits for. `None` if the node is told to stop first.
async fn find_unless_stopped(
    config: &Config,
    opened: (NodeLog, NodeFile, Recovered),
    formation: &FormationConfig,
    health: &watch::Sender<Health>,
    signal: impl Future<Output = &'static str>,
) -> Result<Option<(NodeLog, NodeFile, Topology, OpenPort)>, NodeError> {
    tokio::select! {
        formed = find_cluster(config, opened, formation) => formed.map(Some),
        reason = signal => {
            // The log is closed as it is dropped.
            tracing::info!(reason, "stopping before the cluster was formed");
            Ok(None)
        }
        () = tell_waits(formation.waits.subscribe(), health) => unreachable!("it tells for ever"),
    }
}

/// Returns when this node is a member of one.
async fn find_cluster(
    config: &Config,
    opened: (NodeLog, NodeFile, Recovered),
    formation: &FormationConfig,
) -> Result<(NodeLog, NodeFile, Topology, OpenPort), NodeError> {
    check_no_copy_over(&formation.tls, &opened.1.record).await?;
    let listen = config.listen_addresses(config.port);
    let (log, mut file) = settle_power_loss(config, opened, formation, &listen).await?;
    let (formed, open_port) = form_keeping_port(&mut file, formation, &listen).await?;
    Ok((log, file, formed.topology, open_port))
}

/// § See `bootstrap/power_loss.rs`. Returns what the node goes on with.
async fn settle_power_loss(
    config: &Config,
    (log, file, recovered): (NodeLog, NodeFile, Recovered),
    formation: &FormationConfig,
    listen: &[SocketAddr],
) -> Result<(NodeLog, NodeFile), NodeError> {
    let directory = &config.data_dir;
    if !power_loss::is_suspected(directory, file.record.node, &recovered)? {
        power_loss::settled(directory)?;
        return Ok((log, file));
    }
    let resolution = power_loss::resolve(directory, &file, &recovered, formation, listen).await?;
    log.close();
    drop(log);
    let accept = match resolution {
        Resolution::Keep => true,
        Resolution::Replace(record) => {
            let aside = power_loss::set_aside(directory, &record)?;
            tracing::warn!(
                node = %record.node,
                aside = %aside.display(),
                "this node was taken in as a new member; what it had is set aside and may be deleted: the other nodes have what was acknowledged of it"
            );
            false
        }
    };
    let config = config.clone();
    let (log, _) = raft::blocking(move || open_log(&config, accept)).await??;
    power_loss::settled(directory)?;
    Ok((log, NodeFile::open(directory)?))
}

fn open_log(config: &Config, accept_loss: bool) -> Result<(NodeLog, Recovered), NodeError> {
    let storage = match NodeFile::read(&config.data_dir)?.map(|record| record.membership) {
        Some(Membership::Member { topology, .. }) => topology.storage(),
        Some(Membership::Empty | Membership::Planned(_)) | None => config.founding_storage(),
    };
    let fsync = fsync_of(config, storage);
    let options =
        LogOptions { fsync, segment_bytes: config.log_segment_bytes.0, accept_loss, memory_bytes: LOG_MEMORY_BYTES };
    let (log, recovered) = NodeLog::open(&config.data_dir.join(LOG_DIRECTORY), options)?;
    // Recovery has read whole segments, and the snapshots are loaded next.
    platform::release_free_memory();
    if let Some(dropped) = &recovered.dropped_tail {
        tracing::warn!(
            file = %dropped.path.display(),
            offset = dropped.offset,
            bytes = dropped.bytes,
            "dropped the end of the log, which does not read well; nothing follows it. A machine that lost power, or a process that was killed, \
             leaves a write behind that was never acknowledged; damage of the disk to the last write looks the same. If this machine did \
             neither, check the disk: this node may lack what it has acknowledged"
        );
    }
    Ok((log, recovered))
}

/// A restarted node may have been given other flags.
fn check_settings(config: &Config, formation: &FormationConfig, topology: &Topology) -> Result<(), NodeError> {
    raft::check_level(topology.level())?;
    let wanted = WantedSettings { groups: config.groups, replicas: config.replicas, ..formation.intent.settings };
    topology.check_wanted(wanted.with_hash_check_of(topology.settings()))?;
    topology.settings().check_storage(config.storage)?;
    config.check_history(topology.storage())?;
    config.check_cluster(topology.nodes().len(), topology.settings().replicas)?;
    if topology.nodes().len() / 2 < config.min_replicas_to_write as usize {
        tracing::warn!("writes get NOREPLICAS until more nodes join, because of min-replicas-to-write");
    }
    if topology.storage() == Storage::Memory && config.founding_storage() == Storage::Disk {
        tracing::warn!("keys are not kept on disk, because this cluster was founded with storage memory");
    } else if topology.storage() == Storage::Memory {
        tracing::info!("storage is memory: keys survive for as long as a majority of their replicas runs");
    } else if config.turns_persistence_off {
        tracing::warn!("appendonly no and save \"\" have no effect, because this cluster's storage is disk");
    }
    let count = topology.group_count();
    if let Some(groups) = config.groups.filter(|groups| count != GroupCount::Fixed(*groups)) {
        tracing::info!(
            "--groups {groups} is ignored, because `kvorum cluster set-groups` has set the count to {count}"
        );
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

#[cfg(test)]
mod tests {
    use super::*;
    use crate::raft::{Membership, NodeRecord};

    #[test]
    fn a_start_ends_first_what_a_crash_interrupted_when_the_node_became_another() {
        let directory = tempfile::tempdir().unwrap();
        let config = Config { data_dir: directory.path().to_owned(), ..Config::default() };
        let (log, file, _) = open_data(&config).unwrap();
        log.close();
        drop((log, file));
        let record = NodeRecord { node: NodeId::random(), membership: Membership::Empty, key: None };
        power_loss::set_aside(directory.path(), &record).unwrap();
        // As it is after the log was moved, and nothing else.
        let (now, aside) = (|name| directory.path().join(name), |name| directory.path().join("set-aside").join(name));
        std::fs::rename(now("node.kvn"), now("node.kvn.next")).unwrap();
        std::fs::rename(aside("node.kvn"), now("node.kvn")).unwrap();
        assert_eq!(open_data(&config).unwrap().1.record.node, record.node);
        assert!(aside("node.kvn").exists() && aside("log").exists() && !now("node.kvn.next").exists());
    }
}
