//! What this start's flags, environment and config file do to the cluster-wide settings.
//!
//! | the node | its given values |
//! |---|---|
//! | founds the cluster | set what has no value yet |
//! | joins the cluster | set nothing |
//! | is restarted | set what differs from its record (`files/flag_record.rs`) |
//!
//! § The values that `--cache` implies count only at founding. A store never becomes a cache through a node's flag.

use std::io;
use std::path::PathBuf;
use std::sync::Arc;

use kvorum_config::{
    ConfigTable, EVICT_ONLY, LoadedConfig, MAXMEMORY_POLICY, NO_LIST, NOEVICTION, NOT_A_CACHE, imply_policy,
};
use kvorum_control::files::FlagRecord;
use kvorum_control::plane::ControlPlane;
use kvorum_raft::NodeFile;
use kvorum_runtime::random;
use kvorum_runtime::task::Spawn;
use kvorum_topology::{ConfigSource, ConfigValues, Topology};
use tokio::task::JoinSet;

pub struct ClusterFlags {
    directory: PathBuf,
    /// The record to write, unless the directory has it already.
    record: Option<FlagRecord>,
    change: Option<(ConfigSource, ConfigValues)>,
}

impl ClusterFlags {
    /// `parameters` must still have the values that the node was started with.
    pub fn read(
        loaded: &LoadedConfig,
        parameters: &ConfigTable,
        file: &NodeFile,
        topology: &Topology,
        is_restart: bool,
    ) -> io::Result<Self> {
        let directory = loaded.config.data_dir.clone();
        let is_given = |name: &str| loaded.given.contains(name) || ConfigTable::is_directive_of(&loaded.config, name);
        let mut given = parameters.cluster_values();
        // § The record has the policy as it was given, also where a list overrules it. Otherwise the same flag would
        // count as changed once the list has gone.
        given.insert(MAXMEMORY_POLICY.to_owned(), loaded.config.maxmemory_policy.to_string());
        given.retain(|name, _| is_given(name) || loaded.implied.contains(name));
        let (flags, from_file) = given.into_iter().partition(|(name, _)| loaded.overriding.contains(name));
        let record = FlagRecord { cluster: topology.cluster_id().to_string(), flags, file: from_file };
        let earlier = FlagRecord::read(&directory)?.filter(|earlier| earlier.cluster == record.cluster);
        let (source, mut values) = match &earlier {
            Some(earlier) => (ConfigSource::Restart { request: random::draw_u64() }, record.changed_since(earlier)),
            None if file.plan().is_none() => (ConfigSource::Founding, ConfigValues::new()),
            None => (ConfigSource::Founding, record.values()),
        };
        let value_of = |name| topology.config().and_then(|config| config.values().get(name));
        let had_list = value_of(EVICT_ONLY).is_some_and(|list| list != NO_LIST);
        if is_restart {
            let is_store = had_list || value_of(MAXMEMORY_POLICY).is_none_or(|policy| policy == NOEVICTION);
            // Without a record, this may be a cache's founder that has stopped before it heard of the founding values.
            if is_store
                && earlier.is_some()
                && loaded.implied.contains(MAXMEMORY_POLICY)
                && values.contains_key(MAXMEMORY_POLICY)
            {
                return Err(io::Error::other(NOT_A_CACHE));
            }
            values.retain(|name, _| !loaded.implied.contains(name));
        }
        settle_policy(&mut values, &record, had_list);
        let change = (!values.is_empty()).then_some((source, values));
        Ok(Self { directory, record: Some(record).filter(|record| earlier.as_ref() != Some(record)), change })
    }

    /// Puts the settings into force on this node, and starts the tasks that share and follow them.
    pub async fn start(self, control: &Arc<ControlPlane>, background: &mut JoinSet<()>) {
        let Self { directory, record, change } = self;
        let flags = change.map(|(source, values)| control.settings.config_change(source, values));
        let sets_nothing = flags.is_none();
        control.settings.start_config(flags);
        background.start(control.settings.clone().follow_config());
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
