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
//! them. So does the `noeviction` that goes with a list, whether it is given or implied.

use std::io;
use std::path::PathBuf;
use std::sync::Arc;

use kvorum_config::{
    ConfigTable, EVICT_ONLY, EVICT_ONLY_POLICY, LoadedConfig, MAXMEMORY_POLICY, NO_LIST, NOEVICTION, imply_policy,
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
    waiting: Option<Waiting>,
}

/// The part of a start's change that waits for the feature level.
struct Waiting {
    values: ConfigValues,
    /// § The given values enter the stored record only once they are logged, so that they survive a restart.
    record: FlagRecord,
}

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
        let mut given = parameters.cluster_values();
        // § The record has the policy as it was given, also where a list overrules it. Otherwise the same flag would
        // count as changed once the list has gone.
        given.insert(MAXMEMORY_POLICY.to_owned(), loaded.config.maxmemory_policy.to_string());
        given.retain(|name, _| is_given(name));
        let (flags, from_file) = given.into_iter().partition(|(name, _)| loaded.overriding.contains(name));
        let mut record = FlagRecord { cluster: topology.cluster_id().to_string(), flags, file: from_file };
        let earlier = FlagRecord::read(&directory)?.filter(|earlier| earlier.cluster == record.cluster);
        let are_own = topology.level() < Feature::ClusterConfig.level();
        let (source, mut values) = match &earlier {
            Some(earlier) if !are_own => {
                (ConfigSource::Restart { request: random::draw_u64() }, record.changed_since(earlier))
            }
            None if !are_own && file.plan().is_none() => (ConfigSource::Founding, ConfigValues::new()),
            Some(_) | None => (ConfigSource::Founding, record.values()),
        };
        let list = topology.config().and_then(|config| config.values().get(EVICT_ONLY));
        settle_policy(&mut values, &record, list.is_some_and(|list| list != NO_LIST));
        let mut waiting = None;
        if topology.level() < Feature::EvictOnly.level() {
            waiting = Waiting::take(&mut values, &mut record);
            let mut in_force = parameters.cluster_values();
            in_force.retain(|name, _| name != EVICT_ONLY && name != EVICT_ONLY_POLICY);
            parameters.adopt(&in_force);
            parameters.set_waiting_list(waiting.is_some());
        }
        let change = (!are_own && !values.is_empty()).then_some((source, values));
        Ok(Self { directory, record: Some(record).filter(|record| earlier.as_ref() != Some(record)), change, waiting })
    }

    /// Puts the settings into force on this node, and starts the tasks that share and follow them.
    pub async fn start(self, control: &Arc<ControlPlane>, background: &mut JoinSet<()>) {
        let Self { directory, record, change, waiting } = self;
        let flags = change.map(|(source, values)| control.settings.config_change(source, values));
        let sets_nothing = flags.is_none();
        control.settings.start_config(flags);
        background.start(control.settings.clone().follow_config());
        let waiting = waiting.map(|waiting| waiting.commit(control.clone(), directory.clone()));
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

impl Waiting {
    /// Moves what has to wait out of a start's change and its record.
    fn take(change: &mut ConfigValues, record: &mut FlagRecord) -> Option<Self> {
        let sets_list = change.get(EVICT_ONLY).is_some_and(|list| list != NO_LIST);
        let has_to_wait =
            |name: &str| name == EVICT_ONLY || name == EVICT_ONLY_POLICY || (sets_list && name == MAXMEMORY_POLICY);
        let values: ConfigValues = change.extract_if(.., |name, _| has_to_wait(name)).collect();
        let [flags, file] = [&mut record.flags, &mut record.file]
            .map(|given| given.extract_if(.., |name, _| values.contains_key(name)).collect());
        let record = FlagRecord { cluster: record.cluster.clone(), flags, file };
        (!values.is_empty()).then_some(Self { values, record })
    }

    async fn commit(self, control: Arc<ControlPlane>, directory: PathBuf) {
        tracing::warn!("evict-only waits until all nodes run release 0.7; the old maxmemory-policy holds meanwhile");
        let flags = control.settings.config_change(ConfigSource::Restart { request: random::draw_u64() }, self.values);
        control.settings.commit_waiting_list(flags).await;
        if let Err(error) = kvorum_raft::blocking(move || self.record.add_to_stored(&directory)).await.flatten() {
            tracing::warn!(%error, "cannot record evict-only; the next start sets it again");
        }
        control.replicas.parameters().set_waiting_list(false);
    }
}

/// Makes a start's change agree with `evict-only`. `had_list` says whether the cluster has a list before it.
fn settle_policy(change: &mut ConfigValues, given: &FlagRecord, had_list: bool) {
    if change.get(EVICT_ONLY).map_or(had_list, |list| list != NO_LIST) {
        change.remove(MAXMEMORY_POLICY);
    }
    imply_policy(change, had_list);
    let is_noeviction = change.get(MAXMEMORY_POLICY).map_or(had_list, |policy| policy == NOEVICTION);
    if is_noeviction && given.values().get(MAXMEMORY_POLICY).is_some_and(|policy| policy != NOEVICTION) {
        tracing::warn!("the given maxmemory-policy is not in force, because evict-only has made it noeviction");
    }
}
