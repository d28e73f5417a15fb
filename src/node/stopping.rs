//! Why a server stops, and its orderly stop.

use std::sync::Arc;
use std::time::Duration;

use futures_util::FutureExt;
use futures_util::future::join_all;
use kvorum_config::Config;
use kvorum_control::plane::{ControlPlane, Failure};
use kvorum_raft::{NodeLog, Transport};
use kvorum_server::{Meeting, Shared};
use kvorum_topology::NodeId;
use tokio::sync::{mpsc, watch};
use tokio::task::{JoinHandle, JoinSet};
use tokio::time::Instant;

use crate::node::serving::Serving;
use crate::node::{NodeError, following, meeting, rollback};

/// Part of the stop during which leaderships are handed over.
const HAND_OVER_MAX: Duration = Duration::from_secs(2);
/// Part of the stop during which clients are sent to the new leaders.
const LEAVE_MAX: Duration = Duration::from_secs(3);
/// Part of the stop during which early fills are committed, in the groups that nobody has taken over.
const FILLS_WAIT_MAX: Duration = Duration::from_millis(500);

/// What has to be stopped in order.
pub(super) struct RunningNode {
    pub shared: Arc<Shared>,
    pub coordinating: JoinHandle<()>,
    pub serving: Serving,
    pub background: JoinSet<()>,
    pub stop: watch::Sender<bool>,
    pub transport: Transport,
    pub log: NodeLog,
}

impl RunningNode {
    /// Its id, if it was the only node of its cluster, and empty, in the end.
    pub async fn stop(mut self, healthy: bool, config: &Config) -> Result<NodeId, Failure> {
        self.shared.stop_requested.send_replace(true);
        let deadline = Instant::now() + config.shutdown_time_max();
        let control = self.shared.local.control.clone();
        let orderly = async {
            // A hand-over needs a working log. Without it, the other nodes elect new leaders as soon as this node's
            // connections close.
            if self.log.failure().now_or_never().is_none() {
                leave(&control, &self.shared, healthy, config).await;
            }
            self.serving.stop().await;
            // Nobody writes any more.
            let groups = control.replicas.led_groups();
            drop(tokio::time::timeout(FILLS_WAIT_MAX, join_all(groups.iter().map(|group| group.await_fills()))).await);
            let alone = control.members.check_alone().map(|()| control.replicas.node());
            self.background.shutdown().await;
            self.stop.send_replace(true);
            let _ = (&mut self.coordinating).await;
            self.transport.shutdown().await;
            alone
        };
        let alone = tokio::time::timeout_at(deadline, orderly).await.unwrap_or_else(|_| {
            tracing::warn!("the time for an orderly stop is over");
            Err(Failure("it did not stop in time".to_owned()))
        });
        self.log.close();
        if let Err(error) = self.log.starts().end() {
            tracing::warn!(%error, "this stop is not recorded, so after a move the node waits for all other voters");
        }
        tracing::info!("stopped");
        alone
    }
}

/// Resolves when the node has to stop serving. `Some`: it is to join another cluster.
pub(super) async fn wait_for_end(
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
        error = rollback::reported(&shared.config, &shared.local.control, log) => Err(error),
    }
}

/// Leadership first: clients that are still here follow a MOVED instead of seeing their connection close.
async fn leave(control: &ControlPlane, shared: &Shared, healthy: bool, config: &Config) {
    control.peers.announce_departure();
    control.moves.hand_over_leadership(Instant::now() + HAND_OVER_MAX).await;
    // They have nowhere to go if it could not be handed over, or if this node is broken.
    if healthy && control.replicas.led_groups().is_empty() {
        shared.clients.leave(Instant::now() + LEAVE_MAX.min(config.shutdown_time_max() / 3)).await;
        // Another node may have handed its own over meanwhile.
        control.moves.hand_over_leadership(Instant::now() + HAND_OVER_MAX).await;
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
        () = shared.local.control.members.removed() => {
            tracing::warn!(
                node = %shared.local.control.replicas.node(),
                "this node was removed from its cluster and stops; its data directory can be deleted, and has to be before it joins anew"
            );
            return Ok(());
        }
        Err(error) = following::start_as_configured(&shared.local) => error.to_string(),
        Err(error) = super::standby_of::start_as_configured(shared) => error.to_string(),
        Some(error) = super::mode::refused(&shared.config, &shared.local.control) => error.to_string(),
        Some(reason) = failures.recv() => reason,
        reason = log.failure() => format!("the log cannot be written: {reason}"),
    };
    tracing::error!(%reason, "this node cannot go on");
    Err(reason.into())
}
