//! The master that the Sentinel port of a standby's source names, so that the standby's port can name it too.
//!
//! The source sends the master with each answer to `Call::Definitions`, which the standby's meta leader calls several
//! times a second (`standby/remote_tasks.rs`). The standby's other nodes ask their meta leader. Nothing is logged.
//!
//! § The master is named only for a short time after the source has confirmed it, and never once a promotion has begun.
//! Otherwise a standby would send clients to a cluster that is lost, or that no longer takes writes.

use std::sync::Arc;
use std::time::Duration;

use kvorum_raft::Ask;
use kvorum_runtime::clock::until_tick;
use kvorum_topology::{Address, GroupId, NodeId, Pairing};
use serde::{Deserialize, Serialize};
use tokio::time::Instant;

use crate::plane::settings::cluster_config::ClusterSettings;

/// How long an answer of the source counts. This outlasts a round trip between regions, and the election of another
/// meta leader in the standby.
const CONFIRMED_FOR: Duration = Duration::from_secs(3);
const ASK_INTERVAL: Duration = Duration::from_millis(200);
const ANSWER_WAIT_MAX: Duration = Duration::from_millis(500);

/// The master that a Sentinel port names.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct SentinelMaster {
    /// The port's `sentinel-name`.
    pub name: String,
    pub node: NodeId,
    pub address: Address,
    /// The port's `config-epoch`.
    pub epoch: u64,
}

/// The source's master as a node of the standby knows it.
#[derive(Debug, Clone)]
pub(super) struct SourceMaster {
    master: SentinelMaster,
    /// The `Pairing::generation` in which the source was called.
    generation: u64,
    expires_at: Instant,
}

/// The answer to [`Ask::SourceMaster`] is an `Option` of this.
#[derive(Debug, Serialize, Deserialize)]
pub(in crate::plane) struct SourceMasterReport {
    master: SentinelMaster,
    generation: u64,
    expires_in: Duration,
}

impl SourceMaster {
    fn is_named(&self, name: &str, pairing: &Pairing, now: Instant) -> bool {
        // A standby's remote task is a promotion, or its cancellation. The source may be sealed during both.
        let only_follows = pairing.generation == self.generation && pairing.remote_task.is_none();
        only_follows && now < self.expires_at && self.master.name == name
    }
}

impl ClusterSettings {
    /// The master that this standby names under `name`, if any.
    pub fn source_master(&self, name: &str) -> Option<SentinelMaster> {
        let topology = self.replicas.newest_topology();
        let known = self.source_master.lock().clone()?;
        known.is_named(name, topology.pairing(), Instant::now()).then_some(known.master)
    }

    /// Asks the meta leader for the source's master while the cluster is a standby. Runs until aborted, on each server
    /// and proxy that has a Sentinel port.
    pub async fn follow_source_master(self: Arc<Self>) {
        let mut topologies = self.replicas.newest_topologies();
        loop {
            while self.replicas.newest_topology().pairing().source().is_none() {
                // The sender lives as long as `self`.
                let _ = topologies.changed().await;
            }
            let leader = self.routes.hints().leader(GroupId::META).map(|leader| leader.node);
            // Without an answer, the known master stays until it expires.
            if let Some(leader) = leader.filter(|leader| *leader != self.replicas.node())
                && let Ok(answer) = self.peers.ask(leader, Ask::SourceMaster, &[], ANSWER_WAIT_MAX).await
                && let Ok(report) = postcard::from_bytes::<Option<SourceMasterReport>>(&answer)
            {
                *self.source_master.lock() = report.map(|report| SourceMaster {
                    master: report.master,
                    generation: report.generation,
                    expires_at: Instant::now() + report.expires_in.min(CONFIRMED_FOR),
                });
            }
            tokio::time::sleep(until_tick(ASK_INTERVAL)).await;
        }
    }

    /// Records the outcome of a call to the source. `master` is `None` if the call has failed or has brought none.
    pub(crate) fn note_source_master(&self, generation: u64, master: Option<SentinelMaster>) {
        let expires_at = Instant::now() + CONFIRMED_FOR;
        *self.source_master.lock() = master.map(|master| SourceMaster { master, generation, expires_at });
    }

    pub(in crate::plane) fn source_master_report(&self) -> Option<SourceMasterReport> {
        let SourceMaster { master, generation, expires_at } = self.source_master.lock().clone()?;
        let expires_in = expires_at.saturating_duration_since(Instant::now());
        Some(SourceMasterReport { master, generation, expires_in })
    }
}

#[cfg(test)]
mod tests {
    use kvorum_topology::{Counterpart, Login, Promotion, RemoteTask, Task, fixture_node, fixture_topology};

    use super::*;

    #[test]
    fn the_master_is_named_only_while_it_is_confirmed_for_this_name_and_role() {
        let heard_at = Instant::now();
        let lineage = fixture_topology(1, 1, 1).lineage();
        let address = Address { host: "east".to_owned(), port: 6379 };
        let login = Login { addresses: vec![address.clone()], user: None, password: None, has_tls: false };
        let master = SentinelMaster { name: "mymaster".to_owned(), node: fixture_node(1), address, epoch: 1 };
        let known = SourceMaster { master, generation: 1, expires_at: heard_at + CONFIRMED_FOR };
        let at = Counterpart { login: login.clone(), lineage };
        let promotion = Promotion { of: lineage.cluster, number: 1 };
        for (case, name, generation, task, age_ms, expected) in [
            ("the link is up", "mymaster", 1, None, 0, true),
            ("an answer is late", "mymaster", 1, None, 2999, true),
            ("the source is silent", "mymaster", 1, None, 3000, false),
            ("another name", "other", 1, None, 0, false),
            ("another role or source", "mymaster", 2, None, 0, false),
            ("a promotion", "mymaster", 1, Some(Task::Seal(login)), 0, false),
            ("a cancellation", "mymaster", 1, Some(Task::Lift), 0, false),
        ] {
            let mut pairing = Pairing::default();
            pairing.generation = generation;
            pairing.remote_task = task.map(|task| RemoteTask { at: at.clone(), promotion, task });
            assert_eq!(known.is_named(name, &pairing, heard_at + Duration::from_millis(age_ms)), expected, "{case}");
        }
    }
}
