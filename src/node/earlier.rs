//! A start on a data directory below the floor level. `control/plane/earlier/` has the rules.
//!
//! The rise runs a control plane of its own, without data replicas, and stops it again. The node then starts as usual,
//! so nothing else ever sees a level below the floor.

use std::sync::Arc;

use kvorum_config::tls::Tls;
use kvorum_config::{Config, ConfigTable, LoadedConfig};
use kvorum_control::bootstrap::FormationConfig;
use kvorum_control::files::record_password;
use kvorum_control::plane::{ControlPlane, check_no_old_member, rise_to_floor};
use kvorum_raft::{JOIN_ANEW, Membership, NodeFile, NodeLog, NodeRecord, RealDisk};
use kvorum_runtime::task;
use kvorum_topology::{FIRST_LEVEL, Topology};
use tokio::runtime::Handle;
use tokio::sync::{mpsc, watch};
use tokio::time::Instant;

use crate::node::assembly::{Ground, start_control_plane};
use crate::node::losses::Aftermath;
use crate::node::{NodeError, password, rollback};

/// Refuses to start beside a member that is too old. § Call this before anything in the directory is changed.
pub async fn inquire(config: &Config, tls: &Tls) -> Result<(), NodeError> {
    // Opening the directory reports a file that does not read.
    let Ok(Some(record)) = NodeFile::read(&config.data_dir) else { return Ok(()) };
    Ok(check_no_old_member(tls, &record).await?)
}

/// Whether the rise may have to wait for other nodes.
pub fn waits_for_peers(record: &NodeRecord) -> bool {
    matches!(&record.membership, Membership::Member { topology, .. } if !topology.has_risen() && topology.nodes().len() > 1)
}

/// Returns the node file and its topology, once they have risen.
pub async fn rise(
    config: &Config,
    loaded: &LoadedConfig,
    (log, file, topology): (&NodeLog, NodeFile, Topology),
    formation: &FormationConfig,
    aftermath: Aftermath,
) -> Result<(NodeFile, Topology), NodeError> {
    let level = topology.level();
    tracing::info!(level, "this data directory is of an earlier release, and is upgraded");
    let (failed, mut failures) = mpsc::channel(1);
    let ground = Ground {
        file,
        is_restart: true,
        // The peers' settings must not reach the table from which the start reads this node's own.
        parameters: Arc::new(ConfigTable::new(config)),
        topology,
        log: log.clone(),
        failed,
        started: Instant::now(),
        runtimes: vec![Handle::current()],
        wire: Arc::new(formation.tls.clone()),
        tls: formation.tls.clone(),
        disk: Arc::new(RealDisk),
    };
    let (coordinator, control, transport, mut tasks) = start_control_plane(config, ground).await?;
    if aftermath.is_loss_accepted {
        control.members.accept_rollback();
    }
    let (stop, stopped) = watch::channel(false);
    let coordinating = task::spawn(coordinator.run(stopped));
    let listen = config.listen_addresses(config.port);
    let outcome: Result<(), NodeError> = tokio::select! {
        risen = rise_to_floor(&control, formation, &listen) => risen.map_err(Into::into),
        () = control.members.removed() => Err(format!("this node was removed from its cluster: {JOIN_ANEW}").into()),
        error = rollback::reported(config, &control, log) => Err(error),
        Some(reason) = failures.recv() => Err(reason.into()),
        reason = log.failure() => Err(format!("the log cannot be written: {reason}").into()),
    };
    let outcome = outcome.and_then(|()| if level == FIRST_LEVEL { check_password(loaded, &control) } else { Ok(()) });
    tasks.shutdown().await;
    stop.send_replace(true);
    drop(coordinating.await);
    transport.shutdown().await;
    outcome?;
    let file = NodeFile::open(&config.data_dir)?;
    let Membership::Member { topology, .. } = &file.record.membership else { unreachable!("it has just been stored") };
    let topology = Topology::clone(topology);
    Ok((file, topology))
}

/// § Release 0.1 kept no record of a password, so the peers have to tell whether this node has lost one. The record
/// that is then made refuses the next start too.
fn check_password(loaded: &LoadedConfig, control: &ControlPlane) -> Result<(), NodeError> {
    if !loaded.config.requirepass.0.is_empty() || loaded.removes_password || !control.peers.has_met_other_password() {
        return Ok(());
    }
    record_password(&loaded.config.data_dir)?;
    Err(format!("this node's peers have a password, but it {}", password::ADVICE).into())
}
