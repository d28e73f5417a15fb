//! A new node without peers loads Redis's dump or append-only file before it serves anybody. `redis_files.rs` finds it.
//!
//! § The load is whole or nothing. A marker file with the node's id is durable before the cluster is founded, and is
//! removed when all keys are durable. Clients can neither read nor change anything in between,
//! so a start that finds the marker can discard everything and
//! be a first start again. A member without the marker never loads, however empty it is.
//!
//! The load is an ordinary import. It goes into a second server with default settings, so that passwords, users and
//! renamed commands do not affect it.

use std::fs::{self, File};
use std::io;
use std::net::{Ipv4Addr, SocketAddr};
use std::os::unix::net::UnixStream;
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::sync::atomic::Ordering;

use kvorum_config::{ByteSize, Config, ConfigTable, EVICT_ONLY, LoadedConfig, MAXMEMORY_POLICY, MemoryLimit, Storage};
use kvorum_control::bootstrap::FormationConfig;
use kvorum_control::bootstrap::power_loss::LOG_DIRECTORY;
use kvorum_raft::{Membership, NodeFile, NodeLog, NodeRecord};
use kvorum_runtime::task::Spawn;
use kvorum_server::{GatewayConnection, GatewayPeer, Shared};
use kvorum_transfer::import_in_process;
use tokio::runtime::Handle;
use tokio::sync::watch;
use tokio::task::JoinSet;

use super::redis_files::{RedisFiles, holder_of};
use crate::node::NodeError;
use crate::web::Health;

pub const MARKER_FILE: &str = "first-load";

/// The dump that this start has to load, if any.
pub struct FirstLoad(Option<PathBuf>);

/// Deletes what an unfinished load has left, before the log is opened. Blocks.
pub fn discard_unfinished(directory: &Path) -> Result<(), NodeError> {
    let marker = directory.join(MARKER_FILE);
    let log = directory.join(LOG_DIRECTORY);
    // § The marker is checked again under the lock, because another process may have been loading until now.
    let Some(_lock) = marker.exists().then(|| NodeLog::lock(&log)).transpose()?.filter(|_| marker.exists()) else {
        return Ok(());
    };
    // § Files that were restored into the directory since then hold acknowledged writes.
    let loader = fs::read(&marker)?;
    if NodeFile::read(directory)?.is_some_and(|record| record.node.to_string().as_bytes() != loader) {
        let advice = "mixes an unfinished load with the files of another node; restore those into an empty directory";
        return Err(format!("{} {advice}", directory.display()).into());
    }
    tracing::warn!("the last start did not finish loading Redis's dump; this node begins again as a new one");
    NodeLog::erase(&log)?;
    remove_snapshots(&directory.join("groups"))?;
    if NodeFile::path(directory).try_exists()? {
        fs::remove_file(NodeFile::path(directory))?;
    }
    kvorum_raft::sync_directory(directory)?;
    Ok(remove_marker(directory)?)
}

impl FirstLoad {
    /// Call it with the data directory locked, before a cluster is founded.
    pub fn plan(
        loaded: &LoadedConfig,
        record: &NodeRecord,
        formation: &mut FormationConfig,
    ) -> Result<Self, NodeError> {
        let config = &loaded.config;
        let files = RedisFiles::find(loaded);
        match record.membership {
            Membership::Member { .. } | Membership::Planned(_) => files.without_backups().warn_of_skipping(),
            Membership::Empty if config.replica_of().is_some() => files.warn_of_skipping(),
            Membership::Empty if !config.join.is_empty() => {
                if let Some(refusal) = files.without_backups().refusal() {
                    return Err(refusal.into());
                }
            }
            // A founder that has lost its directory may still return to its cluster.
            Membership::Empty if config.names_peers() || config.names_source() => {
                files.warn_of_skipping();
                formation.founding_refusal = formation.founding_refusal.take().or(files.refusal());
            }
            Membership::Empty => {
                if let Some(dump) = files.into_newest()? {
                    kvorum_raft::replace_file(
                        &config.data_dir.join(MARKER_FILE),
                        &[record.node.to_string().as_bytes()],
                    )?;
                    return Ok(Self(Some(dump)));
                }
            }
        }
        Ok(Self(None))
    }

    /// § Call it before clients are accepted. They get LOADING until the load has ended, or `replicaof` is in force.
    pub fn announce(&self, shared: &Shared) {
        let awaits_source = shared.config.replica_of().is_some() || super::standby_of::is_pending(shared);
        shared.local.is_loading.store(self.0.is_some() || awaits_source, Ordering::Release);
    }

    /// `None` if the node is told to stop first.
    pub async fn run_unless_stopped(
        self,
        shared: &Shared,
        health: &watch::Sender<Health>,
        signal: impl Future<Output = &'static str>,
    ) -> Result<Option<()>, NodeError> {
        let Some(path) = self.0 else { return Ok(Some(())) };
        tracing::info!(file = %path.display(), "loading Redis's dump");
        health.send_replace(Health { ready: false, reason: "loading Redis's dump".to_owned() });
        let report = tokio::select! {
            report = shared.local.control.replicas.without_memory_limit(load(path.clone(), shared)) => report,
            reason = signal => {
                tracing::info!(reason, "stopping before the dump was loaded");
                return Ok(None);
            }
        };
        let report = report.map_err(|error| {
            let files = holder_of(&path).display();
            format!(
                "{error}\nNothing was loaded, and the next start tries again. To start without {files}, move it away."
            )
        })?;
        tracing::info!("{report} The file is not read again; move it away before the first SAVE");
        warn_of_losses(shared);
        shared.local.is_loading.store(false, Ordering::Release);
        Ok(Some(()))
    }
}

async fn load(path: PathBuf, shared: &Shared) -> Result<String, NodeError> {
    let config = shared.config.clone();
    let connect = private_server(shared);
    let mut watching = JoinSet::new();
    let topology = shared.local.control.replicas.newest_topology();
    if topology.storage() == Storage::Disk {
        // Ends the load with an error before the disk is full.
        let space = shared.local.control.replicas.space().clone();
        watching.start(kvorum_raft::watch_space(space, config.data_dir.clone(), config.disk_free_min.0));
    }
    kvorum_raft::blocking(move || {
        let report = import_in_process(&path, &config, &topology, connect)?;
        sync_log(&config.data_dir.join(LOG_DIRECTORY))?;
        remove_marker(&config.data_dir)?;
        Ok(report)
    })
    .await?
}

/// Returns a function that connects to a second server over the node's replicas. That server has no port and the
/// default settings, so passwords, users, TLS, renamed commands and the limits on clients do not apply.
fn private_server(shared: &Shared) -> impl FnMut() -> io::Result<UnixStream> + use<> {
    let config = Config { maxmemory_clients: MemoryLimit::Bytes(ByteSize(0)), ..Config::default() };
    let parameters = Arc::new(ConfigTable::new(&config));
    let server = Arc::new(Shared::new(shared.local.control.clone(), config, None, parameters));
    let runtime = Handle::current();
    let address = SocketAddr::from((Ipv4Addr::LOCALHOST, 0));
    let mut serving = Vec::new();
    move || {
        let peer = GatewayPeer { remote: address, local: address };
        let connection = GatewayConnection::open(server.clone(), peer, &runtime).map_err(io::Error::other)?;
        serving.push(connection.server_end);
        let socket = connection.socket.into_std()?;
        socket.set_nonblocking(false).map(|()| socket)
    }
}

/// § With `appendfsync everysec` or `no`, a power loss could otherwise take the last keys and leave no marker.
fn sync_log(directory: &Path) -> io::Result<()> {
    for entry in fs::read_dir(directory)? {
        let path = entry?.path();
        match File::open(&path) {
            Ok(file) => file.sync_all()?,
            Err(error) if path.is_file() => return Err(error),
            // A snapshot has replaced the segment meanwhile.
            Err(_) => (),
        }
    }
    kvorum_raft::sync_directory(directory)
}

/// § Removes only directories named `<group>-<replica>`, because the data directory may hold other programs' files.
fn remove_snapshots(groups: &Path) -> io::Result<()> {
    if !groups.try_exists()? {
        return Ok(());
    }
    for entry in fs::read_dir(groups)? {
        let path = entry?.path();
        let ids = path.file_name().and_then(|name| name.to_str()?.split_once('-'));
        if ids.is_some_and(|(group, replica)| group.parse::<u64>().is_ok() && replica.parse::<u64>().is_ok()) {
            fs::remove_dir_all(path)?;
        }
    }
    kvorum_raft::sync_directory(groups)
}

fn remove_marker(directory: &Path) -> io::Result<()> {
    fs::remove_file(directory.join(MARKER_FILE))?;
    kvorum_raft::sync_directory(directory)
}

fn warn_of_losses(shared: &Shared) {
    let memory = shared.local.control.replicas.memory();
    if (1..memory.used_bytes).contains(&memory.max_bytes) {
        let setting = if shared.parameters.tunables().evict_only.is_empty() { MAXMEMORY_POLICY } else { EVICT_ONLY };
        tracing::warn!(
            used_bytes = memory.used_bytes,
            maxmemory = memory.max_bytes,
            "the loaded keys exceed maxmemory, so keys are now evicted or writes refused, as {setting} says"
        );
    }
    if shared.local.control.replicas.topology().storage() == Storage::Memory {
        tracing::warn!(
            "storage is memory, so a restart loses the loaded keys; unlike Redis, it does not load them again"
        );
    }
}
