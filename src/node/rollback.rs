//! How a node gives up its replicas when it has lost acknowledged entries; see `plane/members/rollback.rs`.
//!
//! It marks its data directory and starts again. That start finds the mark and joins the cluster as a new member. If a
//! peer has only shown that the files are outdated (`raft/log/starts.rs`), that start asks the other voters instead.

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
        return Ok(());
    }
    let error = tokio::select! {
        biased;
        () = log.starts().outdated() => mark_outdated(config, log).await,
        lacks = control.members.lacks_acknowledged(log) => {
            if !lacks {
                return Ok(());
            }
            mark(config, control)
        }
    };
    transport.shutdown().await;
    log.close();
    Err(error)
}

/// Resolves when a peer has reported a loss and the node has to stop. Cancel-safe.
pub async fn reported(config: &Config, control: &ControlPlane, log: &NodeLog) -> NodeError {
    tokio::select! {
        () = control.members.rolled_back() => mark(config, control),
        () = log.starts().outdated() => mark_outdated(config, log).await,
    }
}

/// Like [`mark`], for outdated files.
async fn mark_outdated(config: &Config, log: &NodeLog) -> NodeError {
    tracing::error!(
        directory = %config.data_dir.display(),
        "a peer has met a start of this node that its data directory does not know, so the directory was restored from \
         an older copy; the node starts again and asks the other replicas"
    );
    log.starts().store().await.map_or_else(Into::into, |()| RolledBack.into())
}

/// [`RolledBack`], or the reason why the directory could not be marked.
fn mark(config: &Config, control: &ControlPlane) -> NodeError {
    tracing::error!(directory = %config.data_dir.display(), "{RolledBack}; it starts again and joins as a new member");
    match power_loss::mark_rolled_back(&config.data_dir, control.replicas.node()) {
        Ok(()) => RolledBack.into(),
        Err(error) => error.into(),
    }
}
