//! What this start's flags, environment and config file do to the cluster-wide settings.
//!
//! | the node | its given values |
//! |---|---|
//! | is in a cluster below feature level 2 | are its own |
//! | founds the cluster | set what has no value yet |
//! | joins the cluster | set nothing |
//! | is restarted | set what differs from its record (`files/flag_record.rs`) |

use std::io;
use std::path::PathBuf;
use std::sync::Arc;

use kvorum_config::{ConfigTable, LoadedConfig};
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
        let given = parameters.cluster_values().into_iter().filter(|(name, _)| is_given(name));
        let (flags, from_file) = given.partition(|(name, _)| loaded.overriding.contains(name));
        let record = FlagRecord { cluster: topology.cluster_id().to_string(), flags, file: from_file };
        let earlier = FlagRecord::read(&directory)?.filter(|earlier| earlier.cluster == record.cluster);
        let change = match &earlier {
            _ if topology.level() < Feature::ClusterConfig.level() => None,
            Some(earlier) => {
                Some((ConfigSource::Restart { request: random::draw_u64() }, record.changed_since(earlier)))
            }
            None => file.plan().map(|_| (ConfigSource::Founding, record.values())),
        };
        let change = change.filter(|(_, values)| !values.is_empty());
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
            return recording.await;
        }
        // § The record is written last, so that a node that crashes before its flags are logged tries again.
        let control = control.clone();
        background.start(async move { control.settings.commit_flags(recording).await });
    }
}
