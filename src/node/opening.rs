//! Opens a node's data directory, and finds or founds its cluster.

use kvorum_config::{Config, LoadedConfig, Storage};
use kvorum_control::bootstrap::power_loss::{self, LOG_DIRECTORY};
use kvorum_control::bootstrap::{FormationConfig, OpenPort, form};
use kvorum_control::plane::check_no_copy;
use kvorum_raft::{JOIN_OR_SALVAGE, LogOptions, Membership, NodeFile, NodeLog, Recovered};
use kvorum_runtime::ledger::Ledger;
use kvorum_runtime::platform::{self, MemoryGauge};
use kvorum_topology::{GroupCount, Topology, WantedSettings, WantedSpread};
use tokio::sync::watch;

use crate::node::assembly::fsync_of;
use crate::node::losses::{self, Aftermath};
use crate::node::{NodeError, earlier, fatal_entries, file_modes, first_load};
use crate::web::{Health, tell_waits};

/// For the entries of all replicas together. A follower that is further behind is fed from the log's files.
const LOG_MEMORY_BYTES: u64 = 16 << 20;
/// Under a low memory limit, those entries take this part of the working memory.
const LOG_MEMORY_PART: u64 = 8;
/// The part of the working memory for entries that wait for a slow disk.
const LOG_BACKLOG_PART: u64 = 2;

/// Replays the log on another thread, so that this thread keeps answering probes and signals. `None` if the node is
/// told to stop first. The process then exits in the middle of the replay, which is as safe as a crash at that point.
pub(super) async fn open_unless_stopped(
    config: &Config,
    signal: impl Future<Output = &'static str>,
) -> Result<Option<(NodeLog, NodeFile, Recovered)>, NodeError> {
    let config = config.clone();
    tokio::select! {
        biased;
        opened = kvorum_raft::blocking(move || open_data(&config)) => opened?.map(Some),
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
    let member = record.as_ref().is_some_and(kvorum_raft::NodeRecord::is_member);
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
pub(super) async fn find_unless_stopped(
    config: &Config,
    loaded: &LoadedConfig,
    opened: (NodeLog, NodeFile, Recovered),
    formation: &FormationConfig,
    health: &watch::Sender<Health>,
    signal: impl Future<Output = &'static str>,
) -> Result<Option<(NodeLog, NodeFile, Topology, OpenPort, Aftermath)>, NodeError> {
    tokio::select! {
        formed = find_cluster(config, loaded, opened, formation) => formed.map(Some),
        reason = signal => {
            // The log is closed as it is dropped.
            tracing::info!(reason, "stopping before the cluster was formed");
            Ok(None)
        }
        () = tell_waits(formation.waits.subscribe(), health) => unreachable!("it tells for ever"),
    }
}

/// Returns when this node is a member of a cluster that has reached the floor level.
async fn find_cluster(
    config: &Config,
    loaded: &LoadedConfig,
    opened: (NodeLog, NodeFile, Recovered),
    formation: &FormationConfig,
) -> Result<(NodeLog, NodeFile, Topology, OpenPort, Aftermath), NodeError> {
    check_no_copy(&formation.tls, &opened.1.record).await?;
    let listen = config.listen_addresses(config.port);
    let (log, mut file, aftermath) = losses::settle(config, opened, formation).await?;
    let mut formation = formation.clone();
    let _fetching = (!file.record.is_member()).then(|| super::standby_of::fetch_secret(config, &mut formation));
    let (formed, open_port) = form(&mut file, &formation, &listen).await?;
    if formed.topology.has_risen() {
        return Ok((log, file, formed.topology, open_port, aftermath));
    }
    drop(open_port);
    // § A start that is refused for its flags must not raise the level, which would end the way back.
    check_settings(config, &formation, &formed.topology)?;
    let (file, topology) = earlier::rise(config, loaded, (&log, file, formed.topology), &formation, aftermath).await?;
    Ok((log, file, topology, OpenPort::default(), aftermath))
}

pub(super) fn open_log(config: &Config, accept_loss: bool) -> Result<(NodeLog, Recovered), NodeError> {
    let storage = match NodeFile::read(&config.data_dir)?.map(|record| record.membership) {
        Some(Membership::Member { topology, .. }) => topology.storage(),
        Some(Membership::Empty | Membership::Planned(_)) | None => config.founding_storage(),
    };
    let fsync = fsync_of(config, storage);
    let working_bytes = Ledger::new(0, Some(MemoryGauge::new(config.memory_limit.0))).working_bytes();
    let memory_bytes = LOG_MEMORY_BYTES.min(working_bytes / LOG_MEMORY_PART);
    let options = LogOptions { fsync, segment_bytes: config.log_segment_bytes.0, accept_loss, memory_bytes };
    let (log, recovered) = NodeLog::open(&config.data_dir.join(LOG_DIRECTORY), options)?;
    log.limit_backlog(working_bytes / LOG_BACKLOG_PART);
    // A history needs the old segments as they are.
    if config.history.0.is_zero() {
        log.reuse_segments(config.log_bytes_max.0.saturating_mul(2));
    }
    // Recovery has freed its buffers, and the snapshots are loaded next.
    platform::release_free_memory();
    if let Some(dropped) = &recovered.dropped_tail {
        tracing::warn!(
            file = %dropped.path.display(),
            offset = dropped.offset,
            bytes = dropped.bytes,
            "dropped the end of the log, which does not read well. A power failure or a kill can tear the last write; if \
             this machine had neither, check its disk"
        );
    }
    Ok((log, recovered))
}

/// A restarted node may have been given other flags.
pub(super) fn check_settings(
    config: &Config,
    formation: &FormationConfig,
    topology: &Topology,
) -> Result<(), NodeError> {
    kvorum_raft::check_level(topology.level())?;
    let spread = WantedSpread { cluster_enabled: Some(config.cluster_enabled), ..formation.spread.clone() };
    spread.check(topology.spread(), "the cluster")?;
    let wanted = WantedSettings { groups: formation.groups, replicas: config.replicas, ..formation.intent.settings };
    topology.check_wanted(wanted.with_hash_check_of(topology.settings()))?;
    topology.settings().check_storage(config.storage)?;
    config.check_history(topology.storage())?;
    config.check_cluster(topology.nodes().len(), topology.settings().replicas)?;
    Ok(())
}

/// Logs the settings that have another effect in this cluster than their operator may expect.
pub(super) fn log_surprising_settings(config: &Config, formation: &FormationConfig, topology: &Topology) {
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
    if let Some(groups) = formation.groups.filter(|groups| count != GroupCount::Fixed(*groups)) {
        tracing::info!(
            "--groups {groups} is ignored, because `kvorum cluster set-groups` has set the count to {count}"
        );
    }
}

#[cfg(test)]
mod tests {
    use kvorum_raft::{Membership, NodeRecord};
    use kvorum_topology::NodeId;

    use super::*;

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
        let now = |name| directory.path().join(name);
        let aside = |name| directory.path().join("set-aside").join(name);
        std::fs::rename(now("node.kvn"), now("node.kvn.next")).unwrap();
        std::fs::rename(aside("node.kvn"), now("node.kvn")).unwrap();
        assert_eq!(open_data(&config).unwrap().1.record.node, record.node);
        assert!(aside("node.kvn").exists() && aside("log").exists() && !now("node.kvn.next").exists());
    }
}
