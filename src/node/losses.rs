//! What a start does if entries that this node acknowledged may be missing from its log. `bootstrap/power_loss.rs` and
//! `bootstrap/damaged_tail/` have the rules.

use std::sync::Arc;

use kvorum_config::Config;
use kvorum_control::bootstrap::damaged_tail::{self, Outcome};
use kvorum_control::bootstrap::power_loss::{self, Resolution};
use kvorum_control::bootstrap::{FormationConfig, ReplicaStorage};
use kvorum_raft::{NodeFile, NodeLog, RealDisk, Recovered};

use crate::node::NodeError;
use crate::node::opening::open_log;

/// What is left to do about a loss once the control plane runs.
#[derive(Debug, Clone, Copy, Default)]
pub(super) struct Aftermath {
    /// The node keeps its replicas whatever they lack, by the operator's word or because it is alone.
    pub is_loss_accepted: bool,
    /// The node has cut an end off its log of which no other voter has a copy.
    pub has_only_copy: bool,
}

/// Returns what the node goes on with. § A suspected power loss and a rollback take precedence over an inquiry,
/// because they replace the node's replicas altogether.
pub(super) async fn settle(
    config: &Config,
    (log, mut file, recovered): (NodeLog, NodeFile, Recovered),
    formation: &FormationConfig,
) -> Result<(NodeLog, NodeFile, Aftermath), NodeError> {
    let directory = &config.data_dir;
    let listen = config.listen_addresses(config.port);
    let storage = ReplicaStorage::new(log, Arc::new(RealDisk), directory);
    let resolution = if power_loss::is_suspected(directory, file.record.node, &recovered)? {
        power_loss::resolve(&storage, &file, &recovered, formation, &listen).await?
    } else {
        // § The operator's word counts only for a wait that was reported before it, and is still going on.
        let still_waits = recovered.needs_inquiry() || !storage.log.floors().is_empty();
        if !still_waits || damaged_tail::report(directory)?.is_none() {
            power_loss::settled(directory)?;
        }
        if !recovered.needs_inquiry() {
            return Ok((storage.log, file, Aftermath::default()));
        }
        match damaged_tail::resolve(&storage, &mut file, &recovered, formation, &listen).await? {
            Outcome::Resume { is_loss_accepted, has_only_copy } => {
                return Ok((storage.log, file, Aftermath { is_loss_accepted, has_only_copy }));
            }
            Outcome::Replace(record) => Resolution::Replace(record),
        }
    };
    storage.log.close();
    drop(storage);
    let is_loss_accepted = match resolution {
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
    let (log, _) = kvorum_raft::blocking(move || open_log(&config, is_loss_accepted)).await??;
    power_loss::settled(directory)?;
    Ok((log, NodeFile::open(directory)?, Aftermath { is_loss_accepted, has_only_copy: false }))
}
