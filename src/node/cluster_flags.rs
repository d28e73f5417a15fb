//! What this start's flags, environment and config file do to the cluster-wide settings.
//!
//! | the node | its given values |
//! |---|---|
//! | is in a cluster below feature level 2 | are its own |
//! | founds the cluster | set what has no value yet |
//! | joins the cluster | set nothing |
//! | is restarted | set what differs from its record (`files/flag_record.rs`) |
//!
//! § `evict-only` and its policy wait until the feature level allows them, because a node of release 0.6 would ignore
//! them. So does the `noeviction` that a list implies.

use std::io;
use std::path::PathBuf;
use std::sync::Arc;

use kvorum_config::{
    ConfigTable, EVICT_ONLY, EVICT_ONLY_POLICY, LoadedConfig, MAXMEMORY_POLICY, NO_LIST, imply_policy,
};
use kvorum_control::files::FlagRecord;
use kvorum_control::plane::ControlPlane;
use kvorum_raft::NodeFile;
use kvorum_runtime::feature::Feature;
use kvorum_runtime::random;
use kvorum_runtime::task::Spawn;
use kvorum_topology::{ConfigSource, ConfigValues, Topology};
use tokio::task::JoinSet;

pub struct ClusterFlags {
    directory: PathBuf,
    /// The record to write, unless the directory has it already.
    record: Option<FlagRecord>,
    change: Option<(ConfigSource, ConfigValues)>,
    /// The given values that wait for the feature level. `record` has them only once they are logged.
    waiting: Option<FlagRecord>,
}

const WAITING_SETTINGS: [&str; 2] = [EVICT_ONLY, EVICT_ONLY_POLICY];

impl ClusterFlags {
    /// `parameters` must still have the values that the node was started with.
    pub fn read(
        loaded: &LoadedConfig,
        parameters: &ConfigTable,
        file: &NodeFile,
        topology: &Topology,
    ) -> io::Result<Self> {
        let directory = loaded.config.data_dir.clone();
        let is_given = |name: &str| loaded.given.contains(name) || ConfigTable::is_directive_of(&loaded.config, name);
        let given = parameters.cluster_values().into_iter().filter(|(name, _)| is_given(name));
        let (flags, from_file) = given.partition(|(name, _)| loaded.overriding.contains(name));
        let mut record = FlagRecord { cluster: topology.cluster_id().to_string(), flags, file: from_file };
        let earlier = FlagRecord::read(&directory)?.filter(|earlier| earlier.cluster == record.cluster);
        let waiting = (topology.level() < Feature::EvictOnly.level()).then(|| take_waiting(&mut record, parameters));
        // A joining node's flags set nothing, now or later.
        let sets_values =
            earlier.is_some() || file.plan().is_some() || topology.level() < Feature::ClusterConfig.level();
        let waiting = waiting.filter(|waiting| sets_values && !waiting.values().is_empty());
        let mut change = match &earlier {
            _ if topology.level() < Feature::ClusterConfig.level() => None,
            Some(earlier) => {
                Some((ConfigSource::Restart { request: random::draw_u64() }, record.changed_since(earlier)))
            }
            None => file.plan().map(|_| (ConfigSource::Founding, record.values())),
        };
        if let Some((_, values)) = &mut change {
            let list = topology.config().and_then(|config| config.values().get(EVICT_ONLY));
            settle_policy(values, list.is_some_and(|list| list != NO_LIST));
        }
        let change = change.filter(|(_, values)| !values.is_empty());
        Ok(Self { directory, record: Some(record).filter(|record| earlier.as_ref() != Some(record)), change, waiting })
    }

    /// Puts the settings into force on this node, and starts the tasks that share and follow them.
    pub async fn start(self, control: &Arc<ControlPlane>, background: &mut JoinSet<()>) {
        let Self { directory, record, change, waiting } = self;
        let flags = change.map(|(source, values)| control.settings.config_change(source, values));
        let sets_nothing = flags.is_none();
        control.settings.start_config(flags);
        background.start(control.settings.clone().follow_config());
        let waiting = waiting.map(|waiting| commit_waiting(control.clone(), directory.clone(), waiting));
        let recording = async move {
            let Some(record) = record else { return };
            // A node with a full disk must still start, to serve reads and to free space.
            if let Err(error) = kvorum_raft::blocking(move || record.write(&directory)).await.flatten() {
                tracing::warn!(%error, "cannot record this start's settings; the next start compares with older ones");
            }
        };
        if sets_nothing {
            recording.await;
        } else {
            // § The record is written last, so that a node that crashes before its flags are logged tries again.
            let control = control.clone();
            background.start(async move { control.settings.commit_flags(recording).await });
        }
        if let Some(waiting) = waiting {
            background.start(waiting);
        }
    }
}

/// Makes a start's change agree with `evict-only`. `has_list` says whether the cluster has a list before it.
fn settle_policy(change: &mut ConfigValues, has_list: bool) {
    if has_list && !change.contains_key(EVICT_ONLY) && change.remove(MAXMEMORY_POLICY).is_some() {
        tracing::warn!("the given maxmemory-policy is ignored, because the cluster has evict-only");
    }
    imply_policy(change, has_list);
}

/// Moves the values that have to wait out of the record, and puts their defaults into force.
fn take_waiting(record: &mut FlagRecord, parameters: &ConfigTable) -> FlagRecord {
    let is_waiting = |name: &String, _: &mut String| WAITING_SETTINGS.contains(&name.as_str());
    let mut in_force = parameters.cluster_values();
    in_force.retain(|name, value| !is_waiting(name, value));
    parameters.adopt(&in_force);
    let [flags, file] = [&mut record.flags, &mut record.file].map(|values| values.extract_if(.., is_waiting).collect());
    FlagRecord { cluster: record.cluster.clone(), flags, file }
}

async fn commit_waiting(control: Arc<ControlPlane>, directory: PathBuf, waiting: FlagRecord) {
    let mut values = waiting.values();
    imply_policy(&mut values, false);
    tracing::warn!("evict-only waits until all nodes run release 0.7; the old maxmemory-policy holds meanwhile");
    let flags = control.settings.config_change(ConfigSource::Restart { request: random::draw_u64() }, values);
    control.settings.commit_waiting_list(flags).await;
    if let Err(error) = kvorum_raft::blocking(move || waiting.add_to_stored(&directory)).await.flatten() {
        tracing::warn!(%error, "cannot record evict-only; the next start sets it again");
    }
}
