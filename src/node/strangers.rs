//! What a node does about being a *stranger*, which clients may take for a member of another cluster.
//! `control/plane/reports/splits.rs` finds that out.
//!
//! § A node keeps its first clients waiting while it may be about to find out. That includes every node that has just
//! founded a cluster alone, since an empty directory does not show whether a member ran there before.
//!
//! § A claim is stored, so that it holds after a restart at which the claiming cluster is silent. The file `claimed`
//! has one line: the id of this node's own cluster, a blank, and the address of a member of the other.

use std::sync::Arc;
use std::sync::atomic::Ordering;
use std::time::Duration;
use std::{fs, io};

use kvorum_control::bootstrap::{FormationConfig, Newcomer};
use kvorum_control::plane::{CLAIM_WAIT, Unity};
use kvorum_raft::{named, replace_file};
use kvorum_runtime::task::Spawn;
use kvorum_server::{Paused, Shared, begin_meeting};
use kvorum_topology::Address;
use tokio::task::JoinSet;

use super::{NodeError, host_towards};

const CLAIM_FILE: &str = "claimed";
/// Longer than the wait for a claim, and than the first calls to the listed addresses.
const HOLD_MAX: Duration = Duration::from_secs(10);
/// The further wait for a claim once another cluster has dialled the peer port. § That proves nothing, so it may only
/// delay clients.
const DIALLED_WAIT_MAX: Duration = Duration::from_secs(5);
const RETRY_PAUSE: Duration = Duration::from_secs(1);

/// Starts a server's tasks. Call it before clients are accepted.
pub fn start(
    shared: &Arc<Shared>,
    formation: &FormationConfig,
    is_restart: bool,
    background: &mut JoinSet<()>,
) -> Result<(), NodeError> {
    restore_claim(shared)?;
    let control = &shared.local.control;
    let is_alone = control.replicas.topology().nodes().len() == 1 && !shared.config.is_socket_only();
    let claim_wait = if is_alone && !is_restart { CLAIM_WAIT } else { Duration::ZERO };
    watch_list(shared, formation, claim_wait, background);
    background.start(control.members.clone().claim_addresses());
    background.start(rejoin(shared.clone()));
    Ok(())
}

/// Starts to call the listed addresses. Clients wait for the first answers if those matter, and for `claim_wait`.
pub fn watch_list(
    shared: &Arc<Shared>,
    formation: &FormationConfig,
    claim_wait: Duration,
    background: &mut JoinSet<()>,
) {
    let reports = &shared.local.control.reports;
    background.start(reports.clone().watch_splits(formation.intent.addresses.clone(), formation.purpose));
    if claim_wait.is_zero() && reports.unity() != Unity::Unknown {
        return;
    }
    shared.pause.start(Paused::All, HOLD_MAX);
    shared.node_pause.start(Paused::All, HOLD_MAX);
    let mut unities = reports.unities();
    let shared = shared.clone();
    background.start(async move {
        tokio::time::sleep(claim_wait).await;
        if !claim_wait.is_zero() && shared.local.control.peers.has_refused_node() {
            drop(
                tokio::time::timeout(DIALLED_WAIT_MAX, unities.wait_for(|unity| unity.other_member().is_some())).await,
            );
        }
        // The sender is in `shared`.
        drop(unities.wait_for(|unity| *unity != Unity::Unknown).await);
        shared.pause.end();
        shared.node_pause.end();
    });
}

fn restore_claim(shared: &Shared) -> Result<(), NodeError> {
    let path = shared.config.data_dir.join(CLAIM_FILE);
    let line = match fs::read_to_string(&path) {
        Ok(line) => line,
        Err(error) if error.kind() == io::ErrorKind::NotFound => return Ok(()),
        Err(error) => return Err(named(&path, &error).into()),
    };
    let control = &shared.local.control;
    let damaged =
        || format!("{} is damaged; if no other cluster has a member at this address, delete it", path.display());
    let (cluster, member) = line.trim_end().split_once(' ').ok_or_else(damaged)?;
    if cluster == control.replicas.topology().cluster_id().to_string() {
        Ok(control.reports.hear_claim(Address::parse(member).ok_or_else(damaged)?)?)
    } else {
        // The node has rejoined.
        Ok(fs::remove_file(&path).map_err(|error| named(&path, &error))?)
    }
}

async fn store_claim(shared: &Shared, member: &Address) -> io::Result<()> {
    let path = shared.config.data_dir.join(CLAIM_FILE);
    let line = format!("{} {member}\n", shared.local.control.replicas.topology().cluster_id());
    kvorum_raft::blocking(move || replace_file(&path, &[line.as_bytes()])).await.flatten()
}

/// Has a stranger join the other cluster as soon as it can, and logs why it cannot yet.
async fn rejoin(shared: Arc<Shared>) {
    let mut unities = shared.local.control.reports.unities();
    let mut is_stored = false;
    let mut told = String::new();
    loop {
        // The sender is in `shared`.
        drop(unities.wait_for(|unity| unity.other_member().is_some()).await);
        let unity = unities.borrow().clone();
        let Some(member) = unity.other_member() else { continue };
        if matches!(unity, Unity::ClaimedBy(_)) && !is_stored {
            match store_claim(&shared, member).await {
                Ok(()) => is_stored = true,
                Err(error) => tracing::error!(%error, "cannot store that another cluster claims this node"),
            }
        }
        match begin_rejoining(&shared, member).await {
            Ok(()) => return,
            Err(reason) if reason == told => (),
            Err(reason) => {
                if let Err(advice) = shared.local.control.readiness.check_unity() {
                    tracing::error!(cannot_rejoin = reason, "{advice}");
                }
                told = reason;
            }
        }
        tokio::time::sleep(RETRY_PAUSE).await;
    }
}

async fn begin_rejoining(shared: &Shared, member: &Address) -> Result<(), String> {
    let control = &shared.local.control;
    if shared.local.is_loading.load(Ordering::Acquire) {
        return Err("this node is loading keys".to_owned());
    }
    control.members.check_alone().map_err(|_| "this node has keys or peers of its own, or is still starting")?;
    let mut own = control.peers.address();
    own.host = host_towards(&shared.config, &member.host, member.port).unwrap_or(own.host);
    control.members.check_admission_at(member, &own).await?;
    // A member that was at this address has lost its directory, so it is not waited for.
    begin_meeting(member.clone(), Newcomer::Returning, shared).await
}
