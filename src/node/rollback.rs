//! How a node gives up its replicas when it has lost acknowledged entries; see `plane/members/rollback.rs`.
//!
//! It marks its data directory and starts again. That start finds the mark and joins the cluster as a new member.

use kvorum_config::Config;
use kvorum_control::bootstrap::power_loss;
use kvorum_control::plane::ControlPlane;
use kvorum_raft::{NodeLog, Transport};

use crate::node::NodeError;
use crate::node::losses::Aftermath;

/// The directory is marked, and the process has to start again.
#[derive(Debug, thiserror::Error)]
#[error("entries that this node acknowledged are missing here, as after a restore from an older copy")]
pub struct RolledBack;

/// To be called before the data replicas start. On an error the node has been stopped.
pub async fn check_at_start(
    config: &Config,
    aftermath: Aftermath,
    control: &ControlPlane,
    transport: &Transport,
    log: &NodeLog,
) -> Result<(), NodeError> {
    if aftermath.is_loss_accepted {
        control.members.accept_rollback();
    } else if control.members.lacks_acknowledged(log).await {
        transport.shutdown().await;
        log.close();
        return Err(mark(config, control));
    }
    Ok(())
}

/// Resolves when a leader has reported a loss and the node has to stop. Cancel-safe.
pub async fn reported(config: &Config, control: &ControlPlane) -> NodeError {
    control.members.rolled_back().await;
    mark(config, control)
}

/// [`RolledBack`], or the reason why the directory could not be marked.
fn mark(config: &Config, control: &ControlPlane) -> NodeError {
    tracing::error!(directory = %config.data_dir.display(), "{RolledBack}; it starts again and joins as a new member");
    match power_loss::mark_rolled_back(&config.data_dir, control.replicas.node()) {
        Ok(()) => RolledBack.into(),
        Err(error) => error.into(),
    }
}
